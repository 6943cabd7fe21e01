package accounts

import (
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/accounts/pages"
	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/records"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

// signUpRules specifies the steps that a new account must complete before it can sign in, and the
// notifications sent on activation.
type signUpRules struct {
	confirm, approve            bool // whether email confirmation and an administrator's approval are required
	notifyUser, notifyApprovers bool // whether to notify the user and the approvers when the account is activated
}

// signUpRules returns the rules for the request's application, or the rules for admin users if the
// request has no application.
func (c *Call) signUpRules() (signUpRules, error) {
	if c.Req.App == nil {
		r := &c.accounts.Config.Registration
		return signUpRules{r.ConfirmAdmins, r.ApproveAdmins, r.NotifyAdmins, r.NotifyOfAdmins}, nil
	}
	return c.accounts.signUpRulesOf(c.Req)
}

// signUpRulesOf returns the rules for users of the request's application.
func (s *Accounts) signUpRulesOf(req *wire.Request) (signUpRules, error) {
	app, err := s.dir.ApplicationByID(req.Context(), req.App.ID)
	if err != nil {
		return signUpRules{}, err
	}
	return signUpRules{app.ConfirmUsers, app.ApproveUsers, true, app.NotifyOfUsers}, nil
}

// readLink stores the request's token in l, and notes whether the request only opens the form.
//
// Emails link to _activate and _confirm, which act only on POST, because mail scanners open every
// link. Usergrid's routes have no underscore and act on GET. Their clients may send the token in
// either the token or the access_token parameter.
func (c *Call) readLink(l *linkPage) error {
	segments := c.Req.Segments()
	l.opensForm = c.Req.Method() == "GET" && strings.HasPrefix(segments[len(segments)-1], "_")
	if c.Req.Method() == "POST" {
		args := wire.Args{Req: c.Req}
		l.token = args.Get("token")
		return args.Err
	}
	l.token = c.Req.Query("token")
	if text := c.Req.Query("access_token"); l.token == "" && auth.IsEmailToken(text) {
		l.token = text
	}
	return nil
}

// requireSubmission returns the form of a valid link if the request opens it or fails the CSRF
// check. It returns nil if the request may act.
func (c *Call) requireSubmission(l *linkPage) (*wire.Response, error) {
	if l.opensForm {
		return c.linkForm(l, ""), nil
	}
	if c.Req.Method() != "POST" {
		return nil, nil
	}
	args := wire.Args{Req: c.Req}
	message, err := userMessage(c.pages.VerifyForm(c.visit(), pages.ForLink, args.Get(pages.FormField)))
	if err != nil || message == "" {
		return nil, err
	}
	return c.rejectSubmission(l, message)
}

// rejectSubmission returns the form with a message, or an error if the client is not a browser.
func (c *Call) rejectSubmission(l *linkPage, message string) (*wire.Response, error) {
	if !c.wantsPage() {
		return nil, bad("%s", message)
	}
	return c.linkForm(l, message), nil
}

func (c *Call) linkForm(l *linkPage, message string) *wire.Response {
	return page(c.pages.LinkForm(c.visit(), pages.LinkForm{
		Account: l.account,
		Subject: l.subject, Confirm: l.confirm, OfferProof: l.offerProof, Token: l.token, Redirect: c.view(l.view, l.workflow), Message: message,
	}))
}

// wantsNotification reports whether to send an email about an activation. The confirm and
// confirm_email parameters override the configured default.
func (c *Call) wantsNotification() bool {
	for _, name := range []string{"confirm", "confirm_email"} {
		if c.Req.HasQuery(name) {
			yes, err := strconv.ParseBool(c.Req.Query(name))
			return err == nil && yes
		}
	}
	return c.accounts.Config.Registration.NotifyAdmins
}

// linkPage describes the response to an activation or confirmation link.
type linkPage struct {
	action   string
	subject  pages.Subject
	view     string // page name, used to look up a custom URL in [Config.Views]
	confirm  bool   // true for a confirmation link, false for an activation link
	workflow entity.ID

	account    string // name of the account, for its approver
	token      string
	opensForm  bool // whether the request must only return the form
	offerProof bool // whether the form asks for the account's password
}

// linkSucceeded returns the response for a valid activation or confirmation link.
func (c *Call) linkSucceeded(l *linkPage, awaitsApproval bool) (*wire.Response, error) {
	if !c.wantsPage() {
		resp := wire.Management(l.action)
		if awaitsApproval {
			resp.Field("status", "confirmed_awaiting_activation")
		}
		return resp, nil
	}
	if customURL := c.view(l.view, l.workflow); customURL != "" {
		return wire.Found(customURL), nil
	}
	switch {
	case awaitsApproval:
		return page(c.pages.AwaitingActivation(l.subject)), nil
	case l.confirm:
		return page(c.pages.Confirmed(l.subject)), nil
	}
	return page(c.pages.Activated(l.subject, l.account)), nil
}

// linkFailed returns the response for a link with an invalid or expired token.
func (c *Call) linkFailed(l *linkPage) (*wire.Response, error) {
	switch {
	case !c.wantsPage() && l.confirm:
		return nil, bad("confirmation token invalid or expired")
	case !c.wantsPage():
		return nil, bad("activation token invalid or expired")
	case l.confirm:
		return page(c.pages.BadConfirmation(l.subject)), nil
	}
	return page(c.pages.BadActivation(l.subject)), nil
}

// serveActivate handles the link that an approver follows to activate an account.
func serveActivate(c *Call) (*wire.Response, error) {
	return c.followLink(&linkPage{action: "activate user", view: "users.user.activate"}, entity.TokenActivate)
}

// serveConfirm handles the link that a user follows to confirm an email address.
func serveConfirm(c *Call) (*wire.Response, error) {
	return c.followLink(&linkPage{action: "confirm user", view: "users.user.confirm", confirm: true}, entity.TokenConfirm)
}

func (c *Call) followLink(l *linkPage, purpose entity.TokenPurpose) (resp *wire.Response, err error) {
	l.subject, l.view = pages.User, realmOf(c.app()).pages+l.view
	err = records.Retry(func() (err error) {
		resp, err = c.followLinkOnce(l, purpose)
		if fault.Is(err, fault.PreconditionFailed) { // Protocol 11 compares the version of the entity.
			return errStaleEvidence
		}
		return err
	})
	return resp, err
}

// followLinkOnce returns a Conflict error if the account is modified concurrently.
func (c *Call) followLinkOnce(l *linkPage, purpose entity.TokenPurpose) (*wire.Response, error) {
	a, err := c.account()
	if err != nil {
		return nil, err
	}
	if err := c.readLink(l); err != nil {
		return nil, err
	}
	proof, ok, err := c.accounts.redeem(c.Req.Context(), a, purpose, l.token)
	if err != nil {
		return nil, err
	}
	if l.workflow = proof.Workflow; !ok {
		return c.linkFailed(l)
	}
	e := account.Event{Kind: account.Approve, Evidence: account.Administrator}
	if l.confirm {
		e = account.Event{Kind: account.Confirm, Evidence: account.Mailbox, Address: proof.Address}
		e.FirstLink = proof.Seq == 0 && a.ETag.Modified == a.Created
	}
	t, err := c.signUpRules()
	if err != nil {
		return nil, err
	}
	state, err := c.stateOf(a)
	if err != nil {
		return nil, err
	}
	e.Revision = state.Revision
	if _, _, err := account.Step(state.State, c.accounts.accountPolicy(a.App, t), e); err != nil {
		return c.linkFailed(l)
	}
	if l.account = a.Username; a.Email != "" && a.Email != a.Username {
		l.account += " (" + a.Email + ")"
	}
	l.offerProof = l.confirm && len(a.Password.Value) > 0 && !a.Proves(a.Email)
	if form, err := c.requireSubmission(l); form != nil || err != nil {
		return form, err
	}
	if form, err := c.proveWithPassword(l, a, proof.Address); form != nil || err != nil {
		return form, err
	}
	ch := c.newChange(a, e)
	ch.keyed, ch.subject.workflow = true, l.workflow
	if err := ch.commit(); fault.Is(err, fault.ForbiddenOperation) { // The account was just suspended.
		return c.linkFailed(l)
	} else if err != nil {
		return nil, err
	}
	return c.linkSucceeded(l, !ch.next.Activated)
}

// proveWithPassword verifies an address if its confirmation form was submitted with the account's
// password. It returns a response only if the password is wrong.
func (c *Call) proveWithPassword(l *linkPage, a *directory.Account, address string) (*wire.Response, error) {
	if !l.confirm || c.Req.Method() != "POST" {
		return nil, nil
	}
	args := wire.Args{Req: c.Req}
	password := args.Exact("password")
	if args.Err != nil || password == "" {
		return nil, args.Err
	}
	right, err := c.checkPassword(a, password)
	if err != nil {
		return nil, err
	}
	if !right {
		return c.rejectSubmission(l, pages.IncorrectPassword)
	}
	return nil, c.prove(a, address)
}

// setFlags returns the command that sets boolean properties of an account or organization to true.
func setFlags(rules command.Rules, id entity.ID, flags ...string) command.UpdateEntity {
	f := directory.Fields{}
	for _, flag := range flags {
		f.Set(flag, true)
	}
	return command.UpdateEntity{Rules: rules, Target: command.Target{ID: id}, Patch: f.JSON()}
}

// accountID returns the UUID of a, or the zero ID if a is nil.
func accountID(a *directory.Account) entity.ID {
	if a == nil {
		return entity.ID{}
	}
	return a.ID
}

// sendUnauthenticatedEmail sends a password reset or activation email by calling the given
// function. Requesting such an email requires no credentials. Nothing is sent if id is zero or a
// rate limit is exceeded. To prevent account enumeration, the response and its timing are the same
// in every case, unless the caller is allowed to learn which accounts exist.
func (c *Call) sendUnauthenticatedEmail(purpose string, id entity.ID, send func() error) error {
	who, known := c.Who, !id.IsZero()
	if known {
		who = id.String() // Key the rate limit by UUID so that the username and email address share one limit.
	}
	// Each purpose has its own limit, so that a throttled owner has already received a usable link.
	err := c.accounts.mailThrottle.Count(c.Req.Context(), c.app(), purpose+" "+who)
	if c.recovery = true; err == nil && known {
		if err = send(); err != nil && !c.hidesRejection() {
			return err
		}
	}
	if err != nil && !fault.Is(err, fault.TooManyRequests) {
		return err
	}
	if err != nil && known {
		c.logUnsent(id, err)
	}
	if !c.Proposed() {
		// Propose a no-op so that the request takes as long as one that sends an email.
		_, err := c.ProposeIn(c.app(), 0, command.RevokeToken{})
		return err
	}
	return nil
}

// logUnsent reports an email that a limit has prevented, if the response must not reveal that.
func (c *Call) logUnsent(id entity.ID, err error) {
	c.accounts.log.Warn("account email not sent because of a rate limit", "app", c.app(), "user", id, "request", c.Req.ID(), "error", err)
}

// serveReactivate resends an account's activation emails. It never activates an application user.
// An admin user cannot be suspended, and is activated if confirmation and approval are no longer
// required. For an admin user whose organization is not yet active, Reactivate resends the
// organization's emails and leaves the account inactive.
func serveReactivate(c *Call) (*wire.Response, error) {
	a, err := c.account()
	if err != nil {
		return nil, err
	}
	if err := c.sendUnauthenticatedEmail("activation", accountID(a), func() error { return c.restartActivation(a) }); err != nil {
		return nil, err
	}
	return wire.Management("reactivate user"), nil
}

func (c *Call) restartActivation(a *directory.Account) error {
	t, err := c.signUpRules()
	// If no confirmation or approval is required, an inactive application user has no link to follow.
	noSteps := a.App != entity.Management && !a.Activated && !t.confirm && !t.approve
	if err != nil || a.Superuser() || noSteps {
		return err
	}
	if state, err := c.stateOf(a); err != nil || state.Suspended(c.accounts.accountPolicy(a.App, t)) {
		return err
	}
	o, p := c.Outbox(), c.mailSubject(a, entity.ID{})
	// If the application does not require email confirmation, the user got no confirmation link at
	// sign-up. Send a verification link now, because the user has no other way to verify the
	// address.
	unverified := a.App != entity.Management && a.Activated && !a.Confirmed && !t.confirm
	if auth.IsPlausibleEmail(a.Email) && (unverified || !keys.SameFold(a.Email, a.DeliveryEmail)) {
		o.verificationMail(p, a.Email)
	}
	if a.App != entity.Management {
		p.workflow = c.workflow()
	} else if a.Activated {
		o.confirmation(p)
		o.activated(p, t)
		return o.flush()
	} else if r := &c.accounts.Config.Registration; r.AdminsOpen() && !r.OrganizationsOpen() {
		list, err := c.Directory.Memberships(c.Req.Context(), a.ID, false, 100)
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(list, func(m directory.Membership) bool { return !m.Organization.Activated }); i >= 0 {
			// Load the full record, which includes the organization's settings.
			org, err := c.Directory.Organization(c.Req.Context(), list[i].Organization.ID.String())
			if err != nil {
				return err
			}
			return c.restartOrganizationActivation(org)
		}
	}
	if o.startActivation(p, t) && !a.Activated {
		_, err := o.ProposeIn(a.App, setFlags(admins.rules, a.ID, "activated"))
		return err
	}
	return o.flush()
}
