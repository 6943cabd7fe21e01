package idp

import (
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"strings"

	gooidc "github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/trellisdb/trellis/internal/fault"
)

// Client is an OAuth client that a tenant has registered with an issuer for browser sign-in.
type Client struct {
	Issuer string
	ID     string
	Secret string // empty for a public client
	// AuthMethod is [SecretBasic], [SecretPost], or empty to choose from the issuer's metadata.
	AuthMethod string
	Scopes     []string // scopes to request; must include openid, except for Apple
	// Apple, if not nil, selects the form_post response mode, and signs the client secret.
	Apple *AppleKey
}

// AuthRequest holds the parameters of one authorization request to an issuer.
type AuthRequest struct {
	RedirectURI string // callback URL
	State       string
	Nonce       string // value that the ID token's nonce claim must have
	Verifier    string // PKCE code_verifier
}

// AuthorizationURL returns the issuer's URL at which the user signs in. Any error wraps
// [ErrUnavailable].
func (t *Tenants) AuthorizationURL(ctx context.Context, c Client, e AuthRequest) (string, error) {
	_, config, err := t.oauthConfig(ctx, c, e)
	if err != nil {
		return "", err
	}
	options := []oauth2.AuthCodeOption{oauth2.S256ChallengeOption(e.Verifier), gooidc.Nonce(e.Nonce)}
	if c.Apple != nil { // Apple requires this mode for the scopes name and email.
		options = append(options, oauth2.SetAuthURLParam("response_mode", "form_post"))
	}
	// Safari's sheet for Sign in with Apple does not decode a plus sign in the scope as a space.
	endpoint, query, _ := strings.Cut(config.AuthCodeURL(e.State, options...), "?")
	return endpoint + "?" + strings.ReplaceAll(query, "+", "%20"), nil
}

// Exchange exchanges an authorization code for an ID token, verifies the token and returns the
// user's profile. The code and iss arguments are the query parameters that the issuer sent to the
// callback URL. Exchange returns the same errors as [Provider.Check].
func (t *Tenants) Exchange(ctx context.Context, c Client, e AuthRequest, code, iss string) (Profile, error) {
	p, config, err := t.oauthConfig(ctx, c, e)
	if err != nil {
		return Profile{}, err
	}
	doc, err := p.metadata.get(ctx)
	if err != nil {
		return Profile{}, err
	}
	if iss != c.Issuer && (iss != "" || doc.value.sendsIssuer) {
		return Profile{}, rejected("authorization response has unexpected issuer %q", fault.Ellipsize(iss, 200))
	}
	got, err := p.redeem(ctx, c, config, code, e.Verifier)
	if err != nil {
		return Profile{}, err
	}
	token, _ := got.Extra("id_token").(string)
	if !isJWT(token) || !wellFormed(token) {
		return Profile{}, unavailable(errors.New("token response has no valid ID token"))
	}
	profile, err := p.checkIDToken(ctx, token, []string{c.ID})
	if err != nil {
		return Profile{}, err
	}
	// An ID token from the authorization code flow needs additional checks (OpenID Connect Core,
	// section 3.1.3.7).
	idClaims, err := readObject(profile.Raw)
	switch {
	case err != nil:
		return Profile{}, err
	case subtle.ConstantTimeCompare([]byte(idClaims.text("nonce")), []byte(e.Nonce)) != 1 || idClaims.checkCaseVariants("nonce") != nil:
		return Profile{}, rejected("ID token nonce does not match the authorization request")
	case idClaims["azp"] != nil && idClaims.text("azp") != c.ID:
		return Profile{}, rejected("ID token was issued to a different client")
	}
	if c.Apple != nil { // Apple has no userinfo endpoint.
		profile.Grant = newAppleGrant(c.ID, got)
		return profile, nil
	}
	if doc.value.userInfo == nil || (profile.Name != "" && profile.Email != "") {
		return profile, nil
	}
	// Many issuers return the name and email address only from the userinfo endpoint (OpenID
	// Connect Core, section 5.4).
	body, err := p.client.get(ctx, doc.value.userInfo, got.AccessToken, MaxProfileBytes, got.AccessToken)
	if err != nil {
		return Profile{}, unavailable(fmt.Errorf("fetch userinfo: %w", err))
	}
	more, err := standardProfile(body)
	if err != nil || more.ID != profile.ID {
		return Profile{}, unavailable(errors.New("userinfo response does not match the ID token's subject"))
	}
	// Microsoft reports the verification of an address only in the ID token.
	if profile.EmailVerified && (more.Email == "" || more.Email == profile.Email) {
		more.Email = profile.Email
		more.EmailVerified = true
	}
	more.Expires = profile.Expires
	return more, nil
}

// oauthConfig returns the cached provider for a client's issuer, and the OAuth configuration for
// the issuer's endpoints.
func (t *Tenants) oauthConfig(ctx context.Context, c Client, e AuthRequest) (*OIDC, *oauth2.Config, error) {
	p, err := t.issuer(c.Issuer)
	if err != nil {
		return nil, nil, unavailable(err)
	}
	doc, err := p.metadata.get(ctx)
	if err != nil {
		return nil, nil, err
	}
	m := doc.value
	if m.authorization == nil || m.token == nil {
		return nil, nil, unavailable(errors.New("issuer metadata has no authorization or token endpoint"))
	}
	return p, &oauth2.Config{
		ClientID: c.ID, ClientSecret: c.Secret, RedirectURL: e.RedirectURI, Scopes: c.Scopes,
		Endpoint: oauth2.Endpoint{AuthURL: m.authorization.String(), TokenURL: m.token.String()},
	}, nil
}
