package data

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
)

// Together applies a [command.Together].
func Together(tx *Tx, op *command.Together) (txn.Result, error) {
	if txn.IsIrreversible(op.First) {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "operation of type %T cannot be combined with other operations", op.First)
	}
	if tx.caller.subjectToRules {
		if err := checkFollowUps(tx, op.Then); err != nil {
			return txn.Result{}, err
		}
	}
	res, err := tx.Apply(op.First)
	if err != nil {
		return txn.Result{}, err
	}
	if tx.caller.subjectToRules {
		exemptFromRules(tx, op.First, &res)
	}

	for _, then := range op.Then {
		if err := applyFollowUp(tx, then); err != nil {
			return txn.Result{}, err
		}
		if tx.Meter.Exceeded {
			break
		}
	}
	if tx.Meter.Exceeded {
		return txn.Result{}, txn.ErrOverBudget
	}
	return res, nil
}

// applyFollowUp applies a follow-up. The removal of a task or link succeeds if that is already
// absent, because the proposer cannot rule out a concurrent removal.
func applyFollowUp(tx *Tx, then command.Op) error {
	var absent fault.Code
	switch then := then.(type) {
	case command.CancelTask:
		absent = fault.EntityNotFound
	case command.Disconnect:
		absent = fault.ServiceResourceNotFound
		if then.Verb == entity.VerbDevices { // A device leaves its former user regardless of rules.
			restricted := tx.caller
			tx.caller = caller{}
			defer func() { tx.caller = restricted }()
		}
	}
	_, err := tx.Apply(then)
	if f := command.RejectionCause(err); f != nil && f.Code == absent {
		return nil
	}
	return err
}
