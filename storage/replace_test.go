package storage

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/trellisdb/trellis/internal/fault"
)

// TestDurableIndexOfEarlierEpochIsIgnored simulates a flush that starts before a partition is
// dropped and finishes afterward. The log index that the flush made durable must not be attributed
// to the partition's next replica, which would then wrongly consider its own data to be on disk.
func TestDurableIndexOfEarlierEpochIsIgnored(t *testing.T) {
	var d durable
	d.advance(0, 100)
	d.advance(0, 90)
	if d.at(0) != 100 || d.at(2) != 0 {
		t.Errorf("durable index = %d, and %d in a later epoch; want 100 and 0", d.at(0), d.at(2))
	}
	d.advance(2, 5)
	d.advance(0, 100)
	d.advance(1, 100)
	if d.at(2) != 5 || d.at(0) != 0 {
		t.Errorf("durable index = %d, and %d in an earlier epoch; want 5 and 0", d.at(2), d.at(0))
	}
}

// TestViewOpenedDuringReplacementFails verifies that all reads fail on a view that was opened while
// its partition was being replaced. Such a view could otherwise return the old applied index
// together with the new keys.
func TestViewOpenedDuringReplacementFails(t *testing.T) {
	const p = 1
	cfg := DefaultConfig("data")
	cfg.FS, cfg.Log = vfs.NewMem(), slog.New(slog.DiscardHandler)
	store, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	b := store.State().NewBatch(p)
	b.SetApplied(7)
	if err := errors.Join(b.Commit(), b.Close()); err != nil {
		t.Fatal(err)
	}
	var during *View
	read := func() {
		t.Helper()
		if applied, err := during.Applied(); fault.CodeOf(err) != fault.NoQuorum {
			t.Errorf("applied %d, %v", applied, err)
		}
		it, err := during.Scan(nil, nil)
		if fault.CodeOf(err) != fault.NoQuorum {
			t.Errorf("scan: %v", err)
		}
		if err == nil {
			_ = it.Close()
		}
	}
	err = replacePartition(store.State(), p, func(span pebble.KeyRange) error {
		during = store.State().View(p)
		read()
		err := pebbleDB(store.State().db).Excise(context.Background(), span)
		read()
		return err
	})
	read()
	if err := errors.Join(err, during.Close(), store.Close()); err != nil {
		t.Error(err)
	}
}
