package raftfsm

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

const sharingRule = "owner = ${user} or shared = true"

// wideNote returns a shared note that has too many properties to be indexed completely.
func wideNote() string {
	var b strings.Builder
	for i := range 1001 {
		fmt.Fprintf(&b, `"m%d":1,`, i)
	}
	return `{` + b.String() + `"shared":true}`
}

// oversizedNote returns a note whose property "shared" is too large to be indexed.
func oversizedNote() string { return `{"shared":[` + strings.Repeat("0,", 9000) + `true]}` }

// ruleFixture applies commands to the collection "notes".
type ruleFixture struct{ *fixture }

func newRuleFixture(t *testing.T) ruleFixture { return ruleFixture{newFixture(t, testPartition, 0)} }

// storeReadRule sets a read rule without changing the index plan, as release 0.1.0 did.
func (f ruleFixture) storeReadRule(text string) {
	f.t.Helper()
	f.editSettings("notes", func(s *entity.Settings) { s.Rules[entity.RuleRead] = ruleOf(f.t, text) })
}

// expect applies a command and checks its error code, which is empty for success.
func (f ruleFixture) expect(want fault.Code, op command.Op) command.Outcome {
	f.t.Helper()
	out := f.apply(command.Command{Time: 1000, App: 16, Op: op})[0]
	if (out.Fault == nil) != (want == "") || out.Fault != nil && out.Fault.Code != want {
		f.t.Fatalf("%T: got %v, want %q", op, out.Fault, want)
	}
	return out
}

func (f ruleFixture) readRule(text string) command.PutSettings {
	return settingsOf(f.t, "notes", "", text, "", "", "").Op.(command.PutSettings)
}

// stored returns the collection's settings, whether its reindex task exists, and the number of
// entities that the index lists with the property "shared" set to true.
func (f ruleFixture) stored() (s entity.Settings, reindexing bool, shared int) {
	f.t.Helper()
	v := f.state.View(testPartition)
	c, _, err1 := storage.ReadCollection(v, 16, "notes")
	s, err2 := storage.ReadSettings(v, 16, c.ID)
	_, reindexing, err3 := tables.Tasks.Get(v, s.Job)
	property, _, err4 := storage.PropertyID(v, 16, c.ID.FirstStorage(), "shared")
	prefix := keys.AppendValue(keys.AppendOrdered(nil, testPartition, 16, c.ID.FirstStorage(), property), &entity.Value{Class: entity.BoolClass, Bool: true})
	err5 := v.Each(prefix, keys.Successor(prefix), func(_, _ []byte) error { shared++; return nil })
	if err := errors.Join(err1, err2, err3, err4, err5, v.Close()); err != nil {
		f.t.Fatal(err)
	}
	return s, reindexing, shared
}

// wantProtected checks that "shared" is a required property in every index plan and that its index
// contains n entities.
func (f ruleFixture) wantProtected(n int) {
	f.t.Helper()
	f.mustVerify()
	if s, _, shared := f.stored(); !s.Requires("shared") || shared != n {
		f.t.Fatalf("required properties: %q, older plans: %d, indexed entities: %d (want %d)", s.Plan.Required, len(s.Older), shared, n)
	}
}

// finishReindex checks that a reindex task exists and then reindexes the entities.
func (f ruleFixture) finishReindex() {
	f.t.Helper()
	if _, reindexing, _ := f.stored(); !reindexing {
		f.t.Fatal("no reindex task was recorded")
	}
	for seq := range entity.Seq(5) {
		f.expect("", command.ReindexStep{Collection: "notes", Seqs: []entity.Seq{seq + 1}})
	}
}

func TestReadRulePropertiesStayIndexed(t *testing.T) {
	for name, setUp := range map[string]func(f ruleFixture){
		"settings": func(f ruleFixture) { f.expect("", f.readRule(sharingRule)) },
		"collection from 0.1.0": func(f ruleFixture) {
			f.expect("", newOne("notes", 9, `{}`))
			f.storeReadRule(sharingRule)
		},
		"application defaults": func(f ruleFixture) {
			roles := seed(false, "guest")
			roles.CollectionDefaults.Rules[entity.RuleRead] = ruleOf(f.t, sharingRule)
			f.expect("", roles)
		},
		"cleared settings": func(f ruleFixture) {
			f.expect("", f.readRule(sharingRule))
			f.expect("", command.ClearSettings{Collection: "notes", Task: idOf(90)})
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newRuleFixture(t)
			setUp(f)
			f.expect(fault.EntityTooLarge, newOne("notes", 1, oversizedNote()))
			f.expect("", newOne("notes", 1, wideNote()))
			f.wantProtected(1)
			f.expect(fault.EntityTooLarge, command.UpdateEntity{Rules: typeOf("notes"), Target: command.Target{ID: idOf(1)}, Patch: []byte(oversizedNote())})
			f.expect("", command.ClearSettings{Collection: "notes", Task: idOf(91)})
			f.wantProtected(1)
			if _, reindexing, _ := f.stored(); reindexing {
				t.Error("a collection without earlier large entities is being reindexed")
			}
		})
	}
}

