package query

import (
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// lacksPoints reports whether a property may have GeoJSON points that are not in its geo index; see
// [entity.IndexPlan.GeoJSON]. Every plan indexes the members of a point as ordinary values.
func (c *catalog) lacksPoints(name string) bool {
	if c.settings.Plan.GeoJSON && !slices.ContainsFunc(c.settings.Older, func(p entity.IndexPlan) bool { return !p.GeoJSON }) {
		return false
	}
	return c.mayHaveValues(name+index.CoordinatesSuffix) && c.mayHaveValues(name+index.TypeSuffix)
}

// mayHaveValues reports whether the ordered index of a path has entries, or omits large entities.
func (c *catalog) mayHaveValues(path string) bool {
	b := filterBuilder{catalog: c}
	omitted := b.omitted([]string{path}, false)
	_, isOmitted := omitted.seek(0)
	return isOmitted || c.hasValues(path)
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
	s := c.s
	if s.req.Query == nil || !s.req.Query.Exact || s.meter.canHide || len(s.req.Pending.Entities) > 0 || !c.hasValues(name+index.TypeSuffix) {
		return
	}
	k := &collector{c: c}
	exists := func(prefix []byte) bool {
		return k.scan(keyRange{lower: prefix, upper: keys.Successor(prefix)}).first()
	}
	p := c.property(name)
	if !p.usable || p.hasID && exists(keys.AppendGeo(nil, s.view.Partition(), s.req.App, c.storage, p.id)) {
		return
	}
	for _, shape := range otherShapes {
		types := keys.AppendOrdered(nil, s.view.Partition(), s.req.App, c.storage, c.property(name+index.TypeSuffix).id)
		if exists(keys.AppendValue(types, &entity.Value{Class: entity.StringClass, String: shape})) {
			s.fail(fault.New(fault.IllegalArgument, "within needs points, but property %.100q has only other GeoJSON types, such as %s; "+
				"store a Point, such as the center, and search its property", name, shape))
		}
	}
}
