package branding

import (
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

// routes returns the routes for an application's branding.
func routes(h *ext.Host) []route.Route {
	const aBranding = `{"displayName": "Todo", "returnUrl": "https://todo.example/", "logoUrl": "https://todo.example/logo.svg", "color": "#0f766e", "templates": {"user-pin": {"subject": "Your PIN", "text": "It is ${pin}.", "html": "<p>It is ${pin}.</p>"}}}`
	set := func(c *route.Call) (*wire.Response, error) { return setBranding(h, c) }
	return []route.Route{{
		Pattern: "GET " + route.App + "/branding", Handle: showBranding, Needs: route.Registry,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:      "Returns the display name, return URL, logo, color, emails and translations of an application.",
		Response: route.Result[accounts.Branding]{},
	}, {
		Pattern: "PUT " + route.App + "/branding", Handle: set, Needs: route.Registry, BodyBytes: MaxBytes,
		Allow: route.Members | route.APIKeys, Audit: "application.branding",
		Doc:     "Replaces the display name, return URL, logo, color, emails and translations of an application. Omitted settings are removed.",
		Request: accounts.Branding{}, Response: route.Result[accounts.Branding]{}, Example: aBranding,
	}, {
		Pattern: "GET " + route.App + "/branding/messages", Handle: showMessages, Needs: route.Registry,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:      "Returns the built-in English text of the hosted pages by key, as the source for a translation.",
		Response: route.Result[map[string]string]{},
	}}
}
