package sessions

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// CreateAPIKey applies a [command.CreateAPIKey].
func CreateAPIKey(tx *txn.Tx, op *command.CreateAPIKey) (txn.Result, error) {
	if err := tx.RequireEntity(op.Owner); err != nil {
		return txn.Result{}, err
	}
	count, err := tables.APIKeys.Of(op.Owner).Count(tx.Batch)
	if err != nil {
		return txn.Result{}, err
	}
	if count >= entity.MaxAPIKeys {
		return txn.Result{}, command.Reject(fault.Conflict, "too many API keys (maximum %d); revoke an unused or expired key", entity.MaxAPIKeys)
	}
	tables.APIKeys.Of(op.Owner).Put(tx.Batch, op.Key.ID(), op.Key)
	tx.TouchPrincipals()
	return txn.Result{}, nil
}

// RevokeAPIKey applies a [command.RevokeAPIKey].
func RevokeAPIKey(tx *txn.Tx, op *command.RevokeAPIKey) (txn.Result, error) {
	_, found, err := tables.APIKeys.Of(op.Owner).Get(tx.Batch, op.ID)
	if err != nil {
		return txn.Result{}, err
	}
	if !found {
		return txn.Result{}, command.Reject(fault.EntityNotFound, "API key %s not found", op.ID)
	}
	tables.APIKeys.Of(op.Owner).Delete(tx.Batch, op.ID)
	tx.TouchPrincipals()
	return txn.Result{}, nil
}

func recordKeyUse(tx *txn.Tx, use *command.Use) error {
	if tx.App != entity.Management {
		return nil
	}
	id := entity.HashID(use.Hash[:])
	k, found, err := tables.APIKeys.Of(use.KeyOwner).Get(tx.Batch, id)
	if err != nil {
		return err
	}
	if found && k.LastUsed < tx.Time {
		k.LastUsed = tx.Time
		tables.APIKeys.Of(use.KeyOwner).Put(tx.Batch, id, k)
	}
	return nil
}

// RemoveAPIKeys deletes the API keys of an organization or application.
func RemoveAPIKeys(tx *txn.Tx, owner entity.ID) error {
	lower, upper := tables.APIKeys.Of(owner).Range(entity.System)
	return removeRange(tx, lower, upper, entity.MaxAPIKeys)
}
