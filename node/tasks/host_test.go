package tasks

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/leaktest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/node/nodetest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

func TestMain(m *testing.M) {
	testscale.ReduceGC()
	leaktest.Exit(m.Run())
}

const (
	appPartition = entity.Partition(3)
	someApp      = entity.AppID(16)
)

// fakeHost is a Host with the system partition and one application partition, each backed by a real
// state machine and log. Every runner that uses the host believes that its node is the leader.
type fakeHost struct {
	*nodetest.Machines
	t       *testing.T
	mu      sync.Mutex
	runners []*Runner
	led     []entity.Partition
	owners  map[entity.AppID]entity.ID // owning organization of each application; may be empty
	// delivery chooses the fault to inject for each proposal. If it is nil, every command is
	// applied and its outcome is returned.
	delivery  func() delivery
	late      []delayedCommand
	throttled entity.AppID // if not zero, the application whose proposals all fail
}

// delivery specifies how a proposal and its response are delivered.
type delivery int

const (
	responseDelivered delivery = iota
	responseLost
	delayed  // The proposal fails, but the command is applied after later commands.
	diskFull // The proposal is rejected for lack of disk space.
)

type delayedCommand struct {
	p     entity.Partition
	after int // number of log entries by which the command is delayed
	cmd   command.Command
}

func newFakeHost(t *testing.T, led ...entity.Partition) *fakeHost {
	w := &fakeHost{t: t, led: led}
	w.Machines = nodetest.StartMachines(t, nodetest.MachinesConfig{
		Partitions: []entity.Partition{entity.System, appPartition},
		// Use a tiny deduplication window, because the runner's guarantees must not depend on
		// deduplication.
		DedupEntries: 4,
		Tasked:       w.wakeRunners, MemtableBytes: 1 << 20,
	})
	return w
}

func (w *fakeHost) wakeRunners(p entity.Partition) {
	for _, r := range w.runners {
		r.Wake(p)
	}
}

// setLedPartitions sets the partitions that the host reports as led by this node.
func (w *fakeHost) setLedPartitions(led ...entity.Partition) {
	w.mu.Lock()
	w.led = led
	w.mu.Unlock()
	w.wakeRunners(entity.System)
}

func (w *fakeHost) LedPartitions() []entity.Partition {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.led
}

func (w *fakeHost) View(p entity.Partition) (*storage.View, error) { return w.Machines.View(p), nil }

func (w *fakeHost) ProposeIn(ctx context.Context, p entity.Partition, cmd command.Command) (command.Outcome, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if ctx.Err() != nil {
		return command.Outcome{}, fault.New(fault.Timeout, "too late")
	}
	if w.throttled != 0 && cmd.App == w.throttled {
		return command.Outcome{}, fault.New(fault.Overloaded, "write was throttled")
	}
	become := responseDelivered
	if w.delivery != nil {
		become = w.delivery()
	}
	if become == diskFull {
		return command.Outcome{}, fault.New(fault.DiskFull, "disk is full")
	}
	unknown := fault.New(fault.Timeout, "the outcome is not known")
	if become == delayed {
		w.late = append(w.late, delayedCommand{p: p, after: w.Entries(p) + 12, cmd: cmd})
		return command.Outcome{}, unknown
	}
	for len(w.late) > 0 && w.Entries(w.late[0].p) >= w.late[0].after {
		w.Apply(w.late[0].p, w.late[0].cmd)
		w.late = w.late[1:]
	}
	out := w.Apply(p, cmd)
	if become == responseLost {
		return command.Outcome{}, unknown
	}
	return out, nil
}

func (w *fakeHost) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	cmd.App = app
	if app <= entity.Management {
		return w.ProposeIn(ctx, entity.System, cmd)
	}
	return w.ProposeIn(ctx, appPartition, cmd)
}

func (w *fakeHost) Organization(app entity.AppID) entity.ID { return w.owners[app] }

// do applies op and fails the test if it is rejected.
func (w *fakeHost) do(p entity.Partition, app entity.AppID, op command.Op) command.Outcome {
	w.t.Helper()
	out, err := w.ProposeIn(context.Background(), p, command.Command{App: app, Op: op})
	if err != nil || out.Fault != nil {
		w.t.Fatalf("%T: %v %v", op, err, out.Fault)
	}
	return out
}

