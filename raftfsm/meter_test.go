package raftfsm

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/goldentest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// withBudgets returns a copy of a log in which every command has the given budget.
func withBudgets(t *testing.T, log []*raft.Log, budget func() work.Units) []*raft.Log {
	log = slices.Clone(log)
	for i, entry := range log {
		if entry.Type != raft.LogCommand {
			continue
		}
		cmds, err := command.DecodeEntry(entry.Data)
		if err != nil {
			t.Fatal(err)
		}
		for k := range cmds {
			cmds[k].Budget = budget()
			cmds[k].Throttled = cmds[k].Budget%4 == 0
		}
		log[i] = entryOf(entry.Index, cmds...)
	}
	return log
}

// tinyBudget returns a random budget that is small enough for ordinary commands to exceed it at any
// stage of their execution.
func tinyBudget(rng *rand.Rand) work.Units {
	return command.MinBudget + work.Units(rng.Int64N(int64(command.MinBudget)<<rng.IntN(5)))
}

// randomCompound returns a random multi-step operation, which can exceed its budget after it has
// already written to the batch.
func randomCompound(rng *rand.Rand, now int64) command.Op {
	ids := []entity.ID{hotTarget(rng).ID, hotTarget(rng).ID, hotTarget(rng).ID}
	link := randomConnect(rng)
	event := command.CreateEvents{
		Create: command.CreateEntities{Rules: modelRules[2], Items: []command.NewEntity{{ID: idOf(5000 + rng.IntN(1<<30)), JSON: []byte(`{"n":1}`)}}},
		Deltas: []command.CounterDelta{{Time: now, Increments: []command.Increment{{Name: command.EntitiesCounter, Reset: true}}}},
	}
	first := []command.Op{
		randomBatch(rng, now), putHot(ids[0], now), event,
		command.UpdateEntities{Rules: modelRules[2], IDs: ids, Patch: fmt.Appendf(nil, `{"p%d":1}`, rng.IntN(9))},
		command.DeleteEntities{Collection: "plain", IDs: ids},
		command.Disconnect{Source: link.Source, Verb: link.Verb, Targets: []command.Ref{link.Target, link.Source}},
		randomSettings(rng, "plain", idOf(5000+rng.IntN(1<<30))),
	}[rng.IntN(7)]
	if rng.IntN(2) == 0 {
		return first
	}
	task := command.PutTask{Task: command.NewTask{ID: idOf(5000 + rng.IntN(1<<30)), Kind: "mail"}}
	return command.Together{First: first, Then: []command.Op{task, link, putHot(ids[1], now), command.DeleteEntities{Collection: "plain", IDs: ids[1:]}}}
}

// TestMeterIsDeterministic verifies that two replicas produce the same outcomes, including the work
// charged for each command. One replica has warm caches; the other restarts often and applies
// entries in batches.
func TestMeterIsDeterministic(t *testing.T) {
	var rejected, stopped, deferred int
	for seed := range uint64(max(4, *manyLogs/8)) {
		rng := rand.New(rand.NewPCG(seed, 27))
		log := randomLog(rng, 60, testWindow)
		for range 60 {
			index := log[len(log)-1].Index + 1
			log = append(log, entryOf(index, command.Command{App: 16, Time: int64(index) * 100, Op: randomCompound(rng, int64(index)*100)}))
		}
		log = withBudgets(t, log, func() work.Units { return tinyBudget(rng) })
		warm, cold := newReplica(t), newReplica(t)
		want, got := map[uint64][]command.Outcome{}, map[uint64][]command.Outcome{}
		warm.apply(log, rng, 1, want)
		for part := range slices.Chunk(log, 10+rng.IntN(20)) {
			cold.apply(part, rng, 16, got)
			cold.stop()
			cold.start()
		}
		if d := cmp.Diff(want, got); d != "" || warm.digest() != cold.digest() {
			t.Fatalf("seed %d: the replicas differ; outcomes (-warm +cold):\n%s", seed, d)
		}
		warm.clean()
		for _, outcomes := range want {
			for _, o := range outcomes {
				if o.Remaining > 0 {
					stopped++
				}
			}
		}
		usage := warm.machine.Usage()
		rejected, deferred = rejected+int(usage.Rejected), deferred+int(usage.Deferred)
		warm.stop()
		cold.stop()
	}
	if rejected == 0 || stopped == 0 || deferred == 0 {
		t.Errorf("%d commands were rejected, %d stopped early and %d were deferred; want some of each", rejected, stopped, deferred)
	}
}

