package command

import (
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// ChangeAccount applies an event to an account with [account.Step]. It stores the new state,
// applies the revocations and runs Ops, or is rejected as a whole, even as a follow-up. It returns
// no entities.
//
// Every write of an account's entity is itself an Edit or Delete event. A ChangeAccount of those
// kinds follows such a write, and supplies its evidence and its emails. That evidence is valid for
// as long as [Command.Session] is.
type ChangeAccount struct {
	Rules  Rules // constraints on the accounts
	ID     entity.ID
	Policy account.Policy
	Event  account.Event
	// Emails lists the effects for which Ops has tasks. The command is rejected with Conflict if the
	// event requires another email, because only the proposer can compose one.
	Emails []account.Effect
	// Ops stores credentials, tokens and emails. For a sign-up, the first operation writes the
	// entity. Only the creation of that entity is subject to the caller's row-level rules.
	Ops []Op
}

func (ChangeAccount) kind() Kind { return KindChangeAccount }

func (o ChangeAccount) fields(c *codec) Op {
	p, e := &o.Policy, &o.Event
	o.Rules.fields(c)
	c.Fixed(o.ID[:], e.Revision[:])
	c.Flags(&p.Admins, &p.Confirm, &p.Approve, &p.LegacyApproval, &p.KeepTokens)
	c.Byte((*byte)(&e.Kind))
	c.Byte((*byte)(&e.Evidence))
	c.Byte((*byte)(&e.Access))
	c.Text(&e.Address, &e.Profile.Username, &e.Profile.Email)
	c.Flags(&e.Anonymous, &e.FirstLink, &e.Keep, &e.Profile.Activated, &e.Profile.Confirmed, &e.Profile.Disabled, &e.Profile.Deactivated)
	for i := range record.List(&c.Codec, &o.Emails, 3) {
		c.Byte((*byte)(&o.Emails[i].Revoke))
		c.Byte((*byte)(&o.Emails[i].Send))
		c.Text(&o.Emails[i].To)
	}
	for i := range record.List(&c.Codec, &o.Ops, 2) {
		c.nestedOp(&o.Ops[i], func(k Kind) bool { return k.MayFollow() && k != KindChangeAccount })
	}
	c.Check(len(o.Ops) <= MaxThen)
	return o
}

// NeedsSession reports whether op can change or delete a user, or link a device to one. A user's
// command with such an operation must set [Command.Session].
func NeedsSession(op Op) bool {
	for part := range All(op) {
		var collection string
		switch part := part.(type) {
		case UpdateEntity:
			collection = part.Rules.Collection
		case UpdateEntities:
			collection = part.Rules.Collection
		case DeleteEntity:
			collection = part.Collection
		case DeleteEntities:
			collection = part.Collection
		case AttachBlob:
			collection = part.Change.Rules.Collection
		case Connect, ChangeAccount:
			return true
		}
		if collection == "users" {
			return true
		}
	}
	return false
}
