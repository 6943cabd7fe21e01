package verify

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"hash/maphash"
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// sum holds two sums of hashes (fingerprints): one over the expected entries of an index and one
// over the entries actually found. Equal sums mean that the index is correct. The checker searches
// for individual mismatches only if the sums differ.
type sum struct{ wanted, found uint64 }

func (n *collectionStats) sum(kind byte) *sum {
	s := n.sums[kind]
	if s == nil {
		s = new(sum)
		n.sums[kind] = s
	}
	return s
}

func (c *checker) fingerprint(key, value []byte) uint64 {
	var h maphash.Hash
	h.SetSeed(c.seed)
	_, _ = h.Write(key)
	_, _ = h.Write(value)
	_ = h.WriteByte(byte(len(value)))
	return h.Sum64()
}

// fingerprintOf returns a hash of a property ID and an entity's sequence number. The pair
// identifies one bit of a presence bitmap.
func (c *checker) fingerprintOf(property entity.PropertyID, seq entity.Seq) uint64 {
	var b [12]byte
	binary.BigEndian.PutUint32(b[:], uint32(property))
	binary.BigEndian.PutUint64(b[4:], uint64(seq))
	return maphash.Bytes(c.seed, b[:])
}

// indexEntry adds the hash of a stored index entry to the running checksum of its index.
func (c *checker) indexEntry(k, v []byte) error {
	kind, id, _, rest, ok := keys.DecodeIndex(k)
	if !ok || len(rest) < 8 {
		c.problem(k, "malformed index key")
		return nil
	}
	n, err := c.storageStats(c.app, id)
	if err == nil {
		n.sum(kind).found += c.fingerprint(k, v)
	}
	return err
}

// present adds a hash of each set bit in a presence bitmap to the collection's running checksum.
func (c *checker) present(k, v []byte) error {
	return c.eachPresent(k, v, func(n *collectionStats, property entity.PropertyID, seq entity.Seq) error {
		n.sum(keys.KindPresent).found += c.fingerprintOf(property, seq)
		return nil
	})
}

func (c *checker) eachPresent(k, v []byte, visit func(n *collectionStats, property entity.PropertyID, seq entity.Seq) error) error {
	id, property, first, ok := keys.DecodePresent(k)
	bitmap, valid := storage.DecodeBitmap(v)
	if !ok || !valid {
		c.problem(k, "malformed bitmap")
		return nil
	}
	n, err := c.storageStats(c.app, id)
	if err != nil {
		return err
	}
	for seq := first; seq < first+keys.PresentBlock; seq++ {
		if bitmap.Has(seq) {
			if err := visit(n, property, seq); err != nil {
				return err
			}
		}
	}
	return nil
}

// collectionMetadata checks a key that stores a collection's settings or property statistics. It
// also loads the collection's metadata, which registers the collection for the consistency checks
// that run after the scan.
func (c *checker) collectionMetadata(k []byte, id entity.CollectionID, ok bool) error {
	if !ok {
		c.problem(k, "malformed collection metadata key")
		return nil
	}
	_, err := c.statsOf(c.app, id)
	return err
}

