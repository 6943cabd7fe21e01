package storage

import (
	"errors"
	"log/slog"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestScanRemembersDeletedRangesUntilCommit(t *testing.T) {
	cfg := DefaultConfig("data")
	cfg.FS, cfg.Log = vfs.NewMem(), slog.New(slog.DiscardHandler)
	store, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	b := store.State().NewBatch(1)
	defer func() {
		if err := errors.Join(b.Close(), store.Close()); err != nil {
			t.Error(err)
		}
	}()
	key := func(n byte) []byte { return []byte{0, 0, 0, 1, 'k', n} }
	commit := func() {
		if err := b.Commit(); err != nil {
			t.Fatal(err)
		}
		b.Reset()
	}
	scan := func(upper byte, want ...byte) {
		t.Helper()
		var got []byte
		err := b.Scan(key(0), key(upper), func(k, _ []byte) bool { got = append(got, k[5]); return true })
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("keys below %d: got %v and error %v, want %v", upper, got, err, want)
		}
	}
	for n := range byte(250) {
		b.Delete(key(n))
	}
	b.Set(key(100), nil)
	b.Set(key(200), nil)
	commit()

	for range 2 {
		scan(200, 100) // The second gap ends at the bound, where a wider scan finds a key.
		scan(255, 100, 200)
		scan(100)
	}
	if len(b.gaps) != 3 {
		t.Errorf("the batch remembers %d gaps, want 3", len(b.gaps))
	}
	b.Set(key(50), nil)
	b.Delete(key(100))
	scan(255, 50, 200)
	if b.Rescanned() != 2 {
		t.Errorf("rescanned %d operations, want 2", b.Rescanned())
	}
	commit()
	scan(255, 50, 200)
}
