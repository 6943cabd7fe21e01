package storage

import (
	"encoding/binary"
	"log/slog"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// openSmall opens a store with memtables of 256 KiB for the time of a test.
func openSmall(t *testing.T, fs vfs.FS) *Store {
	t.Helper()
	cfg := DefaultConfig("data")
	cfg.FS, cfg.Log, cfg.StateMemtableBytes = fs, slog.New(slog.DiscardHandler), 256<<10
	store, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := store.Close(); err != nil {
			t.Error(err)
		}
	})
	return store
}

// UUIDs come roughly in order, as from nodes whose clocks differ, and many of them twice. Now and then
// another batch writes, as a restored snapshot would.
func TestGapsChangeNoAnswer(t *testing.T) {
	const p, steps = 1, 40_000
	state := openSmall(t, vfs.NewMem()).State()
	rng := rand.New(rand.NewPCG(1, 2))
	b, stored, spared := state.NewBatch(p), map[string]bool{}, 0
	commit := func(b *Batch) {
		if err := b.Commit(); err != nil {
			t.Fatal(err)
		}
		b.Reset()
	}
	for step := range uint64(steps) {
		var id entity.ID
		binary.BigEndian.PutUint64(id[:], (step/2+rng.Uint64N(150))<<21) // a period has 2,048 of them
		app := entity.FirstApp + entity.AppID(rng.IntN(2))
		key := keys.AppendWhere(nil, p, app, id)
		if b.gaps.excludes(app, id, state.part(p).commits.Load()) {
			spared++
		}
		if _, found, err := b.Get(nil, key); err != nil || found != stored[string(key)] {
			t.Fatalf("step %d: found is %v, error %v", step, found, err)
		}
		stored[string(key)] = true
		switch n := rng.IntN(1000); {
		case n == 0:
			commit(b)
			other := state.NewBatch(p)
			other.Set(key, nil)
			commit(other)
		case n < 100:
			b.Delete(key)
			stored[string(key)] = false
		default:
			b.Set(key, nil)
		}
		if rng.IntN(5) == 0 {
			commit(b)
		}
	}
	if spared < steps/5 {
		t.Errorf("gaps spared %d of %d look-ups", spared, steps)
	}
}
