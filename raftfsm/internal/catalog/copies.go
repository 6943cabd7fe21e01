package catalog

import (
	"cmp"
	"iter"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// ForCopies returns an empty catalog for the copies of a build. It serves a single command, which
// must flush it before it ends, so it needs no savepoint. The activation charges its names.
func (cat *Catalog) ForCopies() *Catalog {
	copies := New(cat.state, cat.batch, cat.meter)
	copies.ofCopies = true
	return copies
}

// Copy returns the copy of a collection. cat must be a result of [Catalog.ForCopies]. The copy has
// its own settings and property IDs, but does not count its entities.
func (cat *Catalog) Copy(app entity.AppID, cp *entity.Copy) (*Collection, error) {
	if c := cat.Cached(app, cp.Collection); c != nil {
		return c, nil
	}
	c := cat.newCollection(index.Collection{Partition: cat.batch.Partition(), App: app, ID: cp.ID, Storage: cp.Storage}, cp.Collection)
	settings, _, settingsErr := tables.CopySettings.In(app).Get(cat.batch, cp.ID)
	partial, _, partialErr := tables.CopyPartial.In(app).Get(cat.batch, cp.ID)
	next, err := cat.next(app, cp.Storage)
	c.Exists = true
	c.Settings = settings
	c.Unique = settings.Unique
	c.PartiallyIndexed = partial
	c.last = entity.PropertyID(next - 1)
	cat.known[name{app, cp.Collection}] = c
	return c, cmp.Or(settingsErr, partialErr, err)
}

// flushCopy writes the settings and the counter of a copy.
func (c *Collection) flushCopy() {
	tables.CopyPartial.In(c.App).Put(c.catalog.batch, c.ID, c.PartiallyIndexed)
	if c.settingsChanged {
		tables.CopySettings.In(c.App).Put(c.catalog.batch, c.ID, c.Settings)
	}
}

// SwitchTo makes the collection use the storage and the index plan of its copy, which must have
// been flushed. The caller must delete the former storage.
func (c *Collection) SwitchTo(cp *Collection) {
	if switched := tables.Switched.In(c.App); cp.Storage == c.ID.FirstStorage() {
		switched.Delete(c.catalog.batch, c.ID)
	} else {
		switched.Put(c.catalog.batch, c.ID, struct{}{})
	}
	s := c.Settings
	s.Plan, s.Older = cp.Settings.Plan, nil
	c.Settings.Unique = cp.Settings.Unique
	c.Settings.HasPartialEntities = cp.Settings.HasPartialEntities
	c.SetSettings(s, nil)
	c.Storage = cp.Storage
	c.Unique = cp.Settings.Unique
	c.PartiallyIndexed = cp.PartiallyIndexed
	c.last = cp.last
	// Replace the caches instead of clearing them, because the savepoint shares them.
	c.properties, c.numbered = make(map[string]*property), make(map[entity.PropertyID]*property)
	c.provisional = nil
	c.kept = 0
	c.counted = nil
}

// Opened yields the former and the current state of each collection that the command has prepared.
func (cat *Catalog) Opened() iter.Seq2[*Collection, *Collection] {
	return func(yield func(before, after *Collection) bool) {
		for i := range cat.save.collections {
			if s := &cat.save.collections[i]; !yield(&s.was, s.collection) {
				return
			}
		}
	}
}

// IsConfigured reports whether the current command has changed the collection's settings.
func (c *Collection) IsConfigured() bool { return c.configured == c.catalog.command }
