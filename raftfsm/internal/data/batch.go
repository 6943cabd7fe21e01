package raftfsm

import (
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// batchUsage counts the data that the operations of a [command.Batch] have read and written. The
// counts must be the same on every replica. They therefore cannot be taken from the storage write
// batch, whose contents depend on how each replica groups log entries.
type batchUsage struct {
	entries int // number of index entries in the old and new versions of the changed entities
	bytes   int // size of the entity records written, in bytes
	// size of the entities read, in bytes; an entity counts again each time a rule or condition is
	// evaluated on it
	read int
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

// runBatch applies the operations of a batch in order. If an operation is rejected, runBatch
// reverts the earlier operations.
func (m *Machine) runBatch(cmd *command.Command, op *command.Batch) (result, error) {
	if n := len(op.Ops); n == 0 || n > command.MaxBatch {
		return result{}, command.Reject(fault.IllegalArgument, "batch must contain 1 to %d operations (got %d)", command.MaxBatch, n)
	}
	return m.atomically(func() (result, error) {
		steps, err := m.runAll(cmd, op.Ops)
		return result{Outcome: command.Outcome{Steps: steps, Handled: len(steps)}, where: m.where[:0]}, err
	})
}

func (m *Machine) runAll(cmd *command.Command, ops []command.Op) ([]command.Step, error) {
	m.batchUsage = batchUsage{}
	m.dropQuota = &dropQuota{edges: maxDropped, bytes: maxDroppedBytes}
	// Without speculation, a chain of dependent writes would need one attempt for each write. Most
	// batches have no such chain, so an attempt without validation results avoids the extra work.
	m.validation.speculate = len(ops) > 1 && len(m.validation.known) > 0
	defer func() { m.dropQuota, m.validation.speculate, m.validation.speculated = nil, false, nil }()
	steps := make([]command.Step, 0, len(ops))
	// unvalidated is set when an operation writes an entity that has not yet been validated against
	// its schema. The batch will then be reverted, but the remaining operations still run so that
	// all entities that need validation are found.
	var unvalidated error
	single := *cmd
	for i := range ops {
		single.Op = ops[i]
		m.caller = callerOf(cmd) // An earlier operation may have changed the caller's groups.
		err := checkSingleEntity(ops[i])
		var res result
		if err == nil {
			res, err = m.dispatch(&single)
		}
		if unvalidated == nil && len(m.validation.speculated) > 0 {
			unvalidated = errUnvalidated
		}
		if isUnvalidated(err) {
			unvalidated = err
			continue
		}
		if f := command.RejectionCause(err); f != nil {
			// The operation may have failed only because an earlier one lacks the verdict of a hook.
			// Continue, so that a chain of dependent operations does not need one attempt for each.
			if h := &m.validation.hooks; len(h.missing) > 0 && !h.full && !isOverBudget(err) {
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
		m.where = res.where
		if len(ops) > 1 {
			if err := m.batchUsage.check(); err != nil {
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
	}
	if !ok {
		return command.Reject(fault.IllegalArgument, "each operation in a batch must affect exactly one entity")
	}
	return nil
}

// stepOf converts the result of one batch operation to a [command.Step].
func stepOf(op command.Op, res *result) command.Step {
	s := command.Step{Action: command.Changed, Added: res.added}
	// The result contains no entity if the operation removed a connection whose target the caller
	// may not read.
	if len(res.Entities) > 0 {
		s.ID, s.ETag = res.Entities[0].ID, res.Entities[0].ETag()
	}
	if when, ok := op.(command.When); ok {
		if when.IsCheckOnly() {
			s.Action = command.Checked
		}
		op = when.Op
	}
	switch op.(type) {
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
	case command.Disconnect:
		s.Action, s.ETag = command.Disconnected, entity.ETag{}
	}
	return s
}