// TestCommandOverBudgetChangesNothing verifies that a replica that rejects over-budget commands
// ends up in the same state as a replica that never receives them.
func TestCommandOverBudgetChangesNothing(t *testing.T) {
	all, accepted := newFixture(t, testPartition, 0), newFixture(t, testPartition, 0)
	rng := rand.New(rand.NewPCG(1, 27))
	commands := testscale.Pick[int64](300, 1500)
	for i := range commands {
		cmd := command.Command{App: 16, Time: 100 * i, Budget: tinyBudget(rng), Op: randomCompound(rng, 100*i)}
		// Precede cmd with another command in the same batch. Rolling back cmd must preserve that
		// command's uncommitted changes in the caches.
		first := command.Command{App: 16, Time: 100 * i, Op: putHot(hotTarget(rng).ID, 100*i)}
		all.index, accepted.index = all.index+2, accepted.index+2
		responses := all.machine.ApplyBatch([]*raft.Log{entryOf(all.index-1, first), entryOf(all.index, cmd)})
		if responses[1].([]command.Outcome)[0].Fault != nil {
			cmd.Op = command.TermStart{}
		}
		accepted.machine.ApplyBatch([]*raft.Log{entryOf(all.index-1, first), entryOf(all.index, cmd)})
		if i%50 == 49 && (all.digest() != accepted.digest() || !cmp.Equal(all.machine.tx.TaskCounts[16], accepted.machine.tx.TaskCounts[16])) {
			t.Fatalf("the replicas differ after %d commands", i+1)
		}
	}
	all.mustVerify()
	if all.machine.Usage().Rejected < uint64(commands/15) {
		t.Errorf("only %d commands exceeded their budget", all.machine.Usage().Rejected)
	}
}

// TestThrottlingOnlyPostponesCommands compares a normal replica with a replica that first attempts
// a throttled copy of every command. An attempt that is postponed must change nothing and must not
// record an outcome.
func TestThrottlingOnlyPostponesCommands(t *testing.T) {
	throttled, plain := newFixture(t, testPartition, 0), newFixture(t, testPartition, 0)
	rng := rand.New(rand.NewPCG(2, 27))
	completed := 0
	commands := testscale.Pick(300, 1500)
	for i := range commands {
		now := int64(100 * i)
		cmd := command.Command{Request: requestOf(i + 1), App: 16, Time: now, Budget: 4 * tinyBudget(rng), Op: randomCompound(rng, now)}
		attempt, idle := cmd, command.Command{App: 16, Time: now, Op: command.TermStart{}}
		attempt.Throttled = true
		if !throttled.apply(attempt)[0].Throttled {
			completed++
			// The throttled command took effect but may have processed fewer items than the
			// original. Apply the same throttled command to the other replica to keep the two
			// equal.
			plain.apply(attempt)
		} else {
			plain.apply(idle)
			if d := cmp.Diff(plain.apply(cmd), throttled.apply(cmd)); d != "" {
				t.Fatalf("command %d has another outcome after a postponed attempt (-plain +throttled):\n%s", i, d)
			}
		}
		if i%50 == 49 && throttled.digest() != plain.digest() {
			t.Fatalf("the replicas differ after %d commands", i+1)
		}
	}
	throttled.mustVerify()
	want := commands / 15
	if postponed := int(throttled.machine.Usage().Throttled); postponed < want || completed < want {
		t.Errorf("%d attempts were postponed and %d completed; want at least %d of each", postponed, completed, want)
	}
}

