package api

import (
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
)

// identify finds the credentials in a request, verifies them and sets req.Principal.
func (p *Parts) identify(req *wire.Request) error {
	c := directory.Credentials{
		AccessToken:   req.Query("access_token"),
		Authorization: req.Header("Authorization"),
		ClientID:      req.Query("client_id"),
		ClientSecret:  req.Query("client_secret"),
		Basic:         req.CheckBasicAuth,
	}
	if req.IsSite() && strings.Contains(strings.ToLower(c.Authorization), "basic ") {
		c.Authorization = "" // A browser must never have a reason to send the superuser's password to a site.
	}
	segments := req.Segments()
	routeHas := func(flags route.Flags) bool { // Most requests do not need this lookup.
		e, _ := p.match(req.Context(), req.Method(), segments)
		return e.has(req.Method(), flags)
	}
	management := segments[0] == "management"
	kind := wire.NoBody
	mayHaveBodyCredentials := req.Method() != "GET" && !req.Function && (management || mayBeForm(req))
	if mayHaveBodyCredentials && !routeHas(route.OpaqueBody|route.Upload) {
		if isApplicationPath(segments) { // The organization pays for the body's working memory.
			if app, _, err := p.resolve(req.Context(), segments); err == nil {
				req.Organization = app.Organization
				req.Identify()
			}
		}
		// Treat an unreadable body as containing no credentials. The handler reports the error when
		// it parses the body.
		kind, _ = req.Kind()
	}
	bodyMayHaveToken := kind == wire.FormBody || (kind == wire.JSONBody && management)
	if c.AccessToken == "" && bodyMayHaveToken {
		c.AccessToken, _ = req.Param("access_token")
	}
	if kind == wire.FormBody && c.ClientID == "" && !routeHas(route.OAuth) {
		c.ClientID, _ = req.QueryOrForm("client_id")
		c.ClientSecret, _ = req.QueryOrForm("client_secret")
	}
	if auth.IsEmailToken(c.AccessToken) && routeHas(route.EmailLink) {
		c.AccessToken = ""
	}
	return p.Authenticate(req, c)
}

func mayBeForm(req *wire.Request) bool {
	return strings.Contains(strings.ToLower(req.Header("Content-Type")), "form-urlencoded")
}
