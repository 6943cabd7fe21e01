package data

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// A team is a group with a team record, which counts its admins. A membership is the usual edge
// from a user to the group, plus a role record unless the role is entity.TeamMember.
//
// Commands on groups and users call some functions in this file. Those functions bypass the work
// meter until they have found a team, because released protocols fix the price of such commands.

// maxInvitationURL is the maximum length of [entity.TeamSettings.InvitationURL], in bytes.
const maxInvitationURL = 2048

// maxUserRoles limits the role records of a user, all of which the user's deletion loads. It is
// needed because administrators can add a user to more than [rule.MaxGroups] groups.
const maxUserRoles = 1000

func errTeamNotFound() error { return command.Reject(fault.ServiceResourceNotFound, "team not found") }

func errLastAdmin() error {
	return command.Reject(fault.LastAdmin, "team must keep at least one admin; promote another member or delete the team first")
}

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
	a, err := appModel(tx)
	switch {
	case err != nil:
	case tx.caller.subjectToRules && tx.caller.identity.User.IsZero():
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
	role := entity.TeamAdmin
	if err == nil && tx.caller.subjectToRules {
		role, err = storage.RoleIn(tx.Batch, tx.App, tx.caller.identity.User, id)
	}
	switch {
	case err != nil:
	case !isTeam || role == "":
		err = errTeamNotFound()
	case needAdmin && role != entity.TeamAdmin:
		err = command.Reject(fault.Unauthorized, "operation requires the team role admin")
	}
	return a, err
}

func checkTeamRole(teams *entity.TeamSettings, role string) error {
	if !slices.Contains(teams.Roles, role) {
		return command.Reject(fault.IllegalArgument, "unknown team role %q", command.Excerpt(role))
	}
	return nil
}

// checkNotTeam rejects a user's command that joins, changes or deletes a team as if it were an
// ordinary group.
func checkNotTeam(tx *Tx, c *catalog.Collection, id entity.ID) error {
	if !tx.caller.subjectToRules || c.Name != groups {
		return nil
	}
	_, isTeam, err := tables.Teams.In(c.App).Get(tx.Unmetered, id)
	if err == nil && isTeam {
		err = command.Reject(fault.Unauthorized, "users can manage a team only through /_teams and join it only by invitation")
	}
	return err
}

// checkLeaving rejects a user's command that removes another user from a team, or the last admin.
func checkLeaving(tx *Tx, user entity.ID, targets []command.Ref) error {
	if !tx.caller.subjectToRules {
		return nil
	}
	if a, err := appModel(tx); err != nil || !a.HasTeams {
		return err
	}
	for i := range targets {
		group, found, err := resolve(tx, &targets[i])
		switch {
		case err != nil || !found:
		case user != tx.caller.identity.User:
			err = checkNotTeam(tx, group.collection, group.ID)
		default:
			err = checkOtherAdmin(tx, user, group.ID)
		}
		if err := cmp.Or(err, checkBudget(tx)); err != nil {
			return err
		}
	}
	return tx.Charge(0)
}

// checkOtherAdmin rejects a user's command if the given user is the only admin of a team. It allows
// the command while teams are disabled, because the user then cannot appoint another admin.
func checkOtherAdmin(tx *Tx, user, team entity.ID) error {
	admins, _, err := tables.Teams.In(tx.App).Get(tx.Batch, team)
	if err != nil || admins == 0 || !tx.caller.subjectToRules {
		return err
	}
	if a, err := appModel(tx); err != nil || !a.Teams.Enabled() {
		return err
	}
	role, err := storage.RoleIn(tx.Batch, tx.App, user, team)
	if err == nil && role == entity.TeamAdmin {
		err = checkRemainingAdmins(tx, admins-1)
	}
	return err
}

