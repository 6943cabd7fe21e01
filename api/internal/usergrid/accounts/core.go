package accounts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Change is an event of an account that is being prepared. It is the only way in which a sign-in
// method changes an account: the method verifies evidence, adds the commands that store its own
// secrets, and calls commit. [account.Step] decides everything else.
type Change struct {
	*Outbox
	Subject *MailSubject
	Event   account.Event
	Notice  string // description of the change in a security notice
	Keyed   bool   // whether the request's idempotency key applies; sign-ins must ignore it

	// Entity returns the command that writes the entity of a sign-up, given the new state.
	Entity func(next *account.State) (command.Op, error)

	Next account.State  // set by prepare
	by   command.Caller // set by prepare
}

// NewChange starts a change of account a, which must be as it was read before the evidence was
// verified. It adds the evidence that the call has collected to the event. The Seq of an account
// that does not exist yet is zero.
func (c *Call) NewChange(a *directory.Account, e account.Event) *Change {
	e.Evidence |= c.Evidence
	if a.Seq != 0 {
		e.Revision = a.Revision()
	}
	if e.Kind == account.Add || e.Kind == account.Remove || e.Kind == account.Edit {
		if c.IsOwner(a) {
			e.Evidence |= account.Session
		}
		e.Evidence |= c.AdminEvidence()
	}
	o := c.Outbox()
	// A revocation must change the revision, even if the previous one came from a faster clock.
	o.Now = max(time.Now().UnixMilli(), a.Password.RevokedBefore+1, a.Created)
	return &Change{Outbox: o, Subject: c.MailSubject(a, c.Workflow()), Event: e}
}

// Administers reports whether the caller is an administrator of the request's accounts. The
// superuser administers its own account only with its password, because a token can be stolen.
func (c *Call) Administers() bool {
	if p := c.Req.Principal; c.Req.App == nil {
		return p.Kind == auth.Superuser && (p.Token == "" || !c.IsOwner(c.Admin))
	}
	return c.Req.Access.Everything()
}

// AdminEvidence returns the evidence that the caller has as an administrator, if it is one.
func (c *Call) AdminEvidence() account.Evidence {
	switch {
	case !c.Administers():
		return 0
	case !c.Req.ActionOf.IsZero():
		return account.Administrator | account.Function
	}
	return account.Administrator
}

// ChangeCredential commits an Add or Remove event with the commands that store it.
func (c *Call) ChangeCredential(a *directory.Account, kind account.Kind, credential account.Access, notice string, ops ...command.Op) error {
	ch := c.NewChange(a, account.Event{Kind: kind, Access: credential})
	ch.Notice, ch.Ops = notice, ops
	err := ch.Commit()
	if errors.Is(err, ErrStaleEvidence) { // Unlike after other conflicts, a retry cannot succeed.
		return fault.New(fault.ReauthRequired, "credentials of the account have changed; sign in again")
	}
	return err
}

// ErrStaleEvidence is the conflict that a change has before it is proposed.
var ErrStaleEvidence = fmt.Errorf("check evidence: %w", account.ErrStale)

// StateOf returns the current state of an account.
func (c *Call) StateOf(a *directory.Account) (current stored.Account, err error) {
	if a.Seq == 0 {
		return stored.Account{App: a.App, ID: a.ID}, nil
	}
	err = c.Directory.ReadProfile(c.Req.Context(), a, func(v *storage.View, e *entity.Entity) (err error) {
		current, err = stored.Load(v, a.App, e)
		return err
	})
	return current, err
}

// AccountPolicy returns the settings for [account.Step].
func (s *Accounts) AccountPolicy(app entity.AppID, t SignUpRules) account.Policy {
	return account.Policy{
		Admins: app == entity.Management, Confirm: t.Confirm, Approve: t.Approve,
		LegacyApproval: s.Config.LegacyApproval, KeepTokens: s.Config.KeepTokens,
	}
}

