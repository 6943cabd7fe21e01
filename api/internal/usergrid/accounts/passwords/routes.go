package passwords

import (
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/activation"
)

// Routes returns the routes that reset passwords.
func Routes(s *accounts.Accounts) []route.Route {
	return []route.Route{{
		Pattern: "GET /management/users/resetpw", Aliases: []string{route.Org + "/users/resetpw", route.InApp + "/users/resetpw"},
		Handle: s.Handle(serveResetForm), Allow: route.Public | route.Actions, Audit: route.NotAudited,
		Doc: "Serves the page for requesting a password reset email.", Response: route.Media("text/html"),
	}, {
		Pattern: "POST /management/users/resetpw", Aliases: []string{route.Org + "/users/resetpw", route.InApp + "/users/resetpw"},
		Handle: s.Handle(serveRequestReset), Allow: route.Public | route.Actions, Audit: route.NotAudited,
		Flags:   route.Lenient,
		Doc:     "Sends a password reset email. The response is the same whether or not the account exists.",
		Request: route.Form(resetEmailRequest{}), Response: activation.PageOrJSON, Example: `{"email": "ann@example.com"}`,
	}, {
		Pattern: "GET " + route.Admin + "/resetpw", Aliases: []string{route.Member + "/resetpw", route.User + "/resetpw"},
		Handle: s.Handle(serveAccountForm), Allow: route.Public | route.Actions, Audit: route.AuditedByHandler,
		Doc:    "Serves the page linked from a password reset email.",
		Params: activation.LinkParams{}, Response: route.Media("text/html"),
	}, {
		Pattern: "POST " + route.Admin + "/resetpw", Aliases: []string{route.Member + "/resetpw", route.User + "/resetpw"},
		Handle: s.Handle(serveReset), Flags: route.Lenient, Allow: route.Public | route.Actions, Audit: route.AuditedByHandler,
		Doc:     "Sets a new password, using the token from a password reset email.",
		Request: route.Form(resetRequest{}), Response: activation.PageOrJSON,
		Example: `{"token": "ZW0t…", "password1": "a better one", "password2": "a better one"}`,
	}}
}
