package query

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// This file computes aggregates from index entries. It loads only the entities that spell a group
// or have a minimum or maximum.

// indexAggregator computes an aggregation from index entries. The aggregation groups by at most one
// property, and computes sums and extremes of at most one property.
type indexAggregator struct {
	planner              *planner
	aggregation          *Aggregation
	grouped              *property // nil if there are no groups
	measured             *property // nil if the aggregation only counts
	hasSums, hasExtremes bool

	aggregateSource         // range that is being read
	among           *seqSet // if not nil, only these entities are included
	// If ranges can overlap, these sets hold the entities of earlier ranges and of the current one.
	earlier, current *seqSet
	entities         int64 // number of distinct entities found
}

// aggregateSource is an index range that provides the values of an aggregation.
type aggregateSource struct {
	indexRange
	columns    []entity.CompositeKey // properties of the index
	trailing   int                   // position of the first column that is neither fixed nor grouped
	measuredAt int                   // position of the measured property in columns
	inGroup    indexRange            // bounds of the part of a key that follows the grouped value
}

// newIndexAggregator returns nil if indexes cannot provide the values that a needs.
func (p *planner) newIndexAggregator(a *Aggregation) *indexAggregator {
	if len(a.grouping) > 1 {
		return nil
	}
	g := &indexAggregator{planner: p, aggregation: a}
	for _, i := range slices.Concat(a.grouping, a.computed) {
		output := &a.spec.Outputs[i]
		prop := &property{name: output.Property} // Only a composite index provides a system property.
		if !cond.IsSystem(prop.name) {
			prop = p.catalog.property(prop.name)
			if !prop.covered || !prop.usable || !prop.hasID {
				return nil
			}
		} else if output.Func.Groups() || prop.name == "type" {
			return nil
		}
		switch {
		case output.Func == ql.Value:
			g.grouped = prop
		case output.Func.Groups(), g.measured != nil && g.measured.name != prop.name:
			return nil
		case output.Func == ql.Min || output.Func == ql.Max:
			g.measured, g.hasExtremes = prop, true
		case p.catalog.marksRepeats():
			g.measured, g.hasSums = prop, true
		default:
			return nil
		}
	}
	return g
}

// aggregateSet aggregates a set of matching entities, or all that plans do not skip if the set is
// nil. It returns false and leaves a unchanged if the entities must be loaded instead.
func (p *planner) aggregateSet(a *Aggregation, set *seqSet) bool {
	all := int64(p.catalog.entityCount())
	size := all - int64(len(p.search.separate.skipped))
	if set != nil {
		size = int64(set.size)
	}
	if a.countsOnly() && len(a.grouping) == 0 {
		p.search.fail(a.addTotals(nil, &groupTotals{count: size}))
		return true
	}
	g := p.newIndexAggregator(a)
	if g == nil || stepsPerFetch*size < all {
		return false
	}
	if g.measured != nil {
		if g.grouped != nil || !g.measured.hasID || !p.catalog.singleValued(g.measured) {
			return false
		}
	}
	if !p.isFullyIndexed() {
		return false
	}
	prop := cmp.Or(g.grouped, g.measured)
	p.catalog.loadStats(prop)
	if int64(prop.stats.With) > int64(p.search.meter.limit-p.search.meter.examined) {
		return false // The scan would exceed the key limit, but loading the set might not.
	}
	g.among = set
	if !g.scanAll(aggregateSource{indexRange: p.propertyRange(prop.name, prop.id), columns: []entity.CompositeKey{{Property: prop.name}}, trailing: len(a.grouping)}) {
		return false
	}
	if missing := size - g.entities; missing > 0 {
		p.search.fail(a.addTotals(make([]cell, len(a.grouping)), &groupTotals{count: missing}))
	}
	return g.finish(prop.name, size)
}

// aggregateByComposite aggregates from one range of a composite index for each branch of the read
// rule. It returns false and leaves a unchanged if a branch has no suitable index.
func (p *planner) aggregateByComposite(a *Aggregation, part *collectionState) bool {
	branches := p.branches(part.rule)
	if len(branches) == 0 {
		return false
	}
	g := p.newIndexAggregator(a)
	if g == nil {
		return false
	}
	composites := p.catalog.composites()
	slices.SortStableFunc(composites, func(x, y *entity.Composite) int { return len(x.Keys) - len(y.Keys) })
	sources := make([]aggregateSource, len(branches))
	chosen := 0
	for i := range branches {
		branchPlanner := p.forBranch(&branches[i])
		chosen = slices.IndexFunc(composites, func(x *entity.Composite) (ok bool) {
			sources[i], ok = g.sourceIn(branchPlanner, x)
			return ok && branches[i].isProvenBy(&sources[i].indexRange)
		})
		if chosen < 0 {
			return false
		}
	}
	if !p.areDisjoint(branches) {
		g.earlier, g.current = p.search.newSeqSet(), p.search.newSeqSet()
	}
	return p.isFullyIndexed() && g.scanAll(sources...) && g.finish(compositeName(composites[chosen]), g.entities)
}

