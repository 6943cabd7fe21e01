package raftfsm

import (
	"math"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

// recordAuditEvents applies a [command.RecordAuditEvents]. The size of the command bounds its
// work, so it does not check the budget. Outcome.Handled is the number of expired events.
func (m *Machine) recordAuditEvents(op *command.RecordAuditEvents) (res result, err error) {
	var head entity.AuditHead
	if _, err := storage.ReadModel(m.batch, keys.AuditHead(), &head); err != nil {
		return res, err
	}
	if res.Handled, err = m.expireAuditEvents(&head, op.ExpireBefore); err != nil {
		return res, err
	}
	for i := range op.Events {
		if err := m.addAuditEvent(&head, &op.Events[i]); err != nil {
			return res, err
		}
	}
	m.putModel(keys.AuditHead(), &head)
	return res, nil
}

// expireAuditEvents removes the oldest events that occurred before the given time, and returns
// their number.
func (m *Machine) expireAuditEvents(head *entity.AuditHead, before int64) (n int, err error) {
	for ; n < command.MaxAuditEvents; n++ {
		seq, err := m.firstAuditSeq(keys.AuditEvent(head.Oldest), keys.AuditEvent(math.MaxUint64))
		if err != nil || seq == 0 {
			return n, err
		}
		head.Oldest = seq
		e, err := storage.ReadAuditEvent(m.batch, seq)
		if err != nil || e.Time >= before {
			return n, err
		}
		if err := m.removeAuditEvent(seq, &e); err != nil {
			return n, err
		}
	}
	return n, nil
}

// firstAuditSeq returns the first sequence number in a key range, or 0 if the range is empty.
func (m *Machine) firstAuditSeq(lower, upper []byte) (seq uint64, err error) {
	err = m.batch.Scan(lower, upper, func(key, _ []byte) bool {
		seq = keys.AuditSeq(key)
		return false
	})
	return seq, err
}

func (m *Machine) addAuditEvent(head *entity.AuditHead, e *entity.AuditEvent) error {
	if counted, err := m.countAuditRepetition(e); counted || err != nil {
		return err
	}
	var pool entity.AuditPoolHead
	poolKey := keys.AuditPoolHead(e.Organization, e.Pool)
	if _, err := storage.ReadModel(m.batch, poolKey, &pool); err != nil {
		return err
	}
	if e.Pool.Public() {
		if m.time-pool.WindowStart >= entity.AuditWindow {
			pool.WindowStart, pool.Admitted = m.time, 0
		}
		if pool.Admitted < entity.AuditEventsPerWindow {
			pool.Admitted++
		} else {
			overflow := e.Overflow()
			e = &overflow
			if counted, err := m.countAuditRepetition(e); counted || err != nil {
				return err
			}
		}
	}
	head.Last++
	pool.Events++
	m.putModel(keys.AuditEvent(head.Last), e)
	m.batch.Set(keys.AuditIndex(e.Organization, e.Pool, head.Last), nil)
	if !e.Pool.Ordered() {
		m.batch.Set(keys.AuditLatest(e), keys.AppendSeq(nil, entity.Seq(head.Last)))
	}
	m.putModel(poolKey, &pool)
	if e.Pool.Public() || pool.Events <= entity.AuditPoolEvents {
		return nil
	}
	seq, err := m.firstAuditSeq(keys.AuditIndex(e.Organization, e.Pool, pool.Oldest), keys.AuditIndex(e.Organization, e.Pool, math.MaxUint64))
	if err != nil {
		return err
	}
	oldest, err := storage.ReadAuditEvent(m.batch, seq)
	if err != nil {
		return err
	}
	return m.removeAuditEvent(seq, &oldest)
}

// countAuditRepetition adds e to the count of an equal, recent event, and reports whether there is
// one. Administrative changes are never merged, because their order matters.
func (m *Machine) countAuditRepetition(e *entity.AuditEvent) (bool, error) {
	seq, err := m.latestAuditSeq(e)
	if err != nil || seq == 0 {
		return false, err
	}
	first, err := storage.ReadAuditEvent(m.batch, seq)
	if err != nil || e.Time-first.Time >= entity.AuditWindow {
		return false, err
	}
	first.Add(e)
	m.putModel(keys.AuditEvent(seq), &first)
	return true, nil
}

// latestAuditSeq returns the sequence number of the latest event that e repeats, or 0.
func (m *Machine) latestAuditSeq(e *entity.AuditEvent) (uint64, error) {
	value, found, err := m.batch.Get(nil, keys.AuditLatest(e))
	if err != nil || !found {
		return 0, err
	}
	seq, ok := keys.DecodeSeq(value)
	if !ok {
		return 0, fault.New(fault.Corrupt, "malformed reference to an audit event")
	}
	return uint64(seq), nil
}

// removeAuditEvent removes the oldest event of a pool.
func (m *Machine) removeAuditEvent(seq uint64, e *entity.AuditEvent) error {
	latest, err := m.latestAuditSeq(e)
	if err != nil {
		return err
	}
	if latest == seq {
		m.batch.Delete(keys.AuditLatest(e))
	}
	m.batch.Delete(keys.AuditEvent(seq))
	m.batch.Delete(keys.AuditIndex(e.Organization, e.Pool, seq))
	var pool entity.AuditPoolHead
	poolKey := keys.AuditPoolHead(e.Organization, e.Pool)
	if _, err := storage.ReadModel(m.batch, poolKey, &pool); err != nil {
		return err
	}
	if pool.Events <= 1 {
		m.batch.Delete(poolKey)
		return nil
	}
	pool.Events, pool.Oldest = pool.Events-1, seq+1
	m.putModel(poolKey, &pool)
	return nil
}
