package thumbnail

import (
	"context"
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/storage/entity"
)

// Config limits the memory that a node uses for thumbnails.
type Config struct {
	CacheBytes  int `key:"thumbnail-cache-mb" unit:"MiB" range:"1,16384" help:"size of the in-memory thumbnail cache, in MiB; 0 derives the size from the available memory"`
	MemoryBytes int `key:"thumbnail-memory-mb" unit:"MiB" range:"32,16384" help:"limits the images that can have thumbnails, in MiB: a file can use 1/8 of it and decoding 3/8, within the memory of one request; 0 derives the size from the available memory"`
}

// DefaultConfig returns limits that are sufficient for photos of 48 megapixels.
func DefaultConfig() Config {
	return Config{CacheBytes: 64 << 20, MemoryBytes: 512 << 20}
}

// photoExpansion is the typical ratio of the memory for decoding a photo to the size of its file.
const photoExpansion = 10

var errUnderestimated = errors.New("image needs more memory than was admitted")

func errTooLarge(purpose string, needed, limit int64) error {
	return fault.New(fault.IllegalArgument, "image is too large for a thumbnail: %s needs %d MiB of memory, which exceeds the limit of %d MiB", purpose, needed>>20+1, limit>>20)
}

func errThumbnailsBusy() error {
	return fault.New(fault.Overloaded, "too many thumbnails are being created; retry later")
}

// thumbnailer creates and caches thumbnails. It is safe for concurrent use.
type thumbnailer struct {
	cache  *thumbnailCache
	memory int64 // see [Config]

	requests *prometheus.CounterVec
	duration metrics.Timer
}

// Install enables thumbnails in file URLs.
func Install(h *ext.Host, cfg Config) { h.Files.UseThumbnailer(newThumbnailer(cfg, h.Metrics)) }

func newThumbnailer(cfg Config, reg prometheus.Registerer) *thumbnailer {
	t := &thumbnailer{
		cache:  newThumbnailCache(cfg.CacheBytes),
		memory: int64(cfg.MemoryBytes),
		requests: metrics.CounterVec(reg, "trellis_thumbnails_total",
			"Total number of requests for thumbnails, by result: cached, created, rejected (the file is not a supported image or is too large) or failed (for example, because of overload).", "result"),
		duration: metrics.NewTimer(metrics.Durations(reg, "trellis_thumbnails_create_seconds", "Time to decode, scale and encode an image, including waits for a CPU.")),
	}
	for _, result := range []string{"cached", "created", "rejected", "failed"} {
		t.requests.WithLabelValues(result)
	}
	metrics.GaugeFunc(reg, "trellis_thumbnails_cache_bytes", "Size of the thumbnail cache, in bytes. It is limited by --thumbnail-cache-mb.", t.cache.finished.Bytes)
	return t
}

// Revision implements [assets.Thumbnailer].
func (*thumbnailer) Revision() string { return Revision }

// Thumbnail implements [assets.Thumbnailer]. It returns a cached thumbnail if there is one.
func (t *thumbnailer) Thumbnail(req *wire.Request, file assets.Original, size entity.ThumbnailSize) (data []byte, mediaType string, err error) {
	ctx, cancel := context.WithTimeout(req.StreamContext(), assets.MaxThumbnailWait)
	defer cancel()
	key := thumbnailKey{app: req.App.ID, blob: file.ID, modified: file.Modified.UnixMilli(), size: size}
	created := false
	limit := int64(req.Budget().Limit())
	maxFile := min(t.memory/8, limit/5)
	maxDecoding := min(t.memory/8*3, limit/4*3)
	// The memory for decoding is unknown until the file has been loaded. If the requests of a gallery
	// waited for it with their files in memory, none of them might get it, so they start over instead.
	decoding := min(2*fixedBytes+photoExpansion*file.Size, maxDecoding/2)
	memory := req.Budget().Reservation(0)
	admit := func() (func(), error) {
		if file.Size > maxFile {
			return nil, errTooLarge("its file", file.Size, maxFile)
		}
		return memory.Release, memory.Admit(ctx, int(file.Size+decoding))
	}
	create := func() (Image, error) {
		source, err := load(req, file)
		if err != nil {
			return Image{}, err
		}
		decoding = source.Memory(size)
		if decoding > maxDecoding {
			return Image{}, errTooLarge("decoding", decoding, maxDecoding)
		}
		if !memory.TryGrow(int(file.Size + decoding)) {
			return Image{}, errUnderestimated
		}
		memory.Shrink(int(file.Size + decoding))
		created = true
		return t.render(req, source, size)
	}
	image, err := t.cache.get(ctx, key, admit, create)
	if errors.Is(err, errUnderestimated) {
		image, err = t.cache.get(ctx, key, admit, create)
	}
	req.ResetDeadline()
	result := "cached"
	switch {
	case isPermanent(err):
		result = "rejected"
	case err != nil:
		result = "failed"
	case created:
		result = "created"
	}
	t.requests.WithLabelValues(result).Inc()
	return image.Data, image.MediaType, err
}

// load reads and inspects a file. It restarts the timeout, because the request may have waited.
func load(req *wire.Request, file assets.Original) (source *Source, err error) {
	req.ResetDeadline()
	data, err := file.Load()
	if err != nil {
		return nil, err
	}
	err = req.Compute(len(data), func() (err error) { source, err = Inspect(data); return err })
	return source, err
}

func (t *thumbnailer) render(req *wire.Request, source *Source, size entity.ThumbnailSize) (image Image, err error) {
	start := time.Now()
	err = req.Compute(int(source.Memory(size)), func() (err error) { image, err = source.Render(size, req.Yield); return err })
	t.duration.Observe(time.Since(start))
	return image, err
}
