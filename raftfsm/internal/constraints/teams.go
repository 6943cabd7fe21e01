package constraints

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// CheckLastAdmin rejects a user's command that deletes the account of a team's only admin.
func (k *Checker) CheckLastAdmin(c *catalog.Collection, e *entity.Entity) error {
	if !k.tx.By.SubjectToRules {
		return nil
	}
	roles, err := k.finder.TeamRolesOf(c, e)
	if err != nil {
		return err
	}
	for _, role := range roles {
		if err := k.CheckOtherAdmin(e.ID, role.Team); err != nil {
			return err
		}
	}
	return nil
}

// CheckOtherAdmin rejects a user's command if the given user is the only admin of a team. It allows
// the command while teams are disabled, because the user then cannot appoint another admin.
func (k *Checker) CheckOtherAdmin(user, team entity.ID) error {
	tx := k.tx
	admins, _, err := tables.Teams.In(tx.App).Get(tx.Batch, team)
	if err != nil {
		return err
	}
	if admins == 0 || !tx.By.SubjectToRules {
		return nil
	}
	app, err := k.finder.AppModel()
	if err != nil {
		return err
	}
	if !app.Teams.Enabled() {
		return nil
	}
	role, err := storage.RoleIn(tx.Batch, tx.App, user, team)
	if err != nil {
		return err
	}
	if role != entity.TeamAdmin {
		return nil
	}
	return k.checkRemainingAdmins(admins - 1)
}

// checkRemainingAdmins rejects a command that leaves a team with n admins, unless one of them is
// certain to remain.
func (k *Checker) checkRemainingAdmins(n entity.Counter) error {
	if n == 0 {
		return command.Reject(fault.LastAdmin, "team must keep at least one admin; promote another member or delete the team first")
	}
	users, err := k.tx.Peek(txn.Users)
	if err != nil {
		return err
	}
	possible, err := k.finder.MayHaveOrphans(users)
	if err != nil {
		return err
	}
	if !possible {
		return nil
	}
	pending, err := k.finder.PendingDeletion(lookup.CascadeParents(users))
	if err != nil {
		return err
	}
	if pending == "" {
		return nil
	}
	return command.Reject(fault.LastAdmin, "team must keep at least one admin, and a deletion in collection %s may delete the others; retry later", pending)
}
