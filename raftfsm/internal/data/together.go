package data

import (
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/functions"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
)

// Together applies an operation and then its follow-up operations. A rejected follow-up is skipped,
// but in the following cases the whole command is rejected instead:
//   - The operations exceed the budget, or a follow-up finds the call queue full.
//   - The follow-up writes to a hooked collection, changes records or follows an invitation.
//   - The follow-up has already written, because it cannot be reverted by itself.
//   - The follow-up changes an account or sends an email.
//   - The follow-up queues a notification that the command does not delete.
//   - The follow-up adds an invalid membership; see [checkGroupLimit].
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

	// Only the email contains an invitation's token.
	_, invites := op.First.(command.InviteToTeam)
	for _, then := range op.Then {
		_, changesRecords := then.(command.ChangeRecords)
		checks, writes := tx.validation.hooks.checks, tx.Batch.Writes()
		_, err := tx.Apply(then)
		f, hooked := command.RejectionCause(err), tx.validation.hooks.checks > checks
		essential := invites || hooked || changesRecords || f == functions.ErrQueueFull.Fault
		if err != nil && (f == nil || essential) {
			return txn.Result{}, err
		}
		if err != nil && (tx.Batch.Writes() > writes || concernsAccount(then) || isInvalidMembership(then, f) || queuesDelivery(op, then)) {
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

func isInvalidMembership(op command.Op, rejection *fault.Error) bool {
	link, connects := op.(command.Connect)
	return connects && link.Verb == entity.VerbGroups && rejection.Code == fault.IllegalArgument
}

// queuesDelivery reports whether a follow-up of op creates the task that sends a notification. The
// task of a deleted notification only removes its receipts, and must not prevent the deletion.
func queuesDelivery(op *command.Together, then command.Op) bool {
	put, isTask := then.(command.PutTask)
	return isTask && put.Task.Kind == entity.TaskPush && !slices.ContainsFunc(op.Then, func(other command.Op) bool {
		_, deletes := other.(command.DeleteEntities)
		return deletes
	})
}

func concernsAccount(op command.Op) bool {
	switch op := op.(type) {
	case command.ChangeAccount:
		return true
	case command.PutTask:
		return op.Task.Kind == entity.TaskEmail
	}
	return false
}
