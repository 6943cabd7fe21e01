package tasks

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestStepsApplyOnceWithTwoLeaders verifies that each task step is applied exactly once when two
// runners both believe they are the leader. The test periodically revokes their leadership, drops
// some responses, and delays some commands until they can no longer be deduplicated.
func TestStepsApplyOnceWithTwoLeaders(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const steps = 40
		w := newFakeHost(t, appPartition)
		defer w.Close()
		rng := rand.New(rand.NewPCG(1, 1))
		ids := []entity.ID{w.put(someApp, "count", entity.Normal), w.put(someApp, "count", entity.Idle), w.put(someApp, "count", entity.Normal)}
		w.delivery = func() delivery {
			return []delivery{responseDelivered, responseDelivered, responseDelivered, responseDelivered, responseLost, delayed}[rng.IntN(6)]
		}
		first, stopFirst := w.run(nil, slowCountingKind(steps))
		_, stopSecond := w.run(nil, slowCountingKind(steps))
		for range 10 {
			time.Sleep(10 * time.Millisecond)
			w.setLedPartitions()
			time.Sleep(time.Millisecond)
			w.setLedPartitions(appPartition)
		}
		waittest.Until(t, "the tasks are done", func() bool { return len(w.tasks(appPartition, entity.TaskReady)) == 0 })
		stopFirst()
		stopSecond()
		w.checkStepsAppliedOnce(ids, steps)
		for _, c := range first.Stats() {
			if c.Failures != 0 || c.Running != 0 || c.Queued != 0 {
				t.Errorf("stats: %+v", c)
			}
		}
	})
}

// TestStepsApplyOnceAcrossCrashes repeatedly simulates a power loss while tasks are running.
func TestStepsApplyOnceAcrossCrashes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		steps := testscale.Pick(60, 200)
		w := newFakeHost(t, appPartition)
		rng := rand.New(rand.NewPCG(2, 2))
		ids := []entity.ID{w.put(someApp, "count", entity.Normal), w.put(someApp, "count", entity.Normal)}
		crashes := 0
		for ; len(w.tasks(appPartition, entity.TaskReady)) > 0; crashes++ {
			_, stop := w.run(nil, slowCountingKind(uint64(steps)))
			time.Sleep(time.Duration(rng.IntN(15)) * time.Millisecond)
			if rng.IntN(2) == 0 {
				if err := w.State().Flush(); err != nil {
					t.Fatal(err)
				}
			}
			stop()
			w.runners = nil
			w.Crash(rng)
			if crashes > 1000 {
				t.Fatal("tasks did not finish within 1000 crashes")
			}
		}
		t.Logf("%d crashes", crashes)
		w.checkStepsAppliedOnce(ids, steps)
		w.Close()
	})
}

// TestFailingTaskBacksOffUntilDead verifies the retry delays of a failing task, that the task is
// eventually marked as dead, and that a dead task can be retried.
func TestFailingTaskBacksOffUntilDead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		var tries []time.Time
		broken := true
		kind := Kind{Name: "fails", MaxAttempts: 5, Run: func(context.Context, *Job) (Step, error) {
			tries = append(tries, time.Now())
			switch {
			case !broken:
				return Step{Finish: true}, nil
			case len(tries)%2 == 0:
				panic("at the disco")
			}
			return Step{}, errors.New("it rained")
		}}
		id := w.put(someApp, "fails", entity.Normal)
		r, stop := w.run(nil, kind)
		waittest.Pass(time.Hour)
		if len(tries) != 5 {
			t.Fatalf("got %d attempts, want 5", len(tries))
		}
		for i := 1; i < len(tries); i++ {
			pause, want := tries[i].Sub(tries[i-1]), time.Second<<(i-1)
			if pause < want*3/4 || pause > want*5/4+10*time.Millisecond {
				t.Errorf("backoff %d = %s, want about %s", i, pause, want)
			}
		}
		task, ok := w.task(appPartition, id)
		if !ok || task.State != entity.TaskDead || task.Attempts != 5 || task.LastError != "it rained" {
			t.Errorf("task is %+v", task)
		}
		if c := r.Stats()[0]; c.Dead != 1 || c.Queued != 0 || c.Failures != 5 || c.Finished != 0 {
			t.Errorf("stats: %+v", c)
		}
		broken = false
		w.do(appPartition, someApp, command.RetryTask{ID: id})
		synctest.Wait()
		if _, ok := w.task(appPartition, id); ok || len(tries) != 6 {
			t.Errorf("got %d attempts, want the task to be deleted after 6", len(tries))
		}
		stop()
		w.Close()
	})
}