// Prepare returns the commands of the change. It runs [account.Step] in advance in order to compose
// the emails, and the state machine runs it again. If it fails, it refunds the emails.
func (ch *Change) Prepare() (_ []command.Op, err error) {
	defer func() {
		if err != nil {
			ch.Refund()
		}
	}()
	c, a := ch.Call, ch.Subject.Account
	t, err := c.SignUpRules()
	if err != nil {
		return nil, err
	}
	current, err := c.StateOf(a)
	if err != nil {
		return nil, err
	}
	op := command.ChangeAccount{Rules: RealmOf(a.App).Rules, ID: a.ID, Policy: c.Accounts.AccountPolicy(a.App, t), Event: ch.Event}
	if e := &op.Event; e.Kind == account.Edit { // The event has only the names, and relies on the session.
		names := e.Profile
		e.Profile, e.Revision = current.Profile, current.Revision
		e.Profile.Username = names.Username
		e.Profile.Email = names.Email
	}
	next, effects, err := account.Step(current.State, op.Policy, op.Event)
	if errors.Is(err, account.ErrStale) {
		return nil, ErrStaleEvidence
	} else if err != nil {
		return nil, err
	}
	if a.App != entity.Management && next.Username != current.Username {
		if err := c.Accounts.CheckUsername(next.Username); err != nil {
			return nil, err
		}
	}
	ch.Next = next
	if ch.Entity != nil {
		write, err := ch.Entity(&next)
		if err != nil {
			return nil, err
		}
		ch.Ops = slices.Insert(ch.Ops, 0, write)
	}
	op.Emails = ch.Compose(effects, t)
	if ch.Err != nil {
		return nil, ch.Err
	}
	op.Ops = ch.Ops
	if ch.Event.Kind == account.SignUp { // Rules and hooks see a guest, as they do for POST /users.
		ch.by = command.Caller{SubjectToRules: true}
	}
	return []command.Op{op}, nil
}

// Compose adds the emails among the effects to the outbox, and returns their effects.
func (ch *Change) Compose(effects []account.Effect, t SignUpRules) (emails []account.Effect) {
	p := ch.Subject
	ch.byAdministrator = ch.Event.Evidence&account.Administrator != 0
	for _, effect := range effects {
		switch effect.Send {
		case account.SecurityNotice:
			to := Recipient{Address: effect.To, user: p.Account, greeted: true, noticeOf: p.ID, changed: noticeTopic{access: ch.Event.Access}, proven: p.Proves(effect.To)}
			if ch.Event.Access == 0 {
				to.changed = noticeTopic{kind: ch.Event.Kind, byOwner: ch.Call.IsOwner(p.Account)}
			}
			ch.Send(EmailKey(p.Account, ch.noticeTemplate()), []Recipient{to}, map[string]string{"change": ch.Notice})
		case account.ConfirmationLink:
			ch.Confirmation(p)
		case account.ApprovalPending:
			var about map[string]string
			if p.App == entity.Management {
				about = map[string]string{"confirmed_email": p.Email}
			}
			ch.Inform(RealmOf(p.App).confirmed, p.Recipient(), about)
		case account.ApprovalLink:
			ch.approval(p)
		case account.ActivationNotice:
			if p.App == entity.Management {
				t.notifyUser = ch.Call.WantsNotification()
			}
			ch.Activated(ch.Call.MailSubject(p.Account, entity.ID{}), t)
		default:
			continue
		}
		emails = append(emails, effect)
	}
	return emails
}

// NotifyOfRemovedPassword adds the notice that a claim has removed the account's password.
func (ch *Change) NotifyOfRemovedPassword() {
	a := ch.Subject.Account
	to := Recipient{Address: ch.Event.Address, user: a, noticeOf: a.ID, changed: noticeTopic{kind: ch.Event.Kind}, proven: true}
	ch.Inform(EmailKey(a, ch.noticeTemplate()), []Recipient{to}, map[string]string{"change": pages.PasswordRemoved.String()})
}

