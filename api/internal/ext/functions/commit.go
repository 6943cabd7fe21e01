package functions

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/functions/sandbox"
	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	maxReloads   = 10                    // attempts to start a run while its deployment keeps being replaced
	backoffAfter = 10                    // conflicts after which a mutation backs off between attempts
	maxConflicts = 100                   // conflicts after which a mutation fails
	starvedAfter = 3                     // conflicts after which a mutation joins [pauseQueue]
	pauseMargin  = 50 * time.Millisecond // added to a write pause for each conflict, for replication and clock skew
	commitTime   = 2 * time.Second       // time that must remain for an attempt after a backoff
	retryDelay   = 5 * time.Millisecond  // added to the upper bound of the random backoff for each conflict
	maxProposals = 3                     // attempts to propose a command that times out
	journalTime  = 10 * time.Minute      // time for which a conflict keeps a collection's journal
	maxCommand   = 4 << 20               // maximum size of a Commit, in bytes
)

var (
	queryRuntime    = runtime{cpu: time.Second, elapsed: 15 * time.Second, maxArgs: 1 << 20, maxResult: maxReadBytes, ops: []map[string]hostOp{callOps, readOps}, writes: writeOps}
	mutationRuntime = runtime{cpu: time.Second, elapsed: 15 * time.Second, maxArgs: 1 << 20, maxResult: command.MaxResult, ops: []map[string]hostOp{callOps, readOps, writeOps, scheduleOps}}
)

// errCallChanged means that the queued call that a mutation should complete was changed or removed.
var errCallChanged = fault.New(fault.Conflict, "the queued call was changed or removed")

// commitOptions specifies how a mutation commits. The zero value is valid.
type commitOptions struct {
	key       *wire.IdempotencyKey
	completes *command.CallRef // queued call that the mutation completes
	prepare   func() error     // called before each proposal; may be nil

	id        entity.ID        // request ID that all nodes use for this call; ignored if key is set
	partition entity.Partition // see [command.Command.FirstPartition]; by default, that of the first view
	repeated  bool             // whether another node may have committed the call
	// handOver, if not nil, is called after a conflict. It returns an error to move the call to the
	// leader, because a call on a follower loses every race against the leader's contention queue.
	handOver func() error
}

// contentionError is the error of a mutation that kept conflicting.
type contentionError struct {
	error
	read string // description of the read that failed last, for the log
}

func (e contentionError) Unwrap() error { return e.error }

// attempt runs the function once on a new view, and returns the transaction and sets r.result. It
// holds neither the view nor an instance afterward.
func (r *run) attempt(ctx context.Context) (tx *transaction, err error) {
	for range maxReloads {
		if r.record.Attempts > 0 {
			ctx = entity.WithFreshness(ctx, entity.Freshness{Since: time.Now()})
		}
		err = cluster.Read(ctx, r.service.parts.Cluster, r.app.Number, func(v *storage.View) error {
			tx, err = r.attemptOn(ctx, v)
			return err
		})
		if !errors.Is(err, errReplaced) && !errors.Is(err, sandbox.ErrClosed) {
			break
		}
	}
	return tx, err
}

// attemptOn is like [run.attempt] for a given view.
func (r *run) attemptOn(ctx context.Context, v *storage.View) (*transaction, error) {
	v = v.Transient() // The run is charged for the entities that it keeps.
	if err := r.refresh(ctx, v); err != nil {
		return nil, err
	}
	data, done, err := r.service.parts.Data.Direct(ctx, r.app, v)
	if err != nil {
		return nil, err
	}
	defer done()
	tx, err := newTransaction(r, v, data)
	if err != nil {
		return nil, err
	}
	r.tx = tx
	defer func() {
		r.tx = nil
		tx.collections = nil
		tx.recorded = nil
	}()
	return tx, r.execute(ctx)
}

// query runs a query.
func (r *run) query(ctx context.Context) (*command.FunctionResult, error) {
	ctx, cancel := context.WithTimeout(ctx, r.runtime.elapsed)
	defer cancel()
	if _, err := r.attempt(ctx); err != nil {
		return nil, err
	}
	return r.result, nil
}

// mutate runs a mutation until it commits. It needs no HTTP request.
func (r *run) mutate(ctx context.Context, o commitOptions) (*command.FunctionResult, error) {
	limited, cancel := context.WithTimeout(ctx, r.runtime.elapsed)
	defer cancel()
	result, err := r.commitWithRetries(limited, o)
	if o.key != nil && err != nil && fault.ClientError(err) == nil {
		// A concurrent request with the same key may have committed, and even caused this failure.
		ctx := entity.WithFreshness(ctx, entity.Freshness{Since: time.Now()})
		if first, found, err := r.service.recorded(ctx, r.app.Number, o.key); found {
			return first, err
		}
	}
	return result, err
}