// checkRemainingAdmins rejects a command that leaves a team with n admins, unless one of them is
// certain to remain.
func checkRemainingAdmins(tx *Tx, n entity.Counter) error {
	if n == 0 {
		return errLastAdmin()
	}
	c, err := tx.Peek(users)
	if err != nil {
		return err
	}
	if possible, err := mayHaveOrphans(tx, c); !possible {
		return err
	}
	pending, err := pendingDeletion(tx, cascadeParents(c))
	if err == nil && pending != "" {
		err = command.Reject(fault.LastAdmin, "team must keep at least one admin, and a deletion in collection %s may delete the others; retry later", pending)
	}
	return err
}

// storedRole is a role record together with its key.
type storedRole struct {
	entity.TeamRole
	key []byte
}

// rolesOf returns the role records of a user.
func rolesOf(tx *Tx, user entity.End) (roles []storedRole, err error) {
	table := tables.TeamRoles.In(tx.App).Of(user)
	err = tables.Each(tx.Batch, table, func(team entity.End, role entity.TeamRole) {
		roles = append(roles, storedRole{TeamRole: role, key: table.Key(tx.Partition, team)})
	})
	return roles, err
}

// readRoles loads the caller's team roles.
func readRoles(tx *Tx) error {
	if tx.caller.identity.Roles != nil || tx.caller.identity.User.IsZero() {
		return nil
	}
	self, found, err := callerAccount(tx)
	if err != nil || !found {
		return err
	}
	roles, err := rolesOf(tx, self)
	tx.caller.identity.Roles = make(map[entity.ID]string, len(roles))
	for _, role := range roles {
		tx.caller.identity.Roles[role.Team] = role.Role
	}
	return err
}

// rolesOfDeleted returns the role records of an entity that is being deleted, if it is a user.
func rolesOfDeleted(tx *Tx, c *catalog.Collection, e *entity.Entity) ([]storedRole, error) {
	if c.Name != users || !e.HasOut {
		return nil, nil
	}
	if a, err := appModel(tx); err != nil || !a.HasTeams {
		return nil, err
	}
	return rolesOf(tx, entity.End{Collection: c.ID, Seq: e.Seq})
}

// checkLastAdmin rejects a user's command that deletes the account of a team's only admin.
func checkLastAdmin(tx *Tx, c *catalog.Collection, e *entity.Entity) error {
	if !tx.caller.subjectToRules {
		return nil
	}
	roles, err := rolesOfDeleted(tx, c, e)
	for i := 0; i < len(roles) && err == nil; i++ {
		err = checkOtherAdmin(tx, e.ID, roles[i].Team)
	}
	return err
}

// removeTeamData removes the team records that belong to a user or group that is being deleted. The
// roles of a team's members are removed later, with their edges.
func removeTeamData(tx *Tx, c *catalog.Collection, e *entity.Entity) error {
	if c.Name != users && c.Name != groups {
		return nil
	}
	if a, err := appModel(tx); err != nil || !a.HasTeams {
		return err
	}
	if c.Name == users {
		tables.SentInvitations.In(tx.App).Delete(tx.Batch, e.ID)
		roles, err := rolesOfDeleted(tx, c, e)
		for i := 0; i < len(roles) && err == nil; i++ {
			err = removeRole(tx, roles[i].key, &roles[i].TeamRole)
		}
		return err
	}
	invitations, err := tables.Values(tx.Batch, tables.Invitations.In(tx.App).Of(e.ID))
	for i := range invitations {
		removeInvitation(tx, &invitations[i])
	}
	tables.Teams.In(tx.App).Delete(tx.Batch, e.ID)
	return err
}

// dropRole removes the role that belongs to an edge, if the edge is a membership with a role.
func dropRole(tx *Tx, e *edge) error {
	roles := tables.TeamRoles.In(tx.App).Of(e.source)
	role, found, err := roles.Get(tx.Unmetered, e.target)
	if err != nil || !found {
		return err
	}
	if verb, _, err := tx.Catalog.Verb(tx.App, entity.VerbGroups); err != nil || verb != e.verb {
		return err
	}
	// The team may have been deleted, and another group may have been created with the same UUID.
	if end, _, err := locate(tx, role.Team); err != nil || end != e.target {
		roles.Delete(tx.Batch, e.target)
		return err
	}
	return removeRole(tx, roles.Key(tx.Partition, e.target), &role)
}

