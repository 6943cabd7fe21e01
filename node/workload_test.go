package node_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/tasks"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	retryDelay = 50 * time.Millisecond
	stepDelay  = 500 * time.Millisecond // time between two steps of the background task
)

// workload reads and writes one register per partition through all nodes, and records the history.
// It also runs a background task that creates one entity per step.
type workload struct {
	*cluster
	apps        []entity.AppID // indexed by partition
	processes   []atomic.Pointer[process]
	thinkTime   time.Duration // maximum time between two operations of a client
	stopClients atomic.Bool
	running     sync.WaitGroup
	lastStep    atomic.Uint64 // step at which the task finishes; 0 until it is chosen

	// clock orders calls and returns. The simulated clock cannot, because computation takes no
	// time.
	clock   atomic.Int64
	mu      sync.Mutex
	history [][]porcupine.Operation // indexed by partition
}

// process is one run of a node, from its start to its crash.
type process struct {
	*node.Node
	ctx    context.Context // canceled by kill
	cancel context.CancelFunc
	mu     sync.Mutex // keeps calls from starting after kill
	calls  sync.WaitGroup
}

func (p *process) kill() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cancel()
}

// call runs a request, and reports whether it succeeded before the process was killed.
func (p *process) call(request func(*process) error) bool {
	p.mu.Lock()
	if p.ctx.Err() != nil {
		p.mu.Unlock()
		return false
	}
	p.calls.Add(1)
	p.mu.Unlock()
	defer p.calls.Done()
	return request(p) == nil && p.ctx.Err() == nil
}

// register is the state of the only entity of a collection. Its revision therefore counts the
// writes that have been applied.
type register struct {
	value    string
	revision entity.Seq
}

var (
	registers  = command.Rules{Collection: "registers", Type: "register"}
	registerID = entity.ID{15: 1}
	taskID     = entity.ID{15: 2}
)

// registerModel specifies a register. The input of an operation is the written value, or nil for a
// read. Its output is the resulting register, or nil for a write that has not returned yet.
var registerModel = porcupine.Model{
	Init: func() any { return register{} },
	Step: func(state, input, output any) (bool, any) {
		if value, isWrite := input.(string); isWrite {
			state = register{value, state.(register).revision + 1}
		}
		return output == nil || output == state, state
	},
}

// startWorkload starts the nodes of c, the task and the clients.
func startWorkload(c *cluster, thinkTime time.Duration) *workload {
	w := &workload{cluster: c, thinkTime: thinkTime, apps: []entity.AppID{entity.Management}, processes: make([]atomic.Pointer[process], len(c.nodes))}
	c.t.Cleanup(w.running.Wait)
	c.kinds = append(c.kinds, tasks.Kind{Name: "count", Run: w.step})
	w.startStopped()
	for p := range entity.Partition(c.nodes[0].Cluster().Partitions) {
		w.apps = append(w.apps, newAppIn(c.t, c.nodes[0], fmt.Sprint("org", p), p+1))
	}
	w.history = make([][]porcupine.Operation, len(w.apps))
	put := command.PutTask{Task: command.NewTask{ID: taskID, Kind: "count", Priority: entity.Normal}}
	if out, err := c.nodes[0].Propose(c.t.Context(), w.apps[1], command.Command{Op: put}); err != nil || out.Fault != nil {
		c.t.Fatalf("create task: %v %v", err, out.Fault)
	}
	w.awaitRedundancy()
	anyNode := func() int { return rand.N(len(w.processes)) }
	for i := range c.nodes {
		w.startClient(func(p entity.Partition) { w.read(i, p) })
		w.startClient(func(p entity.Partition) {
			w.write(c.t.Context(), anyNode, p)
			w.read(anyNode(), p)
		})
	}
	return w
}

// startStopped starts the nodes that are not running, and lets clients use them before they have
// caught up.
func (w *workload) startStopped() { w.startNodes(rand.Perm(len(w.nodes))...) }

func (w *workload) startNodes(which ...int) {
	var starting sync.WaitGroup
	for _, i := range which {
		if w.nodes[i] != nil {
			continue
		}
		starting.Go(func() {
			if err := w.launch(i, w.config(i, len(w.nodes))); err != nil {
				if !errors.Is(err, node.ErrRemoved) {
					w.t.Errorf("start node %d: %v", i+1, err)
				}
				return
			}
			p := &process{Node: w.nodes[i]}
			p.ctx, p.cancel = context.WithCancel(w.t.Context())
			w.processes[i].Store(p)
		})
	}
	if starting.Wait(); w.t.Failed() {
		w.t.FailNow()
	}
}

