package accounts

import (
	"cmp"
	"context"
	"slices"

	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/records"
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
func (ch *change) translate(current *stored.Account) (ops []command.Op, err error) {
	a, kind := ch.subject.Account, ch.event.Kind
	writes, err := ch.translateWrites(current)
	if err != nil {
		return nil, err
	}
	var patch []command.Op
	if current.Profile != ch.next.Profile {
		rules := realmOf(a.App).rules
		rules.Required = nil // A release can remove the address of an admin user.
		patch = []command.Op{command.UpdateEntity{Rules: rules, Target: command.Target{ID: a.ID}, Patch: stored.Patch(current.Profile, ch.next.Profile)}}
	}
	// Only the rejection of the first operation rejects the command.
	switch {
	case kind == account.Edit || kind == account.Delete:
		return append(writes, ch.ops...), nil
	case kind == account.SignUp:
		if create, ok := ch.ops[0].(command.CreateEntities); ok {
			err = ch.c.checkCreateRule(a, create.Items[0].JSON)
		}
		return append(ch.ops, writes...), err
	case patch != nil && a.App != entity.Management && (kind == account.Confirm || kind == account.Approve):
		patch[0] = command.When{Versions: []entity.ETag{a.ETag}, Op: patch[0]}
	case patch == nil || kind != account.Release:
		guard := setSecret(a.App, a.ID, command.Credential{Kind: entity.CredentialPassword})
		if ch.event.Revision != (account.Revision{}) {
			guard.Expect = append([]byte{}, a.Password.Value...)
		}
		ops = []command.Op{guard}
	}
	return slices.Concat(ops, patch, writes, ch.ops), nil
}

// translateWrites returns the commands that store credentials and records, and revoke sessions.
func (ch *change) translateWrites(current *stored.Account) (ops []command.Op, err error) {
	c, a := ch.c, ch.subject.Account
	var w stored.Writes
	err = c.signInRecords().Read(a.App, func(v *storage.View) (err error) {
		if w, err = current.Writes(v, &ch.next, ch.revoked&^(account.Password|account.Passkey)); err != nil {
			return err
		}
		if ch.event.Kind != account.Recover && ch.event.Access != account.Link {
			return nil
		}
		// Claims and new credentials all rewrite the passkey index, so that they conflict.
		password, _, err := tables.Credentials.In(a.App).Of(a.ID).Get(v, entity.CredentialPassword)
		if err != nil || stored.Revision(a.Seq, &password) != current.Revision {
			return cmp.Or(err, errStaleEvidence)
		}
		index, err := passkeyIndexes.Read(v, a.App, a.ID.String())
		if err != nil || ch.event.Kind == account.Remove {
			return err
		}
		if ch.revoked&account.Passkey != 0 {
			index.Value = stored.PasskeyIndex{Revoked: append(index.Value.Revoked, index.Value.Active...)}
		}
		put, err := putOwned(index, a, index.Value)
		w.Records = append(w.Records, put)
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, credential := range w.Credentials {
		if credential.Kind == entity.CredentialPin {
			if credential, err = c.accounts.sealPin(a.ID, ""); err != nil {
				return nil, err
			}
		}
		if len(credential.Value) == 0 {
			return nil, fault.New(fault.NotImplemented, "cannot remove an email address until all nodes are upgraded")
		}
		ops = append(ops, setSecret(a.App, a.ID, credential))
	}
	if len(w.Records) > 0 && ch.event.Kind != account.Edit { // A user's command cannot change records.
		ops = append(ops, records.Change(w.Records...))
	}
	if ch.revoked&account.Sessions != 0 {
		ops = append(ops, revokeAllSessions(a.ID), revokeAll(a.App, a.ID))
	}
	return ops, nil
}

// startSession11 checks the revision after storing a token, so that a change is either seen here or
// revokes the token.
func (s *Accounts) startSession11(ctx context.Context, a *directory.Account, hash [32]byte, ops []command.Op) error {
	if _, err := s.do(ctx, a.App, followedBy(ops[0], ops[1:])); err != nil {
		return err
	}
	current, err := s.dir.FindAccount(latest(ctx), a.App, a.ID.String())
	if err != nil || current != nil && current.Revision() == a.Revision() {
		return err
	}
	_, err = s.do(ctx, a.App, command.RevokeToken{Hash: hash})
	return cmp.Or(err, errStaleEvidence)
}
