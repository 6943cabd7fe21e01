package changes

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/tables"
)

// round builds the messages that bring the waiting subscribers up to date. If this needs too much
// CPU time or memory, each subscriber instead builds its own message using its own quota.
func (t *tailer) round(ctx context.Context) (list []delivery, err error) {
	// Read the version of the application's permissions before opening the view, so that a
	// concurrent permission change is detected in the next round.
	before, err := t.handlers.Cluster.Version(ctx, t.app)
	if err != nil {
		return nil, err
	}
	v, _, err := t.handlers.Cluster.StaleView(ctx, t.app)
	if err != nil {
		return nil, err
	}
	err = cluster.WithView(v, func(v *storage.View) error {
		v = v.Prepaid(nil)
		if v.Partition() != t.polled { // The application may have moved.
			stop, err := t.handlers.Cluster.PollCommitIndex(ctx, t.app)
			if err != nil {
				return err
			}
			t.stopPolling()
			t.polled = v.Partition()
			t.stopPolling = stop
		}
		applied, err := storage.AppIndex(v, t.app)
		if err != nil {
			return err
		}
		if err := t.handlers.Cluster.WaitApplied(ctx, t.app, applied); err != nil {
			return err
		}
		seen, err := t.handlers.versions(ctx, t.app)
		if err != nil {
			return err
		}
		defer t.worker.leave()
		if list, err = t.watchRound(v, applied, before, seen.app); err != nil {
			return err
		}
		t.mu.Lock()
		at := t.mu.at
		t.mu.Unlock()
		if applied <= at {
			return nil
		}
		if err := t.worker.enter(); err != nil {
			return err
		}
		stale, err := t.rebuildIndex(v, at, seen.app != t.version)
		if err != nil {
			return err
		}
		g, err := scanJournals(&t.worker, v, t.app, positionAfter(at).Change, t.sources, roundLimit, t.handlers.cfg.MaxRecords)
		if errors.Is(err, errNoMemory) || errors.Is(err, errTooCostly) {
			g = scanResult{truncated: true}
		} else if err != nil {
			return err
		}
		changeSets := make(map[*subscriberGroup]*changeSet)
		for _, c := range g.list {
			t.distribute(changeSets, c)
			if err := t.worker.skip(8 * (len(c.out) + len(c.in))); err != nil {
				return err
			}
		}
		if g.truncated && g.completeIndex > at {
			applied = g.completeIndex
			t.signal()
		} else if g.truncated { // A single log entry has more changes than one journal scan may read.
			stale = append(stale, t.indexed.groups...)
			g.truncated = false
		}
		// A truncated round can end before a change of memberships. A feed from before that change
		// can then still join, so the next round must also treat the memberships as changed.
		if !g.truncated {
			t.version = before
		}
		list = append(t.advance(applied, seen, changeSets, stale, g.truncated), list...)
		return nil
	})
	return list, err
}

// rebuildIndex rebuilds the index that matches changes to subscriber groups, if the set of groups
// has changed and the rebuild interval has elapsed. It returns the groups whose compiled queries
// may be stale; these groups receive no further messages.
//
// A compiled query is stale if the read rule, the user's group memberships or the collection's
// indexes have changed. It is also stale if its collection has since been created, or if the
// collection's journal no longer reaches back to the tailer's position.
func (t *tailer) rebuildIndex(v *storage.View, at uint64, principals bool) (stale []*subscriberGroup, err error) {
	start, all := time.Now(), t.indexed.groups
	t.mu.Lock()
	// Postpone the rebuild until the next round if a new subscriber has moved the tailer's log
	// position (t.mu.at) since this round started.
	rebuild := t.mu.changed && t.mu.at == at && time.Since(t.indexed.at) >= rebuildFactor*t.indexed.took
	if rebuild {
		all = slices.Collect(maps.Values(t.mu.groups))
		for a := range t.mu.unindexed {
			a.cachedSince = at
		}
		clear(t.mu.unindexed)
		t.mu.changed = false
	}
	t.mu.Unlock()
	if rebuild {
		t.collections = map[string]collectionState{}
		for _, a := range all {
			for _, s := range a.feed.scopes {
				t.collections[s.From.Name] = collectionState{}
			}
		}
	}
	changed := rebuild || principals
	for name, before := range t.collections {
		now, err := t.readCollectionState(v, name)
		if err != nil {
			return nil, err
		}
		t.collections[name], changed = now, changed || now != before
	}
	if !changed {
		return nil, nil
	}
	t.indexed.groups = slices.DeleteFunc(all, func(a *subscriberGroup) bool {
		valid := !(a.usesAccount && principals)
		for _, s := range a.feed.scopes {
			queryIndex := t.collections[s.From.Name]
			valid = valid && s.From.ID == queryIndex.id && (queryIndex.id == 0 || (queryIndex.hasJournal && queryIndex.floor <= at && queryIndex.basis == s.Basis()))
		}
		if !valid {
			stale = append(stale, a)
		}
		return !valid
	})
	if !rebuild {
		return stale, nil
	}
	t.owners = nil
	var scopes []*query.Scope
	for _, a := range t.indexed.groups {
		for queryIndex, s := range a.feed.scopes {
			scopes, t.owners = append(scopes, s), append(t.owners, scopeOwner{a, queryIndex})
		}
	}
	t.sources = groupScopes(scopes, &t.worker)
	t.indexed.at = time.Now()
	t.indexed.took = t.indexed.at.Sub(start)
	return stale, nil
}

