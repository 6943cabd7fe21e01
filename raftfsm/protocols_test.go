package raftfsm

import (
	"maps"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/tables"
)

// TestFixtureRunsTheRulesOfItsProtocol guards against fixtures that silently test other rules than
// a cluster runs.
func TestFixtureRunsTheRulesOfItsProtocol(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, protocol uint32) {
		f := newFixtureAt(t, protocol, testPartition, 0)
		f.must(command.PutSettings{Collection: "items"})
		f.must(newItem(1, `{"name":"a","n":0.1}`))
		out := f.must(command.When{Add: []command.Addend{{Property: "n", By: entity.Float(0.2)}}, Op: changeItem("a", `{}`)})
		usage, _, err := tables.Usage.In(entity.FirstApp).Get(f.view())
		if err != nil {
			t.Fatal(err)
		}
		for rule, c := range map[string]struct {
			applies bool
			since   uint32
		}{
			"budget":           {out.Work > 0, 10},
			"modeled settings": {f.settings("items").Modeled, 11},
			"exact increments": {string(out.Entities[0].JSON) == `{"name":"a","n":0.3}`, 11},
			"usage counting":   {usage.Bytes > 0, 11},
		} {
			if c.applies != (protocol >= c.since) {
				t.Errorf("%s: applies is %t, but the rule starts with protocol %d", rule, c.applies, c.since)
			}
		}
	})
}

func TestBulkUpdateSkipsDeniedEntities(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, protocol uint32) {
		f := newFixtureAt(t, protocol, testPartition, 0)
		var rules entity.RowRules
		rules[entity.RuleUpdate] = mustRule("open = true")
		f.must(command.PutSettings{Collection: "items", Rules: &rules})
		f.must(newItem(1, `{"open":false}`))
		f.must(newItem(2, `{"open":true}`))
		op := command.UpdateEntities{Rules: items, IDs: []entity.ID{idOf(1), idOf(2)}, Patch: []byte(`{"n":1}`)}
		out := f.apply(command.Command{App: 16, By: command.Caller{SubjectToRules: true}, Op: op})[0]
		if out.Handled != 2 || len(out.Entities) != 1 || out.Entities[0].ID != idOf(2) {
			t.Errorf("got %+v, want an update of only the second entity", out)
		}
	})
}

// TestSupersededSettingsKeepTheModel covers a node that has not yet learned of an upgrade.
func TestSupersededSettingsKeepTheModel(t *testing.T) {
	f := &functionsFixture{fixture: newFixture(t, testPartition, 0)}
	f.declare(command.PutSettings{}, entity.Model{Keys: [][]string{{"k"}}})
	f.protocol = 10
	f.must(command.PutSettings{Collection: "items", Task: idOf(98), Replace: true})
	f.must(newItem(1, `{"k":1}`))
	f.wantRejected(16, fault.Duplicate, newItem(2, `{"k":1}`))
}

// TestIncrementOverBudgetChangesNothing raises the budget until it suffices, so that the command
// runs out of it at each stage.
func TestIncrementOverBudgetChangesNothing(t *testing.T) {
	for protocol := uint32(10); protocol <= entity.Protocol; protocol++ {
		f, cmd := parseWorkload("batch-add unindexed members short-names zeros 30kB x1").prepareAt(t, protocol)
		before := f.dump()
		for cmd.Budget = command.MinBudget; ; cmd.Budget += cmd.Budget / 20 {
			out := f.apply(cmd)[0]
			if out.Fault == nil && cmd.Budget > command.MinBudget {
				break
			}
			if out.Fault != txn.ErrOverBudget.Fault || !maps.Equal(before, f.dump()) {
				t.Fatalf("protocol %d, budget %d: got %v, want a rejection without an effect", protocol, cmd.Budget, out.Fault)
			}
		}
	}
}

// TestProtocol12NeedsNoNewerKinds uses only kinds of protocol 9, in a collection that was never
// configured by a later kind.
func TestProtocol12NeedsNoNewerKinds(t *testing.T) {
	for _, protocol := range []uint32{11, 12} {
		f := newFixtureAt(t, protocol, testPartition, 0)
		apply := func(cmd command.Command) command.Outcome {
			cmd.App, cmd.Protocol, cmd.Budget = 16, protocol, command.DefaultBudget
			f.index++
			return f.machine.Apply(&raft.Log{Index: f.index, Data: command.AppendEntry(nil, []command.Command{cmd})}).([]command.Outcome)[0]
		}
		apply(command.Command{Op: command.PutSettings{Collection: "items", Stamp: new(`{"tenant":"t"}`)}})
		misspelled := apply(command.Command{By: command.Caller{SubjectToRules: true}, Op: newItem(3, `{"TENANT":"t"}`)})
		apply(command.Command{By: command.Caller{SubjectToRules: true}, Op: newItem(1, `{"name":"a","n":0.1}`)})
		add := command.When{Add: []command.Addend{{Property: "n", By: entity.Float(0.2)}}, Op: changeItem("a", `{}`)}
		stored := string(apply(command.Command{Op: add}).Entities[0].JSON)
		apply(command.Command{Op: command.PutSettings{Collection: "items", Schema: new(`{}`)}})
		chain := apply(command.Command{
			Validated: &command.Validated{Results: make([]command.ValidationResult, 1)},
			Op:        command.Batch{Ops: []command.Op{newItem(2, `{"name":"b"}`), changeItem("b", `{"n":1}`)}},
		})
		for rule, applies := range map[string]bool{
			"exact increments":               strings.Contains(stored, `"n":0.3,`),
			"spelling of stamps":             misspelled.Fault != nil,
			"marks for repeated numbers":     f.settings("items").Plan.MarksRepeats,
			"validation of dependent writes": len(chain.Unvalidated) == 2,
		} {
			if applies != (protocol == 12) {
				t.Errorf("protocol %d: %s: applies is %t", protocol, rule, applies)
			}
		}
	}
}

func TestPartlyWrittenFollowUpRejectsTheCommand(t *testing.T) {
	for protocol, want := range map[uint32]uint64{11: 2, 12: 0} {
		f := &functionsFixture{fixture: newFixtureAt(t, protocol, testPartition, 0)}
		f.declare(command.PutSettings{}, entity.Model{Keys: [][]string{{"k"}}})
		twins := newItem(2, `{"k":2}`)
		twins.Items = append(twins.Items, newItem(3, `{"k":2}`).Items...)
		out := f.do(command.Together{First: newItem(1, `{"k":1}`), Then: []command.Op{twins}})
		if got := f.count("items"); got != want || (out.Fault != nil) != (want == 0) {
			t.Errorf("protocol %d: got %d entities and the error %v, want %d entities", protocol, got, out.Fault, want)
		}
	}
}

// TestEachCommandStoresTheWordingOfItsProtocol also covers a retry through a node that uses another
// protocol, which gets the recorded outcome.
func TestEachCommandStoresTheWordingOfItsProtocol(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	wording := map[uint32]string{11: "a batch has 1 to 500 operations, not 0", 12: "batch must contain 1 to 500 operations (got 0)"}
	for i, protocol := range []uint32{11, 12, 11} {
		cmd := command.Command{Request: requestOf(i + 1), App: 16, Op: command.Batch{}}
		for _, attempt := range []uint32{protocol, 11, 12} {
			wantFault(t, f.applyAt(attempt, cmd)[0], fault.IllegalArgument, wording[protocol])
		}
	}
}
