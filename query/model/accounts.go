package model

import (
	"slices"

	"github.com/trellisdb/trellis/internal/jsontext"
)

// The properties of a user that hold account state. All others form the profile. The lists are part
// of the replication protocol.
var (
	accountStatus      = []string{"activated", "confirmed", "deactivated", "disabled", "proven"}
	accountIdentifiers = []string{"email", "username"}
)

// AccountState returns the properties of a user that hold account state.
func AccountState() []string { return slices.Concat(accountStatus, accountIdentifiers) }

// IsAccountState reports whether a property of a user holds account state.
func IsAccountState(name string) bool {
	return slices.Contains(accountStatus, name) || slices.Contains(accountIdentifiers, name)
}

// HasOnlyAccountState reports whether an object contains nothing but a user's status properties
// and, if withIdentifiers is true, the username and the email address.
func HasOnlyAccountState(object []byte, withIdentifiers bool) bool {
	for m := range jsontext.Members(object) {
		allowed := slices.ContainsFunc(accountStatus, m.IsExactly) || (withIdentifiers && slices.ContainsFunc(accountIdentifiers, m.IsExactly))
		if !allowed {
			return false
		}
	}
	return true
}

// HookSeesDeletions reports whether a collection's hook runs for deletions. A hook must not be able
// to prevent the deletion of an account.
func HookSeesDeletions(collection string) bool { return collection != users }
