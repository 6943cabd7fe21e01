package catalog

import (
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// resizeList records that the collection has entered (sign 1) or left (sign -1) its application's
// list of collections.
func (c *Collection) resizeList(sign int64) error {
	cat, row := c.catalog, tables.CollectionListSize.In(c.App)
	if sign > 0 && !entity.IsBuiltIn(c.Name) {
		cat.extended = cat.command
	}
	size, measured, err := row.Get(cat.batch)
	if measured {
		row.Put(cat.batch, size+sign*int64(len(c.Name)+entity.ListedCollectionBytes))
	}
	return err
}

// OverfillsList reports whether the current command has created a collection that is not built in,
// and the application's list of collections exceeds [entity.MaxCollectionListBytes].
//
// The size is first measured and stored when there are enough collections to reach the limit. The
// caller must run in a savepoint.
func (cat *Catalog) OverfillsList(app entity.AppID) (bool, error) {
	if cat.extended != cat.command {
		return false, nil
	}
	size, measured, err := tables.CollectionListSize.In(app).Get(cat.batch)
	if err != nil {
		return size > entity.MaxCollectionListBytes, err
	}
	if measured {
		return size > entity.MaxCollectionListBytes, nil
	}
	created, err := cat.Created(app)
	if err != nil {
		return false, err
	}
	a, _, err := tables.AppModel.In(app).Get(cat.batch)
	if err != nil {
		return false, err
	}
	maxSize := (created - a.Dropped) * (MaxName + entity.ListedCollectionBytes)
	if maxSize <= entity.MaxCollectionListBytes {
		return false, nil
	}
	if !cat.meter.Charge(work.Of(int(created), 2*priceName)) { // #nosec G115 -- collection IDs have 32 bits
		return false, work.ErrExceeded
	}
	if size, err = cat.measureList(app); err != nil {
		return false, err
	}
	tables.CollectionListSize.In(app).Put(cat.batch, size)
	return size > entity.MaxCollectionListBytes, nil
}

// measureList computes the size of an application's list of collections.
func (cat *Catalog) measureList(app entity.AppID) (size int64, err error) {
	dropped, err := storage.DroppedCollections(cat.batch, app)
	if err != nil {
		return 0, err
	}
	for _, c := range cat.changed { // These changes are not in the batch yet.
		if c.App == app {
			dropped[c.ID] = c.Dropped
		}
	}
	lower, upper := keys.NameRange(cat.batch.Partition(), app, 0)
	err = cat.batch.Scan(lower, upper, func(key, value []byte) bool {
		_, name, _ := keys.DecodeName(key)
		if id, _ := storage.DecodeNumber(value); name != "" && !dropped[entity.CollectionID(id)] {
			size += int64(len(name) + entity.ListedCollectionBytes)
		}
		return true
	})
	return size, err
}
