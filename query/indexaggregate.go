package query

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// This file computes counts and sums from indexes, without loading entities.

// indexAggregator computes an aggregation from index entries. The aggregation groups by at most one
// property, and sums at most one property.
type indexAggregator struct {
	p       *planner
	a       *Aggregation
	grouped *property // nil if there are no groups
	summed  *property // nil if the aggregation only counts

	columns  []entity.CompositeKey // properties of the index
	fixed    int                   // number of leading columns that are part of the scanned prefix
	sumAt    int                   // position of summed in columns
	among    *seqSet               // if not nil, only these entities are included
	entities int64                 // number of distinct entities found
}

// newIndexAggregator returns nil if indexes cannot provide the values that a needs.
func (p *planner) newIndexAggregator(a *Aggregation) *indexAggregator {
	if len(a.grouping) > 1 || p.c.settings.HasPartialEntities || !a.countsOnly() && !p.c.marksRepeats() {
		return nil
	}
	g := &indexAggregator{p: p, a: a}
	for _, i := range slices.Concat(a.grouping, a.computed) {
		output := &a.spec.Outputs[i]
		if _, system := systemNames[output.Property]; system {
			return nil
		}
		switch prop := p.c.property(output.Property); {
		case !prop.covered || !prop.usable || !prop.hasID:
			return nil
		case output.Func == ql.Value:
			g.grouped = prop
		case (output.Func == ql.Sum || output.Func == ql.Avg) && (g.summed == nil || g.summed == prop):
			g.summed = prop
		default:
			return nil
		}
	}
	return g
}

// aggregateSet aggregates a set of matching entities, or all entities if the set is nil. It returns
// false and leaves a unchanged if the entities must be loaded instead.
func (p *planner) aggregateSet(a *Aggregation, set *seqSet) bool {
	all := int64(p.c.entityCount())
	size := all
	if set != nil {
		size = int64(set.size)
	}
	if a.countsOnly() && len(a.grouping) == 0 {
		p.s.fail(a.addTotals(nil, &groupTotals{count: size}))
		return true
	}
	g := p.newIndexAggregator(a)
	if g == nil || stepsPerFetch*size < all {
		return false
	}
	if g.summed != nil && (g.grouped != nil || !p.c.singleValued(g.summed)) {
		return false
	}
	prop := cmp.Or(g.grouped, g.summed)
	if p.c.loadStats(prop); int64(prop.present) > int64(p.s.meter.limit-p.s.meter.examined) {
		return false // The scan would exceed the key limit, but loading the set might not.
	}
	g.columns, g.among = []entity.CompositeKey{{Property: prop.name}}, set
	if !g.scanAll(keys.AppendOrdered(nil, p.s.view.Partition(), p.s.req.App, p.c.c, prop.id)) {
		return false
	}
	if missing := size - g.entities; missing > 0 {
		p.s.fail(a.addTotals(make([]cell, len(a.grouping)), &groupTotals{count: missing}))
	}
	return g.finish(prop.name, size)
}

// aggregateByComposite aggregates from a composite index whose leading properties the condition and
// the read rule fix. The grouping property must follow them, and the summed property may be
// anywhere after that. It returns false and leaves a unchanged if there is no such index.
func (p *planner) aggregateByComposite(a *Aggregation, part *collectionState) bool {
	composites := p.c.composites()
	if len(composites) == 0 {
		return false
	}
	g := p.newIndexAggregator(a)
	if g == nil {
		return false
	}
	slices.SortStableFunc(composites, func(x, y *entity.Composite) int { return len(x.Keys) - len(y.Keys) })
	// Arrays multiply the entries, which could exceed the key limit. A restricted search has no key
	// limit, and its plan must not depend on the arrays of hidden entities.
	multiplies := func(k entity.CompositeKey) bool {
		return part.rule == nil && !p.c.singleValued(p.c.property(k.Property))
	}
	alternatives := p.disjointAlternatives(part.rule)
	for _, x := range composites {
		// A query that uses fewer than two properties is served better by an ordered index.
		for n := 2 - bit(g.grouped != nil) - bit(g.summed != nil); n <= len(x.Keys); n++ {
			if !g.useColumns(x.Keys, n) {
				continue
			}
			if prefixes := p.fixedPrefixes(x, n, alternatives); prefixes != nil && !slices.ContainsFunc(x.Keys[g.trailing():], multiplies) {
				return g.scanAll(prefixes...) && g.finish(compositeName(x), g.entities)
			}
		}
	}
	return false
}

