package auth

import (
	"context"
	"net/netip"
	"strings"
	"unicode"

	"github.com/trellisdb/trellis/raftfsm/account"
)

// AddressKey is the context key for the client's IP address, a netip.Addr.
type AddressKey struct{}

// AddressOf returns the client's IP address from a request context, or the zero Addr if it is
// unknown.
func AddressOf(ctx context.Context) netip.Addr {
	addr, _ := ctx.Value(AddressKey{}).(netip.Addr)
	return addr
}

// MaxEmailLength is the maximum length of an email address, in bytes.
const MaxEmailLength = account.MaxAddress

// IsPlausibleEmail reports whether text has the form of an email address: valid UTF-8 of at most
// [MaxEmailLength] bytes, with characters on both sides of an @ and no spaces or control
// characters. The same check is used when storing an address, looking it up and sending email to
// it. It does not guarantee that the address is deliverable.
func IsPlausibleEmail(text string) bool {
	return account.IsAddress(text)
}

// Mailbox returns the address to which emails for an account's address are delivered.
//
// Accounts are matched by their lowercase address. A few characters, such as U+0130 and the Kelvin
// sign, have the lowercase form of another letter but can belong to a different domain or mailbox.
// Mailbox replaces them with that form, so that the owner of a look-alike address cannot verify
// someone else's address.
func Mailbox(address string) string {
	return strings.Map(func(r rune) rune {
		if lower := unicode.ToLower(r); unicode.ToUpper(lower) != r {
			return lower
		}
		return r
	}, address)
}
