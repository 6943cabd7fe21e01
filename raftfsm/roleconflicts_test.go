package raftfsm

import (
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// The roles of a [roleFixture]. Its deployment changes the editor, prunes the old role and creates
// the new one.
const editorRole, oldRole, newRole, otherRole = 101, 102, 103, 104

type roleFixture struct{ *fixture }

func namedRole(id int, name string) command.NewEntity {
	return command.NewEntity{ID: idOf(id), Created: 1, JSON: []byte(`{"name":"` + name + `"}`)}
}

func seedRoles(permission string, roles ...command.NewEntity) command.SeedRoles {
	op := command.SeedRoles{Rules: roleRules, Exact: true}
	for _, role := range roles {
		op.Roles = append(op.Roles, command.NewRole{Entity: role, Permissions: []string{permission}})
	}
	return op
}

func newRoleFixture(t *testing.T) roleFixture {
	f := roleFixture{newFixture(t, testPartition, 0)}
	seed := seedRoles("get:/a", namedRole(editorRole, "editor"), namedRole(oldRole, "old"), namedRole(otherRole, "other"))
	seed.Exact = false
	f.mustApply(grantsApp, seed)
	f.mustApply(grantsApp, newItem(1, `{}`))
	return f
}

func roleDeployment(revision uint64) command.SubmitDeployment {
	configure := command.Configure{IfRevision: &revision, Before: []command.Op{
		seedRoles("get:/**", namedRole(editorRole, "editor"), namedRole(newRole, "new")),
		command.DeleteEntities{Collection: "roles", IDs: []entity.ID{idOf(oldRole)}},
	}}
	return command.SubmitDeployment{Ops: []command.Op{configure}, Migrated: []string{"items"}}
}

func (f roleFixture) hasFailed() bool {
	f.t.Helper()
	var d entity.Deployment
	f.editState(func(b *storage.Batch) {
		var err error
		d, _, err = tables.Deployments.In(grantsApp).Get(b, 1)
		if err != nil {
			f.t.Fatal(err)
		}
	})
	return d.State == entity.DeploymentFailed
}

func revokeFrom(role int) command.Op {
	return command.SetPermissions{Collection: "roles", Owner: idOf(role), Remove: []string{"get:/a"}}
}

func TestRoleChangeFailsConflictingDeployment(t *testing.T) {
	update := func(role int, patch string) command.Op {
		return command.UpdateEntity{Rules: roleRules, Target: command.Target{ID: idOf(role)}, Patch: []byte(patch)}
	}
	load := func(role command.NewEntity) command.Op {
		return command.ImportEntities{Rules: roleRules, Replace: true, Items: []command.ImportItem{{NewEntity: role, Permissions: []string{"get:/b"}}}}
	}
	for name, c := range map[string]struct {
		op        command.Op
		conflicts bool
	}{
		"revocation":           {revokeFrom(editorRole), true},
		"deletion":             {command.DeleteEntity{Collection: "roles", Target: command.Target{ID: idOf(editorRole)}}, true},
		"title of pruned role": {update(oldRole, `{"title":"x"}`), true},
		"rename to new role":   {update(otherRole, `{"name":"NEW"}`), true},
		"replacing import":     {load(namedRole(editorRole, "editor")), true},
		"creating import":      {load(namedRole(105, "new")), true},
		"seed of pruned role":  {seedRoles("get:/b", namedRole(105, "old")), true},
		"unrelated revocation": {revokeFrom(otherRole), false},
		"unrelated import":     {load(namedRole(105, "another")), false},
	} {
		for _, protocol := range []uint32{13, 14} {
			f := newRoleFixture(t)
			f.mustApply(grantsApp, roleDeployment(0))
			f.protocol = protocol
			f.mustApply(grantsApp, c.op)
			if got, want := f.hasFailed(), c.conflicts && protocol == 14; got != want {
				t.Errorf("%s under protocol %d: deployment failed = %v, want %v", name, protocol, got, want)
			}
			f.mustVerify()
		}
	}
}

func TestUserCannotChangeRoleOfPendingDeployment(t *testing.T) {
	f := newRoleFixture(t)
	f.mustApply(grantsApp, roleDeployment(0))
	out := f.apply(command.Command{App: grantsApp, By: command.Caller{SubjectToRules: true}, Op: revokeFrom(editorRole)})[0]
	if out.Fault == nil || out.Fault.Code != fault.Conflict || f.hasFailed() {
		t.Errorf("got %v, want a conflict that keeps the deployment", out.Fault)
	}
}

func TestRoleChangeInvalidatesOnlyPlansOfDeployments(t *testing.T) {
	f := newRoleFixture(t)
	f.mustApply(grantsApp, revokeFrom(editorRole))
	for _, f.protocol = range []uint32{13, 14} {
		f.wantRejected(grantsApp, fault.PreconditionFailed, roleDeployment(0))
	}
	f.mustApply(grantsApp, command.Configure{IfRevision: new(uint64(0))}) // A restore changes roles after its plan.
	f.mustApply(grantsApp, roleDeployment(2))
}
