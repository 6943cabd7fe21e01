package management

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/storage/fault"
)

// acceptsKeys reports whether an API key may use the route, provided that the route's own
// authorization also allows it. Routes are closed to keys unless they are listed here. A route that
// issues, returns or changes a credential, or that changes who administers an organization, must
// not be listed, because the result would outlive the key.
func (r *Route) acceptsKeys() bool {
	if rest, ok := strings.CutPrefix(r.Pattern, anApp+"/"); ok {
		first, _, _ := strings.Cut(rest, "/")
		return slices.Contains([]string{
			"_size", "{collection}", "collection", "collections", "status", "access", "branding", "config", "quota", "ratelimits", "sia-provider",
			"import", "imports", "export", "exports", "tasks", "functions", "site", "webhooks",
		}, first)
	}
	const org = "/management/orgs/{org}"
	switch r.Pattern {
	case org, org + "/feed", org + "/ratelimits", org + "/tasks":
		return r.Method == "GET"
	case org + "/export", org + "/export/{job}", org + "/export/{job}/files", apps, anApp, apps + "/{deleted}",
		wire.ApplicationPrefix + "/export", ofAccount + "/revoketoken", ofAccount + "/revoketokens", userSessions, userSessions + "/{session}":
		return true
	}
	return false
}

// checkKey returns an error if the caller is an API key and the route is closed to keys.
func (r *Route) checkKey(p *auth.Principal) error {
	if p.Kind == auth.APIKey && !r.acceptsKeys() {
		return fault.New(fault.ForbiddenOperation, "API keys cannot use this endpoint: they cannot sign in, obtain tokens, or manage credentials, administrators or the organization")
	}
	return nil
}

// isOwnApplicationKey reports whether the caller is a full-access key of the application in the
// path. Such a key manages its application, but cannot delete it.
func (c *call) isOwnApplicationKey() bool {
	p := c.Req.Principal
	deletes := c.route.Pattern == anApp && c.route.Method != "GET"
	return p.Kind == auth.APIKey && p.Key.FullAccess && c.app != nil && c.app.ID == p.App && !deletes
}
