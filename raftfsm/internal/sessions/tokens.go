package raftfsm

import (
	"bytes"
	"fmt"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

func checkCredentialKind(kind byte) error {
	if kind == 0 || kind > entity.LastCredential {
		return command.Reject(fault.IllegalArgument, "unknown credential kind %d", kind)
	}
	return nil
}

func (m *Machine) putCredential(app entity.AppID, owner entity.ID, kind byte, c *entity.Credential) {
	m.key = keys.AppendCredential(m.key[:0], m.cfg.Partition, app, owner, kind)
	m.value = entity.AppendCredential(m.value[:0], c)
	m.batch.Set(m.key, m.value)
}

// removeAccessData removes the credentials and permissions of a deleted entity.
func (m *Machine) removeAccessData(c *catalog.Collection, owner entity.ID) error {
	for kind := byte(1); kind <= entity.LastCredential; kind++ {
		m.key = keys.AppendCredential(m.key[:0], c.Partition, c.App, owner, kind)
		if _, ok, err := m.get(m.key); err != nil {
			return err
		} else if ok {
			m.batch.Delete(m.key)
		}
	}
	if err := m.removeSessionsAndKeys(c, owner); err != nil {
		return err
	}
	if err := m.removeAuthRecords(c, owner); err != nil {
		return err
	}
	return m.removeGrants(c, owner)
}

func (m *Machine) setCredential(cmd *command.Command, op *command.SetCredential) (result, error) {
	if err := checkCredentialKind(op.Credential.Kind); err != nil {
		return result{}, err
	}
	c, err := m.open(cmd.App, op.Collection, nil)
	if err != nil {
		return result{}, err
	}
	owner, found, err := m.find(c, &command.Target{ID: op.Owner})
	if err != nil {
		return result{}, err
	}
	if !found {
		return result{}, command.Reject(fault.ServiceResourceNotFound, "no such entity in collection %s", op.Collection)
	}
	// Users may always change their own credentials, regardless of the row-level rules for their
	// account.
	if c.Name != users || op.Owner != m.caller.identity.User {
		if err := m.checkUpdate(c, &owner); err != nil {
			return result{}, err
		}
	}
	stored, _, err := storage.ReadCredential(m.batch, cmd.App, op.Owner, op.Credential.Kind)
	if err != nil {
		return result{}, err
	}
	if op.Expect != nil && !bytes.Equal(op.Expect, stored.Value) {
		return result{}, command.Reject(fault.Conflict, "credential was modified concurrently")
	}
	if len(op.Credential.Value) > 0 {
		stored.Changed, stored.Value = cmd.Time, op.Credential.Value
	}
	if op.RevokeTokens {
		stored.RevokedBefore = max(stored.RevokedBefore, cmd.Time)
	}
	m.putCredential(cmd.App, op.Owner, op.Credential.Kind, &stored)
	m.touched = append(m.touched, cmd.App)
	return result{}, nil
}

func (m *Machine) putToken(cmd *command.Command, op *command.PutToken) (result, error) {
	if err := m.checkNotPurged(cmd.App); err != nil {
		return result{}, err
	}
	if first := op.Token.First; first != [32]byte{} {
		t, ok, err := storage.ReadToken(m.batch, cmd.App, first)
		if err != nil {
			return result{}, err
		}
		if !ok {
			return result{}, command.Reject(fault.InvalidGrant, "session has expired or was revoked")
		}
		// The first token of a session must remain valid at least as long as every token that is
		// later obtained by refreshing the session. Extend its lifetime if necessary.
		if t.Expires != 0 && (op.Token.Expires == 0 || op.Token.Expires > t.Expires) {
			t.Expires = op.Token.Expires
			m.writeToken(cmd.App, first, &t)
		}
	}
	m.writeToken(cmd.App, op.Hash, &op.Token)
	return result{}, m.joinEpoch(cmd.App, op.Hash, &op.Token)
}

func (m *Machine) writeToken(app entity.AppID, hash [32]byte, t *entity.Token) {
	m.key = keys.AppendToken(m.key[:0], m.cfg.Partition, app, hash)
	m.value = entity.AppendToken(m.value[:0], t)
	m.batch.Set(m.key, m.value)
}

func (m *Machine) takeCode(cmd *command.Command, op *command.TakeCode) (result, error) {
	code, ok, err := storage.ReadToken(m.batch, cmd.App, op.Code)
	if err != nil || !ok || code.Purpose != entity.TokenCode {
		return result{}, err
	}
	if code.First != [32]byte{} {
		return m.revokeToken(cmd, &command.RevokeToken{Hash: code.First})
	}
	password, _, err := storage.ReadCredential(m.batch, cmd.App, code.Principal, entity.CredentialPassword)
	if err != nil || cmd.Time >= code.Expires || code.Created <= password.RevokedBefore {
		return result{}, err
	}
	token := code
	token.Purpose, token.Created, token.Expires = entity.TokenAccess, max(cmd.Time, code.Created), op.Expires
	m.writeToken(cmd.App, op.Token, &token)
	// If a client reuses this authorization code, the token that was issued for the code must be
	// revoked. Keep the code until that token expires, so that reuse can be detected.
	code.First, code.Expires = op.Token, op.Expires
	m.writeToken(cmd.App, op.Code, &code)
	return result{Outcome: command.Outcome{Created: true}}, m.joinEpoch(cmd.App, op.Token, &token)
}

func (m *Machine) revokeToken(cmd *command.Command, op *command.RevokeToken) (result, error) {
	t, ok, err := storage.ReadToken(m.batch, cmd.App, op.Hash)
	if err != nil || !ok {
		return result{}, err
	}
	m.batch.Delete(keys.AppendToken(nil, m.cfg.Partition, cmd.App, op.Hash))
	// Deleting the session's first token revokes every token that was obtained by refreshing it.
	if t.Purpose == entity.TokenAccess && t.First != [32]byte{} {
		m.batch.Delete(keys.AppendToken(nil, m.cfg.Partition, cmd.App, t.First))
	}
	m.touched = append(m.touched, cmd.App)
	if !t.HasSession() {
		return result{}, nil
	}
	return result{}, m.removeSession(cmd.App, t.Principal, t.SessionStart(op.Hash))
}

func (m *Machine) initCluster(cmd *command.Command, op *command.InitCluster) (result, error) {
	if op.Cluster.ID.IsZero() {
		return result{}, command.Reject(fault.IllegalArgument, "missing cluster ID")
	}
	m.key = keys.AppendCluster(m.key[:0])
	_, ok, err := m.get(m.key)
	if err != nil {
		return result{}, fmt.Errorf("read cluster record: %w", err)
	}
	if ok {
		return result{}, nil
	}
	m.value = entity.AppendCluster(m.value[:0], &op.Cluster)
	m.batch.Set(m.key, m.value)
	m.touched = append(m.touched, cmd.App)
	return result{}, nil
}
