package changes

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/record"
	"github.com/trellisdb/trellis/storage/storagetest"
)

func TestTruncatedFeedDoesNotReceiveAnOlderSharedMessage(t *testing.T) {
	const position, viewIndex = 43, 47
	for tailerIndex, want := range map[uint64]bool{45: false, 47: true, 48: true} {
		for _, morePending := range []bool{false, true} {
			f := &feed{at: positionAfter(position), viewIndex: viewIndex, waiter: waiter{inbox: make(chan *message, 1)}}
			tail := &tailer{}
			tail.mu.at = tailerIndex
			tail.mu.groups = map[fingerprint]*subscriberGroup{f.sharingKey: {feed: f, last: &message{at: positionAfter(tailerIndex)}}}
			if got := tail.join(f, morePending); got != want {
				t.Errorf("tailer at %d, morePending %t: join returned %t, want %t", tailerIndex, morePending, got, want)
			}
		}
	}
}

func TestLateWatchersAreCheckedBeforeTheyAdvance(t *testing.T) {
	const position, tailerIndex = 5, 9
	v := storagetest.Open(t, storagetest.NewDisk()).State().View(1)
	defer v.Close()
	for _, tc := range []struct {
		name    string
		watches watchSet
		woken   bool
	}{
		{"unaffected", watchSet{list: []*watch{newWatch(0, "rooms")}}, false},
		{"dropped collection", watchSet{list: []*watch{{target: watchTarget{name: "rooms", id: 1}}}}, true},
		{"changed groups", watchSet{usesAccount: true}, true},
	} {
		f := feedWithoutCluster(t)
		f.at, f.watches = positionAfter(position), &tc.watches
		tail := &tailer{handlers: f.handlers, app: f.app.Number, watches: watchIndex{table: watchTable{}, principalsAt: position + 1}}
		tail.worker = worker{ctx: t.Context(), budget: f.budget, shared: true, memory: &f.message}
		tail.mu.watching = watchGroups{at: tailerIndex, bySet: map[*watchSet]*subscriberGroup{}, unfiled: map[*subscriberGroup]struct{}{}}
		if !tail.join(f, false) || !tail.leave(f) || !tail.join(f, false) || f.at.Index != position || tail.mu.changed {
			t.Fatalf("%s: position %d before the first round; rebuild due: %t", tc.name, f.at.Index, tail.mu.changed)
		}
		list, err := tail.watchRound(v, tailerIndex, entity.Version{}, entity.Version{})
		if tail.leave(f); err != nil || (len(list) == 1) != tc.woken || (f.waiter.from == position) != tc.woken {
			t.Errorf("%s: %d deliveries, position %d, error %v", tc.name, len(list), f.waiter.from, err)
		}
	}
}

// changedCluster is a replica whose memberships have changed once. It implements the methods of a
// [Cluster] that a tailer's round calls.
type changedCluster struct {
	Cluster
	state *storage.State
}

func (changedCluster) Version(context.Context, entity.AppID) (entity.Version, error) {
	return entity.Version{Principals: 1}, nil
}

func (changedCluster) WaitApplied(context.Context, entity.AppID, uint64) error { return nil }

func (c changedCluster) StaleView(context.Context, entity.AppID) (*storage.View, time.Duration, error) {
	return c.state.View(1), 0, nil
}

func TestFeedThatJoinsAfterATruncatedRoundRereadsItsGroups(t *testing.T) {
	const position, firstChange, secondChange, applied = 5, 6, 7, 9
	f, state := feedWithoutCluster(t), storagetest.Open(t, storagetest.NewDisk()).State()
	b := state.NewBatch(1)
	for _, index := range []uint64{firstChange, secondChange} {
		b.Set(keys.AppendChange(nil, 1, f.app.Number, 1, keys.Change{Index: index}), record.Append(nil, &entity.JournalEntry{Seq: 1}))
	}
	b.SetApplied(applied)
	if err := errors.Join(b.Commit(), b.Close()); err != nil {
		t.Fatal(err)
	}
	f.handlers.Cluster, f.handlers.cfg.MaxRecords = changedCluster{state: state}, 1
	tail := &tailer{handlers: f.handlers, app: f.app.Number, polled: 1, sources: []*source{{id: 1}}}
	tail.worker = worker{ctx: t.Context(), budget: f.budget, shared: true, memory: &f.message}
	tail.mu.at, tail.mu.groups, tail.mu.unindexed = position, map[fingerprint]*subscriberGroup{}, map[*subscriberGroup]struct{}{}
	if _, err := tail.round(t.Context()); err != nil || tail.mu.at != firstChange {
		t.Fatalf("the first round ended at %d with error %v, want %d", tail.mu.at, err, firstChange)
	}

	// This feed read its user's groups before they changed.
	f.at, f.waiter.inbox = positionAfter(firstChange), make(chan *message, 1)
	if !tail.join(f, false) {
		t.Fatal("the feed could not join")
	}
	f.waiter.subscriberGroup.usesAccount = true
	if _, err := tail.round(t.Context()); err != nil {
		t.Fatal(err)
	}
	if len(f.waiter.inbox) == 0 || <-f.waiter.inbox != nil {
		t.Error("the feed was not told to build its own message, so it keeps its former access")
	}
}