// sourceIn returns the range of x for the condition of p, and reports whether it proves that
// condition and provides the values. The fixed properties must be followed by the grouped one and
// then the compared one. The measured property may be anywhere after the grouped one.
func (g *indexAggregator) sourceIn(p *planner, x *entity.Composite) (aggregateSource, bool) {
	position := func(prop *property) int {
		if prop == nil {
			return len(x.Keys)
		}
		return slices.IndexFunc(x.Keys, func(k entity.CompositeKey) bool { return k.Property == prop.name })
	}
	groupedAt := position(g.grouped)
	src := aggregateSource{columns: x.Keys, measuredAt: position(g.measured)}
	if groupedAt < 0 || src.measuredAt < 0 {
		return src, false
	}
	src.indexRange = p.compositeRange(x, min(groupedAt, src.measuredAt))
	src.trailing = src.fixed + bit(g.grouped != nil)
	src.inGroup.rest = src.rest
	if g.grouped != nil && src.trailing < len(x.Keys) {
		src.inGroup = p.narrow(src.inGroup, x.Keys[src.trailing])
	}
	groupsAreAdjacent := g.grouped == nil || groupedAt == src.fixed
	if len(src.inGroup.rest) > 0 || !groupsAreAdjacent || src.measuredAt < src.trailing {
		return src, false
	}
	// Arrays multiply the entries, which could exceed the key limit. The plan of a restricted search
	// must not depend on the arrays of hidden entities.
	multiplies := func(k entity.CompositeKey) bool {
		return !p.search.meter.restricted && !p.catalog.singleValued(p.catalog.property(k.Property))
	}
	// A query that uses an index for only one purpose is served better by an ordered index.
	purposes := src.used + src.inGroup.used + bit(g.grouped != nil) + bit(g.measured != nil)
	return src, purposes >= 2 && !slices.ContainsFunc(x.Keys[src.trailing:], multiplies)
}

// smallestFlags returns the flags that select one entry for each entity, even if the entity has
// several values for the columns after the first n.
func (g *indexAggregator) smallestFlags(n int) (flags byte) {
	for i := n; i < len(g.columns); i++ {
		flags |= keys.FlagSmallest << (2 * i)
	}
	return flags
}

// areDisjoint reports whether no entity satisfies two of the branches, which must be sufficient.
func (p *planner) areDisjoint(branches []branch) bool {
	if len(branches) == 1 {
		return true
	}
	seen := map[string]bool{}
	for _, b := range branches {
		l := b.terms[0].leaf
		if l.property != branches[0].terms[0].leaf.property || !p.catalog.singleValued(l.property) || seen[string(l.run)] {
			return false
		}
		seen[string(l.run)] = true
	}
	return true
}

// scanAll adds the entries in the sources. If they lack information, because a string is
// truncated or a number is rounded or repeated, it empties the aggregation and returns false.
func (g *indexAggregator) scanAll(sources ...aggregateSource) bool {
	m := &g.planner.search.meter
	before := m.examined
	for i := range sources {
		if g.current != nil {
			for seq := range g.current.all {
				g.earlier.add(seq)
				g.current.remove(seq)
			}
		}
		g.aggregateSource = sources[i]
		if g.scan() {
			continue
		}
		g.aggregation.reset()
		if !m.restricted {
			m.limit += m.examined - before // The attempt must not make the query exceed its limit.
		}
		return false
	}
	return true
}

