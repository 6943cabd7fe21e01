package tasks

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/internal/panics"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// lowMemoryWorkers replaces Config.Workers while memory is low.
const lowMemoryWorkers = 2

// Runner runs the background tasks of the partitions led by a node.
type Runner struct {
	cfg     Config
	host    Host
	log     *slog.Logger
	kinds   map[string]*Kind // registered task kinds by name; read-only once Run has started
	wake    chan struct{}    // notifies the Run goroutine of a call to Wake or WakeTask
	results chan stepResult

	checkSchedules atomic.Bool // set by CheckSchedules

	mu struct {
		sync.Mutex
		woken      map[entity.Partition]bool
		wokenTasks map[taskKey]bool
		stats      map[string]*KindStats // statistics by task kind
	}

	// The remaining fields are accessed only by the Run goroutine.
	partitions   map[entity.Partition]*partitionState
	freeWorkers  int
	withheld     int               // number of workers that must stay free because memory is low
	workersByOrg map[entity.ID]int // number of busy workers, by organization ID
	busy         map[taskKey]bool
	running      sync.WaitGroup
}

// taskKey identifies a task across partitions.
type taskKey struct {
	partition entity.Partition
	id        entity.ID
}

// partitionState is the scheduling state of a partition led by this node.
type partitionState struct {
	partition entity.Partition
	ctx       context.Context
	stop      context.CancelFunc
	picker    picker
	steps     map[entity.ID]*running
	apps      map[entity.AppID]int // number of running steps, by application
	ensured   uint32               // protocol version whose periodic tasks have been created; 0 if none
	idle      map[entity.ID]idle   // tasks that are due but reported that they have no work
	needsScan bool                 // whether the task queue may contain due tasks
	next      time.Time            // due time of the next task; zero if none is known
	retryAt   time.Time            // earliest time at which the queue may be read again after an error
	postponed map[entity.AppID]postponement
	halvings  sync.Map // number of times that the batch size has been halved, by task ID; see Job.BatchSize
}

// The backoff after a failed proposal doubles from minPostponement up to maxPostponement.
const (
	minPostponement = 100 * time.Millisecond
	maxPostponement = 10 * time.Second
)

// postponement is the backoff of an application's tasks in a partition after a failed proposal. It
// applies to one application, because the failure may be specific to it, as throttling is. The
// tasks that belong to no application share the backoff of [entity.NoApp].
type postponement struct {
	until time.Time // earliest time at which steps may start again
	delay time.Duration
}

type running struct {
	queuedTask
	organization entity.ID // owner of the task's application; if zero, the per-organization worker limit does not apply
	released     bool      // whether the step has released its worker
	stop         context.CancelFunc
	idle         time.Time // if the step found no work, the time until which the task is idle
	woken        bool      // whether WakeTask was called during the step, in which case the step may have missed new work
}

// idle describes a task that reported having no work. The task is skipped until the recorded time,
// unless it is woken or modified first.
type idle struct {
	app       entity.AppID
	notBefore int64 // the task's due time when it became idle; a different due time means that the task has been modified
	until     time.Time
}

// stepResult notifies the Run goroutine that a step has finished or released its worker.
type stepResult struct {
	partitionState *partitionState
	id             entity.ID // task ID; zero for the result of ensurePeriodicTasks
	app            entity.AppID
	failed         bool // whether a proposal failed
	releaseOnly    bool // whether the step has released its worker but is still running
}

// New returns a runner for the tasks of host. Call [Runner.Handle] and then [Runner.Run] to start
// it.
func New(cfg Config, host Host) (*Runner, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	r := &Runner{
		cfg: cfg, host: host, log: cfg.Log.With("part", "tasks"), kinds: map[string]*Kind{},
		wake: make(chan struct{}, 1), results: make(chan stepResult),
		partitions: map[entity.Partition]*partitionState{}, freeWorkers: cfg.Workers, workersByOrg: map[entity.ID]int{}, busy: map[taskKey]bool{},
	}
	r.mu.woken = map[entity.Partition]bool{}
	r.mu.wokenTasks = map[taskKey]bool{}
	r.mu.stats = map[string]*KindStats{}
	return r, nil
}

// Handle registers the task kinds that the runner executes. It must be called once, before
// [Runner.Run].
func (r *Runner) Handle(kinds []Kind) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range kinds {
		k := &kinds[i]
		switch {
		case !entity.ValidTaskKind(k.Name):
			return fmt.Errorf("tasks: invalid task kind name %q", k.Name)
		case k.Run == nil:
			return fmt.Errorf("tasks: missing handler for task kind %q", k.Name)
		case r.kinds[k.Name] != nil:
			return fmt.Errorf("tasks: task kind %q is already registered", k.Name)
		}
		r.kinds[k.Name] = k
		r.mu.stats[k.Name] = &KindStats{Kind: k.Name}
	}
	return nil
}

