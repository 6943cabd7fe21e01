package auth

import "github.com/trellisdb/trellis/storage/entity"

// Identity identifies a caller. Use it to compare callers with ==, and as a map key. A UUID is not
// sufficient, because any tenant can create a user with the UUID of another caller. The zero value
// is the identity of all guests.
type Identity struct {
	kind Kind
	app  entity.ID // zero if the caller does not belong to an application
	id   entity.ID
}

// UserIdentity returns the identity of an application's user.
func UserIdentity(app, user entity.ID) Identity { return Identity{AppUser, app, user} }

// AdminIdentity returns the identity of an administrator or the superuser.
func AdminIdentity(admin entity.ID) Identity { return Identity{kind: Admin, id: admin} }

// Identity returns the identity of p, which does not depend on how p was authenticated.
func (p *Principal) Identity() Identity {
	if p.IsAdmin() {
		return AdminIdentity(p.ID)
	}
	return Identity{p.Kind, p.App, p.ID}
}

// UserIn returns the caller's UUID if the caller is a user of the given application. Otherwise it
// returns the zero UUID and false.
func (i Identity) UserIn(app entity.ID) (user entity.ID, ok bool) {
	if i.kind != AppUser || i.app != app {
		return entity.ID{}, false
	}
	return i.id, true
}

// Key returns the identity in the form of a UUID, for rate limits and quotas. It is zero for
// guests. Nodes exchange these keys, so the result must not change between releases.
func (i Identity) Key() entity.ID {
	if i.kind == AppUser {
		return entity.HashID(i.app[:], i.id[:])
	}
	return i.id // The server generates the UUIDs of all other callers.
}
