package providers

import (
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

// handlers serves the routes of identity providers and their part of the hosted sign-in page.
type handlers struct {
	Settings
	services []Service // server-wide identity providers
}

// Install adds the routes of identity providers and their buttons on the hosted sign-in page. Other
// extensions use the result to check, export and import the providers of applications.
func Install(h *ext.Host, cfg Config) Settings {
	s := &handlers{Settings: Settings{Accounts: h.Accounts, client: cfg.Client, saves: new(saveListener), protocol: h.Node.Protocol}, services: cfg.Services}
	h.AddRoutes(s.routes()...)
	h.Accounts.AddPageMethod(accounts.PageMethod{Offer: s.offerOnPage, Start: s.redirectToProvider})
	return s.Settings
}
