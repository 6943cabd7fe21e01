package passwords

import (
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/authorize"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/storage/entity"
)

// ForgotPassword returns the password reset form of the hosted sign-in page. It leads back to the
// sign-in form, so that the authorization request can continue.
func ForgotPassword() accounts.PageMethod {
	return accounts.PageMethod{
		Offer: func(_ *accounts.Call, w *accounts.Authorization) error {
			w.ForgotPassword = w.HasTarget()
			return nil
		},
		Start: startForgotPassword, Submit: submitForgotPassword, Fields: []string{pages.ForgotPasswordField},
	}
}

func startForgotPassword(c *accounts.Call, w *accounts.Authorization) (*wire.Response, error) {
	if c.Req.Query(pages.ForgotPasswordField) != "true" || !w.HasTarget() {
		return nil, nil
	}
	if customURL := c.View("management.users.resetpw", entity.ID{}); customURL != "" && c.Req.App == nil {
		return wire.Found(customURL), nil
	}
	return accounts.Page(c.Pages.ForgotPassword(c.Visit(), w.SignIn)), nil
}

// submitForgotPassword sends a reset link. The response is the same whether or not the account
// exists, even with [accounts.Config.RevealAccounts].
func submitForgotPassword(c *accounts.Call, w *accounts.Authorization) (resp *wire.Response, err error) {
	w.Message = pages.NoEmail
	if w.Username != "" {
		w.Message, err = checkChallenge(c)
	}
	if err != nil {
		return nil, err
	}
	if w.Message != nil {
		return accounts.Page(c.Pages.ForgotPassword(c.Visit(), w.SignIn)), nil
	}
	user, err := c.Directory.FindAccount(c.Req.Context(), c.AppNumber(), w.Username)
	if err != nil {
		return nil, err
	}
	if err := sendRequestedReset(c, user, w.Username); err != nil {
		return nil, err
	}
	w.Notice = pages.ResetLinkSent
	return authorize.SignInForm(c, w, nil)
}
