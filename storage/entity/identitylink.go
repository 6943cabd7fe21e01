package entity

import (
	"crypto/sha256"
	"encoding/hex"
)

// Prefixes of the names of the sign-in records that packages below the API also read.
const (
	LinkRecordPrefix         = "link/"
	AnonymousRecordPrefix    = "anonymous/"
	ManualLinksRecordPrefix  = "manual-links/"
	SecondFactorRecordPrefix = "mfa/"
)

// MaxLinks is the maximum number of external identities that one user can have.
const MaxLinks = 20

// UnlinkedIdentity replaces the value of [CredentialIdentity] when that identity is unlinked.
const UnlinkedIdentity = "-"

// ImportedRecord is a credential kind that occurs only in import commands. The value is the name of
// a sign-in record, a zero byte and the record's value.
const ImportedRecord byte = 255

// AnonymousGroup is the ID of the built-in group that row-level rules call '$anonymous'. No entity
// has this ID, and its members are exactly the anonymous users.
var AnonymousGroup = ID{6: 0x80, 8: 0x80, 15: 0xa0}

// RegisteredGroup is the ID of the built-in group that row-level rules call '$registered'. Its
// members are exactly the users who are not anonymous.
var RegisteredGroup = ID{6: 0x80, 8: 0x80, 15: 0xa1}

// IdentityLink is the JSON value of the sign-in record that links an external identity to a user.
type IdentityLink struct {
	Identity string `json:"identity"`           // in the format of [CredentialIdentity]
	Provider string `json:"provider,omitempty"` // name of the provider when the link was created
	Email    string `json:"email,omitempty"`    // address that the provider had verified
	Trusted  bool   `json:"trusted,omitempty"`  // whether the provider's verification was trusted
	Created  int64  `json:"created,omitempty"`  // in Unix milliseconds
}

// Key returns the key of the link's sign-in record, which depends only on the identity.
func (l *IdentityLink) Key() string {
	sum := sha256.Sum256([]byte(l.Identity))
	return hex.EncodeToString(sum[:])
}

// Name returns the name of the link's sign-in record.
func (l *IdentityLink) Name() string { return LinkRecordPrefix + l.Key() }

// ManualLinksRecord returns the name of the sign-in record that exists if providers must not be
// linked to a user automatically, for example because the user has unlinked one.
func ManualLinksRecord(user ID) string { return ManualLinksRecordPrefix + user.String() }

// AnonymousRecord returns the name of the sign-in record that exists while a user is anonymous.
func AnonymousRecord(user ID) string { return AnonymousRecordPrefix + user.String() }
