package raftfsm

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const importApp = entity.AppID(16)

// try applies an operation to the test application and returns its outcome.
func (f *fixture) try(op command.Op) command.Outcome {
	f.t.Helper()
	return f.apply(command.Command{App: importApp, Time: int64(1000 + f.index), Op: op})[0]
}

// TestTasksOfAnApplicationAreBounded verifies that the task limit survives a restart and is
// enforced separately for each application.
func TestTasksOfAnApplicationAreBounded(t *testing.T) {
	f := newFixture(t, 3, 4)
	put := func(app entity.AppID, n int) *fault.Error {
		return f.apply(command.Command{App: app, Op: command.PutTask{Task: command.NewTask{ID: idOf(int(app)*100_000 + n), Kind: "x", Priority: entity.Priority(n % 5)}}})[0].Fault
	}
	for n := range entity.MaxTasks {
		if f := put(16, n); f != nil {
			t.Fatal(f)
		}
	}
	for range 2 {
		if got := put(16, entity.MaxTasks); got == nil || got.Code != fault.TooManyRequests {
			t.Errorf("over the limit: got %v, want TooManyRequests", got)
		}
		if got := put(16, 0); got != nil {
			t.Errorf("existing task was rejected at the limit: %v", got)
		}
		f.machine = f.open(3, 4)
	}
	if got := put(17, 0); got != nil {
		t.Errorf("another application's task was rejected: %v", got)
	}
	f.try(command.CancelTask{ID: idOf(1_600_007)})
	if got := put(16, entity.MaxTasks); got != nil {
		t.Errorf("after a task was canceled: %v", got)
	}
	if got := put(16, entity.MaxTasks+1); got == nil {
		t.Error("the next task was not rejected")
	}
	f.try(command.ImportEntities{Rules: command.Rules{Collection: "things", Type: "thing"}, Items: []command.ImportItem{
		{NewEntity: command.NewEntity{ID: idOf(1), JSON: []byte(`{}`)}}}})
	owner := command.Ref{Collection: "things", Target: command.Target{ID: idOf(1)}}
	if out := f.try(command.ImportData{Owner: owner, Blob: idOf(2), Size: 2, Chunk: 1, Bytes: []byte("a")}); len(out.Errors) != 1 || out.Errors[0].Code != fault.TooManyRequests {
		t.Errorf("multi-chunk file at the task limit: got %+v, want TooManyRequests", out)
	}
	if out := f.try(command.ImportData{Owner: owner, Blob: idOf(2), Size: 1, Chunk: 1, Bytes: []byte("a")}); out.Handled != 1 {
		t.Errorf("single-chunk file at the task limit was not imported: %+v", out)
	}
}

// TestTasksAreCountedAsStored verifies that the cached task count stays correct when a task step
// removes its own task. A running replica must enforce the task limit in the same way as a
// restarted replica, which counts the stored tasks.
func TestTasksAreCountedAsStored(t *testing.T) {
	t.Run("last step", func(t *testing.T) { countAfterStep(t, 14, true, 1) })
	// Since protocol 14, the task does not count toward the limit even while it exists.
	t.Run("intermediate step", func(t *testing.T) { countAfterStep(t, 14, false, 1) })
	t.Run("last step in protocol 13", func(t *testing.T) { countAfterStep(t, 13, true, 1) })
	t.Run("intermediate step in protocol 13", func(t *testing.T) { countAfterStep(t, 13, false, 0) })
}

func countAfterStep(t *testing.T, protocol uint32, finish bool, capacity int) {
	f := newFixture(t, 3, 4)
	f.protocol = protocol
	put := func(n int) *fault.Error {
		return f.try(command.PutTask{Task: command.NewTask{ID: idOf(n), Kind: "x", Priority: entity.Idle}}).Fault
	}
	blob := idOf(100_000)
	f.try(command.BeginBlob{Blob: blob, Chunk: 1})
	for n := 1; n < entity.MaxTasks; n++ {
		if got := put(n); got != nil {
			t.Fatal(got)
		}
	}
	if out := f.try(command.StepTask{ID: entity.DropBlobTask(importApp, blob), Effect: command.DropBlob{Blob: blob}, Finish: finish}); out.Fault != nil {
		t.Fatal(out.Fault)
	}
	for n := range 2 {
		if rejected := put(entity.MaxTasks + n); (rejected == nil) != (n < capacity) {
			t.Errorf("with capacity for %d tasks, task %d returned: %v", capacity, n+1, rejected)
		}
	}
}