func (ch *Change) noticeTemplate() string {
	switch ch.Event.Access {
	case account.Passkey:
		return "passkey-changed"
	case account.Factor, account.RecoveryCodes:
		return "mfa-changed"
	}
	return "sign-in-changed"
}

// Commit applies the change, atomically with any changes of other accounts. It returns a Conflict
// error if the evidence is stale.
func (ch *Change) Commit(others ...*Change) (err error) {
	c, a := ch.Call, ch.Subject.Account
	ctx, all := c.Req.Context(), append([]*Change{ch}, others...)
	mayHaveApplied := false
	defer func() {
		for i := 0; i < len(all) && !mayHaveApplied; i++ {
			all[i].Refund()
		}
	}()
	var ops []command.Op
	for _, change := range all {
		more, err := change.Prepare()
		if err != nil {
			return err
		}
		ops = append(ops, more...)
	}
	cmd := command.Command{App: a.App, Time: ch.Now, Op: FollowedBy(ops[0], ops[1:]), HideOrphans: !c.Req.ActionOf.IsZero()}
	by := all[len(all)-1].by
	var out command.Outcome
	if ch.Keyed {
		out, err = c.Run(by, cmd)
	} else {
		out, err = cluster.Run(ctx, c.Accounts.Cluster, by, cmd)
	}
	mayHaveApplied = out.Fault == nil
	return err
}

// NewSignUp starts the creation of an application user with the given properties and credentials.
// The event's profile has the names.
func (c *Call) NewSignUp(id entity.ID, e account.Event, properties directory.Fields, credentials ...command.Credential) *Change {
	e.Kind = account.SignUp
	// The approvers' email identifies a user without an address by the username.
	a := &directory.Account{ID: id, App: c.AppNumber(), Email: cmp.Or(e.Profile.Email, e.Profile.Username), DeliveryEmail: e.Profile.Email}
	ch := c.NewChange(a, e)
	ch.Entity = func(next *account.State) (command.Op, error) {
		item := WithProfile(properties, next).Entity()
		item.ID = id
		item.Created = ch.Now
		item.Modified = ch.Now
		item.Credentials = credentials
		return command.CreateEntities{Rules: UserRealm.Rules, Items: []command.NewEntity{item}}, nil
	}
	return ch
}

// WithProfile adds the names and the status of a new user to properties, and returns them.
func WithProfile(properties directory.Fields, s *account.State) directory.Fields {
	properties.Set("username", s.Username)
	properties.Set("activated", s.Activated)
	if s.Email != "" {
		properties.Set("email", s.Email)
		properties.Set("confirmed", s.Confirmed)
	}
	return properties
}

// Create commits a sign-up without a password, and returns the account for a sign-in. If release is
// not nil, it is applied first, in the same command.
func (ch *Change) Create(release *Change) (*directory.Account, error) {
	all := []*Change{ch}
	if release != nil {
		all = []*Change{release, ch}
	}
	if err := all[0].Commit(all[1:]...); err != nil {
		return nil, err
	}
	a, err := ch.Call.Directory.Account(Latest(ch.Call.Req.Context()), ch.Subject.App, ch.Subject.ID.String())
	if err == nil {
		a.Password = entity.Credential{} // Keep the first revision, in case the account is already claimed.
	}
	return a, err
}

// startSession stores a token for account a. It returns a Conflict error if the revision of the
// account has changed since a was read.
func (s *Accounts) startSession(ctx context.Context, a *directory.Account, hash [32]byte, put command.Op) error {
	ops := []command.Op{put, RecordSession(ctx, hash)}
	e := account.Event{Kind: account.SignIn, Revision: a.Revision()}
	_, err := s.Do(ctx, a.App, command.ChangeAccount{Rules: RealmOf(a.App).Rules, ID: a.ID, Event: e, Ops: ops})
	return err
}
