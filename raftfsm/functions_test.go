package raftfsm

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/goldentest"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/functions"
	"github.com/trellisdb/trellis/raftfsm/readset"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

func valueOrPanic[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func deployOf(functions ...entity.Function) command.Deploy {
	d := command.Deploy{Code: []byte("code"), Manifest: entity.Manifest{Functions: functions}, FirstDue: make([]int64, len(functions))}
	for i := range functions {
		if functions[i].Cron != "" {
			d.FirstDue[i] = 1 << 40
		}
	}
	return d
}

var itemsTrigger = entity.Function{Name: "changed", Kind: entity.FunctionAfter, Collection: "items"}

// functionsFixture records its log, so that another replica can apply it in different batches.
type functionsFixture struct {
	*fixture
	log []*raft.Log
}

func (f *functionsFixture) do(op command.Op) command.Outcome {
	return f.send(command.Command{Op: op})
}

// send is like do for a command with further fields.
func (f *functionsFixture) send(cmd command.Command) command.Outcome {
	cmd.Time, cmd.App = int64(1000+f.index), 16
	f.log = append(f.log, entryOf(f.index+1, cmd))
	return f.apply(cmd)[0]
}

func (f *functionsFixture) checkReplica() {
	other := &fixture{t: f.t, state: newState(f.t)}
	if f.countsUsage {
		other.enableUsage(3)
	}
	other.machine = other.open(3, 0)
	for entries := range slices.Chunk(f.log, 37) {
		other.open(3, 0).ApplyBatch(entries)
	}
	if other.digest() != f.digest() {
		f.t.Errorf("a replica that restarts and batches the log has a different digest; halted: %v", other.halted)
	}
}

// observe performs a random read, chosen by seed, and returns its result and its read set.
func (f *functionsFixture) observe(engine *query.Engine, seed uint64) (seen string, reads []command.Read) {
	v := f.state.View(3)
	defer v.Close()
	rng := rand.New(rand.NewPCG(seed, 0))
	c, _, _ := storage.ReadCollection(v, 16, "items")
	name := fmt.Sprint("n", rng.IntN(12))
	e, found, _ := storage.ReadEntityByAlias(v, 16, c.ID, "name", name)
	if kind := rng.IntN(4); kind < 2 {
		target := command.Target{Aliases: []command.Alias{{Property: "name", Value: name}}}
		if !found {
			return "", []command.Read{readset.Get("items", target, nil)}
		}
		seen, reads = fmt.Sprint(e.ID, e.Rev), []command.Read{readset.Get("items", target, &e)}
		if kind == 0 {
			return seen, reads
		}
		end := entity.End{Collection: c.ID, Seq: e.Seq}
		reads = append(reads, valueOrPanic(readset.Connected(v, 16, "items", end, keys.Outbound, "likes")))
		verb, _, _ := storage.VerbID(v, 16, "likes")
		for _, far := range valueOrPanic(storage.Edges(v, 16, end, keys.Outbound, verb)) {
			if e, ok, _ := storage.ReadEntity(v, 16, far.Collection, far.Seq); ok {
				seen, reads = seen+fmt.Sprint(e.ID, e.Rev), append(reads, readset.Listed("items", &e))
			}
		}
		return seen, reads
	}
	conditions := []string{"a = 1", "a > 2", "b <= 1", "a != 1", "b in (1, 'milk')", "a is null", "not b = 2", "a = 'mi*'", "b = 'MILK'", "b contains 'milk'"}
	text := conditions[rng.IntN(10)] + []string{" and ", " or "}[rng.IntN(2)] + conditions[rng.IntN(10)] + []string{"", " order by a", " order by modified desc"}[rng.IntN(3)]
	q := valueOrPanic(ql.Parse(text))
	kind := []command.ReadKind{command.ReadQuery, command.ReadMatches}[rng.IntN(2)]
	if c.ID != 0 && !c.Dropped {
		request := query.Request{App: 16, From: query.Collection{ID: c.ID, Name: "items", Type: "item"}, For: query.Unrestricted, Query: q, Limit: 1 + rng.IntN(4)}
		if kind == command.ReadMatches {
			request.Offset, request.Total = 1, true
		}
		page, err := engine.Run(context.Background(), v, &request)
		if err != nil {
			return err.Error(), nil
		}
		for _, row := range page.Rows {
			if seen += fmt.Sprint(row.Entity.ID, row.Entity.Rev); kind == command.ReadQuery {
				reads = append(reads, readset.Listed("items", &row.Entity))
			}
		}
		if request.Total && *page.Total > 0 {
			seen += fmt.Sprint(" of ", *page.Total)
		}
	}
	return seen, append(reads, valueOrPanic(readset.Query(v, 16, kind, "items", q.Where)))
}

// queryReads returns the reads of a query on items that has returned nothing.
func queryReads(v *storage.View, text string) []command.Read {
	return []command.Read{valueOrPanic(readset.Query(v, 16, command.ReadQuery, "items", valueOrPanic(ql.Parse(text)).Where))}
}

func (f *functionsFixture) randomWrite(rng *rand.Rand) command.Op {
	value := func() string { return []string{"1", "2", "3", "4", `"Milk"`, `[1,"milk"]`, "true"}[rng.IntN(7)] }
	n := 1 + rng.IntN(12)
	item := newItem(n, fmt.Sprintf(`{"name":"n%d","a":%s,"b":%s}`, rng.IntN(12), value(), value()))
	ref := func() command.Ref {
		return command.Ref{Collection: "items", Target: command.Target{ID: idOf(1 + rng.IntN(12))}}
	}
	seqs := []entity.Seq{entity.Seq(1 + rng.IntN(40)), entity.Seq(41 + rng.IntN(40))}
	switch k := rng.IntN(40); {
	case k < 10:
		return item
	case k < 13:
		return command.DeleteEntity{Collection: "items", Target: ref().Target}
	case k < 20:
		return command.Connect{Source: ref(), Verb: "likes", Target: ref()}
	case k < 22:
		return command.Disconnect{Source: ref(), Verb: "likes", Targets: []command.Ref{ref()}}
	case k < 24:
		return command.ImportEntities{Rules: items, Replace: true, Items: []command.ImportItem{{NewEntity: item.Items[0]}}}
	case k == 24:
		return command.ClearStep{Collection: "items", Seqs: seqs}
	case k == 25:
		return command.PutSettings{Collection: "items", Task: idOf(1000 + int(f.index)), Fields: []*command.Fields{{All: true}, {List: []string{"a"}}}[rng.IntN(2)]}
	case k < 29:
		return command.ReindexStep{Collection: "items", Seqs: seqs}
	case k == 29:
		return command.CutChanges{Collection: "items", Before: f.index + 1}
	case k == 32 && rng.IntN(3) == 0:
		return command.Configure{Drop: []string{"items"}}
	case k == 33:
		return command.FinishDrop{Collection: "items"}
	case k == 34:
		declared := entity.Model{Defaults: `{"a":1}`, Search: []string{"b"}}
		return command.Configure{Collections: []command.CollectionChange{{
			Settings: command.PutSettings{Collection: "items", Task: idOf(1000 + int(f.index))}, Changed: command.AllModelFields, Model: declared,
		}}}
	case k < 32:
		return command.KeepChanges{Collection: "items", Until: 1 << 50}
	}
	return command.UpdateEntity{Rules: items, Target: ref().Target, Patch: fmt.Appendf(nil, `{"a":%s,"b":%s}`, value(), value())}
}

// TestCommitValidation verifies that a Commit passes only if repeating its reads gives the same
// results. It also verifies that omitting any kind of read would let a stale result pass.
func TestCommitValidation(t *testing.T) {
	engine := query.New(query.DefaultConfig())
	passed, needed := 0, map[command.ReadKind]int{}
	for seed := range uint64(8) {
		rng := rand.New(rand.NewPCG(seed, 1))
		f := &functionsFixture{fixture: newFixture(t, 3, 0)}
		f.do(deployOf())
		for range 80 {
			first, index := rng.Uint64(), f.index
			var results [8]string
			var reads [8][]command.Read
			for i := range reads {
				results[i], reads[i] = f.observe(engine, first+uint64(i))
			}
			for range 1 + rng.IntN(3) {
				f.do(f.randomWrite(rng))
			}
			for i := range reads {
				valid := func(reads []command.Read) bool {
					return f.do(command.Commit{Deployment: 1, Index: index, Reads: reads}).Fault == nil
				}
				now, again := f.observe(engine, first+uint64(i))
				switch {
				case reads[i] == nil || again == nil: // The query was rejected.
				case valid(reads[i]):
					if passed++; now != results[i] {
						t.Fatalf("seed %d, index %d: stale reads passed: %+v", seed, index, reads[i])
					}
				case now != results[i]:
					for kind := command.ReadEntity; kind <= command.ReadMatches; kind++ {
						if valid(slices.DeleteFunc(slices.Clone(reads[i]), func(r command.Read) bool { return r.Kind == kind })) {
							needed[kind]++
						}
					}
				}
			}
		}
		f.mustVerify()
		f.checkReplica()
	}
	if t.Logf("passed %d, needed %v", passed, needed); passed < 1000 || len(needed) != 4 {
		t.Error("the test does not exercise every kind of read")
	}
}

func TestCommitRecordsResultsButNotConflicts(t *testing.T) {
	f := &functionsFixture{fixture: newFixture(t, 3, 0)}
	f.do(deployOf())
	commit := func(deployment uint64, result string) command.Outcome {
		return f.send(command.Command{Idempotent: &command.Idempotent{Key: requestOf(1)}, Validated: &command.Validated{},
			Op: command.Commit{Deployment: deployment, Result: command.FunctionResult{JSON: []byte(result)}}})
	}
	if out := commit(7, "0"); out.Conflict == nil || out.Conflict.Cause != command.ConflictDeployment {
		t.Fatalf("commit of other code: %+v", out)
	}
	commit(1, "1")
	f.do(command.Deploy{})
	largest := deployOf()
	largest.Code, largest.SourceMap = make([]byte, entity.MaxCode), make([]byte, entity.MaxSourceMap)
	if out := f.do(largest); out.Handled != 3 {
		t.Fatalf("largest deployment: %+v", out)
	}
	if out := commit(3, "2"); out.Function == nil || string(out.Function.JSON) != "1" {
		t.Errorf("retry: %+v", out)
	}
	f.mustVerify()
}

func TestCommitValidationIsBounded(t *testing.T) {
	f := &functionsFixture{fixture: newFixture(t, 3, 0)}
	f.do(deployOf())
	f.do(newItem(1, `{"name":"n"}`))
	f.do(command.KeepChanges{Collection: "items", Until: 1 << 50})
	v, index := f.state.View(3), f.index
	reads := queryReads(v, "a = 1")
	v.Close()
	f.do(changeItem("n", `{"a":[`+strings.Repeat("0,", 20_000)+`0]}`))
	out := f.do(command.Commit{Deployment: 1, Index: index, Reads: slices.Repeat(reads, command.MaxQueries)})
	if out.Conflict == nil || out.Conflict.Cause != command.ConflictBudget || out.Work > command.DefaultBudget+work.Millisecond {
		t.Errorf("outcome %+v, conflict %+v", out, out.Conflict)
	}
}

func TestFullQueueDoesNotBlockRecovery(t *testing.T) {
	f := &functionsFixture{fixture: newFixture(t, 3, 0)}
	f.do(creationIn(users, 1, `{"username":"ann","email":"ann@example.org","activated":true}`))
	f.do(addressOfUser(idOf(1), "ann@example.org"))
	f.do(deployOf(entity.Function{Name: "changed", Kind: entity.FunctionAfter, Collection: users}))
	b := f.state.NewBatch(3)
	tables.CallQueue.In(16).Put(b, entity.CallQueue{Calls: entity.MaxCalls})
	if err := b.Commit(); err != nil {
		t.Fatal(err)
	}
	b.Close()
	f.machine = f.open(3, 0)
	if out := f.do(recoveryOfUser(idOf(1), "ann@example.org")); out.Fault != nil {
		t.Fatal(out.Fault)
	}
	if q, _, err := tables.CallQueue.In(16).Get(f.machine.tx.Unmetered); err != nil || q.Failed != 1 {
		t.Errorf("queue is %+v (%v), want the trigger as a failed call", q, err)
	}
	wantFault(t, f.do(creationIn(users, 2, `{}`)), fault.TooManyRequests, functions.ErrQueueFull.Fault.Message)
}

func TestFullQueueRejectsBeforeWriting(t *testing.T) {
	f := &functionsFixture{fixture: newFixture(t, 3, 0)}
	f.do(deployOf(itemsTrigger))
	b := f.state.NewBatch(3)
	tables.CallQueue.In(16).Put(b, entity.CallQueue{Calls: entity.MaxCalls*3/4 + 1})
	if err := b.Commit(); err != nil {
		t.Fatal(err)
	}
	b.Close()
	f.machine = f.open(3, 0)
	wantFault(t, f.do(newItem(1, `{}`)), fault.TooManyRequests, functions.ErrQueueFull.Fault.Message)
	if out := f.do(command.ImportEntities{Rules: items, Items: []command.ImportItem{{NewEntity: newItem(1, `{}`).Items[0]}}}); out.Handled != 1 {
		t.Errorf("import: %+v", out)
	}
	if out := f.do(command.QueueCalls{Calls: []command.NewCall{{ID: idOf(1)}}, Background: true}); out.Fault != nil {
		t.Errorf("queued calls cannot use the last quarter: %v", out.Fault)
	}
}

func TestTriggersStopAtMaximumDepth(t *testing.T) {
	f := &functionsFixture{fixture: newFixture(t, 3, 0)}
	f.do(deployOf(itemsTrigger))
	f.do(newItem(1, `{"name":"n"}`))
	for range entity.MaxTriggerDepth {
		call := f.calls()[0]
		if out := f.do(command.Commit{Deployment: 1, Ops: []command.Op{changeItem("n", `{"a":1}`)}, Completes: &command.CallRef{ID: call.ID}}); out.Fault != nil {
			t.Fatal(out.Fault)
		}
	}
	if calls := f.calls(); len(calls) != 1 || calls[0].State != entity.CallFailed || !bytes.Contains(calls[0].Former, []byte(`"a":1`)) {
		t.Fatalf("calls: %+v", calls)
	}
	for range 3 {
		f.do(command.Commit{Deployment: 1, Cause: entity.Cause{Depth: 8}, Ops: slices.Repeat([]command.Op{changeItem("n", `{"a":2}`)}, 400)})
	}
	if n := len(f.calls()); n != entity.MaxFailedCalls {
		t.Errorf("%d failed calls are kept", n)
	}
	f.mustVerify()
}

func (f *functionsFixture) calls() (calls []entity.Call) {
	v := f.state.View(3)
	defer v.Close()
	for state := entity.CallWaiting; state <= entity.CallFailed; state++ {
		list, _, _ := storage.Calls(v, 16, state, entity.CallPosition{}, 5000)
		for _, at := range list {
			call, _, _ := tables.Calls.In(16).Get(v, at.ID)
			calls = append(calls, call)
		}
	}
	return calls
}

// TestCallQueueModel predicts the number of calls after each random step. Verification checks the
// totals and that every schedule has exactly one queued call.
func TestCallQueueModel(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	f := &functionsFixture{fixture: newFixture(t, 3, 0)}
	deploy := func() {
		d := deployOf(itemsTrigger, entity.Function{Name: "tick", Kind: entity.FunctionMutation, Cron: fmt.Sprint(rng.IntN(2), " * * * *")})
		if d.FirstDue[1] += int64(f.index); f.do(d).Fault != nil {
			t.Fatal("deployment was rejected")
		}
	}
	deploy()
	want := 1
	for step := 1; step < 300; step++ {
		calls := f.calls()
		if len(calls) != want {
			t.Fatalf("step %d: %d calls, want %d", step, len(calls), want)
		}
		call := calls[rng.IntN(len(calls))]
		ref := command.CallRef{ID: call.ID, Revision: call.Revision, NextCron: 1<<40 + int64(f.index)}
		switch rng.IntN(9) {
		case 0:
			deploy()
		case 1:
			f.do(newItem(step, `{}`))
			want++
		case 2:
			f.do(command.Batch{Ops: []command.Op{newItem(step, `{}`), newItem(step, `{}`)}})
		case 3:
			f.do(command.QueueCalls{Calls: []command.NewCall{{ID: idOf(step), Function: "tick"}}})
			want++
		case 4:
			f.do(command.SetSecret{Name: fmt.Sprint("S", step), Sealed: []byte("sealed")})
		default:
			op := command.ChangeCall{Call: ref, Change: command.CallChange(1 + rng.IntN(6)), Due: int64(step)}
			if f.do(op).Fault != nil {
				break
			}
			if f.do(command.Commit{Completes: &ref}).Conflict.Cause != command.ConflictCall {
				t.Fatalf("step %d: an outdated attempt was not detected", step)
			}
			removes := op.Change == command.FinishCall || op.Change == command.DeleteCall
			if removes {
				want--
			}
			if call.Cron != "" && call.State != entity.CallFailed && (removes || op.Change == command.FailCall) {
				want++
			}
		}
		f.mustVerify()
	}
	f.checkReplica()
	f.wantProblem("queue entry does not match call", func(b *storage.Batch) {
		tables.Calls.In(16).Delete(b, f.calls()[0].ID)
	})
}

// TestFunctionPricesArePinned is like TestPricesArePinned for the commands of functions, and for
// exact increments.
func TestFunctionPricesArePinned(t *testing.T) {
	f := &functionsFixture{fixture: newFixture(t, 3, 0)}
	var text strings.Builder
	pin := func(op command.Op) {
		out := f.do(op)
		if out.Fault != nil {
			t.Fatalf("%T: %v", op, out.Fault)
		}
		fmt.Fprintf(&text, "kind %d: %d\n", (&command.Command{Op: op}).Kind(), out.Work)
	}
	pin(deployOf(itemsTrigger, entity.Function{Name: "tick", Kind: entity.FunctionAction, Cron: "* * * * *"}))
	pin(newItem(1, `{"name":"n"}`))
	pin(command.KeepChanges{Collection: "items", Until: 1 << 50})
	v, index := f.state.View(3), f.index
	reads := append(queryReads(v, "a = 1"), valueOrPanic(readset.Settings(v, 16, "items")))
	v.Close()
	pin(command.When{Exact: true, Add: []command.Addend{{Property: "a", Amount: "0.1"}}, Op: changeItem("n", `{}`)})
	pin(command.QueueCalls{Calls: []command.NewCall{{ID: idOf(1), Function: "tick"}}})
	pin(command.ChangeCall{Call: command.CallRef{ID: idOf(1)}, Change: command.BackOffCall})
	pin(command.Commit{Deployment: 1, Index: index, Reads: reads, Completes: &command.CallRef{ID: idOf(1), Revision: 1}})
	pin(command.SetSecret{Name: "KEY", Sealed: []byte("sealed")})
	goldentest.Compare(t, "functionprices.golden", text.String())
}

// BenchmarkCommitAgainstBatch applies an expensive batch, and a Commit with the same operations
// that also uses its whole validation budget and the maximum number of reads.
func BenchmarkCommitAgainstBatch(b *testing.B) {
	for _, name := range []string{"batch", "commit"} {
		b.Run(name, func(b *testing.B) {
			for range b.N {
				b.StopTimer()
				f := &functionsFixture{fixture: newFixture(b, 3, 0)}
				f.do(deployOf())
				small := f.do(newItem(1, `{"name":"small"}`)).Entities[0]
				body := `"a":[` + strings.Repeat("0,", 10_000) + `0]}`
				f.do(command.KeepChanges{Collection: "items", Until: 1 << 50})
				v, index := f.state.View(3), f.index
				reads := slices.Repeat(queryReads(v, "a = 1"), command.MaxQueries)
				v.Close()
				reads = append(reads, slices.Repeat([]command.Read{readset.Listed("items", &small)}, command.MaxReads-len(reads))...)
				f.do(newItem(2, `{"name":"large",`+body))
				ops := slices.Repeat([]command.Op{changeItem("large", `{"b":1}`)}, command.MaxBatch)
				var op command.Op = command.Batch{Ops: ops}
				if name == "commit" {
					op = command.Commit{Deployment: 1, Index: index, Reads: reads, Ops: ops}
				}
				b.StartTimer()
				b.ReportMetric(float64(f.do(op).Work), "units")
			}
		})
	}
}

func TestCascadeQueuesTriggersAndInvalidatesReads(t *testing.T) {
	for _, onDelete := range []entity.Reference{{OnDelete: entity.Cascade}, {OnDelete: entity.Clear}} {
		f := &functionsFixture{fixture: newFixture(t, 3, 0)}
		onDelete.Property, onDelete.Collection = "parent", "items"
		f.do(command.Configure{Collections: []command.CollectionChange{{
			Settings: command.PutSettings{Collection: "items", Task: idOf(99)}, Changed: command.AllModelFields, Model: entity.Model{References: []entity.Reference{onDelete}},
		}}})
		f.do(newItem(1, `{}`))
		child := f.do(newItem(2, fmt.Sprintf(`{"parent":"%s"}`, idOf(1)))).Entities[0]
		f.do(command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(1)}})
		f.do(deployOf(itemsTrigger))
		c, index := f.peek("items"), f.index
		f.do(command.Cascade{Parts: []command.CascadePart{{Collection: c.ID, Deleted: idOf(1), Referrer: c.Settings.Referrers[0], Seqs: []entity.Seq{child.Seq}}}})
		out := f.do(command.Commit{Deployment: 1, Index: index, Reads: []command.Read{readset.Listed("items", &child)}})
		if calls := f.calls(); len(calls) != 1 || out.Conflict == nil {
			t.Errorf("%+v: calls %+v, outcome %+v", onDelete, calls, out)
		}
		f.mustVerify()
	}
}