// removeRole deletes a role record and updates the team's number of admins.
func removeRole(tx *Tx, key []byte, role *entity.TeamRole) error {
	if tx.Batch.Delete(key); role.Role != entity.TeamAdmin {
		return nil
	}
	admins, isTeam, err := tables.Teams.In(tx.App).Get(tx.Batch, role.Team)
	if isTeam && admins > 0 {
		putTeam(tx, role.Team, admins-1)
	}
	return err
}

// touchTeams makes live queries read their lists of teams, members and invitations again.
func touchTeams(tx *Tx) { touch(tx, groups) }

func putTeam(tx *Tx, id entity.ID, admins entity.Counter) {
	touchTeams(tx)
	tables.Teams.In(tx.App).Put(tx.Batch, id, admins)
}

// markTeam makes a group a team, unless it already is one.
func markTeam(tx *Tx, id entity.ID) error {
	if _, isTeam, err := tables.Teams.In(tx.App).Get(tx.Batch, id); err != nil || isTeam {
		return err
	}
	putTeam(tx, id, 0)
	a, err := appModel(tx)
	if err == nil && !a.HasTeams {
		a.HasTeams = true
		putAppModel(tx, &a)
	}
	return err
}

// memberAccount returns the account of a user who is or becomes a member of a team.
func memberAccount(tx *Tx, id entity.ID) (locatedEntity, error) {
	user, found, err := resolve(tx, &command.Ref{Collection: users, Target: command.Target{ID: id}})
	if err == nil && !found {
		err = command.Reject(fault.ServiceResourceNotFound, "team member not found")
	}
	user.JSON = bytes.Clone(user.JSON)
	return user, err
}

// setRole gives a user a role in a team, and adds the user to the team if necessary. The caller
// must already have been authorized. If setRole returns a rejection, it has written nothing.
func setRole(tx *Tx, user *locatedEntity, team entity.ID, role string) error {
	current, err := storage.RoleIn(tx.Batch, tx.App, user.ID, team)
	if err != nil || current == role {
		return err
	}
	if current == "" {
		if err := addMember(tx, user, team); err != nil {
			return err
		}
	}
	end, _, err := locate(tx, team)
	if err != nil {
		return err
	}
	roles := tables.TeamRoles.In(tx.App).Of(user.end())
	if current == entity.TeamMember {
		if n, err := roles.Count(tx.Batch); err != nil {
			return err
		} else if n >= maxUserRoles {
			return command.Reject(fault.IllegalArgument, "user must have a role other than member in at most %d teams", maxUserRoles)
		}
	}
	if err := removeRole(tx, roles.Key(tx.Partition, end), &entity.TeamRole{Team: team, Role: current}); err != nil {
		return err
	}
	if touchMemberships(tx, entity.VerbGroups); role != entity.TeamMember {
		roles.Put(tx.Batch, end, entity.TeamRole{Team: team, Role: role})
	}
	if role != entity.TeamAdmin {
		return nil
	}
	admins, _, err := tables.Teams.In(tx.App).Get(tx.Batch, team)
	putTeam(tx, team, admins+1)
	return err
}

// addMember connects a user to a team on the server's authority.
func addMember(tx *Tx, user *locatedEntity, team entity.ID) error {
	verb, _, err := lookUpVerb(tx, entity.VerbGroups)
	if err != nil {
		return err
	}
	if n, err := storage.EdgeCount(tx.Batch, tx.App, user.end(), keys.Outbound, verb.id); err != nil {
		return err
	} else if n >= rule.MaxGroups {
		return command.Reject(fault.IllegalArgument, "user already belongs to the maximum of %d groups", rule.MaxGroups)
	}
	defer func(original caller) { tx.caller = original }(tx.caller)
	tx.caller = caller{}
	_, err = addConnection(tx, &command.Connect{
		Source: command.Ref{Collection: users, Target: command.Target{ID: user.ID}}, Verb: entity.VerbGroups,
		Target: command.Ref{Collection: groups, Target: command.Target{ID: team}}, Keep: true,
	}, true)
	return err
}