func TestThrottledCommandUsesATenthOfItsBudget(t *testing.T) {
	f, cmd := parseWorkload("create default members short-names zeros 1MB x1").prepare(t)
	encoded := command.AppendCommand(nil, &cmd)
	cmds, err := command.DecodeEntry(command.AppendEncoded(nil, [][]byte{command.Throttle(encoded)}))
	if err != nil {
		t.Fatal(err)
	}
	out := f.apply(cmds[0])[0]
	if !out.Throttled || out.Fault != nil || len(out.Errors) > 0 || out.Work > command.ThrottledWork(cmd.Budget) {
		t.Errorf("the throttled command has the outcome %+v", out)
	}
	if out := f.apply(cmd)[0]; len(out.Entities) != 1 {
		t.Errorf("the retry has the outcome %+v", out)
	}
}

// TestPricesArePinned fails if the work charged for a command changes. Replicas that run different
// releases must charge the same amount, so a change requires a new protocol version; see
// docs/contributing/releases.md.
func TestPricesArePinned(t *testing.T) {
	goldentest.Compare(t, "prices.golden", workloadPrices(t))
}

// workloadPrices lists the work that is charged for a sample of the workloads.
func workloadPrices(t *testing.T) string {
	var text strings.Builder
	for i := range len(basicOps) + len(workloadValues) {
		w := workload{byte(i % len(basicOps)), byte(i % len(basicSettings)), byte(i), byte(i / 2), byte(i), byte(1 + i%2), 1}
		if choose(workloadSettings, w[1]).name == "composites" && choose(workloadLayouts, w[2]).name == "cube" {
			w[6] = 0
		}
		t.Run("", func(t *testing.T) {
			f, cmd := w.prepare(t)
			fmt.Fprintf(&text, "%v: %d\n", w, f.apply(cmd)[0].Work)
		})
	}
	return text.String()
}

// TestRejectedWorkIsCharged verifies that merging a patch counts toward the work budget even if the
// result is rejected for changing a server-assigned property. In an earlier version, a command
// could merge such a patch into 1,000 entities at no charge.
func TestRejectedWorkIsCharged(t *testing.T) {
	f, cmd := parseWorkload("steal owner members short-names zeros 250kB x500").prepare(t)
	out := f.apply(cmd)[0]
	if out.Fault != nil || len(out.Entities) != 0 || out.Handled == 0 || out.Handled > 5 {
		t.Errorf("the command examined %d entities and changed %d (error: %v); want it to stop after a few", out.Handled, len(out.Entities), out.Fault)
	}
}

// TestCreateStopsByIndexEntries verifies that index entries count toward the work limit. Each
// entity in the test is small but has 16,000 index entries.
func TestCreateStopsByIndexEntries(t *testing.T) {
	f, cmd := parseWorkload("create composites cube short-names integers 10B x500").prepare(t)
	if out := f.apply(cmd)[0]; len(out.Entities) != 1 || out.Remaining != 499 {
		t.Errorf("created %d entities with %d remaining (error: %v); want 1 and 499", len(out.Entities), out.Remaining, out.Fault)
	}
}

func TestBatchesAreMeteredWithoutExceptions(t *testing.T) {
	t.Run("one operation", func(t *testing.T) {
		f, cmd := parseWorkload("batch-update default members short-names strings 30kB x1").prepare(t)
		cmd.Budget = work.Millisecond
		wantFault(t, f.apply(cmd)[0], fault.RequestTooLarge, txn.ErrOverBudget.Fault.Message)
	})
	t.Run("operations that await validation", func(t *testing.T) {
		f, cmd := parseWorkload("batch-update default members short-names strings 250kB x500").prepare(t)
		schema := "{}"
		f.run(command.PutSettings{Collection: "items", Schema: &schema})
		cmd.Budget = 20 * work.Millisecond
		if out := f.apply(cmd)[0]; out.Work > cmd.Budget+work.Millisecond || len(out.Unvalidated) == 0 {
			t.Errorf("used %d units and reported %d entities to validate", out.Work, len(out.Unvalidated))
		}
	})
}