func TestCascadeKeepsTriggerDepth(t *testing.T) {
	f := &functionsFixture{fixture: newFixture(t, 3, 0)}
	f.do(command.Configure{Collections: []command.CollectionChange{{
		Settings: command.PutSettings{Collection: "items", Task: idOf(99)}, Changed: command.AllModelFields,
		Model: entity.Model{References: []entity.Reference{{Property: "parent", Collection: "items", OnDelete: entity.Cascade}}},
	}}})
	f.do(newItem(1, `{}`))
	var parts []command.CascadePart
	for i, parent := range []entity.ID{idOf(1), idOf(1), idOf(2)} {
		child, c := f.do(newItem(i+2, fmt.Sprintf(`{"parent":"%s"}`, parent))).Entities[0], f.peek("items")
		parts = append(parts, command.CascadePart{Collection: c.ID, Deleted: parent, Referrer: c.Settings.Referrers[0], Seqs: []entity.Seq{child.Seq}})
	}
	f.do(deployOf(itemsTrigger))
	deletion := command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(1)}}
	f.do(command.Commit{Deployment: 1, Cause: entity.Cause{Depth: entity.MaxTriggerDepth}, Ops: []command.Op{deletion}})
	f.do(command.Cascade{Parts: parts})
	failed := slices.DeleteFunc(f.calls(), func(c entity.Call) bool { return c.State != entity.CallFailed })
	if len(failed) != 4 {
		t.Errorf("%d triggers exceed the depth, want 4", len(failed))
	}
	f.mustVerify()
}

