package raftfsm

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// ruleOf compiles a rule to the form stored in settings. The rule must refer to groups by UUID.
func ruleOf(t testing.TB, text string) entity.RowRule {
	t.Helper()
	if text == "" {
		return entity.RowRule{}
	}
	r, kept, err := rule.Parse(text, func(name string) (entity.ID, error) {
		id, ok := entity.ParseID(name)
		if !ok {
			return id, fault.New(fault.IllegalArgument, "no group %s", name)
		}
		return id, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return entity.RowRule{Text: kept, Tree: r.Tree()}
}

func settingsOf(t testing.TB, collection, stamp, read, create, update, remove string) command.Command {
	return command.Command{Time: 900, App: 16, Op: command.PutSettings{Collection: collection, Task: entity.NewID(), Stamp: &stamp, Rules: &entity.RowRules{
		entity.RuleRead: ruleOf(t, read), entity.RuleCreate: ruleOf(t, create), entity.RuleUpdate: ruleOf(t, update), entity.RuleDelete: ruleOf(t, remove),
	}}}
}

func typeOf(collection string) command.Rules {
	return command.Rules{Collection: collection, Type: collection[:len(collection)-1]}
}

func newOne(collection string, id int, json string) command.CreateEntities {
	return command.CreateEntities{Rules: typeOf(collection), Items: []command.NewEntity{{ID: idOf(id), Created: 1, Modified: 1, JSON: []byte(json)}}}
}

func refTo(collection string, id int) command.Ref {
	return command.Ref{Collection: collection, Target: command.Target{ID: idOf(id)}}
}

// accepted applies an operation as an administrator and fails the test if it is rejected.
func (f *fixture) accepted(op command.Op) command.Outcome {
	f.t.Helper()
	out := f.apply(command.Command{Time: 1000, App: 16, Op: op})[0]
	if out.Fault != nil {
		f.t.Fatalf("%T: %v", op, out.Fault)
	}
	return out
}

// newGuardedFixture returns a fixture with entities in several collections and with user 1 as the
// caller. Each collection with rules has one entity that is hidden from the user (ID ending in 1)
// and one that is read-only (ID ending in 2). The user has full access to the "frees" collection.
func newGuardedFixture(t *testing.T) *fixture {
	f := newFixture(t, 3, 64)
	f.accepted(newOne("users", 1, `{"username":"ana"}`))
	for n, collection := range []string{"notes", "users", "groups", "activities", "events"} {
		f.accepted(newOne(collection, 100*n+101, `{"seen":false}`))
		f.accepted(newOne(collection, 100*n+102, `{"seen":true}`))
		if out := f.apply(settingsOf(t, collection, "", "seen = true", "false", "false", "false"))[0]; out.Fault != nil {
			t.Fatal(out.Fault)
		}
	}
	// The user is not a member of team 311, and is an ordinary member of team 312.
	owned := seed(false)
	owned.CollectionDefaults = entity.CollectionDefaults{Stamp: `{"owner":"${user}"}`, Except: []string{"frees", "roles"}}
	f.accepted(command.Configure{Before: []command.Op{owned}, Teams: &entity.TeamSettings{Roles: []string{entity.TeamAdmin, entity.TeamMember}}})
	for _, id := range []int{311, 312} {
		f.accepted(command.CreateTeam{Rules: typeOf("groups"), Team: newOne("groups", id, `{"seen":true}`).Items[0]})
	}
	f.accepted(command.SetTeamMember{Team: idOf(312), User: idOf(1), Role: entity.TeamMember})
	f.accepted(newOne("frees", 1001, `{}`))
	f.accepted(newOne("frees", 1002, `{}`))
	f.accepted(command.PutTask{Task: command.NewTask{ID: idOf(7), Kind: "mail"}})
	return f
}

// decisions returns test cases for each kind of command that users can issue. Each case is an
// operation on a hidden or read-only entity, with the error code that row-level rules must produce.
// Kinds that do not refer to an entity have no cases.
func decisions() map[command.Kind][]struct {
	op   command.Op
	want fault.Code
} {
	type all = []struct {
		op   command.Op
		want fault.Code
	}
	const hidden, barred = fault.ServiceResourceNotFound, fault.Unauthorized
	notes := typeOf("notes")
	target := func(id int) command.Target { return command.Target{ID: idOf(id)} }
	update := func(id int) command.UpdateEntity {
		return command.UpdateEntity{Rules: notes, Target: target(id), Patch: []byte(`{"a":1}`)}
	}
	delta := command.CounterDelta{Time: 1, Increments: []command.Increment{{Name: "a", By: 1}}}
	return map[command.Kind]all{
		command.KindCreateEntities: {{newOne("notes", 6, `{"seen":true}`), barred}},
		command.KindUpdateEntity:   {{update(101), hidden}, {update(102), barred}},
		command.KindReviseEntity:   {{command.ReviseEntity{Rules: notes, ID: idOf(101), Rev: 99}, hidden}, {command.ReviseEntity{Rules: notes, ID: idOf(102), Rev: 99}, barred}},
		command.KindAttachBlob:     {{command.AttachBlob{Blob: idOf(5), Whole: true, Change: update(101)}, hidden}, {command.AttachBlob{Blob: idOf(5), Whole: true, Change: update(102)}, barred}},
		command.KindDetachBlob:     {{command.DetachBlob{Change: update(101)}, hidden}, {command.DetachBlob{Blob: idOf(5), Change: update(102)}, barred}},
		command.KindDeleteEntity: {
			{command.DeleteEntity{Collection: "notes", Target: target(101)}, hidden},
			{command.DeleteEntity{Collection: "notes", Target: target(102)}, barred},
			// In the next two cases, the entity exists but is not in the collection that the
			// command names.
			{command.DeleteEntity{Collection: "frees", Target: target(101)}, hidden},
			{command.DeleteEntity{Collection: "frees", Target: target(102)}, fault.UnexpectedEntityType},
		},
		command.KindUpdateEntities:    {{command.UpdateEntities{Rules: notes, IDs: []entity.ID{idOf(101), idOf(102)}, Patch: []byte(`{"a":1}`)}, ""}},
		command.KindDeleteEntities:    {{command.DeleteEntities{Collection: "notes", IDs: []entity.ID{idOf(101), idOf(102)}}, ""}},
		command.KindCreateCollections: nil,
		command.KindPutToken:          nil,
		command.KindRevokeSessions:    nil, // For users, it only follows an operation that checks the rules.
		command.KindPutTask:           nil,
		command.KindScheduleTask:      nil,
		command.KindCancelTask:        nil,
		command.KindConnect: {
			{command.Connect{Source: refTo("notes", 101), Verb: "likes", Target: refTo("frees", 1001)}, hidden},
			{command.Connect{Source: refTo("notes", 102), Verb: "likes", Target: refTo("frees", 1001)}, barred},
			{command.Connect{Source: refTo("frees", 1001), Verb: "likes", Target: refTo("notes", 101)}, hidden},
			{command.Connect{Source: refTo("frees", 1001), Verb: "likes", Rules: notes, Patch: []byte(`{"a":1}`), Target: refTo("notes", 102)}, barred},
			{command.Connect{Source: refTo("frees", 1001), Verb: "likes", Rules: notes, Create: &command.NewEntity{ID: idOf(6), JSON: []byte("{}")}}, barred},
		},
		command.KindDisconnect: {
			{command.Disconnect{Source: refTo("notes", 101), Verb: "likes", Targets: []command.Ref{refTo("frees", 1001)}}, hidden},
			{command.Disconnect{Source: refTo("notes", 102), Verb: "likes", Targets: []command.Ref{refTo("frees", 1001)}}, barred},
			{command.Disconnect{Source: refTo("frees", 1001), Verb: "likes", Targets: []command.Ref{refTo("notes", 101)}}, hidden},
		},
		command.KindTogether: {
			{command.Together{First: update(102)}, barred},
			{command.Together{First: newOne("frees", 6, `{}`), Then: []command.Op{command.Connect{Source: refTo("notes", 102), Verb: "likes", Target: refTo("frees", 6)}}}, barred},
			{command.Together{First: newOne("frees", 6, `{}`), Then: []command.Op{command.Connect{Source: refTo("frees", 6), Verb: "likes", Target: refTo("notes", 101)}}}, hidden},
		},
		command.KindSetCredential: {
			{command.SetCredential{Collection: "users", Owner: idOf(201), Credential: command.Credential{Kind: entity.CredentialPin, Value: []byte("x")}, Expect: []byte("y")}, hidden},
			{command.SetCredential{Collection: "users", Owner: idOf(202), Credential: command.Credential{Kind: entity.CredentialPin, Value: []byte("x")}}, barred},
		},
		command.KindSetPermissions: {
			{command.SetPermissions{Collection: "users", Owner: idOf(201), Add: []string{"get:/a"}}, hidden},
			{command.SetPermissions{Collection: "users", Owner: idOf(202), Add: []string{"get:/a"}}, barred},
			// Changing a user's permissions counts as updating the user.
			{command.SetPermissions{Collection: "users", Owner: idOf(1), Add: []string{"get:/a"}}, barred},
		},
		command.KindCreateEvents: {{command.CreateEvents{Create: newOne("events", 6, `{}`), Deltas: []command.CounterDelta{delta}}, barred}},
		command.KindCountEvent:   {{command.CountEvent{Rules: typeOf("events"), ID: idOf(501), CounterDelta: delta}, hidden}},
		command.KindPost: {
			{command.Post{By: command.Publisher{Audience: entity.Members, Group: idOf(301)}, Create: newOne("activities", 6, `{}`), Task: idOf(8)}, hidden},
			{command.Post{By: command.Publisher{Audience: entity.Followers, User: idOf(1)}, Create: newOne("activities", 6, `{}`), Task: idOf(8)}, barred},
			{command.Post{By: command.Publisher{Audience: entity.Followers, User: idOf(202)}, Create: command.CreateEntities{Rules: typeOf("activities")}, Link: idOf(402), Task: idOf(8)}, barred},
			{command.Post{By: command.Publisher{User: idOf(1)}, Create: command.CreateEntities{Rules: typeOf("activities")}, Link: idOf(401), Task: idOf(8)}, hidden},
		},
		command.KindWhen: {
			{command.When{Versions: []entity.ETag{{}}, Op: command.UpdateEntity{Rules: typeOf("notes"), Target: command.Target{ID: idOf(101)}, Patch: []byte(`{}`)}}, hidden},
			{command.When{Op: command.UpdateEntity{Rules: typeOf("notes"), Target: command.Target{ID: idOf(101)}}}, hidden},
		},
		command.KindWhenExact: {
			{command.When{Exact: true, Add: []command.Addend{{Property: "a.b", Amount: "1"}}, Op: command.UpdateEntity{Rules: typeOf("notes"), Target: command.Target{ID: idOf(101)}}}, hidden},
		},
		command.KindBatch: {
			{command.Batch{Ops: []command.Op{newOne("frees", 6, `{}`), command.Connect{Source: refTo("frees", 6), Verb: "likes", Target: refTo("notes", 101)}}}, hidden},
		},
		command.KindUnlist: {{command.Unlist{Owner: refTo("users", 201), List: 1, IDs: []entity.ID{idOf(402)}}, hidden}},

		command.KindCreateTeam: {{command.CreateTeam{Rules: typeOf("groups"), Team: newOne("groups", 6, `{}`).Items[0]}, barred}},
		command.KindUpdateTeam: {
			{command.UpdateTeam{Rules: typeOf("groups"), Team: idOf(311), Patch: []byte(`{"a":1}`)}, hidden},
			{command.UpdateTeam{Rules: typeOf("groups"), Team: idOf(312), Patch: []byte(`{"a":1}`)}, barred},
		},
		command.KindDeleteTeam: {{command.DeleteTeam{Team: idOf(302)}, hidden}, {command.DeleteTeam{Team: idOf(311)}, hidden}, {command.DeleteTeam{Team: idOf(312)}, barred}},
		command.KindSetTeamMember: {
			{command.SetTeamMember{Team: idOf(311), User: idOf(1), Role: entity.TeamMember}, hidden},
			{command.SetTeamMember{Team: idOf(312), User: idOf(1), Role: entity.TeamAdmin}, barred},
		},
		command.KindInviteToTeam: {
			{command.InviteToTeam{ID: idOf(6), Team: idOf(311), Email: "bo@example.org", Role: entity.TeamMember}, hidden},
			{command.InviteToTeam{ID: idOf(6), Team: idOf(312), Email: "bo@example.org", Role: entity.TeamMember}, barred},
		},
		command.KindRevokeTeamInvitation: {{command.RevokeTeamInvitation{Team: idOf(311), ID: idOf(6)}, hidden}, {command.RevokeTeamInvitation{Team: idOf(312), ID: idOf(6)}, barred}},
		command.KindRedeemTeamInvitation: {{command.RedeemTeamInvitation{ID: idOf(6), Accept: true}, hidden}},
	}
}

// TestEveryKindEnforcesRules verifies that every kind of command is either reserved for
// administrators and the server or checked against row-level rules, and that a rejected command
// changes nothing.
func TestEveryKindEnforcesRules(t *testing.T) {
	f, decided := newGuardedFixture(t), decisions()
	ana := command.Caller{SubjectToRules: true, User: idOf(1)}
	for kind := command.Kind(1); kind < 128; kind++ {
		cases, has := decided[kind]
		if known := kind.Protocol() > 0; has != (known && kind.AllowedForUsers()) {
			t.Errorf("kind %d: AllowedForUsers = %v, but has test cases = %v", kind, kind.AllowedForUsers(), has)
		}
		for _, tc := range cases {
			before := f.dump()
			out := f.apply(command.Command{Time: 2000, App: 16, By: ana, Op: tc.op})[0]
			code := fault.Code("")
			if out.Fault != nil {
				code = out.Fault.Code
			}
			if code != tc.want || len(out.Entities) > 0 {
				t.Errorf("%+v: %v, want %q", tc.op, out, tc.want)
			}
			if d := cmp.Diff(before, f.dump()); d != "" {
				t.Errorf("%+v has changed (-before +after):\n%s", tc.op, d)
			}
		}
	}
	foreign := settingsOf(t, "notes", "", "", "", "", "")
	foreign.By = ana
	if out := f.apply(foreign)[0]; out.Fault == nil || out.Fault.Code != fault.Unauthorized {
		t.Errorf("a user sets rules: %v", out.Fault)
	}
	f.mustVerify()
}

// TestOwnAccount verifies that users can read their own account and set their own password
// regardless of the rules, and that a deleted user cannot access collections with rules.
func TestOwnAccount(t *testing.T) {
	f := newGuardedFixture(t)
	ana := command.Caller{SubjectToRules: true, User: idOf(1)}
	do := func(by command.Caller, op command.Op) fault.Code {
		t.Helper()
		if out := f.apply(command.Command{Time: 2000, App: 16, By: by, Op: op})[0]; out.Fault != nil {
			return out.Fault.Code
		}
		return ""
	}
	pin := command.SetCredential{Collection: "users", Owner: idOf(1), Credential: command.Credential{Kind: entity.CredentialPin, Value: []byte("x")}}
	if code := do(ana, pin); code != "" {
		t.Errorf("setting own PIN: %s", code)
	}
	if code := do(ana, command.Connect{Source: refTo("frees", 1001), Verb: "by", Target: refTo("users", 1)}); code != "" {
		t.Errorf("connecting to own account: %s", code)
	}
	f.accepted(command.DeleteEntity{Collection: "users", Target: command.Target{ID: idOf(1)}})
	if code := do(ana, command.DeleteEntity{Collection: "notes", Target: command.Target{ID: idOf(101)}}); code != fault.Unauthorized {
		t.Errorf("a deleted user: %q", code)
	}
}

// TestHiddenTargetIsDisconnected verifies that a caller who may update the source can remove a
// connection to a hidden entity, and that the outcome does not reveal that entity.
func TestHiddenTargetIsDisconnected(t *testing.T) {
	f := newGuardedFixture(t)
	f.accepted(command.Connect{Source: refTo("frees", 1001), Verb: "likes", Target: refTo("notes", 101)})
	f.accepted(command.Connect{Source: refTo("frees", 1001), Verb: "likes", Target: refTo("notes", 102)})
	out := f.apply(command.Command{Time: 2000, App: 16, By: command.Caller{SubjectToRules: true}, Op: command.Disconnect{
		Source: refTo("frees", 1001), Verb: "likes", Targets: []command.Ref{refTo("notes", 101), refTo("notes", 102)},
	}})[0]
	if out.Fault != nil || out.Handled != 2 || len(out.Entities) != 1 || out.Entities[0].ID != idOf(102) {
		t.Errorf("%+v", out)
	}
	for _, id := range []int{101, 102} {
		if out := f.apply(command.Command{App: 16, Op: command.Disconnect{Source: refTo("frees", 1001), Verb: "likes", Strict: true, Targets: []command.Ref{refTo("notes", id)}}})[0]; out.Fault == nil {
			t.Errorf("%d is still connected", id)
		}
	}
	f.mustVerify()
}

// TestRetryUnderRowRules verifies that a retry returns the original result, including
// server-assigned properties. The retry must not reveal later changes to an entity that the caller
// may no longer read.
func TestRetryUnderRowRules(t *testing.T) {
	f := newFixture(t, 3, 64)
	f.accepted(newOne("users", 1, `{"username":"ana"}`))
	owned := "owner = ${user}"
	f.apply(settingsOf(t, "notes", `{"owner":"${user}"}`, owned, "", owned, owned))
	ana := command.Caller{SubjectToRules: true, User: idOf(1)}
	create := command.Command{Request: requestOf(1), Time: 2000, App: 16, By: ana, Idempotent: &command.Idempotent{Key: requestOf(9)}, Op: newOne("notes", 11, `{"a":1}`)}
	rejected := command.Command{Request: requestOf(2), Time: 2000, App: 16, By: ana, Op: newOne("notes", 12, `{"owner":"bob"}`)}
	made := f.apply(create)[0]
	want := `{"a":1,"owner":"` + idOf(1).String() + `"}`
	if made.Fault != nil || string(made.Entities[0].JSON) != want {
		t.Fatalf("%+v", made)
	}
	if out := f.apply(rejected)[0]; out.Fault == nil || out.Fault.Code != fault.Unauthorized {
		t.Fatalf("%+v", out)
	}
	f.apply(settingsOf(t, "notes", "", owned, "", owned, owned))
	if out := f.apply(rejected)[0]; out.Fault == nil || out.Fault.Code != fault.Unauthorized {
		t.Errorf("the retry did not return the original rejection: %+v", out)
	}
	f.apply(settingsOf(t, "notes", `{"owner":"${user}"}`, owned, "", owned, owned))
	f.accepted(command.UpdateEntity{Rules: typeOf("notes"), Target: command.Target{ID: idOf(11)}, Patch: []byte(`{"owner":"bob","secret":1}`)})
	if out := f.apply(create)[0]; out.Fault != nil || string(out.Entities[0].JSON) != want {
		t.Errorf("after a change: %+v", out)
	}
	f.accepted(command.DeleteEntity{Collection: "notes", Target: command.Target{ID: idOf(11)}})
	if out := f.apply(create)[0]; out.Fault != nil || string(out.Entities[0].JSON) != want {
		t.Errorf("after its deletion: %+v", out)
	}
}

// TestGroupLimit verifies that a user cannot put another user into more than rule.MaxGroups groups.
// Users may exceed the limit themselves, but their requests then fail if a rule refers to groups.
func TestGroupLimit(t *testing.T) {
	f := newFixture(t, 3, 64)
	f.accepted(newOne("users", 1, `{}`))
	f.accepted(newOne("users", 2, `{}`))
	join := func(group int) command.Connect {
		return command.Connect{Source: refTo("users", 1), Verb: entity.VerbGroups, Target: refTo("groups", group), Keep: true}
	}
	for n := range rule.MaxGroups + 1 {
		f.accepted(newOne("groups", 1000+n, `{}`))
		if n < rule.MaxGroups {
			f.accepted(join(1000 + n))
		}
	}
	f.apply(settingsOf(t, "notes", "", "", "team = ${groups}", "", ""))
	want := func(what string, code fault.Code, user int, op command.Op) {
		t.Helper()
		got := fault.Code("")
		if out := f.apply(command.Command{App: 16, By: command.Caller{SubjectToRules: true, User: idOf(user)}, Op: op})[0]; out.Fault != nil {
			got = out.Fault.Code
		}
		if got != code {
			t.Errorf("%s: %q, want %q", what, got, code)
		}
	}
	note := func(id int) command.Op { return newOne("notes", id, `{"team":"`+idOf(1000).String()+`"}`) }
	want("200 groups", "", 1, note(11))
	want("another adds one more", fault.IllegalArgument, 2, join(1000+rule.MaxGroups))
	want("another adds one more as a follow-up", fault.IllegalArgument, 2, command.Together{First: newOne("items", 13, `{}`), Then: []command.Op{join(1000 + rule.MaxGroups)}})
	want("another repeats one", "", 2, join(1000))
	want("the user joins one more group", "", 1, join(1000+rule.MaxGroups))
	want("201 groups", fault.IllegalArgument, 1, note(12))
}
