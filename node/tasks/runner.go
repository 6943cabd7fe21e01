package tasks

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Runner runs the tasks of the partitions that a node leads.
type Runner struct {
	cfg   Config
	host  Host
	log   *slog.Logger
	kinds map[string]*Kind // set before Run
	wake  chan struct{}    // something was noted in mu
	ended chan ending

	mu struct {
		sync.Mutex
		woken  map[entity.Partition]bool
		nudged map[place]bool
		stats  map[string]*Counts // by kind
	}

	// The rest is Run's own.
	lanes   map[entity.Partition]*lane
	free    int               // workers
	owned   map[entity.ID]int // of them, those that work for an organisation
	busy    map[place]bool
	running sync.WaitGroup
}

// place names a task.
type place struct {
	partition entity.Partition
	id        entity.ID
}

// lane is a partition that this node leads.
type lane struct {
	partition entity.Partition
	ctx       context.Context
	stop      context.CancelFunc
	picker    picker
	steps     map[entity.ID]*running
	apps      map[entity.AppID]int // running steps
	ensured   bool                 // its own tasks are recorded
	idle      map[entity.ID]idle   // tasks that are due and have nothing to do
	look      bool                 // something may be due
	next      time.Time            // when the next task is due; zero: not known to be any
	paused    time.Time            // proposals have failed: not before this
	pause     time.Duration
	halvings  sync.Map // by task ID, if not zero: how often the batch size is halved; see Job.BatchSize
}

type running struct {
	queued
	organization entity.ID // zero: it has no share that could be too large
	released     bool      // it goes on without a worker
	stop         context.CancelFunc
	idle         time.Time // if it had nothing to do: until when that is so
	nudged       bool      // it may have begun too early
}

// idle is how long a task has nothing to do, unless it is nudged or changed.
type idle struct {
	notBefore int64 // by which the task was queued
	until     time.Time
}

// ending is what a step reports when it is over.
type ending struct {
	lane   *lane
	id     entity.ID // zero: the partition's own tasks were looked after
	failed bool      // a proposal did not get through
	early  bool      // the step has only released its worker
}

// New makes a runner for the tasks of a host. Call Handle and Run to begin.
func New(cfg Config, host Host) (*Runner, error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	r := &Runner{
		cfg: cfg, host: host, log: cfg.Log.With("part", "tasks"), kinds: map[string]*Kind{},
		wake: make(chan struct{}, 1), ended: make(chan ending),
		lanes: map[entity.Partition]*lane{}, free: cfg.Workers, owned: map[entity.ID]int{}, busy: map[place]bool{},
	}
	r.mu.woken, r.mu.nudged, r.mu.stats = map[entity.Partition]bool{}, map[place]bool{}, map[string]*Counts{}
	return r, nil
}

// Handle gives the runner the kinds of tasks that it runs. Call it once, before Run.
func (r *Runner) Handle(kinds []Kind) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range kinds {
		k := &kinds[i]
		if !entity.ValidTaskKind(k.Name) || k.Run == nil || r.kinds[k.Name] != nil {
			return fmt.Errorf("tasks: kind %q is not valid, has no handler or is there twice", k.Name)
		}
		r.kinds[k.Name] = k
		r.mu.stats[k.Name] = &Counts{Kind: k.Name}
	}
	return nil
}

// Wake makes the runner look at the tasks of a partition. Call it when they have
// changed, or when this node has won or lost the lead. It does not block.
func (r *Runner) Wake(p entity.Partition) {
	r.mu.Lock()
	r.mu.woken[p] = true
	r.mu.Unlock()
	r.ring()
}

// Nudge makes the runner run a task that was idle: there may be something to do for it now. It does
// not block.
func (r *Runner) Nudge(p entity.Partition, id entity.ID) {
	r.mu.Lock()
	r.mu.nudged[place{p, id}] = true
	r.mu.Unlock()
	r.ring()
}

