package raftfsm

import (
	"fmt"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestOldRulesThatTheCorpusLacks applies a command under the protocols just before and with a
// feature. Exactly one of them must reject it.
func TestOldRulesThatTheCorpusLacks(t *testing.T) {
	selfReference := fmt.Sprintf(`{"parent":"%s","color":1}`, idOf(1))
	for name, test := range map[string]struct {
		feature     protocol.Feature
		prepare     func(*fixture) command.Op
		before, now fault.Code
	}{
		"matched property of a reference to itself": {protocol.SelfReferences, func(f *fixture) command.Op {
			reference := entity.Reference{Property: "parent", Collection: "items", OnDelete: entity.Restrict, Match: []string{"color"}}
			f.must(configureModel("items", entity.Model{References: []entity.Reference{reference}}))
			f.createItem(1, `{"color":1}`)
			f.must(patchOf(idOf(1), []byte(selfReference)))
			return patchOf(idOf(1), []byte(`{"color":2,"parent":null}`))
		}, fault.EntityReferenced, ""},
		"increment of a missing entity": {protocol.SkippedIncrements, func(f *fixture) command.Op {
			f.createItem(1, `{}`)
			f.must(deployOf(entity.Function{Name: "f", Kind: entity.FunctionMutation}))
			add := command.When{Add: []command.Addend{{Property: "n", By: entity.Int(1)}}, Op: patchOf(idOf(2), []byte(`{}`))}
			return command.Commit{Deployment: 1, Ops: []command.Op{add}, Cause: entity.Cause{Admin: true}}
		}, fault.ServiceResourceNotFound, ""},
		"stale row": {protocol.StaleRows, func(f *fixture) command.Op {
			f.createItem(1, `{"n":1}`)
			doubts := []command.CellDoubt{{Column: command.ColumnModified, Value: []byte("0")}}
			row := command.UpsertRow{Create: exampleEntity(1, `{}`), Patch: []byte(`{"n":2}`), Doubts: doubts}
			return command.UpsertRows{Rules: itemRules, Key: []string{command.KeyID}, Rows: []command.UpsertRow{row}}
		}, "", fault.Conflict},
	} {
		for version, want := range map[uint32]fault.Code{uint32(test.feature) - 1: test.before, uint32(test.feature): test.now} {
			f := newFixture(t, testPartition, 0)
			op := test.prepare(f)
			f.protocol = version
			out := f.apply(command.Command{Time: 5000, App: entity.FirstApp, Op: op})[0]
			var got fault.Code
			if out.Fault != nil {
				got = out.Fault.Code
			} else if len(out.Errors) > 0 {
				got = out.Errors[0].Code
			}
			if got != want {
				t.Errorf("%s under protocol %d: got %q (%v), want %q", name, version, got, out.Fault, want)
			}
		}
	}
}
