package changes

import (
	"cmp"
	"time"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file serves the subscribers that have watches. The tailer never builds a message for them.
// It only wakes them, so a stream checks its subqueries in the same view from which it reads
// entities. They are not part of the index that [tailer.rebuildIndex] builds, because their
// conditions change with their results, and a rebuild takes time for every subscriber.

// watchGroups holds the subscriber groups that have watches. The tailer's mutex guards it.
type watchGroups struct {
	at      uint64 // log index up to which no change has affected a filed group
	clock   int64  // like at, for the time
	bySet   map[*watchSet]*subscriberGroup
	unfiled map[*subscriberGroup]struct{} // groups that the next round files
	removed []*watcher                    // watchers that the next round removes from the table
}

// watchIndex holds the filed watches. Only the tailer's goroutine uses it.
type watchIndex struct {
	table       watchTable
	usesAccount map[*watcher]struct{}
	version     entity.Version // version of the principals before the view of the last round
	// principalsAt is the log index of the last round in which the principals may have changed.
	principalsAt uint64
	clock        int64     // value of ${now} up to which the table has been checked
	ticked       time.Time // time at which clock was last advanced
}

func (x *watchIndex) remove(o *watcher) {
	x.table.remove(o)
	delete(x.usesAccount, o)
}

// joinWatching implements [tailer.join] for a feed that has watches and is complete up to the given
// log index. The index may be behind the tailer, because otherwise a feed whose messages take
// longer than a round could never wait. The caller must hold t.mu.
func (t *tailer) joinWatching(f *feed, at uint64) bool {
	w, all := &f.waiter, &t.mu.watching
	a, clock := all.bySet[f.watches], cmp.Or(f.at.clock, f.viewTime)
	if a == nil {
		if last := w.subscriberGroup; last != nil && last.watches == f.watches {
			return false // A change affected the group while this subscriber was not waiting.
		}
		a = &subscriberGroup{watches: f.watches, waiting: map[*waiter]struct{}{}}
		a.watcher = &watcher{since: at, clock: clock, group: a}
		all.bySet[f.watches], all.unfiled[a] = a, struct{}{}
		needsRound := at < all.at || len(all.bySet) == 1 || len(all.unfiled) >= deliveryBatchSize
		if needsRound || f.watches.usesTime() {
			t.signal()
		}
	}
	if w.subscriberGroup != a {
		t.unsubscribeLocked(w)
		w.subscriberGroup = a
		a.refs++
	}
	w.from = at
	w.clock = clock
	a.waiting[w] = struct{}{}
	return true
}

// removeWatching removes a group that has no subscribers left. The caller must hold t.mu.
func (t *tailer) removeWatching(a *subscriberGroup) {
	all := &t.mu.watching
	if all.bySet[a.watches] != a {
		return
	}
	delete(all.bySet, a.watches)
	if _, unfiled := all.unfiled[a]; unfiled {
		delete(all.unfiled, a)
		return
	}
	all.removed = append(all.removed, a.watcher)
	t.signal() // The memory of the watches is no longer charged.
}

// skipUnaffected advances a waiting subscriber to the point up to which it has missed no change.
// The caller must hold t.mu.
func (t *tailer) skipUnaffected(w *waiter) {
	switch a := w.subscriberGroup; {
	case a.watches == nil:
		w.from = max(w.from, t.mu.at)
	case a.checked:
		w.from = max(w.from, t.mu.watching.at)
		w.clock = max(w.clock, t.mu.watching.clock)
	}
}

// watchRound updates the table of watches, and returns a delivery without a message for each
// subscriber that is affected by the changes up to applied, which is the log index of v. before and
// after are the versions of the principals around the time at which v was opened.
func (t *tailer) watchRound(v *storage.View, applied uint64, before, after entity.Version) ([]delivery, error) {
	all, x := &t.mu.watching, &t.watches
	var added, affected []*watcher
	t.mu.Lock()
	at, removed := all.at, all.removed
	all.removed = nil
	for a := range all.unfiled {
		if a.watcher.since <= applied { // A newer group can depend on settings that v lacks.
			added = append(added, a.watcher)
			delete(all.unfiled, a)
		}
	}
	t.mu.Unlock()
	for _, o := range removed {
		x.remove(o)
	}
	if after != x.version {
		x.principalsAt = applied
		for o := range x.usesAccount {
			o.affected, affected = true, append(affected, o)
		}
	}
	since := scanStart{index: at}
	if time.Since(x.ticked) >= tickInterval {
		since.clock = x.clock
		x.clock = v.Now()
		x.ticked = time.Now()
	}
	x.version = before
	if len(x.table)+len(added) > 0 {
		if err := t.worker.enter(); err != nil {
			return nil, err
		}
		changed, err := x.table.scan(&t.worker, v, t.app, since)
		if err != nil {
			return nil, err
		}
		late, err := t.fileWatchers(v, applied, added)
		if err != nil {
			return nil, err
		}
		affected = append(append(affected, changed...), late...)
	}
	for _, o := range affected {
		x.remove(o)
	}
	return t.advanceWatching(applied, added, affected), nil
}

// fileWatchers adds new watchers to the table, except those that a change in v has already
// affected, which it returns. It checks them in a separate table, so that a watcher that is far
// behind cannot invalidate those that are already filed.
func (t *tailer) fileWatchers(v *storage.View, applied uint64, added []*watcher) (affected []*watcher, err error) {
	x := &t.watches
	late := watchTable{}
	oldest := scanStart{index: applied}
	file := func(table watchTable, o *watcher) error {
		o.filed = nil
		for _, watch := range o.group.watches.list {
			table.file(o, watch)
		}
		return t.worker.skip(changeBytes * len(o.filed))
	}
	for _, o := range added {
		o.affected = o.group.watches.usesAccount && o.since < x.principalsAt
		missedTick := o.clock < x.clock && o.group.watches.usesTime()
		if o.affected || (o.since == applied && !missedTick) {
			continue
		}
		oldest.index = min(oldest.index, o.since)
		if missedTick {
			oldest.clock = min(cmp.Or(oldest.clock, o.clock), o.clock)
		}
		if err := file(late, o); err != nil {
			return nil, err
		}
	}
	if _, err := late.scan(&t.worker, v, t.app, oldest); err != nil {
		return nil, err
	}
	for _, o := range added {
		if o.affected {
			o.filed, affected = nil, append(affected, o)
		} else if err := file(x.table, o); err != nil {
			return nil, err
		} else if o.group.watches.usesAccount {
			x.usesAccount[o] = struct{}{}
		}
	}
	return affected, nil
}

// advanceWatching publishes the outcome of [tailer.watchRound].
func (t *tailer) advanceWatching(applied uint64, added, affected []*watcher) (list []delivery) {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := &t.mu.watching
	for _, o := range affected {
		a := o.group
		if all.bySet[a.watches] == a {
			delete(all.bySet, a.watches)
		}
		for w := range a.waiting {
			t.skipUnaffected(w)
			list = append(list, delivery{to: w})
		}
		clear(a.waiting)
	}
	for _, o := range added {
		o.group.checked = true
	}
	t.handlers.counts.wakeups.Add(float64(len(list)))
	all.at, all.clock = applied, t.watches.clock
	for a := range all.unfiled {
		if a.watcher.since < all.at || a.watches.usesTime() {
			t.signal()
			break
		}
	}
	return list
}
