package raftfsm

import (
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// effort is what commands have read and written since it was last reset. It counts what they ask
// for, never what the storage batch holds: replicas cut the log into different batches.
type effort struct {
	entries int // index entries of changed entities, former and new versions
	bytes   int // records of entities that were written
	read    int // bytes of entities, each time one was read, or compared with a rule or a condition
}

// check refuses a batch whose operations are too much together.
func (e *effort) check() error {
	switch {
	case e.entries > command.MaxBatchEntries || e.bytes > command.MaxBatchBytes:
		return command.Refuse(fault.RequestTooLarge, "the entities of a batch have at most %d index entries and %d bytes", command.MaxBatchEntries, command.MaxBatchBytes)
	case e.read > command.MaxBatchRead:
		return command.Refuse(fault.RequestTooLarge, "a batch reads at most %d bytes of entities. An entity counts each time an operation, a condition or a rule looks at it", command.MaxBatchRead)
	}
	return nil
}

// runBatch runs operations one after the other. If one is refused, it takes back those before it.
func (m *Machine) runBatch(cmd *command.Command, op *command.Batch) (result, error) {
	if n := len(op.Ops); n == 0 || n > command.MaxBatch {
		return result{}, command.Refuse(fault.IllegalArgument, "a batch has 1 to %d operations, not %d", command.MaxBatch, n)
	}
	return m.atomically(func() (result, error) {
		steps, err := m.runAll(cmd, op.Ops)
		return result{Outcome: command.Outcome{Steps: steps, Handled: len(steps)}, where: m.where[:0]}, err
	})
}

func (m *Machine) runAll(cmd *command.Command, ops []command.Op) ([]command.Step, error) {
	m.effort = effort{}
	m.dropping = &dropRoom{edges: maxDropped, bytes: maxDroppedBytes}
	defer func() { m.dropping = nil }()
	steps := make([]command.Step, 0, len(ops))
	var unfitted error // then nothing will stay, and what follows only shows what else is not known
	single := *cmd
	for i := range ops {
		single.Op = ops[i]
		m.by = callerOf(cmd) // an operation before may have changed his groups
		err := whole(ops[i])
		var res result
		if err == nil {
			res, err = m.dispatch(&single)
		}
		if isUnfitted(err) {
			unfitted = err
			continue
		}
		if f := command.RefusedBy(err); f != nil {
			if unfitted != nil {
				break
			}
			return nil, command.Refusal{Fault: f, Operation: i + 1}
		}
		if err != nil {
			return nil, err
		}
		steps = append(steps, stepOf(ops[i], &res))
		m.where = res.where
		if len(ops) > 1 {
			if err := m.effort.check(); err != nil {
				return nil, err
			}
		}
	}
	return steps, unfitted
}

// whole refuses an operation that could be carried out in part.
func whole(op command.Op) error {
	ok := true
	switch op := op.(type) {
	case command.CreateEntities:
		ok = len(op.Items) == 1 && !op.Partial
	case command.Disconnect:
		ok = len(op.Targets) == 1
	}
	if !ok {
		return command.Refuse(fault.IllegalArgument, "an operation of a batch is for one entity")
	}
	return nil
}

// stepOf returns what an operation has done.
func stepOf(op command.Op, res *result) command.Step {
	s := command.Step{Did: command.Changed, Added: res.added}
	if len(res.Entities) > 0 { // else a caller has ended a connection to what he may not read
		s.ID, s.ETag = res.Entities[0].ID, res.Entities[0].ETag()
	}
	if when, ok := op.(command.When); ok {
		if when.Looks() {
			s.Did = command.Checked
		}
		op = when.Op
	}
	switch op.(type) {
	case command.CreateEntities:
		s.Did = command.Created
	case command.UpdateEntity:
		if res.Created {
			s.Did = command.Created
		}
	case command.DeleteEntity:
		s.Did, s.ETag = command.Deleted, entity.ETag{}
	case command.Connect:
		s.Did, s.ETag = command.Connected, entity.ETag{}
	case command.Disconnect:
		s.Did, s.ETag = command.Disconnected, entity.ETag{}
	}
	return s
}