// awaitRedundancy waits until every partition tolerates the loss of a node.
func (w *workload) awaitRedundancy() {
	for p := range entity.Partition(len(w.apps)) {
		waittest.Until(w.t, fmt.Sprintf("partition %d tolerates a failure", p), func() bool { return w.failureTolerance(0, p) > 0 })
	}
	for i, n := range w.nodes {
		w.healthy(i)
		waittest.Until(w.t, fmt.Sprintf("node %d has no failed link", i+1), func() bool { return len(n.Report().Unreachable) == 0 })
	}
}

func (w *workload) startClient(operation func(entity.Partition)) {
	w.running.Go(func() {
		for !w.stopClients.Load() && w.t.Context().Err() == nil {
			operation(entity.Partition(rand.N(len(w.apps))))
			time.Sleep(rand.N(w.thinkTime))
		}
	})
}

func (c *cluster) reaches(from, to int) bool {
	return !c.network.Drops(c.machines[from].ip, c.machines[to].ip, clusterPort)
}

// route returns the process that serves a request to node i. It forwards as the API server does.
func (w *workload) route(i int, p entity.Partition) *process {
	var targets []string
	w.processes[i].Load().call(func(n *process) error {
		targets = n.ForwardTargets(n.CheckLocal(w.apps[p]))
		return nil
	})
	for _, id := range targets {
		for j := range w.processes {
			other := w.processes[j].Load()
			if string(other.ID()) != id {
				continue
			}
			if !w.reaches(i, j) {
				time.Sleep(time.Second) // The connection attempt times out.
			} else if other.call(func(n *process) error { return errors.Join(n.CheckForwarded(), n.CheckLocal(w.apps[p])) }) {
				return other
			}
		}
	}
	return w.processes[i].Load()
}

// write sends one request to the nodes that pick returns, until it succeeds or ctx is canceled. It
// sometimes ignores a success, as if the response had been lost.
func (w *workload) write(ctx context.Context, pick func() int, p entity.Partition) {
	call := w.clock.Add(1)
	value := fmt.Sprintf(`{"value":%d}`, call)
	cmd := command.Command{Request: command.RequestID(entity.NewID()), Op: command.UpdateEntity{
		Rules: registers, Target: command.Target{ID: registerID}, Patch: []byte(value), Create: &command.NewEntity{ID: registerID, JSON: []byte(value)},
	}}
	w.mu.Lock()
	at := len(w.history[p])
	w.history[p] = append(w.history[p], porcupine.Operation{Input: value, Call: call, Return: math.MaxInt64})
	w.mu.Unlock()
	for repeat := rand.N(4) == 0; ctx.Err() == nil; {
		var out command.Outcome
		ok := w.route(pick(), p).call(func(n *process) (err error) {
			if cmd.FirstPartition == 0 && p != entity.System {
				if cmd.FirstPartition, err = n.PartitionOf(n.ctx, w.apps[p]); err != nil {
					return err
				}
			}
			out, err = n.ProposeUnpublished(n.ctx, w.apps[p], cmd)
			return err
		})
		switch {
		case !ok:
			time.Sleep(retryDelay)
		case out.Fault != nil:
			w.t.Errorf("write %s in partition %d: %v", value, p, out.Fault)
			return
		case repeat:
			repeat = false
		default:
			w.mu.Lock()
			w.history[p][at].Return = w.clock.Add(1)
			w.history[p][at].Output = register{value, out.Entities[0].Rev}
			w.mu.Unlock()
			return
		}
	}
}

// read reads the register of partition p through node i, and reports whether it succeeded.
func (w *workload) read(i int, p entity.Partition) bool {
	call := w.clock.Add(1)
	var e entity.Entity
	ok := w.route(i, p).call(func(n *process) error {
		view, err := n.View(n.ctx, w.apps[p])
		if err != nil {
			return err
		}
		collection, found, err := storage.ReadCollectionID(view, w.apps[p], registers.Collection)
		if found {
			e, _, err = storage.ReadEntityByID(view, w.apps[p], collection, registerID)
		}
		return errors.Join(err, view.Close())
	})
	if ok {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.history[p] = append(w.history[p], porcupine.Operation{Call: call, Output: register{string(e.JSON), e.Rev}, Return: w.clock.Add(1)})
	}
	return ok
}

