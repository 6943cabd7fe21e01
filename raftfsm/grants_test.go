package raftfsm

import (
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const grantsApp = entity.FirstApp

var roleRules = command.Rules{Collection: "roles", Type: "role", Unique: []string{"name"}, Required: []string{"name"}}

// applyOp applies an operation to an application and returns its outcome.
func (f *fixture) applyOp(app entity.AppID, op command.Op) command.Outcome {
	f.t.Helper()
	return f.apply(command.Command{App: app, Time: 1000 + int64(f.index), Op: op})[0]
}

// mustApply is like applyOp but fails the test if the command is rejected.
func (f *fixture) mustApply(app entity.AppID, op command.Op) command.Outcome {
	f.t.Helper()
	out := f.applyOp(app, op)
	if out.Fault != nil {
		f.t.Fatalf("%T: %v", op, out.Fault)
	}
	return out
}

func (f *fixture) wantRejected(app entity.AppID, code fault.Code, op command.Op) {
	f.t.Helper()
	if out := f.applyOp(app, op); out.Fault == nil || out.Fault.Code != code {
		f.t.Errorf("%T: %v, want %s", op, out.Fault, code)
	}
}

func (f *fixture) grants(owner entity.ID) []string {
	f.t.Helper()
	v := f.state.View(f.machine.cfg.Partition)
	list, err := tables.Keys(v, tables.Grants.In(grantsApp).Of(owner))
	if err != nil {
		f.t.Fatal(err)
	}
	if err := v.Close(); err != nil {
		f.t.Fatal(err)
	}
	return list
}

func seed(reset bool, names ...string) command.SeedRoles {
	op := command.SeedRoles{Rules: roleRules, Reset: reset}
	for i, name := range names {
		op.Roles = append(op.Roles, command.NewRole{
			Entity:      command.NewEntity{ID: idOf(100 + i), Created: 5, JSON: []byte(`{"name":"` + name + `"}`)},
			Permissions: []string{"get:/" + name, "put:/" + name},
		})
	}
	return op
}

func TestPermissionsOfAnOwner(t *testing.T) {
	f := newFixture(t, 3, 0)
	f.mustApply(grantsApp, seed(false, "guest", "default"))
	guest, other := idOf(100), idOf(101)
	if got := f.grants(guest); !slices.Equal(got, []string{"get:/guest", "put:/guest"}) {
		t.Errorf("seeded %q", got)
	}
	before := f.machine.Version(grantsApp)
	f.mustApply(grantsApp, command.SetPermissions{Collection: "roles", Owner: guest, Add: []string{"*:/a", "get:/guest"}, Remove: []string{"put:/guest", "put:/guest"}})
	if got := f.grants(guest); !slices.Equal(got, []string{"*:/a", "get:/guest"}) {
		t.Errorf("changed %q", got)
	}
	if after := f.machine.Version(grantsApp); after.Grants == before.Grants || after.Principals != before.Principals {
		t.Errorf("version %+v, before %+v", after, before)
	}
	f.mustApply(grantsApp, command.SetPermissions{Collection: "roles", Owner: guest, Add: []string{"x"}})
	f.mustApply(grantsApp, command.SetPermissions{Collection: "roles", Owner: guest, Add: []string{"x"}, Remove: []string{"x"}})
	if got := f.grants(guest); !slices.Equal(got, []string{"*:/a", "get:/guest", "x"}) {
		t.Errorf("a permission that is both removed and added must remain; got %q", got)
	}
	var many []string
	for i := range command.MaxPermissions {
		many = append(many, strings.Repeat("p", i+1))
	}
	f.wantRejected(grantsApp, fault.ServiceResourceNotFound, command.SetPermissions{Collection: "roles", Owner: idOf(7), Add: []string{"a"}})
	f.wantRejected(grantsApp, fault.IllegalArgument, command.SetPermissions{Collection: "items", Owner: guest, Add: []string{"a"}})
	f.wantRejected(grantsApp, fault.IllegalArgument, command.SetPermissions{Collection: "roles", Owner: guest, Add: []string{""}})
	f.wantRejected(grantsApp, fault.IllegalArgument, command.SetPermissions{Collection: "roles", Owner: guest, Add: []string{strings.Repeat("x", command.MaxPermission+1)}})
	f.wantRejected(grantsApp, fault.IllegalArgument, command.SetPermissions{Collection: "roles", Owner: guest, Add: many})
	f.wantRejected(grantsApp, fault.ServiceResourceNotFound, command.SetPermissions{Collection: "roles", Owner: guest, Add: []string{"y"}, Remove: []string{"x", "no:/such"}})
	if got := f.grants(guest); len(got) != 3 {
		t.Errorf("rejected commands changed the permissions to %q", got)
	}
	f.mustVerify()
	f.mustApply(grantsApp, command.DeleteEntity{Collection: "roles", Target: command.Target{ID: guest}})
	f.mustApply(grantsApp, command.DeleteEntities{Collection: "roles", IDs: []entity.ID{other}})
	if a, b := f.grants(guest), f.grants(other); len(a)+len(b) > 0 {
		t.Errorf("deleted roles keep %q and %q", a, b)
	}
	f.mustVerify()
}

func TestSeedingAndResettingRoles(t *testing.T) {
	f := newFixture(t, 3, 0)
	if out := f.mustApply(grantsApp, seed(false, "guest", "default")); len(out.Entities) != 2 {
		t.Errorf("created %d roles", len(out.Entities))
	}
	if out := f.mustApply(grantsApp, seed(false, "guest", "more")); len(out.Entities) != 0 {
		t.Error("seeded twice")
	}
	guest := idOf(100)
	f.mustApply(grantsApp, command.SetPermissions{Collection: "roles", Owner: guest, Add: []string{"extra"}, Remove: []string{"get:/guest"}})
	f.mustApply(grantsApp, command.DeleteEntity{Collection: "roles", Target: command.Target{ID: idOf(101)}})
	again := seed(true, "guest", "default")
	again.Roles[0].Entity.ID, again.Roles[1].Entity.ID = idOf(200), idOf(201)
	out := f.mustApply(grantsApp, again)
	if len(out.Entities) != 1 || out.Entities[0].ID != idOf(201) || len(out.Errors) != 0 {
		t.Errorf("reset created %v, errors %v", out.Entities, out.Errors)
	}
	if got := f.grants(guest); !slices.Equal(got, []string{"extra", "get:/guest", "put:/guest"}) {
		t.Errorf("reset left %q", got)
	}
	if got := f.grants(idOf(201)); len(got) != 2 {
		t.Errorf("the role that was missing has %q", got)
	}
	f.mustVerify()
}

func TestTogetherIsAtomic(t *testing.T) {
	f := newFixture(t, 3, 0)
	users := command.Rules{Collection: "users", Type: "user", Unique: []string{"username"}}
	create := func(n int, name string) command.CreateEntities {
		return command.CreateEntities{Rules: users, Items: []command.NewEntity{{ID: idOf(n), Created: 5, JSON: []byte(`{"username":"` + name + `"}`)}}}
	}
	token := command.PutToken{Hash: [32]byte{1}, Token: entity.Token{Kind: entity.PrincipalAppUser, Principal: idOf(1), Purpose: entity.TokenConfirm}}
	task := command.PutTask{Task: command.NewTask{ID: idOf(50), Kind: "mail", Body: []byte("b")}}
	bad := command.PutTask{Task: command.NewTask{ID: idOf(51), Kind: "not a kind"}}
	invalid := command.Together{First: create(3, "bo"), Then: []command.Op{bad}}
	f.wantRejected(grantsApp, fault.IllegalArgument, invalid)
	absent := command.Ref{Collection: "users", Target: command.Target{ID: idOf(99)}}
	then := []command.Op{command.CancelTask{ID: idOf(52)}, command.Disconnect{Source: absent, Verb: entity.VerbDevices, Targets: []command.Ref{absent}}, token, task}
	both := command.Command{App: grantsApp, Time: 9, Request: requestOf(1), Op: command.Together{First: create(1, "ann"), Then: then}}
	out := f.apply(both)[0]
	if out.Fault != nil || len(out.Entities) != 1 || out.Entities[0].ID != idOf(1) {
		t.Fatalf("outcome %+v", out)
	}
	found := func() (tokens, tasks bool) {
		v := f.state.View(3)
		_, tokens, err := tables.Tokens.In(grantsApp).Get(v, token.Hash)
		if err != nil {
			t.Fatal(err)
		}
		_, tasks, err = tables.Tasks.Get(v, idOf(50))
		if err != nil {
			t.Fatal(err)
		}
		if err := v.Close(); err != nil {
			t.Fatal(err)
		}
		return tokens, tasks
	}
	if tokens, tasks := found(); !tokens || !tasks {
		t.Errorf("token %v, task %v", tokens, tasks)
	}
	if again := f.apply(both)[0]; again.Fault != nil || string(again.Entities[0].JSON) != `{"username":"ann"}` {
		t.Errorf("a retry got %+v", again)
	}
	f.mustApply(grantsApp, command.RevokeToken{Hash: token.Hash})
	f.wantRejected(grantsApp, fault.Duplicate, command.Together{First: create(2, "ANN"), Then: []command.Op{token}})
	if tokens, _ := found(); tokens {
		t.Error("a follow-up was applied although the first operation was rejected")
	}
	f.mustVerify()
}

// TestTogetherDoesNotNest verifies that the decoder rejects nested Together operations, whose depth
// would be limited only by the entry size.
func TestTogetherDoesNotNest(t *testing.T) {
	inner := command.Together{First: command.RevokeToken{}}
	for name, op := range map[string]command.Op{
		"as the first operation": command.Together{First: inner},
		"behind":                 command.Together{First: command.RevokeToken{}, Then: []command.Op{inner}},
		"a purge behind":         command.Together{First: command.RevokeToken{}, Then: []command.Op{command.PurgeApplication{}}},
		"a step first":           command.Together{First: command.StepTask{}},
	} {
		if _, err := command.DecodeEntry(command.AppendEntry(nil, []command.Command{{App: grantsApp, Op: op}})); !fault.Is(err, fault.Corrupt) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestMembershipAndRestore(t *testing.T) {
	f := newFixture(t, entity.System, 0)
	const app = entity.Management
	owner := command.NewEntity{ID: idOf(2), Created: 1, JSON: []byte(`{"username":"ann","email":"ann@example.org"}`)}
	other := command.NewEntity{ID: idOf(3), Created: 1, JSON: []byte(`{"username":"bob","email":"bob@example.org"}`)}
	f.mustApply(app, command.CreateOrganization{
		Organization: command.NewEntity{ID: idOf(1), Created: 1, JSON: []byte(`{"name":"acme"}`)}, Name: "acme", Owner: &owner,
		Application: &command.NewApplication{ID: idOf(9), Name: "shop", Partition: 5, Secret: "old"},
	})
	f.mustApply(app, command.CreateEntities{Rules: command.Admins(), Items: []command.NewEntity{other}})
	f.wantRejected(app, fault.UnableToLeave, command.SetMembership{Organization: idOf(1), Admin: idOf(2)})
	f.wantRejected(app, fault.ServiceResourceNotFound, command.SetMembership{Organization: idOf(1), Admin: idOf(8), Member: true})
	f.wantRejected(app, fault.ServiceResourceNotFound, command.SetMembership{Organization: idOf(8), Admin: idOf(2), Member: true})
	for i, want := range []bool{true, false} {
		if out := f.mustApply(app, command.SetMembership{Organization: idOf(1), Admin: idOf(3), Member: true}); out.Created != want || out.Entities[0].ID != idOf(3) {
			t.Errorf("SetMembership call %d: unexpected outcome %+v", i+1, out)
		}
	}
	f.mustApply(app, command.SetMembership{Organization: idOf(1), Admin: idOf(2)})
	f.wantRejected(app, fault.UnableToLeave, command.SetMembership{Organization: idOf(1), Admin: idOf(3)})
	f.mustVerify()

	restore := command.RestoreApplication{Organization: idOf(1), Application: idOf(9), Secret: command.Credential{Kind: entity.CredentialSecret, Value: []byte("new")}}
	f.wantRejected(app, fault.EntityNotFound, restore)
	remove := command.DeleteApplication{Organization: idOf(1), Application: idOf(9), PurgeAt: 10_000_000}
	f.mustApply(app, remove)
	second := command.CreateApplication{Organization: idOf(1), Application: command.NewApplication{ID: idOf(10), Name: "shop", Partition: 5}}
	f.mustApply(app, second)
	f.wantRejected(app, fault.Conflict, restore)
	f.mustVerify()
	f.wantRejected(app, fault.Conflict, command.DeleteApplication{Organization: idOf(1), Application: idOf(10)})
	f.mustApply(app, command.CreateApplication{Organization: idOf(1), Application: command.NewApplication{ID: idOf(11), Name: "other", Partition: 5}})
	f.mustApply(app, command.DeleteApplication{Organization: idOf(1), Application: idOf(11), PurgeAt: 10_000_000})
	late := command.Command{App: app, Time: 10_000_000 - 1000, Op: command.RestoreApplication{Organization: idOf(1), Application: idOf(11), Secret: restore.Secret}}
	if out := f.apply(late)[0]; out.Fault == nil || out.Fault.Code != fault.EntityNotFound {
		t.Errorf("restored a second before the purge: %+v", out)
	}
	back := late
	back.Time = 5000
	if out := f.apply(back)[0]; out.Fault != nil || len(out.Entities) != 1 || out.Entities[0].ID != idOf(11) {
		t.Errorf("restored: %+v", out)
	}
	v := f.state.View(entity.System)
	c, _, err := tables.Credentials.In(app).Of(idOf(11)).Get(v, entity.CredentialSecret)
	if err != nil || string(c.Value) != "new" {
		t.Errorf("secret %q, %v", c.Value, err)
	}
	if _, planned, err := tables.Tasks.Get(v, idOf(11)); err != nil || planned {
		t.Errorf("purge task exists = %v, want false (error: %v)", planned, err)
	}
	if err := v.Close(); err != nil {
		t.Fatal(err)
	}
	f.mustVerify()
}

func TestTouchToken(t *testing.T) {
	f := newFixture(t, 3, 0)
	hash := [32]byte{5}
	f.mustApply(grantsApp, command.PutToken{Hash: hash, Token: entity.Token{Kind: entity.PrincipalAppUser, Principal: idOf(1), Created: 10, Expires: 99}})
	f.mustApply(grantsApp, command.TouchToken{Hash: hash, Accessed: 50, Inactive: 40})
	f.mustApply(grantsApp, command.TouchToken{Hash: hash, Accessed: 45, Inactive: 3})
	f.mustApply(grantsApp, command.TouchToken{Hash: [32]byte{6}, Accessed: 45})
	v := f.state.View(3)
	got, ok, err := tables.Tokens.In(grantsApp).Get(v, hash)
	if err != nil || !ok || got.Accessed != 50 || got.Inactive != 40 || got.Expires != 99 {
		t.Errorf("%+v, %v, %v", got, ok, err)
	}
	if err := v.Close(); err != nil {
		t.Fatal(err)
	}
	f.mustVerify()
}

func TestInvitations(t *testing.T) {
	f := newFixture(t, entity.System, 0)
	const app = entity.Management
	owner := command.NewEntity{ID: idOf(2), Created: 1, JSON: []byte(`{"username":"ann","email":"ann@example.org"}`)}
	other := command.NewEntity{ID: idOf(3), Created: 1, JSON: []byte(`{"username":"bob","email":"bob@example.org"}`)}
	f.mustApply(app, command.CreateOrganization{
		Organization: command.NewEntity{ID: idOf(1), Created: 1, JSON: []byte(`{"name":"acme"}`)}, Name: "acme", Owner: &owner,
	})
	f.mustApply(app, command.CreateEntities{Rules: command.Admins(), Items: []command.NewEntity{other}})
	invite := func(whom int, open bool) command.SetInvitation {
		return command.SetInvitation{Organization: idOf(1), Invitee: idOf(whom), Open: open, Label: "x"}
	}
	accept := command.SetMembership{Organization: idOf(1), Admin: idOf(3), Member: true, Invitations: []entity.ID{idOf(3), idOf(9)}, Invited: true}
	changes := func(op command.Op, want bool) {
		t.Helper()
		if out := f.mustApply(app, op); out.Created != want {
			t.Errorf("%+v: changed %v", op, out.Created)
		}
	}
	f.wantRejected(app, fault.Unauthorized, accept)
	changes(invite(9, true), true)
	changes(invite(9, true), false)
	f.mustVerify()
	changes(invite(9, false), true)
	f.wantRejected(app, fault.Unauthorized, accept)
	changes(invite(9, true), true)
	changes(accept, true)
	changes(invite(9, false), false) // Closing the invitation changes nothing, because accepting it has already closed it.
	f.wantRejected(app, fault.ServiceResourceNotFound, command.SetInvitation{Organization: idOf(7), Invitee: idOf(3), Open: true})
	f.wantRejected(app, fault.IllegalArgument, command.SetInvitation{Organization: idOf(1), Open: true})

	for i := range command.MaxInvitations {
		whom := entity.ID{1, byte(i >> 8), byte(i)}
		f.mustApply(app, command.SetInvitation{Organization: idOf(1), Invitee: whom, Open: true})
	}
	f.wantRejected(app, fault.IllegalArgument, invite(9, true))
	f.mustApply(app, command.SetInvitation{Organization: idOf(1), Invitee: entity.ID{1}})
	changes(invite(9, true), true)
	f.mustVerify()
}
