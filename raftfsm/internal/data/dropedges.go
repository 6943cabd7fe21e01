package data

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
)

// DropEdges applies a [command.DropEdges].
func DropEdges(tx *Tx, op *command.DropEdges) (txn.Result, error) {
	if op.Limit == 0 || len(op.Ends) > command.MaxMany {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "invalid request to delete connections: limit %d for %d entities", op.Limit, len(op.Ends))
	}
	deleted := make([]entity.End, 0, len(op.Ends))
	for _, end := range op.Ends {
		if err := tx.CheckBudget(); err != nil {
			return txn.Result{}, err
		}
		if exists, err := tx.Finder.Exists(end); err != nil {
			return txn.Result{}, err
		} else if !exists {
			deleted = append(deleted, end)
		}
	}
	return txn.Result{}, tx.Writer.ContinueUnlink(deleted, int(op.Limit))
}
