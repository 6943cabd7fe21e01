package data

import (
	"fmt"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/write"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file prevents a deployment from reverting a concurrent change of a role or of the access
// mode. A build cannot lock those, because revoking access must always be possible. An
// administrator's change therefore fails the pending deployment if that writes the same role, and
// increments [tables.RoleRevision], which invalidates the deployments that are still being planned.
// Users must not be able to prevent deployments, so their conflicting changes are rejected instead.

// resolveRoleConflicts must be called at the end of every command, before [updateBuild].
func resolveRoleConflicts(tx *Tx, cmd *command.Command) error {
	if !tx.Has(protocol.RoleConflicts) || tx.App < entity.FirstApp || appliesDeployment(cmd.Op) {
		return nil
	}
	changes := declaredRoleChanges(cmd.Op)
	changes.roles = tx.Writer.ChangedRoles()
	changes.joined = tx.Writer.JoinedRoles()
	changesConfiguration := len(changes.roles) > 0 || changes.owned != nil || changes.cleared
	if !changesConfiguration && len(changes.joined) == 0 {
		return nil
	}
	// An import may have used up the budget, but must not be rejected after its last item.
	return tx.Budget.With(work.Completion, func() error {
		deployment, path, err := findRoleConflict(tx, &changes)
		if err != nil {
			return err
		}
		if !changesConfiguration && path == "" { // No plan depends on the members of a role.
			return nil
		}
		if !cmd.By.SubjectToRules {
			return overrideDeployments(tx, path)
		}
		if path != "" {
			return command.Reject(fault.Conflict, "deployment %d is still building and changes the same role; retry when it has finished", deployment)
		}
		return nil
	})
}

// overrideDeployments invalidates all plans. Unless conflict is empty, it also fails the pending
// deployment, and names that path as the cause.
func overrideDeployments(tx *Tx, conflict string) error {
	revision := tables.RoleRevision.In(tx.App)
	current, _, err := revision.Get(tx.Batch)
	if err != nil {
		return err
	}
	tx.Ledger.Waive(func() { revision.Put(tx.Batch, current+1) })
	if conflict == "" {
		return nil
	}
	b, err := tx.Writer.Build()
	if err != nil {
		return err
	}
	cause := fmt.Sprintf("%.300s was changed during the build; review the change and deploy again", conflict)
	tx.Ledger.Waive(func() { err = endBuild(tx, b, entity.DeploymentFailed, cause) })
	return err
}

// findRoleConflict returns the ID of the pending deployment, and the path of a setting that both
// its activation and changes write. The path is empty if there is no such setting.
func findRoleConflict(tx *Tx, changes *roleChanges) (deployment uint64, path string, err error) {
	pending, err := tx.Build(tx.App)
	if err != nil {
		return 0, "", err
	}
	if pending.ID == 0 || pending.Activated || pending.DryRun {
		return 0, "", nil
	}
	stored, _, err := tables.BuildCommand.In(tx.App).Get(tx.Batch)
	if err != nil {
		return 0, "", err
	}
	submission, err := command.DecodeSubmission(stored)
	if err != nil {
		return 0, "", err
	}
	return pending.ID, changes.overlap(submission), nil
}

// roleChanges describes the effects of a command on the roles that a configuration can declare.
type roleChanges struct {
	roles   []write.Role
	joined  []entity.ID // roles that have gained members
	owned   *bool       // whether the access mode becomes owner; nil if the command does not set it
	cleared bool        // whether the command starts a task that deletes all roles
}

// declaredRoleChanges returns the changes that op makes to the access mode and to all roles
// together.
func declaredRoleChanges(op command.Op) (changes roleChanges) {
	for part := range command.All(op) {
		switch part := part.(type) {
		case command.SeedRoles:
			if part.Exact {
				changes.owned = new(!part.CollectionDefaults.IsZero())
			}
		case command.PutTask:
			changes.cleared = changes.cleared || clearsRoles(&part.Task)
		}
	}
	return changes
}

func clearsRoles(t *command.NewTask) bool {
	if t.Kind != entity.TaskClear {
		return false
	}
	walk, err := entity.DecodeWalk(t.Body)
	return err == nil && walk.Collection == txn.Roles && !walk.Orphans()
}

// overlap returns the path of a setting that both c and a deployment write, or "" if there is none.
func (c *roleChanges) overlap(deployment command.SubmitDeployment) string {
	planned := declaredRoleChanges(deployment)
	if c.owned != nil && planned.owned != nil && *c.owned != *planned.owned {
		return "access"
	}
	seeded := seededRoles(deployment)
	pruned := prunedRoles(deployment)
	if c.cleared && len(seeded)+len(pruned) > 0 {
		return "roles"
	}
	for _, id := range c.joined {
		if pruned[id] {
			return "the membership of role " + id.String()
		}
	}
	at := slices.IndexFunc(c.roles, func(role write.Role) bool { return seeded[role.Name] || pruned[role.ID] })
	if at < 0 {
		return ""
	}
	return "roles." + c.roles[at].Name
}

// seededRoles returns the set of the names of the roles whose permissions a deployment sets.
func seededRoles(deployment command.SubmitDeployment) map[string]bool {
	seeded := map[string]bool{}
	for part := range command.All(deployment) {
		seed, _ := part.(command.SeedRoles)
		for i := range seed.Roles {
			name, _ := write.RoleName(seed.Roles[i].Entity.JSON)
			seeded[name] = true
		}
	}
	return seeded
}

// prunedRoles returns the set of the roles that a deployment deletes.
func prunedRoles(deployment command.SubmitDeployment) map[entity.ID]bool {
	pruned := map[entity.ID]bool{}
	for part := range command.All(deployment) {
		deletion, ok := part.(command.DeleteEntities)
		if !ok || deletion.Collection != txn.Roles {
			continue
		}
		for _, id := range deletion.IDs {
			pruned[id] = true
		}
	}
	return pruned
}

// checkRevision implements [command.Configure.IfRevision]. revision is [entity.AppModel.Revision].
func checkRevision(tx *Tx, expected *uint64, revision uint64) error {
	if expected == nil {
		return nil
	}
	if tx.trial != nil {
		// The read is not metered, because commands of protocol 13 must also see the record.
		ofRoles, _, err := tables.RoleRevision.In(tx.App).Get(tx.Unmetered)
		if err != nil {
			return err
		}
		revision += ofRoles
	}
	if *expected != revision {
		return command.Reject(fault.PreconditionFailed, "configuration of the application was modified concurrently")
	}
	return nil
}