func TestPermanentFailureIsFinal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		id := w.put(someApp, "fails", entity.Normal)
		_, stop := w.run(nil, Kind{Name: "fails", Run: func(context.Context, *Job) (Step, error) {
			return Step{}, Permanent(errors.New(strings.Repeat("é", entity.MaxTaskError)))
		}})
		synctest.Wait()
		task, _ := w.task(appPartition, id)
		if task.State != entity.TaskDead || task.Attempts != 1 || len(task.LastError) != entity.MaxTaskError {
			t.Errorf("task is %+v", task)
		}
		stop()
		w.Close()
	})
}

func TestFullDiskDoesNotRepeatExternalWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		id := w.put(someApp, "sends", entity.Normal)
		freed := time.Now().Add(time.Minute)
		w.delivery = func() delivery {
			if time.Now().Before(freed) {
				return diskFull
			}
			return responseDelivered
		}
		var sent atomic.Int64
		_, stop := w.run(nil, Kind{Name: "sends", Run: func(context.Context, *Job) (Step, error) {
			sent.Add(1)
			return Step{Finish: true}, nil
		}})
		waittest.Pass(2 * time.Minute)
		if _, exists := w.task(appPartition, id); exists || sent.Load() != 1 {
			t.Errorf("handler ran %d times, want 1; task still exists: %t", sent.Load(), exists)
		}
		stop()
		w.Close()
	})
}

func TestFailedProposalsDelayOnlyTheirApplication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		defer w.Close()
		stuck := w.put(someApp+1, "throttled", entity.Normal)
		w.throttled = someApp + 1
		var attempts atomic.Int64
		_, stop := w.run(pollRarely, countingKind(20), Kind{Name: "throttled", Run: func(context.Context, *Job) (Step, error) {
			attempts.Add(1)
			return Step{Finish: true}, nil
		}})
		defer stop()
		waittest.Pass(time.Minute)
		id := w.put(someApp, "count", entity.Normal)
		synctest.Wait()
		w.checkStepsAppliedOnce([]entity.ID{id}, 20)
		if n := attempts.Load(); n < 5 || n > 20 {
			t.Errorf("throttled task ran %d times, want 5 to 20", n)
		}
		w.mu.Lock()
		w.throttled = 0
		w.mu.Unlock()
		waittest.Pass(20 * time.Second)
		if _, exists := w.task(appPartition, stuck); exists {
			t.Error("task was not retried after its backoff")
		}
	})
}

// TestRejectedEffectIsAFailure verifies that a step whose effect is rejected counts as a failure,
// and is not mistaken for a conflict with another runner's step.
func TestRejectedEffectIsAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		id := w.put(someApp, "refused", entity.Normal)
		steps := []Step{
			{Effect: command.DeleteEntity{Collection: "items", Target: command.Target{ID: entity.NewID()}}},
			{Effect: command.TermStart{}},
			{Body: make([]byte, entity.MaxTaskBody+1)},
		}
		n := 0
		_, stop := w.run(nil, Kind{Name: "refused", MaxAttempts: len(steps), Run: func(context.Context, *Job) (Step, error) {
			n++
			return steps[n-1], nil
		}})
		waittest.Pass(time.Minute)
		if task, _ := w.task(appPartition, id); task.State != entity.TaskDead || task.Step != 0 || task.Attempts != 3 {
			t.Errorf("task is %+v", task)
		}
		stop()
		w.Close()
	})
}

