package raftlog_test

import (
	"math"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/raftfsm/raftlog"
	"github.com/trellisdb/trellis/storage/storagetest"
)

func TestTruncationKeepsHeldEntries(t *testing.T) {
	store, log := open(t, storagetest.NewDisk())
	keepFrom := uint64(20)
	hold := func() {
		t.Helper()
		if err := log.Hold(func() uint64 { return keepFrom }, 10); err != nil {
			t.Fatal(err)
		}
	}
	want := func(first uint64, holding bool) {
		t.Helper()
		size, err := log.TrimHeld()
		if got := store.Log().First(partition); err != nil || got != first || (size > 0) != holding {
			t.Fatalf("log starts at %d and holds %d bytes (error %v), want index %d and holding=%v", got, size, err, first, holding)
		}
	}
	hold()
	if err := log.StoreLogs(entries(1, 100, 1)); err != nil {
		t.Fatal(err)
	}
	want(1, false)
	applyTo(t, store, 100)
	mark(t, log.Snapshots(), 100, 1)
	if err := log.DeleteRange(1, 90); err != nil {
		t.Fatal(err)
	}
	want(20, true)
	keepFrom = 50
	want(50, true)

	var err error
	if log, err = raftlog.Open(store, partition); err != nil { // as after a restart
		t.Fatal(err)
	}
	hold()
	want(50, true)
	if err := log.DropHeld(); err != nil {
		t.Fatal(err)
	}
	want(91, false)
	keepFrom = math.MaxUint64
	want(91, false) // Raft still needs its trailing entries.
}

func TestReadAppliedReturnsOnlyCommittedEntries(t *testing.T) {
	store, log := open(t, storagetest.NewDisk())
	if err := log.StoreLogs(entries(80, 88, 5)); err != nil { // never committed
		t.Fatal(err)
	}
	snaps := log.Snapshots()
	restore(t, store, snaps, receive(t, snaps, snapshotAt(t, 90, 7), 90, 7).ID())
	if err := log.StoreLogs(entries(91, 100, 7)); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name     string
		from     uint64
		maxBytes int
		want     []*raft.Log
	}{
		{"superseded by the snapshot", 85, 1 << 20, nil},
		{"placeholder", 90, 1 << 20, nil},
		{"up to the applied index", 91, 1 << 20, entries(91, 95, 7)},
		{"first entry exceeds the limit", 91, 1, entries(91, 91, 7)},
		{"not applied", 96, 1 << 20, nil},
	} {
		got, err := log.ReadApplied(c.from, 95, c.maxBytes)
		if diff := cmp.Diff(c.want, got); err != nil || diff != "" {
			t.Errorf("%s: error %v, difference (-want +got):\n%s", c.name, err, diff)
		}
	}
}
