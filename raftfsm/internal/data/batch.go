package data

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/verdicts"
	"github.com/trellisdb/trellis/storage/entity"
)

// Batch applies the operations of a batch in order. If an operation is rejected, the whole batch is
// rejected.
func Batch(tx *Tx, op *command.Batch) (txn.Result, error) {
	if n := len(op.Ops); n == 0 || n > command.MaxBatch {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "batch must contain 1 to %d operations (got %d)", command.MaxBatch, n)
	}
	return runBatch(tx, op.Ops, op.Returning)
}

// batchRun is a batch or a commit whose operations are being applied.
type batchRun struct {
	tx        *Tx
	result    txn.Result
	returning bool // whether result includes the entities
	returned  int  // size of those entities, in bytes
}

// runBatch applies operations in order, and returns their steps.
func runBatch(tx *Tx, ops []command.Op, returning bool) (txn.Result, error) {
	b := batchRun{tx: tx, returning: returning}
	b.result.Steps = make([]command.Step, 0, len(ops))
	tx.Volume = txn.Volume{}
	err := tx.Writer.InBatch(len(ops), func() error { return b.applyAll(ops) })
	b.result.Handled = len(b.result.Steps)
	return b.result, err
}

func (b *batchRun) applyAll(ops []command.Op) error {
	// missing is set when an entity lacks a schema result or a hook's verdict. The batch will then be
	// reverted, but the remaining operations still run in order to find all such entities.
	var missing error
	for i, op := range ops {
		res, err := b.apply(op)
		if id, ok := b.missingAddTarget(op, err); ok {
			b.result.Steps = append(b.result.Steps, command.Step{Action: command.Skipped, ID: id})
			continue
		}
		if missing == nil && b.tx.verdicts.HasSpeculated() {
			missing = verdicts.ErrUnvalidated
		}
		rejection := command.RejectionCause(err)
		switch {
		case verdicts.IsMissing(err):
			missing = err
			continue
		case rejection != nil && b.mayAwaitVerdict(err):
			continue
		case rejection != nil && missing != nil:
			return missing
		case rejection != nil:
			return command.Rejection{Fault: rejection, Operation: i + 1}
		case err != nil:
			return err
		}
		b.record(op, &res)
		if len(ops) > 1 {
			if err := checkVolume(&b.tx.Volume); err != nil {
				return err
			}
		}
	}
	return missing
}

func (b *batchRun) apply(op command.Op) (txn.Result, error) {
	b.tx.rules.Reset() // An earlier operation may have changed the caller's groups.
	if err := checkSingleEntity(op); err != nil {
		return txn.Result{}, err
	}
	return b.tx.Apply(op)
}

// missingAddTarget returns the UUID of an increment that err has rejected, if
// [write.Policy.SkipMissingIncrements] applies to it. The operation has then written nothing.
func (b *batchRun) missingAddTarget(op command.Op, err error) (id entity.ID, ok bool) {
	if !b.tx.policy.SkipMissingIncrements || !b.tx.Has(protocol.SkippedIncrements) {
		return id, false
	}
	cause := command.RejectionCause(err)
	if cause == nil {
		return id, false
	}
	// The second code means that the entity has been moved to another collection.
	isMissing := cause.Code == fault.ServiceResourceNotFound || cause.Code == fault.UnexpectedEntityType
	when, _ := op.(command.When)
	update, _ := when.Op.(command.UpdateEntity)
	isAdd := len(when.Add) > 0 && update.Create == nil
	return update.Target.ID, isMissing && isAdd && !update.Target.ID.IsZero()
}

// mayAwaitVerdict reports whether an operation may have been rejected only because an earlier one
// lacks the verdict of a hook. The batch then continues, so that a chain of dependent operations
// does not need one attempt for each.
func (b *batchRun) mayAwaitVerdict(rejection error) bool {
	v := b.tx.verdicts
	return v.LacksHookVerdicts() && !v.IsFull() && !txn.IsOverBudget(rejection)
}

// record adds the result of one operation to that of the batch.
func (b *batchRun) record(op command.Op, one *txn.Result) {
	all := &b.result
	step := stepOf(op, one)
	all.Steps = append(all.Steps, step)
	if !b.returning || step.Action == command.Connected || step.Action == command.Disconnected {
		return
	}
	e := one.Entities[0]
	b.returned += len(e.JSON)
	if b.returned > command.MaxBatchBytes {
		e.Truncate()
	}
	all.Entities = append(all.Entities, e)
	all.Where = append(all.Where, one.Where[0])
	all.Copied = all.Copied || one.Copied
}

// checkVolume rejects a batch whose operations together exceed the batch limits.
func checkVolume(v *txn.Volume) error {
	switch {
	case v.Entries > command.MaxBatchEntries || v.Written > command.MaxBatchBytes:
		return command.Reject(fault.RequestTooLarge, "batch is too large: its entities must total at most %d index entries and %d bytes", command.MaxBatchEntries, command.MaxBatchBytes)
	case v.Read > command.MaxBatchRead:
		return command.Reject(fault.RequestTooLarge, "batch reads more than %d bytes of entities, including reads by conditions and rules", command.MaxBatchRead)
	}
	return nil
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
		s.Action = command.Deleted
		s.ETag = entity.ETag{}
	case command.Connect:
		s.Action = command.Connected
		s.ETag = entity.ETag{}
	case command.Disconnect, command.Unlist:
		s.Action = command.Disconnected
		s.ETag = entity.ETag{}
	}
	return s
}