func TestEntryDefersCommandsAfterItsSlice(t *testing.T) {
	f, heavy := parseWorkload("create default members short-names zeros 1MB x1").prepare(t)
	light := command.Command{Request: requestOf(1), App: 17, Op: newItem(1, `{}`)}
	before := f.machine.Usage()
	if out := f.applyEntry(heavy, light)[1]; !out.Deferred || len(out.Entities) != 0 {
		t.Fatalf("the command after an expensive one was not deferred: %+v", out)
	}
	if out := f.apply(light)[0]; out.Deferred || len(out.Entities) != 1 {
		t.Errorf("the deferred command did not run when it was proposed again: %+v", out)
	}
	if after := f.machine.Usage(); after.Deferred != 1 || after.Work < before.Work+uint64(command.Slice(heavy.Budget)) {
		t.Errorf("usage went from %+v to %+v", before, after)
	}
}

// TestEntityOverBudgetCanBeDeleted verifies that a stored entity can be deleted even if processing
// it exceeds the work budget.
func TestEntityOverBudgetCanBeDeleted(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	wide := "{" + objectOf(5000, prefixed(""), prefixed("")) + "}"
	for i, op := range []command.Op{
		command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(1)}},
		command.DeleteEntities{Collection: "items", IDs: []entity.ID{idOf(2)}},
		command.ClearStep{Collection: "items", Seqs: []entity.Seq{3}},
	} {
		create := command.Command{App: 16, Budget: work.Millisecond, Op: newItem(i+1, wide)}
		wantFault(t, f.apply(create)[0], fault.RequestTooLarge, txn.ErrOverBudget.Fault.Message)
		create.Budget = 0
		f.apply(create)
		if out := f.apply(command.Command{App: 16, Budget: work.Millisecond, Op: op})[0]; out.Fault != nil || f.count("items") != 0 {
			t.Errorf("%T left %d entities (error: %v)", op, f.count("items"), out.Fault)
		}
	}
	f.mustVerify()
}

// count returns the number of entities in a collection of the test application (ID 16).
func (f *fixture) count(collection string) uint64 {
	f.t.Helper()
	view := f.state.View(testPartition)
	c, _, err := storage.ReadCollection(view, 16, collection)
	if err := errors.Join(err, view.Close()); err != nil {
		f.t.Fatal(err)
	}
	return c.Count
}

func TestCompleteAppliesEveryItemOnce(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	op := command.CreateEntities{Rules: items, Partial: true}
	for i := range 100 {
		op.Items = append(op.Items, command.NewEntity{ID: idOf(i + 1), JSON: fmt.Appendf(nil, `{"name":"n%d"}`, i%90)})
	}
	op.Items[40].JSON = []byte("{" + objectOf(5000, prefixed(""), prefixed("")) + "}")
	cmd := command.Command{Request: requestOf(1), App: 16, Idempotent: &command.Idempotent{Key: requestOf(2), Fingerprint: requestOf(3)}, Op: op}
	commands, failAt := 0, 3
	propose := func(cmd command.Command) (command.Outcome, error) {
		cmd.Budget = 2 * work.Millisecond
		out := f.apply(cmd)[0]
		if commands++; commands == failAt {
			return command.Outcome{}, fault.New(fault.Timeout, "the response was lost")
		}
		return out, nil
	}
	if _, err := command.Complete(cmd, propose); !fault.Is(err, fault.Timeout) {
		t.Fatalf("first attempt: %v", err)
	}
	out, err := command.Complete(cmd, propose)
	var skipped []string
	for _, e := range out.Errors {
		skipped = append(skipped, fmt.Sprint(e.Index, " ", e.Code))
	}
	want := []string{fmt.Sprint("40 ", fault.RequestTooLarge)}
	for i := 90; i < 100; i++ {
		want = append(want, fmt.Sprint(i, " ", fault.Duplicate))
	}
	if d := cmp.Diff(want, skipped); d != "" || err != nil || len(out.Entities) != 89 || f.count("items") != 89 {
		t.Errorf("returned %d entities and stored %d (error: %v), want 89; skipped items (-want +got):\n%s", len(out.Entities), f.count("items"), err, d)
	}
	f.mustVerify()
}

