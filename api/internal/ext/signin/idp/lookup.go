package idp

import (
	"context"
	"errors"
	"fmt"
	"net/url"
)

// Lookup is a [Provider] that verifies a token by sending it to the identity provider's API in a
// request for the user's profile.
type Lookup struct {
	client        *client
	request       func(token string) (from *url.URL, bearer string)
	checkAudience func(ctx context.Context, token string) error // rejects tokens issued to other applications; may be nil
	read          func(body []byte) (Profile, error)
}

// Check implements [Provider].
func (l *Lookup) Check(ctx context.Context, token string) (Profile, error) {
	if !wellFormed(token) {
		return Profile{}, rejected("malformed token")
	}
	if l.checkAudience != nil {
		if err := l.checkAudience(ctx, token); err != nil {
			return Profile{}, err
		}
	}
	from, bearer := l.request(token)
	body, err := l.client.get(ctx, from, bearer, MaxProfileBytes, token)
	if err != nil {
		return Profile{}, err
	}
	return l.read(body)
}

// Close implements [Provider].
func (l *Lookup) Close() { l.client.close() }

// FacebookConfig configures access to Facebook's Graph API or a compatible service.
type FacebookConfig struct {
	URL string // base URL, such as https://graph.facebook.com/v21.0
	// AppID and AppSecret identify a Facebook app. If they are set, the provider uses Facebook's
	// debug_token endpoint to verify that each token was issued to that app. If they are empty, a
	// token issued to any Facebook app is accepted.
	AppID     string
	AppSecret string
	HTTP      HTTP
}

// NewFacebook validates cfg and returns a Facebook provider. It sends no requests.
func NewFacebook(cfg FacebookConfig) (*Lookup, error) {
	base, c, err := parseConfig(cfg.URL, cfg.HTTP)
	if err != nil {
		return nil, err
	}
	if (cfg.AppID == "") != (cfg.AppSecret == "") {
		return nil, fmt.Errorf("idp: Facebook app ID and app secret must be set together")
	}
	return newFacebookLookup(base, c, cfg), nil
}

// newFacebookLookup returns a Facebook provider that uses an existing HTTP client.
func newFacebookLookup(base *url.URL, c *client, cfg FacebookConfig) *Lookup {
	l := &Lookup{client: c, read: readFacebook}
	l.request = func(token string) (*url.URL, string) {
		return endpointURL(base, "me", url.Values{"fields": {"id,name,email,picture"}, "access_token": {token}}), ""
	}
	if cfg.AppID != "" {
		l.checkAudience = func(ctx context.Context, token string) error { return debugToken(ctx, c, base, cfg, token) }
	}
	return l
}

// debugToken verifies that a token is valid and was issued to the configured Facebook app.
func debugToken(ctx context.Context, c *client, base *url.URL, cfg FacebookConfig, token string) error {
	from := endpointURL(base, "debug_token", url.Values{"input_token": {token}, "access_token": {cfg.AppID + "|" + cfg.AppSecret}})
	body, err := c.get(ctx, from, "", MaxProfileBytes, token, cfg.AppSecret)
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
	case data.text("app_id") != cfg.AppID:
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

// FoursquareConfig configures access to the Foursquare API or a compatible service. The API
// provides no way to check which application a token was issued to.
type FoursquareConfig struct {
	URL  string // base URL, such as https://api.foursquare.com
	HTTP HTTP
}

// foursquareVersion is the date-based API version whose response format readFoursquare parses.
const foursquareVersion = "20140806"

// NewFoursquare validates cfg and returns a Foursquare provider. It sends no requests.
func NewFoursquare(cfg FoursquareConfig) (*Lookup, error) {
	base, c, err := parseConfig(cfg.URL, cfg.HTTP)
	if err != nil {
		return nil, err
	}
	return &Lookup{client: c, read: readFoursquare, request: func(token string) (*url.URL, string) {
		return endpointURL(base, "v2/users/self", url.Values{"oauth_token": {token}, "v": {foursquareVersion}}), ""
	}}, nil
}

func readFoursquare(body []byte) (Profile, error) {
	c, err := readObject(body)
	if err != nil {
		return Profile{}, err
	}
	response := c.object("response")
	user := response.object("user")
	photo := user.object("photo")
	p := Profile{
		ID: user.text("id"), Name: user.text("firstName") + " " + user.text("lastName"),
		Email: user.object("contact").text("email"), Raw: response["user"],
	}
	if prefix := photo.text("prefix"); prefix != "" {
		p.Picture = prefix + "original" + photo.text("suffix")
	}
	return validateProfile(p)
}

// UserInfoConfig configures an OpenID Connect userinfo endpoint, such as PingFederate's. Every
// access token that the endpoint accepts is valid for sign-in, regardless of the application that
// it was issued to.
type UserInfoConfig struct {
	URL  string // full URL of the userinfo endpoint
	HTTP HTTP
}

// NewUserInfo validates cfg and returns a provider for a userinfo endpoint. It sends no requests.
func NewUserInfo(cfg UserInfoConfig) (*Lookup, error) {
	endpoint, c, err := parseConfig(cfg.URL, cfg.HTTP)
	if err != nil {
		return nil, err
	}
	return &Lookup{client: c, read: standardProfile, request: func(token string) (*url.URL, string) { return endpoint, token }}, nil
}

// parseConfig validates a provider's URL and creates its HTTP client.
func parseConfig(text string, cfg HTTP) (*url.URL, *client, error) {
	base, err := parseURL(text)
	if err != nil {
		return nil, nil, err
	}
	c, err := newClient(cfg)
	return base, c, err
}

// endpointURL joins base and path, and sets the query.
func endpointURL(base *url.URL, path string, query url.Values) *url.URL {
	u := base.JoinPath(path)
	u.RawQuery = query.Encode()
	return u
}
