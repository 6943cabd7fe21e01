package mfa

import (
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

// Install adds the routes that manage second factors, and the grant type and hosted forms for the
// second step of a sign-in.
func Install(h *ext.Host) {
	h.AddRoutes(routes(h.Accounts)...)
	h.Accounts.AddGrantTypes(accounts.GrantType{Name: "mfa", SignIn: secondFactorGrant})
	h.Accounts.SetSecondFactorForms(&accounts.SecondFactorForms{Render: stepForm, Submit: secondFactorPage})
}
