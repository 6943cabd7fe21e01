package idp

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"golang.org/x/oauth2"

	"github.com/trellisdb/trellis/internal/fault"
)

// GitHubURL is the base URL of the public GitHub service.
const GitHubURL = "https://github.com"

// GitHubApp is an OAuth application that a tenant has registered with GitHub, which supports
// OAuth 2.0 but not OpenID Connect.
type GitHubApp struct {
	URL        string // GitHubURL or the URL of a GitHub Enterprise host, without a trailing slash
	ID, Secret string
}

// apiURL returns the base URL of the REST API.
func (g GitHubApp) apiURL() string {
	if g.URL == GitHubURL || strings.HasSuffix(g.URL, ".ghe.com") {
		return strings.Replace(g.URL, "://", "://api.", 1)
	}
	return g.URL + "/api/v3"
}

func (g GitHubApp) oauthConfig(e AuthRequest) *oauth2.Config {
	return &oauth2.Config{
		ClientID: g.ID, ClientSecret: g.Secret, RedirectURL: e.RedirectURI, Scopes: []string{"user:email"},
		Endpoint: oauth2.Endpoint{AuthURL: g.URL + "/login/oauth/authorize", TokenURL: g.URL + "/login/oauth/access_token", AuthStyle: oauth2.AuthStyleInParams},
	}
}

// AuthorizationURL returns the URL at which the user signs in.
func (g GitHubApp) AuthorizationURL(e AuthRequest) string {
	return g.oauthConfig(e).AuthCodeURL(e.State, oauth2.S256ChallengeOption(e.Verifier))
}

// GitHubExchange is like [Tenants.Exchange] for a GitHub application.
func (t *Tenants) GitHubExchange(ctx context.Context, g GitHubApp, e AuthRequest, code, iss string) (Profile, error) {
	if iss != "" && iss != g.URL+"/login/oauth" {
		return Profile{}, rejected("authorization response has unexpected issuer %q", fault.Ellipsize(iss, 200))
	}
	if !wellFormed(code) {
		return Profile{}, rejected("malformed authorization code")
	}
	got, err := g.oauthConfig(e).Exchange(context.WithValue(ctx, oauth2.HTTPClient, t.issuers.http), code, oauth2.VerifierOption(e.Verifier))
	if err != nil {
		return Profile{}, exchangeError(err, code, g.Secret, e.Verifier)
	}
	return t.gitHubProfile(ctx, g, got.AccessToken)
}

// GitHub verifies an access token that a client presents, and returns its owner's profile. GitHub
// describes the owner of any token, so this method first checks that the token was issued to g.
func (t *Tenants) GitHub(ctx context.Context, g GitHubApp, token string) (Profile, error) {
	if !wellFormed(token) {
		return Profile{}, rejected("malformed token")
	}
	body, err := json.Marshal(map[string]string{"access_token": token})
	if err != nil {
		return Profile{}, unavailable(err)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, g.apiURL()+"/applications/"+url.PathEscape(g.ID)+"/token", bytes.NewReader(body))
	if err != nil {
		return Profile{}, unavailable(errors.New("cannot build request to identity provider"))
	}
	req.Header.Set("Content-Type", "application/json")
	req.SetBasicAuth(g.ID, g.Secret)
	if body, err = t.issuers.do(req, MaxProfileBytes, []int{http.StatusNotFound, http.StatusUnprocessableEntity}, token, g.Secret); err != nil {
		return Profile{}, err
	}
	grant, err := readObject(body)
	if err != nil {
		return Profile{}, err
	}
	if grant.object("app").text("client_id") != g.ID {
		return Profile{}, rejected("token was issued to a different client")
	}
	return t.gitHubProfile(ctx, g, token)
}

// gitHubProfile returns the profile of a token's owner. The token must have been issued to g.
func (t *Tenants) gitHubProfile(ctx context.Context, g GitHubApp, token string) (Profile, error) {
	get := func(path string) ([]byte, error) {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, g.apiURL()+path, nil)
		if err != nil {
			return nil, unavailable(errors.New("cannot build request to identity provider"))
		}
		req.Header.Set("Authorization", "Bearer "+token)
		// GitHub responds with 403 or 404 if the token may not read the user's email addresses.
		return t.issuers.do(req, MaxProfileBytes, []int{http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound}, token)
	}
	body, err := get("/user")
	if err != nil {
		return Profile{}, err
	}
	user, err := readObject(body)
	if err != nil {
		return Profile{}, err
	}
	// The numeric ID identifies the user, because a login can pass to another user after a rename.
	p := Profile{ID: user.text("id"), Username: user.text("login"), Name: user.text("name"), Picture: user.text("avatar_url")}
	if _, err := strconv.ParseUint(p.ID, 10, 64); err != nil {
		return Profile{}, unavailable(errors.New("provider response has no numeric user ID"))
	}
	// The profile's own email field does not indicate whether the address is verified, so it is
	// neither used nor stored.
	if p.Raw, err = json.Marshal(map[string]string{"id": p.ID, "login": p.Username, "name": p.Name, "avatar_url": p.Picture}); err != nil {
		return Profile{}, unavailable(err)
	}
	if body, err = get("/user/emails?per_page=100"); err != nil {
		return Profile{}, err
	}
	var addresses []claims
	if err := json.Unmarshal(body, &addresses); err != nil {
		return Profile{}, unavailable(fmt.Errorf("decode email addresses: %w", err))
	}
	for _, a := range addresses {
		if a.isTrue("primary") {
			p.Email, p.EmailVerified = a.text("email"), a.isTrue("verified")
		}
	}
	return validateProfile(p)
}
