package functions

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/internal/fairshare"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// maxHeldQueues is the maximum number of queues that a call joins after one attempt.
const maxHeldQueues = 8

// maxYield is the maximum time for which a commit waits for the reservations of other calls.
const maxYield = time.Second

type queueKey struct {
	app  entity.AppID
	read string
}

// queues holds the FIFO queues in which conflicting mutations wait. They only reduce conflicts;
// correctness does not depend on them. Their length is bounded by the number of concurrent calls.
type queues struct {
	heads fairshare.Locks[queueKey] // the call at the head of a queue holds its lock

	mu sync.Mutex
	// reserved holds the subjects (entities, collections and verbs) on which a call has repeatedly
	// conflicted. The channel is closed when the reservation is released.
	reserved map[reservation]chan struct{}
}

type reservation struct {
	app     entity.AppID
	subject writtenKey
}

// ticket is one call's position at the head of some queues.
type ticket struct {
	queues *queues
	app    entity.AppID
	held   []string // names of the queues
	locks  *fairshare.Ticket[queueKey]
	// reserved lists the reservations that the call owns.
	reserved []reservation
}

// describeRead describes the entity, query, connections or settings that a read observed. Reads
// with the same description share a queue.
func describeRead(r *command.Read) string {
	switch {
	case r.Kind == command.ReadQuery:
		return "a query on collection " + r.Collection
	case r.Kind == command.ReadSettings:
		return "the settings of collection " + r.Collection
	case r.Kind == command.ReadEdges:
		return fmt.Sprintf("the connections %q of entity number %d in collection %s", r.Verb, r.Source.Seq, r.Collection)
	case r.ID.IsZero() && len(r.Target.Aliases) > 0:
		return fmt.Sprintf("entity %.200q in collection %s", keys.Fold(r.Target.Aliases[0].Value), r.Collection)
	}
	return "entity " + cmp.Or(r.ID, r.Target.ID).String() + " in collection " + r.Collection
}

// queueNames returns the queues for the first reads of a list.
func queueNames(reads []*command.Read) (names []string) {
	for _, read := range reads[:min(len(reads), maxHeldQueues)] {
		names = append(names, describeRead(read))
	}
	return names
}

// busy returns a read for which a queue exists, or nil.
func (t *ticket) busy(reads []*command.Read) *command.Read {
	for _, read := range reads {
		if t.queues.heads.InUse(queueKey{t.app, describeRead(read)}) {
			return read
		}
	}
	return nil
}

// enter waits until the call is at the head of the named queues, and reports whether it got there
// before ctx was canceled. A call that already heads the first queue keeps its position. Otherwise
// it leaves its queues and joins all of them in one step, so that calls cannot deadlock.
func (t *ticket) enter(ctx context.Context, names []string) bool {
	if len(names) == 0 || slices.Contains(t.held, names[0]) {
		return true
	}
	names = slices.Compact(slices.Sorted(slices.Values(slices.Concat(names, t.held))))
	t.leave()
	wanted := make([]queueKey, len(names))
	for i, name := range names {
		wanted[i] = queueKey{t.app, name}
	}
	// All calls count as one client, so they are served in the order of their arrival.
	if t.locks = t.queues.heads.Acquire(ctx, fairshare.Client{}, wanted); t.locks == nil {
		return false
	}
	t.held = names
	return true
}

// reserve delays the commits of other mutations that write a subject, until the call leaves its
// queues. Without it, mutations that write without reading, and so join no queue, could starve the
// call.
func (t *ticket) reserve(subject writtenKey) {
	q, key := t.queues, reservation{t.app, subject}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.reserved == nil {
		q.reserved = map[reservation]chan struct{}{}
	}
	if q.reserved[key] == nil {
		q.reserved[key], t.reserved = make(chan struct{}), append(t.reserved, key)
	}
}

func (t *ticket) unreserve() {
	for _, key := range t.reserved {
		t.queues.mu.Lock()
		close(t.queues.reserved[key])
		delete(t.queues.reserved, key)
		t.queues.mu.Unlock()
	}
	t.reserved = nil
}

// yield waits up to maxYield until other calls release their reservations of the written subjects.
// A call that owns a reservation does not wait, so calls cannot wait for each other.
func (t *ticket) yield(ctx context.Context, written map[writtenKey]bool) {
	if len(t.reserved) > 0 {
		return
	}
	var releases []chan struct{}
	t.queues.mu.Lock()
	for subject := range written {
		if released := t.queues.reserved[reservation{t.app, subject}]; released != nil {
			releases = append(releases, released)
		}
	}
	t.queues.mu.Unlock()
	if len(releases) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, maxYield)
	defer cancel()
	for _, released := range releases {
		select {
		case <-released:
		case <-ctx.Done():
		}
	}
}

func (t *ticket) leave() {
	t.unreserve()
	if t.locks != nil {
		t.locks.Release()
	}
	t.held, t.locks = nil, nil
}