// useColumns selects the columns of an index and the number of fixed ones. It reports whether the
// other columns provide the values that the aggregation needs.
func (g *indexAggregator) useColumns(columns []entity.CompositeKey, fixed int) bool {
	position := func(p *property) int {
		return slices.IndexFunc(columns, func(k entity.CompositeKey) bool { return p != nil && k.Property == p.name })
	}
	g.columns, g.fixed, g.sumAt = columns, fixed, position(g.summed)
	return (g.grouped == nil || position(g.grouped) == fixed) && (g.summed == nil || g.sumAt >= g.trailing())
}

// trailing returns the position of the first column that is neither fixed nor grouped.
func (g *indexAggregator) trailing() int { return g.fixed + bit(g.grouped != nil) }

// smallestFlags returns the flags that select one entry for each entity, even if the entity has
// several values for the columns after the first n.
func (g *indexAggregator) smallestFlags(n int) (flags byte) {
	for i := n; i < len(g.columns); i++ {
		flags |= keys.FlagSmallest << (2 * i)
	}
	return flags
}

// fixedPrefixes returns the [planner.fixedPrefix] of the condition for each alternative of a read
// rule, or nil if an alternative has none.
func (p *planner) fixedPrefixes(x *entity.Composite, n int, alternatives [][]*term) (prefixes [][]byte) {
	for _, terms := range alternatives {
		prefix := p.fixedPrefix(x, n, slices.Concat(terms, p.factors))
		if prefix == nil {
			return nil
		}
		prefixes = append(prefixes, prefix)
	}
	return prefixes
}

// disjointAlternatives splits a read rule, which may be nil, into conjunctions of which each
// readable entity satisfies exactly one. It returns nil if it cannot.
func (p *planner) disjointAlternatives(rule ql.Node) (alternatives [][]*term) {
	switch root := p.c.term(rule); root.kind {
	case everything:
		return [][]*term{nil}
	case allOf:
		return [][]*term{root.parts}
	case anyOf:
		seen := map[string]bool{}
		for _, t := range root.parts {
			if t.kind != atRun || t.leaf.property == nil || t.leaf.property != root.parts[0].leaf.property || !p.c.singleValued(t.leaf.property) || seen[string(t.leaf.run)] {
				return nil
			}
			seen[string(t.leaf.run)], alternatives = true, append(alternatives, []*term{t})
		}
		return alternatives
	default:
		return [][]*term{{root}}
	}
}

// fixedPrefix returns the key prefix of the entries in x that satisfy all factors. It returns nil
// unless the factors are exactly one equality for each of the first n properties of x.
func (p *planner) fixedPrefix(x *entity.Composite, n int, factors []*term) []byte {
	prefix := p.compositePrefix(x)
	for _, key := range x.Keys[:n] {
		f := equalOn(factors, key.Property)
		if f == nil {
			return nil
		}
		prefix = appendEncoded(prefix, f.leaf.equal, key.Desc)
		factors = slices.DeleteFunc(factors, func(o *term) bool { return o.kind == atRun && bytes.Equal(o.leaf.run, f.leaf.run) })
	}
	if len(factors) > 0 {
		return nil
	}
	return prefix
}

