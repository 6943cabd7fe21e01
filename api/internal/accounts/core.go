package accounts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// change is an event of an account that is being prepared. It is the only way in which a sign-in
// method changes an account: the method verifies evidence, adds the commands that store its own
// secrets, and calls commit. [account.Step] decides everything else.
type change struct {
	*Outbox
	subject *mailSubject
	event   account.Event
	notice  string // description of the change in a security notice
	keyed   bool   // whether the request's idempotency key applies; sign-ins must ignore it

	// entity returns the command that writes the entity of a sign-up, given the new state.
	entity func(next *account.State) (command.Op, error)

	next    account.State  // set by prepare
	revoked account.Access // set by prepare
	by      command.Caller // set by prepare
}

// newChange starts a change of account a, which must be as it was read before the evidence was
// verified. It adds the evidence that the call has collected to the event. The Seq of an account
// that does not exist yet is zero.
func (c *Call) newChange(a *directory.Account, e account.Event) *change {
	if e.Evidence |= c.evidence; a.Seq != 0 {
		e.Revision = a.Revision()
	}
	if e.Kind == account.Add || e.Kind == account.Remove || e.Kind == account.Edit {
		if c.isOwner(a) {
			e.Evidence |= account.Session
		}
		if c.administers() {
			e.Evidence |= account.Administrator
		}
	}
	o := c.Outbox()
	// A revocation must change the revision, even if the previous one came from a faster clock.
	o.now = max(time.Now().UnixMilli(), a.Password.RevokedBefore+1, a.Created)
	return &change{Outbox: o, subject: c.mailSubject(a, c.workflow()), event: e}
}

// administers reports whether the caller is an administrator of the request's accounts.
func (c *Call) administers() bool {
	if c.Req.App == nil {
		return c.Req.Principal.Kind == auth.Superuser
	}
	return c.Req.Access.Everything()
}

// changeCredential commits an Add or Remove event with the commands that store it.
func (c *Call) changeCredential(a *directory.Account, kind account.Kind, credential account.Access, notice string, ops ...command.Op) error {
	ch := c.newChange(a, account.Event{Kind: kind, Access: credential})
	ch.notice, ch.ops = notice, ops
	err := ch.commit()
	if errors.Is(err, errStaleEvidence) { // Unlike after other conflicts, a retry cannot succeed.
		return fault.New(fault.ReauthRequired, "credentials of the account have changed; sign in again")
	}
	return err
}

// errStaleEvidence is the conflict that a change has before it is proposed.
var errStaleEvidence = fmt.Errorf("check evidence: %w", account.ErrStale)

// stateOf returns the current state of an account.
func (c *Call) stateOf(a *directory.Account) (current stored.Account, err error) {
	if a.Seq == 0 {
		return stored.Account{App: a.App, ID: a.ID}, nil
	}
	err = c.Directory.ReadProfile(c.Req.Context(), a, func(v *storage.View, e *entity.Entity) (err error) {
		current, err = stored.Load(v, a.App, e)
		return err
	})
	return current, err
}

// accountPolicy returns the settings for [account.Step].
func (s *Accounts) accountPolicy(app entity.AppID, t signUpRules) account.Policy {
	return account.Policy{
		Admins: app == entity.Management, Confirm: t.confirm, Approve: t.approve,
		LegacyApproval: s.Config.LegacyApproval, KeepTokens: s.Config.KeepTokens,
	}
}

// prepare returns the commands of the change. It runs [account.Step] in advance in order to compose
// the emails, and the state machine runs it again.
func (ch *change) prepare() ([]command.Op, error) {
	c, a := ch.c, ch.subject.Account
	t, err := c.signUpRules()
	if err != nil {
		return nil, err
	}
	current, err := c.stateOf(a)
	if err != nil {
		return nil, err
	}
	op := command.ChangeAccount{Rules: realmOf(a.App).rules, ID: a.ID, Policy: c.accounts.accountPolicy(a.App, t), Event: ch.event}
	if e := &op.Event; e.Kind == account.Edit { // The event has only the names, and relies on the session.
		names := e.Profile
		e.Profile, e.Revision = current.Profile, current.Revision
		e.Profile.Username, e.Profile.Email = names.Username, names.Email
	}
	next, effects, err := account.Step(current.State, op.Policy, op.Event)
	if errors.Is(err, account.ErrStale) {
		return nil, errStaleEvidence
	} else if err != nil {
		return nil, err
	}
	ch.next, ch.revoked = next, account.Revoked(effects)
	if ch.entity != nil {
		write, err := ch.entity(&next)
		if err != nil {
			return nil, err
		}
		ch.ops = slices.Insert(ch.ops, 0, write)
	}
	if op.Emails = ch.compose(effects, t); ch.err != nil {
		return nil, ch.err
	}
	if op.Ops = ch.ops; c.accounts.protocol() < 12 {
		return ch.translate(&current)
	}
	if ch.event.Kind == account.SignUp { // Rules and hooks see a guest, as they do for POST /users.
		ch.by = command.Caller{SubjectToRules: true}
	}
	return []command.Op{op}, nil
}

