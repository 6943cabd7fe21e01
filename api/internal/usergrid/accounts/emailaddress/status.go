package emailaddress

import (
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

// addressStatus is the state of a user's email property.
type addressStatus struct {
	Email  string `json:"email,omitempty" doc:"the user's email property"`
	Proven bool   `json:"proven" doc:"whether that address is known to belong to the holder of the account"`
}

// Routes returns the route that reports whether a user's address is proven.
func Routes(s *accounts.Accounts) []route.Route {
	return []route.Route{{
		Pattern: "GET " + route.User + "/_email", Handle: s.Handle(serveStatus),
		Allow: route.Self | route.APIKeys | route.AnonymousUsers, Audit: route.NotAudited,
		Doc:      "Reports whether the email address of a user is verified. The property `confirmed` shows only that a confirmation link was opened.",
		Response: route.Result[addressStatus]{},
	}}
}

func serveStatus(c *accounts.Call) (*wire.Response, error) {
	a, err := c.CredentialOwner(true)
	if err != nil {
		return nil, err
	}
	return wire.Management("get email address").Field("data", addressStatus{Email: a.Email, Proven: a.Proves(a.Email)}), nil
}
