package accounts

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Outbox collects the commands that send emails about a change, so that they can be committed
// atomically with that change. The commands create the email tasks and store the tokens of the
// links in the emails. An email that cannot be built fails the change, unless it is invalid,
// as with a malformed address. That case is logged and counted in a metric.
type Outbox struct {
	Call *Call
	Now  int64 // timestamp of the command, in Unix milliseconds
	Ops  []command.Op
	Err  error // error that aborts the change: a failed lookup, a random source failure or an exceeded email limit

	charges         []mailCharge // rate limit charges for the emails in Ops
	byAdministrator bool         // whether an administrator causes the emails, possibly through a link
}

// Outbox returns an empty outbox for the call.
func (c *Call) Outbox() *Outbox { return &Outbox{Call: c, Now: c.Now()} }

// Add adds a command to the outbox, to be committed atomically with the rest of its contents.
func (o *Outbox) Add(op command.Op) { o.Ops = append(o.Ops, op) }

// ProposeIn runs op in app atomically with the contents of the outbox. If an email exceeded a rate
// limit, it writes nothing and returns a TooManyRequests error.
func (o *Outbox) ProposeIn(app entity.AppID, op command.Op) (command.Outcome, error) {
	if o.Err != nil {
		o.Refund()
		return command.Outcome{}, o.Err
	}
	propose := o.Call.ProposeIn
	if o.Call.Recovery {
		propose = o.Call.proposeRecovery
	}
	out, err := propose(app, o.Now, op, o.Ops...)
	if out.Fault != nil {
		o.Refund()
	}
	return out, err
}

// recoveryTimeout limits the wait for the command of a recovery email.
const recoveryTimeout = 10 * time.Second

// proposeRecovery proposes the emails that a client has requested without credentials. They count
// toward limits that the recipient depends on, so the client must not be able to keep them from
// being sent. It therefore ignores the request's idempotency key, deadline and cancellation.
func (c *Call) proposeRecovery(app entity.AppID, now int64, op command.Op, then ...command.Op) (command.Outcome, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.Req.Context()), recoveryTimeout)
	defer cancel()
	c.proposedRecovery = true
	return cluster.Run(ctx, c.Cluster, command.Unrestricted(), command.Command{App: app, Time: now, Op: FollowedBy(op, then)})
}

// PadRecovery makes a request that has sent no email take as long as one that has. It loads the
// application's branding and proposes a no-op.
func (c *Call) PadRecovery() error {
	if c.proposedRecovery {
		return nil
	}
	placeholder := Mail{Key: "user-none", To: []Recipient{{}}}
	if err := c.Outbox().brand(&placeholder); err != nil {
		return err
	}
	_, err := c.proposeRecovery(c.AppNumber(), 0, command.RevokeToken{})
	return err
}

// Flush commits the contents of the outbox when there is no other change to commit.
func (o *Outbox) Flush() error {
	if o.Err == nil && len(o.Ops) == 0 {
		return nil
	}
	_, err := o.ProposeIn(o.Call.AppNumber(), command.RevokeToken{}) // A RevokeToken without a hash is a no-op.
	return err
}

// maxRecipients is the maximum number of recipients per email task. Longer lists are split.
const maxRecipients = 100

// Send adds an email to the outbox, unless the email has no recipients. It counts the email against
// the rate limits and sets o.Err if a limit is exceeded.
func (o *Outbox) Send(key string, to []Recipient, variables map[string]string) {
	o.send(key, to, variables, true)
}

// Inform is like [Outbox.Send] for an email that reports progress or goes to approvers. If the
// email exceeds a limit for its recipient or one that other clients share, Inform logs and omits
// it, because those clients could otherwise prevent the change.
func (o *Outbox) Inform(key string, to []Recipient, variables map[string]string) {
	o.send(key, to, variables, false)
}

