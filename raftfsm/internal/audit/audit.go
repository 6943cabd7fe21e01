// Package audit applies the command that appends events to the audit log and expires old ones.
package audit

import (
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// RecordEvents applies a [command.RecordAuditEvents]. The size of the command bounds its
// work, so it does not check the budget. Outcome.Handled is the number of expired events.
func RecordEvents(tx *txn.Tx, op *command.RecordAuditEvents) (res txn.Result, err error) {
	head, _, err := tables.AuditHead.Get(tx.Batch)
	if err != nil {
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
	tables.AuditHead.Put(tx.Batch, head)
	return res, nil
}

// expireEvents removes the oldest events that occurred before the given time, and returns
// their number.
func expireEvents(tx *txn.Tx, head *entity.AuditHead, before int64) (n int, err error) {
	for ; n < command.MaxAuditEvents; n++ {
		seq, err := firstSeq(tx, tables.AuditEvents, head.Oldest)
		if err != nil {
			return n, err
		}
		if seq == 0 {
			return n, nil
		}
		head.Oldest = seq
		e, err := storage.ReadAuditEvent(tx.Batch, seq)
		if err != nil {
			return n, err
		}
		if e.Time >= before {
			return n, nil
		}
		if err := removeEvent(tx, seq, &e); err != nil {
			return n, err
		}
	}
	return n, nil
}

// firstSeq returns the first key of t that is at least from, or 0 if there is none.
func firstSeq[V any](tx *txn.Tx, t tables.Table[uint64, V], from uint64) (first uint64, err error) {
	err = tables.Scan(tx.Batch, t, from, func(seq uint64, _ V) (bool, error) {
		first = seq
		return false, nil
	})
	return first, err
}

func addEvent(tx *txn.Tx, head *entity.AuditHead, e *entity.AuditEvent) error {
	counted, err := countRepetition(tx, e)
	if err != nil {
		return err
	}
	if counted {
		return nil
	}
	poolID := tables.PoolOf(e)
	pool, _, err := tables.AuditPools.Get(tx.Batch, poolID)
	if err != nil {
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
			counted, err := countRepetition(tx, e)
			if err != nil {
				return err
			}
			if counted {
				return nil
			}
		}
	}
	head.Last++
	pool.Events++
	tables.AuditEvents.Put(tx.Batch, head.Last, *e)
	tables.AuditIndex.Of(tables.PoolOf(e)).Put(tx.Batch, head.Last, struct{}{})
	if !e.Pool.Ordered() {
		tables.AuditLatest.Of(tables.PoolOf(e)).Put(tx.Batch, e.Fingerprint(), entity.Seq(head.Last))
	}
	tables.AuditPools.Put(tx.Batch, poolID, pool)
	if e.Pool.Public() || pool.Events <= entity.AuditPoolEvents {
		return nil
	}
	seq, err := firstSeq(tx, tables.AuditIndex.Of(tables.PoolOf(e)), pool.Oldest)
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
	if err != nil {
		return false, err
	}
	if seq == 0 {
		return false, nil
	}
	first, err := storage.ReadAuditEvent(tx.Batch, seq)
	if err != nil {
		return false, err
	}
	if e.Time-first.Time >= entity.AuditWindow {
		return false, nil
	}
	first.Add(e)
	tables.AuditEvents.Put(tx.Batch, seq, first)
	return true, nil
}

// removeEvent removes the oldest event of a pool.
func removeEvent(tx *txn.Tx, seq uint64, e *entity.AuditEvent) error {
	latest, err := latestSeq(tx, e)
	if err != nil {
		return err
	}
	if latest == seq {
		tables.AuditLatest.Of(tables.PoolOf(e)).Delete(tx.Batch, e.Fingerprint())
	}
	tables.AuditEvents.Delete(tx.Batch, seq)
	tables.AuditIndex.Of(tables.PoolOf(e)).Delete(tx.Batch, seq)
	poolID := tables.PoolOf(e)
	pool, _, err := tables.AuditPools.Get(tx.Batch, poolID)
	if err != nil {
		return err
	}
	if pool.Events <= 1 {
		tables.AuditPools.Delete(tx.Batch, poolID)
		return nil
	}
	pool.Events--
	pool.Oldest = seq + 1
	tables.AuditPools.Put(tx.Batch, poolID, pool)
	return nil
}

// latestSeq returns the sequence number of the latest event that e repeats, or 0 if there is none.
func latestSeq(tx *txn.Tx, e *entity.AuditEvent) (uint64, error) {
	seq, _, err := tables.AuditLatest.Of(tables.PoolOf(e)).Get(tx.Batch, e.Fingerprint())
	return uint64(seq), err
}
