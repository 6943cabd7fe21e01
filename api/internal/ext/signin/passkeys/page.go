package passkeys

import (
	"encoding/json"
	"net/url"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/authorize"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/fault"
)

// tokenField is the form field that carries the challenge of [addPasskeyForm].
const tokenField = "passkey_token"

// offerOnPage adds sign-in with a passkey to the sign-in form, if passkeys are available.
func offerOnPage(c *accounts.Call, w *accounts.Authorization) error {
	if w.Target.Name() == "" { // No sign-in can succeed without a redirect URI.
		return nil
	}
	to := accounts.Destination{Page: w}
	rp, err := relyingPartyOf(c, to)
	if fault.Is(err, fault.ForbiddenOperation) {
		return nil
	}
	if err != nil {
		return err
	}
	// Without base-url, the page may be served on a host where the browser would reject the options.
	if u, _ := url.Parse(c.Req.BaseURL()); u == nil || u.Hostname() != rp.host {
		return nil
	}
	options, err := requestOptions(c, rp, to)
	if err != nil {
		return err
	}
	text, err := json.Marshal(options)
	w.PasskeyOptions = string(text)
	return err
}

// submitPage handles a form of the hosted page that creates a passkey or signs in with one.
func submitPage(c *accounts.Call, w *accounts.Authorization) (*wire.Response, error) {
	args := wire.Args{Req: c.Req} // The hosted page has validated these fields.
	if challenge := args.Get(tokenField); challenge != "" {
		return addPasskeyPage(c, w, challenge, args.Get(credentialParam) != "")
	}
	w.AddPasskey = false
	resp, err := signIn(c, accounts.Destination{Page: w})
	if authorize.SignInMessage(err) == nil {
		return resp, err
	}
	c.Req.Audit.SignIn.Failure = fault.InvalidGrant
	return authorize.SignInForm(c, w, pages.PasskeyRejected)
}

// addPasskeyForm renders the form that creates a passkey for an account that has passed all of its
// factors.
func addPasskeyForm(c *accounts.Call, w *accounts.Authorization, a *directory.Account) (*wire.Response, error) {
	c.UseLanguageOf(a)
	options, err := creationOptions(c, a, accounts.Destination{Page: w})
	if err != nil {
		return nil, err
	}
	text, err := json.Marshal(options)
	w.PasskeyOptions = string(text)
	challenge, _ := options["challenge"].(string)
	return accounts.Page(c.Pages.Passwordless(c.Visit(), pages.Passwordless{SignIn: w.SignIn, PasskeyToken: challenge})), err
}

// addPasskeyPage handles the form of addPasskeyForm, which the user can skip, and ends the sign-in.
func addPasskeyPage(c *accounts.Call, w *accounts.Authorization, challenge string, created bool) (*wire.Response, error) {
	to := accounts.Destination{Page: w}
	a, use, err := openCreation(c, challenge, to)
	if err == nil && created {
		a, _, err = register(c, to)
	} else if err == nil {
		_, err = c.Accounts.Do(c.Req.Context(), a.App, records.Change(use))
	}
	if message, _ := accounts.UserMessage(err); message != nil {
		detail := "The passkey was not added: " + message.String() + ". Please sign in again."
		return authorize.SignInForm(c, w, pages.PasskeyNotAdded.WithDetail(detail))
	}
	if err != nil {
		return nil, err
	}
	if created {
		c.AuditLinkUse("passkey.add")
		c.AuditUser(a)
		if c.Req.App == nil {
			c.Req.Audit.Account = a.Identity()
		}
	}
	w.AddPasskey = false
	return c.FinishSignIn(a, to)
}
