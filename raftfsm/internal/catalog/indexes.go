package catalog

import (
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// property is the cached state of one property path in a collection.
type property struct {
	name    string
	id      entity.PropertyID
	stats   storage.PropertyStats
	counted bool   // whether the property is listed in Collection.counted
	saved   uint64 // serial number of the most recent savepoint into which this property was copied
	paid    uint64 // serial number of the last command that was charged the cost of loading this property
	// present holds the pending changes to the bitmap that records which entities have the
	// property. All of the changes belong to the same block of the bitmap.
	present *storage.Presence // nil if the bitmap has no pending changes
	block   entity.Seq
	// prune reports whether the bitmap is deleted if it is empty. Only the last change decides, so
	// that the existence of the key does not depend on how the log is batched.
	prune bool
}

// note records whether an entity now has a value for the property.
func (p *property) note(c *Collection, seq entity.Seq, has bool) {
	if p.present != nil && p.block/keys.PresentBlock != seq/keys.PresentBlock {
		p.merge(c)
	}
	if p.present == nil {
		p.present = new(storage.Presence)
		p.block = seq
	}
	p.present.Set(seq, has)
	p.prune = !has
}

// merge writes the pending bitmap changes to the batch.
func (p *property) merge(c *Collection) {
	if p.present == nil {
		return
	}
	var buf [32]byte
	var value [512]byte
	cat, key := c.catalog, keys.AppendPresent(buf[:0], c.Partition, c.App, c.Storage, p.id, p.block)
	cat.batch.Merge(key, p.present.Append(value[:0]))
	p.present = nil
	switch {
	case !p.prune:
	case p.stats.With == 0:
		cat.batch.Delete(key)
	default:
		err := cat.deleteIfEmpty(key)
		cat.err = cmp.Or(cat.err, err)
	}
}

// deleteIfEmpty deletes a presence bitmap if none of its bits are set.
func (cat *Catalog) deleteIfEmpty(key []byte) (err error) {
	if cat.value, _, err = cat.batch.Get(cat.value[:0], key); err != nil {
		return err
	}
	if bitmap, ok := storage.DecodeBitmap(cat.value); ok && bitmap == (storage.Bitmap{}) {
		cat.batch.Delete(key)
	} else {
		cat.batch.Set(key, cat.value) // Otherwise, each read would merge all earlier changes again.
	}
	return nil
}

// flush writes the property's bitmap changes and statistics to the batch.
func (p *property) flush(c *Collection) {
	cat := c.catalog
	p.merge(c)
	cat.key = keys.AppendPropertyStats(cat.key[:0], c.Partition, c.App, c.Storage, p.id)
	if p.stats.With == 0 {
		cat.batch.Delete(cat.key)
	} else {
		cat.value = storage.AppendPropertyStats(cat.value[:0], p.stats)
		cat.batch.Set(cat.key, cat.value)
	}
	p.counted = false
}

// UpdateUses updates the per-property presence bitmaps and statistics after an entity changes. The
// two slices list the entity's properties before and after the change.
func (c *Collection) UpdateUses(seq entity.Seq, before, after []index.PropertyUse) {
	for len(before) > 0 || len(after) > 0 {
		switch {
		case len(after) == 0 || (len(before) > 0 && before[0].Property < after[0].Property):
			c.mark(seq, before[0], false)
			before = before[1:]
		case len(before) == 0 || before[0].Property > after[0].Property:
			c.mark(seq, after[0], true)
			after = after[1:]
		default:
			if before[0].MultiValued != after[0].MultiValued {
				c.markSeveral(seq, after[0].Property, after[0].MultiValued)
			}
			before, after = before[1:], after[1:]
		}
	}
}

// mark updates a property's bitmap and statistics for an entity that has gained or lost the
// property.
func (c *Collection) mark(seq entity.Seq, u index.PropertyUse, has bool) {
	p := c.markCounted(u.Property)
	p.note(c, seq, has)
	if has {
		p.stats.With++
	} else {
		p.stats.With--
	}
	if u.MultiValued {
		c.markSeveral(seq, u.Property, has)
	}
}

// markSeveral records that an entity now has, or no longer has, several values for a property.
func (c *Collection) markSeveral(seq entity.Seq, id entity.PropertyID, has bool) {
	stats := &c.markCounted(id).stats
	before := len(stats.Listed)
	if has {
		stats.AddSeveral(seq)
	} else {
		stats.RemoveSeveral(seq)
	}
	c.catalog.bytes += seqSize * max(0, len(stats.Listed)-before)
}

// seqSize is the memory of an element of [storage.PropertyStats.Listed], in bytes.
const seqSize = 8

// markCounted returns the property with the given ID and schedules its statistics to be written by
// the next flush.
func (c *Collection) markCounted(id entity.PropertyID) *property {
	p := c.numbered[id]
	c.catalog.save.saveProperty(p)
	if !p.counted {
		p.counted = true
		c.counted = append(c.counted, p)
		c.markChanged()
	}
	return p
}

// UpdatePartiallyIndexed updates the number of partially indexed entities. The arguments report
// whether an entity was partially indexed before and after a change.
func (c *Collection) UpdatePartiallyIndexed(before, after bool) {
	switch {
	case before == after:
		return
	case before:
		c.PartiallyIndexed--
	default:
		c.PartiallyIndexed++
		if !c.Settings.HasPartialEntities {
			c.Settings.HasPartialEntities = true
			c.markSettingsChanged()
		}
	}
	c.markChanged()
}

// Plan returns the index plan with which an entity's index entries were written. It returns a
// Corrupt error if that plan is unknown.
func (c *Collection) Plan(e *entity.Entity) (*entity.IndexPlan, error) {
	plan, ok := c.Settings.PlanOf(e.Generation)
	if !ok {
		return nil, fault.New(fault.Corrupt, "entity %s in collection %d of application %d has unknown index generation %d", e.ID, c.ID, c.App, e.Generation)
	}
	return plan, nil
}

// LeaveGeneration records that an entity no longer uses the given index generation. When no entity
// uses an older generation, its index plan is removed.
func (c *Collection) LeaveGeneration(generation uint32) {
	i := slices.IndexFunc(c.Older, func(o storage.GenerationCount) bool { return o.Generation == generation })
	if i < 0 {
		return
	}
	c.markChanged()
	c.Older[i].Count--
	if c.Older[i].Count > 0 {
		return
	}
	c.Older = without(c.Older, func(o storage.GenerationCount) bool { return o.Generation == generation })
	c.Settings.Older = without(c.Settings.Older, func(p entity.IndexPlan) bool { return p.Generation == generation })
	c.markSettingsChanged()
}

// without returns a copy of list that omits the elements for which remove returns true.
func without[T any](list []T, remove func(T) bool) (kept []T) {
	for _, v := range list {
		if !remove(v) {
			kept = append(kept, v)
		}
	}
	return kept
}