// TestImportedEntities applies random imports, some of them repeatedly. Each entity must be
// imported exactly once, the partition must remain consistent, and all replicas must agree.
func TestImportedEntities(t *testing.T) {
	for seed := range testscale.Pick[uint64](4, 20) {
		rng := rand.New(rand.NewPCG(seed, 3))
		f, other := newFixture(t, 3, 4), newFixture(t, 3, 4)
		rules := []command.Rules{{Collection: "items", Type: "item", Unique: []string{"name"}}, {Collection: "roles", Type: "role", Unique: []string{"name"}, Required: []string{"name"}}}
		job := idOf(999)
		f.try(command.PutJob{Job: entity.Job{ID: job, Kind: entity.JobImport, State: entity.JobStarted, Files: 1}, Files: []entity.JobFile{{State: entity.JobCreated}}})
		other.try(command.PutJob{Job: entity.Job{ID: job, Kind: entity.JobImport, State: entity.JobStarted, Files: 1}, Files: []entity.JobFile{{State: entity.JobCreated}}})
		sum := entity.JobFile{State: entity.JobCreated}
		var batches [][]command.Command
		for n := range 30 {
			note := command.JobNote{Job: job, Position: uint64(n), Lines: uint64(n)}
			var op command.Op
			items := 1 + rng.IntN(6)
			if rng.IntN(3) > 0 {
				o := command.ImportEntities{Rules: rules[rng.IntN(2)], Replace: rng.IntN(2) == 0, Adopt: rng.IntN(2) == 0, Note: note}
				for range items {
					item := command.ImportItem{NewEntity: command.NewEntity{
						ID: idOf(1 + rng.IntN(20)), Created: int64(rng.IntN(100)), Modified: int64(rng.IntN(100)),
						JSON: fmt.Appendf(nil, `{"name":"n%d","x":%d}`, rng.IntN(12), rng.IntN(3)),
					}}
					if o.Rules.Collection == "roles" {
						item.Permissions = []string{"get:/a", "put:/b", "post:/c"}[rng.IntN(3):]
					}
					o.Items = append(o.Items, item)
				}
				op = o
			} else {
				o := command.ImportEdges{Note: note}
				for range items {
					ref := func() command.Ref {
						return command.Ref{Collection: rules[rng.IntN(2)].Collection, Any: rng.IntN(2) == 0, Target: command.Target{ID: idOf(1 + rng.IntN(20))}}
					}
					o.Edges = append(o.Edges, command.ImportEdge{Source: ref(), Target: ref(), Verb: "likes"})
				}
				op = o
			}
			cmd := command.Command{Request: requestOf(n + 1), App: importApp, Time: 1000, Op: op}
			out := f.apply(cmd)[0]
			if out.Fault != nil {
				t.Fatal(out.Fault)
			}
			switch o := op.(type) {
			case command.ImportEntities:
				sum.Imported += uint64(out.Handled)
				sum.Existing += uint64(len(o.Items) - out.Handled - len(out.Errors))
			case command.ImportEdges:
				sum.Linked += uint64(out.Handled)
			}
			sum.Failed += uint64(len(out.Errors))
			if again := f.apply(cmd)[0]; again.Handled != out.Handled || len(again.Errors) != len(out.Errors) {
				t.Errorf("seed %d: a retry has outcome %+v, not %+v", seed, again, out)
			}
			batches = append(batches, []command.Command{cmd})
		}
		for _, cmds := range batches {
			other.apply(cmds...)
			other.apply(cmds...)
		}
		if f.digest() != other.digest() {
			t.Errorf("seed %d: replicas differ", seed)
		}
		v := f.state.View(3)
		got, ok, err := tables.JobFiles.In(importApp).Of(job).Get(v, 0)
		errs, err2 := tables.Values(v, tables.JobErrors.In(importApp).Of(tables.JobFile{Job: job, Number: 0}))
		_ = v.Close()
		sum.Position, sum.Lines = 29, 29
		if err != nil || err2 != nil || !ok || got != sum || uint64(len(errs)) != sum.Failed {
			t.Errorf("seed %d: job statistics are %+v with %d errors, want %+v", seed, got, len(errs), sum)
		}
		f.mustVerify()
	}
}

