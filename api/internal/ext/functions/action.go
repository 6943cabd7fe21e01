package functions

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/functions/sandbox"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// startTimeout is the time for which an action waits for its code and its memory.
const startTimeout = 15 * time.Second

// actionRuntime runs actions and endpoints.
var actionRuntime = runtime{
	cpu: 10 * time.Second, elapsed: wire.MaxActionTime, maxArgs: maxBody, maxResult: maxBody, background: true,
	ops: []map[string]hostOp{callOps, actionOps, scheduleOps},
}

var actionOps = map[string]hostOp{
	"context": opContext, "wake": opWake, "body": opBody, "fetch": opFetch, "read": opRead, "cancel": opCancel,
	"respond": opRespond, "write": opWrite, "authenticate": opAuthenticate, "publicUrl": opPublicURL,
}

// eventLoop is the state of a running action. Only the run's goroutine may change it.
type eventLoop struct {
	id       string
	ctx      context.Context // canceled when the run finishes
	parent   context.Context
	abort    context.CancelCauseFunc // cancels ctx
	stop     func()                  // stops the guest, and all of its timers and requests
	workers  sync.WaitGroup
	tasks    chan func() error // work that other goroutines hand to the run's goroutine
	timer    *time.Timer       // fires when the guest's earliest timer is due
	sleeping bool              // whether the timer is set

	fetchSlots, appSlots chan struct{}     // semaphores for requests in flight
	pending              map[int]*transfer // unfinished requests, by number
	fetches, appRequests int
	requestBytes         int            // memory of the unfinished requests
	nextBody             []byte         // body of the next request; see opBody
	response             *wire.Response // result of an endpoint
	responseBytes        int
	redirects            bool // whether the response is a redirect

	// stream is the body of the response, if it is streamed. Other goroutines may load it.
	stream atomic.Pointer[responseStream]
}

// act runs an action or an endpoint once, and charges it to client. The function receives id as
// ctx.id. It needs no HTTP request. It stops all timers and requests of the run before it returns,
// unless it sets r.stream. A new deployment does not affect a run that has started.
func (r *run) act(parent context.Context, client fairshare.Client, id string) (*command.FunctionResult, error) {
	ctx, abort := context.WithCancelCause(parent)
	ctx, cancel := context.WithTimeout(ctx, r.runtime.elapsed)
	unwatch := context.AfterFunc(r.service.stopping, cancel)
	release := func() { unwatch(); cancel(); abort(nil) }
	stop := release
	defer func() {
		if r.stream == nil {
			stop()
		}
	}()
	// However long actions wait, they must leave memory for other callers and for the organization's
	// other work, which includes their own requests to ctx.app.
	ctx = fairshare.WithBudget(ctx, r.service.parts.Resources.NewBudget(client.LongRunning()))
	if err := r.startAction(ctx); err != nil {
		return nil, err
	}
	if r.onStart != nil {
		r.onStart()
	}
	l := &eventLoop{
		id: id, ctx: ctx, parent: parent, abort: abort, tasks: make(chan func() error), timer: time.NewTimer(r.runtime.elapsed),
		fetchSlots: make(chan struct{}, maxConcurrentRequests), appSlots: make(chan struct{}, maxConcurrentRequests),
		pending: map[int]*transfer{},
	}
	l.timer.Stop()
	r.loop = l
	l.stop = func() {
		release()
		l.timer.Stop()
		l.workers.Wait()
		r.guest.Stop()
	}
	stop = l.stop
	if err := r.guest.Call(ctx, kindNames[r.function.Kind], r.function.Name); err != nil {
		return nil, r.explainInterruption(err)
	}
	for r.result == nil {
		if l.isIdle() {
			return nil, r.stalled("the function returned a promise that never settles")
		}
		if err := r.handleEvent(nil); err != nil {
			return nil, r.explainInterruption(err)
		}
	}
	if !r.result.Rejected {
		r.stream = l.stream.Load()
	}
	if r.stream == nil {
		r.warnOfUnfinishedRequests()
	}
	return r.result, nil
}

// isIdle reports whether the guest has neither timers nor requests, so that no event can follow.
func (l *eventLoop) isIdle() bool { return !l.sleeping && len(l.pending) == 0 }

var errInterrupted = errors.New("the wait for an event was interrupted")

// handleEvent waits for one event, and passes it to the guest. It returns errInterrupted if
// interrupt is closed first.
func (r *run) handleEvent(interrupt <-chan struct{}) error {
	l := r.loop
	select {
	case <-l.timer.C:
		return r.runTimer()
	case task := <-l.tasks:
		return task()
	case <-interrupt:
		return errInterrupted
	case <-l.ctx.Done():
		return l.ctx.Err()
	}
}

// handleReadyEvent is like [run.handleEvent], but does not wait.
func (r *run) handleReadyEvent() error {
	select {
	case <-r.loop.timer.C:
		return r.runTimer()
	case task := <-r.loop.tasks:
		return task()
	default:
		return nil
	}
}

func (r *run) runTimer() error {
	r.loop.sleeping = false
	return r.guest.Call(r.loop.ctx, "event", "")
}

