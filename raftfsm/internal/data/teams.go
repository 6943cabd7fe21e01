package data

import (
	"bytes"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// maxInvitationURL is the maximum length of [entity.TeamSettings.InvitationURL], in bytes.
const maxInvitationURL = 2048

// maxUserRoles limits the role records of a user, all of which the user's deletion loads. It is
// needed because administrators can add a user to more than [rule.MaxGroups] groups.
const maxUserRoles = 1000

func errTeamNotFound() error { return command.Reject(fault.ServiceResourceNotFound, "team not found") }

// checkTeamSettings rejects invalid team settings.
func checkTeamSettings(tx *Tx, t *entity.TeamSettings) error {
	if !t.Enabled() {
		return nil
	}
	defaults, _, err := tables.CollectionDefaults.In(tx.App).Get(tx.Batch)
	switch {
	case err != nil:
		return err
	case defaults.IsZero():
		return command.Reject(fault.IllegalArgument, "setting teams requires the access mode owner")
	case len(t.Roles) > entity.MaxTeamRoles || !slices.Contains(t.Roles, entity.TeamAdmin) || !slices.Contains(t.Roles, entity.TeamMember):
		return command.Reject(fault.IllegalArgument, "teams.roles must list at most %d roles, including admin and member", entity.MaxTeamRoles)
	case slices.ContainsFunc(t.Roles, func(role string) bool { return !entity.ValidTeamRole(role) }):
		return command.Reject(fault.IllegalArgument, "team role must be 1 to %d lowercase letters, digits, hyphens or underscores", entity.MaxTeamRole)
	case len(t.InvitationURL) > maxInvitationURL:
		return command.Reject(fault.IllegalArgument, "teams.invitationUrl must be at most %d bytes long", maxInvitationURL)
	}
	return nil
}

// teamSettings returns an application's team settings. It rejects the command if the application
// has no teams or the caller is a guest.
func teamSettings(tx *Tx) (entity.AppModel, error) {
	tx.Meter.Add(txn.PriceGet)
	a, err := tx.Finder.AppModel()
	switch {
	case err != nil:
	case tx.By.SubjectToRules && tx.By.User.IsZero():
		err = command.Reject(fault.Unauthorized, "teams require a signed-in user")
	case !a.Teams.Enabled():
		err = command.Reject(fault.ServiceResourceNotFound, "teams are not enabled for this application")
	}
	return a, err
}

// authorizeTeam checks that id is a team and that the caller is unrestricted or one of its members.
// If needAdmin is set, the member must be a team admin.
func authorizeTeam(tx *Tx, id entity.ID, needAdmin bool) (entity.AppModel, error) {
	a, err := teamSettings(tx)
	if err != nil {
		return a, err
	}
	_, isTeam, err := tables.Teams.In(tx.App).Get(tx.Batch, id)
	if err != nil {
		return a, err
	}
	role := entity.TeamAdmin
	if tx.By.SubjectToRules {
		role, err = storage.RoleIn(tx.Batch, tx.App, tx.By.User, id)
		if err != nil {
			return a, err
		}
	}
	if !isTeam || role == "" {
		return a, errTeamNotFound()
	}
	if needAdmin && role != entity.TeamAdmin {
		return a, command.Reject(fault.Unauthorized, "operation requires the team role admin")
	}
	return a, checkTeamNotOrphan(tx, id)
}

// checkTeamNotOrphan rejects a command from which a pending cascade hides the team.
func checkTeamNotOrphan(tx *Tx, id entity.ID) error {
	err := checkNotHiddenOrphan(tx, txn.Groups, id)
	if lookup.IsNotFound(err) {
		return errTeamNotFound()
	}
	return err
}

func checkTeamRole(teams *entity.TeamSettings, role string) error {
	if !slices.Contains(teams.Roles, role) {
		return command.Reject(fault.IllegalArgument, "unknown team role %q", command.Excerpt(role))
	}
	return nil
}

// checkLeaving rejects a user's command that removes another user from a team, or the last admin.
func checkLeaving(tx *Tx, user entity.ID, targets []command.Ref) error {
	if !tx.By.SubjectToRules {
		return nil
	}
	a, err := tx.Finder.AppModel()
	if err != nil {
		return err
	}
	if !a.HasTeams {
		return nil
	}
	for i := range targets {
		group, found, err := tx.Finder.Resolve(&targets[i])
		switch {
		case err != nil || !found:
		case user != tx.By.User:
			err = tx.rules.CheckNotTeam(group.Collection, group.ID)
		default:
			err = tx.constraints.CheckOtherAdmin(user, group.ID)
		}
		if err := tx.CheckBudgetAfter(err); err != nil {
			return err
		}
	}
	return tx.CheckBudget()
}

// markTeam makes a group a team, unless it already is one.
func markTeam(tx *Tx, id entity.ID) error {
	_, isTeam, err := tables.Teams.In(tx.App).Get(tx.Batch, id)
	if err != nil {
		return err
	}
	if isTeam {
		return nil
	}
	tx.edges.PutTeam(id, 0)
	a, err := tx.Finder.AppModel()
	if err != nil {
		return err
	}
	if !a.HasTeams {
		a.HasTeams = true
		putAppModel(tx, &a)
	}
	return nil
}

// memberAccount returns the account of a user who is or becomes a member of a team.
func memberAccount(tx *Tx, id entity.ID) (lookup.Located, error) {
	user, found, err := tx.Finder.Resolve(&command.Ref{Collection: txn.Users, Target: command.Target{ID: id}})
	user.JSON = bytes.Clone(user.JSON)
	if err != nil {
		return user, err
	}
	if !found {
		return user, command.Reject(fault.ServiceResourceNotFound, "team member not found")
	}
	return user, nil
}

// setRole gives a user a role in a team, and adds the user to the team if necessary. The caller
// must already have been authorized. If setRole returns a rejection, it has written nothing.
func setRole(tx *Tx, user *lookup.Located, team entity.ID, role string) error {
	current, err := storage.RoleIn(tx.Batch, tx.App, user.ID, team)
	if err != nil {
		return err
	}
	if current == role {
		return nil
	}
	if current == "" {
		if err := addMember(tx, user, team); err != nil {
			return err
		}
	}
	end, _, err := tx.Finder.Locate(team)
	if err != nil {
		return err
	}
	roles := tables.TeamRoles.In(tx.App).Of(user.End())
	if current == entity.TeamMember {
		if n, err := roles.Count(tx.Batch); err != nil {
			return err
		} else if n >= maxUserRoles {
			return command.Reject(fault.IllegalArgument, "user must have a role other than member in at most %d teams", maxUserRoles)
		}
	}
	if err := tx.edges.RemoveRole(roles.Key(tx.Partition, end), &entity.TeamRole{Team: team, Role: current}); err != nil {
		return err
	}
	touchMemberships(tx, entity.VerbGroups)
	if role != entity.TeamMember {
		roles.Put(tx.Batch, end, entity.TeamRole{Team: team, Role: role})
	}
	if role != entity.TeamAdmin {
		return nil
	}
	admins, _, err := tables.Teams.In(tx.App).Get(tx.Batch, team)
	tx.edges.PutTeam(team, admins+1)
	return err
}

// addMember connects a user to a team on the server's authority.
func addMember(tx *Tx, user *lookup.Located, team entity.ID) error {
	verb, _, err := lookUpVerb(tx, entity.VerbGroups)
	if err != nil {
		return err
	}
	if n, err := storage.EdgeCount(tx.Batch, tx.App, user.End(), keys.Outbound, verb.id); err != nil {
		return err
	} else if n >= rule.MaxGroups {
		return command.Reject(fault.IllegalArgument, "user already belongs to the maximum of %d groups", rule.MaxGroups)
	}
	return tx.rules.AsServer(func() error {
		_, err := Connect(tx, &command.Connect{
			Source: command.Ref{Collection: txn.Users, Target: command.Target{ID: user.ID}},
			Verb:   entity.VerbGroups,
			Target: command.Ref{Collection: txn.Groups, Target: command.Target{ID: team}},
			Keep:   true,
		})
		return err
	})
}

// teamResult returns a result that contains a team.
func teamResult(tx *Tx, id entity.ID) (txn.Result, error) {
	team, found, err := tx.Finder.Resolve(&command.Ref{Collection: txn.Groups, Target: command.Target{ID: id}})
	if err != nil {
		return txn.Result{}, err
	}
	if !found {
		return txn.Result{}, fault.New(fault.Corrupt, "team %s of application %d has no group", id, tx.App)
	}
	team.JSON = bytes.Clone(team.JSON)
	res := txn.NewResult(1)
	addCopy(tx, &res, team.Collection, team.Entity) // The caller may leave the team before a retry.
	return res, nil
}

func checkGroupRules(rules *command.Rules) error {
	if rules.Collection != txn.Groups {
		return command.Reject(fault.IllegalArgument, "teams must be stored in collection groups")
	}
	return nil
}

// CreateTeam applies a [command.CreateTeam].
func CreateTeam(tx *Tx, op *command.CreateTeam) (txn.Result, error) {
	if _, err := teamSettings(tx); err != nil {
		return txn.Result{}, err
	}
	if err := checkGroupRules(&op.Rules); err != nil {
		return txn.Result{}, err
	}
	if _, err := createEntities(tx, &command.CreateEntities{Rules: op.Rules, Items: []command.NewEntity{op.Team}}, nil); err != nil {
		return txn.Result{}, err
	}
	if err := markTeam(tx, op.Team.ID); err != nil {
		return txn.Result{}, err
	}
	if tx.By.SubjectToRules {
		user, err := memberAccount(tx, tx.By.User)
		if err != nil {
			return txn.Result{}, err
		}
		if err := setRole(tx, &user, op.Team.ID, entity.TeamAdmin); err != nil {
			return txn.Result{}, err
		}
	}
	return teamResult(tx, op.Team.ID)
}

// UpdateTeam applies a [command.UpdateTeam].
func UpdateTeam(tx *Tx, op *command.UpdateTeam) (txn.Result, error) {
	if err := checkGroupRules(&op.Rules); err != nil {
		return txn.Result{}, err
	}
	if _, err := authorizeTeam(tx, op.Team, true); err != nil {
		return txn.Result{}, err
	}
	tx.rules.AdmitTeamAdmin(op.Team)
	c, err := tx.Peek(txn.Groups)
	if err != nil {
		return txn.Result{}, err
	}
	updated, err := UpdateEntity(tx, &command.UpdateEntity{Rules: op.Rules, Target: command.Target{ID: op.Team}, Patch: op.Patch})
	if err != nil {
		return txn.Result{}, err
	}
	res := txn.NewResult(1)
	addCopy(tx, &res, c, updated.Entities[0])
	return res, nil
}

// DeleteTeam applies a [command.DeleteTeam].
func DeleteTeam(tx *Tx, op *command.DeleteTeam) (txn.Result, error) {
	if _, err := authorizeTeam(tx, op.Team, true); err != nil {
		return txn.Result{}, err
	}
	tx.rules.AdmitTeamAdmin(op.Team)
	return DeleteEntity(tx, &command.DeleteEntity{Collection: txn.Groups, Target: command.Target{ID: op.Team}})
}

// SetTeamMember applies a [command.SetTeamMember].
func SetTeamMember(tx *Tx, op *command.SetTeamMember) (txn.Result, error) {
	leaves := op.Role == "" && op.User == tx.By.User
	a, err := authorizeTeam(tx, op.Team, !leaves)
	if err != nil {
		return txn.Result{}, err
	}
	if op.Role != "" {
		if err := checkTeamRole(&a.Teams, op.Role); err != nil {
			return txn.Result{}, err
		}
		if err := checkNotHiddenOrphan(tx, txn.Users, op.User); err != nil {
			return txn.Result{}, err
		}
	}
	user, err := memberAccount(tx, op.User)
	if err != nil {
		return txn.Result{}, err
	}
	err = changeMember(tx, op, &user)
	res := txn.NewResult(1)
	addCopy(tx, &res, user.Collection, user.Entity)
	return res, err
}

// changeMember gives a user the role in op, or removes the user from the team if Role is empty.
func changeMember(tx *Tx, op *command.SetTeamMember, user *lookup.Located) error {
	current, err := storage.RoleIn(tx.Batch, tx.App, op.User, op.Team)
	if err != nil {
		return err
	}
	mayAdd := op.Role != "" && !tx.By.SubjectToRules
	if current == "" && !mayAdd {
		return command.Reject(fault.ServiceResourceNotFound, "team member not found")
	}
	if op.Role != entity.TeamAdmin {
		if err := tx.constraints.CheckOtherAdmin(op.User, op.Team); err != nil {
			return err
		}
	}
	if op.Role == "" {
		return removeMember(tx, op.User, op.Team)
	}
	return setRole(tx, user, op.Team, op.Role)
}

// removeMember disconnects a user from a team on the server's authority.
func removeMember(tx *Tx, user, team entity.ID) error {
	return tx.rules.AsServer(func() error {
		_, err := Disconnect(tx, &command.Disconnect{
			Source:  command.Ref{Collection: txn.Users, Target: command.Target{ID: user}},
			Verb:    entity.VerbGroups,
			Targets: []command.Ref{{Collection: txn.Groups, Target: command.Target{ID: team}}},
			Strict:  true,
		})
		return err
	})
}

// importTeam makes a group a team and restores the role of one member, if the item has a user.
func importTeam(tx *Tx, item *command.ModelItem) error {
	_, found, err := tx.Finder.Resolve(&command.Ref{Collection: txn.Groups, Target: command.Target{ID: item.Target}})
	if err != nil {
		return err
	}
	if !found {
		return errTeamNotFound()
	}
	if item.User.IsZero() {
		return markTeam(tx, item.Target)
	}
	if !entity.ValidTeamRole(item.Role) {
		return command.Reject(fault.IllegalArgument, "unknown team role %q", command.Excerpt(item.Role))
	}
	user, err := memberAccount(tx, item.User)
	if err != nil {
		return err
	}
	if _, isTeam, err := tables.Teams.In(tx.App).Get(tx.Batch, item.Target); err != nil {
		return err
	} else if !isTeam {
		return errTeamNotFound()
	}
	return setRole(tx, &user, item.Target, item.Role)
}