// TestJobsAreBoundedAndDropped verifies the limit on the number of jobs, and that only finished
// jobs can be dropped.
func TestJobsAreBoundedAndDropped(t *testing.T) {
	f := newFixture(t, 3, 4)
	job := func(n int, state entity.JobState) *fault.Error {
		return f.try(command.PutJob{Job: entity.Job{ID: idOf(n), Kind: entity.JobImport, State: state, Files: 1}, Files: []entity.JobFile{{State: state}}}).Fault
	}
	for n := range entity.MaxJobs {
		state := entity.JobStarted
		if n%2 == 0 {
			state = entity.JobFinished
		}
		if f := job(n+1, state); f != nil {
			t.Fatal(f)
		}
	}
	if got := job(5000, entity.JobCreated); got == nil || got.Code != fault.TooManyRequests {
		t.Errorf("over the limit: got %v, want TooManyRequests", got)
	}
	f.try(command.DropJobs{Jobs: []entity.ID{idOf(1), idOf(2), idOf(1), idOf(7777)}})
	if got := job(5000, entity.JobCreated); got != nil {
		t.Errorf("after one was dropped: %v", got)
	}
	v := f.state.View(3)
	list, err := storage.Jobs(v, importApp)
	_, second, err2 := tables.Jobs.In(importApp).Get(v, idOf(2))
	_ = v.Close()
	if err != nil || err2 != nil || len(list) != entity.MaxJobs || !second {
		t.Errorf("got %d jobs, second job exists = %v; errors: %v, %v", len(list), second, err, err2)
	}
	f.mustVerify()
}

func TestJobStateIsDerivedFromItsFiles(t *testing.T) {
	f := newFixture(t, 3, 4)
	id := idOf(1)
	f.try(command.PutJob{Job: entity.Job{ID: id, Kind: entity.JobExport, State: entity.JobCreated, Files: 2, Target: "b"},
		Files: []entity.JobFile{{State: entity.JobCreated, Name: "x"}, {Number: 1, State: entity.JobCreated, Name: "y"}}})
	for _, tc := range []struct {
		number uint32
		state  entity.JobState
		want   entity.JobState
	}{{0, entity.JobStarted, entity.JobStarted}, {1, entity.JobFailed, entity.JobStarted}, {0, entity.JobFinished, entity.JobFailed}} {
		f.try(command.PutJob{Job: entity.Job{ID: id, Kind: entity.JobExport, State: entity.JobStarted}, Files: []entity.JobFile{{Number: tc.number, State: tc.state}}, DeriveState: true})
		v := f.state.View(3)
		got, _, err := tables.Jobs.In(importApp).Get(v, id)
		_ = v.Close()
		if err != nil || got.State != tc.want || got.Target != "b" || got.Files != 2 {
			t.Errorf("file %d %s: %+v, %v", tc.number, tc.state, got, err)
		}
	}
	f.try(command.PutJob{Job: entity.Job{ID: idOf(2), Kind: entity.JobExport, State: entity.JobStarted}, DeriveState: true})
	f.mustVerify()
}

// TestJobIsCreatedOnce verifies that reusing an expired idempotency key does not create the job
// again. The job ID is derived from the key, so the two jobs would collide.
func TestJobIsCreatedOnce(t *testing.T) {
	f := newFixture(t, 3, 64)
	order := command.PutJob{Job: entity.Job{ID: idOf(1), Kind: entity.JobImport, State: entity.JobCreated}, Task: &command.NewTask{ID: idOf(1), Kind: entity.TaskImport}}
	f.do(order, "")
	f.do(command.CancelTask{ID: idOf(1)}, "")
	f.do(order, fault.KeyReused)
}
