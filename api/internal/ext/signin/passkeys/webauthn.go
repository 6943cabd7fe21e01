package passkeys

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"time"

	"github.com/go-webauthn/webauthn/protocol"
	"github.com/go-webauthn/webauthn/protocol/webauthncose"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/internal/fault"
)

const (
	ceremonyLifetime = 10 * time.Minute // time allowed for answering a WebAuthn challenge
	maxCredential    = 16 << 10         // maximum size of a WebAuthn response, in bytes
	maxPublicKey     = 1100             // maximum size of a COSE key in bytes, which allows 8192-bit RSA

	// credentialParam is the parameter that carries a WebAuthn response.
	credentialParam = "credential"
)

// passkeyAlgorithms lists the accepted signature algorithms in order of preference.
var passkeyAlgorithms = []protocol.CredentialParameter{
	{Type: protocol.PublicKeyCredentialType, Algorithm: webauthncose.AlgES256},
	{Type: protocol.PublicKeyCredentialType, Algorithm: webauthncose.AlgEdDSA},
	{Type: protocol.PublicKeyCredentialType, Algorithm: webauthncose.AlgRS256},
}

// relyingParty is the WebAuthn relying party of a request. It never depends on request headers.
type relyingParty struct {
	id, name string
	host     string   // host name of the hosted pages
	origins  []string // nil if base-url is not set, which allows localhost on any port
}

// allowedOrigins returns the origins against which to verify a response from the claimed origin.
func (rp *relyingParty) allowedOrigins(claimed string) []string {
	if u, err := url.Parse(claimed); rp.origins == nil && err == nil && u.Hostname() == "localhost" {
		return []string{claimed}
	}
	if slices.ContainsFunc(rp.origins, func(origin string) bool { return directory.IsSameAndroidApp(origin, claimed) }) {
		return []string{claimed}
	}
	return rp.origins
}

// diagnose returns an error that explains how to correct a response that verification would reject
// because of a misconfiguration. The error does not depend on any account.
func (rp *relyingParty) diagnose(client *protocol.CollectedClientData, data *protocol.AuthenticatorData) error {
	switch hash := sha256.Sum256([]byte(rp.id)); {
	case !protocol.IsOriginInHaystack(client.Origin, rp.allowedOrigins(client.Origin)):
		return fmt.Errorf("origin %.100q must be listed in sign_in_settings.passkeys.origins (or match base-url, for hosted pages and administrators)", client.Origin)
	case client.CrossOrigin:
		return errors.New("passkeys must not be used in a cross-origin frame; open the page in its own window")
	case !bytes.Equal(data.RPIDHash, hash[:]):
		return fmt.Errorf("relying party ID must be %q; pass the server's options to the authenticator unchanged", rp.id)
	case !data.Flags.HasUserPresent() || !data.Flags.HasUserVerified():
		return errors.New("authenticator must verify the user; set up a PIN or a screen lock, or use another authenticator")
	}
	return nil
}

// relyingPartyOf returns the relying party for the hosted page or for the API. It returns a
// ForbiddenOperation error if passkeys are not available.
func relyingPartyOf(c *accounts.Call, to accounts.Destination) (*relyingParty, error) {
	settings, err := c.SignInSettings()
	if err != nil {
		return nil, err
	}
	own := settings.Passkeys
	if own == nil {
		return nil, fault.New(fault.ForbiddenOperation, "passkeys are not enabled; set passkeys in the application's sign_in_settings")
	}
	rp := &relyingParty{name: "Trellis", host: "localhost"}
	base := c.Accounts.BaseURL
	if app := c.Req.App; app != nil {
		rp.name, base = cmp.Or(app.Branding.Name, app.Name), cmp.Or(app.BaseURL, base)
	}
	if to.Page == nil && own.RPID != "" {
		rp.id, rp.origins = own.RPID, own.Origins
		return rp, nil
	}
	if base != "" {
		u, err := url.Parse(base)
		if err != nil {
			return nil, fmt.Errorf("accounts: parse base URL: %w", err)
		}
		rp.host = u.Hostname()
		rp.origins = []string{u.Scheme + "://" + u.Host}
	}
	if _, err := netip.ParseAddr(rp.host); err == nil {
		return nil, fault.New(fault.ForbiddenOperation, "passkeys require a base-url with a host name instead of an IP address")
	}
	rp.id = rp.host
	if own.Covers(rp.host) {
		rp.id = own.RPID
	}
	return rp, nil
}

// userHandle returns the WebAuthn user handle of an account. It includes the application, because
// an authenticator replaces a passkey that has the same relying party and handle, and tenants can
// choose the UUIDs of their users.
func userHandle(a *directory.Account) []byte {
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %s", a.App, a.ID.String()))
	return sum[:]
}

// matchesUserHandle reports whether the user handle of a response is consistent with an account.
// Some native libraries omit the handle or encode it twice. That is harmless, because the handle is
// not signed, and the credential ID already identifies the account.
func matchesUserHandle(handle []byte, a *directory.Account) bool {
	want := userHandle(a)
	return len(handle) == 0 || bytes.Equal(handle, want) || directory.ToBase64URL(string(handle)) == base64.RawURLEncoding.EncodeToString(want)
}

