package emailcode

import (
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/throttle"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

// service sends and verifies codes. It is safe for concurrent use.
type service struct {
	keys    auth.SigningKeys // keys from which the codes are derived
	guesses *throttle.Window // counts wrong codes per IP address
}

// Install adds the route, the grant type and the hosted form for emailed codes.
func Install(h *ext.Host) {
	cfg := &h.Accounts.Config
	s := &service{keys: h.SigningKeys.Derive("emailed code"), guesses: throttle.NewWindow(cfg.AddressAfter, time.Hour, cfg.MaxTracked)}
	h.AddRoutes(s.routes(h.Accounts)...)
	h.Accounts.AddGrantTypes(accounts.GrantType{Name: "email_code", SignIn: s.signIn})
	h.Accounts.AddPageMethod(accounts.PageMethod{Offer: offerOnPage, Submit: s.submitPage, Fields: []string{sendField, tokenParam}})
}
