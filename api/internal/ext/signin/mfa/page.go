package mfa

import (
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/authorize"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/fault"
)

// stepForm implements [accounts.SecondFactorForms.Render].
func stepForm(c *accounts.Call, w *accounts.Authorization, a *directory.Account, step accounts.SignInStep, token string) (*wire.Response, error) {
	c.UseLanguageOf(a)
	if step == accounts.StepEnroll {
		return enrollmentForm(c, w, a, token, nil)
	}
	return codeForm(c, w, token, nil), nil
}

// codeForm renders the form that asks for a one-time code, with an optional error message.
func codeForm(c *accounts.Call, w *accounts.Authorization, token string, message pages.Message) *wire.Response {
	w.Message = message
	return accounts.Page(c.Pages.SecondFactor(c.Visit(), pages.SecondFactor{SignIn: w.SignIn, Pending: token}))
}

// enrollmentForm starts to set up an authenticator app and renders its form. It never displays a
// stored secret again, because the secret may belong to a setup that another client started.
func enrollmentForm(c *accounts.Call, w *accounts.Authorization, a *directory.Account, token string, message pages.Message) (*wire.Response, error) {
	setup, err := startSetup(c, a)
	if err != nil {
		return nil, err
	}
	w.Message = message
	return accounts.Page(c.Pages.SecondFactor(c.Visit(), pages.SecondFactor{SignIn: w.SignIn, Pending: token, Setup: setup})), nil
}

// secondFactorPage handles the forms that follow the first factor on the hosted sign-in page.
func secondFactorPage(c *accounts.Call, w *accounts.Authorization, token string) (*wire.Response, error) {
	code, err := c.Req.Param(accounts.MFACodeParam)
	if err != nil {
		return nil, err
	}
	to := accounts.Destination{Page: w}
	p, err := c.OpenPending(token, to)
	if err == nil {
		c.UseLanguageOf(p.Account)
	}
	if err == nil && p.Step == accounts.StepEnroll {
		a, codes, err := confirmSetup(c, p.Account, code)
		switch {
		case fault.Is(err, fault.MFAInvalidCode):
			return codeForm(c, w, token, pages.WrongCode), nil
		case fault.Is(err, fault.IllegalArgument):
			return enrollmentForm(c, w, p.Account, token, pages.SetupExpired)
		case err == nil:
			token, err = c.NewPending(a, accounts.StepNone, to)
		}
		if err != nil {
			return nil, err
		}
		c.Req.Audit.Action = "user.mfa.enable"
		return accounts.Page(c.Pages.SecondFactor(c.Visit(), pages.SecondFactor{SignIn: w.SignIn, Pending: token, RecoveryCodes: codes})), nil
	}
	a, err := c.PassSecondStep(token, code, to)
	switch {
	case err == nil:
		return c.FinishSignIn(a, to)
	case fault.Is(err, fault.MFAInvalidCode):
		return codeForm(c, w, token, pages.WrongCode), nil
	case fault.Is(err, fault.TooManyRequests):
		w.Status, c.Result = 429, accounts.ResultThrottled
		return codeForm(c, w, token, pages.CodesThrottled), nil
	case authorize.SignInMessage(err) != nil:
		return authorize.SignInForm(c, w, pages.SignInExpired)
	}
	return nil, err
}
