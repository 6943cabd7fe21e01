package auth

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"

	"github.com/trellisdb/trellis/storage/entity"
)

// Owner is the kind of entity that a client ID belongs to.
type Owner byte

// These are the kinds of client ID owners.
const (
	NoOwner Owner = iota
	OwnerOrganization
	OwnerApplication
	OwnerAdmin
	OwnerUser
)

// prefix returns the base64 encoding of the owner's two-letter tag followed by a colon.
func (o Owner) prefix() string {
	switch o {
	case OwnerOrganization:
		return "b3U6" // base64 of "ou:"
	case OwnerApplication:
		return "YXA6" // base64 of "ap:"
	case OwnerAdmin:
		return "YWQ6" // base64 of "ad:"
	case OwnerUser:
		return "YXU6" // base64 of "au:"
	}
	return ""
}

// These constants define the sizes of client credentials.
const (
	clientIDLength = 26
	// SecretEntropy is the number of random bytes in a client secret.
	SecretEntropy = 20
)

// ClientID returns the client ID of an owner. The client ID is derived from the owner's UUID and is
// never stored.
func ClientID(o Owner, id entity.ID) string {
	return o.prefix() + base64.RawURLEncoding.EncodeToString(id[:])
}

// ParseClientID is the inverse of [ClientID]. It returns false if ClientID could not have produced
// s.
func ParseClientID(s string) (Owner, entity.ID, bool) {
	var id entity.ID
	if len(s) != clientIDLength {
		return NoOwner, id, false
	}
	for o := OwnerOrganization; o <= OwnerUser; o++ {
		if s[:4] != o.prefix() {
			continue
		}
		n, err := base64.RawURLEncoding.Strict().Decode(id[:], []byte(s[4:]))
		if err != nil || n != len(id) {
			return NoOwner, entity.ID{}, false
		}
		return o, id, true
	}
	return NoOwner, id, false
}

// ClientSecret formats a client secret. entropy must come from a cryptographically secure source.
func ClientSecret(o Owner, entropy [SecretEntropy]byte) string {
	return o.prefix() + base64.RawURLEncoding.EncodeToString(entropy[:])
}

// SecretRef identifies a client secret without revealing it. The zero value does not refer to any
// secret.
type SecretRef struct {
	Client      entity.ID // UUID of the organization or application
	Fingerprint string
}

// NewSecretRef returns a SecretRef for a client's secret. The reference contains a fingerprint of
// the secret. Stored token records include that fingerprint, so the way in which it is computed
// must not change.
func NewSecretRef(client entity.ID, secret string) SecretRef {
	sum := sha256.Sum256([]byte("client secret\x00" + secret))
	return SecretRef{Client: client, Fingerprint: base64.RawURLEncoding.EncodeToString(sum[:12])}
}

// SecretsEqual reports whether two secrets are equal. It compares their hashes in constant time to
// prevent timing attacks.
func SecretsEqual(a, b string) bool {
	x := sha256.Sum256([]byte(a))
	y := sha256.Sum256([]byte(b))
	return subtle.ConstantTimeCompare(x[:], y[:]) == 1
}
