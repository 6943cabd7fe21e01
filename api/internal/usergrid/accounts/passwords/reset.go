package passwords

import (
	"cmp"
	"errors"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/activation"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/emailaddress"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages/challenge"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const actionReset = "reset user password"

// serveResetForm serves the form for requesting a password reset.
func serveResetForm(c *accounts.Call) (*wire.Response, error) {
	if customURL := c.View("management.users.resetpw", entity.ID{}); customURL != "" && c.Req.App == nil {
		return wire.Found(customURL), nil
	}
	return accounts.Page(c.Pages.ResetRequest(c.Visit(), pages.ResetRequest{})), nil
}

// serveRequestReset sends a password reset link to an admin user or application user.
func serveRequestReset(c *accounts.Call) (*wire.Response, error) {
	a := wire.Args{Req: c.Req}
	who := c.Name(&a, "email")
	json, err := c.FormWantsJSON()
	if err := errors.Join(a.Err, err); err != nil {
		return nil, err
	}
	retry := func(message pages.Message) (*wire.Response, error) {
		if json {
			return nil, message.Err()
		}
		return accounts.Page(c.Pages.ResetRequest(c.Visit(), pages.ResetRequest{Email: who, Message: message})), nil
	}
	if who == "" {
		return retry(pages.NoEmail)
	}
	if message, err := checkResetForm(c, json); err != nil {
		return nil, err
	} else if message != nil {
		return retry(message)
	}
	user, err := c.Directory.FindAccount(c.Req.Context(), c.AppNumber(), who)
	if err != nil {
		return nil, err
	}
	if user == nil && c.Accounts.Config.RevealAccounts {
		return retry(pages.UnknownEmail)
	}
	if err := sendRequestedReset(c, user, who); err != nil {
		return nil, err
	}
	if json {
		return wire.Management(actionReset), nil
	}
	return accounts.Page(c.Pages.InstructionsSent()), nil
}

// sendRequestedReset sends the emails for a reset request that names who. user is the account with
// that name, or nil.
func sendRequestedReset(c *accounts.Call, user *directory.Account, who string) error {
	c.Who = who
	resetErr := sendReset(c, user)
	mailboxErr := sendToMailbox(c, user, who)
	return cmp.Or(resetErr, mailboxErr)
}

// checkResetForm verifies the CSRF token and the CAPTCHA of a password reset request. It returns a
// message for the user if a check fails, and nil otherwise.
func checkResetForm(c *accounts.Call, json bool) (message pages.Message, err error) {
	a := wire.Args{Req: c.Req}
	if !json {
		token := a.Get(pages.FormField)
		if a.Err != nil {
			return nil, a.Err
		}
		message, err := accounts.UserMessage(c.Pages.VerifyForm(c.Visit(), pages.ForReset, token))
		if err != nil {
			return message, err
		}
		if message != nil {
			return message, nil
		}
	}
	if json && !c.Accounts.Config.ChallengeJSONRequests {
		return nil, nil
	}
	return checkChallenge(c)
}

// checkChallenge is like [checkResetForm], but verifies only the CAPTCHA.
func checkChallenge(c *accounts.Call) (message pages.Message, err error) {
	solution, err := challenge.SolutionOf(c.Req.Param)
	if err != nil {
		return nil, err
	}
	return accounts.UserMessage(c.Pages.CheckSolution(c.Req.Context(), solution))
}

// sendReset sends a password reset link to an account. It sends nothing if the account is nil or is
// the superuser, whose password is reset through the configuration.
func sendReset(c *accounts.Call, a *directory.Account) error {
	if a != nil && a.Superuser() {
		a = nil
	}
	return activation.SendUnauthenticatedEmail(c, "reset", activation.AccountID(a), func() error {
		o := c.Outbox()
		o.ResetMail(c.MailSubject(a, c.Workflow()))
		return o.Flush()
	})
}

// sendToMailbox completes a reset request that names an address. Any account can take an address as
// a name, so holder, which may be nil, is not necessarily the account that receives emails there.
func sendToMailbox(c *accounts.Call, holder *directory.Account, address string) error {
	if !auth.IsPlausibleEmail(address) {
		return nil
	}
	addressee, err := c.Directory.Addressee(c.Req.Context(), c.AppNumber(), address)
	if err != nil {
		return err
	}
	if addressee != nil && addressee.ID != activation.AccountID(holder) {
		if err := sendReset(c, addressee); err != nil {
			return err
		}
	}
	if holder == nil || account.Same(holder.DeliveryEmail, address) {
		return nil
	}
	ok, err := emailaddress.CanRelease(c, holder, address)
	if err != nil {
		return err
	}
	if !ok {
		return nil
	}
	return activation.SendUnauthenticatedEmail(c, "release "+casefold.String(address), holder.ID, func() error {
		o := c.Outbox()
		emailaddress.VerificationMail(o, c.MailSubject(holder, c.Workflow()), address)
		return o.Flush()
	})
}

// hint returns the email address that the reset form displays in masked form. It returns "" unless
// [Config.RevealAccounts] is set.
func hint(c *accounts.Call, a *directory.Account) string {
	if a == nil || !c.Accounts.Config.RevealAccounts {
		return ""
	}
	return a.DeliveryEmail
}

// linkAccount returns the account in the path, which may be nil. A link can still release an
// address after its account was deleted.
func linkAccount(c *accounts.Call) (*directory.Account, error) {
	if args := (wire.Args{Req: c.Req}); c.Req.App != nil && args.Get("token") != "" {
		return c.Directory.FindAccount(c.Req.Context(), c.AppNumber(), c.Who)
	}
	return c.PathAccount()
}

// serveAccountForm serves the page that a password reset or address verification link opens. If the
// token is missing or invalid, it serves the form for requesting a new link.
func serveAccountForm(c *accounts.Call) (*wire.Response, error) {
	a, err := linkAccount(c)
	if err != nil {
		return nil, err
	}
	token := c.Req.Query("token")
	if customURL := c.View("management.users.user.resetpw", c.Workflow()); customURL != "" && c.Req.App == nil {
		return wire.Found(customURL), nil
	}
	if form, err := emailaddress.PasswordLinkPage(c, a, token, nil); form != nil || err != nil {
		return form, err
	}
	var message pages.Message
	if token != "" {
		message = pages.InvalidToken
	}
	return accounts.Page(c.Pages.ResetAccount(c.Visit(), pages.ResetAccount{Email: hint(c, a), Message: message})), nil
}

// serveReset handles the submission of the forms that [serveAccountForm] serves.
func serveReset(c *accounts.Call) (*wire.Response, error) {
	user, err := linkAccount(c)
	if err != nil {
		return nil, err
	}
	a := wire.Args{Req: c.Req}
	password1 := a.Exact("password1")
	password2 := a.Exact("password2")
	token := a.Get("token")
	json, err := c.FormWantsJSON()
	if err := errors.Join(a.Err, err); err != nil {
		return nil, err
	}
	current := a.Exact("password")
	notMine := a.Get("stranger") == "true"
	newPassword := a.Exact("newpassword")
	code := a.Get(accounts.MFACodeParam)
	keep := a.Get("keep_credentials") == "true"
	switch {
	case a.Err != nil:
		return nil, a.Err
	case password1 == "" && password2 == "" && (token == "" || (current == "" && !notMine)):
		return resendReset(c, user, token, json)
	case !json:
		err = c.Pages.VerifyForm(c.Visit(), pages.ForPassword, a.Get(pages.FormField))
	}
	passwordsMatch := password1 != "" && password1 == password2
	if err == nil && passwordsMatch && current == "" {
		current, err = unchangedPassword(c, user, token, password1)
	}
	var valid bool
	action := "prove address"
	event := "email.verify"
	done := c.Pages.AddressVerified
	switch {
	case err != nil:
	case notMine:
		done = c.Pages.AddressRemoved
		if newPassword != "" {
			done = c.Pages.AccountCreated
		}
		valid, err = emailaddress.Release(c, token, newPassword)
	case current != "":
		valid, err = emailaddress.VerifyAddress(c, user, token, current, code)
	default:
		action = actionReset
		event = "password.reset"
		done = func() pages.Page { return c.Pages.PasswordSet(c.Accounts.Config.LoginURL) }
		valid, err = resetPassword(c, user, token, password1, password2, code, keep)
	}
	switch {
	case err != nil && !json:
		return retryPasswordLink(c, user, token, err)
	case err != nil:
		return nil, err
	case !valid:
		return badToken(c, user, json)
	}
	c.AuditLinkUse(event)
	if !notMine {
		c.UseLanguageOf(user)
	}
	if json {
		return wire.Management(action), nil
	}
	return accounts.Page(done()), nil
}

// unchangedPassword returns password if token belongs to a verification link and the "new" password
// is the current one. The form then only verifies the address.
func unchangedPassword(c *accounts.Call, a *directory.Account, token, password string) (string, error) {
	link, ok, err := emailaddress.OpenPasswordLink(c, a, token)
	if err != nil {
		return "", err
	}
	if !ok || !link.CanSetPassword || link.Purpose != entity.TokenVerifyEmail {
		return "", nil
	}
	same, err := c.Accounts.Passwords.Is(c.Req.Context(), a.Password.Value, password)
	if err != nil {
		return "", err
	}
	if !same {
		return "", nil
	}
	return password, nil
}

// resetPassword recovers an account with a link. It returns false if the token is unusable.
func resetPassword(c *accounts.Call, a *directory.Account, token, password, repeated, code string, keep bool) (bool, error) {
	link, ok, err := emailaddress.OpenPasswordLink(c, a, token)
	switch {
	case err != nil || !ok || !link.CanSetPassword:
		return false, err
	case password != repeated:
		return true, pages.PasswordMismatch.Err()
	}
	if err := c.CheckOptionalCode(a, code); err != nil {
		return true, err
	}
	e := account.Event{Kind: account.Recover, Evidence: account.Mailbox, Address: link.Address, Keep: keep}
	err = changePassword(c, a, password, e, "", command.RevokeToken{Hash: link.Hash})
	if fault.Is(err, fault.Conflict) { // A concurrent request used the link or replaced the address.
		return false, nil
	}
	if err == nil {
		c.AuditUser(a)
		c.Accounts.Passwords.Trust(c.Req.Context(), a.App, a.ID.String(), nil)
	}
	return true, err
}

// retryPasswordLink renders the form of a link again if the user can correct the given error.
func retryPasswordLink(c *accounts.Call, a *directory.Account, token string, cause error) (*wire.Response, error) {
	correctable := []fault.Code{
		fault.IllegalArgument, fault.PasswordPolicy, fault.PasswordReused, fault.MFARequired, fault.MFAInvalidCode, fault.ForbiddenOperation,
		fault.Duplicate, fault.Rejected,
	}
	f := fault.ClientError(cause)
	if f == nil || !slices.Contains(correctable, f.Code) {
		return nil, cause
	}
	if form, err := emailaddress.PasswordLinkPage(c, a, token, pages.ErrorMessage(cause)); form != nil || err != nil {
		return form, err
	}
	return badToken(c, a, false)
}

// badToken returns the response for a password reset link with an invalid token.
func badToken(c *accounts.Call, user *directory.Account, json bool) (*wire.Response, error) {
	if json {
		return nil, accounts.BadRequest("Could not find user, or invalid token")
	}
	return accounts.Page(c.Pages.ResetAccount(c.Visit(), pages.ResetAccount{Email: hint(c, user), Message: pages.InvalidToken})), nil
}

// resendReset sends a new password reset link to the account in the URL.
func resendReset(c *accounts.Call, user *directory.Account, token string, json bool) (*wire.Response, error) {
	message, err := checkResetForm(c, json)
	switch {
	case err != nil:
		return nil, err
	case message == nil:
	case json:
		return nil, message.Err()
	case token != "":
		return accounts.Page(c.Pages.SetPassword(c.Visit(), pages.SetPassword{Token: token, Message: pages.NoPassword})), nil
	default:
		return accounts.Page(c.Pages.ResetAccount(c.Visit(), pages.ResetAccount{Email: hint(c, user), Message: message})), nil
	}
	if err := sendReset(c, user); err != nil {
		return nil, err
	}
	if json {
		return wire.Management(actionReset), nil
	}
	return accounts.Page(c.Pages.InstructionsSent()), nil
}
