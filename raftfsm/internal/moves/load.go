package moves

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// LoadKeys applies a [command.LoadKeys]. It runs without a savepoint, so it checks all changes
// first. It bypasses the ledger, because the application's usage records are part of the copy.
func LoadKeys(tx *txn.Tx, op *command.LoadKeys) (txn.Result, error) {
	r, _, err := tables.Residences.Get(tx.Unmetered, tx.App)
	switch {
	case err != nil:
		return txn.Result{}, err
	case r.State != entity.ResidenceIncoming || r.Attempt != op.Attempt || op.Sequence > r.Sequence+1:
		return txn.Result{}, command.Reject(fault.Conflict, "partition %d does not expect chunk %d of attempt %d", tx.Partition, op.Sequence, op.Attempt)
	case op.Sequence <= r.Sequence:
		return txn.Result{}, nil
	}
	changes, ok := op.Changes()
	if !ok {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "malformed chunk of keys")
	}
	spans := storage.MovingSpans(tx.Partition, tx.App)
	slices.Reverse(spans) // Most keys are in the last span.
	for _, c := range changes {
		tx.Meter.Add(txn.WriteCost(c.Key, c.Value))
		if !relocate(c, tx.Partition, spans) {
			return txn.Result{}, command.Reject(fault.IllegalArgument, "chunk contains a key that does not belong to application %d", tx.App)
		}
		if err := checkTask(tx, c); err != nil {
			return txn.Result{}, err
		}
	}
	for _, c := range changes {
		if err := write(tx, c); err != nil {
			return txn.Result{}, err
		}
	}
	r.Sequence = op.Sequence
	tables.Residences.Put(tx.Unmetered, tx.App, r)
	return txn.Result{}, nil
}

// relocate replaces the partition number in the keys of c, and reports whether they are in a span.
func relocate(c command.KeyChange, p entity.Partition, spans []storage.KeySpan) bool {
	isRange := c.Op == command.KeyDeleteRange
	if len(c.Key) < 4 || (isRange && len(c.Value) < 4) {
		return false
	}
	binary.BigEndian.PutUint32(c.Key, uint32(p))
	if isRange {
		binary.BigEndian.PutUint32(c.Value, uint32(p))
	}
	return slices.ContainsFunc(spans, func(s storage.KeySpan) bool {
		return s.Contains(c.Key) && (!isRange || (bytes.Compare(c.Key, c.Value) < 0 && bytes.Compare(c.Value, s.Upper) <= 0))
	})
}

// checkTask rejects a change that sets a malformed task, or replaces another application's task.
func checkTask(tx *txn.Tx, c command.KeyChange) error {
	q, isTask := keys.DecodeQueued(c.Key)
	if !isTask || c.Op != command.KeySet {
		return nil
	}
	if t, err := decodeTask(tx, q.ID, c.Value); err != nil || keys.QueuedOf(&t) != q {
		return command.Reject(fault.IllegalArgument, "chunk contains a malformed record of task %s", q.ID)
	}
	stored, found, err := tables.Tasks.Get(tx.Batch, q.ID)
	if found && stored.App != tx.App {
		return command.Reject(fault.Conflict, "another application in partition %d has a task with the ID %s", tx.Partition, q.ID)
	}
	return err
}

func decodeTask(tx *txn.Tx, id entity.ID, value []byte) (entity.Task, error) {
	_, t, err := tables.Decode(tables.Tasks, tables.Tasks.Key(tx.Partition, id), value)
	return t, err
}

func write(tx *txn.Tx, c command.KeyChange) error {
	switch q, isTask := keys.DecodeQueued(c.Key); {
	case c.Op == command.KeyDeleteRange:
		return deleteSpan(tx, storage.KeySpan{Lower: c.Key, Upper: c.Value})
	case isTask:
		return writeTask(tx, q, c)
	case c.Op == command.KeySet:
		tx.Unmetered.Set(c.Key, c.Value)
	default:
		tx.Unmetered.Delete(c.Key)
	}
	return nil
}

// writeTask sets or deletes a queue entry together with its task. A task's new entry can arrive
// before the deletion of its old one.
func writeTask(tx *txn.Tx, q keys.Queued, c command.KeyChange) error {
	stored, found, err := tables.Tasks.Get(tx.Batch, q.ID)
	if found && (c.Op == command.KeySet || keys.QueuedOf(&stored) == q) {
		tx.Unmetered.Delete(keys.AppendQueued(nil, tx.Partition, keys.QueuedOf(&stored)))
		tables.Tasks.Delete(tx.Unmetered, q.ID)
	}
	if err != nil {
		return err
	}
	if c.Op == command.KeyDelete {
		return nil
	}
	t, err := decodeTask(tx, q.ID, c.Value)
	tables.Tasks.Put(tx.Unmetered, q.ID, t)
	tx.Unmetered.Set(c.Key, []byte(t.Kind))
	return err
}

// deleteSpan deletes a key range, and the tasks whose queue entries are in it.
func deleteSpan(tx *txn.Tx, s storage.KeySpan) (err error) {
	var ids []entity.ID
	if app, _ := keys.AppOf(s.Lower); app == entity.NoApp {
		err = tx.Batch.Scan(s.Lower, s.Upper, func(key, _ []byte) bool {
			if q, isTask := keys.DecodeQueued(key); isTask {
				ids = append(ids, q.ID)
			}
			return true
		})
	}
	for _, id := range ids {
		tables.Tasks.Delete(tx.Unmetered, id)
	}
	tx.Unmetered.DeleteRange(s.Lower, s.Upper)
	return err
}
