package providers

import (
	"cmp"
	"time"

	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

// handlers serves the routes of identity providers and their part of the hosted sign-in page.
type handlers struct {
	Settings
	services []Service     // server-wide identity providers
	grace    time.Duration // see [Revocation]
}

// Install adds the routes of identity providers, their buttons on the hosted sign-in page, and the
// task that revokes Apple's grants. Other extensions use the result to check, export and import the
// providers of applications.
func Install(h *ext.Host, cfg Config) Settings {
	s := &handlers{Settings: Settings{Accounts: h.Accounts, client: cfg.Client}, services: cfg.Services}
	s.protocol = func() uint32 { return h.Node.Protocol() }
	s.grace = cmp.Or(cfg.Revocation.Grace, defaultGrace)
	h.AddTasks(newRevoker(h, cfg).task())
	h.AddRoutes(s.routes()...)
	h.Accounts.AddPageMethod(accounts.PageMethod{Offer: s.offerOnPage, Start: s.redirectToProvider})
	return s.Settings
}