// teamResult returns a result that contains a team.
func teamResult(tx *Tx, id entity.ID) (txn.Result, error) {
	team, found, err := resolve(tx, &command.Ref{Collection: groups, Target: command.Target{ID: id}})
	if err == nil && !found {
		err = fault.New(fault.Corrupt, "team %s of application %d has no group", id, tx.App)
	}
	if err != nil {
		return txn.Result{}, err
	}
	team.JSON = bytes.Clone(team.JSON)
	res := txn.NewResult(1)
	addCopy(tx, &res, team.collection, team.Entity) // The caller may leave the team before a retry.
	return res, nil
}

func checkGroupRules(rules *command.Rules) error {
	if rules.Collection != groups {
		return command.Reject(fault.IllegalArgument, "teams must be stored in collection groups")
	}
	return nil
}

// CreateTeam applies a [command.CreateTeam].
func CreateTeam(tx *Tx, op *command.CreateTeam) (txn.Result, error) {
	_, err := teamSettings(tx)
	if err == nil {
		err = checkGroupRules(&op.Rules)
	}
	if err == nil {
		_, err = createEntities(tx, &command.CreateEntities{Rules: op.Rules, Items: []command.NewEntity{op.Team}}, nil)
	}
	if err == nil {
		err = markTeam(tx, op.Team.ID)
	}
	if err == nil && tx.caller.subjectToRules {
		var user locatedEntity
		if user, err = memberAccount(tx, tx.caller.identity.User); err == nil {
			err = setRole(tx, &user, op.Team.ID, entity.TeamAdmin)
		}
	}
	if err != nil {
		return txn.Result{}, err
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
	tx.caller.team = op.Team
	c, err := tx.Peek(groups)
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
	tx.caller.team = op.Team
	return DeleteEntity(tx, &command.DeleteEntity{Collection: groups, Target: command.Target{ID: op.Team}})
}

// SetTeamMember applies a [command.SetTeamMember].
func SetTeamMember(tx *Tx, op *command.SetTeamMember) (txn.Result, error) {
	leaves := op.Role == "" && op.User == tx.caller.identity.User
	a, err := authorizeTeam(tx, op.Team, !leaves)
	if err == nil && op.Role != "" {
		err = checkTeamRole(&a.Teams, op.Role)
	}
	if err != nil {
		return txn.Result{}, err
	}
	user, err := memberAccount(tx, op.User)
	if err != nil {
		return txn.Result{}, err
	}
	current, err := storage.RoleIn(tx.Batch, tx.App, op.User, op.Team)
	if err == nil && current == "" && (op.Role == "" || tx.caller.subjectToRules) {
		err = command.Reject(fault.ServiceResourceNotFound, "team member not found")
	}
	if err == nil && op.Role != entity.TeamAdmin {
		err = checkOtherAdmin(tx, op.User, op.Team)
	}
	switch {
	case err != nil:
	case op.Role == "":
		err = removeMember(tx, op.User, op.Team)
	default:
		err = setRole(tx, &user, op.Team, op.Role)
	}
	res := txn.NewResult(1)
	addCopy(tx, &res, user.collection, user.Entity)
	return res, err
}

// removeMember disconnects a user from a team on the server's authority.
func removeMember(tx *Tx, user, team entity.ID) error {
	defer func(original caller) { tx.caller = original }(tx.caller)
	tx.caller = caller{}
	_, err := Disconnect(tx, &command.Disconnect{
		Source: command.Ref{Collection: users, Target: command.Target{ID: user}}, Verb: entity.VerbGroups, Strict: true,
		Targets: []command.Ref{{Collection: groups, Target: command.Target{ID: team}}},
	})
	return err
}

// importTeam makes a group a team and restores the role of one member, if the item has a user.
func importTeam(tx *Tx, item *command.ModelItem) error {
	_, found, err := resolve(tx, &command.Ref{Collection: groups, Target: command.Target{ID: item.Target}})
	if err == nil && !found {
		err = errTeamNotFound()
	}
	if err != nil {
		return err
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
