package entity

import (
	"github.com/trellisdb/trellis/storage/record"
)

// PrincipalKind is the kind of principal that a token authenticates.
type PrincipalKind byte

// Principal kinds.
const (
	PrincipalAppUser   PrincipalKind = 1
	PrincipalAppClient PrincipalKind = 2
	PrincipalAdmin     PrincipalKind = 3
	PrincipalOrgClient PrincipalKind = 4
)

// TokenPurpose specifies the action that a token authorizes.
type TokenPurpose byte

// Token purposes. All tokens except TokenAccess and TokenCode are sent as links in emails.
const (
	TokenAccess        TokenPurpose = 0
	TokenActivate      TokenPurpose = 1
	TokenConfirm       TokenPurpose = 2
	TokenResetPassword TokenPurpose = 3
	TokenCode          TokenPurpose = 4 // authorization code that can be exchanged for one access token
	TokenVerifyEmail   TokenPurpose = 5 // verifies an email address
)

// Token is the stored record of a token. The token itself is never stored; the record is keyed by
// the token's SHA-256 hash. Tokens of application users are stored in their application, and tokens
// of administrators and clients in the management application.
type Token struct {
	Kind      PrincipalKind
	Principal ID    // UUID of the user, administrator, application or organization
	Created   int64 // creation time, in Unix milliseconds
	Expires   int64 // expiration time, in Unix milliseconds; 0 means never

	// Seq is the sequence number of the application user's entity, or 0 for other principals. A
	// user who is later created with the same UUID has a different number, so the token is not
	// valid for that user.
	Seq Seq

	Purpose TokenPurpose
	// Workflow has two uses. In a token sent by email, it is the ID of the organization on whose
	// behalf the email was sent. In an access token obtained with a client secret, it is the ID of
	// that client. It is zero if there is no such organization or client.
	Workflow ID
	// Address has two uses. In a token sent by email, it is the recipient's address. In an access
	// token obtained with a client secret, it is the fingerprint of that secret. Otherwise it is
	// empty.
	Address string
	// Accessed is the last recorded use of the token, in Unix milliseconds, or 0 if no use was
	// recorded. Inactive is the longest interval between two uses, in milliseconds.
	Accessed, Inactive int64
	// First is the SHA-256 hash of the first access token of the session, or zero if there is none.
	// For an authorization code, it identifies the token that the code was exchanged for. For a
	// refreshed access token, it identifies the original token, and the refreshed token is valid
	// only while the original exists.
	First [32]byte
}

// Credential kinds.
const (
	CredentialPassword byte = 1 // password hash
	CredentialSecret   byte = 2 // client secret of an organization or application
	CredentialPin      byte = 3 // encrypted PIN of an application user
	CredentialHistory  byte = 4 // hashes of an administrator's previous passwords
	// CredentialIdentity holds the name of an external identity provider and the user's ID at that
	// provider. The superuser's account reuses this kind to store hashes of the values that the
	// superuser-password setting has had.
	CredentialIdentity        byte = 5
	CredentialProvider        byte = 6 // encrypted settings of an application's identity providers
	CredentialNotifier        byte = 7 // encrypted secrets of a notifier, as a JSON object keyed by property
	CredentialUnverifiedEmail byte = 8 // email address to use for the account until it has a verified address
	CredentialVerifiedEmail   byte = 9 // verified email address of the account

	LastCredential = CredentialVerifiedEmail // highest credential kind; kinds are consecutive from 1
)

// SealedCredential reports whether credentials of the given kind are stored encrypted (sealed)
// rather than hashed.
func SealedCredential(kind byte) bool {
	switch kind {
	case CredentialSecret, CredentialPin, CredentialProvider, CredentialNotifier:
		return true
	}
	return false
}

// Credential is a secret that is stored separately from its entity and is never returned with it.
type Credential struct {
	Changed       int64 // time of the last change, in Unix milliseconds
	RevokedBefore int64 // tokens created at or before this time, in Unix milliseconds, are invalid; 0 means none are revoked
	Value         []byte
}

// Cluster holds the identity of a cluster. While the cluster runs, only Partitions can change.
type Cluster struct {
	ID         ID
	Key        [32]byte // master key from which token and cursor keys are derived
	Partitions uint32   // number of application partitions, which are numbered from 1
	Created    int64    // creation time, in Unix milliseconds
}

// Fields encodes or decodes the token: a version byte, Kind (1 byte), Principal (16 bytes), Created
// and Expires (varints), Seq (uvarint), Purpose (1 byte), Workflow (16 bytes), Accessed and
// Inactive (varints), the length-prefixed Address, and First (32 bytes, omitted if zero).
func (t *Token) Fields(c *record.Codec) {
	c.Version(3)
	c.Byte((*byte)(&t.Kind))
	c.Fixed(t.Principal[:])
	c.Varint(&t.Created, &t.Expires)
	c.Uvarint((*uint64)(&t.Seq))
	c.Byte((*byte)(&t.Purpose))
	c.Fixed(t.Workflow[:])
	c.Varint(&t.Accessed, &t.Inactive)
	c.Text(&t.Address)
	var first []byte
	if t.First != [32]byte{} {
		first = t.First[:]
	}
	c.Rest(&first)
	if c.Reading() {
		copy(t.First[:], first)
		c.Check(len(first) == 0 || (len(first) == len(t.First) && t.First != [32]byte{}))
	}
}

// Fields encodes or decodes the credential: a version byte, Changed and RevokedBefore (varints),
// and Value (the remaining bytes).
func (c *Credential) Fields(r *record.Codec) {
	r.Version(1)
	r.Varint(&c.Changed, &c.RevokedBefore)
	r.Rest(&c.Value)
}

// Fields encodes or decodes the cluster record: a version byte, ID (16 bytes), Key (32 bytes),
// Partitions (4 bytes) and Created (varint).
func (c *Cluster) Fields(r *record.Codec) {
	r.Version(1)
	r.Fixed(c.ID[:], c.Key[:])
	r.Uint32(&c.Partitions)
	r.Varint(&c.Created)
}