func (o *Outbox) send(key string, to []Recipient, variables map[string]string, required bool) {
	if len(to) == 0 || o.Err != nil {
		return
	}
	to = slices.Clone(to)
	for i := range to {
		to[i].Address = auth.Mailbox(to[i].Address)
	}
	mail := Mail{Key: key, To: to, Variables: variables}
	if err := o.brand(&mail); err != nil {
		o.Err = err
		return
	}
	if exceeded, wait := o.charge(&mail); exceeded != nil {
		if required || (!exceeded.isShared() && exceeded.scope == scopeClient) {
			o.Err = o.Call.limitError(exceeded, wait)
		} else {
			o.Call.Accounts.Log.Warn("email limit exceeded; skipping notification", "mail", key, "request", o.Call.Req.ID(), "limit", exceeded.scope)
		}
		return
	}
	urgent := o.Call.isUrgent(to[0])
	for len(to) > 0 {
		n := min(len(to), maxRecipients)
		mail.To = to[:n]
		task, err := o.Call.Accounts.mailer.Task(mail)
		to = to[n:]
		if fault.Is(err, fault.IllegalArgument) { // The email can never be sent.
			o.Call.Accounts.Log.Warn("failed to create email task; skipping email", "mail", key, "request", o.Call.Req.ID(), "error", err)
			o.Call.Accounts.mailLimiter.rejected.WithLabelValues(scopeInvalid).Add(float64(n))
			continue
		}
		if err != nil {
			o.Err = fmt.Errorf("accounts: create email %s: %w", key, err)
			return
		}
		// Stagger the due times so that emails are sent in the order in which they were added.
		task.NotBefore = o.Now + int64(len(o.Ops))
		if !urgent {
			task.Priority = entity.Normal
		}
		o.Add(command.PutTask{Task: task})
	}
}

// Link adds a token record to the outbox and returns a URL that ends with the token. Only links
// of applications use an organization's base URL, because its host must not receive the tokens of
// admin users, who can belong to other organizations.
func (o *Outbox) Link(record entity.Token, path string) string {
	text, op, err := o.Call.Accounts.newLink(o.Call.AppNumber(), record, o.Now)
	if err != nil {
		o.Err = err
		return ""
	}
	o.Add(op)
	return o.Call.linkBase() + path + "?token=" + text
}

// MailSubject is the account that an email is about, with the context needed to build its links.
type MailSubject struct {
	*directory.Account

	path     string    // URL path prefix of the account's links
	Workflow entity.ID // organization on whose behalf the email is sent, or zero
}

// MailSubject returns a as the subject of emails sent on behalf of the organization workflow.
func (c *Call) MailSubject(a *directory.Account, workflow entity.ID) *MailSubject {
	path := "/management/users/"
	if app := c.Req.App; app != nil {
		path = "/" + app.OrganizationName + "/" + app.Name + "/users/"
	}
	return &MailSubject{a, path + a.ID.String(), workflow}
}

// Recipient returns the recipient list for an email to the account's owner.
func (p *MailSubject) Recipient() []Recipient { return RecipientsOf([]*directory.Account{p.Account}) }

// RecipientsOf returns a recipient for each account that has a delivery address. It truncates long
// display names.
func RecipientsOf(accounts []*directory.Account) []Recipient {
	list := make([]Recipient, 0, len(accounts))
	for _, a := range accounts {
		if a.DeliveryEmail == "" {
			continue
		}
		list = append(list, Recipient{
			Name: displayName(a), Address: a.DeliveryEmail, user: a, greeted: true, proven: a.Proven, named: casefold.Equal(a.Email, a.DeliveryEmail),
		})
	}
	return list
}

// displayName returns the name with which emails address the owner of an account, or "".
func displayName(a *directory.Account) string {
	if a.Name == a.Email {
		return ""
	}
	return fault.Truncate(a.Name, 200)
}

// OwnerAt returns a recipient without a display name for the owner of an account.
func OwnerAt(a *directory.Account, address string) Recipient {
	return Recipient{Address: address, user: a, greeted: true}
}

// ClaimedBy is like [OwnerAt] for an address that may belong to a different person, who must not
// learn the owner's name.
func ClaimedBy(a *directory.Account, address string) Recipient {
	return Recipient{Address: address, user: a}
}

// Operator returns a recipient list that contains only the given operator address. It returns nil
// if the address is empty.
func Operator(address string) []Recipient {
	if address == "" {
		return nil
	}
	return []Recipient{{Address: address, role: verifiedApprover}}
}

// LinkTo returns a link to the given page, for use in an email to address. The link contains a new
// token for the given purpose, and the token's record is added to the outbox.
func (o *Outbox) LinkTo(p *MailSubject, purpose entity.TokenPurpose, page, address string) string {
	record := entity.Token{Kind: RealmOf(p.App).principal, Principal: p.ID, Purpose: purpose, Workflow: p.Workflow, Address: address}
	if p.App != entity.Management {
		record.Seq = p.Seq
	}
	return o.Link(record, p.path+"/"+page)
}

// ResetMail adds a password reset email to the outbox.
func (o *Outbox) ResetMail(p *MailSubject) {
	variables := map[string]string{"user_uuid": p.ID.String(), "reset_url_base": o.Call.linkBase() + p.path + "/resetpw"}
	if p.App != entity.Management {
		variables["application_id"] = o.Call.Req.App.ID.String()
	}
	url := o.LinkTo(p, entity.TokenResetPassword, "resetpw", p.DeliveryEmail)
	variables["reset_url"] = url
	_, variables["raw_token"], _ = strings.Cut(url, "?token=")
	to := p.Recipient()
	if len(to) == 1 && !to[0].proven && !to[0].named {
		addressee, err := o.Call.Directory.Addressee(o.Call.Req.Context(), p.App, p.DeliveryEmail)
		to[0].addressee, o.Err = addressee != nil && addressee.ID == p.ID, cmp.Or(o.Err, err)
	}
	o.Send(RealmOf(p.App).reset, to, variables)
}

