package auth

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
)

// Code is an OAuth authorization code together with the parameters it was issued for. All fields
// must match when the code is exchanged for a token.
type Code struct {
	Text        string
	Client      string // OAuth client_id
	RedirectURI string
	Challenge   string // PKCE code challenge (RFC 7636); empty if the client authenticates with its secret
}

// NewCode returns a new random authorization code.
func NewCode() string {
	var b [32]byte
	_, _ = rand.Read(b[:]) // rand.Read never returns an error.
	return base64.RawURLEncoding.EncodeToString(b[:])
}

// Key returns the storage key of the code's record, which is the SHA-256 hash of all fields, each
// prefixed with its length. Looking up the record therefore requires every field, and the stored
// data does not reveal a usable code.
func (c *Code) Key() [32]byte {
	var b []byte
	for _, field := range []string{c.Text, c.Client, c.RedirectURI, c.Challenge} {
		b = append(binary.BigEndian.AppendUint32(b, uint32(len(field))), field...)
	}
	return sha256.Sum256(b)
}

// CodeChallenge returns the S256 code_challenge for a PKCE code_verifier, or "" if verifier is
// empty.
func CodeChallenge(verifier string) string {
	if verifier == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(verifier))
	return base64.RawURLEncoding.EncodeToString(sum[:])
}

// IsCodeChallenge reports whether text is a well-formed S256 code challenge.
func IsCodeChallenge(text string) bool {
	b, err := base64.RawURLEncoding.Strict().DecodeString(text)
	return err == nil && len(b) == sha256.Size && len(text) == base64.RawURLEncoding.EncodedLen(sha256.Size)
}
