package catalog

import (
	"slices"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// savepoint holds the original values of the cached data that has changed since [Catalog.Save].
type savepoint struct {
	open bool
	// serial number of this savepoint, used to tell whether a collection or property has already
	// been saved
	number      uint64
	changed     int // length of Catalog.changed when the savepoint was created
	collections []savedCollection
	properties  []savedProperty
	verbs       []name // verbs cached since the savepoint was created
	// freed lists the deleted names. They stay cached until the savepoint is kept, because a rollback
	// needs their unflushed statistics.
	freed map[*property]*Collection
}

type savedCollection struct {
	collection *Collection
	was        Collection
}

type savedProperty struct {
	property *property
	was      property
	present  storage.Presence // copy of *was.present, if that pointer is not nil
}

// Save creates a savepoint, which must be paired with a savepoint of the batch. The caller must end
// it with [Catalog.Keep] or [Catalog.Rollback] before calling Flush, Forget or Reset. Savepoints
// cannot be nested.
func (cat *Catalog) Save() {
	s := &cat.save
	s.open, s.changed = true, len(cat.changed)
	s.number++
}

// MeasureSettings reports the old and new size of all settings that have changed since
// [Catalog.Save].
func (cat *Catalog) MeasureSettings(report func(app entity.AppID, c entity.CollectionID, before, after int)) {
	size := func(c Collection) int {
		if !c.Exists {
			return 0
		}
		if c.Settings.Dropping { // The rules that lock the collection must not prevent dropping it.
			c.Settings.Rules = entity.RowRules{}
		}
		n := len(c.encodeSettings())
		cat.meter.Add(work.Units(n))
		return n
	}
	for before, after := range cat.Opened() {
		if after.IsConfigured() {
			report(after.App, after.ID, size(*before), size(*after))
		}
	}
}

// Keep releases the savepoint and keeps all changes made since [Catalog.Save].
func (cat *Catalog) Keep() {
	s := &cat.save
	for p, c := range s.freed {
		c.evict(p)
	}
	s.freed = nil
	clear(s.collections)
	clear(s.properties)
	s.open = false
	s.collections = s.collections[:0]
	s.properties = s.properties[:0]
	s.verbs = s.verbs[:0]
}

// Rollback reverts all changes made since [Catalog.Save]. Collections that were only read remain
// cached.
func (cat *Catalog) Rollback() {
	s := &cat.save
	s.freed = nil
	for i := range s.properties {
		old := &s.properties[i]
		*old.property = old.was
		if old.was.present != nil {
			present := old.present
			old.property.present = &present
		}
	}
	for i := range s.collections {
		cat.restore(s.collections[i].collection, &s.collections[i].was)
	}
	clear(cat.changed[s.changed:])
	cat.changed = cat.changed[:s.changed]
	for _, verb := range s.verbs {
		delete(cat.verbs, verb)
	}
	cat.Keep()
}

func (cat *Catalog) restore(c *Collection, was *Collection) {
	c.kept = 0
	c.DiscardProvisional()
	if c.Exists && !was.Exists {
		delete(cat.known, name{c.App, c.Name})
		delete(cat.names, collectionKey{c.App, c.ID}) // The ID may be assigned to another collection.
	}
	// Explicitly remove the property IDs assigned since the savepoint. The saved copy of the
	// collection shares its maps with c, so restoring that copy would not remove them.
	for id := was.last + 1; id <= c.last; id++ {
		if p := c.numbered[id]; p != nil {
			c.evict(p)
		}
	}
	*c = *was
}

// saveCollection copies a collection into the savepoint, unless the savepoint already has a copy.
// It is called when a command starts using the collection, before any provisional property IDs have
// been assigned.
func (s *savepoint) saveCollection(c *Collection) {
	if !s.open || c.saved == s.number {
		return
	}
	c.saved = s.number
	s.collections = append(s.collections, savedCollection{c, *c})
	was := &s.collections[len(s.collections)-1].was
	was.Older = slices.Clone(c.Older) // Copy the slice because LeaveGeneration modifies it in place.
}

// saveProperty copies a property into the savepoint before its statistics first change.
func (s *savepoint) saveProperty(p *property) {
	if !s.open || p.saved == s.number {
		return
	}
	p.saved = s.number
	old := savedProperty{property: p, was: *p}
	if p.present != nil {
		old.present = *p.present
	}
	s.properties = append(s.properties, old)
}