// Wake causes the runner to rescan the task queue of partition p. Call it when the partition's
// tasks change, or when this node gains or loses leadership. It does not block.
func (r *Runner) Wake(p entity.Partition) {
	r.mu.Lock()
	r.mu.woken[p] = true
	r.mu.Unlock()
	r.signal()
}

// WakeTask schedules an idle task to run again because it may have new work. It does not block.
func (r *Runner) WakeTask(p entity.Partition, id entity.ID) {
	r.mu.Lock()
	r.mu.wokenTasks[taskKey{p, id}] = true
	r.mu.Unlock()
	r.signal()
}

func (r *Runner) signal() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// Run runs tasks until ctx is canceled, and returns after all running steps have finished.
func (r *Runner) Run(ctx context.Context) {
	defer func() {
		for _, l := range r.partitions {
			l.stop()
		}
		stopped := make(chan struct{})
		go func() { r.running.Wait(); close(stopped) }()
		for {
			select {
			case <-r.results:
			case <-stopped:
				return
			}
		}
	}()
	timer := time.NewTimer(0)
	defer timer.Stop()
	polled := time.Now()
	for {
		now := time.Now()
		all := now.Sub(polled) >= r.cfg.Poll
		if all {
			polled = now
		}
		r.refreshPartitions(ctx, all)
		timer.Reset(max(0, time.Until(r.dispatch(now, polled.Add(r.cfg.Poll)))))
		select {
		case <-ctx.Done():
			return
		case <-r.wake:
		case e := <-r.results:
			r.handleResult(e)
		case <-timer.C:
		}
	}
}

// refreshPartitions updates the set of partitions led by this node and marks woken partitions for
// scanning. If all is set, it marks every partition.
func (r *Runner) refreshPartitions(ctx context.Context, all bool) {
	r.mu.Lock()
	woken := r.mu.woken
	wokenTasks := r.mu.wokenTasks
	r.mu.woken = map[entity.Partition]bool{}
	r.mu.wokenTasks = map[taskKey]bool{}
	r.mu.Unlock()
	checkSchedules := r.checkSchedules.Swap(false)
	led := map[entity.Partition]bool{}
	for _, p := range r.host.LedPartitions() {
		led[p] = true
		l := r.partitions[p]
		if l == nil {
			l = &partitionState{
				partition: p, steps: map[entity.ID]*running{}, apps: map[entity.AppID]int{}, idle: map[entity.ID]idle{},
				postponed: map[entity.AppID]postponement{}, needsScan: true,
			}
			l.ctx, l.stop = context.WithCancel(ctx)
			r.partitions[p] = l
		}
		if checkSchedules {
			l.ensured = 0
		}
		if woken[p] || all || checkSchedules {
			l.needsScan = true
			_ = r.stopObsoleteSteps(l) // The scan reports an unreadable partition, and the next poll retries.
		}
	}
	for p, l := range r.partitions {
		if !led[p] {
			l.stop()
			// Stopping the partition has canceled its running steps. They free their workers when
			// they return, so there is no need to wait for them.
			delete(r.partitions, p)
		}
	}
	for at := range wokenTasks {
		if l := r.partitions[at.partition]; l != nil {
			delete(l.idle, at.id)
			if s := l.steps[at.id]; s != nil {
				s.woken = true
			}
			l.needsScan = true
		}
	}
}

// stopObsoleteSteps cancels the steps whose tasks have been canceled, have just finished or are
// moving to another partition. Unlike a scan, it does not wait for a free worker.
func (r *Runner) stopObsoleteSteps(l *partitionState) error {
	if len(l.steps) == 0 {
		return nil
	}
	view, err := r.host.View(l.partition)
	if err != nil {
		return err
	}
	defer func() { _ = view.Close() }() // The data already read remains valid.
	resident, err := readResidences(view)
	if err != nil {
		return err
	}
	for id, s := range l.steps {
		if _, ok, err := tables.Tasks.Get(view, id); err != nil {
			return err
		} else if !ok || !resident[s.App].IsActive() {
			s.stop()
		}
	}
	return nil
}