func TestCompleteBoundsTheWorkOfOneRequest(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	op := command.CreateEntities{Rules: items, Partial: true}
	for i := range 100 {
		op.Items = append(op.Items, command.NewEntity{ID: idOf(i + 1), JSON: []byte(`{"a":1}`)})
	}
	out, err := command.Complete(command.Command{App: 16, Budget: 2 * command.MinBudget, Op: op},
		func(cmd command.Command) (command.Outcome, error) { return f.apply(cmd)[0], nil })
	created := 1 + command.MaxContinuations
	if err != nil || len(out.Entities) != created || len(out.Errors) != 100-created || out.Errors[0].Index != created {
		t.Errorf("created %d entities and reported %d (error: %v); want %d created and the others reported", len(out.Entities), len(out.Errors), err, created)
	}
}

func TestStepOverBudgetHasNoEffect(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	f.run(command.PutTask{Task: command.NewTask{ID: idOf(7), Kind: "import"}})
	effect := command.ImportEntities{Rules: items}
	for i := range 50 {
		effect.Items = append(effect.Items, command.ImportItem{NewEntity: command.NewEntity{ID: idOf(i + 1), JSON: []byte(`{"a":1}`)}})
	}
	step := command.Command{App: 16, Budget: 2 * work.Millisecond, Op: command.StepTask{ID: idOf(7), Effect: effect}}
	if wantFault(t, f.apply(step)[0], fault.RequestTooLarge, txn.ErrOverBudget.Fault.Message); f.count("items") != 0 {
		t.Fatalf("the rejected step imported %d entities", f.count("items"))
	}
	effect.Items = effect.Items[:3]
	step.Op = command.StepTask{ID: idOf(7), Effect: effect}
	if out := f.apply(step)[0]; out.Fault != nil || f.count("items") != 3 {
		t.Errorf("a smaller step imported %d entities (error: %v)", f.count("items"), out.Fault)
	}
}

// TestLargeFollowersDoNotPreventPosting verifies that followers cannot make a post exceed its work
// budget by enlarging their accounts, even though checking that a follower exists reads the whole
// account.
func TestLargeFollowersDoNotPreventPosting(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	user := func(i int) command.Ref { return command.Ref{Collection: users, Target: command.Target{ID: idOf(i)}} }
	large := fmt.Appendf(nil, `{"a":"%s"}`, strings.Repeat("x", 300_000))
	for i := 1; i <= 8; i++ {
		json := large
		if i == 1 {
			json = []byte("{}")
		}
		f.run(command.CreateEntities{Rules: command.Rules{Collection: users}, Items: []command.NewEntity{{ID: idOf(i), JSON: json}}})
		f.run(command.Connect{Source: user(i), Verb: "following", Target: user(1)})
	}
	post := command.Post{
		By: command.Publisher{Audience: entity.Followers, User: idOf(1)}, Task: idOf(99),
		Create: command.CreateEntities{Rules: command.Rules{Collection: activities}, Items: []command.NewEntity{{ID: idOf(50), JSON: []byte("{}")}}},
	}
	out := f.apply(command.Command{App: 16, Budget: 2 * work.Millisecond, Op: post})[0]
	view := f.state.View(testPartition)
	_, queued, err := tables.Tasks.Get(view, idOf(99))
	if err := errors.Join(err, view.Close()); err != nil || out.Fault != nil || !queued || out.Work > 2*work.Millisecond {
		t.Errorf("used %d units, task queued: %t, errors: %v, %v", out.Work, queued, out.Fault, err)
	}
}

// TestReplaysAreCharged verifies that returning a recorded outcome counts as work. Otherwise a tiny
// request could cause a large read at no charge, by reusing an idempotency key whose record
// contains a large entity.
func TestReplaysAreCharged(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	const size = 100_000
	f.run(newItem(1, `{"a":"`+strings.Repeat("x", size)+`"}`))
	deletion := command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(1)}}
	keyed := func(fingerprint int) command.Command {
		return command.Command{Request: requestOf(1), App: 16, Idempotent: &command.Idempotent{Key: requestOf(2), Fingerprint: requestOf(fingerprint)}, Op: deletion}
	}
	f.apply(keyed(3))
	if out := f.apply(keyed(3))[0]; out.Work < size {
		t.Errorf("same request: charged %d units for reading %d bytes", out.Work, size)
	}
	// The record is small, and another request does not read its details.
	if out := f.apply(keyed(4))[0]; out.Work >= size {
		t.Errorf("another request: charged %d units", out.Work)
	}
}

