package query

import (
	"strings"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// compositeName formats a composite index as it appears in the collection settings.
func compositeName(x *entity.Composite) string {
	parts := make([]string, len(x.Keys))
	for i, key := range x.Keys {
		parts[i] = key.Property
		if key.Desc {
			parts[i] += " desc"
		}
	}
	return "[" + strings.Join(parts, ", ") + "]"
}

// compositeWalk returns an iterator that reads the composite index x in the query's sort order, or
// nil if the index cannot serve the query. To serve the query, the index must start with zero or
// more properties that the condition constrains to a single value, followed by the query's sort
// keys. The sort directions must either all match those of the index or all be reversed.
//
// A multi-valued property has several index entries per entity; the iterator uses only the entry
// for the value that the entity sorts by. If the index has further properties after the sort keys,
// the iterator still visits each entity once, but ties are not in the correct order.
func (p *planner) compositeWalk(x *entity.Composite) *orderedWalk {
	s := p.search
	r := p.compositeRange(x, len(x.Keys))
	at := r.fixed
	if at == len(x.Keys) || x.Keys[at].Property != s.order.keys[0].property {
		return nil
	}
	w := &orderedWalk{indexRange: r, index: compositeName(x)}
	v := &valueWalk{search: s, index: w.index, prefix: r.prefix, bounds: r.keyRange}
	for _, key := range s.order.keys {
		i := at + w.values
		isComputed := key.kind == byDistance || key.kind == byType || key.kind == byCollation
		if isComputed || i == len(x.Keys) || key.property != x.Keys[i].Property {
			break
		}
		back := key.desc != x.Keys[i].Desc
		if w.values > 0 && back != v.back {
			break
		}
		v.back = back
		v.desc = append(v.desc, x.Keys[i].Desc)
		v.mask |= flagOf(&s.order.keys[w.values]) << (2 * i)
		w.values++
	}
	if w.values == 0 {
		return nil
	}
	trailing := at + w.values
	for i := trailing; i < len(x.Keys); i++ {
		v.mask |= keys.FlagSmallest << (2 * i)
	}
	w.tieOrder = compositeGroups(s.order, w.values, trailing < len(x.Keys))
	w.walk = v
	w.start = func() { v.start(p.resumeAt(w)) }
	return w
}

// compositeGroups returns the method for breaking ties between entities that have equal sort values
// in a composite index.
func compositeGroups(o *order, values int, more bool) tieOrder {
	last := &o.keys[values-1]
	switch {
	case last.kind == byModified:
		return byPosition
	case last.kind == byCreated && !last.desc:
		return oldestFirst
	case values < len(o.keys):
		return byPosition
	case more:
		return newestFirst
	}
	return alreadySorted
}
