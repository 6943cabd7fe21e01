package appconfig

import (
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/auth"
)

const guestRole = "guest"

// markLostSignUp marks the change of the role guest as destructive if it adds a permission and ends
// sign-up. Its author has probably expected the list to extend the default permissions.
func markLostSignUp(changes []Change, stored, next []string) []Change {
	addsPermission := slices.ContainsFunc(next, func(p string) bool { return !slices.Contains(stored, p) })
	if !addsPermission || !allowsSignUp(stored) || allowsSignUp(next) {
		return changes
	}
	reason := `guests can no longer sign up, because the list replaces the role's permissions; to keep sign-up, also list "` + auth.GuestUsers +
		`", or omit the role and set guestRead in the collections that guests should read`
	return markDestructive(changes, "roles."+guestRole, reason)
}

// allowsSignUp reports whether a guest with the given permissions may create a user.
func allowsSignUp(permissions []string) bool {
	access := accessWith(permissions)
	return access.MayAt(auth.Post, auth.Literal([]string{usersCollection}))
}

// accessWith returns the access of a guest who has only the given permissions.
func accessWith(permissions []string) auth.Access {
	set, _ := permissionSet(permissions)
	return auth.Guest().Permissions([]*auth.Set{set})
}
