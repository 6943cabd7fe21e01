package branding

import (
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

// routes returns the routes for an application's branding.
func routes(s *accounts.Accounts) []route.Route {
	const aBranding = `{"displayName": "Todo", "returnUrl": "https://todo.example/", "logoUrl": "https://todo.example/logo.svg", "color": "#0f766e", "templates": {"user-pin": {"subject": "Your PIN", "text": "It is ${pin}.", "html": "<p>It is ${pin}.</p>"}}}`
	return []route.Route{{
		Pattern: "GET " + route.App + "/branding", Handle: showBranding, Needs: route.Registry,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:      "Returns the display name, return URL, logo, color and email templates of an application.",
		Response: route.Result[accounts.Branding]{},
	}, {
		Pattern: "PUT " + route.App + "/branding", Handle: bind(s, setBranding), Needs: route.Registry,
		Allow: route.Members | route.APIKeys, Audit: "application.branding",
		BodyBytes: 4 * MaxBrandingBytes, // JSON escapes lengthen the templates.
		Doc:       "Replaces the display name, return URL, logo, color and email templates of an application. Omitted settings are removed.",
		Request:   accounts.Branding{}, Response: route.Result[accounts.Branding]{}, Example: aBranding,
	}}
}

// bind adapts a handler that needs the account service to a route.
func bind(s *accounts.Accounts, serve func(*accounts.Accounts, *route.Call) (*wire.Response, error)) route.Handler {
	return func(c *route.Call) (*wire.Response, error) { return serve(s, c) }
}
