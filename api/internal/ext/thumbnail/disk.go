package thumbnail

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/internal/imageinfo"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// tempName is the subdirectory for files that are being written.
	tempName = "tmp"
	// blockBytes is the unit in which common file systems allocate space.
	blockBytes = 4 << 10
	// maxFileBytes exceeds the size of every thumbnail, so a larger file is corrupt.
	maxFileBytes = 5 * entity.MaxThumbnailSide * entity.MaxThumbnailSide
	// touchInterval is the precision with which a file records its last use.
	touchInterval = time.Minute
)

var errCorrupt = errors.New("thumbnail has a wrong size or checksum")

// thumbnailKey identifies a thumbnail of one version of a file, so entries never become outdated.
type thumbnailKey struct {
	organization entity.ID
	app          entity.ID
	blob         blobRef
	modified     int64 // distinguishes files whose blob ID an import has reused
	size         entity.ThumbnailSize
}

// blobRef locates a blob in the replicas.
type blobRef struct {
	app entity.AppID
	id  entity.ID
}

// fileName returns the name of the thumbnail within the directory of its organization.
func (k thumbnailKey) fileName() string {
	return fmt.Sprintf("%d_%s_%s_%d_%s_%s", uint32(k.blob.app), k.blob.id, k.app, k.modified, k.size, Revision)
}

// parseFileName returns the blob of a thumbnail. It returns false unless the name belongs to a
// thumbnail of the current [Revision].
func parseFileName(name string) (blobRef, bool) {
	fields := strings.Split(name, "_")
	if len(fields) != 6 || fields[5] != Revision {
		return blobRef{}, false
	}
	app, err := strconv.ParseUint(fields[0], 10, 32)
	if err != nil {
		return blobRef{}, false
	}
	id, ok := entity.ParseID(fields[1])
	return blobRef{app: entity.AppID(app), id: id}, ok
}

// diskCache stores thumbnails as files, in one directory per organization. A file contains the
// image and then a checksum, and its modification time is its last use. There is no index, so
// neither memory nor the time to start depends on the number of files.
//
// Requests only add files. Only [diskCache.maintain] removes them. A failure of the disk is logged
// and counted, and makes the request render the thumbnail. A diskCache is safe for concurrent use.
type diskCache struct {
	dir   string
	limit int64       // in bytes
	isLow func() bool // reports whether the file system is low on space
	log   *slog.Logger

	// used is the disk space of the files, in bytes. It can count a file twice until the next scan.
	used     atomic.Int64
	needScan chan struct{} // signals that used exceeds highMark
	failing  atomic.Bool   // whether an operation has failed since the last successful write
	failures prometheus.Counter
}

// newDiskCache returns a cache in dir, which it creates when it stores the first thumbnail. It
// removes the temporary files that a crash has left.
func newDiskCache(dir string, limit int64, isLow func() bool, log *slog.Logger, reg prometheus.Registerer) *diskCache {
	d := &diskCache{
		dir: dir, limit: limit, isLow: isLow, log: log, needScan: make(chan struct{}, 1),
		failures: metrics.Counter(reg, "trellis_thumbnails_cache_errors_total", "Total number of corrupt thumbnails and failed file operations in the thumbnail cache. The affected thumbnails are created again."),
	}
	metrics.GaugeFunc(reg, "trellis_thumbnails_cache_bytes", "Disk space used by cached thumbnails, in bytes. It is limited by --thumbnail-cache-mb, and is not part of trellis_disk_bytes.", d.used.Load)
	d.report(os.RemoveAll(filepath.Join(dir, tempName)))
	return d
}

// highMark and lowMark are the sizes at which eviction starts and stops. The space above highMark
// takes new thumbnails in the meantime.
func (d *diskCache) highMark() int64 { return d.limit / 10 * 9 }
func (d *diskCache) lowMark() int64  { return d.limit / 10 * 8 }

