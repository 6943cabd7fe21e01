package storage_test

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// bulkStore opens a store with 8 MiB memtables and a 32 MiB block cache.
func bulkStore(t *testing.T) *storage.Store {
	cfg, halts := storagetest.Config(storagetest.NewDisk())
	cfg.CacheBytes, cfg.StateMemtableBytes, cfg.LogMemtableBytes = 32<<20, 8<<20, 8<<20
	s, err := storage.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(s.Close(), halts.Err()); err != nil {
			t.Error(err)
		}
	})
	return s
}

// chunkOf returns the contents of chunk n of the test blob.
func chunkOf(n uint32, size int) []byte {
	return bytes.Repeat([]byte{byte(n), byte(n >> 8), 3, byte(n) * 7}, size/4)
}

// setChunks commits count chunks of a blob in small batches and returns the peak memtable size, in
// bytes.
func setChunks(t *testing.T, s *storage.Store, blob entity.ID, count uint32, size int) (peak uint64) {
	t.Helper()
	b := s.State().NewBatch(2)
	for n := range count {
		b.Set(keys.AppendChunk(nil, 2, 1, blob, n), chunkOf(n, size))
		if b.Size() < 64<<10 && n+1 < count {
			continue
		}
		if err := b.Commit(); err != nil {
			t.Fatal(err)
		}
		b.Reset()
		peak = max(peak, s.Metrics().MemtableBytes)
	}
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	return peak
}

// TestBulkValuesAreFlushedEarly verifies that large values are flushed early and remain readable,
// whereas the same amount of data in small values fills the memtables.
func TestBulkValuesAreFlushedEarly(t *testing.T) {
	const total = 24 << 20
	blob := entity.NewID()
	small := setChunks(t, bulkStore(t), blob, total/(8<<10), 8<<10)
	s := bulkStore(t)
	if large := setChunks(t, s, blob, total/(64<<10), 64<<10); large > small*2/3 {
		t.Errorf("large values took %d bytes of memtables, small ones %d", large, small)
	}
	v := s.State().View(2)
	buf := make([]byte, 64<<10)
	for n := range uint32(total / (64 << 10)) {
		got, found, err := v.CopyChunk(buf, 1, blob, n, 0)
		if err != nil || !found || !bytes.Equal(buf[:got], chunkOf(n, 64<<10)) {
			t.Fatalf("chunk %d: %v %v", n, found, err)
		}
	}
	if err := v.Close(); err != nil {
		t.Fatal(err)
	}
}

// TestChunksDoNotFillTheCache verifies that reading a large blob barely grows the block cache, that
// concurrent reads of other data are still cached, and that the limit is removed afterward.
func TestChunksDoNotFillTheCache(t *testing.T) {
	s := bulkStore(t)
	blob := entity.NewID()
	const chunks, size = 384, 64 << 10 // 24 MiB in total
	setChunks(t, s, blob, chunks, size)
	b := s.State().NewBatch(2)
	small := func(i int) []byte { return fmt.Appendf(nil, "\x00\x00\x00\x02small %04d", i) }
	for i := range 4000 {
		b.Set(small(i), fmt.Appendf(bytes.Repeat([]byte{byte(i)}, 2000), "%d", i))
		if i%100 == 99 {
			if err := b.Commit(); err != nil {
				t.Fatal(err)
			}
			b.Reset()
		}
	}
	if err := errors.Join(b.Close(), s.State().Flush()); err != nil {
		t.Fatal(err)
	}
	v := s.State().View(2)
	defer func() {
		if err := v.Close(); err != nil {
			t.Error(err)
		}
	}()
	buf := make([]byte, size)
	read := func() {
		for n := range uint32(chunks) {
			if _, found, err := v.CopyChunk(buf, 1, blob, n, 0); err != nil || !found {
				t.Fatal(found, err)
			}
		}
	}
	before := s.Metrics().CacheBytes
	read()
	if grown := s.Metrics().CacheBytes - before; grown > 4<<20 {
		t.Errorf("reading %d bytes of chunks made the cache %d bytes larger", chunks*size, grown)
	}
	scan := func() {
		for i := range 4000 {
			if _, found, err := v.Get(nil, small(i)); err != nil || !found {
				t.Fatal(found, err)
			}
		}
	}
	grows := func(what string, want int64, step func()) {
		t.Helper()
		waittest.Until(t, fmt.Sprintf("%s fill %d bytes of the cache", what, want), func() bool {
			step()
			return s.Metrics().CacheBytes >= want
		})
	}
	grows("small values read concurrently with chunks", 6<<20, scan)
	grows("small values afterwards", 7<<20, scan)
}
