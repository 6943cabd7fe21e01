package data

import (
	"slices"
	"strconv"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// checkVersion rejects the patch of a row that would change an entity which may have been modified
// after the row was exported. It reports whether the row must be skipped because it changes
// nothing. Writing such a row would make the entity newer than all other exports of it.
func (u *rowUpsert) checkVersion(row *command.UpsertRow, old *entity.Entity, patch []byte) (skip bool, err error) {
	if !u.tx.Has(protocol.StaleRows) {
		return false, nil
	}
	i := slices.IndexFunc(row.Doubts, func(d command.CellDoubt) bool { return d.Column == command.ColumnModified })
	if i < 0 {
		return false, nil
	}
	changes, err := changesEntity(u.tx, old, patch)
	if err != nil {
		return false, err
	}
	if !changes {
		return true, nil
	}
	exported, invalid := strconv.ParseInt(string(row.Doubts[i].Value), 10, 64)
	switch {
	case invalid != nil && old.Modified != old.Created:
		return false, command.Reject(fault.Conflict, "column modified is rounded, so the row may be older than entity %s; "+
			"format the column as a whole number before you save the file, or confirm with --allow-stale (allowStale)", old.ID)
	case invalid == nil && old.Modified > exported:
		return false, command.Reject(fault.Conflict, "entity %s has changed since this row was exported (modified is %d, not %d); "+
			"export it again, or overwrite the change with --allow-stale (allowStale)", old.ID, old.Modified, exported)
	}
	return false, nil
}

// changesEntity reports whether a patch has a top-level value that differs from the stored one.
func changesEntity(tx *Tx, e *entity.Entity, patch []byte) (bool, error) {
	stored := &property{value: e.JSON}
	if err := stored.parse(tx); err != nil {
		return false, err
	}
	for m := range jsontext.Members(patch) {
		if err := tx.Charge(priceProperty + work.Of(len(m.Key), priceNameByte)); err != nil {
			return false, err
		}
		if err := tx.ChargeFind(m.Value, 2); err != nil {
			return false, err
		}
		current := []byte("null")
		if p := stored.byName[m.Folded()]; p != nil {
			current = p.value
		}
		if !isSameValue(current, m.Value) {
			return true, nil
		}
	}
	return false, nil
}
