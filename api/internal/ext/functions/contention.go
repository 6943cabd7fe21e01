package functions

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxHeldQueues is the maximum number of queues that a call joins. An entity can have two.
const maxHeldQueues = 128

// pauseQueue is the queue of the calls that have failed to get the application's write pause.
// Without it, faster mutations would start each pause before a slow one has finished its run.
const pauseQueue = "the write pause"

type queueKey struct {
	app  entity.AppID
	read string
}

// queues holds the queues in which conflicting mutations wait. They only reduce conflicts;
// correctness does not depend on them. Their length is bounded by the number of concurrent calls.
//
// A call gets a position when it first waits, and keeps it in every queue that it joins later. It
// therefore waits for each earlier call at most once, however often its reads change.
type queues struct {
	heads        fairshare.Locks[queueKey] // the call at the head of a queue holds its lock
	lastPosition atomic.Uint64
}

// ticket is one call's position at the head of some queues.
type ticket struct {
	queues   *queues
	app      entity.AppID
	position uint64   // 0 until the call first waits
	held     []string // names of the queues
	locks    *fairshare.Ticket[queueKey]
}

// describeRead describes the entity, query, connections or settings that a read observed.
func describeRead(r *command.Read) string {
	switch {
	case r.Kind == command.ReadQuery || r.Kind == command.ReadMatches:
		return "a query on collection " + r.Collection
	case r.Kind == command.ReadSettings:
		return "the settings of collection " + r.Collection
	case r.Kind == command.ReadCounter && r.ID.IsZero():
		return "a sequence of collection " + r.Collection
	case r.Kind == command.ReadCounter:
		return "a sequence of collection " + r.Collection + " for entity " + r.ID.String()
	case r.Kind == command.ReadEdges:
		return fmt.Sprintf("the connections %q of entity number %d in collection %s", r.Verb, r.Source.Seq, r.Collection)
	case r.ID.IsZero() && len(r.Target.Aliases) > 0:
		return describeName(r)
	}
	return "entity " + cmp.Or(r.ID, r.Target.ID).String() + " in collection " + r.Collection
}

func describeName(r *command.Read) string {
	return fmt.Sprintf("entity %.200q in collection %s", casefold.String(r.Target.Aliases[0].Value), r.Collection)
}

// queueNames returns the queues for the first reads of a list. An entity that was found by name has
// two: that of its UUID, and that of the name, which stays the same if the entity is deleted or
// created.
func queueNames(reads ...*command.Read) (names []string) {
	for _, read := range reads {
		if len(names) >= maxHeldQueues {
			break
		}
		names = append(names, describeRead(read))
		if !read.ID.IsZero() && len(read.Target.Aliases) > 0 {
			names = append(names, describeName(read))
		}
	}
	return names
}

// busy returns a read for which a queue exists, or nil.
func (t *ticket) busy(reads []*command.Read) *command.Read {
	for _, read := range reads {
		for _, name := range queueNames(read) {
			if t.queues.heads.InUse(queueKey{t.app, name}) {
				return read
			}
		}
	}
	return nil
}

// mayPause reports whether the call can request a write pause without overtaking another call.
func (t *ticket) mayPause() bool {
	return slices.Contains(t.held, pauseQueue) || !t.queues.heads.InUse(queueKey{t.app, pauseQueue})
}

// enter waits until the call is at the head of the named queues, and reports whether it got there
// before ctx was canceled. Unless the call already heads all of them, it leaves its queues and
// joins the old and the new ones in one step, so that calls cannot deadlock.
func (t *ticket) enter(ctx context.Context, names []string) bool {
	names = names[:min(len(names), maxHeldQueues)]
	if !slices.ContainsFunc(names, func(name string) bool { return !slices.Contains(t.held, name) }) {
		return true
	}
	for _, name := range t.held {
		if len(names) < maxHeldQueues && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	t.leave()
	wanted := make([]queueKey, len(names))
	for i, name := range names {
		wanted[i] = queueKey{t.app, name}
	}
	if t.position == 0 {
		t.position = t.queues.lastPosition.Add(1)
	}
	t.locks = t.queues.heads.AcquireInOrder(ctx, t.position, wanted)
	if t.locks == nil {
		return false
	}
	t.held = names
	return true
}

func (t *ticket) leave() {
	if t.locks != nil {
		t.locks.Release()
	}
	t.held, t.locks = nil, nil
}
