package query

import (
	"slices"

	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// catalog gives the planner access to the indexes and statistics of a collection.
type catalog struct {
	search     *search
	collection entity.CollectionID
	storage    entity.StorageID
	settings   *entity.Settings
	known      map[string]*property
	counted    bool
	size       uint64
	scan       *scan // iterator for reading index key ranges into memory; reused for every range
}

// property describes the indexes and statistics of one property.
type property struct {
	name string
	// whether the collection is configured to index the property; if not, queries treat the
	// property as missing
	covered bool
	usable  bool // whether the property's index is complete enough to be used
	id      entity.PropertyID
	hasID   bool // whether the property has been assigned an ID, which happens when it first appears in an entity
	counted bool
	stats   storage.PropertyStats
}

func (s *search) newCatalog(settings *entity.Settings) *catalog {
	return &catalog{search: s, collection: s.req.From.ID, storage: s.storageOf(s.req.From.ID), settings: settings, known: make(map[string]*property)}
}

// indexed reports whether indexing is enabled for all entities in the collection, so that at least
// their creation and modification times are indexed.
func (c *catalog) indexed() bool {
	for i := range c.settings.Older {
		if !c.settings.Older[i].Indexes() {
			return false
		}
	}
	return c.settings.Plan.Indexes()
}

// marksRepeats reports whether all entities are indexed with [entity.IndexPlan.MarksRepeats].
func (c *catalog) marksRepeats() bool {
	return c.settings.Plan.MarksRepeats && !slices.ContainsFunc(c.settings.Older, func(p entity.IndexPlan) bool { return !p.MarksRepeats })
}

// property returns the indexes and statistics of a property.
func (c *catalog) property(name string) *property {
	if p := c.known[name]; p != nil {
		return p
	}
	p := &property{name: name, covered: c.settings.Plan.Covers(name)}
	c.known[name] = p
	p.usable = c.settings.Usable(name) && !c.search.tooManyUnindexed(name) && !c.isJoined(name)
	if p.usable {
		var err error
		p.id, p.hasID, err = storage.PropertyID(c.search.view, c.search.req.App, c.storage, name)
		c.search.fail(err)
		// If no entity has the property and a read rule applies, behave as if the property had an
		// empty index. Otherwise the choice of query plan would reveal whether an entity that is
		// hidden from the viewer has the property.
		if !p.hasID && c.search.meter.restricted {
			p.id, p.hasID = emptyIndex, true
		}
	}
	return p
}

// isJoined reports whether a path follows a reference, so that no index has its values.
func (c *catalog) isJoined(path string) bool { return model.FollowedReference(c.settings, path) != "" }

// emptyIndex is a property ID that never has index entries. IDs are assigned in ascending order and
// never get this high.
const emptyIndex = keys.PropCreated - 1

// loadStats reads the statistics of a property if they are not cached yet.
func (c *catalog) loadStats(p *property) {
	if p.counted || !p.usable || !p.hasID {
		return
	}
	var err error
	p.stats, err = storage.ReadPropertyStats(c.search.view, c.search.req.App, c.storage, p.id)
	p.counted = true
	c.search.fail(err)
}

// singleValued reports whether every entity has at most one value for a property, except for the
// entities that plans skip.
func (c *catalog) singleValued(p *property) bool {
	c.loadStats(p)
	return p.stats.Several == 0 || slices.Contains(c.search.separate.arrays, p.name)
}

// entityCount returns the number of entities in the collection.
func (c *catalog) entityCount() uint64 {
	if !c.counted {
		counters, _, err := storage.ReadCounters(c.search.view, c.search.req.App, c.collection)
		c.search.fail(err)
		c.counted, c.size = true, counters.Count
	}
	return c.size
}

// composites returns the composite indexes that are complete enough to be used.
func (c *catalog) composites() (list []*entity.Composite) {
	for i := range c.settings.Plan.Composites {
		x := &c.settings.Plan.Composites[i]
		if c.settings.Ready(x) && !slices.ContainsFunc(x.Keys, func(k entity.CompositeKey) bool { return c.search.oftenOmitted(k.Property) || c.isJoined(k.Property) }) {
			list = append(list, x)
		}
	}
	return list
}
