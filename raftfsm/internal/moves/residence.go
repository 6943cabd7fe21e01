package moves

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// resetGap is the number of application indexes that are skipped after a copy has been lost.
const resetGap = 1 << 32

// SetResidence applies a [command.SetResidence]. It runs without a savepoint.
func SetResidence(tx *txn.Tx, op *command.SetResidence) (txn.Result, error) {
	tx.App = op.App
	if op.App < entity.FirstApp || tx.Partition == entity.System || op.Attempt == 0 {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "invalid move of application %d in partition %d", op.App, tx.Partition)
	}
	r, found, err := tables.Residences.Get(tx.Unmetered, op.App)
	if err != nil {
		return txn.Result{}, err
	}
	if r.Attempt == op.Attempt && r.State == op.State {
		return txn.Result{}, nil
	}
	if !found && op.State == entity.ResidenceIncoming {
		// Without a record, the partition has an active copy only if it has data.
		r.State = entity.ResidenceGone
		lower, upper := keys.AppRange(tx.Partition, op.App)
		if err := tx.Unmetered.Scan(lower, upper, func(_, _ []byte) bool { r.State = entity.ResidenceActive; return false }); err != nil {
			return txn.Result{}, err
		}
	}
	if !allows(r, op) {
		return txn.Result{}, command.Reject(fault.Conflict, "the copy of the application in partition %d does not match attempt %d", tx.Partition, op.Attempt)
	}
	if r.State == entity.ResidenceIncoming && op.State == entity.ResidenceActive {
		r.Activated = op.Attempt
		r.Offset = op.Index - tx.Index
	}
	if op.Reset {
		r.Offset += resetGap
	}
	r.State, r.Attempt = op.State, op.Attempt
	if err := Put(tx, r); err != nil {
		return txn.Result{}, err
	}
	if !op.Reset {
		return txn.Result{}, nil
	}
	return txn.Result{}, ResetJournals(tx)
}

// allows reports whether op may change a residence. Only a fence and a new copy start an attempt,
// so a delayed command cannot undo a later step. No command deletes an active copy.
func allows(r entity.Residence, op *command.SetResidence) bool {
	incoming := r.State == entity.ResidenceIncoming
	fenced := r.State == entity.ResidenceFenced
	switch op.State {
	case entity.ResidenceIncoming:
		return op.Attempt > r.Attempt && !r.IsActive()
	case entity.ResidenceFenced:
		return op.Attempt > r.Attempt && (r.IsActive() || fenced)
	case entity.ResidenceActive:
		return op.Attempt == r.Attempt && (fenced || (incoming && op.Sequence != 0 && op.Sequence == r.Sequence))
	case entity.ResidenceGone:
		return op.Attempt == r.Attempt && (incoming || fenced)
	}
	return false
}

// Put replaces the residence of the command's application without any checks. For the states
// incoming and gone, it deletes the partition's copy.
func Put(tx *txn.Tx, r entity.Residence) error {
	// The caches stay empty until the activation, because no other command reads an inactive copy.
	if r.State == entity.ResidenceIncoming || r.State == entity.ResidenceGone {
		tx.ForgetApplication()
		delete(tx.TaskCounts, tx.App)
		for _, span := range storage.MovingSpans(tx.Partition, tx.App) {
			if err := deleteSpan(tx, span); err != nil {
				return err
			}
		}
	}
	r.Index, r.Sequence = tx.Index, 0
	tx.PutResidence(r)
	tx.TouchPrincipals()
	tx.TouchGrants()
	tx.Changed.Tasks = true
	tx.Changed.AddScope(txn.Scope{})
	return nil
}

// ResetJournals empties the change journals of the command's application, so that their readers
// start again from the current state.
func ResetJournals(tx *txn.Tx) error {
	heads := tables.Journals.Of(tx.App)
	collections, err := tables.Keys(tx.Batch, heads)
	for _, c := range collections {
		head, _, err := heads.Get(tx.Unmetered, c)
		if err != nil {
			return err
		}
		head.Floor = tx.AppIndex()
		heads.Put(tx.Unmetered, c, head)
		tables.JournalSizes.In(tx.App).Delete(tx.Unmetered, c)
		tx.Unmetered.DeleteRange(keys.ChangeRange(tx.Partition, tx.App, c))
	}
	return err
}
