package changes

import (
	"testing"

	"github.com/trellisdb/trellis/api/internal/fairshare"
	"github.com/trellisdb/trellis/storage/entity"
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
		{"changed groups", watchSet{usesGroups: true}, true},
	} {
		f := feedWithoutCluster(t)
		f.at, f.watches = positionAfter(position), &tc.watches
		tail := &tailer{h: f.h, app: f.app.Number, watches: watchIndex{table: watchTable{}, principalsAt: position + 1}}
		tail.worker = worker{ctx: t.Context(), queue: fairshare.NewQueue(1, 1), shared: true}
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