// Confirmation adds an address confirmation email to the outbox. It adds nothing while an address
// change is pending, because the email would go to the previous address and so could not confirm
// the new one.
func (o *Outbox) Confirmation(p *MailSubject) {
	if !casefold.Equal(strings.TrimSpace(p.Email), p.DeliveryEmail) {
		return
	}
	variables := map[string]string{"confirm_email": p.DeliveryEmail, "confirmation_url": o.LinkTo(p, entity.TokenConfirm, "_confirm", p.DeliveryEmail)}
	if p.App == entity.Management {
		variables["reset_url"] = o.LinkTo(p, entity.TokenResetPassword, "resetpw", p.DeliveryEmail)
	}
	o.Send(RealmOf(p.App).confirmation, p.Recipient(), variables)
}

// approvers returns the recipients who approve an account, and the template variables for emails to
// them. The operator approves admin users, and an organization's members approve the users of its
// applications.
func (o *Outbox) approvers(p *MailSubject) ([]Recipient, map[string]string) {
	about := map[string]string{"user_email": p.Email}
	if p.App == entity.Management {
		if custom := FirstNonBlank(o.Call.setting(p.Workflow, directory.SettingOperator)); custom != "" {
			return []Recipient{{Address: custom, role: approver}}, about
		}
		return Operator(FirstNonBlank(o.Call.Accounts.Config.Registration.AdminApprover())), about
	}
	about["organization_name"] = o.Call.Req.App.OrganizationName
	members, err := o.Call.Directory.Members(o.Call.Req.Context(), o.Call.Req.App.Organization)
	if err != nil {
		o.Err = err
	}
	var list []Recipient
	for i, m := range members {
		for _, to := range RecipientsOf(members[i : i+1]) {
			to.role = approver
			if m.Proves(to.Address) {
				to.role = verifiedApprover
			}
			list = append(list, to)
		}
	}
	return list, about
}

// approval adds an email to the outbox that asks the approvers to approve an account.
func (o *Outbox) approval(p *MailSubject) {
	to, about := o.approvers(p)
	if len(to) > 0 {
		about["activation_url"] = o.LinkTo(p, entity.TokenActivate, "_activate", "")
		o.Inform(RealmOf(p.App).approval, to, about)
	}
}

// Activated adds emails to the outbox that notify the user and the approvers that an account was
// activated, if the sign-up rules require them.
func (o *Outbox) Activated(p *MailSubject, t SignUpRules) {
	if t.notifyUser {
		o.Inform(RealmOf(p.App).activated, p.Recipient(), nil)
	}
	if t.NotifyApprovers {
		to, about := o.approvers(p)
		o.Inform(RealmOf(p.App).activatedNotice, to, about)
	}
}

// StartActivation adds an account's confirmation or approval email to the outbox. If the account
// needs neither, it adds the activation notices instead. It reports whether the account can be
// activated immediately.
func (o *Outbox) StartActivation(p *MailSubject, t SignUpRules) (active bool) {
	switch {
	case t.Confirm:
		o.Confirmation(p)
	case t.Approve:
		o.approval(p)
	default:
		o.Activated(p, t)
		return true
	}
	return false
}

// TeamInvitationEmail returns the commands that send a team invitation to an address. It returns a
// TooManyRequests error if the email would exceed a rate limit. If the commands are not applied,
// the caller must call undo, so that the email does not count toward the limits.
func (s *Accounts) TeamInvitationEmail(req *wire.Request, address, team, link string) (ops []command.Op, undo func(), err error) {
	o := s.CallFor(req).Outbox()
	invitee, err := s.Directory.Addressee(req.Context(), req.App.Number, address)
	if err != nil {
		return nil, nil, err
	}
	to := Recipient{Address: address, user: invitee, greeted: invitee != nil && invitee.Proves(address)}
	o.Send("user-team-invitation", []Recipient{to}, map[string]string{"team_name": team, "invitation_url": link})
	return o.Ops, o.Refund, o.Err
}

// EmailKey returns the template key of an email that exists for both kinds of account.
func EmailKey(a *directory.Account, name string) string {
	if a.App == entity.Management {
		return "admin-" + name
	}
	return "user-" + name
}
