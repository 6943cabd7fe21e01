package authorize

import (
	"encoding/json"
	"net/url"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/signin/emailcode"
	"github.com/trellisdb/trellis/api/internal/ext/signin/passkeys"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/fault"
)

// offerPasswordless adds the available passwordless methods to the sign-in form.
func offerPasswordless(c *accounts.Call, w *accounts.Authorization) error {
	if w.Target.Name() == "" { // No sign-in can succeed without a redirect URI.
		return nil
	}
	w.EmailCode = emailcode.CheckEnabled(c) == nil
	to := accounts.Destination{Page: w}
	rp, err := passkeys.RelyingPartyOf(c, to)
	if fault.Is(err, fault.ForbiddenOperation) {
		return nil
	}
	if err != nil {
		return err
	}
	// Without base-url, the page may be served on a host where the browser would reject the options.
	if u, _ := url.Parse(c.Req.BaseURL()); u == nil || u.Hostname() != rp.Host {
		return nil
	}
	options, err := passkeys.RequestOptions(c, rp, to)
	if err != nil {
		return err
	}
	text, err := json.Marshal(options)
	w.PasskeyOptions = string(text)
	return err
}

// passwordlessPage handles the forms for passkeys and emailed codes. It returns nil and no error if
// the request is for neither.
func passwordlessPage(c *accounts.Call, w *accounts.Authorization) (*wire.Response, error) {
	args, to := wire.Args{Req: c.Req}, accounts.Destination{Page: w}
	send, token, creation, credential := args.Get("send_code"), args.Get(emailcode.TokenParam), args.Get("passkey_token"), args.Get(passkeys.CredentialParam)
	switch {
	case args.Err != nil:
		return nil, args.Err
	case creation != "":
		return addPasskeyPage(c, w, creation, credential != "")
	case credential != "":
		w.AddPasskey = false
		resp, err := passkeys.SignIn(c, to)
		if signInMessage(err) == "" {
			return resp, err
		}
		c.Req.Audit.SignIn.Failure = fault.InvalidGrant
		return signInForm(c, w, "This passkey cannot be used to sign in here. Please try again.")
	case token != "":
		resp, err := emailcode.SignIn(c, to)
		if signInMessage(err) == "" {
			return resp, err
		}
		c.Req.Audit.SignIn.Failure = fault.InvalidGrant
		w.Message = "The code is incorrect or has expired. Try again, or go back to request a new code."
	case send != "":
		var err error
		if token, err = emailcode.Send(c, w.Username, to); fault.Is(err, fault.IllegalArgument) {
			return signInForm(c, w, "Enter your email address to receive a code.")
		} else if err != nil {
			return nil, err
		}
	default:
		return nil, nil
	}
	return accounts.Page(c.Pages.Passwordless(c.Visit(), pages.Passwordless{SignIn: w.SignIn, EmailToken: token})), nil
}

// addPasskeyForm renders the form that creates a passkey for an account that has passed all of its
// factors.
func addPasskeyForm(c *accounts.Call, w *accounts.Authorization, a *directory.Account) (*wire.Response, error) {
	options, err := passkeys.CreationOptions(c, a, accounts.Destination{Page: w})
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
	a, use, err := passkeys.OpenCreation(c, challenge, to)
	if err == nil && created {
		a, err = passkeys.Register(c, to)
	} else if err == nil {
		_, err = c.Accounts.Do(c.Req.Context(), a.App, records.Change(use))
	}
	if message, _ := accounts.UserMessage(err); message != "" {
		return signInForm(c, w, "The passkey was not added: "+message+". Please sign in again.")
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
