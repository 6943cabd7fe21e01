package data

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
)

// batchUsage counts the data that the operations of a [command.Batch] have read and written. The
// counts must be the same on every replica. They therefore cannot be taken from the storage write
// batch, whose contents depend on how each replica groups log entries.
type batchUsage struct {
	entries int // number of index entries built for the old and new versions of the changed entities
	bytes   int // size of the entity records written, in bytes
	// size of the entities read, in bytes; an entity counts again each time a rule or condition is
	// evaluated on it
	read     int
	returned int // size of the entities in the result, in bytes
}

// check rejects a batch whose operations together exceed the batch limits.
func (e *batchUsage) check() error {
	switch {
	case e.entries > command.MaxBatchEntries || e.bytes > command.MaxBatchBytes:
		return command.Reject(fault.RequestTooLarge, "batch is too large: its entities must total at most %d index entries and %d bytes", command.MaxBatchEntries, command.MaxBatchBytes)
	case e.read > command.MaxBatchRead:
		return command.Reject(fault.RequestTooLarge, "batch reads more than %d bytes of entities, including reads by conditions and rules", command.MaxBatchRead)
	}
	return nil
}

// Batch applies the operations of a batch in order. If an operation is rejected, the whole batch is
// rejected.
func Batch(tx *Tx, op *command.Batch) (txn.Result, error) {
	if n := len(op.Ops); n == 0 || n > command.MaxBatch {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "batch must contain 1 to %d operations (got %d)", command.MaxBatch, n)
	}
	var res txn.Result
	if op.Returning {
		tx.returned = &res
		defer func() { tx.returned = nil }()
	}
	steps, err := runAll(tx, op.Ops)
	res.Steps, res.Handled = steps, len(steps)
	return res, err
}

// returnEntity adds the entity of one operation to the result of a batch that returns entities.
func returnEntity(tx *Tx, step *command.Step, one *txn.Result) {
	all := tx.returned
	if all == nil || step.Action == command.Connected || step.Action == command.Disconnected {
		return
	}
	e := one.Entities[0]
	if tx.batchUsage.returned += len(e.JSON); tx.batchUsage.returned > command.MaxBatchBytes {
		e.Truncate()
	}
	all.Entities, all.Where, all.Copied = append(all.Entities, e), append(all.Where, one.Where[0]), all.Copied || one.Copied
}

func runAll(tx *Tx, ops []command.Op) ([]command.Step, error) {
	tx.batchUsage = batchUsage{}
	tx.dropQuota = &dropQuota{edges: maxDropped, bytes: maxDroppedBytes}
	// Without speculation, a chain of dependent writes would need one attempt for each write. Most
	// batches have no such chain, so an attempt without validation results avoids the extra work.
	tx.validation.speculate = len(ops) > 1 && len(tx.validation.known) > 0
	defer func() { tx.dropQuota, tx.validation.speculate, tx.validation.speculated = nil, false, nil }()
	steps := make([]command.Step, 0, len(ops))
	// unvalidated is set when an operation writes an entity that has not yet been validated against
	// its schema. The batch will then be reverted, but the remaining operations still run so that
	// all entities that need validation are found.
	var unvalidated error
	for i := range ops {
		tx.caller = callerOf(tx.By) // An earlier operation may have changed the caller's groups.
		err := checkSingleEntity(ops[i])
		var res txn.Result
		if err == nil {
			res, err = tx.Apply(ops[i])
		}
		if unvalidated == nil && len(tx.validation.speculated) > 0 {
			unvalidated = errUnvalidated
		}
		if isUnvalidated(err) {
			unvalidated = err
			continue
		}
		if f := command.RejectionCause(err); f != nil {
			// The operation may have failed only because an earlier one lacks the verdict of a hook.
			// Continue, so that a chain of dependent operations does not need one attempt for each.
			if h := &tx.validation.hooks; len(h.missing) > 0 && !h.full && !txn.IsOverBudget(err) {
				continue
			}
			if unvalidated != nil {
				break
			}
			return nil, command.Rejection{Fault: f, Operation: i + 1}
		}
		if err != nil {
			return nil, err
		}
		steps = append(steps, stepOf(ops[i], &res))
		returnEntity(tx, &steps[len(steps)-1], &res)
		if len(ops) > 1 {
			if err := tx.batchUsage.check(); err != nil {
				return nil, err
			}
		}
	}
	return steps, unvalidated
}

// checkSingleEntity rejects a batch operation unless it affects exactly one entity. An operation on
// several entities could succeed partially, which a batch does not allow.
func checkSingleEntity(op command.Op) error {
	ok := true
	switch op := op.(type) {
	case command.CreateEntities:
		ok = len(op.Items) == 1 && !op.Partial
	case command.Disconnect:
		ok = len(op.Targets) == 1
	case command.Unlist:
		ok = len(op.IDs) == 1
	}
	if !ok {
		return command.Reject(fault.IllegalArgument, "each operation in a batch must affect exactly one entity")
	}
	return nil
}

// stepOf converts the result of one batch operation to a [command.Step].
func stepOf(op command.Op, res *txn.Result) command.Step {
	s := command.Step{Action: command.Changed, Added: res.Sums}
	// The result contains no entity if the operation removed a connection whose target the caller
	// may not read.
	if len(res.Entities) > 0 {
		s.ID, s.ETag = res.Entities[0].ID, res.Entities[0].ETag()
	}
	if when, ok := op.(command.When); ok && when.IsCheckOnly() {
		s.Action = command.Checked
	}
	switch command.Main(op).(type) {
	case command.CreateEntities, command.CreateTeam:
		s.Action = command.Created
	case command.UpdateEntity:
		if res.Created {
			s.Action = command.Created
		}
	case command.DeleteEntity:
		s.Action, s.ETag = command.Deleted, entity.ETag{}
	case command.Connect:
		s.Action, s.ETag = command.Connected, entity.ETag{}
	case command.Disconnect, command.Unlist:
		s.Action, s.ETag = command.Disconnected, entity.ETag{}
	}
	return s
}
