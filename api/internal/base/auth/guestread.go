package auth

import (
	"github.com/trellisdb/trellis/api/internal/base/inflect"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
)

// guestDenial is the message with which an operation of a guest is denied.
const guestDenial = "Guests are not allowed to perform this operation; sign in first"

// GuestRead returns the permissions that the setting guestRead of the named collections gives to
// guests and users, which is get:/NAME/** for each. No character of a name is a wildcard.
func GuestRead(collections ...string) *Set {
	p := &Permission{ops: Get}
	for _, name := range collections {
		first := segment{literal: name, canonical: inflect.Collection(name), parts: []part{{kind: partLiteral, text: name}}}
		p.patterns = append(p.patterns, pattern{segments: []segment{first, {deep: true}}})
	}
	return NewSet([]*Permission{p})
}

// ReadDenialError is like [Access.DenialError] for reading a collection, but tells a guest about
// the setting guestRead. The error does not depend on whether the collection exists.
func (a *Access) ReadDenialError(typ *schema.Type) error {
	if a.denialMessage != guestDenial || typ.Default || a.Err() != nil {
		return a.DenialError()
	}
	return fault.New(fault.Unauthorized, "Guests are not allowed to read a collection unless its setting guestRead is true; sign in first")
}
