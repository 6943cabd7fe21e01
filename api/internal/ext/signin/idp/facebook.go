package idp

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"time"

	"github.com/go-jose/go-jose/v4"
)

// The hosts of the Graph API and of the keys of Limited Login.
const (
	graphHost        = "graph.facebook.com"
	limitedLoginHost = "limited.facebook.com"
)

// FacebookConfig configures access to Facebook's Graph API or a compatible service.
type FacebookConfig struct {
	// URL is the base URL, such as https://graph.facebook.com/v26.0. A service on another host must
	// also serve the keys of Limited Login.
	URL string
	// AppID and AppSecret identify a Facebook app. If they are set, the provider verifies that each
	// token was issued to that app. If they are empty, it accepts an access token of any Facebook
	// app, and no token of Limited Login.
	AppID     string
	AppSecret string
	HTTP      HTTP
}

// Facebook is a [Provider] for access tokens of the Graph API, and for the ID tokens of Limited
// Login. An iOS app gets only the latter if the user does not allow tracking.
type Facebook struct {
	graph            *url.URL
	client           *client
	limited          *OIDC // verifies the ID tokens of all apps
	appID, appSecret string
}

// NewFacebook validates cfg and returns a Facebook provider. It sends no requests.
func NewFacebook(cfg FacebookConfig) (*Facebook, error) {
	graph, c, err := parseConfig(cfg.URL, cfg.HTTP)
	if err != nil {
		return nil, err
	}
	if (cfg.AppID == "") != (cfg.AppSecret == "") {
		return nil, errors.New("idp: Facebook app ID and app secret must be set together")
	}
	return &Facebook{graph: graph, client: c, limited: newLimitedLogin(graph, c), appID: cfg.AppID, appSecret: cfg.AppSecret}, nil
}

// newLimitedLogin returns the verifier for the ID tokens of Limited Login. It does not use
// discovery, because the keys are on another host than the issuer, which has two spellings.
func newLimitedLogin(graph *url.URL, c *client) *OIDC {
	cfg := DefaultOIDCConfig()
	cfg.Issuer = "https://www.facebook.com"
	p := newOIDCWithClient(cfg, c, time.Now)
	p.issuerAlias = "https://facebook.com"
	fixed := metadata{algorithms: []string{string(jose.RS256)}, keys: limitedLoginKeys(graph)}
	p.metadata.fetch = func(context.Context) (metadata, error) { return fixed, nil }
	return p
}

// limitedLoginKeys returns the URL of the key set that belongs to a Graph API.
func limitedLoginKeys(graph *url.URL) *url.URL {
	keys := &url.URL{Scheme: graph.Scheme, Host: graph.Host, Path: "/.well-known/oauth/openid/jwks/"}
	if graph.Host == graphHost {
		keys.Host = limitedLoginHost
	}
	return keys
}

// forApp returns a provider for another app that shares the connections and the keys of f.
func (f *Facebook) forApp(id, secret string) *Facebook {
	other := *f
	other.appID = id
	other.appSecret = secret
	return &other
}

// Close implements [Provider].
func (f *Facebook) Close() { f.client.close() }

// Check implements [Provider].
func (f *Facebook) Check(ctx context.Context, token string) (Profile, error) {
	if !wellFormed(token) {
		return Profile{}, rejected("malformed token")
	}
	if isJWT(token) {
		return f.checkLimitedLogin(ctx, token)
	}
	if f.appID != "" {
		if err := f.debugToken(ctx, token); err != nil {
			return Profile{}, err
		}
	}
	body, err := f.get(ctx, "me", url.Values{"fields": {"id,name,email,picture"}}, token)
	if err != nil {
		return Profile{}, err
	}
	return readFacebook(body)
}

// checkLimitedLogin verifies an ID token. It returns the profile in the format of the Graph API, so
// that the stored profile of a user does not depend on the kind of token.
func (f *Facebook) checkLimitedLogin(ctx context.Context, token string) (Profile, error) {
	if f.appID == "" {
		return Profile{}, rejected("cannot verify the token's audience without an app ID")
	}
	p, err := f.limited.checkIDToken(ctx, token, []string{f.appID})
	if err != nil {
		return Profile{}, err
	}
	user := map[string]any{"id": p.ID}
	if p.Name != "" {
		user["name"] = p.Name
	}
	if p.Email != "" {
		user["email"] = p.Email
	}
	if p.Picture != "" {
		user["picture"] = map[string]any{"data": map[string]string{"url": p.Picture}}
	}
	body, err := json.Marshal(user)
	if err != nil {
		return Profile{}, unavailable(fmt.Errorf("encode profile: %w", err))
	}
	return readFacebook(body)
}

// get calls the Graph API with an access token. It adds the proof that an app with the setting
// "Require App Secret" needs in every call.
func (f *Facebook) get(ctx context.Context, path string, query url.Values, token string) ([]byte, error) {
	query.Set("access_token", token)
	if f.appSecret != "" {
		mac := hmac.New(sha256.New, []byte(f.appSecret))
		mac.Write([]byte(token))
		query.Set("appsecret_proof", hex.EncodeToString(mac.Sum(nil)))
	}
	secrets := []string{token, f.appSecret, query.Get("input_token"), query.Get("appsecret_proof")}
	return f.client.get(ctx, endpointURL(f.graph, path, query), "", MaxProfileBytes, secrets...)
}

// debugToken verifies that an access token is valid and was issued to the app.
func (f *Facebook) debugToken(ctx context.Context, token string) error {
	body, err := f.get(ctx, "debug_token", url.Values{"input_token": {token}}, f.appID+"|"+f.appSecret)
	if errors.Is(err, ErrRejected) {
		// Facebook reports an invalid user token with status 200 and is_valid=false. An HTTP error
		// status therefore means that Facebook rejected the app ID and secret, not the user's
		// token.
		return unavailable(errors.New("app ID and app secret were rejected by Facebook"))
	}
	if err != nil {
		return err
	}
	resp, err := readObject(body)
	if err != nil {
		return err
	}
	data := resp.object("data")
	switch {
	case data == nil:
		return unavailable(errors.New("missing data field in Facebook debug_token response"))
	case data.text("app_id") != f.appID:
		return rejected("token was issued to a different application")
	case !data.isTrue("is_valid"):
		return rejected("provider reports that the token is invalid")
	}
	return nil
}

func readFacebook(body []byte) (Profile, error) {
	c, err := readObject(body)
	if err != nil {
		return Profile{}, err
	}
	picture := c.object("picture").object("data").text("url")
	return validateProfile(Profile{ID: c.text("id"), Name: c.text("name"), Email: c.text("email"), Picture: picture, Raw: body})
}
