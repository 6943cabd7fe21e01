package verify

import (
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// auditEvent checks that an event is within the bounds of the log, and is listed in its pool.
func (c *checker) auditEvent(k []byte, seq uint64, e *entity.AuditEvent) error {
	head, _, err := tables.AuditHead.Get(c.view)
	valid := err == nil && seq >= head.Oldest && seq <= head.Last
	if valid {
		valid, err = tables.AuditPools.Has(c.view, tables.PoolOf(e))
	}
	if valid {
		valid, err = tables.AuditIndex.Of(tables.PoolOf(e)).Has(c.view, seq)
	}
	return c.require(valid, err, k, "audit event %d is not listed in the log or in its pool", seq)
}

func (c *checker) auditIndex(k []byte, pool tables.AuditPool, seq uint64, _ *struct{}) error {
	e, err := storage.ReadAuditEvent(c.view, seq)
	return c.require(tables.PoolOf(&e) == pool, err, k, "audit event %d is listed in the wrong pool", seq)
}

func (c *checker) auditLatest(k []byte, pool tables.AuditPool, fingerprint [16]byte, seq *entity.Seq) error {
	e, err := storage.ReadAuditEvent(c.view, uint64(*seq))
	matches := tables.PoolOf(&e) == pool && e.Fingerprint() == fingerprint
	return c.require(matches, err, k, "fingerprint does not match audit event %d", *seq)
}

func (c *checker) auditPool(k []byte, pool tables.AuditPool, head *entity.AuditPoolHead) error {
	var events uint64
	err := tables.Scan(c.view, tables.AuditIndex.Of(pool), head.Oldest, func(uint64, struct{}) (bool, error) {
		events++
		return true, nil
	})
	return c.require(events == head.Events, err, k, "stored audit event count is %d, but found %d", head.Events, events)
}
