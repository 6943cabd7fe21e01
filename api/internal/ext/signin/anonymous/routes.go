package anonymous

import (
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

// routes returns the routes that upgrade anonymous users.
func routes(s *accounts.Accounts) []route.Route {
	return []route.Route{{
		Pattern: "POST " + route.User + "/_upgrade", Handle: s.Handle(serveUpgrade),
		Allow: route.Self | route.AnonymousUsers, Audit: "user.upgrade",
		Doc:     "Turns the calling anonymous user into a full user with the same UUID.",
		Request: route.Form(upgradeRequest{}), Response: route.Result[upgradedUser]{},
		Example: `{"email": "ana@example.org", "password": "sunny-day-1", "username": "ana"}`,
	}}
}
