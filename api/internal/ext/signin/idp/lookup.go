package idp

import (
	"context"
	"net/url"
)

// Lookup is a [Provider] that verifies a token by sending it to the identity provider's API in a
// request for the user's profile.
type Lookup struct {
	client  *client
	request func(token string) (from *url.URL, bearer string)
	read    func(body []byte) (Profile, error)
}

// Check implements [Provider].
func (l *Lookup) Check(ctx context.Context, token string) (Profile, error) {
	if !wellFormed(token) {
		return Profile{}, rejected("malformed token")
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
