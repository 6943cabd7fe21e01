package accounts

import (
	"cmp"
	"context"
	"slices"

	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/records"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file translates account events to the commands of protocol 11, for a cluster that is being
// upgraded. Only the proposer runs account.Step then, so races are handled as in release 0.2.

// translate returns the commands of protocol 11 for a prepared change.
func (ch *Change) translate(current *stored.Account) (ops []command.Op, err error) {
	a, kind := ch.Subject.Account, ch.Event.Kind
	writes, err := ch.translateWrites(current)
	if err != nil {
		return nil, err
	}
	var patch []command.Op
	if current.Profile != ch.Next.Profile {
		rules := RealmOf(a.App).Rules
		rules.Required = nil // A release can remove the address of an admin user.
		patch = []command.Op{command.UpdateEntity{Rules: rules, Target: command.Target{ID: a.ID}, Patch: stored.Patch(current.Profile, ch.Next.Profile)}}
	}
	// Only the rejection of the first operation rejects the command.
	switch {
	case kind == account.Edit || kind == account.Delete:
		return append(writes, ch.Ops...), nil
	case kind == account.SignUp:
		if create, ok := ch.Ops[0].(command.CreateEntities); ok {
			err = ch.Call.CheckCreateRule(a, create.Items[0].JSON)
		} else if upgrade, ok := ch.Ops[0].(command.UpdateEntity); ok && !model.HasOnlyAccountState(upgrade.Patch, true) {
			err = fault.New(fault.NotImplemented, "cannot upgrade an anonymous user with a profile until all nodes are upgraded")
		}
		return append(ch.Ops, writes...), err
	case patch != nil && a.App != entity.Management && (kind == account.Confirm || kind == account.Approve):
		patch[0] = command.When{Versions: []entity.ETag{a.ETag}, Op: patch[0]}
	case patch == nil || kind != account.Release:
		guard := SetSecret(a.App, a.ID, command.Credential{Kind: entity.CredentialPassword})
		if ch.Event.Revision != (account.Revision{}) {
			guard.Expect = append([]byte{}, a.Password.Value...)
		}
		ops = []command.Op{guard}
	}
	return slices.Concat(ops, patch, writes, ch.Ops), nil
}

// translateWrites returns the commands that store credentials and records, and revoke sessions.
func (ch *Change) translateWrites(current *stored.Account) (ops []command.Op, err error) {
	c, a := ch.Call, ch.Subject.Account
	var w stored.Writes
	err = c.SignInRecords().Read(a.App, func(v *storage.View) (err error) {
		if w, err = current.Writes(v, &ch.Next, ch.revoked&^(account.Password|account.Passkey)); err != nil {
			return err
		}
		if ch.Event.Kind != account.Recover && ch.Event.Access != account.Link {
			return nil
		}
		// Claims and new credentials all rewrite the passkey index, so that they conflict.
		password, _, err := tables.Credentials.In(a.App).Of(a.ID).Get(v, entity.CredentialPassword)
		if err != nil || stored.Revision(a.Seq, &password) != current.Revision {
			return cmp.Or(err, ErrStaleEvidence)
		}
		index, err := PasskeyIndexes.Read(v, a.App, a.ID.String())
		if err != nil || ch.Event.Kind == account.Remove {
			return err
		}
		if ch.revoked&account.Passkey != 0 {
			index.Value = stored.PasskeyIndex{Revoked: append(index.Value.Revoked, index.Value.Active...)}
		}
		put, err := PutOwned(index, a, index.Value)
		w.Records = append(w.Records, put)
		return err
	})
	if err != nil {
		return nil, err
	}
	if ch.Event.Kind == account.Recover && current.Proven { // Undo a concurrent proof of another address.
		w.Credentials = append(w.Credentials, command.Credential{Kind: entity.CredentialVerifiedEmail, Value: []byte(ch.Next.Address)})
	}
	for _, credential := range w.Credentials {
		if credential.Kind == entity.CredentialPin {
			if credential, err = c.Accounts.SealPin(a.ID, ""); err != nil {
				return nil, err
			}
		}
		if len(credential.Value) == 0 {
			return nil, fault.New(fault.NotImplemented, "cannot remove an email address until all nodes are upgraded")
		}
		ops = append(ops, SetSecret(a.App, a.ID, credential))
	}
	if len(w.Records) > 0 && ch.Event.Kind != account.Edit { // A user's command cannot change records.
		ops = append(ops, records.Change(w.Records...))
	}
	if ch.revoked&account.Sessions != 0 && ch.Event.Kind != account.SignUp { // It would revoke the new links.
		ops = append(ops, RevokeAllSessions(a.ID), RevokeAll(a.App, a.ID))
	}
	return ops, nil
}

// startSession11 checks the revision after storing a token, so that a change is either seen here or
// revokes the token.
func (s *Accounts) startSession11(ctx context.Context, a *directory.Account, hash [32]byte, ops []command.Op) error {
	if _, err := s.Do(ctx, a.App, FollowedBy(ops[0], ops[1:])); err != nil {
		return err
	}
	current, err := s.Directory.FindAccount(Latest(ctx), a.App, a.ID.String())
	if err != nil || current != nil && current.Revision() == a.Revision() {
		return err
	}
	_, err = s.Do(ctx, a.App, command.RevokeToken{Hash: hash})
	return cmp.Or(err, ErrStaleEvidence)
}
