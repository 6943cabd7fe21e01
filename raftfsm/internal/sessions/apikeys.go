package sessions

import (
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/record"
)

// CreateAPIKey applies a [command.CreateAPIKey].
func CreateAPIKey(tx *txn.Tx, op *command.CreateAPIKey) (txn.Result, error) {
	if err := tx.RequireEntity(op.Owner); err != nil {
		return txn.Result{}, err
	}
	count := 0
	lower, upper := keys.APIKeyRange(op.Owner)
	if err := tx.Batch.Scan(lower, upper, func(_, _ []byte) bool { count++; return true }); err != nil {
		return txn.Result{}, err
	}
	if count >= entity.MaxAPIKeys {
		return txn.Result{}, command.Reject(fault.Conflict, "too many API keys (maximum %d); revoke an unused or expired key", entity.MaxAPIKeys)
	}
	tx.Batch.Set(keys.APIKey(op.Owner, op.Key.ID()), record.Append(nil, &op.Key))
	tx.TouchPrincipals()
	return txn.Result{}, nil
}

// RevokeAPIKey applies a [command.RevokeAPIKey].
func RevokeAPIKey(tx *txn.Tx, op *command.RevokeAPIKey) (txn.Result, error) {
	_, found, err := storage.ReadAPIKey(tx.Batch, op.Owner, op.ID)
	if err != nil {
		return txn.Result{}, err
	}
	if !found {
		return txn.Result{}, command.Reject(fault.EntityNotFound, "API key %s not found", op.ID)
	}
	tx.Batch.Delete(keys.APIKey(op.Owner, op.ID))
	tx.TouchPrincipals()
	return txn.Result{}, nil
}

func recordKeyUse(tx *txn.Tx, use *command.Use) error {
	if tx.App != entity.Management {
		return nil
	}
	id := entity.HashID(use.Hash[:])
	k, found, err := storage.ReadAPIKey(tx.Batch, use.KeyOwner, id)
	if err == nil && found && k.LastUsed < tx.Time {
		k.LastUsed = tx.Time
		tx.Batch.Set(keys.APIKey(use.KeyOwner, id), record.Append(nil, &k))
	}
	return err
}

// RemoveAPIKeys deletes the API keys of an organization or application.
func RemoveAPIKeys(tx *txn.Tx, owner entity.ID) error {
	lower, upper := keys.APIKeyRange(owner)
	return removeRange(tx, lower, upper, entity.MaxAPIKeys)
}
