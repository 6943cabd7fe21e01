package raftfsm

import (
	"bytes"
	"slices"

	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

// A team is a group with a team record, which counts its admins. A membership is the usual edge
// from a user to the group, plus a role record unless the role is entity.TeamMember.
//
// Commands of earlier protocols call some functions in this file. Those functions bypass the work
// meter until they have found a team, so that the cost of such commands does not change.

// maxInvitationURL is the maximum length of [entity.TeamSettings.InvitationURL], in bytes.
const maxInvitationURL = 2048

func errTeamNotFound() error { return command.Reject(fault.ServiceResourceNotFound, "team not found") }

func errLastAdmin() error {
	return command.Reject(fault.LastAdmin, "team must keep at least one admin; promote another member or delete the team first")
}

// checkTeamSettings rejects invalid team settings.
func (m *Machine) checkTeamSettings(app entity.AppID, t *entity.TeamSettings) error {
	if !t.Enabled() {
		return nil
	}
	defaults, err := storage.ReadCollectionDefaults(m.batch, app)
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
func (m *Machine) teamSettings(app entity.AppID) (entity.AppModel, error) {
	m.meter.Add(priceGet)
	a, err := m.appModel(app)
	switch {
	case err != nil:
	case m.caller.subjectToRules && m.caller.identity.User.IsZero():
		err = command.Reject(fault.Unauthorized, "teams require a signed-in user")
	case !a.Teams.Enabled():
		err = command.Reject(fault.ServiceResourceNotFound, "teams are not enabled for this application")
	}
	return a, err
}

// authorizeTeam checks that id is a team and that the caller is unrestricted or one of its members.
// If needAdmin is set, the member must be a team admin.
func (m *Machine) authorizeTeam(app entity.AppID, id entity.ID, needAdmin bool) (entity.AppModel, error) {
	a, err := m.teamSettings(app)
	if err != nil {
		return a, err
	}
	_, isTeam, err := storage.ReadTeam(m.batch, app, id)
	role := entity.TeamAdmin
	if err == nil && m.caller.subjectToRules {
		role, err = storage.RoleIn(m.batch, app, m.caller.identity.User, id)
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
func (m *Machine) checkNotTeam(c *catalog.Collection, id entity.ID) error {
	if !m.caller.subjectToRules || c.Name != groups {
		return nil
	}
	_, isTeam, err := storage.ReadTeam(m.batch.Batch, c.App, id)
	if err == nil && isTeam {
		err = command.Reject(fault.Unauthorized, "users can manage a team only through /_teams and join it only by invitation")
	}
	return err
}

// checkLeaving rejects a user's command that removes another user from a team, or the last admin.
func (m *Machine) checkLeaving(app entity.AppID, user entity.ID, targets []command.Ref) error {
	if !m.caller.subjectToRules {
		return nil
	}
	if a, err := m.appModel(app); err != nil || !a.HasTeams {
		return err
	}
	for i := range targets {
		group, found, err := m.resolve(app, &targets[i])
		switch {
		case err != nil || !found:
		case user != m.caller.identity.User:
			err = m.checkNotTeam(group.collection, group.ID)
		default:
			err = m.checkOtherAdmin(app, user, group.ID)
		}
		if err != nil {
			return err
		}
	}
	return m.charge(0)
}

// checkOtherAdmin rejects a user's command if the given user is the only admin of a team. It allows
// the command while teams are disabled, because the user then cannot appoint another admin.
func (m *Machine) checkOtherAdmin(app entity.AppID, user, team entity.ID) error {
	admins, _, err := storage.ReadTeam(m.batch, app, team)
	if err != nil || admins != 1 || !m.caller.subjectToRules {
		return err
	}
	if a, err := m.appModel(app); err != nil || !a.Teams.Enabled() {
		return err
	}
	role, err := storage.RoleIn(m.batch, app, user, team)
	if err == nil && role == entity.TeamAdmin {
		err = errLastAdmin()
	}
	return err
}

// storedRole is a role record together with its key.
type storedRole struct {
	entity.TeamRole
	key []byte
}

// rolesOf returns the role records of a user.
func (m *Machine) rolesOf(app entity.AppID, user entity.End) (roles []storedRole, err error) {
	lower, upper := keys.ModelRange(m.cfg.Partition, app, keys.ModelRole, keys.AppendEnd(nil, user))
	scanned := m.batch.Scan(lower, upper, func(key, value []byte) bool {
		role := storedRole{key: bytes.Clone(key)}
		err = entity.Decode(value, &role.TeamRole)
		roles = append(roles, role)
		return err == nil
	})
	if err == nil {
		err = scanned
	}
	return roles, err
}

// readRoles loads the caller's team roles.
func (m *Machine) readRoles() error {
	if m.caller.identity.Roles != nil || m.caller.identity.User.IsZero() {
		return nil
	}
	self, found, err := m.callerAccount()
	if err != nil || !found {
		return err
	}
	roles, err := m.rolesOf(m.caller.app, self)
	m.caller.identity.Roles = make(map[entity.ID]string, len(roles))
	for _, role := range roles {
		m.caller.identity.Roles[role.Team] = role.Role
	}
	return err
}

// rolesOfDeleted returns the role records of an entity that is being deleted, if it is a user.
func (m *Machine) rolesOfDeleted(c *catalog.Collection, e *entity.Entity) ([]storedRole, error) {
	if c.Name != users || !e.HasOut {
		return nil, nil
	}
	if a, err := m.appModel(c.App); err != nil || !a.HasTeams {
		return nil, err
	}
	return m.rolesOf(c.App, entity.End{Collection: c.ID, Seq: e.Seq})
}

// checkLastAdmin rejects a user's command that deletes the account of a team's only admin.
func (m *Machine) checkLastAdmin(c *catalog.Collection, e *entity.Entity) error {
	if !m.caller.subjectToRules {
		return nil
	}
	roles, err := m.rolesOfDeleted(c, e)
	for i := 0; i < len(roles) && err == nil; i++ {
		err = m.checkOtherAdmin(c.App, e.ID, roles[i].Team)
	}
	return err
}

// removeTeamData removes the team records that belong to a user or group that is being deleted. The
// roles of a team's members are removed later, with their edges.
func (m *Machine) removeTeamData(c *catalog.Collection, e *entity.Entity) error {
	if c.Name != users && c.Name != groups {
		return nil
	}
	if a, err := m.appModel(c.App); err != nil || !a.HasTeams {
		return err
	}
	if c.Name == users {
		m.batch.Delete(m.modelKey(c.App, keys.ModelSent, e.ID[:]))
		roles, err := m.rolesOfDeleted(c, e)
		for i := 0; i < len(roles) && err == nil; i++ {
			err = m.removeRole(c.App, roles[i].key, &roles[i].TeamRole)
		}
		return err
	}
	invitations, err := m.invitationsOf(c.App, e.ID)
	for i := range invitations {
		m.removeInvitation(c.App, &invitations[i])
	}
	m.batch.Delete(m.modelKey(c.App, keys.ModelTeam, e.ID[:]))
	return err
}

// dropRole removes the role that belongs to an edge, if the edge is a membership with a role.
func (m *Machine) dropRole(app entity.AppID, e *edge) error {
	var role entity.TeamRole
	key := storage.RoleKey(m.cfg.Partition, app, e.source, e.target)
	if found, err := storage.ReadModel(m.batch.Batch, key, &role); err != nil || !found {
		return err
	}
	if verb, _, err := m.catalog.Verb(app, entity.VerbGroups); err != nil || verb != e.verb {
		return err
	}
	// The team may have been deleted, and another group may have been created with the same UUID.
	if end, _, err := m.locate(app, role.Team); err != nil || end != e.target {
		m.batch.Delete(key)
		return err
	}
	return m.removeRole(app, key, &role)
}

// removeRole deletes a role record and updates the team's number of admins.
func (m *Machine) removeRole(app entity.AppID, key []byte, role *entity.TeamRole) error {
	if m.batch.Delete(key); role.Role != entity.TeamAdmin {
		return nil
	}
	admins, isTeam, err := storage.ReadTeam(m.batch, app, role.Team)
	if isTeam && admins > 0 {
		m.putTeam(app, role.Team, admins-1)
	}
	return err
}

// touchTeams makes live queries read their lists of teams, members and invitations again.
func (m *Machine) touchTeams(app entity.AppID) { m.touch(app, groups) }

func (m *Machine) putTeam(app entity.AppID, id entity.ID, admins uint64) {
	m.touchTeams(app)
	m.putModel(m.modelKey(app, keys.ModelTeam, id[:]), (*entity.Counter)(&admins))
}

// markTeam makes a group a team, unless it already is one.
func (m *Machine) markTeam(app entity.AppID, id entity.ID) error {
	if _, isTeam, err := storage.ReadTeam(m.batch, app, id); err != nil || isTeam {
		return err
	}
	m.putTeam(app, id, 0)
	a, err := m.appModel(app)
	if err == nil && !a.HasTeams {
		a.HasTeams = true
		m.putAppModel(app, &a)
	}
	return err
}

// member returns the account of a user who is or becomes a member of a team.
func (m *Machine) member(app entity.AppID, id entity.ID) (locatedEntity, error) {
	user, found, err := m.resolve(app, &command.Ref{Collection: users, Target: command.Target{ID: id}})
	if err == nil && !found {
		err = command.Reject(fault.ServiceResourceNotFound, "team member not found")
	}
	user.JSON = bytes.Clone(user.JSON)
	return user, err
}

// setRole gives a user a role in a team, and adds the user to the team if necessary. The caller
// must already have been authorized. If setRole returns a rejection, it has written nothing.
func (m *Machine) setRole(cmd *command.Command, user *locatedEntity, team entity.ID, role string) error {
	current, err := storage.RoleIn(m.batch, cmd.App, user.ID, team)
	if err != nil || current == role {
		return err
	}
	if current == "" {
		if err := m.addMember(cmd, user, team); err != nil {
			return err
		}
	}
	end, _, err := m.locate(cmd.App, team)
	if err != nil {
		return err
	}
	key := storage.RoleKey(m.cfg.Partition, cmd.App, user.end(), end)
	if err := m.removeRole(cmd.App, key, &entity.TeamRole{Team: team, Role: current}); err != nil {
		return err
	}
	if m.touchMemberships(cmd.App, entity.VerbGroups); role != entity.TeamMember {
		m.putModel(key, &entity.TeamRole{Team: team, Role: role})
	}
	if role != entity.TeamAdmin {
		return nil
	}
	admins, _, err := storage.ReadTeam(m.batch, cmd.App, team)
	m.putTeam(cmd.App, team, admins+1)
	return err
}

// addMember connects a user to a team on the server's authority.
func (m *Machine) addMember(cmd *command.Command, user *locatedEntity, team entity.ID) error {
	verb, _, err := m.verb(cmd.App, entity.VerbGroups)
	if err != nil {
		return err
	}
	if n, err := storage.EdgeCount(m.batch, cmd.App, user.end(), keys.Outbound, verb.id); err != nil {
		return err
	} else if n >= rule.MaxGroups {
		return command.Reject(fault.IllegalArgument, "user already belongs to the maximum of %d groups", rule.MaxGroups)
	}
	defer func(original caller) { m.caller = original }(m.caller)
	m.caller = caller{app: cmd.App}
	_, err = m.addConnection(cmd, &command.Connect{
		Source: command.Ref{Collection: users, Target: command.Target{ID: user.ID}}, Verb: entity.VerbGroups,
		Target: command.Ref{Collection: groups, Target: command.Target{ID: team}}, Keep: true,
	}, true)
	return err
}

// teamResult returns a result that contains a team.
func (m *Machine) teamResult(app entity.AppID, id entity.ID) (result, error) {
	team, found, err := m.resolve(app, &command.Ref{Collection: groups, Target: command.Target{ID: id}})
	if err == nil && !found {
		err = fault.New(fault.Corrupt, "team %s of application %d has no group", id, app)
	}
	if err != nil {
		return result{}, err
	}
	team.JSON = bytes.Clone(team.JSON)
	res := m.newResult(1)
	m.addCopy(&res, team.collection, team.Entity) // The caller may leave the team before a retry.
	return res, nil
}

func checkGroupRules(rules *command.Rules) error {
	if rules.Collection != groups {
		return command.Reject(fault.IllegalArgument, "teams must be stored in collection groups")
	}
	return nil
}

// createTeam must run inside [Machine.atomically].
func (m *Machine) createTeam(cmd *command.Command, op *command.CreateTeam) (result, error) {
	_, err := m.teamSettings(cmd.App)
	if err == nil {
		err = checkGroupRules(&op.Rules)
	}
	if err == nil {
		_, err = m.createEntities(cmd, &command.CreateEntities{Rules: op.Rules, Items: []command.NewEntity{op.Team}}, nil)
	}
	if err == nil {
		err = m.markTeam(cmd.App, op.Team.ID)
	}
	if err == nil && m.caller.subjectToRules {
		var user locatedEntity
		if user, err = m.member(cmd.App, m.caller.identity.User); err == nil {
			err = m.setRole(cmd, &user, op.Team.ID, entity.TeamAdmin)
		}
	}
	if err != nil {
		return result{}, err
	}
	return m.teamResult(cmd.App, op.Team.ID)
}

func (m *Machine) updateTeam(cmd *command.Command, op *command.UpdateTeam) (result, error) {
	if err := checkGroupRules(&op.Rules); err != nil {
		return result{}, err
	}
	if _, err := m.authorizeTeam(cmd.App, op.Team, true); err != nil {
		return result{}, err
	}
	m.caller.team = op.Team
	c, err := m.peek(cmd.App, groups)
	if err != nil {
		return result{}, err
	}
	updated, err := m.updateEntity(cmd, &command.UpdateEntity{Rules: op.Rules, Target: command.Target{ID: op.Team}, Patch: op.Patch})
	if err != nil {
		return result{}, err
	}
	res := m.newResult(1)
	m.addCopy(&res, c, updated.Entities[0])
	return res, nil
}

func (m *Machine) deleteTeam(cmd *command.Command, op *command.DeleteTeam) (result, error) {
	if _, err := m.authorizeTeam(cmd.App, op.Team, true); err != nil {
		return result{}, err
	}
	m.caller.team = op.Team
	return m.deleteEntity(cmd, &command.DeleteEntity{Collection: groups, Target: command.Target{ID: op.Team}})
}

// setTeamMember must run inside [Machine.atomically].
func (m *Machine) setTeamMember(cmd *command.Command, op *command.SetTeamMember) (result, error) {
	leaves := op.Role == "" && op.User == m.caller.identity.User
	a, err := m.authorizeTeam(cmd.App, op.Team, !leaves)
	if err == nil && op.Role != "" {
		err = checkTeamRole(&a.Teams, op.Role)
	}
	if err != nil {
		return result{}, err
	}
	user, err := m.member(cmd.App, op.User)
	if err != nil {
		return result{}, err
	}
	current, err := storage.RoleIn(m.batch, cmd.App, op.User, op.Team)
	if err == nil && current == "" && (op.Role == "" || m.caller.subjectToRules) {
		err = command.Reject(fault.ServiceResourceNotFound, "team member not found")
	}
	if err == nil && op.Role != entity.TeamAdmin {
		err = m.checkOtherAdmin(cmd.App, op.User, op.Team)
	}
	switch {
	case err != nil:
	case op.Role == "":
		err = m.removeMember(cmd, op.User, op.Team)
	default:
		err = m.setRole(cmd, &user, op.Team, op.Role)
	}
	res := m.newResult(1)
	m.addCopy(&res, user.collection, user.Entity)
	return res, err
}

// removeMember disconnects a user from a team on the server's authority.
func (m *Machine) removeMember(cmd *command.Command, user, team entity.ID) error {
	defer func(original caller) { m.caller = original }(m.caller)
	m.caller = caller{app: cmd.App}
	_, err := m.disconnect(cmd, &command.Disconnect{
		Source: command.Ref{Collection: users, Target: command.Target{ID: user}}, Verb: entity.VerbGroups, Strict: true,
		Targets: []command.Ref{{Collection: groups, Target: command.Target{ID: team}}},
	})
	return err
}

// importTeam makes a group a team and restores the role of one member, if the item has a user.
func (m *Machine) importTeam(cmd *command.Command, item *command.ModelItem) error {
	_, found, err := m.resolve(cmd.App, &command.Ref{Collection: groups, Target: command.Target{ID: item.Target}})
	if err == nil && !found {
		err = errTeamNotFound()
	}
	if err != nil {
		return err
	}
	if item.User.IsZero() {
		return m.markTeam(cmd.App, item.Target)
	}
	if !entity.ValidTeamRole(item.Role) {
		return command.Reject(fault.IllegalArgument, "unknown team role %q", command.Excerpt(item.Role))
	}
	user, err := m.member(cmd.App, item.User)
	if err != nil {
		return err
	}
	if _, isTeam, err := storage.ReadTeam(m.batch, cmd.App, item.Target); err != nil {
		return err
	} else if !isTeam {
		return errTeamNotFound()
	}
	return m.setRole(cmd, &user, item.Target, item.Role)
}