// report counts an error, and logs the first of consecutive ones. It ignores nil and missing files.
func (d *diskCache) report(err error) {
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		return
	}
	d.failures.Inc()
	wasFailing := d.failing.Swap(true)
	if !wasFailing {
		d.log.Warn("failed to use the thumbnail cache; affected thumbnails are created again", "error", err)
	}
}

func (d *diskCache) path(key thumbnailKey) string {
	return filepath.Join(d.dir, key.organization.String(), key.fileName())
}

// diskBytes returns the space that a file of the given size occupies.
func diskBytes(size int64) int64 { return (size/blockBytes + 1) * blockBytes }

// checksum includes the file name, so that one image is never served in place of another.
func checksum(key thumbnailKey, data []byte) uint32 {
	return crc32.Update(crc32.ChecksumIEEE([]byte(key.fileName())), crc32.IEEETable, data)
}

// read returns a stored thumbnail. It calls reserve before it allocates memory, and returns only
// the errors of that function. It treats a corrupt or unreadable file as missing.
func (d *diskCache) read(key thumbnailKey, reserve func(bytes int) error) (image Image, found bool, err error) {
	path := d.path(key)
	info, err := os.Stat(path)
	if err != nil {
		d.report(err)
		return Image{}, false, nil
	}
	size := int(min(info.Size(), maxFileBytes))
	if err := reserve(size); err != nil {
		return Image{}, false, err
	}
	data, err := readVerified(path, key, size)
	if err != nil {
		d.report(err)
		return Image{}, false, nil
	}
	now := time.Now()
	if now.Sub(info.ModTime()).Abs() > touchInterval {
		d.report(os.Chtimes(path, now, now))
	}
	if imageinfo.FormatOf(data) == imageinfo.JPEG {
		return Image{Data: data, MediaType: "image/jpeg"}, true, nil
	}
	return Image{Data: data, MediaType: "image/png"}, true, nil
}

// readVerified returns the image in a file of the given size.
func readVerified(path string, key thumbnailKey, size int) ([]byte, error) {
	f, err := os.Open(path) // #nosec G304 -- the name consists of IDs and numbers
	if err != nil {
		return nil, err
	}
	defer f.Close()
	content := make([]byte, size)
	if _, err := io.ReadFull(f, content); err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	end := size - crc32.Size
	if end < 0 || binary.BigEndian.Uint32(content[end:]) != checksum(key, content[:end]) {
		return nil, fmt.Errorf("read %s: %w", path, errCorrupt)
	}
	return content[:end], nil
}

// write stores a thumbnail, unless disk space is low, the cache is full or the thumbnail would take
// more than a tenth of it.
func (d *diskCache) write(key thumbnailKey, image Image) {
	size := diskBytes(int64(len(image.Data) + crc32.Size))
	if d.isLow() || size > d.limit-d.highMark() {
		return
	}
	if d.used.Load()+size <= d.limit {
		if err := d.writeFile(key, image.Data); err != nil {
			d.report(err)
			return
		}
		d.used.Add(size)
		d.failing.Store(false)
	}
	if d.used.Load() > d.highMark() {
		select {
		case d.needScan <- struct{}{}:
		default:
		}
	}
}

// writeFile replaces a file atomically. It does not sync, because the checksum reveals a file that
// a power failure has left incomplete.
func (d *diskCache) writeFile(key thumbnailKey, data []byte) error {
	path := d.path(key)
	tempDir := filepath.Join(d.dir, tempName)
	if err := os.MkdirAll(tempDir, 0o700); err != nil {
		return err
	}
	f, err := os.CreateTemp(tempDir, "")
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if err == nil {
		err = binary.Write(f, binary.BigEndian, checksum(key, data))
	}
	err = errors.Join(err, f.Close())
	if err == nil {
		err = os.MkdirAll(filepath.Dir(path), 0o700)
	}
	if err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return nil
}
