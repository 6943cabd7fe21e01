package storage

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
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