// TestLeadershipLossCancelsStep verifies that losing leadership immediately cancels the context of
// a running step and does not record a failure.
func TestLeadershipLossCancelsStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		id := w.put(someApp, "long", entity.Normal)
		var started, finished atomic.Int64
		_, stop := w.run(nil, Kind{Name: "long", Run: func(ctx context.Context, _ *Job) (Step, error) {
			started.Add(1)
			<-ctx.Done()
			finished.Add(1)
			return Step{}, ctx.Err()
		}})
		synctest.Wait()
		w.setLedPartitions()
		synctest.Wait()
		if started.Load() != 1 || finished.Load() != 1 {
			t.Errorf("%d steps started and %d finished", started.Load(), finished.Load())
		}
		waittest.Pass(time.Second)
		w.setLedPartitions(appPartition)
		synctest.Wait()
		if started.Load() != 2 {
			t.Errorf("%d steps started", started.Load())
		}
		if task, _ := w.task(appPartition, id); task.Revision != 0 {
			t.Errorf("task is %+v", task)
		}
		// A step that times out counts as a failure.
		waittest.Pass(31 * time.Second)
		if task, _ := w.task(appPartition, id); task.Attempts != 1 || !strings.Contains(task.LastError, "deadline") {
			t.Errorf("task is %+v", task)
		}
		waittest.Pass(5 * time.Second)
		// Canceling a task cancels its running step.
		before := finished.Load()
		w.do(appPartition, someApp, command.CancelTask{ID: id})
		synctest.Wait()
		if finished.Load() != before+1 {
			t.Error("step of a canceled task is still running")
		}
		stop()
		w.Close()
	})
}

// TestNoTaskStarves verifies that applications with a single task, including a task of the lowest
// priority, are served while two other applications have hundreds of tasks.
func TestNoTaskStarves(t *testing.T) {
	w := newFakeHost(t, appPartition)
	defer w.Close()
	var mu sync.Mutex
	var order []entity.AppID
	for range 300 {
		w.put(16, "turn", entity.Normal)
		w.put(22, "turn", entity.Normal)
	}
	for app := entity.AppID(17); app < 20; app++ {
		w.put(app, "turn", entity.Normal)
	}
	w.put(20, "turn", entity.Idle)
	w.put(21, "turn", entity.Urgent)
	_, stop := w.run(func(c *Config) { c.Workers, c.PerApp = 1, 1 }, Kind{Name: "turn", Run: func(_ context.Context, job *Job) (Step, error) {
		mu.Lock()
		defer mu.Unlock()
		order = append(order, job.Task.App)
		return Step{Finish: true}, nil
	}})
	waittest.Until(t, "all tasks have run", func() bool { return len(w.tasks(appPartition, entity.TaskReady)) == 0 })
	stop()
	for app, latest := range map[entity.AppID]int{21: 1, 17: 8, 18: 8, 19: 8, 20: 9} {
		if at := slices.Index(order, app); at < 0 || at >= latest {
			t.Errorf("application %d ran at position %d, want among the first %d", app, at, latest)
		}
	}
}

// TestConcurrencyLimits verifies that concurrent steps never exceed the worker limit or the
// per-application limit, and that steps of the same task never overlap.
func TestConcurrencyLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		defer w.Close()
		var mu sync.Mutex
		apps, tasks, all, limit := map[entity.AppID]int{}, map[entity.ID]int{}, 0, 0
		for i := range 60 {
			w.put(entity.AppID(16+i%3), "bound", entity.Priority(1+i%2))
		}
		_, stop := w.run(func(c *Config) { c.Workers, c.PerApp = 5, 2 }, Kind{Name: "bound", Run: func(_ context.Context, job *Job) (Step, error) {
			note := func(by int) {
				mu.Lock()
				defer mu.Unlock()
				all, apps[job.Task.App], tasks[job.Task.ID] = all+by, apps[job.Task.App]+by, tasks[job.Task.ID]+by
				limit = max(limit, all)
				if all > 5 || apps[job.Task.App] > 2 || tasks[job.Task.ID] > 1 {
					t.Errorf("%d steps, %d of application %d, %d of one task", all, apps[job.Task.App], job.Task.App, tasks[job.Task.ID])
				}
			}
			note(1)
			time.Sleep(time.Millisecond)
			note(-1)
			s := job.Keep()
			s.Done++
			s.Finish = s.Done == 3
			return s, nil
		}})
		waittest.Until(t, "all are done", func() bool { return len(w.tasks(appPartition, entity.TaskReady)) == 0 })
		stop()
		if limit < 4 {
			t.Errorf("at most %d steps ran at a time", limit)
		}
	})
}

