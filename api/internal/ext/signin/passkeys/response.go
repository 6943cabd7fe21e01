package passkeys

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/go-webauthn/webauthn/protocol"

	"github.com/trellisdb/trellis/api/internal/base/directory"
)

// binaryField is a binary member of a WebAuthn response. The standard specifies base64url, but
// native libraries and password managers also use other variants of base64 and arrays of bytes.
type binaryField []byte

// UnmarshalJSON implements [json.Unmarshaler].
func (b *binaryField) UnmarshalJSON(data []byte) (err error) {
	var text string
	if json.Unmarshal(data, &text) == nil {
		*b, err = base64.RawURLEncoding.DecodeString(directory.ToBase64URL(text))
	} else {
		err = json.Unmarshal(data, (*[]byte)(b))
	}
	if err != nil {
		return fmt.Errorf("binary members must be encoded in base64url (got %.20q)", data)
	}
	return nil
}

// response holds the members of a WebAuthn response that the server uses. The others are not signed
// and vary between clients, so they are not parsed.
type response struct {
	ID       binaryField `json:"id"`
	RawID    binaryField `json:"rawId"`
	Response struct {
		ClientData        binaryField `json:"clientDataJSON"`
		Attestation       binaryField `json:"attestationObject"`
		AuthenticatorData binaryField `json:"authenticatorData"`
		Signature         binaryField `json:"signature"`
		UserHandle        binaryField `json:"userHandle"`
	} `json:"response"`
}

// parseResponse parses a JSON object, or a JSON string that contains one, as Android returns it.
func parseResponse(text []byte) (r response, err error) {
	var quoted string
	if json.Unmarshal(text, &quoted) == nil {
		text = []byte(quoted)
	}
	if err := json.Unmarshal(text, &r); err != nil {
		return r, err
	}
	if len(r.RawID) == 0 {
		r.RawID = r.ID
	}
	if len(r.RawID) == 0 || len(r.Response.ClientData) == 0 {
		return r, errors.New("missing id or response.clientDataJSON")
	}
	return r, nil
}

func (r *response) credential() (c protocol.PublicKeyCredential) {
	c.ID = base64.RawURLEncoding.EncodeToString(r.RawID)
	c.RawID = []byte(r.RawID)
	c.Type = string(protocol.PublicKeyCredentialType)
	return c
}

// parseCreation parses a registration response. It discards the attestation statement, which some
// authenticators send unrequested, because the server accepts every model of authenticator.
func parseCreation(text []byte) (*protocol.ParsedCredentialCreationData, error) {
	r, err := parseResponse(text)
	if err != nil {
		return nil, err
	}
	raw := protocol.CredentialCreationResponse{PublicKeyCredential: r.credential()}
	raw.AttestationResponse.ClientDataJSON, raw.AttestationResponse.AttestationObject = []byte(r.Response.ClientData), []byte(r.Response.Attestation)
	parsed, err := raw.Parse()
	if err != nil {
		return nil, errors.New("response.attestationObject or response.clientDataJSON is missing or malformed; send both unchanged, in base64url, or use another authenticator")
	}
	attestation := &parsed.Response.AttestationObject
	attestation.Format = string(protocol.AttestationFormatNone)
	attestation.AttStatement = nil
	return parsed, nil
}

// parseAssertion parses a sign-in response.
func parseAssertion(text []byte) (*protocol.ParsedCredentialAssertionData, error) {
	r, err := parseResponse(text)
	if err != nil {
		return nil, err
	}
	raw := protocol.CredentialAssertionResponse{PublicKeyCredential: r.credential()}
	to := &raw.AssertionResponse
	from := &r.Response
	to.ClientDataJSON, to.AuthenticatorData = []byte(from.ClientData), []byte(from.AuthenticatorData)
	to.Signature, to.UserHandle = []byte(from.Signature), []byte(from.UserHandle)
	parsed, err := raw.Parse()
	if err != nil {
		return nil, errors.New("response.authenticatorData or response.clientDataJSON is missing or malformed; send both unchanged, in base64url")
	}
	return parsed, nil
}
