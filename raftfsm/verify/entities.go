package verify

import (
	"bytes"
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

func (c *checker) entity(k, v []byte) error {
	id, seq, ok := keys.DecodeEntity(k)
	e, err := entity.DecodeRecord(v)
	if !ok || err != nil {
		c.problem(k, "malformed entity record")
		return nil
	}
	c.report.Entities++
	n, err := c.storageStats(c.app, id)
	if err != nil {
		return err
	}
	n.entities++
	n.highest = max(n.highest, e.Seq, e.Rev)
	if e.Seq != seq || e.Rev < seq {
		c.problem(k, "entity %s has sequence number %d and revision %d, which do not match its key", e.ID, e.Seq, e.Rev)
		return nil
	}
	n.generations[e.Generation]++
	if err := c.build(n, &e); err != nil {
		c.problem(k, "entity %s: %v", e.ID, err)
	}
	if c.entries.HasOmissions() {
		n.partiallyIndexed++
	}
	entries := c.entries.Entries()
	for i := range entries {
		want := &entries[i]
		if !want.IsExclusive() {
			n.sum(keys.KindOf(want.Key)).wanted += c.fingerprint(want.Key, want.Value)
			continue
		}
		got, ok, err := c.get(want.Key)
		if err != nil {
			return err
		}
		c.compare(k, &e, want, got, ok)
	}
	for _, u := range c.entries.Uses() {
		n.sum(keys.KindPresent).wanted += c.fingerprintOf(u.Property, seq)
		at := n.positions[u.Property]
		counted := &n.uses[at]
		counted.with++
		if u.MultiValued {
			counted.several++
			if p := &n.properties[at]; len(p.Listed) > 0 && !slices.Contains(p.Listed, seq) {
				c.problem(k, "entity %s has multiple values for property %s, but the statistics record does not list it", e.ID, p.Name)
			}
		}
	}
	if err := c.constraints(k, n, &e); err != nil {
		return err
	}
	if err := c.hasBlob(k, n.ID, &e); err != nil {
		return err
	}
	return c.edgeFlags(k, n.ID, &e)
}

// build fills c.entries with the expected index entries of an entity.
func (c *checker) build(n *collectionStats, e *entity.Entity) error {
	c.entries.Reset()
	plan, ok := n.settings.PlanOf(e.Generation)
	if !ok {
		return fault.New(fault.Corrupt, "unknown index generation %d", e.Generation)
	}
	return c.entries.Build(&n.Collection, plan, e)
}

// compare reports a problem if an entity's index entry is missing or has the wrong value.
func (c *checker) compare(k []byte, e *entity.Entity, want *index.Entry, got []byte, ok bool) {
	if !ok {
		c.problem(want.Key, "missing index entry for entity %s at key %x", e.ID, k)
	} else if !bytes.Equal(got, want.Value) {
		c.problem(want.Key, "index entry value %x does not match entity %s", got, e.ID)
	}
}

func (c *checker) where(k, v []byte) error {
	id, ok := keys.DecodeUUID(k)
	end, valid := keys.DecodeEnd(v)
	if !ok || !valid {
		c.problem(k, "malformed entity ID index entry")
		return nil
	}
	stored, err := c.view.StorageOf(c.app, end.Collection)
	if err != nil {
		return err
	}
	e, err := c.referencedEntity(k, stored, end.Seq)
	if err != nil {
		return err
	}
	if e != nil && e.ID != id {
		c.problem(k, "index entry refers to sequence number %d, which is not entity %s", end.Seq, id)
	}
	return nil
}

// referencedEntity returns the entity that an index entry refers to. If the entity is missing or
// malformed, it reports a problem and returns nil.
func (c *checker) referencedEntity(k []byte, collection entity.StorageID, seq entity.Seq) (*entity.Entity, error) {
	c.key = keys.AppendEntity(c.key[:0], c.view.Partition(), c.app, collection, seq)
	raw, ok, err := c.get(c.key)
	if err != nil {
		return nil, err
	}
	if !ok {
		c.problem(k, "index entry refers to entity %d, which does not exist", seq)
		return nil, nil
	}
	e, err := entity.DecodeRecord(raw)
	if err != nil {
		c.problem(k, "index entry refers to malformed entity %d", seq)
		return nil, nil
	}
	return &e, nil
}

func (c *checker) unique(k, v []byte) error {
	collection, _, _, ok := keys.DecodeUnique(k)
	seq, valid := keys.DecodeSeq(v)
	if !ok || !valid {
		c.problem(k, "malformed unique index entry")
		return nil
	}
	e, err := c.referencedEntity(k, collection, seq)
	if err != nil || e == nil {
		return err
	}
	n, err := c.storageStats(c.app, collection)
	if err != nil {
		return err
	}
	_ = c.build(n, e) // Any error is reported when the entity itself is checked.
	if !c.entries.Has(k) {
		c.problem(k, "entity %s does not have this unique value", e.ID)
	}
	return nil
}
