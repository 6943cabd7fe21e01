package authorize

import (
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

// Routes returns the routes of the hosted sign-in page.
func Routes(s *accounts.Accounts) []route.Route {
	return []route.Route{{
		Pattern: "GET /management/authorize", Handle: s.Handle(serveAuthorizeForm),
		Allow: route.Public, Audit: route.AuditedByHandler,
		Doc: "Serves the OAuth sign-in page.", Params: authorizeParams{}, Response: route.Media("text/html"),
	}, {
		Pattern: "POST /management/authorize", Handle: s.Handle(serveAuthorize),
		Allow: route.Public, Audit: route.AuditedByHandler, Flags: route.OAuth | route.Lenient,
		Doc:    "Processes the sign-in form and redirects the browser with an authorization code.",
		Params: oauthParams{}, Request: route.Form(authorizeRequest{}), Response: route.Media("text/html"),
	}, {
		Pattern: "GET " + route.InApp + "/authorize", Handle: s.Handle(serveAuthorizeForm),
		Allow: route.Public, Audit: route.NotAudited,
		Doc: "Serves the OAuth sign-in page.", Params: authorizeParams{}, Response: route.Media("text/html"),
	}, {
		Pattern: "POST " + route.InApp + "/authorize", Handle: s.Handle(serveAuthorize),
		Allow: route.Public, Audit: route.NotAudited, Flags: route.OAuth | route.Lenient,
		Doc:    "Processes the sign-in form and redirects the browser with an authorization code.",
		Params: oauthParams{}, Request: route.Form(authorizeRequest{}), Response: route.Media("text/html"),
	}}
}
