package functions

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	maxAppCalls  = 64                           // concurrent queued calls of one application
	callOverhead = 64 << 10                     // memory of a running call, excluding its data
	maxCallBytes = 4 * entity.MaxTriggerVersion // memory of the largest record and its arguments
	maxQueueIdle = 10 * time.Minute             // idle time after which RunQueue returns, so that a purge is noticed
	// fullScanInterval is the minimum time between scans from the start of a queue, which must skip
	// the tombstones of all recently completed calls.
	fullScanInterval = time.Second
	pausedBackoffs   = 10 // interval at which a paused queue is checked, in multiples of Parts.Backoff
)

// runner holds the state that the call queues on one node share.
type runner struct {
	mu      sync.Mutex
	queues  map[entity.AppID]*callQueue
	budgets map[orgPartition]*applyBudget

	emails        emailLimiter
	outcomes      *prometheus.CounterVec
	emailOutcomes *prometheus.CounterVec
	throttled     prometheus.Counter
}

type orgPartition struct {
	org       entity.ID
	partition entity.Partition
}

func newRunner(reg prometheus.Registerer) *runner {
	return &runner{
		queues: map[entity.AppID]*callQueue{}, budgets: map[orgPartition]*applyBudget{},
		emails:        emailLimiter{orgs: map[entity.ID]*emailWindow{}},
		outcomes:      metrics.CounterVec(reg, "trellis_functions_queued_calls_total", "Attempts of queued calls by outcome: completed, retrying, failed or postponed.", "outcome"),
		emailOutcomes: metrics.CounterVec(reg, "trellis_functions_emails_total", "Attempts to send the emails of functions by outcome: sent, logged, limited, failed or rejected.", "outcome"),
		throttled:     metrics.Counter(reg, "trellis_functions_queue_throttled_total", "Times that a call queue waited because its organization had used its share of the apply time."),
	}
}

func (r *runner) budget(key orgPartition) *applyBudget {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.budgets[key] == nil {
		r.budgets[key] = new(applyBudget)
	}
	return r.budgets[key]
}

// WakeQueue reports that an application's queue has changed on this node, or that any queue may
// have if app is [entity.NoApp]. It does not block.
func (s *Service) WakeQueue(app entity.AppID) {
	s.runner.mu.Lock()
	defer s.runner.mu.Unlock()
	if q := s.runner.queues[app]; q != nil {
		q.signal()
	} else if app == entity.NoApp {
		for _, q := range s.runner.queues {
			q.signal()
		}
	}
}

// callQueue starts the due calls of one application. Other goroutines may use only its channels.
type callQueue struct {
	service *Service
	app     entity.AppID
	view    func() (*storage.View, error)
	wake    chan struct{}
	done    chan entity.ID // has capacity for all running calls
	running map[entity.ID]bool
	workers sync.WaitGroup

	lastFullScan time.Time
	floor        uint64 // due time at which the other scans start
}

func (q *callQueue) signal() {
	select {
	case q.wake <- struct{}{}:
	default: // A wakeup is already pending.
	}
}

// RunQueue runs an application's queued calls as they become due, until ctx is canceled or the
// queue is paused or has long been idle. It returns the time at which to call it again, or the zero
// time if there are neither calls nor a deployment. No call is still running when it returns.
//
// The partition's leader must call it, and cancel ctx when the application is fenced. view returns
// a view of the local replica.
func (s *Service) RunQueue(ctx context.Context, app entity.AppID, view func() (*storage.View, error)) time.Time {
	q := &callQueue{service: s, app: app, view: view, wake: make(chan struct{}, 1), done: make(chan entity.ID, maxAppCalls), running: map[entity.ID]bool{}}
	s.runner.mu.Lock()
	s.runner.queues[app] = q
	s.runner.mu.Unlock()
	defer func() {
		q.workers.Wait()
		s.runner.mu.Lock()
		defer s.runner.mu.Unlock()
		if s.runner.queues[app] == q { // After a move, the target may have started its queue already.
			delete(s.runner.queues, app)
		}
	}()
	for ctx.Err() == nil {
		for len(q.done) > 0 {
			delete(q.running, <-q.done)
		}
		wait, needed, err := q.dispatch(ctx)
		switch paused := fault.ClientError(err) != nil; {
		case paused && len(q.running) == 0:
			return time.Now().Add(pausedBackoffs * s.parts.Backoff)
		case err != nil:
			s.warnUnlessTransient(ctx, "failed to read call queue; retrying", app, err)
			wait = s.parts.Backoff
		case !needed && len(q.running) == 0:
			return time.Time{}
		}
		select {
		case <-ctx.Done():
		case <-q.wake:
		case id := <-q.done:
			delete(q.running, id)
		case <-time.After(wait):
			if wait == maxQueueIdle && len(q.running) == 0 {
				return time.Now()
			}
		}
	}
	return time.Now()
}

