package anonymous

import (
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

// Install adds the grant type that creates anonymous users and the route that upgrades them. It
// also starts the goroutine that deletes unused ones, which runs until the host closes.
func Install(h *ext.Host) {
	cr := newCreator(h.Accounts.Config.MaxTracked)
	h.AddRoutes(routes(h.Accounts)...)
	h.Accounts.AddGrantTypes(accounts.GrantType{Name: "anonymous", UsersOnly: true, SignIn: cr.anonymousGrant})
	startExpiring(h)
}
