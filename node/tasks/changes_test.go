package tasks

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/waittest"
)

// changes returns the total number of entries in the change journals of the application partition,
// and the number of those journals.
func (w *fakeHost) changes() (changes, journals int) {
	w.t.Helper()
	v := w.Machines.View(appPartition)
	list, err := storage.Journals(v)
	for _, j := range list {
		lower, upper := keys.ChangeRange(appPartition, j.App, j.Collection)
		err = errors.Join(err, v.Each(lower, upper, func(_, _ []byte) error { changes++; return nil }))
	}
	if err = errors.Join(err, v.Close()); err != nil {
		w.t.Fatal(err)
	}
	return changes, len(list)
}

// journalSize returns the number of keys and the approximate disk usage of a journal, which may
// have been deleted.
func (w *fakeHost) journalSize(j storage.CollectionJournal) (n int, bytes uint64) {
	w.t.Helper()
	flushErr := w.State().Flush()
	v := w.Machines.View(appPartition)
	lower, upper := keys.ChangeRange(appPartition, j.App, j.Collection)
	bytes, err := v.Estimate(lower, upper)
	if err = errors.Join(flushErr, err, v.Each(lower, upper, func(_, _ []byte) error { n++; return nil }), v.Close()); err != nil {
		w.t.Fatal(err)
	}
	return n, bytes
}

// TestJournalsAreTrimmed verifies that old changes and expired journals are deleted.
func TestJournalsAreTrimmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		w.create(1, 2)
		w.do(appPartition, someApp, command.KeepChanges{Collection: "items", Until: time.Now().Add(45 * time.Minute).UnixMilli()})
		w.create(2, 12)
		_, stop := w.run(pollRarely, TrimJournals(30*time.Minute, 1<<30))
		waittest.Pass(25 * time.Minute)
		w.create(12, 17)
		if n, journals := w.changes(); n != 15 || journals != 1 {
			t.Errorf("before any change expired: got %d changes in %d journals, want 15 in 1", n, journals)
		}
		waittest.Pass(8 * time.Minute)
		if n, journals := w.changes(); n != 5 || journals != 1 {
			t.Errorf("after some changes expired: got %d changes in %d journals, want 5 in 1", n, journals)
		}
		w.create(17, 5000) // Write enough data to fill many sstable blocks.
		v := w.Machines.View(appPartition)
		list, err := storage.Journals(v)
		if err = errors.Join(err, v.Close()); err != nil {
			t.Fatal(err)
		}
		_, before := w.journalSize(list[0])
		waittest.Pass(20 * time.Minute)
		if n, journals := w.changes(); n != 0 || journals != 0 {
			t.Errorf("without subscribers: got %d changes in %d journals, want none", n, journals)
		}
		for i := 5000; i < 5010; i++ { // Create new sstables to trigger a compaction.
			w.create(i, i+1)
			w.journalSize(list[0])
			waittest.Pass(time.Second)
		}
		// The size estimate need not drop to zero, because it includes sstable blocks that also
		// contain other keys.
		if n, bytes := w.journalSize(list[0]); n != 0 || bytes >= before/2 {
			t.Errorf("%d keys are left, and %d of %d bytes", n, bytes, before)
		}
		stop()
		w.Close()
	})
}
