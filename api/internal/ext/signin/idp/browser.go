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
	Secret string   // empty for a public client
	Scopes []string // scopes to request; must include openid, except for Apple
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
	if !wellFormed(code) {
		return Profile{}, rejected("malformed authorization code")
	}
	if c.Apple != nil {
		if config.ClientSecret, err = c.Apple.clientSecret(c.Issuer, c.ID, p.now()); err != nil {
			return Profile{}, unavailable(err)
		}
	}
	got, err := config.Exchange(gooidc.ClientContext(ctx, p.client.http), code, oauth2.VerifierOption(e.Verifier))
	if err != nil {
		return Profile{}, exchangeError(err, code, config.ClientSecret, e.Verifier)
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
	style := oauth2.AuthStyleInHeader
	// Send the client credentials as request parameters if the issuer requires that, or if the
	// client has only an ID and no secret.
	if m.secretInBody || c.Secret == "" {
		style = oauth2.AuthStyleInParams
	}
	return p, &oauth2.Config{
		ClientID: c.ID, ClientSecret: c.Secret, RedirectURL: e.RedirectURI, Scopes: c.Scopes,
		Endpoint: oauth2.Endpoint{AuthURL: m.authorization.String(), TokenURL: m.token.String(), AuthStyle: style},
	}, nil
}

// exchangeError converts a token endpoint error to ErrRejected if the code is invalid, and to
// ErrUnavailable if the provider is unreachable or rejects the client's credentials.
func exchangeError(err error, secrets ...string) error {
	var retrieveErr *oauth2.RetrieveError
	if !errors.As(err, &retrieveErr) {
		return unavailable(truncateError(withoutURL(err, secrets...)))
	}
	if retrieveErr.ErrorCode == "invalid_grant" || retrieveErr.ErrorCode == "bad_verification_code" { // The latter is GitHub's.
		return rejected("provider rejected the authorization code")
	}
	idClaims := truncateError(withoutURL(fmt.Errorf("token endpoint returned status %d with error %q", retrieveErr.Response.StatusCode, strings.ToValidUTF8(retrieveErr.ErrorCode, "")), secrets...))
	return unavailable(idClaims)
}
