package raftfsm

import (
	"bytes"
	"cmp"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/record"
)

// Commands of released protocols also maintain session records and API keys. They look for those
// through m.batch.Batch, which is not metered, so their cost and effect are unchanged as long as no
// command of protocol 11 has stored one.

// maxRemovedSessions is the maximum number of session records that are deleted at a time for one
// account. Any others are invalid, and are deleted when their tokens expire.
const maxRemovedSessions = 1000

func (m *Machine) dispatchSessions(cmd *command.Command) error {
	switch op := cmd.Op.(type) {
	case command.CreateAPIKey:
		return m.createAPIKey(cmd, &op)
	case command.RevokeAPIKey:
		return m.revokeAPIKey(cmd, &op)
	case command.RevokeSessions:
		if op.Others {
			return m.revokeOtherSessions(cmd, &op)
		}
		return m.revokeSession(cmd, &op)
	case command.RecordUses:
		for i := range op.Uses {
			apply := m.recordKeyUse
			if op.Uses[i].KeyOwner.IsZero() {
				apply = m.recordSessionUse
			}
			if err := apply(cmd, &op.Uses[i]); err != nil {
				return err
			}
		}
	}
	return nil
}

// requireOwner rejects the command unless the application has an entity with the given UUID.
func (m *Machine) requireOwner(app entity.AppID, id entity.ID) error {
	_, found, err := m.get(keys.AppendUUID(nil, m.cfg.Partition, app, id))
	if err == nil && !found {
		err = command.Reject(fault.EntityNotFound, "account, organization or application %s not found", id)
	}
	return err
}

// sessionOf returns the record of a token's session, or a new record if none is stored.
func (m *Machine) sessionOf(app entity.AppID, hash [32]byte, t *entity.Token) (entity.Session, error) {
	first := t.SessionStart(hash)
	s, found, err := storage.ReadSession(m.batch, app, t.Principal, entity.SessionID(first))
	if !found {
		s = entity.Session{First: first, Created: t.Created, LastUsed: t.Created}
	}
	return s, err
}

func (m *Machine) writeSession(app entity.AppID, account entity.ID, s *entity.Session) {
	m.batch.Set(keys.Session(m.cfg.Partition, app, account, entity.SessionID(s.First)), record.Append(nil, s))
}

func (m *Machine) recordSessionUse(cmd *command.Command, use *command.Use) error {
	t, valid, err := storage.ReadSessionToken(m.batch, cmd.App, use.Hash)
	if err != nil || !valid || !t.HasSession() {
		return err
	}
	if _, exists, err := m.get(keys.AppendUUID(nil, m.cfg.Partition, cmd.App, t.Principal)); err != nil || !exists {
		return err
	}
	s, err := m.sessionOf(cmd.App, use.Hash, &t)
	if err != nil {
		return err
	}
	s.LastUsed, s.UserAgent = max(s.LastUsed, cmd.Time), cmp.Or(s.UserAgent, use.UserAgent)
	m.writeSession(cmd.App, t.Principal, &s)
	return nil
}

// joinEpoch makes the first token of a new session valid in its account's [entity.SessionEpoch].
// Every command that starts a session must call it.
func (m *Machine) joinEpoch(app entity.AppID, hash [32]byte, t *entity.Token) error {
	if !t.HasSession() || t.SessionStart(hash) != hash {
		return nil
	}
	epoch, err := storage.ReadSessionEpoch(m.batch.Batch, app, t.Principal)
	if err != nil || epoch == 0 {
		return err
	}
	s, err := m.sessionOf(app, hash, t)
	if err == nil {
		s.Epoch = epoch
		m.writeSession(app, t.Principal, &s)
	}
	return err
}

func (m *Machine) revokeSession(cmd *command.Command, op *command.RevokeSessions) error {
	s, found, err := storage.ReadSession(m.batch, cmd.App, op.Account, op.Session)
	if err != nil {
		return err
	}
	if !found {
		return command.Reject(fault.EntityNotFound, "session %s not found", op.Session)
	}
	_, err = m.revokeToken(cmd, &command.RevokeToken{Hash: s.First})
	return err
}

func (m *Machine) revokeOtherSessions(cmd *command.Command, op *command.RevokeSessions) error {
	if err := m.requireOwner(cmd.App, op.Account); err != nil {
		return err
	}
	epoch, err := storage.ReadSessionEpoch(m.batch, cmd.App, op.Account)
	if err != nil {
		return err
	}
	var kept entity.Session
	keeps := op.Keep != [32]byte{}
	if keeps {
		// If two sessions revoke each other concurrently, the second must not become valid again.
		t, valid, err := storage.ReadSessionToken(m.batch, cmd.App, op.Keep)
		if err != nil {
			return err
		}
		if !valid || !t.HasSession() || t.Principal != op.Account {
			return command.Reject(fault.AuthInvalid, "the current session has been revoked")
		}
		if kept, err = m.sessionOf(cmd.App, op.Keep, &t); err != nil {
			return err
		}
	}
	lower, upper := keys.SessionRange(m.cfg.Partition, cmd.App, op.Account)
	if err := m.removeRange(lower, upper, maxRemovedSessions); err != nil {
		return err
	}
	next := entity.SessionEpoch(epoch + 1)
	m.batch.Set(keys.SessionEpoch(m.cfg.Partition, cmd.App, op.Account), record.Append(nil, &next))
	if keeps {
		kept.Epoch = uint64(next)
		m.writeSession(cmd.App, op.Account, &kept)
	}
	m.touched = append(m.touched, cmd.App)
	return nil
}

// removeSession deletes the record of the session that starts with the given token, if there is
// one.
func (m *Machine) removeSession(app entity.AppID, account entity.ID, first [32]byte) error {
	return m.removeIfStored(keys.Session(m.cfg.Partition, app, account, entity.SessionID(first)))
}

// removeSessionsAndKeys deletes the session records and API keys of a deleted entity.
func (m *Machine) removeSessionsAndKeys(c *catalog.Collection, owner entity.ID) error {
	if c.App == entity.Management {
		if err := m.removeAPIKeys(owner); err != nil {
			return err
		}
	} else if c.Name != users {
		return nil
	}
	if err := m.removeIfStored(keys.SessionEpoch(m.cfg.Partition, c.App, owner)); err != nil {
		return err
	}
	lower, upper := keys.SessionRange(m.cfg.Partition, c.App, owner)
	return m.removeRange(lower, upper, maxRemovedSessions)
}

// removeIfStored deletes a key. It charges nothing if the key does not exist.
func (m *Machine) removeIfStored(key []byte) error {
	_, found, err := m.batch.Batch.Get(nil, key)
	if found {
		m.batch.Delete(key)
	}
	return err
}

// removeRange deletes at most limit keys of a range. It charges nothing if the range is empty.
func (m *Machine) removeRange(lower, upper []byte, limit int) error {
	var found [][]byte
	err := m.batch.Batch.Scan(lower, upper, func(key, _ []byte) bool {
		found = append(found, bytes.Clone(key))
		return len(found) < limit
	})
	for _, key := range found {
		m.batch.Delete(key)
	}
	return err
}
