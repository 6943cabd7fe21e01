package passkeys

import (
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

// Install adds the routes, the grant type and the hosted forms for passkeys.
func Install(h *ext.Host) {
	h.AddRoutes(routes(h.Accounts)...)
	h.Accounts.AddGrantTypes(accounts.GrantType{Name: "passkey", SignIn: signIn})
	h.Accounts.AddPageMethod(accounts.PageMethod{Offer: offerOnPage, Submit: submitPage, Fields: []string{tokenField, credentialParam}})
	h.Accounts.SetPasskeyForm(addPasskeyForm)
}