// put creates a task that is due immediately.
func (w *fakeHost) put(app entity.AppID, kind string, priority entity.Priority) entity.ID {
	w.t.Helper()
	id := entity.NewID()
	w.do(appPartition, app, command.PutTask{Task: command.NewTask{ID: id, Kind: kind, Priority: priority}})
	return id
}

func (w *fakeHost) task(p entity.Partition, id entity.ID) (entity.Task, bool) {
	w.t.Helper()
	v := w.Machines.View(p)
	task, ok, err := tables.Tasks.Get(v, id)
	if err := errors.Join(err, v.Close()); err != nil {
		w.t.Fatal(err)
	}
	return task, ok
}

func (w *fakeHost) tasks(p entity.Partition, state entity.TaskState) []entity.Task {
	w.t.Helper()
	v := w.Machines.View(p)
	list, _, err := storage.Tasks(v, state, 10_000)
	if err := errors.Join(err, v.Close()); err != nil {
		w.t.Fatal(err)
	}
	return list
}

// pollRarely lengthens a runner's poll interval, for tests that simulate hours of time. With the
// default interval, such a test spends nearly all of its CPU time polling an empty queue.
func pollRarely(cfg *Config) { cfg.Poll = 10 * time.Minute }

// run starts a runner, which runs until stop is called.
func (w *fakeHost) run(change func(*Config), kinds ...Kind) (r *Runner, stop func()) {
	w.t.Helper()
	cfg := DefaultConfig()
	cfg.Log = slog.New(slog.DiscardHandler)
	if change != nil {
		change(&cfg)
	}
	r, err := New(cfg, w)
	if err == nil {
		err = r.Handle(kinds)
	}
	if err != nil {
		w.t.Fatal(err)
	}
	w.mu.Lock()
	w.runners = append(w.runners, r)
	w.mu.Unlock()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { defer close(done); r.Run(ctx) }()
	return r, func() { cancel(); <-done }
}

// countingKind returns a task kind whose steps each create an entity that identifies the step, so
// that repeated and skipped steps can be detected.
func countingKind(steps uint64) Kind {
	return Kind{Name: "count", Run: func(_ context.Context, job *Job) (Step, error) {
		s := job.Keep()
		s.Done++
		s.Total = steps
		s.Finish = s.Done == steps
		s.Effect = command.CreateEntities{Rules: command.Rules{Collection: "counts", Type: "count"}, Items: []command.NewEntity{{
			ID: entity.NewID(), JSON: fmt.Appendf(nil, `{"task":%q,"step":%d}`, job.Task.ID, job.Task.Step),
		}}}
		return s, nil
	}}
}

// slowCountingKind is like countingKind, but each step takes a millisecond, so that a test with a
// simulated clock can interrupt the task.
func slowCountingKind(steps uint64) Kind {
	kind := countingKind(steps)
	return Kind{Name: kind.Name, Run: func(ctx context.Context, job *Job) (Step, error) {
		time.Sleep(time.Millisecond)
		return kind.Run(ctx, job)
	}}
}

// stepCounts returns the number of times that each step of each task was applied.
func (w *fakeHost) stepCounts() map[string]int {
	w.t.Helper()
	v := w.Machines.View(appPartition)
	defer v.Close()
	c, ok, err := storage.ReadCollection(v, someApp, "counts")
	if err != nil {
		w.t.Fatal(err)
	}
	seen := map[string]int{}
	if !ok {
		return seen
	}
	it, err := v.Scan(keys.EntityRange(appPartition, someApp, c.ID.FirstStorage()))
	if err != nil {
		w.t.Fatal(err)
	}
	defer it.Close()
	for ok := it.First(); ok; ok = it.Next() {
		e, err := entity.DecodeRecord(it.Value())
		if err != nil {
			w.t.Fatal(err)
		}
		seen[string(e.JSON)]++
	}
	return seen
}

// checkStepsAppliedOnce fails the test unless every step of every given task was applied exactly
// once.
func (w *fakeHost) checkStepsAppliedOnce(ids []entity.ID, steps int) {
	w.t.Helper()
	seen := w.stepCounts()
	for _, id := range ids {
		for step := range steps {
			what := fmt.Sprintf(`{"task":%q,"step":%d}`, id, step)
			if seen[what] != 1 {
				w.t.Errorf("%s happened %d times", what, seen[what])
			}
			delete(seen, what)
		}
	}
	if len(seen) > 0 {
		w.t.Errorf("unexpected extra entries: %v", seen)
	}
}