func TestCommitCreatesTeam(t *testing.T) {
	f := &functionsFixture{fixture: newFixture(t, 3, 0)}
	b := f.state.NewBatch(3)
	tables.AppModel.In(16).Put(b, entity.AppModel{Teams: entity.TeamSettings{Roles: []string{"admin", "member"}}})
	if err := b.Commit(); err != nil {
		t.Fatal(err)
	}
	b.Close()
	f.machine = f.open(3, 0)
	f.do(deployOf())
	f.do(command.CreateEntities{Rules: command.Rules{Collection: users}, Items: []command.NewEntity{{ID: idOf(1), JSON: []byte(`{}`)}}})
	create := func(admin entity.ID) command.Outcome {
		return f.do(command.Commit{Deployment: 1, Ops: []command.Op{
			command.CreateTeam{Rules: command.Rules{Collection: groups}, Team: command.NewEntity{ID: idOf(2), JSON: []byte(`{}`)}},
			command.SetTeamMember{Team: idOf(2), User: admin, Role: entity.TeamAdmin},
		}})
	}
	if out := create(idOf(9)); out.Fault == nil || out.Handled != 2 {
		t.Fatalf("unknown admin: %+v", out)
	}
	if out := create(idOf(1)); out.Fault != nil {
		t.Fatal(out.Fault)
	}
	v := f.state.View(3)
	defer v.Close()
	if role := valueOrPanic(storage.RoleIn(v, 16, idOf(1), idOf(2))); role != entity.TeamAdmin {
		t.Errorf("role %q, want admin", role)
	}
	f.mustVerify()
}