// credentialJSON returns the WebAuthn response in the request: an object in a JSON body, or a
// string in a form.
func credentialJSON(c *accounts.Call) ([]byte, error) {
	kind, err := c.Req.Kind()
	if err != nil {
		return nil, err
	}
	var text []byte
	if kind == wire.JSONBody {
		body, err := c.Req.Object()
		if err != nil {
			return nil, err
		}
		text = body.Get(credentialParam)
	} else {
		param, err := c.Req.Param(credentialParam)
		if err != nil {
			return nil, err
		}
		text = []byte(param)
	}
	if len(text) == 0 || len(text) > maxCredential {
		return nil, accounts.BadRequest("credential must be a WebAuthn response of at most %d bytes", maxCredential)
	}
	return text, nil
}

// requestOptions returns the PublicKeyCredentialRequestOptionsJSON for a sign-in. It stores
// nothing.
func requestOptions(c *accounts.Call, rp *relyingParty, to accounts.Destination) (map[string]any, error) {
	challenge, err := c.Accounts.SealChallenge(c.AppNumber(), "passkey get "+to.Purpose(), ceremonyLifetime, 0)
	return map[string]any{"challenge": challenge, "rpId": rp.id, "timeout": ceremonyLifetime.Milliseconds(), "userVerification": "required"}, err
}

// creationOptions returns the PublicKeyCredentialCreationOptionsJSON for a new passkey. The caller
// must have verified all factors of the account, because the challenge authorizes the registration.
func creationOptions(c *accounts.Call, a *directory.Account, to accounts.Destination) (map[string]any, error) {
	rp, err := relyingPartyOf(c, to)
	if err != nil {
		return nil, err
	}
	list, err := passkeysOf(c, a)
	if err != nil {
		return nil, err
	}
	exclude := []map[string]string{}
	for _, p := range list {
		exclude = append(exclude, map[string]string{"type": "public-key", "id": base64.RawURLEncoding.EncodeToString(p.CredentialID)})
	}
	// The name includes the application, because an authenticator lists the passkeys of all tenants
	// of the server together.
	name := fault.Truncate(cmp.Or(a.Username, a.Email, a.ID.String()), 100)
	if app := c.Req.App; app != nil {
		name = app.OrganizationName + "/" + app.Name + ": " + name
	}
	challenge, err := c.Accounts.SealChallenge(a.App, "passkey create "+to.Purpose(), ceremonyLifetime, accounts.PendingSignIn{Account: a.ID.String(), State: accounts.CredentialState(a)})
	return map[string]any{
		"challenge": challenge, "timeout": ceremonyLifetime.Milliseconds(), "attestation": "none",
		"rp":               map[string]string{"id": rp.id, "name": rp.name},
		"user":             map[string]string{"id": base64.RawURLEncoding.EncodeToString(userHandle(a)), "name": name, "displayName": name},
		"pubKeyCredParams": passkeyAlgorithms, "excludeCredentials": exclude,
		"authenticatorSelection": map[string]any{"residentKey": "required", "requireResidentKey": true, "userVerification": "required"},
	}, err
}

// verifyCreation verifies a registration response, and returns the passkey and the challenge that
// the response answers. The caller must validate the challenge.
func (rp *relyingParty) verifyCreation(text []byte) (p passkey, challenge string, err error) {
	r, err := parseCreation(text)
	if err == nil {
		err = rp.diagnose(&r.Response.CollectedClientData, &r.Response.AttestationObject.AuthData)
	}
	if err != nil {
		return p, "", accounts.BadRequest("invalid credential: %.300s", err.Error())
	}
	client := &r.Response.CollectedClientData
	data := &r.Response.AttestationObject.AuthData
	if len(data.AttData.CredentialPublicKey) > maxPublicKey {
		return p, "", accounts.BadRequest("public key of the credential exceeds %d bytes", maxPublicKey)
	}
	_, err = r.Verify(client.Challenge, rp.id, rp.allowedOrigins(client.Origin), nil, nil, protocol.TopOriginExplicitVerificationMode,
		false, true, true, nil, passkeyAlgorithms, protocol.AttestationPolicy{}, protocol.SignaturePolicy{})
	if e, ok := errors.AsType[*protocol.Error](err); ok && e.DevInfo != "" {
		err = fmt.Errorf("%w: %s", err, e.DevInfo)
	} else if err == nil {
		_, err = webauthncose.ParsePublicKey(data.AttData.CredentialPublicKey)
	}
	if err != nil {
		return p, "", accounts.BadRequest("invalid credential: %.200s", err.Error())
	}
	p = passkey{CredentialID: data.AttData.CredentialID, PublicKey: data.AttData.CredentialPublicKey, RPID: rp.id, Counter: data.Counter}
	p.ID, p.BackedUp = passkeyID(p.CredentialID), data.Flags.HasBackupState()
	return p, directory.ToBase64URL(client.Challenge), nil
}

// verifyAssertion reports whether a response was signed by p, with user verification, on an allowed
// origin and outside a cross-origin frame. The caller must validate the challenge.
func (rp *relyingParty) verifyAssertion(r *protocol.ParsedCredentialAssertionData, p *passkey) bool {
	client := &r.Response.CollectedClientData
	return p.RPID == rp.id && r.Verify(client.Challenge, rp.id, "", rp.allowedOrigins(client.Origin), nil, nil, protocol.TopOriginExplicitVerificationMode,
		false, true, true, p.PublicKey, protocol.SignaturePolicy{}) == nil
}