func (t *tailer) readCollectionState(v *storage.View, name string) (g collectionState, err error) {
	var exists bool
	g.id, exists, err = storage.ReadCollectionID(v, t.app, name)
	if err != nil {
		return collectionState{}, err
	}
	if !exists {
		return collectionState{}, nil
	}
	settings, err := storage.ReadSettings(v, t.app, g.id)
	if err != nil {
		return g, err
	}
	head, kept, err := tables.Journals.Of(t.app).Get(v, g.id)
	g.basis = query.BasisOf(&settings)
	g.hasJournal = kept
	g.floor = head.Floor
	return g, err
}

// distribute adds a change to the change set of each subscriber group that it affects.
func (t *tailer) distribute(changeSets map[*subscriberGroup]*changeSet, c *changedEntity) {
	c.distribute(func(e *encodedEntity, set bool, root int) {
		o := t.owners[root]
		p := changeSets[o.subscriberGroup]
		if p == nil {
			p = &changeSet{}
			changeSets[o.subscriberGroup] = p
		}
		p.add(e, set, o.subscriberGroup.feed.queryLabel(o.queryIndex))
	})
}

// advance moves the tailer to the given log index and returns the messages to deliver. It wakes the
// subscribers for which the tailer has no valid message, so that they build their own. The last
// argument is true if further messages will follow. The messages are then marked as incomplete,
// because they may reflect changes after that index.
func (t *tailer) advance(applied uint64, seen versions, changeSets map[*subscriberGroup]*changeSet, stale []*subscriberGroup, more bool) (list []delivery) {
	t.mu.Lock()
	defer t.mu.Unlock()
	before := t.mu.at
	send := func(a *subscriberGroup, m *message) {
		for w := range a.waiting {
			w.from = max(w.from, before)
			switch {
			case m == nil: // Wake the subscriber immediately, so that it builds its own message.
				w.send(nil)
			case w.from < applied: // Deliver only to subscribers that have not yet seen all of these changes.
				list = append(list, delivery{w, m})
			default:
				continue
			}
			delete(a.waiting, w)
		}
	}
	for _, a := range stale {
		delete(changeSets, a)
		// Delete the group from the map only if a newer group with the same key has not
		// replaced it.
		if t.mu.groups[a.feed.sharingKey] == a {
			delete(t.mu.groups, a.feed.sharingKey)
			t.mu.changed = true
		}
		send(a, nil)
	}
	for a := range t.mu.unindexed {
		send(a, nil)
	}
	t.mu.at = max(before, applied)
	for _, a := range t.mu.recent {
		if a.last != nil && a.last.more && changeSets[a] == nil {
			// The group's last message had "more": true, so follow it with an empty one that has
			// "more": false.
			changeSets[a] = &changeSet{}
		}
	}
	t.dropRecent()
	cached := 0
	for a, p := range changeSets {
		m := a.feed.newMessage(positionAfter(applied), false, more, p.split()...)
		m.seen = seen
		send(a, m)
		cached += m.size
		if cached > roundLimit.bytes || !t.cache.TryGrow(cached) {
			a.cachedSince = applied
			continue
		}
		a.last = m
		t.mu.recent = append(t.mu.recent, a)
	}
	return list
}