// TestDecodingIsCharged verifies that a command pays for its decoding even if it ends before its
// operations run, except under protocol 13.
func TestDecodingIsCharged(t *testing.T) {
	add := command.When{Op: patchOf(idOf(1), []byte("{}")), Exact: true}
	add.Add = slices.Repeat([]command.Addend{{Property: "a", Amount: "1"}}, 100)
	batch := command.Batch{Ops: slices.Repeat([]command.Op{add}, 50)}
	const decoding = (50+50*100)*100 + 50*100*2 // pinned price of its elements and its strings

	for name, prepare := range map[string]func(*fixture, *command.Command){
		"missing entity":  func(*fixture, *command.Command) {},
		"no application":  func(_ *fixture, cmd *command.Command) { cmd.App = entity.NoApp },
		"revoked session": func(_ *fixture, cmd *command.Command) { cmd.Session = [32]byte{1} },
		"retry":           func(f *fixture, cmd *command.Command) { f.apply(*cmd) },
		"retry with an idempotency key": func(f *fixture, cmd *command.Command) {
			cmd.Idempotent = &command.Idempotent{Key: requestOf(2), Fingerprint: requestOf(3)}
			f.apply(*cmd)
		},
		"move": func(f *fixture, _ *command.Command) {
			f.mustApply(entity.NoApp, command.SetResidence{App: entity.FirstApp, State: entity.ResidenceFenced, Attempt: 1})
		},
	} {
		for _, protocol := range []uint32{13, 14} {
			f := newFixture(t, testPartition, 0)
			f.protocol = protocol
			cmd := command.Command{Request: requestOf(1000), App: entity.FirstApp, Op: batch}
			prepare(f, &cmd)
			outcomes := f.applyEntry(cmd, command.Command{Op: command.TermStart{}})
			out, next := outcomes[0], outcomes[1]
			if out.Fault == nil || out.Work > decoding || (out.Work == decoding) != (protocol == 14) {
				t.Errorf("%s, protocol %d: charged %d units (error: %v); decoding costs %d", name, protocol, out.Work, out.Fault, decoding)
			}
			if next.Work != txn.PriceOperation {
				t.Errorf("%s, protocol %d: charged %d units for the next command", name, protocol, next.Work)
			}
		}
	}
}

// TestOnlyFirstClearedReferenceExceedsBudget verifies that a cascade rewrites an entity whose
// update costs more than the budget, and leaves the other dependents for its next step.
func TestOnlyFirstClearedReferenceExceedsBudget(t *testing.T) {
	f, cmd := parseWorkload("clear-references any nested long-names blobs 250kB x8").prepare(t)
	cmd.Budget = 12 * work.Millisecond
	if out := f.apply(cmd)[0]; out.Fault != nil || out.Work <= cmd.Budget || out.Work > allowedWork(&cmd) {
		t.Errorf("used %d units of a budget of %d (error: %v); want one to three budgets", out.Work, cmd.Budget, out.Fault)
	}
	seqs := cmd.Op.(command.Cascade).Parts[0].Seqs
	if len(seqs) < 2 {
		t.Fatalf("the cascade has %d dependents, want several", len(seqs))
	}
	for i, seq := range seqs {
		json := string(f.entityAt(f.peek("items").ID, seq).JSON)
		cleared := strings.Count(json, stageParent.String()) < entity.MaxReferences
		if cleared != (i == 0) {
			t.Errorf("dependent %d: cleared = %t; want only the first to be cleared", i, cleared)
		}
	}
}

