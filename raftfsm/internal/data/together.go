package data

import (
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/functions"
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
		if tx.Protocol < 13 {
			err = applyOrSkipFollowUp(tx, op, then)
		} else {
			err = applyFollowUp(tx, then)
		}
		if err != nil {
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

// applyOrSkipFollowUp applies a follow-up of protocol 12. It ignores a rejection, unless the
// follow-up:
//   - finds the call queue full, or has already written;
//   - writes to a hooked collection, changes records or follows an invitation;
//   - changes an account or sends an email;
//   - queues a notification that the command does not delete; or
//   - adds an invalid membership; see [checkGroupLimit].
func applyOrSkipFollowUp(tx *Tx, op *command.Together, then command.Op) error {
	checks, writes := tx.validation.hooks.checks, tx.Batch.Writes()
	_, err := tx.Apply(then)
	_, invites := op.First.(command.InviteToTeam)
	_, changesRecords := then.(command.ChangeRecords)
	switch f := command.RejectionCause(err); {
	case f == nil, f == functions.ErrQueueFull.Fault, tx.Batch.Writes() > writes,
		tx.validation.hooks.checks > checks, changesRecords, invites,
		concernsAccount(then), queuesDelivery(op, then), isInvalidMembership(then, f):
		return err
	}
	return nil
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
