package replica

import (
	"bytes"
	"context"
	"errors"
	"reflect"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// enqueueTimeout limits how long Raft's main loop may take to accept an entry. After that, the main
// loop is assumed to be blocked on a disk write, and the entry's commands are rejected.
const enqueueTimeout = 5 * time.Second

// maxEntriesInFlight is the maximum number of log entries per partition that have been proposed but
// not yet applied. Commands accumulate for the next entry in the meantime. Syncs of one log cannot
// overlap, so fewer and larger entries give higher throughput.
const maxEntriesInFlight = 1

// errHalted is the result of an entry that the local state machine failed to apply. The proposer
// retries, because the next leader may have applied it.
var errHalted = wrapRaftError(raft.ErrRaftShutdown)

// Proposal is a command that is waiting for its outcome. The queue owns the proposal until it has
// delivered the result.
type Proposal struct {
	data       []byte // the encoded command
	queue      *queue
	done       chan result
	accept     func(command.Outcome) error // see [Replica.Enqueue]
	shared     bool                        // see [Replica.Enqueue]
	enqueuedAt time.Time
	origin     command.Origin
	org        entity.ID // owner of the command's application, or zero

	// The scheduler sets the remaining fields.
	flows     [levels]*flow
	arrival   uint64     // position in the order of arrival
	minCost   work.Units // cost of the part of a log entry that the command occupies
	start     work.Units // temporary value of sortByStart
	taken     bool       // temporary value of scheduler.next
	abandoned bool       // whether the caller has stopped waiting
	large     bool       // whether the command is known to need a permit
	throttled bool       // whether the command is sent without a permit; see [command.Throttle]
}

type result struct {
	outcome command.Outcome
	err     error
}

// applier is the subset of [raft.Raft] that the queue uses.
type applier interface {
	Apply(cmd []byte, timeout time.Duration) raft.ApplyFuture
}

// queue batches commands into log entries. It has no size limit of its own, because it holds only
// commands whose callers are waiting and have paid for the memory. Call close to stop its
// goroutines.
type queue struct {
	raft         applier
	organization func(entity.AppID) entity.ID // see [Config.Organization]
	scheduler    *scheduler
	inFlight     chan struct{}
	newest       atomic.Pointer[inFlightEntry]
	// respondEarly reports whether callers may receive the outcomes of a log entry before its
	// effects are visible to readers.
	respondEarly func(*raft.Log, []command.Outcome) bool
	batchDelay   batchDelay
	delayLimit   func() time.Duration // returns the maximum time that an entry may wait for more commands
	stop         chan struct{}
	stopped      chan struct{}
	outstanding  atomic.Int64
	rejected     atomic.Uint64
	accepted     atomic.Uint64
	entriesSent  atomic.Uint64
	metrics      *Metrics
}

func newQueue(cfg *Config, respondEarly func(*raft.Log, []command.Outcome) bool, delayLimit func() time.Duration) *queue {
	return &queue{
		delayLimit:   delayLimit,
		respondEarly: respondEarly,
		organization: cfg.Organization,
		scheduler:    newScheduler(cfg),
		inFlight:     make(chan struct{}, maxEntriesInFlight),
		stop:         make(chan struct{}),
		stopped:      make(chan struct{}),
		batchDelay:   batchDelay{full: make(chan struct{}, 1)},
		metrics:      cfg.Metrics,
	}
}

// start starts the goroutine that proposes queued commands to r.
func (q *queue) start(r applier) {
	q.raft = r
	go q.run()
}

// Propose proposes an encoded command and waits for its outcome. An Overloaded or Stopping error
// means that the command was not applied. After a NoQuorum or Timeout error, the command may still
// be applied.
func (r *Replica) Propose(ctx context.Context, data []byte) (command.Outcome, error) {
	return r.queue.propose(ctx, data)
}

// Enqueue adds an encoded command to the queue without blocking. Call [Proposal.Wait] to obtain the
// outcome. It returns a Stopping error if the replica is closed.
//
// If shared is set, other clients depend on a prompt outcome. If the command of a busy source
// cannot be proposed soon, its outcome is then [command.Outcome.Throttled].
//
// If accept is not nil, another goroutine calls it as soon as the outcome is known. An error from
// accept replaces the outcome.
func (r *Replica) Enqueue(data []byte, shared bool, accept func(command.Outcome) error) (*Proposal, error) {
	return r.queue.enqueue(data, shared, accept)
}

// RecordRejection counts a command that was not queued for lack of memory.
func (r *Replica) RecordRejection() { r.queue.rejected.Add(1) }

func (q *queue) propose(ctx context.Context, data []byte) (command.Outcome, error) {
	p, err := q.enqueue(data, false, nil)
	if err != nil {
		return command.Outcome{}, err
	}
	return p.Wait(ctx)
}

// enqueue adds a command to the queue without blocking.
func (q *queue) enqueue(data []byte, shared bool, accept func(command.Outcome) error) (*Proposal, error) {
	p := &Proposal{queue: q, data: data, shared: shared, accept: accept, origin: command.OriginOf(data), done: make(chan result, 1), enqueuedAt: time.Now()}
	if q.organization != nil && p.origin.App >= entity.FirstApp {
		p.org = q.organization(p.origin.App)
	}
	q.outstanding.Add(1)
	pending := q.scheduler.add(p)
	if pending == 0 {
		q.outstanding.Add(-1)
		return nil, Stopping()
	}
	q.accepted.Add(1)
	q.batchDelay.recordQueued(pending)
	return p, nil
}

// Wait blocks until the command's outcome is known and returns it. If ctx is canceled first, Wait
// returns a Timeout error, and the command may still be applied.
func (p *Proposal) Wait(ctx context.Context) (command.Outcome, error) {
	select {
	case a := <-p.done:
		return a.outcome, a.err
	case <-ctx.Done():
		if p.queue.scheduler.withdraw(p) {
			p.queue.outstanding.Add(-1)
		}
		return command.Outcome{}, fault.Wrap(context.Cause(ctx), fault.Timeout, "write was not confirmed in time and may still be applied")
	}
}

func (q *queue) respond(p *Proposal, a result) {
	q.outstanding.Add(-1)
	if a.err == nil && p.accept != nil {
		if err := p.accept(a.outcome); err != nil {
			a = result{err: err}
		}
	}
	p.done <- a
}

// run sends log entries until the queue is closed. Each iteration waits for a proposal, and then
// waits until the limit on in-flight entries allows another entry. The commands for the entry are
// chosen last, so that the scheduler can consider every proposal that arrived in the meantime.
func (q *queue) run() {
	defer close(q.stopped)
	defer q.rejectAll()
	var delay time.Duration
	for q.awaitProposal(delay) && q.acquireSlot() {
		var batch, dropped []*Proposal
		batch, dropped, delay = q.scheduler.next(time.Now())
		for _, p := range dropped {
			q.respond(p, result{outcome: command.Outcome{Throttled: true}})
		}
		if len(batch) == 0 {
			<-q.inFlight
			continue
		}
		delay = 0
		q.send(batch)
	}
}

// awaitProposal waits until the scheduler has a proposal. If delay is not zero, the scheduler is
// holding its proposals back, so it also waits for a change or for that time. It returns false if
// the queue is closed.
func (q *queue) awaitProposal(delay time.Duration) bool {
	var eligible <-chan time.Time
	if delay > 0 {
		eligible = time.After(delay)
	}
	for eligible != nil || q.scheduler.isIdle() {
		select {
		case <-q.scheduler.ready:
		case <-eligible:
		case <-q.stop:
			return false
		}
		eligible = nil
	}
	return true
}

// acquireSlot waits until the limit on in-flight log entries allows another entry to be sent. It
// returns false if the queue is closed.
func (q *queue) acquireSlot() bool {
	select {
	case q.inFlight <- struct{}{}:
		return true
	default:
	}
	select {
	case q.inFlight <- struct{}{}:
	case <-q.stop:
		return false
	}
	if waiting := q.scheduler.len(); waiting < q.scheduler.maxCommands {
		q.batchDelay.wait(waiting, q.delayLimit(), q.stop)
	}
	return true
}

// inFlightEntry is a log entry that has been submitted to Raft.
type inFlightEntry struct {
	entry        []byte
	batch        []*Proposal
	sent         time.Time
	slotReleased atomic.Bool // whether the entry's slot in queue.inFlight has been released
	responded    atomic.Bool
}

func (q *queue) send(batch []*Proposal) {
	encoded := make([][]byte, len(batch))
	now, size := time.Now(), 0
	for i, p := range batch {
		encoded[i], size = p.data, size+len(p.data)
		if p.throttled {
			encoded[i] = command.Throttle(p.data)
		}
		q.metrics.queueWait.Observe(now.Sub(p.enqueuedAt))
	}
	f := &inFlightEntry{batch: batch, sent: now}
	f.entry = command.AppendEncoded(make([]byte, 0, size+8*len(batch)+16), encoded)
	q.newest.Store(f)
	q.batchDelay.recordSent(len(batch), now)
	future := q.raft.Apply(f.entry, enqueueTimeout)
	failWhenClosed(future, q.stop)
	q.entriesSent.Add(1)
	go func() {
		err := future.Error()
		var outcomes []command.Outcome
		if err == nil {
			outcomes, _ = future.Response().([]command.Outcome)
			if outcomes == nil {
				err = errHalted
			}
		} else {
			err = wrapRaftError(err)
		}
		q.complete(f, outcomes, err)
		q.releaseSlot(f)
	}()
	q.pad(size)
}

// failWhenClosed makes future.Error return [raft.ErrRaftShutdown] when stop is closed. Call it
// before future.Error.
//
// At shutdown, hashicorp/raft never completes the future of an entry that is still queued for the
// state machine. The future has a ShutdownCh field that solves this problem, but Raft.Apply does
// not set it. The field must be set by reflection, because the future's type is unexported.
func failWhenClosed(future raft.ApplyFuture, stop chan struct{}) {
	v := reflect.Indirect(reflect.ValueOf(future))
	// If Raft.Apply failed immediately, it returned a different type of future, which has no
	// ShutdownCh field.
	if field := v.FieldByName("ShutdownCh"); field.CanSet() {
		field.Set(reflect.ValueOf(stop))
	}
}

// onDecided is called by the state machine with the results of a log entry, before the entry's
// effects are visible to readers. If q.respondEarly allows it, onDecided delivers the results to
// the waiting callers immediately. It ignores entries that this queue did not send, such as those
// from other leaders or from before a restart. It reports whether the queue still needs the
// results from Raft.
func (q *queue) onDecided(entry *raft.Log, outcomes []command.Outcome) bool {
	f := q.newest.Load()
	if f == nil || len(entry.Data) != len(f.entry) || &entry.Data[0] != &f.entry[0] {
		return false
	}
	if !q.respondEarly(entry, outcomes) {
		return true
	}
	q.complete(f, outcomes, nil)
	q.releaseSlot(f)
	if len(outcomes) == 1 {
		runtime.Gosched() // Let the caller respond on this thread instead of waiting for another to wake.
	}
	return false
}

// releaseSlot allows the next entry to be sent. Only the first call for an entry has an effect.
func (q *queue) releaseSlot(f *inFlightEntry) {
	if f.slotReleased.CompareAndSwap(false, true) {
		<-q.inFlight
	}
}

// complete returns the results of a log entry to the callers that proposed its commands. Commands
// that the state machine deferred to a later entry are queued again instead. Only the first call
// for an entry has an effect.
func (q *queue) complete(f *inFlightEntry, outcomes []command.Outcome, err error) {
	if !f.responded.CompareAndSwap(false, true) {
		return
	}
	q.newest.CompareAndSwap(f, nil) // An idle queue must not keep its last entry in memory.
	if err == nil && len(outcomes) != len(f.batch) {
		err = fault.New(fault.Uncaught, "state machine returned %d results for %d commands", len(outcomes), len(f.batch))
	}
	now := time.Now()
	if err != nil {
		outcomes = nil
	}
	open := q.scheduler.finish(f.batch, outcomes, f.sent, now)
	for i, p := range f.batch {
		switch {
		case err != nil:
			q.respond(p, result{err: err})
		case !outcomes[i].Deferred:
			q.metrics.proposal.Observe(now.Sub(p.enqueuedAt))
			detach(&outcomes[i], len(p.data), len(f.entry))
			q.respond(p, result{outcome: outcomes[i]})
		case !open:
			q.respond(p, result{err: Stopping()})
		default:
			q.scheduler.wake()
		}
	}
}

// detach copies the entities of an outcome that may point into a log entry much larger than their
// command. The proposer is charged only for their length, but would keep the whole entry in memory.
func detach(out *command.Outcome, commandBytes, entryBytes int) {
	if entryBytes <= 2*commandBytes+8<<10 {
		return
	}
	for i := range out.Entities {
		if e := &out.Entities[i]; len(e.JSON) <= commandBytes {
			e.JSON = bytes.Clone(e.JSON)
		}
	}
}

func (q *queue) rejectAll() {
	for _, p := range q.scheduler.close() {
		q.respond(p, result{err: Stopping()})
	}
}

// drain waits until all accepted proposals have completed or ctx is canceled.
func (q *queue) drain(ctx context.Context) error {
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for q.outstanding.Load() > 0 {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// close stops the queue and rejects all proposals that have not been sent.
func (q *queue) close() {
	close(q.stop)
	<-q.stopped
}

// wrapRaftError wraps a Raft error with an error code and a message. The message states whether the
// write was rejected before it reached the log or may still be applied.
func wrapRaftError(err error) error {
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return fault.Wrap(err, fault.NoQuorum, "this node is not the leader of the partition; try again")
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return fault.Wrap(err, fault.Overloaded, "timed out submitting the write to the log; try again")
	default:
		return fault.Wrap(err, fault.NoQuorum, "write was not confirmed and may still be applied")
	}
}
