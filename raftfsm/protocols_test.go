package raftfsm

import (
	"maps"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestBulkUpdateSkipsDeniedEntities(t *testing.T) {
	f := newFixture(t, testPartition, 0)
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
}

// applyAsIs applies a command without replacing its superseded operations.
func (f *fixture) applyAsIs(cmd command.Command) command.Outcome {
	cmd.App, cmd.Protocol, cmd.Budget = 16, protocol.Newest, command.DefaultBudget
	f.index++
	return f.machine.Apply(&raft.Log{Index: f.index, Data: command.AppendEntry(nil, []command.Command{cmd})}).([]command.Outcome)[0]
}

func TestSupersededSettingsKeepTheModel(t *testing.T) {
	f := &functionsFixture{fixture: newFixture(t, testPartition, 0)}
	f.declare(command.PutSettings{}, entity.Model{Keys: [][]string{{"k"}}})
	f.applyAsIs(command.Command{Op: command.PutSettings{Collection: "items", Task: idOf(98), Replace: true}})
	f.must(newItem(1, `{"k":1}`))
	f.wantRejected(16, fault.Duplicate, newItem(2, `{"k":1}`))
}

// TestIncrementOverBudgetChangesNothing raises the budget until it suffices, so that the command
// runs out of it at each stage.
func TestIncrementOverBudgetChangesNothing(t *testing.T) {
	f, cmd := parseWorkload("batch-add unindexed members short-names zeros 30kB x1").prepare(t)
	before := f.dump()
	for cmd.Budget = command.MinBudget; ; cmd.Budget += cmd.Budget / 20 {
		out := f.apply(cmd)[0]
		if out.Fault == nil && cmd.Budget > command.MinBudget {
			break
		}
		if out.Fault != txn.ErrOverBudget.Fault || !maps.Equal(before, f.dump()) {
			t.Fatalf("budget %d: got %v, want a rejection without an effect", cmd.Budget, out.Fault)
		}
	}
}

// TestRulesApplyWithoutAModel uses a collection that no Configure has changed.
func TestRulesApplyWithoutAModel(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	apply := f.applyAsIs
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
		if !applies {
			t.Errorf("rule does not apply: %s", rule)
		}
	}
}

func TestPartlyWrittenFollowUpRejectsTheCommand(t *testing.T) {
	f := &functionsFixture{fixture: newFixture(t, testPartition, 0)}
	f.declare(command.PutSettings{}, entity.Model{Keys: [][]string{{"k"}}})
	twins := newItem(2, `{"k":2}`)
	twins.Items = append(twins.Items, newItem(3, `{"k":2}`).Items...)
	out := f.do(command.Together{First: newItem(1, `{"k":1}`), Then: []command.Op{twins}})
	if got := f.count("items"); got != 0 || out.Fault == nil {
		t.Errorf("got %d entities and the error %v, want a rejection", got, out.Fault)
	}
}
