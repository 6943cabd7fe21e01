package validation

import (
	"context"
	"hash/maphash"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// A command may hold entity locks for lockLease, so that a slow command cannot block other
	// writers for long. If replication is slow, the lease lasts for leaseAttempts round trips
	// instead, because a command must be able to wait for the writes of the other nodes.
	lockLease     = 250 * time.Millisecond
	leaseAttempts = 32
	maxRoundTrip  = 200 * time.Millisecond // limit of the estimate in [entityLocks]
	// After writesPerGap consecutive writes to an entity, a node pauses its writes to that entity
	// so that other nodes can make progress. The pause is at least gapAttempts times the duration
	// of one write attempt, and is capped at maxGap unless replication is slow.
	writesPerGap = 4
	gapAttempts  = 3
	maxGap       = 100 * time.Millisecond
)

// entityLocks serializes this node's writes to contended entities, so that the writes do not
// invalidate each other's validation results. A lock is created after a conflict and exists until
// its queue is empty. The locks are only an optimization: the state machine ensures correctness by
// checking the validation results.
//
// Locks are local to a node, so writers on different nodes can still conflict. The leader has the
// lowest latency and would always win, so each node periodically pauses its writes to let other
// nodes proceed.
type entityLocks struct {
	others func() []string
	seed   maphash.Seed
	table  fairshare.Locks[uint64]
	// roundTrip estimates the duration of a cheap proposal, in nanoseconds.
	roundTrip atomic.Int64
}

// observe records the duration of a proposal. The estimate falls immediately and rises slowly, so
// that a client cannot extend its leases with expensive commands while other clients write.
// Concurrent calls can lose a sample, which is harmless.
func (l *entityLocks) observe(d time.Duration) {
	sample, estimate := int64(min(d, maxRoundTrip)), l.roundTrip.Load()
	l.roundTrip.Store(min(sample, estimate+(sample-estimate)/16))
}

// roundTrips returns the estimated duration of n proposals.
func (l *entityLocks) roundTrips(n int64) time.Duration { return time.Duration(n * l.roundTrip.Load()) }

// lease holds the entity locks of one command for a limited time. Only the goroutine that proposes
// the command may use it.
type lease struct {
	locks  *entityLocks
	ticket *fairshare.Ticket[uint64]
	since  time.Time
	term   time.Duration
	expiry *time.Timer // releases the locks when the lease ends, or after the pause for other nodes
	inGap  bool
}

func newEntityLocks(others func() []string) *entityLocks {
	return &entityLocks{others: others, seed: maphash.MakeSeed()}
}

// writeSet identifies the entities that a command updates. An entity's UUID and its name map to
// different lock keys, so a write by UUID and a write by name are not serialized with each other.
type writeSet struct {
	seed maphash.Seed
	app  entity.AppID
	keys []uint64
	adds bool // whether the command increments a number, and therefore conflicts with any concurrent write to the entity
}

func (w *writeSet) addTarget(collection string, t *command.Target) {
	key := struct {
		collectionKey
		id   entity.ID
		name string
	}{collectionKey: collectionKey{w.app, collection}, id: t.ID}
	if t.ID.IsZero() && len(t.Aliases) > 0 {
		key.name = casefold.String(t.Aliases[0].Value)
	}
	w.keys = append(w.keys, maphash.Comparable(w.seed, key))
}

func (w *writeSet) add(op command.Op) {
	switch op := op.(type) {
	case command.Together:
		w.add(op.First)
	case command.Commit:
		if op.PauseMillis == 0 { // Otherwise, the holders of the locks may be waiting for this commit.
			w.add(command.Batch{Ops: op.Ops})
		}
	case command.Batch:
		for _, nested := range op.Ops {
			w.add(nested)
		}
	case command.When:
		if !op.IsCheckOnly() {
			w.adds = w.adds || len(op.Add) > 0
			w.add(op.Op)
		}
	case command.UpdateEntity:
		w.addTarget(op.Rules.Collection, &op.Target)
	case command.AttachBlob:
		if t := &op.Change.Target; !t.ID.IsZero() || len(t.Aliases) > 0 {
			w.add(op.Change)
		}
	case command.DetachBlob:
		w.add(op.Change)
	case command.DeleteEntity:
		w.addTarget(op.Collection, &op.Target)
	case command.DeleteEntities:
		for _, id := range op.IDs {
			w.addTarget(op.Collection, &command.Target{ID: id})
		}
	case command.UpdateEntities:
		for _, id := range op.IDs {
			w.addTarget(op.Rules.Collection, &command.Target{ID: id})
		}
	case command.Connect:
		if len(op.Patch) > 0 {
			w.addTarget(op.Rules.Collection, &op.Target.Target)
		}
	}
}

