package activation

import (
	"fmt"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/emailaddress"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// readLink stores the request's token in l, and notes whether the request only opens the form.
//
// Emails link to _activate and _confirm, which act only on POST, because mail scanners open every
// link. Usergrid's routes have no underscore and act on GET. Their clients may send the token in
// either the token or the access_token parameter.
func readLink(c *accounts.Call, l *linkPage) error {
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
func requireSubmission(c *accounts.Call, l *linkPage) (*wire.Response, error) {
	if l.opensForm && !c.WantsPage() && strings.Contains(c.Req.Header("Accept"), "application/json") {
		return nil, accounts.BadRequest("this link only opens a form, and nothing was changed; send POST with the same token, or remove the underscore from the path")
	}
	if l.opensForm {
		return linkForm(c, l, nil), nil
	}
	if c.Req.Method() != "POST" {
		return nil, nil
	}
	args := wire.Args{Req: c.Req}
	message, err := accounts.UserMessage(c.Pages.VerifyForm(c.Visit(), pages.ForLink, args.Get(pages.FormField)))
	if err != nil {
		return nil, err
	}
	if message == nil {
		return nil, nil
	}
	return rejectSubmission(c, l, message)
}

// rejectSubmission returns the form with a message, or an error if the client is not a browser.
func rejectSubmission(c *accounts.Call, l *linkPage, message pages.Message) (*wire.Response, error) {
	if !c.WantsPage() {
		return nil, message.Err()
	}
	return linkForm(c, l, message), nil
}

func linkForm(c *accounts.Call, l *linkPage, message pages.Message) *wire.Response {
	return accounts.Page(c.Pages.LinkForm(c.Visit(), pages.LinkForm{
		Account: l.account,
		Subject: l.subject, Confirm: l.confirm, OfferProof: l.offerProof, Token: l.token, Redirect: c.View(l.view, l.workflow), Message: message,
	}))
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
func linkSucceeded(c *accounts.Call, l *linkPage, awaitsApproval bool) (*wire.Response, error) {
	if !c.WantsPage() {
		resp := wire.Management(l.action)
		if awaitsApproval {
			resp.Field("status", "confirmed_awaiting_activation")
		}
		return resp, nil
	}
	if customURL := c.View(l.view, l.workflow); customURL != "" {
		return wire.Found(customURL), nil
	}
	switch {
	case awaitsApproval:
		return accounts.Page(c.Pages.AwaitingActivation(l.subject)), nil
	case l.confirm:
		return accounts.Page(c.Pages.Confirmed(l.subject)), nil
	}
	return accounts.Page(c.Pages.Activated(l.subject, l.account)), nil
}

// linkFailed returns the response for a link with an invalid or expired token.
func linkFailed(c *accounts.Call, l *linkPage) (*wire.Response, error) {
	switch {
	case !c.WantsPage() && l.confirm:
		return nil, accounts.BadRequest("confirmation token invalid or expired")
	case !c.WantsPage():
		return nil, accounts.BadRequest("activation token invalid or expired")
	case l.confirm:
		return accounts.Page(c.Pages.BadConfirmation(l.subject)), nil
	}
	return accounts.Page(c.Pages.BadActivation(l.subject)), nil
}

// serveActivate handles the link that an approver follows to activate an account.
func serveActivate(c *accounts.Call) (*wire.Response, error) {
	return followLink(c, &linkPage{action: "activate user", view: "users.user.activate"}, entity.TokenActivate)
}

// serveConfirm handles the link that a user follows to confirm an email address.
func serveConfirm(c *accounts.Call) (*wire.Response, error) {
	return followLink(c, &linkPage{action: "confirm user", view: "users.user.confirm", confirm: true}, entity.TokenConfirm)
}

func followLink(c *accounts.Call, l *linkPage, purpose entity.TokenPurpose) (resp *wire.Response, err error) {
	l.subject, l.view = pages.User, accounts.RealmOf(c.AppNumber()).Pages+l.view
	err = records.Retry(func() (err error) {
		resp, err = followLinkOnce(c, l, purpose)
		return err
	})
	return resp, err
}

// followLinkOnce returns a Conflict error if the account is modified concurrently.
func followLinkOnce(c *accounts.Call, l *linkPage, purpose entity.TokenPurpose) (*wire.Response, error) {
	a, err := c.PathAccount()
	if err != nil {
		return nil, err
	}
	if err := readLink(c, l); err != nil {
		return nil, err
	}
	proof, ok, err := c.Accounts.Redeem(c.Req.Context(), a, purpose, l.token)
	if err != nil {
		return nil, err
	}
	l.workflow = proof.Workflow
	if !ok {
		return linkFailed(c, l)
	}
	e := account.Event{Kind: account.Approve, Evidence: account.Administrator}
	if l.confirm {
		e = account.Event{Kind: account.Confirm, Evidence: account.Mailbox, Address: proof.Address}
		e.FirstLink = proof.Seq == 0 && a.ETag.Modified == a.Created
	}
	t, err := c.SignUpRules()
	if err != nil {
		return nil, err
	}
	state, err := c.StateOf(a)
	if err != nil {
		return nil, err
	}
	e.Revision = state.Revision
	if _, _, err := account.Step(state.State, c.Accounts.AccountPolicy(a.App, t), e); err != nil {
		return linkFailed(c, l)
	}
	if l.confirm { // An activation link is read by the approver.
		c.UseLanguageOf(a)
	}
	l.account = a.Username
	if a.Email != "" && a.Email != a.Username {
		l.account += " (" + a.Email + ")"
	}
	l.offerProof = l.confirm && len(a.Password.Value) > 0 && !a.Proves(a.Email)
	if form, err := requireSubmission(c, l); form != nil || err != nil {
		return form, err
	}
	if form, err := proveWithPassword(c, l, a, proof.Address); form != nil || err != nil {
		return form, err
	}
	ch := c.NewChange(a, e)
	ch.Keyed, ch.Subject.Workflow = true, l.workflow
	if err := ch.Commit(); fault.Is(err, fault.ForbiddenOperation) { // The account was just suspended.
		return linkFailed(c, l)
	} else if err != nil {
		return nil, err
	}
	return linkSucceeded(c, l, !ch.Next.Activated)
}

// proveWithPassword verifies an address if its confirmation form was submitted with the account's
// password. It returns a response only if the password is wrong.
func proveWithPassword(c *accounts.Call, l *linkPage, a *directory.Account, address string) (*wire.Response, error) {
	if !l.confirm || c.Req.Method() != "POST" {
		return nil, nil
	}
	args := wire.Args{Req: c.Req}
	password := args.Exact("password")
	if args.Err != nil || password == "" {
		return nil, args.Err
	}
	right, err := c.CheckPassword(a, password)
	if err != nil {
		return nil, err
	}
	if !right {
		return rejectSubmission(c, l, pages.IncorrectPassword)
	}
	return nil, emailaddress.Prove(c, a, address)
}

// setFlags returns the command that sets boolean properties of an account or organization to true.
func setFlags(rules command.Rules, id entity.ID, flags ...string) command.UpdateEntity {
	f := directory.Fields{}
	for _, flag := range flags {
		f.Set(flag, true)
	}
	return command.UpdateEntity{Rules: rules, Target: command.Target{ID: id}, Patch: f.JSON()}
}

// AccountID returns the UUID of a, or the zero ID if a is nil.
func AccountID(a *directory.Account) entity.ID {
	if a == nil {
		return entity.ID{}
	}
	return a.ID
}

// SendUnauthenticatedEmail sends a password reset or activation email by calling the given
// function. Requesting such an email requires no credentials. Nothing is sent if id is zero or a
// rate limit is exceeded. To prevent account enumeration, the response and its timing are the same
// in every case, unless the caller is allowed to learn which accounts exist.
func SendUnauthenticatedEmail(c *accounts.Call, purpose string, id entity.ID, send func() error) error {
	who, known := c.Who, !id.IsZero()
	if known {
		who = id.String() // Key the rate limit by UUID so that the username and email address share one limit.
	}
	// The throttle also counts requests that send nothing, so clients must not share it. The mail
	// limits bound the total for the recipient.
	err := c.Accounts.MailThrottle.Count(c.Req.Context(), c.AppNumber(), fmt.Sprint(fairshare.Site(c.Req.Address()), " ", purpose, " ", who))
	c.Recovery = true
	if err == nil && known {
		if err = send(); err != nil && !c.HidesRejection() {
			return err
		}
	}
	if err != nil && !fault.Is(err, fault.TooManyRequests) {
		return err
	}
	if err != nil && known {
		LogUnsent(c, id, err)
	}
	return c.PadRecovery()
}

// LogUnsent reports an email that a limit has prevented, if the response must not reveal that.
func LogUnsent(c *accounts.Call, id entity.ID, err error) {
	c.Accounts.Log.Warn("account email not sent because of a rate limit", "app", c.AppNumber(), "user", id, "request", c.Req.ID(), "error", err)
}

// serveReactivate resends an account's activation emails. It never activates an application user.
// An admin user cannot be suspended, and is activated if confirmation and approval are no longer
// required. For an admin user whose organization is not yet active, Reactivate resends the
// organization's emails and leaves the account inactive.
func serveReactivate(c *accounts.Call) (*wire.Response, error) {
	a, err := c.PathAccount()
	if err != nil {
		return nil, err
	}
	if err := SendUnauthenticatedEmail(c, "activation", AccountID(a), func() error { return restartActivation(c, a) }); err != nil {
		return nil, err
	}
	return wire.Management("reactivate user"), nil
}

func restartActivation(c *accounts.Call, a *directory.Account) error {
	t, err := c.SignUpRules()
	if err != nil {
		return err
	}
	// If no confirmation or approval is required, an inactive application user has no link to follow.
	noSteps := a.App != entity.Management && !a.Activated && !t.Confirm && !t.Approve
	if a.Superuser() || noSteps {
		return nil
	}
	state, err := c.StateOf(a)
	if err != nil {
		return err
	}
	if state.Suspended(c.Accounts.AccountPolicy(a.App, t)) {
		return nil
	}
	o := c.Outbox()
	p := c.MailSubject(a, entity.ID{})
	// If the application does not require email confirmation, the user gets no confirmation link,
	// whose form can prove the address. Send a verification link instead.
	unverified := a.App != entity.Management && a.Activated && !a.Proven && !t.Confirm
	if auth.IsPlausibleEmail(a.Email) && (unverified || !casefold.Equal(a.Email, a.DeliveryEmail)) {
		emailaddress.VerificationMail(o, p, a.Email)
	}
	if a.App != entity.Management {
		p.Workflow = c.Workflow()
	} else if a.Activated {
		o.Confirmation(p)
		o.Activated(p, t)
		return o.Flush()
	} else if r := &c.Accounts.Config.Registration; r.AdminsOpen() && !r.OrganizationsOpen() {
		list, _, err := c.Directory.Memberships(c.Req.Context(), a.ID, directory.WithoutLists, 100)
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(list, func(m directory.Membership) bool { return !m.Organization.Activated }); i >= 0 {
			// Load the full record, which includes the organization's settings.
			org, err := c.Directory.Organization(c.Req.Context(), list[i].Organization.ID.String())
			if err != nil {
				return err
			}
			return restartOrganizationActivation(c, org)
		}
	}
	if o.StartActivation(p, t) && !a.Activated {
		_, err := o.ProposeIn(a.App, setFlags(accounts.AdminRealm.Rules, a.ID, "activated"))
		return err
	}
	return o.Flush()
}
