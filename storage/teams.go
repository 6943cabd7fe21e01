package storage

import (
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// GroupsOf returns the groups that an application user belongs to, newest membership first. It
// returns an IllegalArgument error if the user belongs to more than limit groups. A deleted user
// has no groups.
func GroupsOf(v *View, app entity.AppID, user entity.ID, limit int) ([]entity.ID, error) {
	v = v.Transient()
	users, ok, err := ReadCollectionID(v, app, "users")
	if err != nil {
		return nil, err
	}
	if !ok {
		return nil, nil // The application has no users.
	}
	e, ok, err := ReadEntityByID(v, app, users, user)
	if err != nil {
		return nil, err
	}
	if !ok || !e.HasOut {
		return nil, nil
	}
	verb, ok, err := VerbID(v, app, entity.VerbGroups)
	if err != nil {
		return nil, err
	}
	if !ok {
		return nil, nil // No user has ever joined a group.
	}
	ends, err := Edges(v, app, entity.End{Collection: users, Seq: e.Seq}, keys.Outbound, verb)
	if err != nil {
		return nil, err
	}
	var ids []entity.ID
	for _, end := range ends {
		group, ok, err := ReadEntity(v, app, end.Collection, end.Seq)
		switch {
		case err != nil:
			return nil, err
		case !ok: // Skip a deleted group. A background task will remove its edges.
		case len(ids) == limit:
			return nil, fault.New(fault.IllegalArgument, "user belongs to too many groups to evaluate this collection's rules (maximum %d)", limit)
		default:
			ids = append(ids, group.ID)
		}
	}
	return ids, nil
}

// RoleIn returns the role of a user in a group, or "" if either does not exist or the user is not a
// member.
func RoleIn(r Reader, app entity.AppID, user, group entity.ID) (string, error) {
	source, ok, err := LocateID(r, app, user)
	if err != nil || !ok {
		return "", err
	}
	target, ok, err := LocateID(r, app, group)
	if err != nil || !ok {
		return "", err
	}
	verb, ok, err := VerbID(r, app, entity.VerbGroups)
	if err != nil || !ok {
		return "", err
	}
	_, isMember, err := Connected(r, app, source, verb, target)
	if err != nil {
		return "", err
	}
	if !isMember {
		return "", nil
	}
	role, ok, err := tables.TeamRoles.In(app).Of(source).Get(r, target)
	if !ok {
		return entity.TeamMember, err
	}
	return role.Role, err
}

// RolesOf returns a user's roles by team UUID. It omits the role [entity.TeamMember].
func RolesOf(v *View, app entity.AppID, user entity.ID) (map[entity.ID]string, error) {
	roles := make(map[entity.ID]string)
	end, ok, err := LocateID(v, app, user)
	if err != nil {
		return roles, err
	}
	if !ok {
		return roles, nil
	}
	return roles, tables.Each(cachingScanner{v}, tables.TeamRoles.In(app).Of(end), func(_ entity.End, role entity.TeamRole) {
		roles[role.Team] = role.Role
	})
}

// HashAddress returns the hash of an email address, ignoring case and surrounding white space.
func HashAddress(email string) entity.AddressHash {
	return entity.HashAddress(casefold.String(strings.TrimSpace(email)))
}

// InvitationValid reports whether an invitation can be accepted at the given time, in Unix
// milliseconds. It must not have expired, its role must still exist, and its sender, if that is a
// user, must still be an admin of the team.
func InvitationValid(r Reader, app entity.AppID, i *entity.Invitation, teams *entity.TeamSettings, now int64) (bool, error) {
	if now >= i.Expires() || !casefold.Contains(teams.Roles, i.Role) {
		return false, nil
	}
	if i.Sender.IsZero() {
		return true, nil
	}
	role, err := RoleIn(r, app, i.Sender, i.Team)
	return role == entity.TeamAdmin, err
}

// ReadInvitation returns the invitation with the given ID, provided that it was sent to the address
// with the given hash.
func ReadInvitation(r Reader, app entity.AppID, address entity.AddressHash, id entity.ID) (i entity.Invitation, ok bool, err error) {
	team, ok, err := tables.ReceivedInvitations.In(app).Of(address).Get(r, id)
	if err != nil {
		return i, false, err
	}
	if !ok {
		return i, false, nil
	}
	i, ok, err = tables.Invitations.In(app).Of(team).Get(r, address)
	if err != nil {
		return i, false, err
	}
	if !ok || i.ID != id {
		return i, false, fault.New(fault.Corrupt, "partition %d: address index of application %d refers to missing invitation %s", r.Partition(), app, id)
	}
	return i, true, nil
}
