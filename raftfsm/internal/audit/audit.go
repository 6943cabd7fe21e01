// Package audit applies the command that appends events to the audit log and expires old ones.
package audit

import (
	"math"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

// RecordEvents applies a [command.RecordAuditEvents]. The size of the command bounds its
// work, so it does not check the budget. Outcome.Handled is the number of expired events.
func RecordEvents(tx *txn.Tx, op *command.RecordAuditEvents) (res txn.Result, err error) {
	var head entity.AuditHead
	if _, err := storage.ReadModel(tx.Batch, keys.AuditHead(), &head); err != nil {
		return res, err
	}
	if res.Handled, err = expireEvents(tx, &head, op.ExpireBefore); err != nil {
		return res, err
	}
	for i := range op.Events {
		if err := addEvent(tx, &head, &op.Events[i]); err != nil {
			return res, err
		}
	}
	tx.Put(keys.AuditHead(), &head)
	return res, nil
}

// expireEvents removes the oldest events that occurred before the given time, and returns
// their number.
func expireEvents(tx *txn.Tx, head *entity.AuditHead, before int64) (n int, err error) {
	for ; n < command.MaxAuditEvents; n++ {
		seq, err := firstSeq(tx, keys.AuditEvent(head.Oldest), keys.AuditEvent(math.MaxUint64))
		if err != nil || seq == 0 {
			return n, err
		}
		head.Oldest = seq
		e, err := storage.ReadAuditEvent(tx.Batch, seq)
		if err != nil || e.Time >= before {
			return n, err
		}
		if err := removeEvent(tx, seq, &e); err != nil {
			return n, err
		}
	}
	return n, nil
}

// firstSeq returns the first sequence number in a key range, or 0 if the range is empty.
func firstSeq(tx *txn.Tx, lower, upper []byte) (seq uint64, err error) {
	err = tx.Batch.Scan(lower, upper, func(key, _ []byte) bool {
		seq = keys.AuditSeq(key)
		return false
	})
	return seq, err
}

func addEvent(tx *txn.Tx, head *entity.AuditHead, e *entity.AuditEvent) error {
	if counted, err := countRepetition(tx, e); counted || err != nil {
		return err
	}
	var pool entity.AuditPoolHead
	poolKey := keys.AuditPoolHead(e.Organization, e.Pool)
	if _, err := storage.ReadModel(tx.Batch, poolKey, &pool); err != nil {
		return err
	}
	if e.Pool.Public() {
		if tx.Time-pool.WindowStart >= entity.AuditWindow {
			pool.WindowStart, pool.Admitted = tx.Time, 0
		}
		if pool.Admitted < entity.AuditEventsPerWindow {
			pool.Admitted++
		} else {
			overflow := e.Overflow()
			e = &overflow
			if counted, err := countRepetition(tx, e); counted || err != nil {
				return err
			}
		}
	}
	head.Last++
	pool.Events++
	tx.Put(keys.AuditEvent(head.Last), e)
	tx.Batch.Set(keys.AuditIndex(e.Organization, e.Pool, head.Last), nil)
	if !e.Pool.Ordered() {
		tx.Batch.Set(keys.AuditLatest(e), keys.AppendSeq(nil, entity.Seq(head.Last)))
	}
	tx.Put(poolKey, &pool)
	if e.Pool.Public() || pool.Events <= entity.AuditPoolEvents {
		return nil
	}
	seq, err := firstSeq(tx, keys.AuditIndex(e.Organization, e.Pool, pool.Oldest), keys.AuditIndex(e.Organization, e.Pool, math.MaxUint64))
	if err != nil {
		return err
	}
	oldest, err := storage.ReadAuditEvent(tx.Batch, seq)
	if err != nil {
		return err
	}
	return removeEvent(tx, seq, &oldest)
}

// countRepetition adds e to the count of an equal, recent event, and reports whether there is
// one. Administrative changes are never merged, because their order matters.
func countRepetition(tx *txn.Tx, e *entity.AuditEvent) (bool, error) {
	seq, err := latestSeq(tx, e)
	if err != nil || seq == 0 {
		return false, err
	}
	first, err := storage.ReadAuditEvent(tx.Batch, seq)
	if err != nil || e.Time-first.Time >= entity.AuditWindow {
		return false, err
	}
	first.Add(e)
	tx.Put(keys.AuditEvent(seq), &first)
	return true, nil
}

// latestSeq returns the sequence number of the latest event that e repeats, or 0.
func latestSeq(tx *txn.Tx, e *entity.AuditEvent) (uint64, error) {
	value, found, err := tx.Batch.Get(nil, keys.AuditLatest(e))
	if err != nil || !found {
		return 0, err
	}
	seq, ok := keys.DecodeSeq(value)
	if !ok {
		return 0, fault.New(fault.Corrupt, "malformed reference to an audit event")
	}
	return uint64(seq), nil
}

// removeEvent removes the oldest event of a pool.
func removeEvent(tx *txn.Tx, seq uint64, e *entity.AuditEvent) error {
	latest, err := latestSeq(tx, e)
	if err != nil {
		return err
	}
	if latest == seq {
		tx.Batch.Delete(keys.AuditLatest(e))
	}
	tx.Batch.Delete(keys.AuditEvent(seq))
	tx.Batch.Delete(keys.AuditIndex(e.Organization, e.Pool, seq))
	var pool entity.AuditPoolHead
	poolKey := keys.AuditPoolHead(e.Organization, e.Pool)
	if _, err := storage.ReadModel(tx.Batch, poolKey, &pool); err != nil {
		return err
	}
	if pool.Events <= 1 {
		tx.Batch.Delete(poolKey)
		return nil
	}
	pool.Events, pool.Oldest = pool.Events-1, seq+1
	tx.Put(poolKey, &pool)
	return nil
}
