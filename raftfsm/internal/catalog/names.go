package catalog

import (
	"math"
	"slices"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// propertyName identifies a property of a cached collection.
type propertyName struct {
	collection *Collection
	path       string
}

// FreeNames deletes the property names that the current command has used and that have no value,
// except those for which [storage.IsPermanentName] is true. It must run in the command's savepoint,
// after the last write of an entity. It ignores the budget, because deletions must succeed.
func (cat *Catalog) FreeNames() error {
	for _, used := range cat.freeable {
		c := used.collection
		p := used.collection.properties[used.path]
		if p == nil || p.id > c.last {
			continue
		}
		if p.stats.With > 0 || cat.save.freed[p] != nil {
			continue
		}
		// A discarded name can have returned with a lower ID. Stored IDs are not reused, so the
		// allowance must limit a collection that has used half of them.
		if storage.IsPermanentName(p.name, uint32(p.id)) || c.last > math.MaxInt32 {
			continue
		}
		inUse, err := c.hasUncountedUse(p.id)
		if err != nil {
			return err
		}
		if inUse {
			continue
		}
		cat.key = keys.AppendName(cat.key[:0], c.Partition, c.App, c.Storage, p.name)
		cat.batch.Delete(cat.key)
		if cat.OnName != nil {
			cat.OnName(c.App, c.Storage, p.name, uint32(p.id), -1)
		}
		if cat.save.freed == nil {
			cat.save.freed = map[*property]*Collection{}
		}
		cat.save.freed[p] = c
	}
	return nil
}

// hasUncountedUse reports whether a property is unique or has a location. Its statistics count
// neither.
func (c *Collection) hasUncountedUse(id entity.PropertyID) (found bool, err error) {
	if slices.ContainsFunc(c.Settings.Unique, func(u entity.Unique) bool { return u.ID == id }) {
		return true, nil
	}
	c.Meter.Add(priceProperty)
	prefix := keys.AppendGeo(nil, c.Partition, c.App, c.Storage, id)
	err = c.catalog.batch.Scan(prefix, keys.Successor(prefix), func(_, _ []byte) bool {
		found = true
		return false
	})
	return found, err
}

// evict removes a property from the cache. Its pending changes are still flushed.
func (c *Collection) evict(p *property) {
	delete(c.properties, p.name)
	delete(c.numbered, p.id)
	c.catalog.paths--
}
