package accounts

import (
	"encoding/json"
	"net/url"

	"github.com/trellisdb/trellis/api/internal/accounts/pages"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/records"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/storage/fault"
)

// offerPasswordless adds the available passwordless methods to the sign-in form.
func (c *Call) offerPasswordless(w *authorization) error {
	if w.Target.Name() == "" { // No sign-in can succeed without a redirect URI.
		return nil
	}
	w.EmailCode = c.checkEmailCodeEnabled() == nil
	to := destination{page: w}
	rp, err := c.relyingParty(to)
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
	options, err := c.requestOptions(rp, to)
	if err != nil {
		return err
	}
	text, err := json.Marshal(options)
	w.PasskeyOptions = string(text)
	return err
}

// passwordlessPage handles the forms for passkeys and emailed codes. It returns nil and no error if
// the request is for neither.
func (c *Call) passwordlessPage(w *authorization) (*wire.Response, error) {
	args, to := wire.Args{Req: c.Req}, destination{page: w}
	send, token, creation, credential := args.Get("send_code"), args.Get(emailTokenParam), args.Get("passkey_token"), args.Get(credentialParam)
	switch {
	case args.Err != nil:
		return nil, args.Err
	case creation != "":
		return c.addPasskeyPage(w, creation, credential != "")
	case credential != "":
		w.AddPasskey = false
		resp, err := c.passkeySignIn(to)
		if signInMessage(err) == "" {
			return resp, err
		}
		c.Req.Audit.SignIn.Failure = fault.InvalidGrant
		return c.signInForm(w, "This passkey cannot be used to sign in here. Please try again.")
	case token != "":
		resp, err := c.emailCodeSignIn(to)
		if signInMessage(err) == "" {
			return resp, err
		}
		c.Req.Audit.SignIn.Failure = fault.InvalidGrant
		w.Message = "The code is incorrect or has expired. Try again, or go back to request a new code."
	case send != "":
		var err error
		if token, err = c.sendEmailCode(w.Username, to); fault.Is(err, fault.IllegalArgument) {
			return c.signInForm(w, "Enter your email address to receive a code.")
		} else if err != nil {
			return nil, err
		}
	default:
		return nil, nil
	}
	return page(c.pages.Passwordless(c.visit(), pages.Passwordless{SignIn: w.SignIn, EmailToken: token})), nil
}

// addPasskeyForm renders the form that creates a passkey for an account that has passed all of its
// factors.
func (c *Call) addPasskeyForm(w *authorization, a *directory.Account) (*wire.Response, error) {
	options, err := c.creationOptions(a, destination{page: w})
	if err != nil {
		return nil, err
	}
	text, err := json.Marshal(options)
	w.PasskeyOptions = string(text)
	challenge, _ := options["challenge"].(string)
	return page(c.pages.Passwordless(c.visit(), pages.Passwordless{SignIn: w.SignIn, PasskeyToken: challenge})), err
}

// addPasskeyPage handles the form of addPasskeyForm, which the user can skip, and ends the sign-in.
func (c *Call) addPasskeyPage(w *authorization, challenge string, created bool) (*wire.Response, error) {
	to := destination{page: w}
	a, use, err := c.openCreation(challenge, to)
	if err == nil && created {
		a, _, err = c.registerPasskey(to)
	} else if err == nil {
		_, err = c.accounts.do(c.Req.Context(), a.App, records.Change(use))
	}
	if message, _ := userMessage(err); message != "" {
		return c.signInForm(w, "The passkey was not added: "+message+". Please sign in again.")
	}
	if err != nil {
		return nil, err
	}
	if created {
		c.auditLinkUse("passkey.add")
		c.auditUser(a)
		if c.Req.App == nil {
			c.Req.Audit.Account = a.Identity()
		}
	}
	w.AddPasskey = false
	return c.finishSignIn(a, to)
}
