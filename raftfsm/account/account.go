// Package account defines the state machine of an account: which evidence allows which change, and
// what else must happen with it.
//
// [Step] is deterministic and performs no I/O. Its results are part of the replication protocol.
// Request handlers verify evidence, and package stored converts between a [State] and stored data.
package account

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/trellisdb/trellis/internal/casefold"
)

// Profile holds the properties of an account's entity that affect sign-in.
type Profile struct {
	Username string
	// Email is only a name. If it differs from [State.Address], it is the requested address.
	Email string
	// Confirmed records that a sign-up step was completed. It is never evidence of ownership.
	Activated, Confirmed, Disabled, Deactivated bool
}

// Revision changes when an account's password is changed, its tokens are revoked, or it is replaced
// by another account with the same UUID. Evidence is valid only at one revision.
type Revision [16]byte

// PasswordBytes is the length of the prefix of a [Revision] that a revocation does not change.
const PasswordBytes = 8

// State is the state of an account. The zero value is an account that does not exist.
type State struct {
	Profile
	Address      string // address that receives the account's emails and can recover it, or ""
	Proven       bool   // whether Address is known to belong to the holder of the credentials
	Retired      string // proven address that was replaced without a successor; it receives only notices
	AddressTaken bool   // whether another account has Address as a name or, for [Edit], in the address index
	SelfNamed    bool   // whether the account's names were chosen without an administrator
	Assigned     bool   // whether an administrator chose them; release 0.2 recorded neither
	Anonymous    bool
	HasFactor    bool // whether the account has a second factor
	Revision     Revision
}

// Proves reports whether the account's owner is known to own an address.
func (s State) Proves(address string) bool { return s.Proven && Same(s.Address, address) }

// Suspended reports whether only an administrator may activate the account. Imports and earlier
// releases do not set Deactivated, so this is also true for an inactive application user who is
// already confirmed and needs no approval.
func (s State) Suspended(p Policy) bool {
	return s.Deactivated || (!p.Admins && !s.Activated && s.Confirmed && !p.Approve)
}

// Releases reports whether the owner of a mailbox can remove its address from the account. An
// account of unknown origin counts as self-named, unless an administrator has disabled it.
func (s State) Releases(address string) bool {
	selfNamed := s.SelfNamed || (!s.Assigned && !s.Disabled)
	if Same(s.Address, address) {
		return selfNamed && !s.Proven
	}
	return Same(s.Email, address) || (selfNamed && Same(s.Username, address))
}

// NeedsFactor reports whether proving an address also requires the account's second factor.
func (s State) NeedsFactor(address string) bool { return s.HasFactor && s.Releases(address) }

// Policy holds the settings that affect [Step].
type Policy struct {
	Admins           bool // whether the account is an admin user
	Confirm, Approve bool // whether a new account needs confirmation and approval
	LegacyApproval   bool // whether approval is waived unless confirmation is also required
	KeepTokens       bool // whether sessions outlast a password change
}

// Evidence is a set of facts that a handler has verified about the caller. The empty set describes
// a caller that only has permission to make the request.
type Evidence byte

// Kinds of evidence. The values are stored in the log.
const (
	Session       Evidence = 1 << iota // an access token of the account
	Credential                         // the password, or a recent sign-in to an account without one
	SecondFactor                       // the second factor, if the account had one at the event's revision
	Mailbox                            // an emailed link or code, or a trusted issuer, for [Event.Address]
	Issuer                             // any identity provider
	Administrator                      // full access to the application, or an approver's link
	Intent                             // the request says whether its address is proven, so it is not a copy of an entity
	Function                           // the administrator is a function, which may pass on the input of any caller
)

// Has reports whether e contains all of the given evidence.
func (e Evidence) Has(all Evidence) bool { return e&all == all }

// Access is a set of ways to use an account.
type Access byte

// Ways to use an account. The values are stored in the log.
const (
	Password Access = 1 << iota
	PIN
	Passkey
	Link // an identity provider; revocations spare those that are trusted for [State.Address]
	Factor
	RecoveryCodes
	Sessions
	Devices
)

// Kind is the type of an [Event].
type Kind byte

// Kinds of event. The values are stored in the log.
const (
	SignUp  Kind = iota + 1 // creates an account with the names in Profile, or upgrades an anonymous one
	SignIn                  // issues a token
	Edit                    // writes Profile; an administrator can also declare Address proven
	Delete                  // deletes the account
	Confirm                 // follows the confirmation link that was sent to Address
	Approve                 // activates the account on behalf of an approver
	Prove                   // makes Address the proven address, and keeps all credentials
	Recover                 // gives the account to the owner of Address
	Release                 // removes Address, and replaces an equal username with Profile.Username
	Add                     // adds or replaces the credential Access
	Remove                  // removes the credential Access
)

// Event is a requested change of an account, with the evidence for it.
type Event struct {
	Kind     Kind
	Evidence Evidence
	Revision Revision // revision at which the evidence was verified; optional for an administrator
	Address  string
	Access   Access
	Profile  Profile

	Anonymous bool // for SignUp, whether the account has no credentials
	FirstLink bool // for Confirm, whether the account is unchanged since it was created with the link
	Keep      bool // for Recover, whether the owner chose to keep passkeys and providers
}

// Message is a type of email.
type Message byte

// Types of email. The values are stored in the log.
const (
	SecurityNotice   Message = iota + 1 // reports the event to the owner
	ConfirmationLink                    // asks the owner to confirm the sign-up
	ApprovalPending                     // informs the owner that only approval is missing
	ApprovalLink                        // asks the approvers to activate the account
	ActivationNotice                    // reports the activation
)

// Effect is a revocation or an email that must be committed together with an event.
type Effect struct {
	Revoke Access
	Send   Message
	To     string // recipient of a SecurityNotice
}

// Revoked returns everything that the effects revoke.
func Revoked(effects []Effect) (all Access) {
	for _, e := range effects {
		all |= e.Revoke
	}
	return all
}

// Same reports whether two names are equal and not empty. Like the index of unique values, it
// ignores case and surrounding white space.
func Same(a, b string) bool {
	return a != "" && b != "" && casefold.Equal(strings.TrimSpace(a), strings.TrimSpace(b))
}

// Differ reports whether replacing the name a with b is a change.
func Differ(a, b string) bool { return a != b && !Same(a, b) }

// MaxAddress is the maximum length of an email address, in bytes.
const MaxAddress = 320

// IsAddress reports whether text could be an email address.
func IsAddress(text string) bool {
	at := strings.LastIndexByte(text, '@')
	return at > 0 && at < len(text)-1 && len(text) <= MaxAddress && utf8.ValidString(text) &&
		!strings.ContainsFunc(text, func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) })
}

// addressIn returns the address in an email property, or "" if it is malformed.
func addressIn(email string) string {
	email = strings.TrimSpace(email)
	if IsAddress(email) {
		return email
	}
	return ""
}
