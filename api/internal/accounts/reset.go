package accounts

import (
	"cmp"
	"errors"
	"slices"

	"github.com/trellisdb/trellis/api/internal/accounts/pages"
	"github.com/trellisdb/trellis/api/internal/accounts/pages/challenge"
	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

const actionReset = "reset user password"

// serveResetForm serves the form for requesting a password reset.
func serveResetForm(c *Call) (*wire.Response, error) {
	if customURL := c.view("management.users.resetpw", entity.ID{}); customURL != "" && c.Req.App == nil {
		return wire.Found(customURL), nil
	}
	return page(c.pages.ResetRequest(c.visit(), pages.ResetRequest{})), nil
}

// serveRequestReset sends a password reset link to an admin user or application user.
func serveRequestReset(c *Call) (*wire.Response, error) {
	a := wire.Args{Req: c.Req}
	who := a.Get("email")
	json, err := c.formWantsJSON()
	if err := errors.Join(a.Err, err); err != nil {
		return nil, err
	}
	retry := func(message string) (*wire.Response, error) {
		if json {
			return nil, bad("%s", message)
		}
		return page(c.pages.ResetRequest(c.visit(), pages.ResetRequest{Email: who, Message: message})), nil
	}
	if who == "" {
		return retry(pages.NoEmail)
	}
	if message, err := c.checkResetForm(json); err != nil {
		return nil, err
	} else if message != "" {
		return retry(message)
	}
	user, err := c.Directory.FindAccount(c.Req.Context(), c.app(), who)
	if err != nil {
		return nil, err
	}
	if user == nil && c.accounts.Config.RevealAccounts {
		return retry(pages.UnknownEmail)
	}
	c.Who = who
	if err := cmp.Or(c.sendReset(user), c.sendToMailbox(user, who)); err != nil {
		return nil, err
	}
	if json {
		return wire.Management(actionReset), nil
	}
	return page(c.pages.InstructionsSent()), nil
}

// checkResetForm verifies the CSRF token and the CAPTCHA of a password reset request. It returns a
// message for the user if a check fails, and "" otherwise.
func (c *Call) checkResetForm(json bool) (message string, err error) {
	a := wire.Args{Req: c.Req}
	if !json {
		token := a.Get(pages.FormField)
		if a.Err != nil {
			return "", a.Err
		}
		if message, err := userMessage(c.pages.VerifyForm(c.visit(), pages.ForReset, token)); err != nil || message != "" {
			return message, err
		}
	}
	if json && !c.accounts.Config.ChallengeJSONRequests {
		return "", nil
	}
	solution, err := challenge.SolutionOf(c.Req.Param)
	if err != nil {
		return "", err
	}
	return userMessage(c.pages.CheckSolution(c.Req.Context(), solution))
}

// userMessage returns the message of an IllegalArgument error, for display on a page. Any other
// error is returned unchanged.
func userMessage(err error) (message string, other error) {
	var f *fault.Error
	if errors.As(err, &f) && f.Code == fault.IllegalArgument {
		return f.Message, nil
	}
	return "", err
}

// sendReset sends a password reset link to an account. It sends nothing if the account is nil or is
// the superuser, whose password is reset through the configuration.
func (c *Call) sendReset(a *directory.Account) error {
	if a != nil && a.Superuser() {
		a = nil
	}
	return c.sendUnauthenticatedEmail("reset", accountID(a), func() error {
		o := c.Outbox()
		o.resetMail(c.mailSubject(a, c.workflow()))
		return o.flush()
	})
}

// sendToMailbox completes a reset request that names an address. Any account can take an address as
// a name, so holder, which may be nil, is not necessarily the account that receives emails there.
func (c *Call) sendToMailbox(holder *directory.Account, address string) error {
	if !auth.IsPlausibleEmail(address) {
		return nil
	}
	addressee, err := c.Directory.Addressee(c.Req.Context(), c.app(), address)
	if err == nil && addressee != nil && addressee.ID != accountID(holder) {
		err = c.sendReset(addressee)
	}
	if err != nil || holder == nil || account.Same(holder.DeliveryEmail, address) {
		return err
	}
	if state, err := c.stateOf(holder); err != nil || !state.Releases(address) {
		return err
	}
	return c.sendUnauthenticatedEmail("release "+keys.Fold(address), holder.ID, func() error {
		o := c.Outbox()
		o.verificationMail(c.mailSubject(holder, c.workflow()), address)
		return o.flush()
	})
}

// hint returns the email address that the reset form displays in masked form. It returns "" unless
// [Config.RevealAccounts] is set.
func (c *Call) hint(a *directory.Account) string {
	if a == nil || !c.accounts.Config.RevealAccounts {
		return ""
	}
	return a.DeliveryEmail
}

// serveAccountForm serves the page that a password reset or address verification link opens. If the
// token is missing or invalid, it serves the form for requesting a new link.
func serveAccountForm(c *Call) (*wire.Response, error) {
	a, err := c.account()
	if err != nil {
		return nil, err
	}
	token := c.Req.Query("token")
	if customURL := c.view("management.users.user.resetpw", c.workflow()); customURL != "" && c.Req.App == nil {
		return wire.Found(customURL), nil
	}
	if form, err := c.passwordLinkPage(a, token, ""); form != nil || err != nil {
		return form, err
	}
	message := ""
	if token != "" {
		message = pages.InvalidToken
	}
	return page(c.pages.ResetAccount(c.visit(), pages.ResetAccount{Email: c.hint(a), Message: message})), nil
}

// serveReset handles the submission of the forms that [serveAccountForm] serves.
func serveReset(c *Call) (*wire.Response, error) {
	user, err := c.account()
	if err != nil {
		return nil, err
	}
	a := wire.Args{Req: c.Req}
	one, two, token := a.Exact("password1"), a.Exact("password2"), a.Get("token")
	json, err := c.formWantsJSON()
	if err := errors.Join(a.Err, err); err != nil {
		return nil, err
	}
	current, notMine, newPassword := a.Exact("password"), a.Get("stranger") == "true", a.Exact("newpassword")
	code, keep := a.Get(mfaCodeParam), a.Get("keep_credentials") == "true"
	switch {
	case a.Err != nil:
		return nil, a.Err
	case one == "" && two == "" && (token == "" || current == "" && !notMine):
		return c.resendReset(user, token, json)
	case !json:
		err = c.pages.VerifyForm(c.visit(), pages.ForPassword, a.Get(pages.FormField))
	}
	if err == nil && one != "" && one == two && current == "" {
		current, err = c.unchangedPassword(user, token, one)
	}
	var valid bool
	action, event, done := "prove address", "email.verify", c.pages.AddressVerified
	switch {
	case err != nil:
	case notMine:
		if done = c.pages.AddressRemoved; newPassword != "" {
			done = c.pages.AccountCreated
		}
		valid, err = c.release(token, newPassword)
	case current != "":
		valid, err = c.verifyAddress(user, token, current, code)
	default:
		action, event, done = actionReset, "password.reset", func() pages.Page { return c.pages.PasswordSet(c.accounts.Config.LoginURL) }
		valid, err = c.resetPassword(user, token, one, two, code, keep)
	}
	switch {
	case err != nil && !json:
		return c.retryPasswordLink(user, token, err)
	case err != nil:
		return nil, err
	case !valid:
		return c.badToken(user, json)
	}
	if c.auditLinkUse(event); json {
		return wire.Management(action), nil
	}
	return page(done()), nil
}

// unchangedPassword returns password if token belongs to a verification link and the "new" password
// is the current one. The form then only verifies the address.
func (c *Call) unchangedPassword(a *directory.Account, token, password string) (string, error) {
	link, ok, err := c.openPasswordLink(a, token)
	if err != nil || !ok || !link.canSetPassword || link.Purpose != entity.TokenVerifyEmail {
		return "", err
	}
	if same, err := c.accounts.passwords.Is(c.Req.Context(), a.Password.Value, password); err != nil || !same {
		return "", err
	}
	return password, nil
}

// resetPassword recovers an account with a link. It returns false if the token is unusable.
func (c *Call) resetPassword(a *directory.Account, token, password, repeated, code string, keep bool) (bool, error) {
	link, ok, err := c.openPasswordLink(a, token)
	switch {
	case err != nil || !ok || !link.canSetPassword:
		return false, err
	case password != repeated:
		return true, bad("%s", pages.PasswordMismatch)
	}
	if err := c.checkOptionalCode(a, code); err != nil {
		return true, err
	}
	e := account.Event{Kind: account.Recover, Evidence: account.Mailbox, Address: link.Address, Keep: keep}
	err = c.changePassword(a, password, e, "", command.RevokeToken{Hash: link.hash})
	if fault.Is(err, fault.Conflict) { // A concurrent request used the link or replaced the address.
		return false, nil
	}
	if err == nil {
		c.auditUser(a)
	}
	return true, err
}

// retryPasswordLink renders the form of a link again if the user can correct the given error.
func (c *Call) retryPasswordLink(a *directory.Account, token string, cause error) (*wire.Response, error) {
	correctable := []fault.Code{
		fault.IllegalArgument, fault.PasswordPolicy, fault.PasswordReused, fault.MFARequired, fault.MFAInvalidCode, fault.ForbiddenOperation,
	}
	f := fault.ClientError(cause)
	if f == nil || !slices.Contains(correctable, f.Code) {
		return nil, cause
	}
	if form, err := c.passwordLinkPage(a, token, f.Message); form != nil || err != nil {
		return form, err
	}
	return c.badToken(a, false)
}

// badToken returns the response for a password reset link with an invalid token.
func (c *Call) badToken(user *directory.Account, json bool) (*wire.Response, error) {
	if json {
		return nil, bad("Could not find user, or invalid token")
	}
	return page(c.pages.ResetAccount(c.visit(), pages.ResetAccount{Email: c.hint(user), Message: pages.InvalidToken})), nil
}

// resendReset sends a new password reset link to the account in the URL.
func (c *Call) resendReset(user *directory.Account, token string, json bool) (*wire.Response, error) {
	message, err := c.checkResetForm(json)
	switch {
	case err != nil:
		return nil, err
	case message == "":
	case json:
		return nil, bad("%s", message)
	case token != "":
		return page(c.pages.SetPassword(c.visit(), pages.SetPassword{Token: token, Message: pages.NoPassword})), nil
	default:
		return page(c.pages.ResetAccount(c.visit(), pages.ResetAccount{Email: c.hint(user), Message: message})), nil
	}
	if err := c.sendReset(user); err != nil {
		return nil, err
	}
	if json {
		return wire.Management(actionReset), nil
	}
	return page(c.pages.InstructionsSent()), nil
}
