package emailaddress

import (
	"cmp"
	"strconv"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// edit describes a write of the names of an account.
type edit struct {
	username, email string // values after the write
	proves          bool   // whether an administrator declares email proven
	explicit        bool   // whether an administrator sends email together with "proven": false
	password, code  string // the owner's optional credentials
}

// newEdit returns the change that must follow a write of the names of account a. It supplies the
// evidence and the emails. If the owner requests a new address, it receives a verification link.
func newEdit(c *accounts.Call, a *directory.Account, e edit) (ch *accounts.Change, err error) {
	byOwner, changesEmail := c.IsOwner(a) && !c.Administers(), account.Differ(a.Email, e.email)
	switch {
	case !byOwner || !changesEmail || a.Proven: // No credential is needed.
	case len(a.Password.Value) == 0:
		_, err = c.CheckRecentSignIn(a)
	case e.password != "":
		_, err = c.CheckPassword(a, e.password)
	}
	if err != nil {
		return nil, err
	}
	if byOwner && (changesEmail || account.Differ(a.Username, e.username)) {
		if err := c.CheckOptionalCode(a, e.code); err != nil {
			return nil, err
		}
	}
	ch = c.NewChange(a, account.Event{Kind: account.Edit, Profile: account.Profile{Username: e.username, Email: e.email}})
	ch.Notice = pages.UsernameChanged.String()
	if c.Administers() {
		ch.Notice = pages.EmailReplacedByAdmin.String()
	}
	if e.explicit || e.proves {
		ch.Event.Evidence |= account.Intent
	}
	if e.proves {
		ch.Event.Address = e.email
		if e.email == "" {
			return nil, NoAddressToProve()
		}
	}
	if byOwner && changesEmail && auth.IsPlausibleEmail(e.email) {
		VerificationMail(ch.Outbox, ch.Subject, e.email)
	}
	return ch, nil
}

// attach adds the commands of a change to those of a data request. The emails of a rejected request
// count toward no limit, so a caller without permission cannot use up the limits of an account.
func attach(c *entities.Call, ch *accounts.Change) error {
	ops, err := ch.Prepare()
	if err == nil {
		c.AddCommands(ops, ch.Refund)
	}
	return err
}

// NoAddressToProve returns the error for an account that has no address to verify.
func NoAddressToProve() error {
	return accounts.BadRequest("cannot mark the email address as verified: the account has no valid email address")
}

// VerificationMail adds an email with an address verification link to the outbox. The email omits
// the user's name, because the address may belong to a different person.
func VerificationMail(o *accounts.Outbox, p *accounts.MailSubject, address string) {
	url := o.LinkTo(p, entity.TokenVerifyEmail, "resetpw", address)
	o.Send(accounts.RealmOf(p.App).Address, []accounts.Recipient{accounts.ClaimedBy(p.Account, address)}, map[string]string{"proof_url": url})
}

// AdminEditOps returns the commands of [newEdit] for a PUT request that updates the admin user
// c.Admin. Names that the request omits are empty. It also sets the "confirmed" property in the
// patch.
func AdminEditOps(c *accounts.Call, username, email string, patch directory.Fields) ([]command.Op, error) {
	a, args := c.Admin, wire.Args{Req: c.Req}
	e := edit{
		username: cmp.Or(username, a.Username), email: cmp.Or(email, a.Email), proves: c.Administers() && args.Get("proven") == "true",
		password: args.Exact("password"), code: args.Get(accounts.MFACodeParam),
		explicit: c.Administers() && email != "" && args.Get("proven") == "false",
	}
	if args.Err != nil {
		return nil, args.Err
	}
	if username == "" && email == "" && !e.proves {
		return nil, nil
	}
	if e.proves {
		if err := c.Accounts.RequireOwnerOf(a, c.Who); err != nil {
			return nil, err
		}
	}
	if e.proves || account.Differ(a.Email, e.email) {
		patch.Set("confirmed", e.proves)
	}
	// Unchanged names also need the evidence, because they may differ when the patch is applied.
	ch, err := newEdit(c, a, e)
	if err != nil {
		return nil, err
	}
	return ch.Prepare()
}

// ApplyUserEmailChange checks the username and email address in a PUT request for an application
// user, and adds the commands of [newEdit]. If the caller is an administrator,
// the request can also mark the address as verified. The target t is nil for an update by query,
// which carries neither credentials nor emails.
func ApplyUserEmailChange(s *accounts.Accounts, c *entities.Call, doc *document.Document, t *command.Target) error {
	admin := c.Req.Access.Everything()
	verifies := admin && string(doc.Value("proven")) == "true"
	explicit, byAction := admin && doc.Value("email") != nil && string(doc.Value("proven")) == "false", !c.Req.ActionOf.IsZero()
	if verifies || explicit {
		doc.Consume("proven")
	}
	doc.Remove("proven")
	code, _ := doc.Text(accounts.MFACodeParam)
	doc.Consume(accounts.MFACodeParam)
	if verifies && t == nil {
		return accounts.BadRequest(`cannot set property "proven" in an update by query; update one user per request`)
	}
	username, _ := doc.Text("username")
	email, _ := doc.Text("email")
	sent := doc.Value("email") != nil // sent is true even if the request sets "email" to null.
	concernsEmail := sent || verifies
	if !concernsEmail && (admin || username == "") {
		return nil
	}
	if sent && byAction && t == nil {
		return accounts.BadRequest(`a function cannot set property "email" in an update by query; update one user per request`)
	}
	a, err := TargetAccount(s, c, t)
	if err != nil {
		return err
	}
	changes := sent && (a == nil || !casefold.Equal(email, a.Email))
	if changes || explicit {
		accounts.AuditUserUpdate(c.Req, "email")
	}
	if verifies {
		accounts.AuditUserUpdate(c.Req, "proven")
	}
	if changes && c.Req.Principal.IsLimitedKey() {
		return LimitedKeyError("change the email address of a user")
	}
	if changes && RequiresValidEmail(c, email) && !auth.IsPlausibleEmail(email) {
		return accounts.InvalidEmail(email)
	}
	// Apply the rate limit for renaming users even if no account was found. In a batch request, the
	// account may exist by the time this operation runs, because an earlier operation can rename
	// another account to the requested name.
	if err := s.MayRename(c.Req, c.Req.App.Number, a, username, email); err != nil {
		return err
	}
	if a == nil {
		return nil
	}
	if changes && admin && !explicit && !verifies {
		if err := rejectStaleCopy(c, doc, t); err != nil {
			return err
		}
	}
	if verifies || (changes && a.Confirmed) {
		// Overwrite "confirmed" even if the request body sets it, because clients often send back
		// the whole entity that they read, including the old value.
		doc.SetAs("confirmed", strconv.AppendBool(nil, verifies))
	}
	if !sent {
		email = a.Email
	}
	e := edit{username: cmp.Or(username, a.Username), email: email, proves: verifies, explicit: explicit, code: cmp.Or(c.Req.Query(accounts.MFACodeParam), code)}
	plainRename := e.code == "" && !a.Proven && !auth.IsPlausibleEmail(e.username)
	editsEmail := changes || verifies || explicit
	needsRenameChecks := !admin && account.Differ(a.Username, e.username) && !plainRename
	// An action always identifies itself, because the address may differ when the write is applied.
	if !editsEmail && !needsRenameChecks && !byAction {
		return nil
	}
	e.password, _ = doc.Secret("password")
	ch, err := newEdit(s.CallFor(c.Req), a, e)
	if err != nil {
		return err
	}
	return attach(c, ch)
}

// rejectStaleCopy returns a Conflict error if doc is a copy of an earlier version of the user,
// whose email property a stolen session may have set.
func rejectStaleCopy(c *entities.Call, doc *document.Document, t *command.Target) error {
	modified, isCopy := doc.Time("modified")
	if !isCopy {
		return nil
	}
	e, found, err := c.Lookup(t)
	if err != nil {
		return err
	}
	if found && e.Modified != modified {
		return fault.New(fault.Conflict, `user was modified after it was read; to replace its email address, read it again or omit "modified"`)
	}
	return nil
}

// PrepareDeletion adds the notice to the command of a request that deletes one user. If users
// delete their own account, it also verifies the mfa_code parameter and adds that evidence.
func PrepareDeletion(s *accounts.Accounts, c *entities.Call) error {
	call := s.CallFor(c.Req)
	code := c.Req.Query(accounts.MFACodeParam)
	if call.Administers() {
		return nil
	}
	t, err := c.Target(c.Segments()[1])
	if err != nil {
		return err
	}
	a, err := TargetAccount(s, c, &t)
	if err != nil {
		return err
	}
	if call.IsOwner(a) {
		if err := call.CheckOptionalCode(a, code); err != nil {
			return err
		}
	}
	if a == nil || (code == "" && !a.Proven) {
		return nil
	}
	ch := call.NewChange(a, account.Event{Kind: account.Delete})
	ch.Notice = pages.AccountDeleted.String()
	return attach(c, ch)
}

// TargetAccount returns the user that a PUT updates. It returns nil if t is nil, or if the user
// does not exist or is hidden from the caller.
func TargetAccount(s *accounts.Accounts, c *entities.Call, t *command.Target) (*directory.Account, error) {
	if t == nil {
		return nil, nil
	}
	e, found, err := c.Lookup(t)
	if err != nil {
		return nil, err
	}
	if !found {
		return nil, nil
	}
	return s.Directory.FindAccount(c.Req.Context(), c.Req.App.Number, e.ID.String())
}

// PasswordLink is a validated email link for resetting a password or for verifying an email
// address. Both kinds of link open the account's password page.
type PasswordLink struct {
	accounts.TokenRecord

	CanSetPassword bool // if false, the link only verifies an address and requires the current password
}

// OpenPasswordLink validates the token of a password reset or address verification link, and
// returns false if the token is unusable. A link can set a new password only if it was created
// after the last password change and was sent to the address that currently receives the account's
// emails. Other verification links can only verify the address, and the user must enter the current
// password.
func OpenPasswordLink(c *accounts.Call, a *directory.Account, text string) (PasswordLink, bool, error) {
	p, ok, err := c.Accounts.Redeem(c.Req.Context(), a, entity.TokenResetPassword, text)
	if err != nil {
		return PasswordLink{}, false, err
	}
	if !ok {
		if p, ok, err = c.Accounts.Redeem(c.Req.Context(), a, entity.TokenVerifyEmail, text); err != nil {
			return PasswordLink{}, false, err
		}
	}
	if !ok || p.Address == "" {
		return PasswordLink{}, false, nil
	}
	isDeliveryAddress := casefold.Equal(p.Address, a.DeliveryEmail)
	o := PasswordLink{p, isDeliveryAddress && !a.Superuser() && p.Created >= a.Password.Changed}
	return o, o.CanSetPassword || (p.Purpose == entity.TokenVerifyEmail && (isDeliveryAddress || casefold.Equal(p.Address, a.Email))), nil
}

// PasswordLinkPage returns the page that a reset or verification link opens, or nil if its token is
// unusable. The page offers to release the address if the link cannot simply take the account.
func PasswordLinkPage(c *accounts.Call, a *directory.Account, token string, message pages.Message) (*wire.Response, error) {
	link, valid, err := OpenPasswordLink(c, a, token)
	if err != nil {
		return nil, err
	}
	mailbox, holder, err := openMailboxLink(c, token, false)
	if err != nil {
		return nil, err
	}
	if !valid && holder == nil {
		return nil, nil
	}
	var state stored.Account
	if valid {
		c.UseLanguageOf(a)
		if state, err = c.StateOf(a); err != nil {
			return nil, err
		}
	}
	profile, err := c.ProfileForm()
	if err != nil {
		return nil, err
	}
	needsCode := state.NeedsFactor(link.Address)
	if !valid || !link.CanSetPassword {
		if !valid && mailbox.Purpose == entity.TokenResetPassword && message == nil {
			message = pages.InvalidToken
		}
		return accounts.Page(c.Pages.ProveAddress(c.Visit(), pages.ProveAddress{
			Token: token, Stranger: holder != nil, ReleaseOnly: !valid, NeedsCode: needsCode, Message: message, Profile: profile,
		})), nil
	}
	return accounts.Page(c.Pages.SetPassword(c.Visit(), pages.SetPassword{
		Token: token, Proves: link.Purpose == entity.TokenVerifyEmail, Message: message, NeedsCode: needsCode, OfferKeep: state.Proven, Profile: profile,
		Stranger: holder != nil && (needsCode || !state.Activated || state.Disabled || holder.ID != a.ID || !account.Same(a.Email, link.Address)),
	})), nil
}

// VerifyAddress proves the address of a link with the account's password. It returns false if the
// token is unusable.
func VerifyAddress(c *accounts.Call, a *directory.Account, token, password, code string) (bool, error) {
	link, ok, err := OpenPasswordLink(c, a, token)
	if err != nil {
		return false, err
	}
	if !ok {
		return false, nil
	}
	right, err := c.CheckPassword(a, password)
	if err != nil {
		return true, err
	}
	if !right {
		return true, pages.IncorrectPassword.Err()
	}
	if err := c.CheckOptionalCode(a, code); err != nil {
		return true, err
	}
	return true, Prove(c, a, link.Address, command.RevokeToken{Hash: link.Hash})
}

// Prove commits the proof of an address that has received the request's link.
func Prove(c *accounts.Call, a *directory.Account, address string, ops ...command.Op) error {
	ch := c.NewChange(a, account.Event{Kind: account.Prove, Evidence: account.Mailbox, Address: address})
	ch.Keyed = true
	ch.Notice = pages.EmailReplaced.String()
	ch.Ops = ops
	return ch.Commit()
}

// LimitedKeyError rejects a change through which the holder of a limited API key could sign in as a
// user, and so gain access that exceeds and outlives the key.
func LimitedKeyError(action string) error {
	return fault.New(fault.ForbiddenOperation, "an API key needs full access to %s", action)
}

// RequiresValidEmail reports whether email must be validated as an email address. As in Usergrid,
// administrators may store any string, so that they can migrate users whose addresses were never
// validated.
func RequiresValidEmail(c *entities.Call, email string) bool {
	return email != "" && !c.Req.Access.Everything()
}
