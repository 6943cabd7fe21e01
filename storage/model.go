package storage

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// InitialSettings returns the settings that a collection with the given name would have if it were
// created now. The Plan.Stamped field is not set.
func InitialSettings(r Reader, app entity.AppID, collection string) (entity.Settings, error) {
	s := entity.DefaultSettings()
	if entity.RenameOf(collection) != 0 {
		renames, err := r.Renames(app)
		if err != nil {
			return s, err
		}
		s.Model.Renamed = renames.Affects(collection)
		s.Modeled = s.Model.Renamed
	}
	defaults, _, err := tables.CollectionDefaults.In(app).Get(r)
	if err != nil {
		return s, err
	}
	if defaults.IsZero() {
		return s, nil
	}
	defaults.ApplyTo(collection, &s)
	a, _, err := tables.AppModel.In(app).Get(r)
	if a.NameKeys && !s.Model.IsBuiltIn(collection) {
		s.UseNameKey()
	}
	return s, err
}

// Renames implements [Reader].
func (v *View) Renames(app entity.AppID) (entity.Renames, error) {
	a, _, err := tables.AppModel.In(app).Get(v)
	return a.Renames, err
}

// Renames implements [Reader].
func (b *Batch) Renames(app entity.AppID) (entity.Renames, error) {
	a, _, err := tables.AppModel.In(app).Get(b)
	return a.Renames, err
}

// ReadBuiltInID is like [ReadCollectionID] for the built-in collection that has the given name in
// Usergrid, whatever its current name is.
func ReadBuiltInID(r Reader, app entity.AppID, name string) (entity.CollectionID, bool, error) {
	if entity.RenameOf(name) == 0 {
		return ReadCollectionID(r, app, name)
	}
	renames, err := r.Renames(app)
	if err != nil {
		return 0, false, err
	}
	return ReadCollectionID(r, app, renames.NameOf(name))
}

// SettingsByName returns the settings of the named collection and reports whether the collection
// exists. If it does not exist or has been dropped, the result is that of [InitialSettings].
func SettingsByName(r Reader, app entity.AppID, collection string) (s entity.Settings, exists bool, err error) {
	c, exists, err := ReadCollection(r, app, collection)
	switch {
	case err != nil:
	case exists && !c.Dropped:
		s, err = ReadSettings(r, app, c.ID)
	default:
		s, err = InitialSettings(r, app, collection)
	}
	return s, exists && !c.Dropped, err
}

// errStop ends a scan early without an error.
var errStop = errors.New("stop scanning")

// While calls visit for each key in [lower, upper), in ascending order, until visit returns false
// or an error. The key and value are valid only until visit returns.
func (v *View) While(lower, upper []byte, visit func(key, value []byte) (bool, error)) error {
	err := v.Each(lower, upper, func(key, value []byte) error {
		more, err := visit(key, value)
		if err == nil && !more {
			return errStop
		}
		return err
	})
	if errors.Is(err, errStop) {
		return nil
	}
	return err
}

// Deployments returns an application's recent deployments, including a pending one, newest first.
func Deployments(v *View, app entity.AppID) ([]entity.Deployment, error) {
	list, err := tables.Values(v, tables.Deployments.In(app))
	if err != nil {
		return nil, err
	}
	build, pending, err := tables.Build.In(app).Get(v)
	if pending {
		list = append(list, build.Deployment)
	}
	slices.SortFunc(list, func(a, b entity.Deployment) int { return cmp.Compare(b.ID, a.ID) })
	return list, err
}

// Constrained returns the sequence numbers of at most limit entities, newest first, that have the
// given value in a constraint's index. If from is not zero, newer entities are skipped.
func Constrained(v *View, app entity.AppID, c entity.CollectionID, number uint32, value []byte, from entity.Seq, limit int) (seqs []entity.Seq, err error) {
	id, err := v.StorageOf(app, c)
	if err != nil {
		return nil, err
	}
	lower, upper := keys.ConstraintRange(v.Partition(), app, id, number, value)
	if from != 0 {
		lower = keys.AppendTail(lower, from)
	}
	err = v.While(lower, upper, func(key, _ []byte) (bool, error) {
		seqs = append(seqs, keys.Tail(key))
		return len(seqs) < limit, nil
	})
	return seqs, err
}

// Duplicates returns the IDs of at most limit entities that violate a unique key. Entities with
// equal values are adjacent.
func Duplicates(v *View, app entity.AppID, c entity.CollectionID, number uint32, limit int) (ids []entity.ID, err error) {
	hashes := tables.Duplicates.In(app).Of(tables.Constraint{Collection: c, Number: number})
	err = tables.Scan(v, hashes, [32]byte{}, func(hash [32]byte, _ struct{}) (bool, error) {
		seqs, err := Constrained(v, app, c, number, hash[:], 0, limit-len(ids))
		if err != nil {
			return false, err
		}
		for _, seq := range seqs {
			e, _, err := readReferenced(v, app, c, seq)
			if err != nil {
				return false, err
			}
			ids = append(ids, e.ID)
		}
		return len(ids) < limit, nil
	})
	return ids, err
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

// HasVerified reports whether a user has verified the given email address.
func HasVerified(r Reader, app entity.AppID, user entity.ID, email string) (bool, error) {
	c, _, err := tables.Credentials.In(app).Of(user).Get(r, entity.CredentialVerifiedEmail)
	return len(c.Value) > 0 && HashAddress(string(c.Value)) == HashAddress(email), err
}
