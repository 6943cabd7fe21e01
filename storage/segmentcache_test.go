package storage_test

import (
	"slices"
	"testing"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/storagetest"
)

type sizedSegment int

func (s sizedSegment) Size() int { return int(s) }

// segmentState has a cache of 1 MiB. Its methods use the first collection of partition 1.
type segmentState struct {
	*storage.State
	store *storage.Store
	t     *testing.T
}

func newSegmentState(t *testing.T) segmentState {
	cfg, _ := storagetest.Config(storagetest.NewDisk())
	cfg.SegmentBytes = 1 << 20
	store, err := storage.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = store.Close() })
	return segmentState{store.State(), store, t}
}

func (s segmentState) open(owner string, app entity.AppID) *storage.Segments {
	v := s.View(1)
	defer v.Close()
	return v.Segments(owner, app, 1, 20)
}

func (s segmentState) write(seqs ...entity.Seq) {
	b := s.NewBatch(1)
	for _, seq := range seqs {
		b.Set(keys.AppendEntity(nil, 1, 20, 1, seq), []byte("x"))
	}
	if err := b.Commit(); err != nil {
		s.t.Fatal(err)
	}
}

func TestSegmentsReportChangedRows(t *testing.T) {
	s := newSegmentState(t)
	expect := func(from *storage.Segments, want storage.Segment, rows ...uint16) {
		t.Helper()
		if got, changed := from.Get(0, "a", nil); got != want || !slices.Equal(changed, rows) {
			t.Errorf("got %v with the changed rows %v, want %v with %v", got, changed, want, rows)
		}
	}
	s.write(1)
	old := s.open("acme", 20)
	old.Put(0, "a", sizedSegment(1))
	s.write(2, storage.BlockRows+3)
	current := s.open("acme", 20)
	expect(current, sizedSegment(1), 2)
	current.Put(0, "a", sizedSegment(2))
	old.Put(0, "a", sizedSegment(3))
	expect(current, sizedSegment(2))
	expect(old, sizedSegment(2), 2)

	for seq := range entity.Seq(600) {
		s.write(seq)
	}
	expect(s.open("acme", 20), nil)
}

func TestSegmentOfOlderViewIsNotUsed(t *testing.T) {
	s := newSegmentState(t)
	v := s.View(1)
	defer v.Close()
	s.write(1) // The cache does not know the collection yet.
	v.Segments("acme", 20, 1, 1).Put(0, "a", sizedSegment(1))
	if got, _ := s.open("acme", 20).Get(0, "a", nil); got != nil {
		t.Error("the segment lacks a change, but was returned")
	}
}

func TestDroppedPartitionHasNoSegments(t *testing.T) {
	s := newSegmentState(t)
	s.open("acme", 20).Put(0, "a", sizedSegment(1))
	if err := s.store.Drop(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	if used := s.SegmentBytes(); used != 0 {
		t.Errorf("the cache still has %d bytes", used)
	}
}

func TestOwnersShareTheSegmentCache(t *testing.T) {
	s := newSegmentState(t)
	// fill returns the number of segments of 60 KiB that one query can cache.
	fill := func(owner string, app entity.AppID, names string) (n int) {
		segments := s.open(owner, app)
		for n < len(names) && segments.Put(0, names[n:n+1], sizedSegment(60<<10)) {
			n++
		}
		return n
	}
	const many = "abcdefghijklmnopqrstuvwxyz"
	if n := fill("large", 20, many); n != 15 {
		t.Errorf("the only owner cached %d segments, want 15", n)
	}
	if n := fill("small", 21, "abc"); n != 3 {
		t.Errorf("the second owner cached %d segments, want 3", n)
	}
	if n := fill("large", 22, many); n != 12 {
		t.Errorf("another application of the first owner cached %d segments, want 12", n)
	}
	if kept, _ := s.open("small", 21).Get(0, "a", nil); kept == nil || s.SegmentBytes() > 1<<20 {
		t.Errorf("the second owner has %v, and the cache has %d bytes", kept, s.SegmentBytes())
	}
}