// writeSetOf returns the write set of a command. It includes the counters that number the missing
// versions. Its keys are unique.
func (l *entityLocks) writeSetOf(app entity.AppID, op command.Op, missing ...command.Unhooked) writeSet {
	w := writeSet{seed: l.seed, app: app}
	w.add(op)
	for _, u := range missing {
		for _, v := range u.Versions {
			for _, n := range v.Numbers {
				w.addTarget(u.Collection+"/"+n.Property, &command.Target{ID: n.Per})
			}
		}
	}
	slices.Sort(w.keys)
	w.keys = slices.Compact(w.keys)
	return w
}

// join waits behind any writers that are already queued for the entities that a command updates.
//
// If the command increments a number, join returns a lease that holds the contended entities'
// locks. Otherwise, join releases the locks as soon as it has acquired them and returns nil.
// Commands without an increment usually just overwrite properties. Concurrent overwrites of the
// same properties do not conflict, so they need not be serialized.
func (l *entityLocks) join(ctx context.Context, app entity.AppID, op command.Op) (*lease, error) {
	if l.table.Len() == 0 {
		return nil, nil
	}
	w := l.writeSetOf(app, op)
	w.keys = slices.DeleteFunc(w.keys, func(key uint64) bool { return !l.table.InUse(key) })
	if len(w.keys) == 0 {
		return nil, nil
	}
	held, err := l.lock(ctx, w.keys)
	if !w.adds {
		held.release()
		return nil, err
	}
	return held, err
}

// isContended reports whether any entity that a command updates currently has a lock.
func (l *entityLocks) isContended(app entity.AppID, op command.Op, missing ...command.Unhooked) bool {
	if l.table.Len() == 0 {
		return false
	}
	return slices.ContainsFunc(l.writeSetOf(app, op, missing...).keys, l.table.InUse)
}

// acquire waits for the locks of all entities that a command updates.
func (l *entityLocks) acquire(ctx context.Context, app entity.AppID, op command.Op, missing ...command.Unhooked) (*lease, error) {
	return l.lock(ctx, l.writeSetOf(app, op, missing...).keys)
}

// lock acquires a set of locks, blocking until they are available. On success, the caller must
// release the returned lease.
func (l *entityLocks) lock(ctx context.Context, keys []uint64) (*lease, error) {
	t := l.table.Acquire(ctx, fairshare.Address(auth.AddressOf(ctx)), keys)
	if t == nil {
		return nil, errContended(context.Cause(ctx))
	}
	term := max(lockLease, l.roundTrips(leaseAttempts))
	return &lease{locks: l, ticket: t, since: time.Now(), term: term, expiry: time.AfterFunc(term, t.Release)}, nil
}

// isActive reports whether l is not nil and has not expired.
func (l *lease) isActive() bool { return l != nil && time.Since(l.since) < l.term }

// finish records that the command completed after the given number of attempts. After writesPerGap
// consecutive writes to an entity, it keeps the locks for a short pause, so that other nodes get a
// chance to write. finish does not wait for the pause to end.
func (l *lease) finish(attempts int) {
	if l == nil {
		return
	}
	l.inGap = l.ticket.CountUse(writesPerGap) && len(l.locks.others()) > 0 && l.expiry.Stop()
	if l.inGap {
		// Randomize the length of the pause so that it does not always favor the same node.
		attempt := time.Since(l.since) / time.Duration(attempts)
		limit := max(maxGap, l.locks.roundTrips(gapAttempts+2))
		l.expiry.Reset(min(limit, gapAttempts*attempt+rand.N(2*attempt+1)))
	}
}

// release releases the lease's locks. It does nothing if l is nil, if the locks have already
// expired, or if finish is holding them to let other nodes write.
func (l *lease) release() {
	if l != nil && !l.inGap && l.expiry.Stop() {
		l.ticket.Release()
	}
}
