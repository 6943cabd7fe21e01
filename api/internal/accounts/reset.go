package accounts

import (
	"errors"

	"github.com/trellisdb/trellis/api/internal/accounts/pages"
	"github.com/trellisdb/trellis/api/internal/accounts/pages/challenge"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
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
	account, err := c.Directory.FindAccount(c.Req.Context(), c.app(), who)
	if err != nil {
		return nil, err
	}
	if account == nil && c.accounts.Config.RevealAccounts {
		return retry(pages.UnknownEmail)
	}
	c.Who = who
	if err := c.sendReset(account); err != nil {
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
	return c.sendUnauthenticatedEmail(accountID(a), func() error {
		o := c.Outbox()
		o.resetMail(c.mailSubject(a, c.workflow()))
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
	link, ok, err := c.openPasswordLink(a, token)
	if err != nil {
		return nil, err
	}
	if customURL := c.view("management.users.user.resetpw", c.workflow()); customURL != "" && c.Req.App == nil {
		return wire.Found(customURL), nil
	}
	if ok && link.canSetPassword {
		return page(c.pages.SetPassword(c.visit(), pages.SetPassword{Token: token, Proves: link.Purpose == entity.TokenVerifyEmail})), nil
	}
	if ok {
		return page(c.pages.ProveAddress(c.visit(), pages.ProveAddress{Token: token, Stranger: link.canDisown(a)})), nil
	}
	message := ""
	if token != "" {
		message = pages.InvalidToken
	}
	return page(c.pages.ResetAccount(c.visit(), pages.ResetAccount{Email: c.hint(a), Message: message})), nil
}

// serveReset handles the submission of the forms that [serveAccountForm] serves.
func serveReset(c *Call) (*wire.Response, error) {
	account, err := c.account()
	if err != nil {
		return nil, err
	}
	a := wire.Args{Req: c.Req}
	one, two, token := a.Exact("password1"), a.Exact("password2"), a.Get("token")
	json, err := c.formWantsJSON()
	if err := errors.Join(a.Err, err); err != nil {
		return nil, err
	}
	current, notMine := a.Exact("password"), a.Get("stranger") == "true"
	switch {
	case a.Err != nil:
		return nil, a.Err
	case token != "" && (current != "" || notMine):
		return c.verifyOrDisown(account, token, current, notMine, json)
	case one == "" && two == "":
		return c.resendReset(account, token, json)
	}
	retry := func(message string) (*wire.Response, error) {
		if json {
			return nil, bad("%s", message)
		}
		return page(c.pages.SetPassword(c.visit(), pages.SetPassword{Token: token, Message: message})), nil
	}
	if !json {
		if message, err := userMessage(c.pages.VerifyForm(c.visit(), pages.ForPassword, a.Get(pages.FormField))); err != nil {
			return nil, err
		} else if message != "" {
			return retry(message)
		}
	}
	link, ok, err := c.openPasswordLink(account, token)
	if err != nil {
		return nil, err
	}
	ok = ok && link.canSetPassword
	if ok && one != two {
		return retry(pages.PasswordMismatch)
	}
	// If the submitted "new" password equals the current one, verify the email address and leave
	// the password unchanged.
	if ok && link.Purpose == entity.TokenVerifyEmail {
		if has, err := c.accounts.passwords.Is(c.Req.Context(), account.Password.Value, one); err != nil || has {
			return c.recordVerifiedAddress(account, &link, json, err)
		}
	}
	if ok { // Check the policy first, because claimOps unlinks devices.
		err = c.accounts.policy(account.App).Check(one)
	}
	if ok && err == nil {
		var claim []command.Op
		if claim, err = c.claimOps(account, link.Address); err == nil {
			err = c.changePassword(account, one, mailbox, "", append(claim, command.RevokeToken{Hash: link.hash})...)
		}
	}
	if fault.Is(err, fault.Conflict) { // A concurrent request used the link first.
		ok, err = false, nil
	}
	var f *fault.Error
	switch {
	case errors.As(err, &f) && (f.Code == fault.PasswordPolicy || f.Code == fault.PasswordReused) && !json:
		return retry(f.Message)
	case err != nil:
		return nil, err
	case !ok:
		return c.badToken(account, json)
	}
	if err := c.finishClaim(account, link.Address); err != nil {
		return nil, err
	}
	c.auditLinkUse("password.reset")
	c.auditUser(account)
	if json {
		return wire.Management(actionReset), nil
	}
	return page(c.pages.PasswordSet(c.accounts.Config.LoginURL)), nil
}

// badToken returns the response for a password reset link with an invalid token.
func (c *Call) badToken(account *directory.Account, json bool) (*wire.Response, error) {
	if json {
		return nil, bad("Could not find user, or invalid token")
	}
	return page(c.pages.ResetAccount(c.visit(), pages.ResetAccount{Email: c.hint(account), Message: pages.InvalidToken})), nil
}

// resendReset sends a new password reset link to the account in the URL.
func (c *Call) resendReset(account *directory.Account, token string, json bool) (*wire.Response, error) {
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
		return page(c.pages.ResetAccount(c.visit(), pages.ResetAccount{Email: c.hint(account), Message: message})), nil
	}
	if err := c.sendReset(account); err != nil {
		return nil, err
	}
	if json {
		return wire.Management(actionReset), nil
	}
	return page(c.pages.InstructionsSent()), nil
}
