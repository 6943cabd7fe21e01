package tasks

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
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

// subscribe creates n collections in an application. Each has a journal with one change.
func (w *fakeHost) subscribe(app entity.AppID, n int, until time.Time) {
	w.t.Helper()
	for i := range n {
		rules := command.Rules{Collection: fmt.Sprintf("c%ds", i), Type: fmt.Sprintf("c%d", i)}
		create := func() {
			item := command.NewEntity{ID: entity.NewID(), JSON: fmt.Appendf(nil, `{"a":%q}`, strings.Repeat("x", 100))}
			w.do(appPartition, app, command.CreateEntities{Rules: rules, Items: []command.NewEntity{item}})
		}
		create()
		w.do(appPartition, app, command.KeepChanges{Collection: rules.Collection, Until: until.UnixMilli()})
		create()
	}
}

func TestJournalsAreTrimmedInPages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		until := time.Now().Add(time.Second)
		w.subscribe(someApp, 1, until)
		w.subscribe(someApp+1, 2*journalsPerGroup, until)
		w.subscribe(someApp+2, 1, until)
		w.throttled = someApp
		kind := TrimJournals(time.Hour, 1<<30)
		trim := kind.Run
		kind.Run = func(ctx context.Context, job *Job) (Step, error) {
			_, before := w.changes()
			step, err := trim(ctx, job)
			if _, after := w.changes(); before-after > journalsPerGroup {
				t.Errorf("one step deleted %d journals", before-after)
			}
			return step, err
		}
		_, stop := w.run(pollRarely, kind)
		waittest.Pass(2 * trimInterval)
		if _, journals := w.changes(); journals != 1 {
			t.Errorf("%d journals are left, want only that of the throttled application", journals)
		}
		stop()
		w.Close()
	})
}

func TestPagesShareSizeLimitOfApplication(t *testing.T) {
	w := newFakeHost(t, appPartition)
	defer w.Close()
	w.subscribe(someApp, 2*journalsPerGroup, time.Now())
	w.subscribe(someApp+1, 1, time.Now())
	if err := w.State().Flush(); err != nil {
		t.Fatal(err)
	}
	v := w.Machines.View(appPartition)
	defer v.Close()
	const maxBytes = 1000
	var from []byte
	for page, whole := range []bool{false, false, true} {
		groups, next, err := journalPage(v, from)
		if err != nil || len(groups) != 1 {
			t.Fatalf("page %d: got %d groups and error %v, want 1 group", page, len(groups), err)
		}
		if limit, err := groups[0].sizeLimit(v, maxBytes); err != nil || limit == 0 || (limit == maxBytes) != whole {
			t.Errorf("page %d: got limit %d of %d and error %v", page, limit, maxBytes, err)
		}
		from = next
	}
}
