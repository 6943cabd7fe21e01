package data

import (
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/functions"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/fault"
)

// Together applies an operation and then its follow-up operations. A rejected follow-up writes
// nothing and is skipped. If the operations exceed the budget, however, all of them are reverted,
// because the caller expects the follow-ups to run. The same applies if a follow-up fails in a
// hooked collection or finds the call queue full, or if a change of sign-in records is rejected.
func Together(tx *Tx, op *command.Together) (txn.Result, error) {
	if tx.Protocol >= 10 && txn.IsIrreversible(op.First) {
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

	// Only the email contains an invitation's token.
	_, invites := op.First.(command.InviteToTeam)
	for _, then := range op.Then {
		_, changesRecords := then.(command.ChangeAuthRecords)
		checks := tx.validation.hooks.checks
		_, err := tx.Apply(then)
		f, hooked := command.RejectionCause(err), tx.validation.hooks.checks > checks
		if err != nil && (f == nil || tx.Protocol >= 10 && (invites || hooked || changesRecords || f == functions.ErrQueueFull.Fault)) {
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