func (r *run) commitWithRetries(ctx context.Context, o commitOptions) (*command.FunctionResult, error) {
	request := command.RequestID(cmp.Or(o.id, entity.NewID()))
	if o.key != nil {
		request = o.key.Command
	}
	position := ticket{queues: &r.service.queues, app: r.app.Number}
	defer position.leave()
	lastRead := "the deployment"
	contended := func() error {
		return contentionError{fault.New(fault.Overloaded, "the mutation conflicted with too many concurrent writes; retry later (nothing was written)"), lastRead}
	}
	var proposalTime time.Duration // duration of the last proposal, including its waits
	for conflicts, first := 0, true; ; first = false {
		started := time.Now()
		tx, err := r.attempt(ctx)
		if err != nil {
			return nil, err
		}
		o.partition = cmp.Or(o.partition, tx.view.Partition())
		commit := tx.commit
		commit.Result = *r.result
		commit.Completes = o.completes
		if r.result.Rejected {
			commit.Ops = nil
			commit.Calls = nil
			tx.written = nil
		}
		writes := len(commit.Ops)+len(commit.Calls) > 0
		mustRecord := o.key != nil || o.completes != nil || o.repeated
		if first && !writes && !mustRecord {
			return r.result, nil
		}
		// A call that conflicts at the head of its queues has lost to writes that do not queue.
		if !first && position.mayPause() {
			commit.PauseMillis = (3*(time.Since(started)+proposalTime) + time.Duration(conflicts+1)*pauseMargin).Milliseconds()
		}
		wanted := tx.rewritten()
		if busy := position.busy(wanted); !first || !writes || busy == nil {
			proposed := time.Now()
			out, err := r.propose(ctx, request, &commit, o)
			proposalTime = time.Since(proposed)
			if out.Conflict == nil {
				tx.logSkippedSteps(out.Steps)
				return resultOf(&out, err)
			}
			r.service.conflicts.Inc()
			failed, err := r.resolveConflict(ctx, &commit, out.Conflict)
			if err != nil {
				return nil, err
			}
			if failed != nil {
				lastRead, wanted = describeRead(failed), append([]*command.Read{failed}, wanted...)
			}
			conflicts++
			if conflicts < maxConflicts && out.Conflict.Cause == command.ConflictPaused {
				continue // Join no queue, because its head may be waiting for the end of the pause.
			}
			if conflicts == maxConflicts || (conflicts >= backoffAfter && !waitToRetry(ctx, conflicts)) {
				return nil, contended()
			}
		} else { // Do not overtake the calls that are waiting.
			lastRead, wanted = describeRead(busy), append([]*command.Read{busy}, wanted...)
		}
		if o.handOver != nil {
			if err := o.handOver(); err != nil {
				return nil, err
			}
		}
		names := queueNames(wanted...)
		if conflicts >= starvedAfter {
			names = append([]string{pauseQueue}, names...)
		}
		r.result = nil // Retain nothing of the attempt while waiting.
		r.release()
		if !position.enter(ctx, names) {
			return nil, contended()
		}
	}
}

// waitToRetry waits before another attempt, and reports whether enough time remains for it.
func waitToRetry(ctx context.Context, conflicts int) bool {
	backoff.Sleep(ctx, rand.N(time.Duration(conflicts)*retryDelay))
	deadline, _ := ctx.Deadline()
	return ctx.Err() == nil && time.Until(deadline) > commitTime
}

// resolveConflict prepares for another attempt. It returns the read that failed, if any.
func (r *run) resolveConflict(ctx context.Context, commit *command.Commit, c *command.Conflict) (*command.Read, error) {
	switch {
	case c.Cause == command.ConflictCall:
		return nil, errCallChanged
	case c.Cause == command.ConflictDeployment || c.Read < 0 || c.Read >= len(commit.Reads):
		return nil, nil
	}
	read := &commit.Reads[c.Read]
	if c.Cause != command.ConflictJournal {
		return read, nil
	}
	keep := command.KeepChanges{Collection: read.Collection, Until: time.Now().Add(journalTime).UnixMilli()}
	_, err := cluster.Do(ctx, r.service.parts.Cluster, command.Unrestricted(), r.app.Number, keep)
	if fault.ClientError(err) != nil { // For example, the collection was dropped. The next attempt sees that.
		err = nil
	}
	return read, err
}

// propose proposes a Commit. After a timeout, it proposes the same command again.
func (r *run) propose(ctx context.Context, request command.RequestID, commit *command.Commit, o commitOptions) (out command.Outcome, err error) {
	if o.prepare != nil {
		if err := o.prepare(); err != nil {
			return out, err
		}
	}
	cmd := command.Command{App: r.app.Number, Request: request, FirstPartition: o.partition, Op: *commit, HideOrphans: r.hidesOrphans()}
	if o.key != nil {
		cmd.Idempotent = &command.Idempotent{Key: o.key.Key, Fingerprint: o.key.Fingerprint}
	}
	var timedOut error
	for range maxProposals {
		out, err = cluster.Run(ctx, r.service.parts.Cluster, command.Unrestricted(), cmd)
		if !fault.Is(err, fault.Timeout) || ctx.Err() != nil {
			break
		}
		timedOut = err
	}
	isInconclusive := err != nil && out.Conflict == nil && fault.ClientError(err) == nil
	if timedOut != nil && isInconclusive {
		return out, timedOut // A later error must not claim that nothing was written.
	}
	return out, err
}

func resultOf(out *command.Outcome, err error) (*command.FunctionResult, error) {
	if err != nil {
		return nil, err
	}
	if out.Function == nil {
		return nil, errors.New("the outcome of a commit has no result")
	}
	return out.Function, nil
}

// recorded returns the outcome that an earlier request with the same key has recorded.
func (s *Service) recorded(ctx context.Context, app entity.AppID, key *wire.IdempotencyKey) (_ *command.FunctionResult, found bool, err error) {
	rec, found, err := cluster.Recorded(ctx, s.parts.Cluster, app, key.Key, key.Fingerprint, command.RequestID{})
	if err != nil || !found {
		return nil, false, err
	}
	if rec.Outcome.Fault != nil {
		return nil, true, rec.Outcome.Fault
	}
	result, err := resultOf(&rec.Outcome, nil)
	return result, true, err
}