// TestAttackedCollectionIsReindexed verifies that a collection is reindexed if release 0.1.0 stored
// entities in it without indexing the properties that its read rule uses.
func TestAttackedCollectionIsReindexed(t *testing.T) {
	for name, trigger := range map[string]command.Op{
		"create":   newOne("notes", 3, `{}`),
		"update":   command.UpdateEntity{Rules: typeOf("notes"), Target: command.Target{ID: idOf(1)}, Patch: []byte(`{"a":1}`)},
		"batch":    command.Batch{Ops: []command.Op{newOne("notes", 3, `{}`), newOne("notes", 4, `{}`)}},
		"settings": command.PutSettings{Collection: "notes", Task: idOf(90)},
		"reindex":  command.Reindex{Collection: "notes", Task: idOf(90)},
	} {
		t.Run(name, func(t *testing.T) {
			f := newRuleFixture(t)
			f.expect("", newOne("notes", 1, wideNote()))
			f.expect("", newOne("notes", 2, oversizedNote()))
			f.storeReadRule(sharingRule)
			f.expect(fault.EntityTooLarge, newOne("notes", 5, oversizedNote()))
			if s, _, shared := f.stored(); s.Plan.Required != nil || s.Plan.Generation != entity.FirstPlan || shared != 0 {
				t.Fatalf("a rejected command changed the plan to %+v, or indexed %d entities", s.Plan, shared)
			}
			f.expect("", trigger)
			if s, _, _ := f.stored(); entity.JobCount(s.Job) > 4 {
				t.Errorf("the job ID reports %d entities", entity.JobCount(s.Job))
			}
			f.mustVerify()
			f.finishReindex()
			f.wantProtected(1)

			// The entity that was too large to index before the reindex can still be updated and
			// deleted.
			target := command.Target{ID: idOf(2)}
			f.expect("", command.UpdateEntity{Rules: typeOf("notes"), Target: target, Patch: []byte(`{"a":1}`)})
			f.expect("", command.DeleteEntity{Collection: "notes", Target: target})
			f.wantProtected(1)
		})
	}
}

func TestNewReadRuleReindexesLargeEntities(t *testing.T) {
	f := newRuleFixture(t)
	f.expect("", newOne("notes", 1, wideNote()))
	f.expect("", f.readRule(sharingRule))
	f.finishReindex()
	f.wantProtected(1)

	// Once the read rule is removed, an entity is accepted even if its "shared" property is too
	// large to be indexed.
	f.expect("", f.readRule(""))
	f.expect("", newOne("notes", 2, oversizedNote()))
	f.mustVerify()
}

func TestFieldsSettingCannotOmitReadRuleProperties(t *testing.T) {
	for _, upgraded := range []bool{false, true} {
		f := newRuleFixture(t)
		put := f.readRule("team = ${groups} and shared = true")
		put.Fields = &command.Fields{List: []string{"team"}}
		if upgraded {
			f.expect("", command.PutSettings{Collection: "notes", Task: idOf(90), Fields: put.Fields})
			f.storeReadRule("team = ${groups} and shared = true")
		} else {
			f.expect("", put)
		}
		f.expect("", newOne("notes", 1, `{"shared":true}`))
		if upgraded {
			f.finishReindex()
		}
		f.mustVerify()
		if s, _, shared := f.stored(); !s.Usable("shared") || shared != 1 || !slices.Equal(s.Plan.Fields, put.Fields.List) {
			t.Errorf("upgraded %v: plan %+v, %d indexed entities", upgraded, s.Plan, shared)
		}
	}
}

func TestRestoreAcceptsOversizedRuleProperty(t *testing.T) {
	f := newRuleFixture(t)
	f.expect("", f.readRule(sharingRule))
	items := []command.ImportItem{{NewEntity: newOne("notes", 1, oversizedNote()).Items[0]}, {NewEntity: newOne("notes", 2, wideNote()).Items[0]}}
	if out := f.expect("", command.ImportEntities{Rules: typeOf("notes"), Items: items, Restore: true}); len(out.Errors) > 0 {
		t.Fatal(out.Errors)
	}
	f.wantProtected(1)
	f.expect(fault.EntityTooLarge, newOne("notes", 3, oversizedNote()))
}

func TestRejectedBatchDoesNotAmendPlan(t *testing.T) {
	f := newRuleFixture(t)
	f.expect("", f.readRule(sharingRule))
	f.expect(fault.Conflict, command.Batch{Ops: []command.Op{newOne("notes", 1, wideNote()), newOne("notes", 1, `{}`)}})
	// Run a command that loads the collection's settings into the cache.
	f.expect("", command.PutSettings{Collection: "notes", Task: idOf(90)})
	if s, _, _ := f.stored(); s.Plan.Required != nil {
		t.Errorf("the plan requires %q", s.Plan.Required)
	}
	f.mustVerify()
}
