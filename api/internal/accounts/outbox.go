package accounts

import (
	"fmt"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/email"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

// Outbox collects the commands that send emails about a change, so that they can be committed
// atomically with that change. The commands create the email tasks and store the tokens of the
// links in the emails. An email that cannot be built fails the change, unless it is invalid,
// as with a malformed address. That case is logged.
type Outbox struct {
	c   *Call
	now int64 // timestamp of the command, in Unix milliseconds
	ops []command.Op
	err error // error that aborts the change: a failed lookup, a random source failure or an exceeded email limit

	charges []mailCharge // rate limit charges for the emails in ops
}

// Outbox returns an empty outbox for the call.
func (c *Call) Outbox() *Outbox { return &Outbox{c: c, now: c.Now()} }

// Add adds a command to the outbox, to be committed atomically with the rest of its contents.
func (o *Outbox) Add(op command.Op) { o.ops = append(o.ops, op) }

// ProposeIn runs op in app atomically with the contents of the outbox. If an email exceeded a rate
// limit, it writes nothing and returns a TooManyRequests error.
func (o *Outbox) ProposeIn(app entity.AppID, op command.Op) (command.Outcome, error) {
	if o.err != nil {
		o.refund()
		return command.Outcome{}, o.err
	}
	out, err := o.c.ProposeIn(app, o.now, op, o.ops...)
	if out.Fault != nil {
		o.refund()
	}
	return out, err
}

// flush commits the contents of the outbox when there is no other change to commit.
func (o *Outbox) flush() error {
	if o.err == nil && len(o.ops) == 0 {
		return nil
	}
	_, err := o.ProposeIn(o.c.app(), command.RevokeToken{}) // A RevokeToken without a hash is a no-op.
	return err
}

// maxRecipients is the maximum number of recipients per email task. Longer lists are split.
const maxRecipients = 100

// send adds an email to the outbox, unless the email has no recipients. It counts the email against
// the rate limits and sets o.err if a limit is exceeded. All emails must be added through send.
func (o *Outbox) send(key string, to []Recipient, variables map[string]string) {
	if len(to) == 0 || o.err != nil {
		return
	}
	to = slices.Clone(to)
	for i := range to {
		to[i].Address = auth.Mailbox(to[i].Address)
	}
	branding, err := o.c.emailBranding(email.Key(key))
	if err != nil {
		o.err = err
		return
	}
	if o.err = o.charge(&Mail{Key: key, To: to}); o.err != nil {
		return
	}
	for len(to) > 0 {
		n := min(len(to), maxRecipients)
		task, err := o.c.accounts.mailer.Task(Mail{Key: key, To: to[:n], Variables: variables, Branding: branding})
		to = to[n:]
		if fault.Is(err, fault.IllegalArgument) { // The email can never be sent.
			o.c.accounts.log.Warn("failed to create email task; skipping email", "mail", key, "request", o.c.Req.ID(), "error", err)
			continue
		}
		if err != nil {
			o.err = fmt.Errorf("accounts: create email %s: %w", key, err)
			return
		}
		// Stagger the due times so that emails are sent in the order in which they were added.
		task.NotBefore = o.now + int64(len(o.ops))
		// Emails to admin users of all organizations share one task queue. Give invitations a lower
		// priority so that they do not delay password reset emails.
		if o.c.Req.App == nil && o.c.isAdmin() && !o.c.recovery {
			task.Priority = entity.Normal
		}
		o.Add(command.PutTask{Task: task})
	}
}

// link adds a token record to the outbox and returns a URL that ends with the token.
func (o *Outbox) link(record entity.Token, path string) string {
	text, op, err := o.c.accounts.newLink(o.c.app(), record, o.now)
	if err != nil {
		o.err = err
		return ""
	}
	o.Add(op)
	return o.base(record.Workflow) + path + "?token=" + text
}

// base returns the base URL for email links. An organization's settings can override the server's
// URL.
func (o *Outbox) base(workflow entity.ID) string {
	if custom := o.c.setting(workflow, directory.SettingBaseURL); custom != "" {
		return strings.TrimRight(custom, "/")
	}
	return o.c.Req.BaseURL()
}

// mailSubject is the account that an email is about, with the context needed to build its links.
type mailSubject struct {
	*directory.Account

	path     string    // URL path prefix of the account's links
	workflow entity.ID // organization on whose behalf the email is sent, or zero
}

func (c *Call) mailSubject(a *directory.Account, workflow entity.ID) *mailSubject {
	path := "/management/users/"
	if app := c.Req.App; app != nil {
		path = "/" + app.OrganizationName + "/" + app.Name + "/users/"
	}
	return &mailSubject{a, path + a.ID.String(), workflow}
}

func (p *mailSubject) recipient() []Recipient { return recipientsOf([]*directory.Account{p.Account}) }

// recipientsOf returns a recipient for each account that has a delivery address. It truncates long
// display names.
func recipientsOf(accounts []*directory.Account) []Recipient {
	list := make([]Recipient, 0, len(accounts))
	for _, a := range accounts {
		if a.DeliveryEmail == "" {
			continue
		}
		name := fault.Truncate(a.Name, 200)
		if name == a.Email {
			name = ""
		}
		list = append(list, Recipient{Name: name, Address: a.DeliveryEmail})
	}
	return list
}

// operator returns a recipient list that contains only the given operator address. It returns nil
// if the address is empty.
func operator(address string) []Recipient {
	if address == "" {
		return nil
	}
	return []Recipient{{Address: address, role: verifiedApprover}}
}

// linkTo returns a link to the given page, for use in an email to address. The link contains a new
// token for the given purpose, and the token's record is added to the outbox.
func (o *Outbox) linkTo(p *mailSubject, purpose entity.TokenPurpose, page, address string) string {
	record := entity.Token{Kind: realmOf(p.App).principal, Principal: p.ID, Purpose: purpose, Workflow: p.workflow, Address: address}
	if p.App != entity.Management {
		record.Seq = p.Seq
	}
	return o.link(record, p.path+"/"+page)
}

// resetMail adds a password reset email to the outbox.
func (o *Outbox) resetMail(p *mailSubject) {
	variables := map[string]string{"user_uuid": p.ID.String(), "reset_url_base": o.base(p.workflow) + p.path + "/resetpw"}
	if p.App != entity.Management {
		variables["application_id"] = o.c.Req.App.ID.String()
	}
	url := o.linkTo(p, entity.TokenResetPassword, "resetpw", p.DeliveryEmail)
	variables["reset_url"] = url
	_, variables["raw_token"], _ = strings.Cut(url, "?token=")
	o.send(realmOf(p.App).reset, p.recipient(), variables)
}

// confirmation adds an address confirmation email to the outbox. It adds nothing while an address
// change is pending, because the email would go to the previous address and so could not confirm
// the new one.
func (o *Outbox) confirmation(p *mailSubject) {
	if !keys.SameFold(strings.TrimSpace(p.Email), p.DeliveryEmail) {
		return
	}
	variables := map[string]string{"confirm_email": p.DeliveryEmail, "confirmation_url": o.linkTo(p, entity.TokenConfirm, "_confirm", p.DeliveryEmail)}
	if p.App == entity.Management {
		variables["reset_url"] = o.linkTo(p, entity.TokenResetPassword, "resetpw", p.DeliveryEmail)
	}
	o.send(realmOf(p.App).confirmation, p.recipient(), variables)
}

// approvers returns the recipients who approve an account, and the template variables for emails to
// them. The operator approves admin users, and an organization's members approve the users of its
// applications.
func (o *Outbox) approvers(p *mailSubject) ([]Recipient, map[string]string) {
	about := map[string]string{"user_email": p.Email}
	if p.App == entity.Management {
		if custom := firstNonBlank(o.c.setting(p.workflow, directory.SettingOperator)); custom != "" {
			return []Recipient{{Address: custom, role: approver}}, about
		}
		return operator(firstNonBlank(o.c.accounts.Config.Registration.AdminApprover())), about
	}
	about["organization_name"] = o.c.Req.App.OrganizationName
	members, err := o.c.Directory.Members(o.c.Req.Context(), o.c.Req.App.Organization)
	if err != nil {
		o.err = err
	}
	var list []Recipient
	for i, m := range members {
		for _, to := range recipientsOf(members[i : i+1]) {
			if to.role = approver; m.Proves(to.Address) {
				to.role = verifiedApprover
			}
			list = append(list, to)
		}
	}
	return list, about
}

// approval adds an email to the outbox that asks the approvers to approve an account.
func (o *Outbox) approval(p *mailSubject) {
	to, about := o.approvers(p)
	if len(to) > 0 {
		about["activation_url"] = o.linkTo(p, entity.TokenActivate, "_activate", "")
		o.send(realmOf(p.App).approval, to, about)
	}
}

// activated adds emails to the outbox that notify the user and the approvers that an account was
// activated, if the sign-up rules require them.
func (o *Outbox) activated(p *mailSubject, t signUpRules) {
	if t.notifyUser {
		o.send(realmOf(p.App).activated, p.recipient(), nil)
	}
	if t.notifyApprovers {
		to, about := o.approvers(p)
		o.send(realmOf(p.App).activatedNotice, to, about)
	}
}

// startActivation adds an account's confirmation or approval email to the outbox. If the account
// needs neither, it adds the activation notices instead. It reports whether the account can be
// activated immediately.
func (o *Outbox) startActivation(p *mailSubject, t signUpRules) (active bool) {
	switch {
	case t.confirm:
		o.confirmation(p)
	case t.approve:
		o.approval(p)
	default:
		o.activated(p, t)
		return true
	}
	return false
}

// TeamInvitationEmail returns the commands that send a team invitation to an address. It returns a
// TooManyRequests error if the email would exceed a rate limit. If the commands are not applied,
// the caller must call undo, so that the email does not count toward the limits.
func (s *Accounts) TeamInvitationEmail(req *wire.Request, address, team, link string) (ops []command.Op, undo func(), err error) {
	o := s.callFor(req).Outbox()
	o.send("user-team-invitation", []Recipient{{Address: address}}, map[string]string{"team_name": team, "invitation_url": link})
	return o.ops, o.refund, o.err
}
