package raftfsm

import (
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/record"
)

func (m *Machine) createAPIKey(cmd *command.Command, op *command.CreateAPIKey) error {
	if err := m.requireOwner(cmd.App, op.Owner); err != nil {
		return err
	}
	count := 0
	lower, upper := keys.APIKeyRange(op.Owner)
	if err := m.batch.Scan(lower, upper, func(_, _ []byte) bool { count++; return true }); err != nil {
		return err
	}
	if count >= entity.MaxAPIKeys {
		return command.Reject(fault.Conflict, "too many API keys (maximum %d); revoke an unused or expired key", entity.MaxAPIKeys)
	}
	m.batch.Set(keys.APIKey(op.Owner, op.Key.ID()), record.Append(nil, &op.Key))
	m.touched = append(m.touched, cmd.App)
	return nil
}

func (m *Machine) revokeAPIKey(cmd *command.Command, op *command.RevokeAPIKey) error {
	_, found, err := storage.ReadAPIKey(m.batch, op.Owner, op.ID)
	if err != nil {
		return err
	}
	if !found {
		return command.Reject(fault.EntityNotFound, "API key %s not found", op.ID)
	}
	m.batch.Delete(keys.APIKey(op.Owner, op.ID))
	m.touched = append(m.touched, cmd.App)
	return nil
}

func (m *Machine) recordKeyUse(cmd *command.Command, use *command.Use) error {
	if cmd.App != entity.Management {
		return nil
	}
	id := entity.HashID(use.Hash[:])
	k, found, err := storage.ReadAPIKey(m.batch, use.KeyOwner, id)
	if err == nil && found && k.LastUsed < cmd.Time {
		k.LastUsed = cmd.Time
		m.batch.Set(keys.APIKey(use.KeyOwner, id), record.Append(nil, &k))
	}
	return err
}

// removeAPIKeys deletes the API keys of an organization or application.
func (m *Machine) removeAPIKeys(owner entity.ID) error {
	lower, upper := keys.APIKeyRange(owner)
	return m.removeRange(lower, upper, entity.MaxAPIKeys)
}
