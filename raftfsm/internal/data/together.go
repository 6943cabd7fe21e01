package data

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
)

// Together applies a [command.Together].
func Together(tx *Tx, op *command.Together) (txn.Result, error) {
	if txn.IsIrreversible(op.First) {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "operation of type %T cannot be combined with other operations", op.First)
	}
	if tx.By.SubjectToRules {
		if err := checkFollowUps(tx, op.Then); err != nil {
			return txn.Result{}, err
		}
	}
	res, err := tx.Apply(op.First)
	if err != nil {
		return txn.Result{}, err
	}
	if tx.By.SubjectToRules {
		exemptFromRules(tx, op.First, &res)
	}

	for _, then := range op.Then {
		if err := applyFollowUp(tx, then); err != nil {
			return txn.Result{}, err
		}
		if tx.Meter.Exceeded() {
			break
		}
	}
	if tx.Meter.Exceeded() {
		return txn.Result{}, txn.ErrOverBudget
	}
	return res, nil
}

// applyFollowUp applies a follow-up. The removal of a task or link succeeds if that is already
// absent, because the proposer cannot rule out a concurrent removal.
func applyFollowUp(tx *Tx, then command.Op) error {
	apply := func() error {
		_, err := tx.Apply(then)
		return err
	}
	switch then := then.(type) {
	case command.CancelTask:
		return ignoreRejection(apply(), fault.EntityNotFound)
	case command.Disconnect:
		if then.Verb == entity.VerbDevices { // A device leaves its former user regardless of rules.
			return ignoreRejection(tx.rules.AsServer(apply), fault.ServiceResourceNotFound)
		}
		return ignoreRejection(apply(), fault.ServiceResourceNotFound)
	}
	return apply()
}

// ignoreRejection returns nil if err is a rejection with the given code, and otherwise err.
func ignoreRejection(err error, code fault.Code) error {
	if f := command.RejectionCause(err); f != nil && f.Code == code {
		return nil
	}
	return err
}

// exemptFromRules lets the follow-up operations of a [command.Together] use the entities that the
// first operation created or updated, because the caller was already authorized to write them.
func exemptFromRules(tx *Tx, first command.Op, res *txn.Result) {
	if link, ok := first.(command.Connect); ok && !res.Created && len(link.Patch) == 0 {
		// The Connect operation neither created nor updated its target entity. The caller's write
		// access to that entity was therefore never checked, so the entity must not be exempted.
		return
	}
	if when, ok := first.(command.When); ok && when.IsCheckOnly() {
		return
	}
	for i := range res.Entities {
		tx.rules.Exempt(res.Entities[i].ID)
	}
	for i := range res.Steps {
		if did := res.Steps[i].Action; did == command.Created || did == command.Changed {
			tx.rules.Exempt(res.Steps[i].ID)
		}
	}
}

// checkFollowUps rejects a [command.Together] if the caller may not create one of the connections
// in its follow-up operations. It runs before the first operation writes anything.
func checkFollowUps(tx *Tx, then []command.Op) error {
	for _, op := range then {
		link, ok := op.(command.Connect)
		if !ok {
			continue
		}
		if err := checkEndpoint(tx, &link.Source, link.Verb, tx.rules.CheckUpdate); err != nil {
			return err
		}
		if err := checkEndpoint(tx, &link.Target, link.Verb, tx.rules.CheckRead); err != nil {
			return err
		}
	}
	return nil
}

// checkEndpoint checks the caller's access to one end of a connection. It accepts an entity that
// does not exist, because the first operation creates it.
func checkEndpoint(tx *Tx, ref *command.Ref, verb string, checkAccess func(*catalog.Collection, *entity.Entity) error) error {
	end, found, err := tx.Finder.Resolve(ref)
	if err != nil || !found {
		return err
	}
	if err := checkAccess(end.Collection, &end.Entity); err != nil {
		return err
	}
	if verb != entity.VerbGroups {
		return nil
	}
	return tx.rules.CheckNotTeam(end.Collection, end.ID)
}
