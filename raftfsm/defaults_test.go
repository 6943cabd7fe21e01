package raftfsm

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// settings returns the stored settings of a collection.
func (f *fixture) settings(collection string) (s entity.Settings) {
	f.t.Helper()
	v := f.state.View(f.machine.cfg.Partition)
	c, ok, err := storage.ReadCollection(v, grantsApp, collection)
	if err == nil && ok {
		s, err = storage.ReadSettings(v, grantsApp, c.ID)
	}
	if err != nil || !ok {
		f.t.Fatalf("settings of %s: %v", collection, err)
	}
	if err := v.Close(); err != nil {
		f.t.Fatal(err)
	}
	return s
}

// TestNewCollectionsInheritRules verifies that a new collection gets its own copy of the
// application's default rules, and that the rules already apply to the command that creates it.
func TestNewCollectionsInheritRules(t *testing.T) {
	f := newFixture(t, 3, 64)
	owned := seed(false, "guest", "default")
	own := ruleOf(t, "owner = ${user}")
	owned.CollectionDefaults = entity.CollectionDefaults{
		Rules: entity.RowRules{entity.RuleRead: own, entity.RuleUpdate: own, entity.RuleDelete: own}, Stamp: `{"owner":"${user}"}`, Except: []string{"roles", "users"},
	}
	as := func(user int, op command.Op) command.Command {
		return command.Command{App: grantsApp, Time: 2000, Op: op, By: command.Caller{SubjectToRules: true, User: idOf(user)}}
	}
	change := command.UpdateEntity{Rules: typeOf("notes"), Target: command.Target{ID: idOf(11)}, Patch: []byte(`{"a":1}`)}
	// Apply all commands in one batch to verify that uncommitted defaults take effect.
	out := f.apply(
		command.Command{App: grantsApp, Time: 1000, Op: owned},
		command.Command{App: grantsApp, Time: 1000, Op: newOne("users", 1, `{"username":"ana"}`)},
		command.Command{App: grantsApp, Time: 1000, Op: newOne("users", 2, `{"username":"bo"}`)},
		as(1, newOne("notes", 11, `{}`)),
		as(2, change),
		as(1, change),
	)
	var codes []fault.Code
	for _, o := range out {
		code := fault.Code("")
		if o.Fault != nil {
			code = o.Fault.Code
		}
		codes = append(codes, code)
	}
	if want := []fault.Code{"", "", "", "", fault.ServiceResourceNotFound, ""}; !slices.Equal(codes, want) {
		t.Fatalf("got %q, want %q", codes, want)
	}
	if got, want := string(out[5].Entities[0].JSON), `{"owner":"`+idOf(1).String()+`","a":1}`; got != want {
		t.Errorf("stored %s, want %s", got, want)
	}
	ruled := f.settings("notes")
	if diff := cmp.Diff(owned.CollectionDefaults.Rules, ruled.Rules); diff != "" || ruled.Stamp != owned.CollectionDefaults.Stamp {
		t.Errorf("the stamp is %s, the rules -want +got\n%s", ruled.Stamp, diff)
	}
	if s := f.settings("users"); s.HasRules() {
		t.Error("users have rules")
	}

	// Unless Exact is set, a SeedRoles command is rejected if it would turn the application's
	// default row-level rules on or off.
	f.wantRejected(grantsApp, fault.Conflict, seed(true, "guest"))
	open := seed(false, "guest")
	open.Exact = true
	f.mustApply(grantsApp, command.SetPermissions{Collection: "roles", Owner: idOf(100), Add: []string{"extra"}})
	f.mustApply(grantsApp, open)
	if got := f.grants(idOf(100)); !slices.Equal(got, []string{"get:/guest", "put:/guest"}) {
		t.Errorf("the role has %q", got)
	}
	f.mustApply(grantsApp, seed(true, "guest"))
	f.mustApply(grantsApp, newOne("lists", 21, `{}`))
	if before, after := f.settings("notes"), f.settings("lists"); !before.HasRules() || after.HasRules() {
		t.Errorf("rules of the earlier collection: %v, of the later one: %v", before.HasRules(), after.HasRules())
	}
	open.CollectionDefaults = owned.CollectionDefaults
	open.CollectionDefaults.Rules[entity.RuleRead].Tree = "damaged"
	f.wantRejected(grantsApp, fault.IllegalArgument, open)
	f.mustVerify()
}
