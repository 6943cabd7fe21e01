package query

import (
	"slices"

	"github.com/trellisdb/trellis/query/internal/rankset"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// nullTest returns the term for "is null" on a property that is stored in the entity's JSON.
// Indexes record an object or a location as missing, so they can only exclude entities. The term is
// therefore opaque, but has a leaf for the plans that look up missing values.
func (c *catalog) nullTest(name string) *term {
	p := c.property(name)
	if !p.covered || !p.usable {
		return &term{kind: opaque}
	}
	if !c.search.meter.restricted {
		c.loadStats(p)
		if p.stats.With == c.entityCount() {
			return constant(false)
		}
	}
	return &term{kind: opaque, leaf: &leaf{property: p, equal: &entity.Value{Class: entity.MissingClass}}}
}

func (t *term) isNullTest() bool { return t.kind == opaque && t.leaf != nil }

// hasRareNulls reports whether a null test excludes so many entities that fetching the others is
// cheaper than a scan. The search must not be restricted.
func (p *planner) hasRareNulls() bool {
	return slices.ContainsFunc(p.factors, func(f *term) bool { return f.isNullTest() && 8*f.leaf.property.stats.With > 7*p.catalog.entityCount() })
}

// maxAbsenceFilters is the maximum number of null tests in a query that read presence bitmaps.
const maxAbsenceFilters = 4

// nullCandidates returns a superset of the entities that satisfy the null tests among the
// condition's conjuncts. The set is not finite.
func (p *planner) nullCandidates() rankset.Superset {
	var sets []rankset.Superset
	for _, f := range p.factors {
		if f.isNullTest() && f.leaf.property.hasID && len(sets) < maxAbsenceFilters {
			sets = append(sets, p.catalog.lacking(f.leaf.property))
		}
	}
	return rankset.Intersect(sets...)
}

// lacking returns the set of sequence numbers that have no entry in a property's ordered index.
func (c *catalog) lacking(p *property) rankset.Superset {
	return rankset.Superset{Filter: &absenceFilter{catalog: c, property: p.id, block: ^entity.Seq(0)}}
}

// absenceFilter is the complement of a property's presence bitmaps.
type absenceFilter struct {
	catalog  *catalog
	property entity.PropertyID
	block    entity.Seq // number of the block that present covers
	present  storage.Bitmap
}

func (f *absenceFilter) LowerBound(rank uint64) uint64 {
	s := f.catalog.search
	seq := s.order.seq(rank)
	if seq/keys.PresentBlock != f.block {
		present, err := storage.ReadPresent(s.view, s.req.App, f.catalog.storage, f.property, seq)
		if s.fail(err) || s.fail(s.meter.add(1)) {
			return rankset.End
		}
		f.present = present
		f.block = seq / keys.PresentBlock
	}
	for ; seq/keys.PresentBlock == f.block && f.present.Has(seq); seq = s.order.seq(rank) {
		rank++
	}
	return rank
}
