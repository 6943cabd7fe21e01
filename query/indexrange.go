package query

import (
	"bytes"
	"slices"

	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// indexRange is the part of an index that contains every fully indexed match of a condition.
type indexRange struct {
	keyRange
	prefix []byte  // key prefix that ends with the values of the fixed properties
	fixed  int     // number of leading properties for which the condition allows only one value
	used   int     // number of conjuncts that limit the range
	rest   []*term // conjuncts that an entry in the range does not prove
}

// isNarrowed reports whether a comparison limits the property that follows the fixed ones.
func (r *indexRange) isNarrowed() bool { return r.used > r.fixed }

// compositeRange returns the range of x for the planner's condition. Equalities and null tests fix
// at most maxFixed leading properties, and comparisons limit the next one. Every plan that reads a
// composite index gets its keys from this function.
func (p *planner) compositeRange(x *entity.Composite, maxFixed int) indexRange {
	r := indexRange{prefix: keys.AppendComposite(nil, p.search.view.Partition(), p.search.req.App, p.catalog.storage, x.Number), rest: p.factors}
	for _, key := range x.Keys[:maxFixed] {
		i := slices.IndexFunc(r.rest, func(f *term) bool { return (f.isEquality() || f.isNullTest()) && f.leaf.property.name == key.Property })
		if i < 0 {
			break
		}
		f := r.rest[i]
		if key.Desc {
			r.prefix = keys.AppendDescending(r.prefix, f.leaf.equal)
		} else {
			r.prefix = keys.AppendValue(r.prefix, f.leaf.equal)
		}
		r.fixed++
		r.used++
		r.rest = slices.DeleteFunc(slices.Clone(r.rest), f.implies)
	}
	var next entity.CompositeKey
	if r.fixed < len(x.Keys) {
		next = x.Keys[r.fixed]
	}
	return p.narrow(r, next)
}

// propertyRange returns the range of a property's ordered index for the planner's condition.
func (p *planner) propertyRange(name string, id entity.PropertyID) indexRange {
	prefix := keys.AppendOrdered(nil, p.search.view.Partition(), p.search.req.App, p.catalog.storage, id)
	return p.narrow(indexRange{prefix: prefix, rest: p.factors}, entity.CompositeKey{Property: name})
}

// narrow sets the bounds of r from the comparisons of the property that follows r.prefix. It
// ignores them if the property has arrays, because different elements can satisfy them.
func (p *planner) narrow(r indexRange, next entity.CompositeKey) indexRange {
	r.keyRange = keyRange{r.prefix, append(slices.Clip(r.prefix), keys.ClassMissing+1)}
	if next.Property == "" { // A sequence number follows the prefix.
		r.upper = keys.Successor(r.prefix)
		return r
	}
	r.rest = slices.DeleteFunc(slices.Clone(r.rest), func(f *term) bool {
		if !f.limitsRangeOf(next.Property) || !p.catalog.singleValued(f.leaf.property) {
			return false
		}
		r.keyRange = r.intersect(f.leaf.bounds(r.prefix, next.Desc))
		r.used++
		return !f.leaf.inexact
	})
	if r.empty() {
		r.upper = r.lower
	}
	return r
}

// isEquality reports whether t compares a property with one value that indexes store completely.
func (t *term) isEquality() bool { return t.kind == atRun && t.leaf.equal != nil && !t.leaf.inexact }

// limitsRangeOf reports whether t is a comparison that can limit an index range of the property.
func (t *term) limitsRangeOf(property string) bool {
	return t.leaf != nil && t.leaf.bounds != nil && t.leaf.property.name == property
}

// implies reports whether t is an equality that o repeats, or has as one of its alternatives.
func (t *term) implies(o *term) bool {
	if o.kind == anyOf {
		return slices.ContainsFunc(o.parts, t.implies)
	}
	return t.isEquality() && o.isEquality() && bytes.Equal(t.leaf.run, o.leaf.run)
}

// withComposites returns the conjuncts of the condition, rewritten to use composite indexes. The
// new terms are last. Equalities that fix every property of an index become a single lookup, and a
// comparison that follows fixed properties becomes a range of that index.
func (p *planner) withComposites() []*term {
	composites := p.catalog.composites()
	slices.SortStableFunc(composites, func(x, y *entity.Composite) int { return len(y.Keys) - len(x.Keys) })
	remaining := planner{search: p.search, catalog: p.catalog, factors: p.factors}
	var narrowest indexRange
	var narrowed *entity.Composite
	for _, x := range composites {
		r := remaining.compositeRange(x, len(x.Keys))
		if r.fixed == len(x.Keys) {
			remaining.factors = append(slices.Clip(r.rest), &term{kind: atRun, leaf: &leaf{index: compositeName(x), run: r.prefix}})
			continue
		}
		isNarrowest := r.isNarrowed() && r.fixed > narrowest.fixed
		if isNarrowest && !p.search.meter.restricted && !p.hasArrays(x.Keys[r.fixed+1:]) {
			narrowest, narrowed = r, x
		}
	}
	if narrowed == nil { // A restricted search uses [readableRanges] instead.
		return remaining.factors
	}
	// A page keeps the equalities, because it can stream them if the range is large.
	readsAll := p.search.req.Query.Aggregate != nil && p.search.order.isDefault()
	factors := slices.DeleteFunc(slices.Clone(remaining.factors), func(f *term) bool {
		return (f.kind == inRanges || (readsAll && f.isEquality())) && !slices.Contains(narrowest.rest, f)
	})
	return append(factors, &term{kind: inRanges, leaf: &leaf{index: compositeName(narrowed), ranges: []keyRange{narrowest.keyRange}}})
}

// hasArrays reports whether an entity can have several index entries for the given properties.
func (p *planner) hasArrays(columns []entity.CompositeKey) bool {
	return slices.ContainsFunc(columns, func(k entity.CompositeKey) bool {
		return !cond.IsSystem(k.Property) && !p.catalog.singleValued(p.catalog.property(k.Property))
	})
}