// TestOrganizationsShareWorkers verifies that one organization cannot occupy all workers, even if
// it has long-running steps in many applications and in two partitions.
func TestOrganizationsShareWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition, entity.System)
		defer w.Close()
		greedy, modest := entity.NewID(), entity.NewID()
		const late = entity.AppID(50)
		w.owners = map[entity.AppID]entity.ID{late: modest}
		for app := entity.AppID(16); app < 36; app++ {
			w.owners[app] = greedy
			w.put(app, "stuck", entity.Urgent)
		}
		var started atomic.Int32
		end := make(chan struct{})
		_, stop := w.run(func(c *Config) { c.Workers, c.PerApp = 8, 4 },
			Kind{Name: "stuck", Run: func(_ context.Context, job *Job) (Step, error) {
				started.Add(1)
				<-end
				return Step{Finish: true}, nil
			}}, countingKind(1))
		waittest.Until(t, "a half of the workers is busy", func() bool { return started.Load() == 4 })
		for range 10 {
			id := w.put(late, "count", entity.Idle)
			waittest.Until(t, "the other organization's task is done", func() bool { _, ok := w.task(appPartition, id); return !ok })
		}
		if n := started.Load(); n != 4 {
			t.Errorf("%d steps of one organization are running concurrently, want 4 of 8", n)
		}
		close(end)
		waittest.Until(t, "all are done", func() bool { return len(w.tasks(appPartition, entity.TaskReady)) == 0 })
		stop()
	})
}

// TestReleasedWorkers verifies that steps that have released their workers do not block other tasks
// of any application, and that steps of the same task still do not overlap.
func TestReleasedWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		defer w.Close()
		const waiting = 20
		for range waiting {
			w.put(someApp, "patient", entity.Urgent)
		}
		var started atomic.Int32
		end := make(chan struct{})
		r, stop := w.run(func(c *Config) { c.Workers, c.PerApp = 1, 1 },
			Kind{Name: "patient", Run: func(_ context.Context, job *Job) (Step, error) {
				started.Add(1)
				job.Release()
				<-end
				return Step{Finish: true}, nil
			}}, countingKind(3))
		id := w.put(someApp, "count", entity.Idle)
		waittest.Until(t, "the other task is done", func() bool { _, ok := w.task(appPartition, id); return !ok })
		waittest.Until(t, "all wait", func() bool { return started.Load() == waiting })
		close(end)
		waittest.Until(t, "all are done", func() bool { return len(w.tasks(appPartition, entity.TaskReady)) == 0 })
		stop()
		if n := started.Load(); n != waiting || r.freeWorkers != 1 || len(r.workersByOrg) > 0 {
			t.Errorf("%d steps, want %d; %d workers are free, want 1; owned: %v", n, waiting, r.freeWorkers, r.workersByOrg)
		}
	})
}

// TestUnknownKindsWait verifies that a task without a registered handler stays in the queue and
// does not delay other tasks.
func TestUnknownKindsWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		defer w.Close()
		for range 20 {
			w.put(someApp, "of-the-future", entity.Urgent)
		}
		id := w.put(someApp, "count", entity.Idle)
		r, stop := w.run(nil, countingKind(1))
		waittest.Until(t, "the task with a registered handler is done", func() bool { _, ok := w.task(appPartition, id); return !ok })
		if stats := r.Stats(); len(stats) != 2 || stats[1].Kind != "of-the-future" || stats[1].Queued != 20 {
			t.Errorf("stats: %+v", stats)
		}
		stop()
	})
}

