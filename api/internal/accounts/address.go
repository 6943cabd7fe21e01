package accounts

import (
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/accounts/pages"
	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/document"
	"github.com/trellisdb/trellis/api/internal/entities"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

// deliveryAddress returns a credential that records the given email address as an account's
// unverified delivery address. The account's emails are sent to that address until the account has
// a verified one. The boolean result is false if the address is clearly malformed.
func deliveryAddress(email string) (command.Credential, bool) {
	email = strings.TrimSpace(email)
	return command.Credential{Kind: entity.CredentialUnverifiedEmail, Value: []byte(email)}, auth.IsPlausibleEmail(email)
}

// setVerifiedAddress returns the command that stores an account's verified email address. The
// command has no effect if another address has been verified since the account was read.
func setVerifiedAddress(a *directory.Account, address string) command.SetCredential {
	op := setSecret(a.App, a.ID, command.Credential{Kind: entity.CredentialVerifiedEmail, Value: []byte(address)})
	op.Expect = append([]byte{}, a.VerifiedEmail...)
	return op
}

// emailChangeOps returns the commands that accompany a change of an account's email address.
//
// If an administrator makes the change, emails go to the new address unless the account already has
// a verified address. If the account's owner makes the change, the new address receives a
// verification link, and all other emails still go to the old address. A stolen access token is
// therefore not enough to take over the account. An account that had no address uses the new one
// immediately.
//
// If sending the verification link would exceed a rate limit, emailChangeOps returns a
// TooManyRequests error, so that the address is never changed without the link being sent.
func (c *Call) emailChangeOps(a *directory.Account, email string, by changeActor) ([]command.Op, error) {
	to, ok := deliveryAddress(email)
	if !ok {
		return nil, nil
	}
	set := setSecret(a.App, a.ID, to)
	if by == administrator {
		return []command.Op{set}, nil
	}
	set.Expect = []byte{}
	o := c.Outbox()
	o.Add(set)
	o.verificationMail(c.mailSubject(a, c.workflow()), email)
	return o.ops, o.err
}

// verificationMail adds an email with an address verification link to the outbox. The email omits
// the user's name, because the address may belong to a different person.
func (o *Outbox) verificationMail(p *mailSubject, address string) {
	url := o.linkTo(p, entity.TokenVerifyEmail, "resetpw", address)
	o.send(realmOf(p.App).address, []Recipient{{Address: address}}, map[string]string{"proof_url": url})
}

// adminEmailChangeOps is like [Call.emailChangeOps], but for a PUT request that updates the admin
// user c.Admin. It also sets the "confirmed" property in the patch. The email argument is empty if
// the request body has no address. If the caller is the superuser, the request can also mark the
// address as verified.
func (c *Call) adminEmailChangeOps(email string, patch directory.Fields) (ops []command.Op, err error) {
	a, by := c.Admin, owner
	if c.Req.Principal.Kind == auth.Superuser {
		by = administrator
	}
	if email != "" && !keys.SameFold(email, a.Email) {
		patch.Set("confirmed", false)
		if ops, err = c.emailChangeOps(a, email, by); err != nil {
			return nil, err
		}
	}
	args := wire.Args{Req: c.Req}
	if by != administrator || args.Get("proven") != "true" {
		return ops, args.Err
	}
	patch.Set("confirmed", true)
	op, err := markVerified(a, firstNonBlank(email, a.Email))
	return append(ops, op), err
}

// applyUserEmailChange checks the username and email address in a PUT request for an application
// user, and adds the commands returned by [Call.emailChangeOps]. If the caller is an administrator,
// the request can also mark the address as verified. The target t is nil for an update by query;
// such an update does not change where the user's emails are sent.
func (s *Accounts) applyUserEmailChange(c *entities.Call, doc *document.Document, t *command.Target) error {
	admin := c.Req.Access.Everything()
	verifies := admin && string(doc.Value("proven")) == "true"
	doc.Remove("proven")
	if verifies && t == nil {
		return bad(`cannot set property "proven" in an update by query; update one user per request`)
	}
	username, _ := doc.Text("username")
	email, _ := doc.Text("email")
	sent := doc.Value("email") != nil // sent is true even if the request sets "email" to null.
	if !sent && !verifies && (admin || username == "") {
		return nil
	}
	a, err := s.targetAccount(c, t)
	if err != nil {
		return err
	}
	changes := sent && (a == nil || !keys.SameFold(email, a.Email))
	if changes {
		auditUserUpdate(c.Req, "email")
	}
	if verifies {
		auditUserUpdate(c.Req, "proven")
	}
	if changes && c.Req.Principal.IsLimitedKey() {
		return limitedKeyError("change the email address of a user")
	}
	if changes && a != nil && a.Anonymous {
		return anonymousError("have an email address")
	}
	if changes && requiresValidEmail(c, email) && !auth.IsPlausibleEmail(email) {
		return invalidEmail(email)
	}
	// Apply the rate limit for renaming users even if no account was found. In a batch request, the
	// account may exist by the time this operation runs, because an earlier operation can rename
	// another account to the requested name.
	if err := s.mayRename(c.Req, c.Req.App.Number, a, username, email); err != nil || a == nil {
		return err
	}
	if verifies || changes && a.Confirmed {
		// Overwrite "confirmed" even if the request body sets it, because clients often send back
		// the whole entity that they read, including the old value.
		doc.SetAs("confirmed", strconv.AppendBool(nil, verifies))
	}
	call := s.callFor(c.Req)
	var ops []command.Op
	switch {
	case changes && admin:
		ops, err = call.emailChangeOps(a, email, administrator)
	case changes && c.Reader().IsCaller(schema.User.Type(), a.ID):
		ops, err = call.emailChangeOps(a, email, owner)
	}
	if err == nil && verifies {
		if !sent {
			email = a.Email
		}
		var op command.Op
		op, err = markVerified(a, email)
		ops = append(ops, op)
	}
	if err == nil {
		c.AddCommands(ops...)
	}
	return err
}

// targetAccount returns the user that a PUT updates. It returns nil if t is nil, or if the user
// does not exist or is hidden from the caller.
func (s *Accounts) targetAccount(c *entities.Call, t *command.Target) (*directory.Account, error) {
	if t == nil {
		return nil, nil
	}
	e, found, err := c.Lookup(t)
	if err != nil || !found {
		return nil, err
	}
	return s.dir.FindAccount(c.Req.Context(), c.Req.App.Number, e.ID.String())
}

// confirmEmail returns the command that marks an account's email address as verified and sets the
// given boolean properties to true. The command also sets the "email" property to that address, so
// that it cannot mark a different address as verified if the address is changed concurrently.
func confirmEmail(a *directory.Account, flags ...string) command.UpdateEntity {
	patch := directory.Fields{}
	patch.Set("email", a.Email)
	patch.Set("confirmed", true)
	for _, flag := range flags {
		patch.Set(flag, true)
	}
	return command.UpdateEntity{Rules: realmOf(a.App).rules, Target: command.Target{ID: a.ID}, Patch: patch.JSON()}
}

// confirmVerifiedAddress sets an account's "confirmed" property after its owner has verified the
// current email address. It does nothing if the account is not activated yet, because the owner
// must then still follow the confirmation link in order to request approval.
func (c *Call) confirmVerifiedAddress(a *directory.Account, address string) error {
	if a.Confirmed || !a.Activated || !keys.SameFold(address, a.Email) {
		return nil
	}
	_, err := c.ProposeIn(a.App, 0, confirmEmail(a))
	// The update can be rejected, for example if the collection's schema forbids the "confirmed"
	// property. Only log such an error, because the address itself has already been verified.
	if fault.ClientError(err) != nil {
		c.accounts.log.Warn("failed to mark verified email address as confirmed", "app", a.App, "user", a.ID, "error", err)
		return nil
	}
	return err
}

// markVerified returns the command with which an administrator marks an account's email address as
// verified.
func markVerified(a *directory.Account, email string) (command.Op, error) {
	address, err := verifiedAddress(email)
	return setSecret(a.App, a.ID, address), err
}

// verifiedAddress returns the credential for an address that an administrator marks as verified.
func verifiedAddress(email string) (command.Credential, error) {
	to, ok := deliveryAddress(email)
	if !ok {
		return to, bad("cannot mark the email address as verified: the account has no valid email address")
	}
	to.Kind = entity.CredentialVerifiedEmail
	return to, nil
}

// passwordLink is a validated email link for resetting a password or for verifying an email
// address. Both kinds of link open the account's password page.
type passwordLink struct {
	tokenRecord

	canSetPassword bool // if false, the link only verifies an address and requires the current password
}

// openPasswordLink validates the token of a password reset or address verification link, and
// returns false if the token is unusable. A link can set a new password only if it was created
// after the last password change and was sent to the address that currently receives the account's
// emails. Other verification links can only verify the address, and the user must enter the current
// password.
func (c *Call) openPasswordLink(a *directory.Account, text string) (passwordLink, bool, error) {
	p, ok, err := c.accounts.redeem(c.Req.Context(), a, entity.TokenResetPassword, text)
	if err == nil && !ok {
		p, ok, err = c.accounts.redeem(c.Req.Context(), a, entity.TokenVerifyEmail, text)
	}
	if err != nil || !ok || p.Address == "" {
		return passwordLink{}, false, err
	}
	isDeliveryAddress := keys.SameFold(p.Address, a.DeliveryEmail)
	o := passwordLink{p, isDeliveryAddress && !a.Superuser() && p.Created >= a.Password.Changed && p.Created > a.Password.RevokedBefore}
	return o, o.canSetPassword || (p.Purpose == entity.TokenVerifyEmail && (isDeliveryAddress || keys.SameFold(p.Address, a.Email))), nil
}

// canDisown reports whether the recipient of an email link may remove their email address from the
// given account, which belongs to someone else. It returns false if the account's emails are
// already delivered to that address, because the recipient can then reset the password and take
// control of the account instead.
func (o *passwordLink) canDisown(a *directory.Account) bool {
	return !keys.SameFold(o.Address, a.DeliveryEmail)
}

// verifyOrDisown handles the form of an address verification link. The recipient either enters the
// account's current password to verify the address, or states that the account is not theirs.
func (c *Call) verifyOrDisown(a *directory.Account, token, password string, notMine, json bool) (*wire.Response, error) {
	link, ok, err := c.openPasswordLink(a, token)
	switch {
	case err != nil:
		return nil, err
	case !ok || (notMine && !link.canDisown(a)):
		return c.badToken(a, json)
	}
	retry := func(message string) (*wire.Response, error) {
		if json {
			return nil, bad("%s", message)
		}
		return page(c.pages.ProveAddress(c.visit(), pages.ProveAddress{Token: token, Stranger: link.canDisown(a), Message: message})), nil
	}
	if !json {
		form := wire.Args{Req: c.Req}
		if message, err := userMessage(c.pages.VerifyForm(c.visit(), pages.ForPassword, form.Get(pages.FormField))); err != nil {
			return nil, err
		} else if message != "" {
			return retry(message)
		}
	}
	used := command.RevokeToken{Hash: link.hash}
	if notMine {
		if _, err := c.ProposeIn(a.App, 0, disown(a), used); err != nil {
			return nil, err
		}
		return c.addressResponse(json, c.pages.AddressRemoved())
	}
	verified, has, err := c.accounts.verifySecret(c.Req.Context(), a.App, a.ID.String(), entity.CredentialPassword, password)
	if err != nil {
		return nil, err
	}
	if !has {
		return retry(pages.IncorrectPassword)
	}
	a.Password = verified.Password // The verification may have replaced a legacy hash.
	return c.recordVerifiedAddress(a, &link, json, nil)
}

// recordVerifiedAddress records that the email address that received a link is verified, and
// revokes the link's token. If the caller passes a non-nil error, recordVerifiedAddress returns it
// without doing anything.
func (c *Call) recordVerifiedAddress(a *directory.Account, link *passwordLink, json bool, err error) (*wire.Response, error) {
	if err != nil {
		return nil, err
	}
	if err := c.storeVerifiedAddress(a, link.Address, command.RevokeToken{Hash: link.hash}); err != nil {
		return nil, err
	}
	if err := c.confirmVerifiedAddress(a, link.Address); err != nil {
		return nil, err
	}
	return c.addressResponse(json, c.pages.AddressVerified())
}

// storeVerifiedAddress stores a verified address atomically with any additional commands. It
// returns a Conflict error if the password or the verified address has changed since a was read.
func (c *Call) storeVerifiedAddress(a *directory.Account, address string, then ...command.Op) error {
	if _, err := c.ProposeIn(a.App, 0, expectPassword(a), append(then, setVerifiedAddress(a, address))...); err != nil {
		return err
	}
	// The outcome does not report whether the follow-up that sets the address was rejected.
	current, err := c.Directory.Account(latest(c.Req.Context()), a.App, a.ID.String())
	if err == nil && !keys.SameFold(current.VerifiedEmail, address) {
		err = fault.New(fault.Conflict, "another email address was verified concurrently")
	}
	return err
}

func (c *Call) addressResponse(json bool, p pages.Page) (*wire.Response, error) {
	c.auditLinkUse("email.verify")
	if json {
		return wire.Management("prove address"), nil
	}
	return page(p), nil
}

// disown returns the command that removes the email address from an account. If the address is also
// the username, the command renames the account so that the real owner of the address can register
// with it.
func disown(a *directory.Account) command.UpdateEntity {
	patch := directory.Fields{"email": []byte("null")}
	if keys.SameFold(a.Username, a.Email) {
		patch.Set("username", "user-"+a.ID.String())
	}
	rules := realmOf(a.App).rules
	// Bypass the rule that admin users must have an email address. This is safe because the
	// account's emails are delivered to an address other than the one being removed.
	rules.Required = nil
	return command.UpdateEntity{Rules: rules, Target: command.Target{ID: a.ID}, Patch: patch.JSON()}
}
