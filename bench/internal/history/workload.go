package history

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// opsPerCollection is the number of operations that each client performs on one collection. The
// limit keeps the history small enough to check.
const opsPerCollection = 250

// maxPendingReplays is the number of completed write requests that a client keeps before it sends
// the oldest one again as a duplicate.
const maxPendingReplays = 3

// operation is an operation of a workload that has its own linearizability model.
type operation interface {
	fmt.Stringer
	// record returns the Op that holds the fields common to all operations.
	record() Op
	// isWrite reports whether the operation can change state, in which case it must be checked even
	// if its outcome is unknown.
	isWrite() bool
}

// sideWorkload is a group of clients that runs concurrently with the clients of a [Recorder]. The
// clients work on one collection at a time, and all operations on a collection are checked as one
// history.
type sideWorkload[T operation] struct {
	recorder *Recorder
	clients  []*session
	done     map[string][]T // recorded operations, by collection
	kind     string         // workload name, used in collection names
	// The setUp function initializes a new collection and reports whether it succeeded. The perform
	// function runs one operation on a collection.
	setUp   func(ctx context.Context, collection string) bool
	perform func(ctx context.Context, c *session, collection string) T
}

// newSideWorkload returns a workload with the given number of clients. The random seed is combined
// with the workload's name, so that different workloads generate different idempotency keys.
func newSideWorkload[T operation](cfg Config, kind string, clients int) (sideWorkload[T], error) {
	for _, c := range kind {
		cfg.Seed = cfg.Seed*31 + uint64(c)
	}
	r, err := NewRecorder(cfg)
	b := sideWorkload[T]{recorder: r, clients: make([]*session, clients), done: make(map[string][]T), kind: kind}
	for i := range b.clients {
		if err == nil {
			b.clients[i] = newSession(r, i)
		}
	}
	return b, err
}

// RunWhile runs the clients in the background while it calls the given function, and stops them
// when the function returns. It must be called at most once.
func (b *sideWorkload[T]) RunWhile(ctx context.Context, do func() error) error {
	defer func() {
		for _, c := range b.clients {
			_ = c.conn.Close() // No request is in flight.
			b.recorder.history.merge(c)
		}
	}()
	return runWhile(ctx, b.run, do)
}

func (b *sideWorkload[T]) run(ctx context.Context) {
	for n := 0; ctx.Err() == nil; n++ {
		name := fmt.Sprintf("%s-%s%ds", b.recorder.cfg.Collection, b.kind, n)
		if !b.setUp(ctx, name) {
			continue
		}
		var all sync.WaitGroup
		done := make([][]T, len(b.clients))
		for i, c := range b.clients {
			all.Go(func() {
				for len(done[i]) < opsPerCollection && ctx.Err() == nil {
					done[i] = append(done[i], b.perform(ctx, c, name))
					_ = client.Sleep(ctx, time.Duration(c.rng.Int64N(int64(max(1, b.recorder.cfg.Think))))) // The loop condition detects cancellation.
				}
			})
		}
		all.Wait()
		for _, ops := range done {
			b.done[name] = append(b.done[name], ops...)
		}
	}
}

// call sends a request that is not recorded in the history, retrying until it gets a definite
// response.
func (b *sideWorkload[T]) call(ctx context.Context, c *session, method string, path []string, body any) (response, bool) {
	var op Op
	return b.send(ctx, c, &op, method, path, body)
}

// mustCall sends a request from the workload's first client and reports whether it succeeded. If
// the server rejects the request, mustCall records a violation.
func (b *sideWorkload[T]) mustCall(ctx context.Context, method string, path []string, body any) bool {
	resp, responded := b.call(ctx, b.clients[0], method, path, body)
	if responded && resp.status/100 != 2 {
		b.clients[0].addViolation("%s %v returned status %d: %.200q", method, path, resp.status, resp.body)
	}
	return responded && resp.status/100 == 2
}

func (b *sideWorkload[T]) send(ctx context.Context, c *session, op *Op, method string, path []string, body any) (response, bool) {
	var text []byte
	if body != nil {
		text = mustMarshal(body)
	}
	// Resend an earlier write, to simulate a stalled node that processes a request after the client
	// has already retried it successfully on another node. Injected faults rarely produce this
	// case. The duplicate must have no effect, so it is not recorded as an operation.
	if len(c.pendingReplays) > maxPendingReplays {
		c.roundTrip(c.pendingReplays[0])
		c.pendingReplays = c.pendingReplays[1:]
	}
	c.next++
	op.Client, op.Call = c.id, b.recorder.Now()
	resp, responded := c.send(ctx, op, c.id%len(b.recorder.cfg.Apps), method, b.recorder.cfg.Apps[0].Path(path...), text)
	isCompletedWrite := responded && method != http.MethodGet
	if isCompletedWrite && (resp.status/100 != 2 || c.rng.IntN(4) == 0) {
		c.pendingReplays = append(c.pendingReplays, c.last)
	}
	return resp, responded
}

// Violations returns descriptions of the invalid responses that the clients received. It must not
// be called before RunWhile has returned.
func (b *sideWorkload[T]) Violations() []string { return b.recorder.history.Violations }

// check verifies that the history of each collection is linearizable under the given model. See
// [History.Check] for the other arguments.
func (b *sideWorkload[T]) check(model porcupine.Model, limit time.Duration, dir string) (CheckResult, error) {
	byKey := make(map[string][]porcupine.Operation)
	for name, done := range b.done {
		end := time.Duration(0)
		for _, o := range done {
			end = max(end, o.record().Call, o.record().Return)
		}
		for _, o := range done {
			r := o.record()
			op := porcupine.Operation{ClientId: r.Client, Input: o, Call: int64(r.Call), Return: int64(r.Return)}
			if r.Outcome == Unknown {
				op.Return = int64(end) + 1
			}
			if r.Outcome != Unknown || o.isWrite() {
				byKey[name] = append(byKey[name], op)
			}
		}
	}
	return check(model, byKey, limit, dir)
}
