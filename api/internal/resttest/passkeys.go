package resttest

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/trellisdb/trellis/api/apitest"
)

const (
	// UserPresent is the authenticator flag for a user who is present.
	UserPresent = 0x01
	// UserVerified holds the authenticator flags for a user who is present and verified.
	UserVerified = 0x05
)

// Base64URL encodes bytes as WebAuthn does.
var Base64URL = base64.RawURLEncoding.EncodeToString

// Authenticator is a software authenticator with one discoverable credential.
type Authenticator struct {
	ID                           []byte
	Key                          ed25519.PrivateKey
	RelyingParty, Origin, Handle string
	Flags                        byte
	Counter                      uint32
}

// NewAuthenticator returns an authenticator with a new key for a relying party and an origin.
func NewAuthenticator(rp, origin string) *Authenticator {
	seed := sha256.Sum256([]byte(rand.Text()))
	return &Authenticator{ID: []byte(rand.Text()), Key: ed25519.NewKeyFromSeed(seed[:]), RelyingParty: rp, Origin: origin, Flags: UserVerified}
}

// Data returns the client data and the authenticator data of a ceremony.
func (a *Authenticator) Data(kind, challenge string, flags byte) (client, auth []byte) {
	rp := sha256.Sum256([]byte(a.RelyingParty))
	return fmt.Appendf(nil, `{"type":%q,"challenge":%q,"origin":%q}`, kind, challenge, a.Origin), binary.BigEndian.AppendUint32(append(rp[:], a.Flags|flags), a.Counter)
}

// Credential wraps the response of a ceremony in a public key credential.
func (a *Authenticator) Credential(response apitest.Object) apitest.Object {
	return apitest.Object{"id": Base64URL(a.ID), "rawId": Base64URL(a.ID), "type": "public-key", "response": response}
}

// Create returns the credential that registers the key in response to a challenge.
func (a *Authenticator) Create(challenge string) apitest.Object {
	client, auth := a.Data("webauthn.create", challenge, 0x40)
	auth = slices.Concat(auth, make([]byte, 17), []byte{byte(len(a.ID))}, a.ID, []byte("\xa4\x01\x01\x03\x27\x20\x06\x21\x58\x20"), a.Key[32:])
	attestation := slices.Concat([]byte("\xa3\x63fmt\x64none\x67attStmt\xa0\x68authData\x58"), []byte{byte(len(auth))}, auth)
	return a.Credential(apitest.Object{"clientDataJSON": Base64URL(client), "attestationObject": Base64URL(attestation)})
}
