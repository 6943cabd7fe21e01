package txn

import (
	"maps"
	"sync/atomic"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Residences holds all residence records of a partition, including uncommitted ones, but not the
// progress of [entity.Residence.Sequence]. Any goroutine may read it.
type Residences struct {
	// records holds the map that All returns. It is not an atomic.Pointer, which every package that
	// uses a [Tx] would compile again.
	records atomic.Value
}

// Load replaces the records with the stored ones.
func (r *Residences) Load(view tables.Scanner) error {
	records := map[entity.AppID]entity.Residence{}
	err := tables.Each(view, tables.Residences, func(app entity.AppID, stored entity.Residence) { records[app] = stored })
	if err == nil {
		r.records.Store(records)
	}
	return err
}

// All returns the records. The result is immutable.
func (r *Residences) All() map[entity.AppID]entity.Residence {
	records, _ := r.records.Load().(map[entity.AppID]entity.Residence)
	return records
}

// PutResidence stores the residence of the command's application, and ends the log entry. A
// savepoint cannot revert this.
func (tx *Tx) PutResidence(r entity.Residence) {
	tables.Residences.Put(tx.Unmetered, tx.App, r)
	records := maps.Clone(tx.Residences.All())
	records[tx.App] = r
	tx.Residences.records.Store(records)
	tx.EndsEntry = true
}

// IsActive reports whether the partition may change an application's data.
func (s *State) IsActive(app entity.AppID) bool { return s.Residences.All()[app].IsActive() }

// AppIndex returns the application index of the current log entry; see [entity.Residence.Offset].
func (tx *Tx) AppIndex() uint64 { return tx.Index + tx.Residences.All()[tx.App].Offset }
