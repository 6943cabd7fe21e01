package auth

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// An email token is the token in an email link. It consists of a prefix followed by the unpadded
// base64url encoding of these fields:
//
//	16 bytes  version 1 UUID
//	16 bytes  random data
//	 4 bytes  truncated HMAC-SHA-256 of the prefix and the preceding fields
//
// The UUID has the same format as in an access token. The expiration time is stored only in the
// token's record.
const (
	EmailTokenLength = 52 // length of an email token, in characters

	emailTokenPrefix = "ZW0t"
	emailTokenBytes  = 16 + 16 + 4
	emailMACOffset   = emailTokenBytes - 4
)

// NewEmailToken creates a token for an email link and returns it with its string form. entropy must
// come from a cryptographically secure source. created is in milliseconds since the Unix epoch.
func NewEmailToken(key Key, app entity.AppID, created int64, entropy [TokenEntropy]byte) (Token, string) {
	var b [emailTokenBytes]byte
	putTokenID(b[:16], app, created, &entropy)
	copy(b[16:emailMACOffset], entropy[:16])
	copy(b[emailMACOffset:], emailTokenMAC(key, b[:emailMACOffset]))
	text := emailTokenPrefix + base64.RawURLEncoding.EncodeToString(b[:])
	t := Token{App: app, Hash: sha256.Sum256([]byte(text))}
	copy(t.ID[:], b[:16])
	return t, text
}

// emailTokenMAC computes the MAC of an email token. The MAC covers the prefix, so it is not valid
// for an access token.
func emailTokenMAC(key Key, b []byte) []byte {
	h := hmac.New(sha256.New, key[:])
	h.Write([]byte(emailTokenPrefix))
	h.Write(b)
	return h.Sum(nil)[:emailTokenBytes-emailMACOffset]
}

// IsEmailToken reports whether text has the length and prefix of an email token.
func IsEmailToken(text string) bool {
	return len(text) == EmailTokenLength && strings.HasPrefix(text, emailTokenPrefix)
}

// ParseEmailToken parses the token from an email link. It returns an AuthInvalid error if the token
// was not issued by this cluster. The caller must check that the token's record exists.
func ParseEmailToken(key Key, text string) (Token, error) {
	var b [emailTokenBytes]byte
	if IsEmailToken(text) {
		n, err := base64.RawURLEncoding.Strict().Decode(b[:], []byte(text[len(emailTokenPrefix):]))
		if err == nil && n == emailTokenBytes && hmac.Equal(emailTokenMAC(key, b[:emailMACOffset]), b[emailMACOffset:]) {
			t := Token{App: entity.AppID(binary.BigEndian.Uint32(b[12:])), Hash: sha256.Sum256([]byte(text))}
			copy(t.ID[:], b[:16])
			return t, nil
		}
	}
	return Token{}, fault.New(fault.AuthInvalid, "Unable to authenticate")
}
