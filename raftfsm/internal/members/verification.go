package members

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/tables"
)

// Checksum applies a [command.Checksum].
func Checksum(tx *txn.Tx, op *command.Checksum) (txn.Result, error) {
	tx.Checksums = append(tx.Checksums, op.ID)
	return txn.Result{}, nil
}

// PutVerification applies a [command.PutVerification].
func PutVerification(tx *txn.Tx, op *command.PutVerification) (txn.Result, error) {
	stored, _, err := tables.Verifications.Get(tx.Batch, op.Record.Partition)
	if err != nil {
		return txn.Result{}, err
	}
	if op.Record.Version != stored.Version+1 {
		return txn.Result{}, command.Reject(fault.Conflict, "partition %d was verified concurrently; try again", op.Record.Partition)
	}
	tables.Verifications.Put(tx.Batch, op.Record.Partition, op.Record)
	return txn.Result{}, nil
}