// handleResult updates the scheduling state after a step has finished or released its worker.
func (r *Runner) handleResult(e stepResult) {
	l := e.partitionState
	s := l.steps[e.id]
	if s == nil || !s.released {
		r.freeWorkers++
	}
	if s != nil && !s.released {
		s.released = true
		r.workersByOrg[s.organization]--
		if r.workersByOrg[s.organization] == 0 {
			delete(r.workersByOrg, s.organization)
		}
		l.apps[s.App]--
		if l.apps[s.App] == 0 {
			delete(l.apps, s.App)
		}
	}
	if e.releaseOnly {
		return
	}
	delete(r.busy, taskKey{l.partition, e.id})
	if now := r.partitions[l.partition]; now != nil {
		// Set the flag on the partition's current partitionState rather than on l. The two differ
		// if leadership was lost and regained during the step.
		now.needsScan = true
	}
	if e.failed && e.id.IsZero() {
		l.ensured = 0
	}
	if s != nil {
		s.stop()
		if !s.idle.IsZero() && !s.woken {
			l.idle[e.id] = idle{s.App, s.NotBefore, s.idle}
		}
		delete(l.steps, e.id)
	}
	if !e.failed {
		// A step that was already running must not end the backoff that another one has started.
		if !l.isPostponed(e.app, time.Now()) {
			delete(l.postponed, e.app)
		}
		return
	}
	delay := min(max(2*l.postponed[e.app].delay, minPostponement), maxPostponement)
	l.postponed[e.app] = postponement{until: time.Now().Add(delay/2 + rand.N(delay)), delay: delay}
}

// dispatch starts due tasks while workers are free. It returns the time at which it should be
// called again, which is no later than until.
func (r *Runner) dispatch(now time.Time, until time.Time) time.Time {
	r.withheld = 0
	if r.cfg.LowMemory() {
		r.withheld = max(0, r.cfg.Workers-lowMemoryWorkers)
	}
	partitions := slices.Collect(maps.Keys(r.partitions))
	rand.Shuffle(len(partitions), func(i, j int) { partitions[i], partitions[j] = partitions[j], partitions[i] })
	for _, p := range partitions {
		l := r.partitions[p]
		if !l.next.IsZero() && !now.Before(l.next) {
			l.needsScan = true
		}
		if l.needsScan && now.Before(l.retryAt) {
			until = earlier(until, l.retryAt)
			continue
		}
		if !l.needsScan {
			until = earlier(until, l.next)
			continue
		}
		if r.usableWorkers() == 0 {
			continue // No worker is free. Run calls dispatch again when a step finishes and frees its worker.
		}
		if err := r.startSteps(l, now); err != nil {
			if l.ctx.Err() == nil {
				r.log.Warn("failed to read task queue; retrying", "partition", p, "error", err)
			}
			l.retryAt = now.Add(time.Second)
			until = earlier(until, l.retryAt)
			continue
		}
		until = earlier(until, l.next)
	}
	return until
}

func (l *partitionState) isPostponed(app entity.AppID, now time.Time) bool {
	return now.Before(l.postponed[app].until)
}

func (r *Runner) usableWorkers() int { return max(0, r.freeWorkers-r.withheld) }

func earlier(a, b time.Time) time.Time {
	if b.IsZero() || a.Before(b) {
		return a
	}
	return b
}

// startSteps starts steps for the due tasks of a partition, up to the number of free workers.
func (r *Runner) startSteps(l *partitionState, now time.Time) error {
	if protocol := r.cfg.Protocol(); l.ensured != protocol && !l.isPostponed(entity.NoApp, now) {
		l.ensured = protocol
		r.start(l, queuedTask{}, func() bool { return r.ensurePeriodicTasks(l, now, protocol) })
		if r.usableWorkers() == 0 {
			return nil
		}
	}
	view, err := r.host.View(l.partition)
	if err != nil {
		return err
	}
	defer func() { _ = view.Close() }() // A failure to close the view does not invalidate the data already read.
	// A change of residence wakes the runner.
	resident, err := readResidences(view)
	if err != nil {
		return err
	}
	idleUntil := time.Time{} // earliest time at which an idle or postponed task becomes due again
	for id, i := range l.idle {
		if now.Before(i.until) && resident[i.app].IsActive() {
			idleUntil = earlier(i.until, idleUntil)
		} else {
			delete(l.idle, id)
		}
	}
	for app, p := range l.postponed {
		if now.Before(p.until) {
			idleUntil = earlier(p.until, idleUntil)
		} else if l.apps[app] == 0 && now.Sub(p.until) > maxPostponement {
			delete(l.postponed, app)
		}
	}
	paused := r.cfg.Paused()
	jumpedTo := r.cfg.ClockJump()
	for again := true; again && r.usableWorkers() > 0; {
		again = false
		overShare := false // whether an organization was skipped because it has reached its worker limit
		list, next, err := l.picker.pick(view, now.UnixMilli(), r.usableWorkers(),
			func(app entity.AppID) int {
				if !resident[app].IsActive() || l.isPostponed(app, now) {
					return 0
				}
				if !r.withinFairShare(r.host.Organization(app)) {
					overShare = true
					return 0
				}
				return r.cfg.PerApp - l.apps[app]
			},
			func(q queuedTask) bool {
				if (paused && !runsWhilePaused(q.kind)) || waitsAfterJump(q, jumpedTo) {
					return true
				}
				i, isIdle := l.idle[q.ID]
				return r.busy[taskKey{l.partition, q.ID}] || r.kinds[q.kind] == nil || (isIdle && i.notBefore == q.NotBefore)
			})
		if err != nil {
			return err
		}
		// Schedule another scan if due tasks may remain, either because an organization reached its
		// worker limit or because all free workers were assigned.
		l.needsScan = overShare || len(list) == r.usableWorkers()
		l.next = idleUntil
		if next != never {
			l.next = earlier(time.UnixMilli(next), idleUntil)
		}
		for _, q := range list {
			organization := r.host.Organization(q.App)
			if !r.withinFairShare(organization) {
				// This organization has reached its worker limit, so pick tasks again to give the
				// worker to another organization.
				again = true
				continue
			}
			ctx, stop := context.WithCancel(l.ctx)
			s := &running{queuedTask: q, organization: organization, stop: stop}
			l.steps[q.ID] = s
			l.apps[q.App]++
			r.workersByOrg[organization]++
			r.busy[taskKey{l.partition, q.ID}] = true
			r.start(l, q, func() bool { return r.step(ctx, l, q, &s.idle) })
		}
	}
	return nil
}