// probe returns when node i has served a write and a read in partition p, or ctx is canceled.
func (w *workload) probe(ctx context.Context, i int, p entity.Partition) {
	w.write(ctx, func() int { return i }, p)
	for ctx.Err() == nil && !w.read(i, p) {
		time.Sleep(retryDelay)
	}
}

// probeBriefly is like probe, but starts another probe every second, so that one request that waits
// for its timeout does not hide the recovery. Unfinished probes continue in the background.
func (w *workload) probeBriefly(ctx context.Context, i int, p entity.Partition) {
	ctx, succeeded := context.WithCancel(ctx)
	defer succeeded()
	for ctx.Err() == nil {
		w.running.Go(func() {
			if w.read(i, p) {
				w.write(w.t.Context(), func() int { return i }, p)
				succeeded()
			}
		})
		backoff.Sleep(ctx, time.Second)
	}
}

func (w *workload) step(_ context.Context, job *tasks.Job) (tasks.Step, error) {
	if due := time.UnixMilli(job.Task.NotBefore); time.Now().Before(due) {
		w.t.Errorf("a step ran %v early", time.Until(due))
	}
	done := job.Task.Done + 1
	return tasks.Step{Effect: create(entity.NewID().String()).Op, Done: done, Finish: done == w.lastStep.Load(), NotBefore: job.Now.Add(stepDelay)}, nil
}

// checkHistory fails the test unless the history of every register is linearizable.
func (w *workload) checkHistory() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for p, history := range w.history {
		if !slices.ContainsFunc(history, func(op porcupine.Operation) bool { return op.Output == nil }) {
			if err := checkByRevision(history); err != nil {
				w.t.Errorf("the history of partition %d is not linearizable: %v", p, err)
			}
			continue
		}
		if porcupine.CheckOperations(registerModel, history) {
			continue
		}
		_, info := porcupine.CheckOperationsVerbose(registerModel, history, 0)
		valid := 0
		for _, order := range info.PartialLinearizations()[0] {
			valid = max(valid, len(order))
		}
		sorted := slices.SortedFunc(slices.Values(history), func(a, b porcupine.Operation) int { return cmp.Compare(a.Return, b.Return) })
		var excerpt strings.Builder
		for _, op := range sorted[max(0, valid-10):min(len(sorted), valid+10)] {
			fmt.Fprintf(&excerpt, "call %d, return %d, write %t: %+v\n", op.Call, op.Return, op.Input != nil, op.Output)
		}
		w.t.Errorf("the history of partition %d is not linearizable near these operations:\n%s", p, &excerpt)
	}
}

// checkByRevision checks a history without unfinished writes. The revisions determine its order, so
// it needs no search, which takes exponential time if an outage has delayed many operations.
func checkByRevision(history []porcupine.Operation) error {
	position := func(op porcupine.Operation) entity.Seq {
		if op.Input != nil {
			return 2 * op.Output.(register).revision
		}
		return 2*op.Output.(register).revision + 1
	}
	state, lastCall := registerModel.Init(), int64(0)
	for _, op := range slices.SortedFunc(slices.Values(history), func(a, b porcupine.Operation) int {
		return cmp.Or(cmp.Compare(position(a), position(b)), cmp.Compare(a.Call, b.Call))
	}) {
		ok, next := registerModel.Step(state, op.Input, op.Output)
		if !ok || op.Return < lastCall {
			return fmt.Errorf("operation %+v cannot follow state %+v and call %d", op, state, lastCall)
		}
		state, lastCall = next, max(lastCall, op.Call)
	}
	return nil
}

// finish stops the clients and the task, and checks their results and the replicas.
func (w *workload) finish() {
	home, err := w.nodes[0].PartitionOf(w.t.Context(), w.apps[1])
	if err != nil {
		w.t.Fatal(err)
	}
	host := w.nodes[w.leaderOf(home)]
	w.stopClients.Store(true)
	w.lastStep.Store(count(w.t, host, w.apps[1]) + 3)
	w.running.Wait()
	waittest.Until(w.t, "the task has finished", func() bool {
		view, err := host.View(w.t.Context(), w.apps[1])
		if err != nil {
			return false
		}
		_, found, err := tables.Tasks.Get(view, taskID)
		return errors.Join(err, view.Close()) == nil && !found
	})
	if got := count(w.t, host, w.apps[1]); got != w.lastStep.Load() {
		w.t.Errorf("the task created %d entities in %d steps", got, w.lastStep.Load())
	}
	for p := range entity.Partition(len(w.apps)) {
		w.probe(w.t.Context(), 0, p)
		w.verifyReplicas(0, p)
	}
	w.checkHistory()
}