func TestSecretLimitsAndPurge(t *testing.T) {
	f := &functionsFixture{fixture: newFixture(t, 3, 0)}
	f.do(deployOf(itemsTrigger))
	f.do(newItem(1, `{}`))
	for i := range entity.MaxSecrets + 1 {
		if out := f.do(command.SetSecret{Name: fmt.Sprint("S", i), Sealed: []byte("a")}); (out.Fault != nil) != (i == entity.MaxSecrets) {
			t.Fatalf("secret %d: %v", i, out.Fault)
		}
	}
	wantFault(t, f.do(command.SetSecret{Name: "S0", Sealed: []byte("c"), Expect: []byte("b")}), fault.Conflict, "secret S0 was modified concurrently")
	f.do(command.PurgeApplication{})
	wantFault(t, f.do(deployOf()), fault.NotFound, "application has been deleted")
	f.mustVerify() // Verification reports any key that a purged application still has.
}

func TestWritePausesAreShortAndLeaveGaps(t *testing.T) {
	f := &functionsFixture{fixture: newFixture(t, 3, 0)}
	f.do(deployOf())
	stale := f.do(newItem(1, `{"name":"a"}`)).Entities[0]
	f.do(newItem(2, `{"name":"b"}`))
	write := changeItem("a", `{"n":1}`)
	f.do(write)
	conflicting := command.Commit{Deployment: 1, Reads: []command.Read{readset.Listed("items", &stale)}, PauseMillis: 1 << 62}
	for _, step := range []struct {
		name    string
		time    int64
		request byte
		op      command.Op
		paused  bool // whether a write must wait, or a commit owns the pause
	}{
		{"start", 10_000, 1, conflicting, true},
		{"write", 10_001, 0, write, true},
		{"unrelated write", 10_002, 0, changeItem("b", `{"n":1}`), false},
		{"other mutation", 10_003, 2, conflicting, false},
		{"owner conflicts again", 14_999, 1, conflicting, true},
		{"expired", 15_000, 0, write, false},
		{"slow clock", 11_000, 0, write, false},
		{"gap", 20_000, 1, conflicting, false},
		{"after the gap", 20_100, 2, conflicting, true},
		{"owner commits", 20_110, 2, command.Commit{Deployment: 1}, false},
		{"released", 20_111, 0, write, false},
		{"wrong clock", 1 << 40, 3, conflicting, true},
		{"correct clock", 20_200, 0, write, false},
	} {
		cmd := command.Command{App: 16, Time: step.time, Request: command.RequestID{step.request}, Op: step.op}
		f.log = append(f.log, entryOf(f.index+1, cmd))
		out := f.apply(cmd)[0]
		if paused := out.IsPaused() || out.Conflict != nil && out.Conflict.Cause == command.ConflictPaused; paused != step.paused {
			t.Errorf("%s: got %v, %v", step.name, out.Fault, out.Conflict)
		}
	}
	f.checkReplica()
}