// explainInterruption replaces an error of the event loop if the run's context has caused it.
func (r *run) explainInterruption(err error) error {
	switch l := r.loop; {
	case l.ctx.Err() == nil:
		return err
	case guestFailure(context.Cause(l.ctx)) != nil:
		return context.Cause(l.ctx)
	case l.parent.Err() == nil && errors.Is(l.ctx.Err(), context.DeadlineExceeded):
		return exceeded("the function exceeded the time limit of %v", r.runtime.elapsed)
	}
	return tenantOverload{fault.New(fault.Overloaded, "the function was interrupted, possibly because the node is stopping; retry")}
}

// warnOfUnfinishedRequests logs the number of requests that the end of the run cancels.
func (r *run) warnOfUnfinishedRequests() {
	n := 0
	for _, t := range r.loop.pending {
		if !t.aborted && !t.responded {
			n++
		}
	}
	if n > 0 {
		r.console("warn", fmt.Sprintf("the function returned with requests in flight (%d), which were canceled; check for a missing await", n))
	}
}

// startAction starts the newest deployment and reads the secrets.
func (r *run) startAction(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for range maxReloads {
		err = cluster.Read(ctx, r.service.parts.Cluster, r.app.Number, func(v *storage.View) error { return r.refresh(ctx, v) })
		if err == nil {
			err = r.start(ctx)
		}
		if !errors.Is(err, errReplaced) && !errors.Is(err, sandbox.ErrClosed) {
			break
		}
		ctx = entity.WithFreshness(ctx, entity.Freshness{Since: time.Now()})
	}
	if err != nil {
		return err
	}
	// Read the secrets only now, so that an action does not hold them while it waits for memory.
	err = cluster.Read(ctx, r.service.parts.Cluster, r.app.Number, func(v *storage.View) (err error) {
		r.secrets, err = r.service.openSecrets(v, r.app)
		return err
	})
	for _, value := range r.secrets {
		r.inputBytes += len(value)
	}
	if err != nil {
		r.guest.Close()
	}
	return err
}

// post hands a task to the run's goroutine. It returns false if the run has finished.
func (l *eventLoop) post(task func() error) bool {
	select {
	case l.tasks <- task:
		return true
	case <-l.ctx.Done():
		return false
	}
}

// StopActions interrupts current and future actions, so that they do not delay a shutdown.
func (s *Service) StopActions() { s.stopActions() }

// opContext returns the parts of ctx that only actions and endpoints have.
func opContext(_ context.Context, r *run, _ string) (string, error) {
	text, err := json.Marshal(map[string]any{"id": r.loop.id, "secrets": r.secrets})
	return string(text), err
}

// opPublicURL returns the URL of the application for links. It never uses the Host header, because
// a caller could then choose where the links in another user's email lead.
func opPublicURL(_ context.Context, r *run, _ string) (string, error) {
	base := cmp.Or(r.app.BaseURL, r.service.config.BaseURL)
	if base == "" {
		return "", invalid("the public URL of the server is unknown; the operator must set --base-url")
	}
	return strings.TrimRight(base, "/") + "/" + url.PathEscape(r.app.OrganizationName) + "/" + url.PathEscape(r.app.Name), nil
}

// opWake sets the delay until the next timer event, in milliseconds. An empty payload clears it.
func opWake(_ context.Context, r *run, payload string) (string, error) {
	l := r.loop
	l.sleeping = payload != ""
	if !l.sleeping {
		l.timer.Stop()
		return "", nil
	}
	ms, err := strconv.ParseUint(payload, 10, 32)
	if err != nil {
		return "", sandbox.ErrMisuse
	}
	l.timer.Reset(time.Duration(ms) * time.Millisecond)
	return "", nil
}

// serveAction runs an action or an endpoint for a request whose caller has been authorized.
func (s *Service) serveAction(req *wire.Request, r *run) (*command.FunctionResult, error) {
	id, err := req.NewID()
	if err != nil {
		return nil, err
	}
	// From here on the request may have effects, so it must not be forwarded. Its outcome must not
	// be recorded under its idempotency key either, because a retry runs the action again.
	if _, _, err := req.PrepareCommand(0); err != nil {
		return nil, err
	}
	r.inputBytes = req.BodyMemory()
	size := len(r.args) + r.inputBytes // The caller pays until the action is admitted.
	release, err := req.Park(size)
	if err != nil {
		return nil, err
	}
	defer func() {
		if r.stream == nil {
			release()
		} else {
			s.streams.Inc()
			r.stream.freeSlot = func() { s.streams.Dec(); release() }
		}
	}()
	r.onStart = func() { req.Budget().Release(size) }
	// Other goroutines use the context, so it must not refer to the request.
	result, err := r.act(req.StreamContext(), req.Budget().Client(), id.String())
	if l := wire.LocalityOf(req.Context()); l != nil && r.loop == nil && fault.Is(err, fault.NoReplica) {
		l.Retract(req.App.Number) // The function has not been called, so another node can run it.
	}
	return result, err
}
