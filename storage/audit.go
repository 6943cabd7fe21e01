package storage

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// ReadAuditEvent returns the event with the given sequence number, which must exist.
func ReadAuditEvent(r Reader, seq uint64) (e entity.AuditEvent, err error) {
	e, found, err := tables.AuditEvents.Get(r, seq)
	if err != nil {
		return e, err
	}
	if !found {
		return e, fault.New(fault.Corrupt, "audit event %d is listed but has no record", seq)
	}
	return e, nil
}

// AuditSeqs returns at most limit sequence numbers of audit events that are less than before,
// newest first. If org is not nil, it returns only those of that organization.
func AuditSeqs(v *View, org *entity.ID, before uint64, limit int) (seqs []uint64, err error) {
	if org == nil {
		return appendAuditSeqs(nil, v, tables.AuditEvents, before, limit)
	}
	for pool := range entity.AuditPools {
		index := tables.AuditIndex.Of(tables.AuditPool{Organization: *org, Pool: pool})
		if seqs, err = appendAuditSeqs(seqs, v, index, before, limit); err != nil {
			return nil, err
		}
	}
	slices.Sort(seqs)
	slices.Reverse(seqs)
	return seqs[:min(limit, len(seqs))], nil
}

// appendAuditSeqs appends at most limit keys of t that are less than before, in descending order.
// It does not read the values.
func appendAuditSeqs[V any](seqs []uint64, v *View, t tables.Table[uint64, V], before uint64, limit int) ([]uint64, error) {
	it, err := v.Scan(t.Key(v.Partition(), 0), t.Key(v.Partition(), before))
	if err != nil {
		return nil, err
	}
	for ok := it.Last(); ok && limit > 0; ok = it.Prev() {
		key := it.Key()
		seqs = append(seqs, binary.BigEndian.Uint64(key[len(key)-8:]))
		limit--
	}
	return seqs, errors.Join(it.Err(), it.Close())
}
