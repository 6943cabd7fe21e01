package model

import (
	"slices"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage/entity"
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

// CreatorCascade returns the name of a cascading reference of users that is stamped with ${user},
// or "" if the collection has none. The owner of an address can claim an account that another user
// has created, and that user could then delete it by deleting their own account.
func CreatorCascade(collection string, s *entity.Settings) string {
	if collection != users {
		return ""
	}
	for _, r := range s.Model.References {
		stamp, _ := jsontext.FindText([]byte(s.Stamp), casefold.String(r.Property))
		if r.OnDelete == entity.Cascade && casefold.Equal(stamp, "${user}") {
			return r.Property
		}
	}
	return ""
}

// HookSeesDeletions reports whether a collection's hook runs for deletions. A hook must not be able
// to prevent the deletion of an account.
func HookSeesDeletions(collection string) bool { return collection != users }