func (g *indexAggregator) scan() (complete bool) {
	entries := (&collector{catalog: g.planner.catalog}).scan(g.keyRange)
	perEntity := g.smallestFlags(g.fixed)
	perGroup := g.smallestFlags(g.trailing)
	perValue := perGroup &^ (keys.FlagSmallest << (2 * g.measuredAt))
	bounded := g.inGroup.isNarrowed()
	var encoded []byte // value of the current group
	for ok := entries.first(); ok && g.planner.search.err == nil; {
		if g.grouped != nil {
			rest := entries.key()[len(g.prefix):]
			encoded = append(encoded[:0], rest[:max(0, keys.ValueEnd(rest, g.columns[g.fixed].Desc))]...)
		}
		if bounded {
			ok = entries.seek(slices.Concat(g.prefix, encoded, g.inGroup.lower))
		}
		var totals groupTotals
		var extremes [2]extremeEntry
		for ; ok && (totals.count <= g.aggregation.maxWork || !g.planner.search.meter.restricted); ok = entries.next() {
			key := entries.key()
			flags := entries.value()
			rest, sameGroup := bytes.CutPrefix(key[len(g.prefix):], encoded)
			if !sameGroup {
				break
			}
			if bounded && bytes.Compare(rest, g.inGroup.upper) >= 0 {
				ok = entries.seek(keys.Successor(slices.Concat(g.prefix, encoded)))
				break
			}
			seq := keys.Tail(key)
			if len(flags) == 0 || g.planner.search.isSeparate(seq) {
				continue
			}
			if g.among != nil && !g.among.has(seq) {
				continue
			}
			if g.earlier != nil && g.earlier.has(seq) {
				continue
			}
			if flags[0]&perGroup == perGroup {
				totals.count++
				totals.newest = max(totals.newest, uint64(seq))
				g.entities += int64(bit(flags[0]&perEntity == perEntity))
				if g.current != nil {
					g.current.add(seq)
				}
			}
			if g.measured == nil || flags[0]&perValue != perValue {
				continue
			}
			if (g.hasSums && len(flags) > 1) || !g.measure(&totals.sum, &extremes, rest, seq) {
				return false
			}
		}
		if !g.addGroup(encoded, &totals, &extremes) {
			return false
		}
	}
	return true
}

// measure adds the value of the measured column to the sum and the extremes. rest is the part of a
// key that starts with the trailing columns. measure returns false if rest is malformed.
func (g *indexAggregator) measure(sum *decimalSum, extremes *[2]extremeEntry, rest []byte, seq entity.Seq) bool {
	end := 0
	for i := g.trailing; i <= g.measuredAt; i++ {
		rest = rest[end:]
		end = keys.ValueEnd(rest, g.columns[i].Desc)
		if end < 0 {
			return false
		}
	}
	if g.hasSums && rest[0] == keys.ClassNumber {
		sum.add(keys.DecodeNumber(rest[:end], g.columns[g.measuredAt].Desc))
	}
	if g.hasExtremes && rest[0] != keys.ClassMissing {
		extremes[0].offer(rest[:end], seq, -1)
		extremes[1].offer(rest[:end], seq, 1)
	}
	return true
}

// addGroup adds totals to the group with the encoded value, which it may overwrite. It returns
// false if a value is truncated, rounded or malformed.
func (g *indexAggregator) addGroup(encoded []byte, totals *groupTotals, extremes *[2]extremeEntry) bool {
	if totals.count == 0 && totals.sum.count == 0 {
		return true
	}
	var cells []cell
	if g.grouped != nil {
		if g.columns[g.fixed].Desc && len(encoded) > 0 {
			invert(encoded[1:])
		}
		value, truncated, valid := keys.DecodeValue(encoded)
		if truncated || !valid || mayBeAmbiguous(&value) {
			return false
		}
		if value.Class == entity.MissingClass {
			value = entity.Value{}
		}
		cells = []cell{{Value: value}}
	}
	g.planner.search.fail(g.aggregation.addTotals(cells, totals))
	return extremes[0].seq == 0 || g.addExtremes(cells, extremes)
}

// finish records the index's name and the number of matching entities, and gives each group the
// spelling of its newest entity. It always returns true.
func (g *indexAggregator) finish(index string, matches int64) bool {
	s := g.planner.search
	g.aggregation.index, g.aggregation.matches = index, matches
	for _, group := range g.aggregation.groups {
		if g.grouped != nil && group.cells[0].Class == entity.StringClass && s.err == nil {
			if e, found := s.getReadable(entity.End{Collection: g.planner.catalog.collection, Seq: entity.Seq(group.newest)}); found && !s.fail(s.meter.add(sizeKeys(len(e.JSON)))) {
				s.fail(g.aggregation.respell(group, &e, s.req.From.Type))
			}
		}
	}
	return true
}
