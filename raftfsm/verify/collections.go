package verify

import (
	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

type collectionKey struct {
	app entity.AppID
	id  entity.StorageID
}

// collectionStats holds a collection's stored settings, counters and properties, together with the
// values observed during the scan.
type collectionStats struct {
	index.Collection
	settings           entity.Settings
	counters           storage.Collection
	properties         []storage.Property
	positions          map[entity.PropertyID]int // indexes into properties and uses
	named              map[string]*storage.Property
	known, hasCounters bool // whether the scan found the collection's name and its counters record, respectively
	entities           uint64
	partiallyIndexed   uint64            // number of entities that are not completely indexed
	generations        map[uint32]uint64 // number of entities per index generation
	highest            entity.Seq        // highest sequence number or revision found
	uses               []uses            // usage counts of the properties
	sums               map[byte]*sum     // checksums of the expected and actual index entries, by index kind
}

// uses holds two counts for a property: entities with at least one value, and entities with more
// than one.
type uses struct{ with, several uint64 }

// Number implements [index.Properties]. It returns a property's existing ID, or a Corrupt error if
// the property has none.
func (n *collectionStats) Number(path []byte) (entity.PropertyID, error) {
	if id, ok := n.Known(string(path)); ok {
		return id, nil
	}
	return 0, fault.New(fault.Corrupt, "property %.256q has no ID", path)
}

// Known implements [index.Properties]. It returns a property's ID and reports whether it has one.
func (n *collectionStats) Known(path string) (entity.PropertyID, bool) {
	if p := n.named[path]; p != nil {
		return p.ID, true
	}
	return 0, false
}

// statsOf returns the statistics of the storage that a collection uses.
func (c *checker) statsOf(app entity.AppID, id entity.CollectionID) (*collectionStats, error) {
	stored, err := c.view.StorageOf(app, id)
	if err != nil {
		return nil, err
	}
	return c.storageStats(app, stored)
}

// storageStats returns the statistics of a storage, loading its metadata on first use.
func (c *checker) storageStats(app entity.AppID, stored entity.StorageID) (*collectionStats, error) {
	at, id := collectionKey{app, stored}, stored.Collection()
	if known := c.collections[at]; known != nil {
		return known, nil
	}
	n := &collectionStats{
		Collection:  index.Collection{Partition: c.view.Partition(), App: app, ID: id, Storage: stored},
		generations: make(map[uint32]uint64), sums: make(map[byte]*sum),
	}
	n.Properties = n
	var err error
	if n.counters, _, err = storage.ReadCounters(c.view, app, id); err != nil {
		return nil, err
	}
	if n.settings, err = storage.ReadSettings(c.view, app, id); err != nil {
		return nil, err
	}
	list, err := storage.Properties(c.view, app, stored)
	if err != nil {
		return nil, err
	}
	n.properties = list
	n.named = make(map[string]*storage.Property, len(list))
	n.positions = make(map[entity.PropertyID]int, len(list))
	for i := range list {
		p := &list[i]
		n.named[p.Name], n.positions[p.ID] = p, i
	}
	for _, u := range n.settings.Unique {
		if number, ok := n.Known(u.Name); !ok || number != u.ID {
			c.problem(keys.AppendSettings(nil, n.Partition, app, id), "unique property %s has ID %d, which does not match the property dictionary", u.Name, u.ID)
			continue
		}
		n.Unique = append(n.Unique, u)
	}
	n.uses = make([]uses, len(list))
	c.collections[at] = n
	c.order = append(c.order, at)
	return n, nil
}

// counters records that a collection has stored entity counts. The counts themselves are verified
// after the scan.
func (c *checker) counters(k []byte) error {
	id, ok := keys.DecodeCollection(k)
	if !ok {
		c.problem(k, "malformed collection counters key")
		return nil
	}
	n, err := c.statsOf(c.app, id)
	if err == nil {
		c.report.Collections++
		n.hasCounters = true
	}
	return err
}

// name checks an entry in a name-to-ID dictionary. Each ID must be unique and lower than the next
// ID that the dictionary will assign. The next ID is read from storage for every entry, which is
// cheap because dictionaries are small.
func (c *checker) name(k, v []byte) error {
	owner, name, ok := keys.DecodeName(k)
	if !ok {
		c.problem(k, "malformed dictionary key")
		return nil
	}
	given, ok := storage.DecodeNumber(v)
	if !ok {
		c.problem(k, "malformed ID for name %q", name)
		return nil
	}
	if name == "" {
		return nil
	}
	c.key = keys.AppendName(c.key[:0], c.view.Partition(), c.app, owner, "")
	raw, ok, err := c.get(c.key)
	if err != nil {
		return err
	}
	if next, valid := storage.DecodeNumber(raw); !ok || !valid || given >= next {
		c.problem(k, "name %q has unallocated ID %d", name, given)
	}
	if owner != 0 {
		return nil
	}
	n, err := c.statsOf(c.app, entity.CollectionID(given))
	if err != nil {
		return err
	}
	if n.known {
		c.problem(k, "name %q has duplicate ID %d", name, given)
	}
	n.known = true
	return c.referrers(k, name, n)
}

// compareCounters compares the stored counters of all collections with the observed values.
func (c *checker) compareCounters() {
	for _, at := range c.order {
		n := c.collections[at]
		key := keys.AppendCollection(nil, c.view.Partition(), at.app, n.ID)
		switch {
		case !n.hasCounters:
			c.problem(key, "collection %d of application %d has no counters", at.id, at.app)
			continue
		case !n.known:
			c.problem(key, "collection %d of application %d has no name", at.id, at.app)
			continue
		}
		if n.counters.Count != n.entities {
			c.problem(key, "stored entity count is %d, but found %d", n.counters.Count, n.entities)
		}
		if n.counters.LeftOut != n.partiallyIndexed || (n.partiallyIndexed > 0 && !n.settings.HasPartialEntities) {
			c.problem(key, "stored count of partially indexed entities is %d (settings flag: %v), but found %d", n.counters.LeftOut, n.settings.HasPartialEntities, n.partiallyIndexed)
		}
		if n.counters.NextSeq <= n.highest {
			c.problem(key, "next sequence number is %d, but %d is already in use", n.counters.NextSeq, n.highest)
		}
	}
}
