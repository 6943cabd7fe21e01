package emailcode

import (
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/authorize"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/fault"
)

// sendField is the form field that is submitted when the user requests a code.
const sendField = "send_code"

// offerOnPage adds sign-in with an emailed code to the sign-in form, if it is enabled. No sign-in
// can succeed without a redirect URI.
func offerOnPage(c *accounts.Call, w *accounts.Authorization) error {
	w.EmailCode = w.Target.Name() != "" && checkEnabled(c) == nil
	return nil
}

// submitPage handles a form of the hosted page that requests a code or signs in with one.
func (s *service) submitPage(c *accounts.Call, w *accounts.Authorization) (*wire.Response, error) {
	args := wire.Args{Req: c.Req} // The hosted page has validated the field.
	token := args.Get(tokenParam)
	if token == "" {
		return s.sendFromPage(c, w)
	}
	resp, err := s.signIn(c, accounts.Destination{Page: w})
	if authorize.SignInMessage(err) == nil {
		return resp, err
	}
	c.Req.Audit.SignIn.Failure = fault.InvalidGrant
	w.Message = pages.WrongEmailCode
	return codeForm(c, w, token), nil
}

// sendFromPage emails a code to the address in the sign-in form, and asks for that code.
func (s *service) sendFromPage(c *accounts.Call, w *accounts.Authorization) (*wire.Response, error) {
	token, err := s.send(c, w.Username, accounts.Destination{Page: w})
	if fault.Is(err, fault.IllegalArgument) {
		return authorize.SignInForm(c, w, pages.NoEmailForCode)
	}
	if err != nil {
		return nil, err
	}
	return codeForm(c, w, token), nil
}

// codeForm renders the form that asks for the emailed code.
func codeForm(c *accounts.Call, w *accounts.Authorization, token string) *wire.Response {
	return accounts.Page(c.Pages.Passwordless(c.Visit(), pages.Passwordless{SignIn: w.SignIn, EmailToken: token}))
}
