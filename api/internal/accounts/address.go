package accounts

import (
	"cmp"
	"strconv"

	"github.com/trellisdb/trellis/api/internal/accounts/pages"
	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/document"
	"github.com/trellisdb/trellis/api/internal/entities"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// edit describes a write of the names of an account.
type edit struct {
	username, email string // values after the write
	proves          bool   // whether an administrator declares email proven
	password, code  string // the owner's optional credentials
}

// editOps returns the commands that must follow a write of the names of account a. They supply the
// evidence and the emails. If the owner requests a new address, it receives a verification link.
func (c *Call) editOps(a *directory.Account, e edit) (ops []command.Op, err error) {
	byOwner, changesEmail := c.isOwner(a) && !c.administers(), account.Differ(a.Email, e.email)
	switch {
	case !byOwner || !changesEmail || a.DeliveryEmail != "": // Only a first address needs a credential.
	case len(a.Password.Value) == 0:
		_, err = c.checkRecentSignIn(a)
	case e.password != "":
		_, err = c.checkPassword(a, e.password)
	}
	if err == nil && byOwner && (changesEmail || account.Differ(a.Username, e.username)) {
		err = c.checkOptionalCode(a, e.code)
	}
	if err != nil {
		return nil, err
	}
	ch := c.newChange(a, account.Event{Kind: account.Edit, Profile: account.Profile{Username: e.username, Email: e.email}})
	ch.notice = "an administrator replaced the email address"
	if e.proves {
		if ch.event.Address = e.email; e.email == "" {
			return nil, noAddressToProve()
		}
	}
	if byOwner && changesEmail && auth.IsPlausibleEmail(e.email) {
		ch.verificationMail(ch.subject, e.email)
	}
	if ops, err = ch.prepare(); err != nil {
		ch.refund()
	}
	return ops, err
}

func noAddressToProve() error {
	return bad("cannot mark the email address as verified: the account has no valid email address")
}

// verificationMail adds an email with an address verification link to the outbox. The email omits
// the user's name, because the address may belong to a different person.
func (o *Outbox) verificationMail(p *mailSubject, address string) {
	url := o.linkTo(p, entity.TokenVerifyEmail, "resetpw", address)
	o.send(realmOf(p.App).address, []Recipient{{Address: address}}, map[string]string{"proof_url": url})
}

// adminEditOps is like [Call.editOps] for a PUT request that updates the admin user c.Admin. Names
// that the request omits are empty. It also sets the "confirmed" property in the patch.
func (c *Call) adminEditOps(username, email string, patch directory.Fields) ([]command.Op, error) {
	a, args := c.Admin, wire.Args{Req: c.Req}
	e := edit{
		username: cmp.Or(username, a.Username), email: cmp.Or(email, a.Email), proves: c.administers() && args.Get("proven") == "true",
		password: args.Exact("password"), code: args.Get(mfaCodeParam),
	}
	if args.Err != nil || username == "" && email == "" && !e.proves {
		return nil, args.Err
	}
	if e.proves || account.Differ(a.Email, e.email) {
		patch.Set("confirmed", e.proves)
	}
	// Unchanged names also need the evidence, because they may differ when the patch is applied.
	return c.editOps(a, e)
}

// applyUserEmailChange checks the username and email address in a PUT request for an application
// user, and adds the commands returned by [Call.editOps]. If the caller is an administrator,
// the request can also mark the address as verified. The target t is nil for an update by query,
// which carries neither credentials nor emails.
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
	if !sent {
		email = a.Email
	}
	e := edit{username: cmp.Or(username, a.Username), email: email, proves: verifies, code: c.Req.Query(mfaCodeParam)}
	if !changes && !verifies && (admin || !account.Differ(a.Username, e.username) || e.code == "") {
		return nil
	}
	e.password, _ = doc.Secret("password")
	ops, err := s.callFor(c.Req).editOps(a, e)
	c.AddCommands(ops...)
	return err
}

// supplyDeletionCode verifies the mfa_code parameter of a request with which users delete their own
// account, and adds the evidence to the request's command.
func (s *Accounts) supplyDeletionCode(c *entities.Call) error {
	user, signedIn := c.Req.User()
	code := c.Req.Query(mfaCodeParam)
	if !signedIn || code == "" {
		return nil
	}
	call := s.callFor(c.Req)
	a, err := s.dir.Account(c.Req.Context(), c.Req.App.Number, user.String())
	if err == nil {
		err = call.checkOptionalCode(a, code)
	}
	if err != nil {
		return err
	}
	ops, err := call.newChange(a, account.Event{Kind: account.Delete}).prepare()
	c.AddCommands(ops...)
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

// passwordLinkPage returns the page that a reset or verification link opens, or nil if its token is
// unusable. The page offers to release the address if the link cannot simply take the account.
func (c *Call) passwordLinkPage(a *directory.Account, token, message string) (*wire.Response, error) {
	link, valid, err := c.openPasswordLink(a, token)
	if err != nil {
		return nil, err
	}
	_, holder, err := c.openMailboxLink(token)
	if err != nil || !valid && holder == nil {
		return nil, err
	}
	var state stored.Account
	if valid {
		if state, err = c.stateOf(a); err != nil {
			return nil, err
		}
	}
	needsCode := state.NeedsFactor(link.Address)
	if !valid || !link.canSetPassword {
		if !valid {
			message = cmp.Or(message, pages.InvalidToken)
		}
		return page(c.pages.ProveAddress(c.visit(), pages.ProveAddress{
			Token: token, Stranger: holder != nil, ReleaseOnly: !valid, NeedsCode: needsCode, Message: message,
		})), nil
	}
	return page(c.pages.SetPassword(c.visit(), pages.SetPassword{
		Token: token, Proves: link.Purpose == entity.TokenVerifyEmail, Message: message, NeedsCode: needsCode, OfferKeep: state.Proven,
		Stranger: holder != nil && (needsCode || !state.Activated || state.Disabled || holder.ID != a.ID),
	})), nil
}

// verifyAddress proves the address of a link with the account's password. It returns false if the
// token is unusable.
func (c *Call) verifyAddress(a *directory.Account, token, password, code string) (bool, error) {
	link, ok, err := c.openPasswordLink(a, token)
	if err != nil || !ok {
		return false, err
	}
	if right, err := c.checkPassword(a, password); err != nil || !right {
		return true, cmp.Or(err, bad("%s", pages.IncorrectPassword))
	}
	if err := c.checkOptionalCode(a, code); err != nil {
		return true, err
	}
	return true, c.prove(a, link.Address, command.RevokeToken{Hash: link.hash})
}

// prove commits the proof of an address that has received the request's link.
func (c *Call) prove(a *directory.Account, address string, ops ...command.Op) error {
	ch := c.newChange(a, account.Event{Kind: account.Prove, Evidence: account.Mailbox, Address: address})
	ch.keyed, ch.notice, ch.ops = true, "the email address was replaced", ops
	return ch.commit()
}
