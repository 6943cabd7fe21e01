package providers

import (
	"cmp"
	"encoding/json"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/signin/idp"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/internal/fault"
)

// Values of [Provider.Type].
const (
	providerGitHub = "github"
	providerApple  = "apple"
)

// checkTyped validates the settings of a provider that has a type, and fills in its issuer. sent
// holds the settings as they were submitted.
func checkTyped(p *Provider, sent map[string]json.RawMessage) error {
	var required, optional []string
	switch p.Type {
	case providerGitHub:
		required = []string{"client_ids", "client_secret"}
		optional = []string{"base_url"}
		p.Issuer = strings.ToLower(strings.TrimRight(cmp.Or(p.BaseURL, idp.GitHubURL), "/"))
	case providerApple:
		required = []string{"client_ids", "team_id", "key_id", "private_key"}
		optional = []string{"issuer"}
		p.Issuer = cmp.Or(p.Issuer, idp.AppleIssuer)
	default:
		return fault.New(fault.IllegalArgument, "type must be github or apple, or be omitted for OpenID Connect (got %.100q)", p.Type)
	}
	for _, key := range slices.Sorted(maps.Keys(sent)) {
		if err := fault.CheckKnown("provider setting", key, slices.Concat(required, optional, []string{"type", "button"})...); err != nil {
			return err
		}
	}
	for _, key := range required {
		if sent[key] == nil {
			return fault.New(fault.IllegalArgument, "provider of type %s requires the setting %s", p.Type, key)
		}
	}
	if p.Type == providerApple {
		if err := appleKey(p).Check(); err != nil {
			return fault.New(fault.IllegalArgument, "%v", err)
		}
		return checkIssuer(p)
	}
	if u, err := url.Parse(p.Issuer); err != nil || p.Issuer != "https://"+u.Host {
		return fault.New(fault.IllegalArgument, "base_url must be an https URL that has only a host and an optional port")
	}
	if len(p.ClientIDs) != 1 {
		return fault.New(fault.IllegalArgument, "client_ids of a GitHub provider must contain exactly one ID (got %d)", len(p.ClientIDs))
	}
	return checkIssuer(p)
}

// appleKey returns the signing key of a provider of type apple, and nil for any other provider.
func appleKey(p *Provider) *idp.AppleKey {
	if p.Type != providerApple {
		return nil
	}
	return &idp.AppleKey{TeamID: p.TeamID, KeyID: p.KeyID, PEM: p.PrivateKey}
}

// appleNameField is the callback parameter in which [serveRelayCallback] passes on a user's name.
const appleNameField = "name"

// maxCallbackQuery is the maximum length of the query that [serveRelayCallback] builds.
const maxCallbackQuery = 6 << 10

// serveRelayCallback handles a provider's callback in the form_post response mode by redirecting
// the browser to the GET route. Browsers do not send the SameSite=Lax sign-in cookie with a
// cross-site POST, but they do send it with the GET that follows. The handler trusts and changes
// nothing, so a forged POST achieves no more than a link to the callback URL.
func serveRelayCallback(c *accounts.Call) (*wire.Response, error) {
	name := c.Segment("provider")
	name, err := ProviderName(name)
	if err != nil {
		return nil, err
	}
	a := wire.Args{Req: c.Req}
	query := url.Values{}
	for _, key := range []string{"state", "code", "iss", "error"} {
		if value := a.Get(key); value != "" {
			query.Set(key, value)
		}
	}
	if fullName := idp.AppleName(a.Get("user")); fullName != "" {
		query.Set(appleNameField, fullName)
	}
	if a.Err != nil {
		return nil, a.Err
	}
	encoded := query.Encode()
	if !query.Has("state") || len(encoded) > maxCallbackQuery {
		return accounts.Page(c.Pages.InvalidCallback()), nil
	}
	return wire.Found(callbackURL(c, name)+"?"+encoded).Header("Referrer-Policy", "no-referrer"), nil
}
