package query

import (
	"slices"

	"github.com/trellisdb/trellis/storage/keys"
)

// collectedSet is the set of entities that match part of a query's condition. Each entity is
// represented by its rank, which is its position in the default order. The ranks are sorted and
// distinct.
type collectedSet struct {
	ranks    []uint64
	inexact  bool // whether the set may include false positives
	examined int
	index    string
}

func (c *collectedSet) rows() rankIterator {
	return &rankList{ranks: c.ranks, index: c.index, size: len(c.ranks), examined: c.examined}
}

// collector reads index ranges into in-memory sets.
type collector struct {
	catalog  *catalog
	maxKeys  int  // remaining number of keys that may be examined
	reserved bool // whether the caller has already reserved memory for the set being collected
	// into, if it is not nil, receives the entities that are read from indexes, instead of the result.
	into *seqSet
}

// collect returns the set of entities that match a term. It returns false if that would require
// examining more than maxKeys keys.
func (c *catalog) collect(t *term, maxKeys int) (*collectedSet, bool) {
	k := &collector{catalog: c, maxKeys: maxKeys}
	found, ok := k.collect(t)
	return found, ok && c.search.err == nil
}

func (k *collector) collect(t *term) (*collectedSet, bool) {
	switch t.kind {
	case nothing:
		return &collectedSet{}, true
	case listed:
		return &collectedSet{ranks: t.leaf.ranks, index: t.leaf.index}, true
	case atRun:
		return k.read(t.leaf, []keyRange{{lower: t.leaf.run, upper: keys.Successor(t.leaf.run)}})
	case inRanges:
		return k.read(t.leaf, t.leaf.ranges)
	case anyOf:
		return k.collectAny(t)
	case allOf:
		return k.collectOne(t)
	}
	return nil, false
}

// collectAny returns the union of the sets of a disjunction's operands.
func (k *collector) collectAny(t *term) (*collectedSet, bool) {
	all := &collectedSet{}
	for _, part := range t.parts {
		found, ok := k.collect(part)
		if !ok {
			return nil, false
		}
		all.ranks = append(all.ranks, found.ranks...)
		all.inexact = all.inexact || found.inexact
		all.examined += found.examined
		if all.index == "" {
			all.index = found.index
		} else if all.index != found.index && found.index != "" {
			all.index = "several"
		}
	}
	slices.Sort(all.ranks)
	all.ranks = slices.Compact(all.ranks)
	return all, true
}

// collectOne returns a superset of the entities that match the conjunction t. It tries each operand
// in turn, and returns the matches of the first operand that can be evaluated without exceeding the
// limit on examined keys.
func (k *collector) collectOne(t *term) (*collectedSet, bool) {
	partLimit := k.maxKeys / len(t.parts)
	for _, part := range t.parts {
		partCollector := &collector{catalog: k.catalog, maxKeys: partLimit, into: k.into}
		found, ok := partCollector.collect(part)
		k.maxKeys -= partLimit - partCollector.maxKeys
		if ok {
			found.inexact = true
			return found, true
		}
	}
	return nil, false
}

// read returns the entities that have an index entry in the given key ranges. It skips entries that
// the function l.test rejects.
func (k *collector) read(l *leaf, ranges []keyRange) (*collectedSet, bool) {
	s := k.catalog.search
	found := &collectedSet{index: l.index, inexact: l.inexact && l.test == nil}
	for _, r := range ranges {
		if r.empty() {
			continue
		}
		k.maxKeys--
		if k.maxKeys < 0 {
			return nil, false
		}
		scan := k.scan(r)
		for ok := scan.first(); ok; ok = scan.next() {
			k.maxKeys--
			if k.maxKeys < 0 {
				return nil, false
			}
			found.examined++
			if l.test != nil {
				switch l.test(scan.key(), scan.value()) {
				case no:
					continue
				case maybe:
					found.inexact = true
				}
			}
			if k.into != nil {
				k.into.add(l.seqOf(scan.key()))
				continue
			}
			if !k.reserved && s.fail(s.meter.retain(rankSize)) {
				return nil, false
			}
			found.ranks = append(found.ranks, s.order.rank(l.seqOf(scan.key())))
		}
		if s.err != nil {
			return nil, false
		}
	}
	slices.Sort(found.ranks)
	found.ranks = slices.Compact(found.ranks)
	return found, true
}

// scan returns an iterator over a key range. All calls reuse the same iterator.
func (k *collector) scan(r keyRange) *scan {
	if k.catalog.scan == nil {
		k.catalog.scan = k.catalog.search.scan(r.lower, r.upper)
	} else {
		k.catalog.scan.setBounds(r.lower, r.upper)
	}
	return k.catalog.scan
}
