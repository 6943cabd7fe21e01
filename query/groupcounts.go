package query

import (
	"bytes"
	"slices"

	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// This file counts entities by group from indexes, without loading them.

// countedProperty returns the property by which an aggregation groups, if that is its only grouping
// column, it only counts, and the property's indexes list every entity. Otherwise it returns nil.
func (p *planner) countedProperty(a *Aggregation) *property {
	if !a.countsOnly() || len(a.grouping) != 1 || p.c.settings.HasPartialEntities {
		return nil
	}
	output := &a.spec.Outputs[a.grouping[0]]
	if _, system := systemNames[output.Property]; system || output.Func != ql.Value {
		return nil
	}
	if prop := p.c.property(output.Property); prop.covered && prop.usable && prop.hasID {
		return prop
	}
	return nil
}

// countSet aggregates a set of matching entities, or all entities if the set is nil. It returns
// false and leaves a unchanged if the entities must be loaded instead.
func (p *planner) countSet(a *Aggregation, set *seqSet) bool {
	size := int64(p.c.entityCount())
	if set != nil {
		size = int64(set.size)
	}
	if a.countsOnly() && len(a.grouping) == 0 {
		p.s.fail(a.addCount(nil, size, 0))
		return true
	}
	prop := p.countedProperty(a)
	if prop == nil || stepsPerFetch*size < int64(p.c.entityCount()) {
		return false
	}
	counter := groupCounter{p: p, a: a, among: set}
	if !counter.count(keys.AppendOrdered(nil, p.s.view.Partition(), p.s.req.App, p.c.c, prop.id), false, 0, 0) {
		return false
	}
	if missing := size - counter.entities; missing > 0 {
		p.s.fail(a.addCount([]cell{{}}, missing, 0))
	}
	return counter.finish(size)
}

// countByComposite counts by group from a composite index whose leading properties the condition
// and the read rule fix, and whose next property defines the groups. It returns false and leaves a
// unchanged if there is no such index.
func (p *planner) countByComposite(a *Aggregation, part *collectionState) bool {
	prop := p.countedProperty(a)
	if prop == nil {
		return false
	}
	alternatives := p.disjointAlternatives(part.rule)
	for _, x := range p.c.composites() {
		at := slices.IndexFunc(x.Keys, func(k entity.CompositeKey) bool { return k.Property == prop.name })
		prefixes := p.fixedPrefixes(x, at, alternatives)
		if prefixes == nil {
			continue
		}
		counter := groupCounter{p: p, a: a}
		for _, prefix := range prefixes {
			if !counter.count(prefix, x.Keys[at].Desc, at, smallestFlags(x, at+1)) {
				return false
			}
		}
		return counter.finish(counter.entities)
	}
	return false
}

// totalByComposite counts all matches from a composite index in which the condition and the read
// rule fix at least two leading properties. This replaces the seeks of an intersection with one
// sequential scan. It returns false and leaves a unchanged if there is no such index.
func (p *planner) totalByComposite(a *Aggregation, part *collectionState) bool {
	if !a.countsOnly() || len(a.grouping) > 0 || p.c.settings.HasPartialEntities {
		return false
	}
	composites := p.c.composites()
	if len(composites) == 0 {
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
		for n := 2; n <= len(x.Keys); n++ {
			if prefixes := p.fixedPrefixes(x, n, alternatives); prefixes != nil && !slices.ContainsFunc(x.Keys[n:], multiplies) {
				p.s.fail(a.addCount(nil, p.countEntries(prefixes, smallestFlags(x, n), a.maxWork), 0))
				return true
			}
		}
	}
	return false
}

// countEntries returns the number of index entries under the prefixes that have the required flags.
// It stops counting when the number exceeds limit.
func (p *planner) countEntries(prefixes [][]byte, required byte, limit int64) (count int64) {
	for _, prefix := range prefixes {
		entries := (&collector{c: p.c}).scan(keyRange{prefix, keys.Successor(prefix)})
		for ok := entries.first(); ok && count <= limit; ok = entries.next() {
			if flags := entries.value(); len(flags) == 1 && flags[0]&required == required {
				count++
			}
		}
	}
	return count
}

// smallestFlags returns the flags that select one entry of x for each entity, even if the entity
// has several values for the properties after the first n.
func smallestFlags(x *entity.Composite, n int) (flags byte) {
	for i := n; i < len(x.Keys); i++ {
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
	if n < 1 {
		return nil
	}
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

// groupCounter counts the index entries for each value of a property.
type groupCounter struct {
	p        *planner
	a        *Aggregation
	among    *seqSet // if not nil, only these entities are counted
	entities int64   // number of distinct entities counted
}

// count adds the entries under prefix, in which the property's value follows the prefix. position
// is the index of the property in the entries, and only entries with the required flags count. If a
// value is truncated, count empties the aggregation and returns false.
func (g *groupCounter) count(prefix []byte, descending bool, position int, required byte) bool {
	s := g.p.s
	entries := (&collector{c: g.p.c}).scan(keyRange{prefix, keys.Successor(prefix)})
	var encoded []byte
	for ok := entries.first(); ok; {
		rest := entries.key()[len(prefix):]
		end := keys.ValueEnd(rest, descending)
		if end < 0 {
			g.a.reset()
			return false
		}
		encoded = append(encoded[:0], rest[:end]...)
		var count int64
		var newest entity.Seq
		for ; ok && bytes.HasPrefix(entries.key()[len(prefix):], encoded); ok = entries.next() {
			seq, flags := keys.Tail(entries.key()), entries.value()
			if len(flags) == 1 && flags[0]&required == required && (g.among == nil || g.among.has(seq)) {
				count, newest = count+1, max(newest, seq)
				g.entities += int64(flags[0] >> (2 * position) & keys.FlagSmallest)
			}
		}
		if descending {
			invert(encoded[1:])
		}
		value, truncated, valid := keys.DecodeValue(encoded)
		if count > 0 && (truncated || !valid) {
			g.a.reset()
			return false
		}
		if value.Class == entity.MissingClass {
			value = entity.Value{}
		}
		if count > 0 && s.fail(g.a.addCount([]cell{{Value: value}}, count, uint64(newest))) {
			break
		}
	}
	return true
}

// finish sets the number of matching entities, and gives each group the spelling of its newest
// entity. It always returns true.
func (g *groupCounter) finish(matches int64) bool {
	s := g.p.s
	g.a.matches = matches
	for _, group := range g.a.groups {
		if c := &group.cells[0]; c.Class == entity.StringClass && s.err == nil {
			if e, found := s.getReadable(entity.End{Collection: g.p.c.c, Seq: entity.Seq(group.newest)}); found && !s.fail(s.meter.add(sizeKeys(len(e.JSON)))) {
				s.fail(g.a.respell(group, &e, s.req.From.Type))
			}
		}
	}
	return true
}