// scanAll adds the entries under the prefixes. If they lack information, because a string is
// truncated or a number is repeated, it empties the aggregation and returns false.
func (g *indexAggregator) scanAll(prefixes ...[]byte) bool {
	m := &g.p.s.meter
	before := m.examined
	for _, prefix := range prefixes {
		if g.scan(prefix) {
			continue
		}
		if g.a.reset(); !m.restricted {
			m.limit += m.examined - before // The attempt must not make the query exceed its limit.
		}
		return false
	}
	return true
}

func (g *indexAggregator) scan(prefix []byte) (complete bool) {
	entries := (&collector{c: g.p.c}).scan(keyRange{prefix, keys.Successor(prefix)})
	perEntity, perGroup := g.smallestFlags(g.fixed), g.smallestFlags(g.trailing())
	perNumber := perGroup &^ (keys.FlagSmallest << (2 * max(g.sumAt, 0)))
	var encoded []byte // value of the current group
	for ok := entries.first(); ok && g.p.s.err == nil; {
		if g.grouped != nil {
			rest := entries.key()[len(prefix):]
			encoded = append(encoded[:0], rest[:max(0, keys.ValueEnd(rest, g.columns[g.fixed].Desc))]...)
		}
		var totals groupTotals
		for ; ok && totals.count <= g.a.maxWork; ok = entries.next() {
			key, flags := entries.key(), entries.value()
			rest, sameGroup := bytes.CutPrefix(key[len(prefix):], encoded)
			if !sameGroup {
				break
			}
			seq := keys.Tail(key)
			if len(flags) == 0 || g.among != nil && !g.among.has(seq) {
				continue
			}
			if flags[0]&perGroup == perGroup {
				totals.count, totals.newest = totals.count+1, max(totals.newest, uint64(seq))
				g.entities += int64(bit(flags[0]&perEntity == perEntity))
			}
			if g.summed != nil && flags[0]&perNumber == perNumber && (len(flags) > 1 || !g.addNumber(&totals.sum, rest)) {
				return false
			}
		}
		if !g.addGroup(encoded, &totals) {
			return false
		}
	}
	return true
}

// addNumber adds the value of the summed column to sum if it is a number. rest is the part of a key
// that starts with the trailing columns. addNumber returns false if rest is malformed.
func (g *indexAggregator) addNumber(sum *exactSum, rest []byte) bool {
	end := 0
	for i := g.trailing(); i <= g.sumAt; i++ {
		rest = rest[end:]
		if end = keys.ValueEnd(rest, g.columns[i].Desc); end < 0 {
			return false
		}
	}
	if rest[0] == keys.ClassNumber {
		sum.add(keys.DecodeNumber(rest[:end], g.columns[g.sumAt].Desc))
	}
	return true
}

// addGroup adds totals to the group with the encoded value, which it may overwrite. It returns
// false if the value is truncated or malformed.
func (g *indexAggregator) addGroup(encoded []byte, totals *groupTotals) bool {
	if totals.count == 0 && totals.sum.count == 0 {
		return true
	}
	var cells []cell
	if g.grouped != nil {
		if g.columns[g.fixed].Desc && len(encoded) > 0 {
			invert(encoded[1:])
		}
		value, truncated, valid := keys.DecodeValue(encoded)
		if truncated || !valid {
			return false
		}
		if value.Class == entity.MissingClass {
			value = entity.Value{}
		}
		cells = []cell{{Value: value}}
	}
	g.p.s.fail(g.a.addTotals(cells, totals))
	return true
}

// finish records the index's name and the number of matching entities, and gives each group the
// spelling of its newest entity. It always returns true.
func (g *indexAggregator) finish(index string, matches int64) bool {
	s := g.p.s
	g.a.index, g.a.matches = index, matches
	for _, group := range g.a.groups {
		if g.grouped != nil && group.cells[0].Class == entity.StringClass && s.err == nil {
			if e, found := s.getReadable(entity.End{Collection: g.p.c.c, Seq: entity.Seq(group.newest)}); found && !s.fail(s.meter.add(sizeKeys(len(e.JSON)))) {
				s.fail(g.a.respell(group, &e, s.req.From.Type))
			}
		}
	}
	return true
}
