package query

import (
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// unindexedPoints returns a term for the entities that may have GeoJSON points outside a property's
// geo index, or nil if there are none; see [entity.IndexPlan.GeoJSON]. Every plan indexes the type
// of a point as an ordinary value.
func (c *catalog) unindexedPoints(name string) *term {
	if c.settings.Plan.GeoJSON && !slices.ContainsFunc(c.settings.Older, func(p entity.IndexPlan) bool { return !p.GeoJSON }) {
		return nil
	}
	switch {
	case !c.hasValues(name+index.CoordinatesSuffix) && !c.omitsEntities(name+index.CoordinatesSuffix):
		return nil
	case c.omitsEntities(name + index.TypeSuffix):
		return &term{kind: opaque}
	case !c.hasValues(name+index.TypeSuffix) || !c.hasShape(name, "point"):
		return nil
	}
	points := c.compare(&ql.Compare{Property: name + index.TypeSuffix, Op: ql.Equal, Value: entity.Value{Class: entity.StringClass, String: "point"}})
	return &term{kind: allOf, parts: []*term{points, {kind: opaque}}}
}

// hasShape reports whether the index of a property's GeoJSON type, which must have values, contains
// a case-folded type.
func (c *catalog) hasShape(name, shape string) bool {
	types := keys.AppendOrdered(nil, c.search.view.Partition(), c.search.req.App, c.storage, c.property(name+index.TypeSuffix).id)
	return c.hasKey(keys.AppendValue(types, &entity.Value{Class: entity.StringClass, String: shape}))
}

// hasKey reports whether any key starts with prefix.
func (c *catalog) hasKey(prefix []byte) bool {
	k := &collector{catalog: c}
	return k.scan(keyRange{lower: prefix, upper: keys.Successor(prefix)}).first()
}

// omitsEntities reports whether the ordered index of a path omits large entities.
func (c *catalog) omitsEntities(path string) bool {
	b := filterBuilder{catalog: c}
	omitted := b.omitted([]string{path}, false)
	_, found := omitted.Seek(0)
	return found
}

// hasValues reports whether the ordered index of a path is usable and has entries.
func (c *catalog) hasValues(path string) bool {
	p := c.property(path)
	c.loadStats(p)
	return p.stats.With > 0
}

// otherShapes lists the case-folded GeoJSON types that are not locations.
var otherShapes = []string{"multipoint", "linestring", "multilinestring", "polygon", "multipolygon", "geometrycollection", "feature", "featurecollection"}

// checkShapes fails a strict search by a property that has other GeoJSON shapes but no locations.
// It accepts a mixture, so that one entity cannot make the queries of all users fail. It does
// nothing if the error could reveal a hidden entity.
func (c *catalog) checkShapes(name string) {
	s := c.search
	isStrict := s.req.Query != nil && s.req.Query.Exact
	if !isStrict || s.meter.canHide || len(s.req.Pending.Entities) > 0 {
		return
	}
	if !c.hasValues(name + index.TypeSuffix) {
		return
	}
	p := c.property(name)
	if !p.usable || (p.hasID && c.hasKey(keys.AppendGeo(nil, s.view.Partition(), s.req.App, c.storage, p.id))) {
		return
	}
	for _, shape := range otherShapes {
		if c.hasShape(name, shape) {
			s.fail(fault.New(fault.IllegalArgument, "within needs points, but property %.100q has only other GeoJSON types, such as %s; "+
				"store a Point, such as the center, and search its property", name, shape))
		}
	}
}