func TestImportAcceptsEntitiesOverBudget(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	create := newItem(1, `{"a":[`+fill(300_000, constant("0"))+`]}`)
	wantFault(t, f.apply(command.Command{App: 16, Budget: 6 * work.Millisecond, Op: create})[0], fault.RequestTooLarge, txn.ErrOverBudget.Fault.Message)
	op := command.ImportEntities{Rules: items, Items: []command.ImportItem{{NewEntity: create.Items[0]}}}
	if out := f.apply(command.Command{App: 16, Budget: 6 * work.Millisecond, Op: op})[0]; out.Handled != 1 {
		t.Errorf("the entity was not imported: %v %v", out.Fault, out.Errors)
	}
}

// TestModelNamesAreCharged verifies that a command pays each time that it case-folds the names in a
// collection's settings or masks an entity.
func TestModelNamesAreCharged(t *testing.T) {
	var names []string
	for i := range entity.MaxKeyProperties {
		names = append(names, fmt.Sprint(strings.Repeat("É", 250), i))
	}
	var text strings.Builder
	record := func(label, schema string, declared entity.Model, op command.Op) {
		f := &functionsFixture{fixture: newFixture(t, 3, 0)}
		f.declare(command.PutSettings{}, declared)
		f.do(newItem(1, `{"name":"a","k":1}`))
		f.declare(command.PutSettings{Schema: &schema}, declared)
		_, isAdmin := op.(command.Configure)
		out := f.apply(command.Command{App: 16, By: command.Caller{SubjectToRules: !isAdmin}, Op: op})[0]
		fmt.Fprintf(&text, "%s: %d\n", label, out.Work)
	}
	hidden, create := entity.Model{Hidden: names}, newItem(2, `{"k":1}`)
	record("create", "", hidden, create)
	record("create with a schema", "{}", hidden, create)
	record("update", "", hidden, changeItem("a", `{"k":2}`))
	record("delete", "", hidden, command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(1)}})
	record("duplicate", "", entity.Model{Keys: [][]string{names, {"k"}}}, create)
	record("configure", "", entity.Model{}, command.Configure{Collections: []command.CollectionChange{
		{Settings: command.PutSettings{Collection: "items", Task: idOf(99)}, Changed: command.AllModelFields, Model: hidden},
	}})
	goldentest.Compare(t, "modelprices.golden", text.String())
}

func TestAdministratorCanChangeWhateverAUserCanStore(t *testing.T) {
	const budget = 50 * work.Millisecond
	for _, layout := range []string{"array", "members"} {
		f := newFixture(t, testPartition, 0)
		for n, size := 1, 100_000; ; n, size = n+1, size*9/8 {
			create := newItem(n, "{"+choose(workloadLayouts, geneOf(workloadLayouts, layout)).value(size, prefixed(""), constant("0"))+"}")
			if out := f.apply(command.Command{App: 16, By: command.Caller{SubjectToRules: true}, Budget: budget, Op: create})[0]; out.Fault != nil {
				if n == 1 {
					t.Fatalf("%s: %v", layout, out.Fault)
				}
				break
			}
			if out := f.apply(command.Command{App: 16, Budget: budget, Op: patchOf(idOf(n), []byte(`{"disabled":true}`))})[0]; out.Fault != nil {
				t.Fatalf("%s of %d bytes: %v", layout, size, out.Fault)
			}
		}
	}
}

// TestRetryDoesNotReadGrownEntities verifies that the cost of a retry is bounded even if its
// entities have grown since the first attempt.
func TestRetryDoesNotReadGrownEntities(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	var ids []entity.ID
	for i := range 20 {
		ids = append(ids, f.run(newItem(i+1, `{}`)).Entities[0].ID)
	}
	update := command.Command{Request: requestOf(1), App: 16, Op: command.UpdateEntities{Rules: items, IDs: ids, Patch: []byte(`{"a":1}`)}}
	f.apply(update)
	for _, id := range ids {
		f.run(patchOf(id, fmt.Appendf(nil, `{"b":"%s"}`, strings.Repeat("x", command.MaxManyBytes/2))))
	}
	out, size := f.apply(update)[0], 0
	for _, e := range out.Entities {
		size += len(e.JSON)
	}
	if len(out.Entities) != len(ids) || size > 2*command.MaxManyBytes {
		t.Errorf("the retry returned %d entities with %d bytes", len(out.Entities), size)
	}
}