func TestConfigIsChecked(t *testing.T) {
	for name, change := range map[string]func(*Config){
		"no workers": func(c *Config) { c.Workers = 0 }, "no log": func(*Config) {},
		"zero backoff": func(c *Config) { c.Backoff = 0 },
	} {
		cfg := DefaultConfig()
		if name != "no log" {
			cfg.Log = slog.New(slog.DiscardHandler)
		}
		change(&cfg)
		if _, err := New(cfg, &fakeHost{}); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
	for name, kinds := range map[string][]Kind{
		"no handler": {{Name: "x"}}, "twice": {PurgeApplication(nil), PurgeApplication(nil)}, "name": {{Name: "X", Run: purge}},
	} {
		cfg := DefaultConfig()
		cfg.Log = slog.New(slog.DiscardHandler)
		r, err := New(cfg, &fakeHost{})
		if err != nil {
			t.Fatal(err)
		}
		if r.Handle(kinds) == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

// TestNewTasksDoNotWaitBehindBacklog gives one application thousands of multi-step tasks. It
// verifies that a later task in another application or partition waits only for the steps that are
// already running.
func TestNewTasksDoNotWaitBehindBacklog(t *testing.T) {
	w := newFakeHost(t, appPartition, entity.System)
	defer w.Close()
	const workers, perApp = 6, 4
	var mu sync.Mutex
	var order []string     // steps in the order in which they started
	var gate chan struct{} // if not nil, running steps block until the channel is closed
	for range 3000 {
		w.put(16, "long", entity.Normal)
	}
	steps := func(name string, finish bool) Handler {
		return func(_ context.Context, job *Job) (Step, error) {
			mu.Lock()
			order = append(order, name)
			wait := gate
			mu.Unlock()
			if wait != nil {
				<-wait
			}
			s := job.Keep()
			s.Finish = finish
			return s, nil
		}
	}
	_, stop := w.run(func(c *Config) { c.Workers, c.PerApp = workers, perApp },
		Kind{Name: "long", Run: steps("long", false)}, Kind{Name: "late", Run: steps("late", true)}, Kind{Name: "elsewhere", Run: steps("elsewhere", true)})
	waittest.Until(t, "the queue is worked on", func() bool {
		mu.Lock()
		defer mu.Unlock()
		return len(order) > 200
	})
	mu.Lock()
	gate = make(chan struct{})
	before := len(order)
	mu.Unlock()
	w.put(17, "late", entity.Normal)
	w.do(entity.System, entity.Management, command.PutTask{Task: command.NewTask{ID: entity.NewID(), Kind: "elsewhere", Priority: entity.Normal}})
	// The two new tasks must start even though the steps of the first application are blocked.
	waittest.Until(t, "both new tasks have started", func() bool {
		mu.Lock()
		defer mu.Unlock()
		return slices.Contains(order, "late") && slices.Contains(order, "elsewhere")
	})
	close(gate)
	stop()
	for _, name := range []string{"late", "elsewhere"} {
		if at := slices.Index(order, name) - before; at > perApp+1 {
			t.Errorf("%s waited for %d steps, want %d at most", name, at, perApp+1)
		}
	}
}

func TestLowMemoryLimitsSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		defer w.Close()
		for range 4 {
			w.put(someApp, "slow", entity.Normal)
		}
		var started atomic.Int32
		var low atomic.Bool
		low.Store(true)
		_, stop := w.run(func(c *Config) { c.LowMemory, c.Poll = low.Load, time.Second },
			Kind{Name: "slow", Run: func(ctx context.Context, _ *Job) (Step, error) {
				started.Add(1)
				<-ctx.Done()
				return Step{}, ctx.Err()
			}})
		defer stop()
		for _, want := range []int32{lowMemoryWorkers, 4} {
			if waittest.Pass(3 * time.Second); started.Load() != want {
				t.Errorf("%d steps have started, want %d", started.Load(), want)
			}
			low.Store(false)
		}
	})
}

func TestStepsChargeTheirOrganization(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		defer w.Close()
		w.owners = map[entity.AppID]entity.ID{someApp: {1}}
		w.put(someApp, "large", entity.Normal)
		resources := fairshare.NewResources(1<<20, nil)
		var charged atomic.Int64
		_, stop := w.run(func(c *Config) { c.Resources = resources },
			Kind{Name: "large", Run: func(ctx context.Context, _ *Job) (Step, error) {
				err := fairshare.BudgetOf(ctx).Charge(ctx, 100)
				charged.Store(resources.Memory.UsedBy(fairshare.Client{}.In(uint32(someApp)).For(entity.ID{1})))
				return Step{Finish: true}, err
			}})
		defer stop()
		waittest.Pass(time.Second)
		if used := resources.Memory.Used(); charged.Load() != 100 || used != 0 {
			t.Errorf("got %d bytes during the step and %d afterward, want 100 and 0", charged.Load(), used)
		}
	})
}