// withinFairShare reports whether an organization may use another worker. That is the case if the
// number of workers that it occupies, across all of its applications, is less than the number of
// free workers.
func (r *Runner) withinFairShare(organization entity.ID) bool {
	return organization.IsZero() || r.workersByOrg[organization] < r.usableWorkers()
}

// start runs work on a free worker. The work function reports whether its proposals succeeded.
func (r *Runner) start(l *partitionState, q queuedTask, work func() bool) {
	r.freeWorkers--
	r.running.Go(func() {
		ok := false
		panics.Run(r.log, "task", func() { ok = work() })
		r.results <- stepResult{partitionState: l, id: q.ID, app: q.App, failed: !ok}
	})
}

// ensurePeriodicTasks creates any periodic tasks that the partition is missing, and recovers the
// tasks that a wrong clock has delayed. It reports whether it succeeded.
func (r *Runner) ensurePeriodicTasks(l *partitionState, now time.Time, protocol uint32) bool {
	for _, k := range r.kinds {
		if !k.isPeriodicIn(l.partition) || !k.Needs.In(protocol) {
			continue
		}
		known, err := r.hasTask(l.partition, PeriodicTaskID(k.Name))
		if err == nil && !known {
			_, err = r.host.ProposeIn(l.ctx, l.partition, command.Command{
				Request: requestID("own", PeriodicTaskID(k.Name), now.UnixMilli(), uint64(l.partition)),
				App:     entity.NoApp,
				Op: command.PutTask{Task: command.NewTask{
					ID: PeriodicTaskID(k.Name), Kind: k.Name, Priority: entity.Idle, NotBefore: now.Add(k.Delay).UnixMilli(),
				}},
			})
		}
		if err != nil {
			if l.ctx.Err() == nil {
				r.log.Info("failed to create periodic task", "partition", l.partition, "kind", k.Name, "error", err)
			}
			return false
		}
	}
	if err := r.recoverSchedules(l, now); err != nil {
		return r.postpone(l.ctx, l.partition, "check schedules", err)
	}
	return true
}

func (r *Runner) hasTask(p entity.Partition, id entity.ID) (bool, error) {
	view, err := r.host.View(p)
	if err != nil {
		return false, err
	}
	known, err := tables.Tasks.Has(view, id)
	return known, errors.Join(err, view.Close())
}

// PeriodicTaskID returns the ID of the periodic task of the given kind. See [Kind.EveryPartition]
// and [Kind.OncePerCluster].
func PeriodicTaskID(kind string) entity.ID {
	return entity.HashID([]byte("task of every partition: " + kind))
}

// requestID returns the request ID for a proposal that modifies a task. The ID is deterministic, so
// that all nodes compute the same value, and differs for each step.
func requestID(action string, id entity.ID, created int64, stepNumber uint64) command.RequestID {
	b := append([]byte(action), id[:]...)
	b = binary.BigEndian.AppendUint64(b, uint64(created))
	b = binary.BigEndian.AppendUint64(b, stepNumber)
	sum := sha256.Sum256(b)
	return command.RequestID(sum[:16])
}

// runHandler calls a task handler and converts a panic into an error.
func (r *Runner) runHandler(ctx context.Context, run Handler, job *Job) (s Step, err error) {
	err = panics.Catch(r.log, "task step", func() (err error) {
		s, err = run(ctx, job)
		return err
	})
	return s, err
}
