package storage_test

import (
	"encoding/binary"
	"errors"
	"testing"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// countingBudget counts the values that a view reads.
type countingBudget struct {
	storage.ReadBudget

	reads int
}

func (b *countingBudget) Collect(int) error { b.reads++; return nil }
func (*countingBudget) Err() error          { return nil }
func (*countingBudget) Close() error        { return nil }

// openForHints opens a state without a row cache, and with room for 8,192 hints.
func openForHints(t *testing.T) *storage.State {
	cfg, _ := storagetest.Config(storagetest.NewDisk())
	cfg.RowCacheBytes, cfg.HintBytes = 0, 128<<10
	store, err := storage.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	return store.State()
}

func numberedID(n int) (id entity.ID) {
	binary.BigEndian.PutUint64(id[8:], uint64(n))
	return id
}

func TestReadByUUIDUsesHints(t *testing.T) {
	const p, app, collection = 3, 16, entity.CollectionID(1)
	state := openForHints(t)
	b := state.NewBatch(p)
	create := func(c entity.CollectionID, n int, seq entity.Seq) {
		e := entity.Entity{ID: numberedID(n), Seq: seq, Rev: seq, JSON: []byte("{}")}
		b.Set(keys.AppendEntity(nil, p, app, c.FirstStorage(), seq), entity.AppendRecord(nil, &e))
		b.Set(keys.AppendUUID(nil, p, app, e.ID), keys.AppendEnd(nil, entity.End{Collection: c, Seq: seq}))
	}
	create(collection, 1, 1)
	create(collection, 2, 2)
	create(collection+1, 3, 1)
	if err := b.Commit(); err != nil {
		t.Fatal(err)
	}
	b.Reset()
	v := state.View(p)
	defer v.Close()
	check := func(name string, n int, wantFound bool, wantReads int) {
		t.Helper()
		var budget countingBudget
		v.SetBudget(&budget)
		e, found, err := storage.ReadEntityByID(v, app, collection, numberedID(n))
		if err != nil || found != wantFound || found && e.ID != numberedID(n) || budget.reads != wantReads {
			t.Errorf("%s: got entity %s, %v, %v after %d reads; want %v after %d", name, e.ID, found, err, budget.reads, wantFound, wantReads)
		}
	}
	check("after a commit", 1, true, 1)
	check("in another collection", 3, false, 1)
	v.AddHint(app, numberedID(1), entity.End{Collection: collection, Seq: 2})
	check("with a wrong hint", 1, true, 3)
	check("after a lookup", 1, true, 1)

	create(collection, 4, 3)
	b.AddHint(app, numberedID(4), entity.End{Collection: collection, Seq: 3})
	if _, ok := b.Hint(app, collection, numberedID(4)); ok {
		t.Error("an uncommitted entity has a hint")
	}
	b.Delete(keys.AppendUUID(nil, p, app, numberedID(2)))
	if err := errors.Join(b.Commit(), b.Close()); err != nil {
		t.Fatal(err)
	}
	if _, ok := b.Hint(app, collection, numberedID(2)); ok {
		t.Error("a deleted entity has a hint")
	}
}

func TestApplicationCannotEvictAllHints(t *testing.T) {
	const p, small, large, entities = 3, 16, 17, 1000
	b := openForHints(t).NewBatch(p)
	add := func(app entity.AppID, from, to int) {
		for n := from; n < to; n++ {
			b.AddHint(app, numberedID(n), entity.End{Collection: 1, Seq: entity.Seq(1 + n)})
		}
	}
	add(large, 0, 50_000)
	add(small, 0, entities)
	add(large, 50_000, 100_000)
	kept := 0
	for n := range entities {
		if seq, ok := b.Hint(small, 1, numberedID(n)); ok && seq == entity.Seq(1+n) {
			kept++
		}
	}
	// The small application loses hints only where it has more than half of a bucket.
	if kept < entities*9/10 {
		t.Errorf("%d of %d hints remain", kept, entities)
	}
}