func (r *Runner) ring() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// Run runs tasks until ctx ends, and returns when nothing runs any more.
func (r *Runner) Run(ctx context.Context) {
	defer func() {
		for _, l := range r.lanes {
			l.stop()
		}
		stopped := make(chan struct{})
		go func() { r.running.Wait(); close(stopped) }()
		for {
			select {
			case <-r.ended:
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
		r.follow(ctx, all)
		timer.Reset(max(0, time.Until(r.dispatch(now, polled.Add(r.cfg.Poll)))))
		select {
		case <-ctx.Done():
			return
		case <-r.wake:
		case e := <-r.ended:
			r.end(e)
		case <-timer.C:
		}
	}
}

// follow learns which partitions are led here, and which of them were woken.
func (r *Runner) follow(ctx context.Context, all bool) {
	r.mu.Lock()
	woken := r.mu.woken
	nudged := r.mu.nudged
	r.mu.woken, r.mu.nudged = map[entity.Partition]bool{}, map[place]bool{}
	r.mu.Unlock()
	led := map[entity.Partition]bool{}
	for _, p := range r.host.Led() {
		led[p] = true
		l := r.lanes[p]
		if l == nil {
			l = &lane{partition: p, steps: map[entity.ID]*running{}, apps: map[entity.AppID]int{}, idle: map[entity.ID]idle{}, look: true}
			l.ctx, l.stop = context.WithCancel(ctx)
			r.lanes[p] = l
		}
		if woken[p] || all {
			l.look = true
		}
	}
	for p, l := range r.lanes {
		if !led[p] {
			l.stop()
			delete(r.lanes, p) // its steps end by themselves, and free their workers
		}
	}
	for at := range nudged {
		if l := r.lanes[at.partition]; l != nil {
			delete(l.idle, at.id)
			if s := l.steps[at.id]; s != nil {
				s.nudged = true
			}
			l.look = true
		}
	}
}

// end takes note of the end of a step.
func (r *Runner) end(e ending) {
	l := e.lane
	s := l.steps[e.id]
	if s == nil || !s.released {
		r.free++
	}
	if s != nil && !s.released {
		s.released = true
		if r.owned[s.organization]--; r.owned[s.organization] == 0 {
			delete(r.owned, s.organization)
		}
		if l.apps[s.App]--; l.apps[s.App] == 0 {
			delete(l.apps, s.App)
		}
	}
	if e.early {
		return
	}
	delete(r.busy, place{l.partition, e.id})
	if now := r.lanes[l.partition]; now != nil {
		now.look = true // it may be another: the partition was lost and won again
	}
	if e.failed && e.id.IsZero() {
		l.ensured = false
	}
	if s != nil {
		s.stop()
		if !s.idle.IsZero() && !s.nudged {
			l.idle[e.id] = idle{s.NotBefore, s.idle}
		}
		delete(l.steps, e.id)
	}
	if !e.failed {
		l.pause = 0
		return
	}
	l.pause = min(max(2*l.pause, 100*time.Millisecond), 10*time.Second)
	l.paused = time.Now().Add(l.pause/2 + rand.N(l.pause))
}

// dispatch starts due tasks while there are free workers. It returns when to look
// again, until at the latest.
func (r *Runner) dispatch(now time.Time, until time.Time) time.Time {
	partitions := slices.Collect(maps.Keys(r.lanes))
	rand.Shuffle(len(partitions), func(i, j int) { partitions[i], partitions[j] = partitions[j], partitions[i] })
	for _, p := range partitions {
		l := r.lanes[p]
		if !l.next.IsZero() && !now.Before(l.next) {
			l.look = true
		}
		if l.look && now.Before(l.paused) {
			until = earlier(until, l.paused)
			continue
		}
		if !l.look {
			until = earlier(until, l.next)
			continue
		}
		if r.free == 0 {
			continue // the end of a step brings us back
		}
		if err := r.fill(l, now); err != nil {
			if l.ctx.Err() == nil {
				r.log.Warn("queue of tasks not read, trying again", "partition", p, "error", err)
			}
			l.paused = now.Add(time.Second)
			until = earlier(until, l.paused)
			continue
		}
		until = earlier(until, l.next)
	}
	return until
}

func earlier(a, b time.Time) time.Time {
	if b.IsZero() || a.Before(b) {
		return a
	}
	return b
}

// fill starts steps of a partition.
func (r *Runner) fill(l *lane, now time.Time) error {
	if !l.ensured {
		l.ensured = true
		r.start(l, queued{}, func() bool { return r.ensure(l, now) })
		if r.free == 0 {
			return nil
		}
	}
	view, err := r.host.View(l.partition)
	if err != nil {
		return err
	}
	defer func() { _ = view.Close() }() // what was read is valid
	for id, s := range l.steps {
		if _, ok, err := storage.ReadTask(view, id); err != nil {
			return err
		} else if !ok {
			s.stop() // cancelled meanwhile, or just done
		}
	}
	over := time.Time{} // when the first idle task is
	for id, i := range l.idle {
		if now.Before(i.until) {
			over = earlier(i.until, over)
		} else {
			delete(l.idle, id)
		}
	}
	for again := true; again && r.free > 0; {
		again = false
		held := false // an organisation waits for the end of its steps, maybe in other partitions
		list, next, err := l.picker.pick(view, now.UnixMilli(), r.free,
			func(app entity.AppID) int {
				if !r.mayTake(r.host.Organization(app)) {
					held = true
					return 0
				}
				return r.cfg.PerApp - l.apps[app]
			},
			func(q queued) bool {
				i, idles := l.idle[q.ID]
				return r.busy[place{l.partition, q.ID}] || r.kinds[q.kind] == nil || idles && i.notBefore == q.NotBefore
			})
		if err != nil {
			return err
		}
		l.look = held || len(list) == r.free // then there may be more
		l.next = over
		if next != never {
			l.next = earlier(time.UnixMilli(next), over)
		}
		for _, q := range list {
			organization := r.host.Organization(q.App)
			if !r.mayTake(organization) {
				again = true // others may have what it leaves
				continue
			}
			ctx, stop := context.WithCancel(l.ctx)
			s := &running{queued: q, organization: organization, stop: stop}
			l.steps[q.ID] = s
			l.apps[q.App]++
			r.owned[organization]++
			r.busy[place{l.partition, q.ID}] = true
			r.start(l, q, func() bool { return r.step(ctx, l, q, &s.idle) })
		}
	}
	return nil
}

// mayTake reports whether an organisation may have one more worker: then it has no more than
// are left for others, however many applications it has.
func (r *Runner) mayTake(organization entity.ID) bool {
	return organization.IsZero() || r.owned[organization] < r.free
}

// start gives a worker something to do. work reports whether its proposals got
// through.
func (r *Runner) start(l *lane, q queued, work func() bool) {
	r.free--
	r.running.Go(func() {
		ok := work()
		r.ended <- ending{lane: l, id: q.ID, failed: !ok}
	})
}

// ensure records the tasks that the partition is to have.
func (r *Runner) ensure(l *lane, now time.Time) bool {
	for _, k := range r.kinds {
		if !k.own(l.partition) {
			continue
		}
		known, err := r.has(l.partition, OwnID(k.Name))
		if err == nil && !known {
			_, err = r.host.ProposeIn(l.ctx, l.partition, command.Command{
				Request: requestOf("own", OwnID(k.Name), now.UnixMilli(), uint64(l.partition)),
				App:     entity.NoApp,
				Op: command.PutTask{Task: command.NewTask{
					ID: OwnID(k.Name), Kind: k.Name, Priority: entity.Idle, NotBefore: now.Add(k.Delay).UnixMilli(),
				}},
			})
		}
		if err != nil {
			if l.ctx.Err() == nil {
				r.log.Info("task of a partition not recorded", "partition", l.partition, "kind", k.Name, "error", err)
			}
			return false
		}
	}
	return true
}

func (r *Runner) has(p entity.Partition, id entity.ID) (known bool, err error) {
	view, err := r.host.View(p)
	if err != nil {
		return false, err
	}
	_, known, err = storage.ReadTask(view, id)
	if closed := view.Close(); err == nil {
		err = closed
	}
	return known, err
}

// OwnID is the id of the task of a kind of which every partition, or the system partition, has one.
func OwnID(kind string) entity.ID {
	return entity.HashID([]byte("task of every partition: " + kind))
}

// requestOf returns the request id of a proposal about a task. It is the same on
// all nodes, and different for every turn.
func requestOf(what string, id entity.ID, created int64, turn uint64) command.RequestID {
	b := append([]byte(what), id[:]...)
	b = binary.BigEndian.AppendUint64(b, uint64(created))
	b = binary.BigEndian.AppendUint64(b, turn)
	sum := sha256.Sum256(b)
	return command.RequestID(sum[:16])
}

// safely runs a handler and makes an error of its panic.
func safely(ctx context.Context, run Handler, job *Job) (s Step, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	return run(ctx, job)
}
