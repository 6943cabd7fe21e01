package query

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

const (
	// A search that is sorted by distance examines concentric rings. The radius of the first ring
	// is the requested radius divided by firstRingDivisor, and each further ring is ringGrowth
	// times as large.
	firstRingDivisor = 256
	ringGrowth       = 4
	// maxRingEntries is the maximum number of geo index entries from one ring that are held in
	// memory.
	maxRingEntries = 400_000
)

// geoEntry is a geo index entry and its distance from the search center, in millimeters.
type geoEntry struct {
	seq         entity.Seq
	millimeters int64
}

// nearest executes a "within" query that is sorted by distance from the center of the circle. It
// searches concentric rings of increasing radius until the page is full. It returns false if the
// query does not have this form.
func (p *planner) nearest() bool {
	s := p.search
	within := p.sortedCircle()
	if within == nil {
		return false
	}
	r := &ringSearch{planner: p, within: within, best: s.newTopK(), seen: make(map[entity.Seq]bool)}
	if s.req.Limit > 0 {
		r.run()
	}
	s.explain(func() *Plan {
		return parentPlan("sort", filtered(&Plan{Kind: "rings", Index: within.Property + " geo", Examined: r.examined}, true))
	})
	if s.err == nil && s.req.Limit > 0 {
		s.emitItems(r.best.sorted())
	}
	return true
}

// sortedCircle returns the query's "within" condition if the results are sorted by ascending
// distance from its center. Otherwise it returns nil.
func (p *planner) sortedCircle() (within *ql.Within) {
	key := &p.search.order.keys[0]
	if key.kind != byDistance || key.desc {
		return nil
	}
	for _, f := range p.factors {
		if f.kind != inRanges || f.leaf.circle == nil {
			continue
		}
		circle := f.leaf.circle
		if circle.Property == key.property && circle.Lat == key.lat && circle.Lng == key.lng {
			within = circle
		}
	}
	return within
}

// ringSearch finds the entities that are nearest to a point.
type ringSearch struct {
	planner  *planner
	within   *ql.Within
	best     *topK
	seen     map[entity.Seq]bool
	examined int
}

func (r *ringSearch) run() {
	r.planner.search.eachRing(r.within, func(radius float64, inner, outer int64) bool {
		entries := r.ring(radius, inner, outer)
		return r.planner.search.err == nil && r.evaluate(entries)
	})
}

// eachRing divides a circle into concentric rings and calls visit for each ring, moving outward,
// until visit returns false. If the request has a cursor, the first ring starts at the distance
// stored in the cursor. Each ring covers the distances in (inner, outer], in millimeters. The
// callback also receives the ring's outer radius in meters.
func (s *search) eachRing(within *ql.Within, visit func(radius float64, inner, outer int64) bool) {
	minDistance := int64(-1)                             // Entities nearer than this distance were returned on earlier pages.
	radius := max(within.Meters/firstRingDivisor, 0.001) // A radius of zero would never grow.
	if s.after != nil {
		v, _, ok := keys.DecodeValue(s.after.encodedKeys[0])
		if !ok || v.Class != entity.NumberClass {
			return // The cursor is past all entities in the circle.
		}
		minDistance = int64(v.Number.Float)
		radius = max(radius, v.Number.Float/1000)
	}
	inner := minDistance - 1
	for {
		radius = min(radius, within.Meters)
		outer := int64(cond.Millimeters(radius))
		if !visit(radius, inner, outer) || radius >= within.Meters {
			return
		}
		inner, radius = outer, radius*ringGrowth
	}
}

// ring returns the geo index entries whose distance is in (inner, outer], nearest first.
func (r *ringSearch) ring(radius float64, inner, outer int64) []geoEntry {
	s := r.planner.search
	var entries []geoEntry
	prop := r.planner.catalog.property(r.within.Property)
	k := &collector{catalog: r.planner.catalog}
	for _, cells := range r.planner.catalog.circle(prop, r.within, radius).ranges {
		scan := k.scan(cells)
		for ok := scan.first(); ok; ok = scan.next() {
			r.examined++
			mm, ok := distanceOf(r.within, scan.value())
			if !ok || mm <= inner || mm > outer {
				continue
			}
			if s.fail(s.meter.retain(geoEntrySize)) {
				return nil
			}
			entries = append(entries, geoEntry{keys.Tail(scan.key()), mm})
			if len(entries) > maxRingEntries {
				s.fail(errTooCostly)
				return nil
			}
		}
	}
	slices.SortFunc(entries, func(a, b geoEntry) int {
		return cmp.Or(cmp.Compare(a.millimeters, b.millimeters), cmp.Compare(a.seq, b.seq))
	})
	return entries
}

// distanceOf returns the distance in millimeters between the center of a circle and the point in
// the value of a geo index entry.
func distanceOf(within *ql.Within, value []byte) (mm int64, ok bool) {
	lat, lng, ok := keys.DecodePoint(value)
	return index.Distance(within.Lat, within.Lng, lat, lng), ok
}

// evaluate tests the entities in one ring of the search area against the query, nearest first. It
// returns false once the remaining entities are too far away to be on the page.
func (r *ringSearch) evaluate(entries []geoEntry) bool {
	s := r.planner.search
	for _, at := range entries {
		if r.seen[at.seq] {
			continue
		}
		if r.best.tooFar(at.millimeters) {
			return false
		}
		r.seen[at.seq] = true
		end := entity.End{Collection: s.req.From.ID, Seq: at.seq}
		e, ok := s.fetch(end)
		if !ok || !s.consider(r.best, r.planner.matcher, &e, end, 0) {
			return false
		}
	}
	return true
}

// tooFar reports whether an entity at a distance of mm millimeters is too far away to be added to
// t, because t is already full of nearer entities. The first sort key must be the distance.
func (t *topK) tooFar(mm int64) bool {
	if !t.full() {
		return false
	}
	var buf [16]byte
	encoded := keys.AppendNumber(buf[:0], entity.Int(mm))
	return bytes.Compare(encoded, t.items[0].pos[:len(encoded)]) > 0
}
