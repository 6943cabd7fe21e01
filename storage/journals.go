package storage

import (
	"fmt"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// CollectionJournal is a journal header together with the application and collection that it
// belongs to.
type CollectionJournal struct {
	App        entity.AppID
	Collection entity.CollectionID
	entity.Journal
}

// Journals returns all journals in a partition, ordered by application.
func Journals(v *View) (list []CollectionJournal, err error) {
	lower, upper := tables.Journals.Range(v.Partition())
	err = v.Each(lower, upper, func(key, value []byte) error {
		app, c, j, err := tables.DecodeGrouped(tables.Journals, key, value)
		list = append(list, CollectionJournal{app, c, j})
		return err
	})
	return list, err
}

// JournalBytes returns the approximate disk usage of all journals in a partition, in bytes.
func JournalBytes(v *View) (sum uint64, err error) {
	list, err := Journals(v)
	if err != nil {
		return 0, err
	}
	for i := range list {
		n, err := v.Estimate(keys.ChangeRange(v.Partition(), list[i].App, list[i].Collection))
		if err != nil {
			return sum, err
		}
		sum += n
	}
	return sum, nil
}

// Estimate returns the approximate disk usage, in bytes, of the keys in [lower, upper) and their
// values. Recent writes are not counted until they have been flushed.
func (v *View) Estimate(lower, upper []byte) (uint64, error) {
	n, err := pebbleDB(v.state.db).EstimateDiskUsage(lower, upper)
	if err != nil {
		return 0, fmt.Errorf("partition %d: estimate disk usage: %w", v.partition, corrupt(err))
	}
	return n, nil
}