// compose adds the emails among the effects to the outbox, and returns their effects.
func (ch *change) compose(effects []account.Effect, t signUpRules) (emails []account.Effect) {
	p := ch.subject
	for _, effect := range effects {
		switch effect.Send {
		case account.SecurityNotice:
			to := Recipient{Address: effect.To, noticeOf: p.ID, proven: p.Proves(effect.To)}
			ch.send(emailKey(p.Account, ch.noticeTemplate()), []Recipient{to}, map[string]string{"change": ch.notice})
		case account.ConfirmationLink:
			ch.confirmation(p)
		case account.ApprovalPending:
			var about map[string]string
			if p.App == entity.Management {
				about = map[string]string{"confirmed_email": p.Email}
			}
			ch.send(realmOf(p.App).confirmed, p.recipient(), about)
		case account.ApprovalLink:
			ch.approval(p)
		case account.ActivationNotice:
			if p.App == entity.Management {
				t.notifyUser = ch.c.wantsNotification()
			}
			ch.activated(ch.c.mailSubject(p.Account, entity.ID{}), t)
		default:
			continue
		}
		emails = append(emails, effect)
	}
	return emails
}

func (ch *change) noticeTemplate() string {
	switch access := ch.event.Access; {
	case access == account.Passkey:
		return "passkey-changed"
	// A node of the previous release may send the email, and lacks the general template.
	case access == account.Factor, access == account.RecoveryCodes, ch.c.accounts.protocol() < 12:
		return "mfa-changed"
	}
	return "sign-in-changed"
}

// commit applies the change, atomically with any changes of other accounts. It returns a Conflict
// error if the evidence is stale.
func (ch *change) commit(others ...*change) (err error) {
	c, a := ch.c, ch.subject.Account
	ctx, all := c.Req.Context(), append([]*change{ch}, others...)
	mayHaveApplied := false
	defer func() {
		for i := 0; i < len(all) && !mayHaveApplied; i++ {
			all[i].refund()
		}
	}()
	var ops []command.Op
	for _, one := range all {
		more, err := one.prepare()
		if err != nil {
			return err
		}
		ops = append(ops, more...)
	}
	// Devices may not fit into one command. Unlink them while a failure leaves the evidence usable,
	// and again once the revoked sessions can add no more.
	if err := ch.revokeDevices(); err != nil {
		return err
	}
	cmd, by := command.Command{App: a.App, Time: ch.now, Op: followedBy(ops[0], ops[1:])}, all[len(all)-1].by
	var out command.Outcome
	if ch.keyed {
		out, err = c.Run(by, cmd)
	} else {
		out, err = cluster.Run(ctx, c.accounts.cluster, by, cmd)
	}
	if mayHaveApplied = out.Fault == nil; err != nil {
		return err
	}
	return ch.revokeDevices()
}

func (ch *change) revokeDevices() error {
	if ch.revoked&account.Devices == 0 {
		return nil
	}
	return ch.c.accounts.unlinkDevices(ch.c.Req.Context(), ch.subject.Account)
}

// newSignUp starts the creation of an application user with the given properties and credentials.
// The event's profile has the names.
func (c *Call) newSignUp(id entity.ID, e account.Event, properties directory.Fields, credentials ...command.Credential) *change {
	e.Kind = account.SignUp
	// The approvers' email identifies a user without an address by the username.
	a := &directory.Account{ID: id, App: c.app(), Email: cmp.Or(e.Profile.Email, e.Profile.Username), DeliveryEmail: e.Profile.Email}
	ch := c.newChange(a, e)
	ch.entity = func(next *account.State) (command.Op, error) {
		item := withProfile(properties, next).Entity()
		item.ID, item.Created, item.Modified, item.Credentials = id, ch.now, ch.now, credentials
		return command.CreateEntities{Rules: users.rules, Items: []command.NewEntity{item}}, nil
	}
	return ch
}

// withProfile adds the names and the status of a new user to properties, and returns them.
func withProfile(properties directory.Fields, s *account.State) directory.Fields {
	properties.Set("username", s.Username)
	properties.Set("activated", s.Activated)
	if s.Email != "" {
		properties.Set("email", s.Email)
		properties.Set("confirmed", s.Confirmed)
	}
	return properties
}

// create commits a sign-up without a password, and returns the account for a sign-in.
func (ch *change) create() (*directory.Account, error) {
	if err := ch.commit(); err != nil {
		return nil, err
	}
	a, err := ch.c.Directory.Account(latest(ch.c.Req.Context()), ch.subject.App, ch.subject.ID.String())
	if err == nil {
		a.Password = entity.Credential{} // Keep the first revision, in case the account is already claimed.
	}
	return a, err
}

// startSession stores a token for account a. It returns a Conflict error if the revision of the
// account has changed since a was read.
func (s *Accounts) startSession(ctx context.Context, a *directory.Account, hash [32]byte, put command.Op) error {
	ops := []command.Op{put, recordSession(ctx, hash)}
	if s.protocol() < 12 {
		return s.startSession11(ctx, a, hash, ops)
	}
	e := account.Event{Kind: account.SignIn, Revision: a.Revision()}
	_, err := s.do(ctx, a.App, command.ChangeAccount{Rules: realmOf(a.App).rules, ID: a.ID, Event: e, Ops: ops})
	return err
}
