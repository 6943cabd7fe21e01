package accounts

import (
	"github.com/trellisdb/trellis/api/internal/accounts/pages"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/storage/fault"
)

// codeForm renders the form that asks for a one-time code, with an optional error message.
func (c *Call) codeForm(w *authorization, token, message string) *wire.Response {
	w.Message = message
	return page(c.pages.SecondFactor(c.visit(), pages.SecondFactor{SignIn: w.SignIn, Pending: token}))
}

// enrollmentForm starts to set up an authenticator app and renders its form. It never displays a
// stored secret again, because the secret may belong to a setup that another client started.
func (c *Call) enrollmentForm(w *authorization, a *directory.Account, token, message string) (*wire.Response, error) {
	setup, err := c.startSetup(a)
	if err != nil {
		return nil, err
	}
	w.Message = message
	return page(c.pages.SecondFactor(c.visit(), pages.SecondFactor{SignIn: w.SignIn, Pending: token, Setup: setup})), nil
}

// secondFactorPage handles the forms that follow the first factor on the hosted sign-in page.
func (c *Call) secondFactorPage(w *authorization, token string) (*wire.Response, error) {
	const wrongCode = "The code is incorrect or has already been used."
	code, err := c.Req.Param(mfaCodeParam)
	if err != nil {
		return nil, err
	}
	to := destination{page: w}
	p, err := c.openPending(token, to)
	if err == nil && p.step == stepEnroll {
		a, codes, err := c.confirmSetup(p.account, code)
		switch {
		case fault.Is(err, fault.MFAInvalidCode):
			return c.codeForm(w, token, wrongCode), nil
		case fault.Is(err, fault.IllegalArgument):
			return c.enrollmentForm(w, p.account, token, "The setup has expired. Please scan the new code.")
		case err == nil:
			token, err = c.newPending(a, stepNone, to)
		}
		if err != nil {
			return nil, err
		}
		c.Req.Audit.Action = "user.mfa.enable"
		return page(c.pages.SecondFactor(c.visit(), pages.SecondFactor{SignIn: w.SignIn, Pending: token, RecoveryCodes: codes})), nil
	}
	a, err := c.passSecondStep(token, code, to)
	switch {
	case err == nil:
		return c.finishSignIn(a, to)
	case fault.Is(err, fault.MFAInvalidCode):
		return c.codeForm(w, token, wrongCode), nil
	case fault.Is(err, fault.TooManyRequests):
		w.Status, c.result = 429, resultThrottled
		return c.codeForm(w, token, "Too many incorrect codes. Please try again later or use a recovery code."), nil
	case signInMessage(err) != "":
		return c.signInForm(w, "This sign-in has expired. Please sign in again.")
	}
	return nil, err
}