// compareIndexes verifies the statistics of all indexes, and searches for mismatches in each index
// whose fingerprint sums differ.
func (c *checker) compareIndexes(ctx context.Context) error {
	for _, at := range c.order {
		n := c.collections[at]
		c.app = at.app
		c.compareGenerations(n)
		for i, p := range n.properties {
			if got := n.uses[i]; p.With != got.with || p.Several != got.several {
				key := keys.AppendPropertyStats(nil, n.Partition, n.App, n.Storage, p.ID)
				c.problem(key, "statistics record counts %d entities with property %s and %d with multiple values, but found %d and %d", p.With, p.Name, p.Several, got.with, got.several)
			}
		}
		for _, kind := range []byte{keys.KindOrdered, keys.KindComposite, keys.KindWord, keys.KindGeo, keys.KindPresent, keys.KindLeftOut, keys.KindConstraint, keys.KindSearch} {
			if s := n.sum(kind); s.wanted != s.found {
				if err := c.findMismatches(ctx, n, kind); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// compareGenerations checks, for each outdated index plan, that the stored entity count equals the
// number of entities that are still indexed under that plan.
func (c *checker) compareGenerations(n *collectionStats) {
	key := keys.AppendCollection(nil, n.Partition, n.App, n.ID)
	counted := map[uint32]bool{n.settings.Plan.Generation: true}
	for _, o := range n.counters.Older {
		counted[o.Generation] = true
		if _, ok := n.settings.PlanOf(o.Generation); !ok {
			c.problem(key, "entity count is stored for index generation %d, which is not in the settings", o.Generation)
		}
		if got := n.generations[o.Generation]; got != o.Count || got == 0 {
			c.problem(key, "stored entity count is %d for generation %d, but found %d", o.Count, o.Generation, got)
		}
	}
	for _, p := range n.settings.Older {
		if !counted[p.Generation] {
			c.problem(key, "missing entity count for index generation %d", p.Generation)
		}
	}
}

// errReportFull stops a scan when the report has reached maxProblems.
var errReportFull = errors.New("maximum number of reported problems reached")

// findMismatches reports the entries of an index that are missing, incorrect or superfluous.
func (c *checker) findMismatches(ctx context.Context, n *collectionStats, kind byte) error {
	lower, upper := keys.EntityRange(n.Partition, n.App, n.Storage)
	err := c.each(ctx, lower, upper, func(k, v []byte) error { return c.findMissing(n, kind, k, v) })
	if err == nil {
		lower, upper = keys.IndexRange(n.Partition, n.App, n.Storage, kind)
		err = c.each(ctx, lower, upper, func(k, v []byte) error { return c.findSuperfluous(n, kind, k, v) })
	}
	return err
}

// each calls visit for each key in a range, and stops early if the report is full.
func (c *checker) each(ctx context.Context, lower, upper []byte, visit func(k, v []byte) error) error {
	err := c.view.Each(lower, upper, func(k, v []byte) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		if c.report.Found >= maxProblems {
			return errReportFull
		}
		return visit(k, v)
	})
	if errors.Is(err, errReportFull) {
		return nil
	}
	return err
}

// findMissing reports a problem for each of an entity's entries that is missing or incorrect in the
// index of the given kind.
func (c *checker) findMissing(n *collectionStats, kind byte, k, v []byte) error {
	e, err := entity.DecodeRecord(v)
	if err != nil || c.build(n, &e) != nil {
		return nil // The error was reported when the entity was checked.
	}
	if kind == keys.KindPresent {
		for _, u := range c.entries.Uses() {
			key := keys.AppendPresent(nil, n.Partition, n.App, n.Storage, u.Property, e.Seq)
			bitmap, err := storage.ReadPresent(c.view, n.App, n.Storage, u.Property, e.Seq)
			if err != nil && !fault.Is(err, fault.Corrupt) {
				return err
			}
			if !bitmap.Has(e.Seq) {
				c.problem(key, "missing bitmap bit: entity %s at key %x has property %d", e.ID, k, u.Property)
			}
		}
		return nil
	}
	entries := c.entries.Entries()
	for i := range entries {
		want := &entries[i]
		if keys.KindOf(want.Key) != kind {
			continue
		}
		got, ok, err := c.get(want.Key)
		if err != nil {
			return err
		}
		c.compare(k, &e, want, got, ok)
	}
	return nil
}

// findSuperfluous reports a problem if an index entry is not among the expected entries of the
// entity that it refers to.
func (c *checker) findSuperfluous(n *collectionStats, kind byte, k, v []byte) error {
	if kind == keys.KindPresent {
		return c.eachPresent(k, v, func(_ *collectionStats, property entity.PropertyID, seq entity.Seq) error {
			if err := c.entriesOf(n, seq); err != nil {
				return err
			}
			_, hasProperty := slices.BinarySearchFunc(c.entries.Uses(), property, func(u index.PropertyUse, p entity.PropertyID) int { return cmp.Compare(u.Property, p) })
			if !hasProperty {
				c.problem(k, "superfluous bitmap bit: entity %d does not have property %d", seq, property)
			}
			return nil
		})
	}
	_, _, property, rest, ok := keys.DecodeIndex(k)
	if !ok || len(rest) < 8 {
		return nil // The malformed key was reported during the main scan.
	}
	seq := keys.Tail(k)
	if kind == keys.KindOrdered && (property == keys.PropCreated || property == keys.PropModified) {
		seq = keys.TimeTail(k)
	}
	if err := c.entriesOf(n, seq); err != nil {
		return err
	}
	if !c.entries.Has(k) {
		c.problem(k, "superfluous index entry for entity %d", seq)
	}
	return nil
}

// entriesOf fills c.entries with the expected index entries of the entity with the given sequence
// number. The set is empty if the entity does not exist.
func (c *checker) entriesOf(n *collectionStats, seq entity.Seq) error {
	c.entries.Reset()
	c.key = keys.AppendEntity(c.key[:0], n.Partition, n.App, n.Storage, seq)
	raw, ok, err := c.get(c.key)
	if err != nil || !ok {
		return err
	}
	if e, err := entity.DecodeRecord(raw); err == nil {
		_ = c.build(n, &e) // Any error was reported when the entity was checked.
	}
	return nil
}
