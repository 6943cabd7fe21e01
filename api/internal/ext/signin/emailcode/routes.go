package emailcode

import (
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

// routes returns the routes that send sign-in codes.
func (s *service) routes(a *accounts.Accounts) []route.Route {
	return []route.Route{{
		Pattern: "POST /management/_emailcode", Aliases: []string{route.InApp + "/_emailcode"},
		Handle: a.Handle(s.serveRequestEmailCode), Allow: route.Public, Audit: route.NotAudited,
		Doc:     "Emails a sign-in code. Send `email_token` and `code` to the token endpoint with the grant type `email_code`.",
		Request: route.Form(accounts.EmailRequest{}), Response: route.Result[emailChallenge]{},
		Example: `{"email": "lee@example.org"}`,
	}}
}