// dispatch starts due calls. It returns the time after which it must run again, and whether the
// application has calls or a deployment. A client error means that the queue is paused.
func (q *callQueue) dispatch(ctx context.Context) (wait time.Duration, needed bool, err error) {
	if len(q.running) == maxAppCalls {
		return maxQueueIdle, true, nil
	}
	now := time.Now() // The view and ClockJump check the clock, so it must be read first.
	v, err := q.view()
	if err != nil {
		return 0, true, err
	}
	var due []entity.CallPosition
	var late []command.ChangeCall
	partition := v.Partition()
	err = cluster.WithView(v, func(v *storage.View) error {
		header, _, err := tables.Bundle.In(q.app).Get(v)
		if err != nil {
			return err
		}
		totals, _, err := tables.CallQueue.In(q.app).Get(v)
		wait = maxQueueIdle
		needed = header.Live || totals.Calls > 0
		if err != nil {
			return err
		}
		if totals.Calls > 0 {
			due, wait, err = q.scan(v, now)
			if err != nil {
				return err
			}
		}
		if q.lastFullScan.Equal(now) {
			late, err = q.service.findLateCronCalls(v, q.app, now)
		}
		return err
	})
	q.recoverCronCalls(ctx, late)
	if err != nil {
		return wait, needed, err
	}
	if len(due) == 0 {
		return wait, needed, nil
	}
	app, err := q.service.runnableApplication(ctx, q.app)
	if err != nil {
		return 0, true, err
	}
	shared := q.service.runner
	budget := shared.budget(orgPartition{app.Organization, partition})
	if delay := budget.delay(time.Now()); delay > 0 {
		shared.throttled.Inc()
		return delay, true, nil
	}
	metered := context.WithValue(ctx, budgetKey{}, budget)
	for _, at := range due {
		if len(q.running) == maxAppCalls {
			break
		}
		memory := q.service.newBudget(app)
		if err := memory.Admit(ctx, callOverhead+maxCallBytes); err != nil {
			return 0, true, err
		}
		q.running[at.ID] = true
		q.workers.Go(func() {
			q.service.runCall(fairshare.WithBudget(metered, memory), app, at.ID)
			memory.Close()
			q.done <- at.ID
		})
	}
	return wait, true, nil
}

// scan returns the earliest due calls that are not running, and the time until the next scan.
func (q *callQueue) scan(v *storage.View, now time.Time) (due []entity.CallPosition, wait time.Duration, err error) {
	// Calls are queued with a current or future due time, so most scans can skip the past. A call
	// that a slow clock has placed there is found by the next full scan.
	from, wait := entity.CallPosition{Order: q.floor}, fullScanInterval-now.Sub(q.lastFullScan)
	if wait <= 0 {
		from = entity.CallPosition{}
		wait = maxQueueIdle
		q.lastFullScan = now
	}
	if to := q.service.parts.ClockJump(); !to.IsZero() {
		from.Order = max(from.Order, uint64(to.UnixMilli()))
	}
	floor := uint64(now.Add(-fullScanInterval).UnixMilli())
	for _, state := range []entity.CallState{entity.CallWaiting, entity.CallRetrying} {
		list, _, err := storage.Calls(v, q.app, state, from, maxAppCalls+1)
		if err != nil {
			return nil, 0, err
		}
		for _, at := range list {
			floor = min(floor, at.Order)
			if ms := int64(at.Order) - now.UnixMilli(); ms > 0 {
				wait = min(wait, time.Duration(min(ms, maxQueueIdle.Milliseconds()))*time.Millisecond)
				break
			}
			if !q.running[at.ID] {
				due = append(due, at)
			}
		}
	}
	q.floor = floor
	slices.SortStableFunc(due, func(a, b entity.CallPosition) int { return cmp.Compare(a.Order, b.Order) })
	return due, wait, nil
}

// runnableApplication returns a client error if an application is deleted or may not run code.
func (s *Service) runnableApplication(ctx context.Context, number entity.AppID) (*wire.Application, error) {
	// The local registry suffices, so that queues do not depend on the system partition's quorum.
	ctx = entity.WithFreshness(ctx, entity.Freshness{Stale: true})
	app, err := s.parts.Directory.ApplicationByNumber(ctx, number)
	if err != nil {
		return nil, err
	}
	return app.Detached, s.checkEnabled(ctx, app.Detached)
}

func (s *Service) warnUnlessTransient(ctx context.Context, message string, app entity.AppID, err error) {
	if ctx.Err() == nil && fault.ClientError(err) == nil && wire.Status(fault.CodeOf(err)) != 503 {
		s.parts.Log.Warn(message, "app", app, "error", err)
	}
}
