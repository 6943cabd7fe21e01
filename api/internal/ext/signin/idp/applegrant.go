package idp

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"golang.org/x/oauth2"
)

// maxRefreshTokenBytes limits the length of a refresh token, because the caller stores it.
const maxRefreshTokenBytes = 1024

// AppleGrant is a user's authorization of a client of Sign in with Apple. It lasts until the user
// or [Tenants.RevokeAppleGrant] revokes it.
type AppleGrant struct {
	ClientID     string
	RefreshToken string
}

// newAppleGrant returns the grant in a token response. It returns nil if there is no valid refresh
// token, because a sign-in does not need one.
func newAppleGrant(clientID string, response *oauth2.Token) *AppleGrant {
	token := response.RefreshToken
	if !wellFormed(token) || len(token) > maxRefreshTokenBytes {
		return nil
	}
	return &AppleGrant{ClientID: clientID, RefreshToken: token}
}

// RedeemAppleCode verifies the ID token that a native app has received from Apple, and exchanges
// the accompanying authorization code. Both must belong to the same user and to one of the clients.
// It returns the same errors as [Provider.Check].
func (t *Tenants) RedeemAppleCode(ctx context.Context, issuer string, clients []string, key *AppleKey, idToken, code string) (Profile, error) {
	profile, err := t.OIDC(ctx, issuer, clients, idToken)
	if err != nil {
		return Profile{}, err
	}
	idClaims, err := readObject(profile.Raw)
	if err != nil {
		return Profile{}, err
	}
	audience := idClaims.stringList("aud")
	i := slices.IndexFunc(audience, func(id string) bool { return slices.Contains(clients, id) })
	c := Client{Issuer: issuer, ID: audience[i], Apple: key} // The verification has found the client.
	p, config, err := t.oauthConfig(ctx, c, AuthRequest{})
	if err != nil {
		return Profile{}, err
	}
	got, err := p.redeem(ctx, c, config, code, "")
	if err != nil {
		return Profile{}, err
	}
	ownerToken, _ := got.Extra("id_token").(string)
	owner, err := p.checkFor(ctx, ownerToken, []string{c.ID})
	if err != nil {
		return Profile{}, err
	}
	if owner.ID != profile.ID {
		return Profile{}, rejected("authorization code belongs to another user than the ID token")
	}
	profile.Grant = newAppleGrant(c.ID, got)
	return profile, nil
}

// RevokeAppleGrant revokes a grant. It also succeeds if the grant is no longer valid. Any error
// wraps [ErrUnavailable].
func (t *Tenants) RevokeAppleGrant(ctx context.Context, issuer string, key *AppleKey, grant AppleGrant) error {
	p, err := t.issuer(issuer)
	if err != nil {
		return unavailable(err)
	}
	secret, err := key.clientSecret(issuer, grant.ClientID, p.now())
	if err != nil {
		return unavailable(err)
	}
	form := url.Values{
		"client_id": {grant.ClientID}, "client_secret": {secret}, "token": {grant.RefreshToken}, "token_type_hint": {"refresh_token"},
	}
	endpoint := strings.TrimSuffix(issuer, "/") + "/auth/revoke"
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, endpoint, strings.NewReader(form.Encode()))
	if err != nil {
		return unavailable(fmt.Errorf("build revocation request: %w", err))
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	_, err = p.client.do(req, MaxProfileBytes, nil, secret, grant.RefreshToken)
	return err
}
