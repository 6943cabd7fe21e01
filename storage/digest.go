package storage

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/blob"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/colblk"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// Digest is a fingerprint of a partition's entire contents.
type Digest struct {
	Applied uint64
	Keys    uint64
	Sum     [sha256.Size]byte
}

// Digest reads the whole partition at full speed, and returns a SHA-256 hash of all length-prefixed
// keys and values.
func (s *State) Digest(ctx context.Context, p entity.Partition) (Digest, error) {
	v := s.View(p)
	d, err := v.digest(ctx.Err)
	return d, errors.Join(err, v.Close())
}

// Verify is like [State.Digest] for the view, but is throttled while the store is in use. It also
// reads the partition's files directly, because a scan does not check the blocks that are cached.
// A store verifies one view at a time, so concurrent calls wait.
func (v *View) Verify(ctx context.Context) (Digest, error) {
	s := v.state
	select {
	case s.verifying <- struct{}{}:
		defer func() { <-s.verifying }()
	case <-ctx.Done():
		return Digest{}, ctx.Err()
	}
	throttle := s.pacer.newThrottle(ctx)
	wasCorrupt := s.store.Corrupt()[v.partition] != ""
	d, err := v.digest(throttle)
	if err != nil {
		return d, err
	}
	if err := s.store.stateError(v.partition, s.scrub(throttle, v.partition)); err != nil {
		return d, err
	}
	if wasCorrupt {
		s.store.setCorrupt(v.partition, nil)
	}
	return d, nil
}

// digest hashes the view. It calls throttle about once per block, and stops if that fails.
func (v *View) digest(throttle func() error) (d Digest, err error) {
	if d.Applied, err = v.Applied(); err != nil {
		return d, err
	}
	h := sha256.New()
	var size [16]byte
	hashed := blockBytes
	err = v.Each(nil, nil, func(key, value []byte) error {
		d.Keys++
		binary.BigEndian.PutUint64(size[:8], uint64(len(key)))
		binary.BigEndian.PutUint64(size[8:], uint64(len(value)))
		h.Write(size[:])
		h.Write(key)
		h.Write(value)
		hashed += len(size) + len(key) + len(value)
		if hashed < blockBytes {
			return nil
		}
		hashed = 0
		return throttle()
	})
	h.Sum(d.Sum[:0])
	return d, err
}

// scrub validates the block checksums of a partition's tables and blob files. It misses blob files
// that have been rewritten, because Pebble does not reveal their new names.
func (s *State) scrub(throttle func() error, p entity.Partition) error {
	levels, err := pebbleDB(s.db).SSTables(pebble.WithKeyRangeFilter(keys.PartitionRange(p)))
	if err != nil {
		return err
	}
	suffixes := map[uint64]string{}
	for _, table := range slices.Concat(levels...) {
		suffixes[uint64(table.BackingSSTNum)] = ".sst"
		for _, id := range table.GetBlobReferenceFiles() {
			suffixes[uint64(id)] = blobSuffix
		}
	}
	for number, suffix := range suffixes {
		// A compaction may have deleted the file in the meantime.
		if err := s.store.scrubFile(throttle, number, suffix); err != nil && !isNotExist(err) {
			return err
		}
	}
	return nil
}

// scrubFile validates the block checksums of one file of the state DB.
func (s *Store) scrubFile(throttle func() error, number uint64, suffix string) (err error) {
	name := s.fs.PathJoin(s.path(stateName), fmt.Sprintf("%06d%s", number, suffix))
	f, err := s.fs.Open(name)
	if err != nil {
		return err
	}
	defer func() {
		_ = f.Close()
		if err != nil { // The file was only read.
			err = fmt.Errorf("%s: %w", name, err)
		}
	}()
	readable, err := sstable.NewSimpleReadable(throttledFile{f, throttle})
	if err != nil {
		return err
	}
	// The readers hold no resources other than the file.
	if suffix == blobSuffix {
		return scrubBlobs(readable)
	}
	opts := pebbleOptions(s.state.opts).Clone()
	opts.EnsureDefaults()
	r, err := sstable.NewReader(context.Background(), readable, opts.MakeReaderOptions())
	if err != nil {
		return err
	}
	return r.ValidateBlockChecksums()
}

// scrubBlobs reads every block of a blob file. Pebble does not export the decoder of the index
// block, which has a 4-byte header and holds the offsets of the blocks in its second column.
func scrubBlobs(file objstorage.Readable) error {
	ctx := context.Background()
	r, err := blob.NewFileReader(ctx, file, blob.FileReaderOptions{})
	if err != nil {
		return err
	}
	index, err := r.ReadIndexBlock(ctx, block.NoReadEnv, nil)
	if err != nil {
		return err
	}
	defer index.Release()
	var columns colblk.BlockDecoder
	columns.Init(index.BlockData(), 4)
	offsets := colblk.DecodeColumn(&columns, 1, columns.Rows()+1, colblk.DataTypeUint, colblk.DecodeUnsafeUints)
	for i := range columns.Rows() {
		values, err := r.ReadValueBlock(ctx, block.NoReadEnv, nil, block.Handle{Offset: offsets.At(i), Length: offsets.At(i+1) - offsets.At(i) - block.TrailerLen})
		if err != nil {
			return err
		}
		values.Release()
	}
	return nil
}

type throttledFile struct {
	vfs.File
	throttle func() error
}

// ReadAt implements [vfs.File].
func (f throttledFile) ReadAt(p []byte, offset int64) (int, error) {
	if err := f.throttle(); err != nil {
		return 0, err
	}
	return f.File.ReadAt(p, offset)
}
