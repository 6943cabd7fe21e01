// Package sessions applies the commands that store and revoke tokens, sessions and API keys.
package sessions

import (
	"bytes"
	"cmp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// Commands on tokens and accounts also maintain session records and API keys. They look for those
// through Tx.Unmetered, because released protocols fix the price of such commands.

// maxRemovedSessions is the maximum number of session records that are deleted at a time for one
// account. Any others are invalid, and are deleted when their tokens expire.
const maxRemovedSessions = 1000

// Revoke applies a [command.RevokeSessions].
func Revoke(tx *txn.Tx, op *command.RevokeSessions) (txn.Result, error) {
	if op.Others {
		return txn.Result{}, revokeOtherSessions(tx, op)
	}
	return txn.Result{}, revokeSession(tx, op)
}

// RecordUses applies a [command.RecordUses].
func RecordUses(tx *txn.Tx, op *command.RecordUses) (txn.Result, error) {
	for i := range op.Uses {
		apply := recordKeyUse
		if op.Uses[i].KeyOwner.IsZero() {
			apply = recordSessionUse
		}
		if err := apply(tx, &op.Uses[i]); err != nil {
			return txn.Result{}, err
		}
	}
	return txn.Result{}, nil
}

// sessionOf returns the record of a token's session, or a new record if none is stored.
func sessionOf(tx *txn.Tx, hash [32]byte, t *entity.Token) (entity.Session, error) {
	first := t.SessionStart(hash)
	s, found, err := tables.Sessions.In(tx.App).Of(t.Principal).Get(tx.Batch, entity.SessionID(first))
	if !found {
		s = entity.Session{First: first, Created: t.Created, LastUsed: t.Created}
	}
	return s, err
}

func writeSession(tx *txn.Tx, account entity.ID, s *entity.Session) {
	tables.Sessions.In(tx.App).Of(account).Put(tx.Batch, entity.SessionID(s.First), *s)
}

func recordSessionUse(tx *txn.Tx, use *command.Use) error {
	t, valid, err := storage.ReadSessionToken(tx.Batch, tx.App, use.Hash)
	if err != nil {
		return err
	}
	if !valid || !t.HasSession() {
		return nil
	}
	if _, exists, err := tx.Get(keys.AppendUUID(nil, tx.Partition, tx.App, t.Principal)); err != nil || !exists {
		return err
	}
	s, err := sessionOf(tx, use.Hash, &t)
	if err != nil {
		return err
	}
	s.LastUsed, s.UserAgent = max(s.LastUsed, tx.Time), cmp.Or(s.UserAgent, use.UserAgent)
	writeSession(tx, t.Principal, &s)
	return nil
}

// joinEpoch makes the first token of a new session valid in its account's [entity.SessionEpoch].
// Every command that starts a session must call it.
func joinEpoch(tx *txn.Tx, hash [32]byte, t *entity.Token) error {
	if !t.HasSession() || t.SessionStart(hash) != hash {
		return nil
	}
	epoch, _, err := tables.SessionEpochs.In(tx.App).Get(tx.Unmetered, t.Principal)
	if err != nil {
		return err
	}
	if epoch == 0 {
		return nil
	}
	s, err := sessionOf(tx, hash, t)
	if err != nil {
		return err
	}
	s.Epoch = uint64(epoch)
	writeSession(tx, t.Principal, &s)
	return nil
}

func revokeSession(tx *txn.Tx, op *command.RevokeSessions) error {
	s, found, err := tables.Sessions.In(tx.App).Of(op.Account).Get(tx.Batch, op.Session)
	if err != nil {
		return err
	}
	if !found {
		return command.Reject(fault.EntityNotFound, "session %s not found", op.Session)
	}
	_, err = RevokeToken(tx, &command.RevokeToken{Hash: s.First})
	return err
}

func revokeOtherSessions(tx *txn.Tx, op *command.RevokeSessions) error {
	if err := tx.RequireEntity(op.Account); err != nil {
		return err
	}
	epoch, _, err := tables.SessionEpochs.In(tx.App).Get(tx.Batch, op.Account)
	if err != nil {
		return err
	}
	var kept entity.Session
	keeps := op.Keep != [32]byte{}
	if keeps {
		// If two sessions revoke each other concurrently, the second must not become valid again.
		t, valid, err := storage.ReadSessionToken(tx.Batch, tx.App, op.Keep)
		if err != nil {
			return err
		}
		if !valid || !t.HasSession() || t.Principal != op.Account {
			return command.Reject(fault.AuthInvalid, "the current session has been revoked")
		}
		if kept, err = sessionOf(tx, op.Keep, &t); err != nil {
			return err
		}
	}
	lower, upper := tables.Sessions.In(tx.App).Of(op.Account).Range(tx.Partition)
	if err := removeRange(tx, lower, upper, maxRemovedSessions); err != nil {
		return err
	}
	next := epoch + 1
	tables.SessionEpochs.In(tx.App).Put(tx.Batch, op.Account, next)
	if keeps {
		kept.Epoch = uint64(next)
		writeSession(tx, op.Account, &kept)
	}
	tx.TouchPrincipals()
	return endOtherLinks(tx, op.Account, entity.SessionID(kept.First))
}

// removeSession deletes the record of the session that starts with the given token, if there is
// one.
func removeSession(tx *txn.Tx, app entity.AppID, account entity.ID, first [32]byte) error {
	return removeIfStored(tx, tables.Sessions.In(app).Of(account).Key(tx.Partition, entity.SessionID(first)))
}

// RemoveSessionsAndKeys deletes the session records and API keys of a deleted entity.
func RemoveSessionsAndKeys(tx *txn.Tx, c *catalog.Collection, owner entity.ID) error {
	if c.App == entity.Management {
		if err := RemoveAPIKeys(tx, owner); err != nil {
			return err
		}
	} else if c.Name != "users" {
		return nil
	}
	if err := removeExtraTokens(tx, owner); err != nil {
		return err
	}
	if err := removeIfStored(tx, tables.SessionEpochs.In(c.App).Key(tx.Partition, owner)); err != nil {
		return err
	}
	lower, upper := tables.Sessions.In(c.App).Of(owner).Range(tx.Partition)
	return removeRange(tx, lower, upper, maxRemovedSessions)
}

// removeIfStored deletes a key. It charges nothing if the key does not exist.
func removeIfStored(tx *txn.Tx, key []byte) error {
	_, found, err := tx.Unmetered.Get(nil, key)
	if found {
		tx.Batch.Delete(key)
	}
	return err
}

// removeRange deletes at most limit keys of a range. It charges nothing if the range is empty.
func removeRange(tx *txn.Tx, lower, upper []byte, limit int) error {
	var found [][]byte
	err := tx.Unmetered.Scan(lower, upper, func(key, _ []byte) bool {
		found = append(found, bytes.Clone(key))
		return len(found) < limit
	})
	for _, key := range found {
		tx.Batch.Delete(key)
	}
	return err
}
