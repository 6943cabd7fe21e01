package write

import (
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/constraints"
	"github.com/trellisdb/trellis/storage/entity"
)

// checkAccountUpdate rejects an update of an account's entity unless [account.Step] allows it, and
// keeps the resulting writes in d.
func (w *Writer) checkAccountUpdate(d *Draft) (err error) {
	if !d.policy.SkipAccount {
		d.account, err = w.checkAccountEvent(d.policy, d.collection, d.old, &d.next)
		if err != nil {
			return err
		}
	}
	return w.planSuspension(d)
}

// checkAccountEvent checks the event that a write implies for an account, and returns the resulting
// writes. next is nil for a deletion. The result is nil if the write implies no event.
func (w *Writer) checkAccountEvent(p Policy, c *catalog.Collection, old, next *entity.Entity) (*stored.Writes, error) {
	tx := w.tx
	if !constraints.HoldsAccounts(c) || old.ID == p.signUp.account {
		return nil, nil
	}
	if err := tx.ChargeFind(old.JSON, 2); err != nil {
		return nil, err
	}
	a, err := stored.Load(tx.Batch, c.App, old)
	if err != nil {
		return nil, err
	}
	change := command.ChangeAccount{Event: account.Event{Kind: account.Delete, Revision: a.Revision}}
	if next != nil {
		if err := tx.ChargeFind(next.JSON, 2); err != nil {
			return nil, err
		}
		change.Event.Kind = account.Edit
		change.Event.Profile = stored.ProfileOf(c.App, next.JSON)
		if change.Event.Profile == a.Profile {
			return nil, nil
		}
		holder, _, err := stored.Addressee(tx.Batch, c.App, a.Address)
		if err != nil {
			return nil, err
		}
		a.AddressTaken = !holder.IsZero() && holder != a.ID
	}
	w.addEvidence(&change, &a)
	state, revoked, err := StepAccount(&a, &change)
	if err != nil {
		return nil, err
	}
	writes, err := a.Writes(tx.Batch, &state, revoked)
	return &writes, err
}

// addEvidence adds what the command proves about its caller, and the emails that it sends, to the
// change of account a.
func (w *Writer) addEvidence(change *command.ChangeAccount, a *stored.Account) {
	event := &change.Event
	// Admin users are not subject to rules either, so a change of their address must supply evidence.
	mayBeOwner := a.App == entity.Management && a.ID != entity.SuperuserID && event.Profile.Email != a.Email
	if !w.tx.By.SubjectToRules && !mayBeOwner {
		event.Evidence = account.Administrator
	}
	switch op := w.op.(type) {
	case command.Commit:
		event.Evidence |= account.Function
	case command.Together:
		for _, then := range op.Then {
			supplied, ok := then.(command.ChangeAccount)
			if ok && supplied.ID == a.ID && supplied.Event.Kind == event.Kind {
				event.Evidence = supplied.Event.Evidence
				change.Emails = append(change.Emails, supplied.Emails...)
			}
		}
	}
	if w.tx.By.User == a.ID {
		event.Evidence |= account.Session
	}
}

// StepAccount calls [account.Step], and rejects the command unless op has the required emails. A
// release is exempt from a security notice, because the account's holder could prevent it by
// changing what it requires. So are renames and deletions, which Usergrid clients can request by
// query.
func StepAccount(a *stored.Account, op *command.ChangeAccount) (next account.State, revoked account.Access, err error) {
	next, effects, err := account.Step(a.State, op.Policy, op.Event)
	if err != nil {
		return next, 0, command.RejectWith(err)
	}
	kind := op.Event.Kind
	isRename := kind == account.Edit && next.Address == a.Address
	needsNoNotice := kind == account.Release || kind == account.Delete || isRename
	for _, effect := range effects {
		if effect.Send == 0 || (effect.Send == account.SecurityNotice && needsNoNotice) {
			continue
		}
		if !slices.Contains(op.Emails, effect) {
			return next, 0, command.Reject(fault.Conflict, "this change requires an email to the account; retry with a request for this user only")
		}
	}
	return next, account.Revoked(effects), nil
}
