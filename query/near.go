package query

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

const (
	// firstRing is which part of the radius asked for is looked at first, and ringGrowth
	// how much larger the next circle is.
	firstRing  = 256
	ringGrowth = 4
	// maxSpots is how many entries of a ring are kept in memory.
	maxSpots = 400_000
)

// spot is an entry of the geo index with its distance.
type spot struct {
	seq entity.Seq
	mm  int64
}

// nearest answers a query that is ordered by the distance from a point around which it
// looks: rings grow outwards until the page is full. It returns false if the query is not
// one.
func (p *planner) nearest() bool {
	s := p.s
	within := p.sortedCircle()
	if within == nil {
		return false
	}
	r := &rings{p: p, within: within, best: s.newTop(), seen: make(map[entity.Seq]bool)}
	if s.req.Limit > 0 {
		r.run()
	}
	s.explain(func() *Plan {
		return over("sort", filtered(&Plan{Kind: "rings", Index: within.Property + " geo", Examined: r.examined}, true))
	})
	if s.err == nil && s.req.Limit > 0 {
		s.emitItems(r.best.sorted())
	}
	return true
}

// sortedCircle returns the factor around whose center the query sorts, nearest first, or nil.
func (p *planner) sortedCircle() (within *ql.Within) {
	key := &p.s.order.keys[0]
	if key.kind != byDistance || key.desc {
		return nil
	}
	for _, f := range p.factors {
		if f.kind == inRanges && f.leaf.near != nil && f.leaf.near.Property == key.property && f.leaf.near.Lat == key.lat && f.leaf.near.Lng == key.lng {
			within = f.leaf.near
		}
	}
	return within
}

// rings looks for the entities nearest to a point.
type rings struct {
	p        *planner
	within   *ql.Within
	best     *top
	seen     map[entity.Seq]bool
	examined int
}

func (r *rings) run() {
	r.p.s.eachRing(r.within, func(radius float64, inner, outer int64) bool {
		spots := r.ring(radius, inner, outer)
		return r.p.s.err == nil && r.take(spots)
	})
}

// eachRing calls visit with growing rings that cover the part of a circle after the cursor, until
// visit returns false. A ring has the distances in (inner, outer], in millimeters; radius is outer
// in meters.
func (s *search) eachRing(within *ql.Within, visit func(radius float64, inner, outer int64) bool) {
	least := int64(-1) // nearer ones were on earlier pages
	radius := within.Meters / firstRing
	if s.after != nil {
		v, _, ok := keys.DecodeValue(s.after.forms[0])
		if !ok || v.Class != entity.NumberClass {
			return // behind all that is within
		}
		least = int64(v.Number.Float)
		radius = max(radius, v.Number.Float/1000)
	}
	inner := least - 1
	for {
		radius = min(radius, within.Meters)
		outer := int64(millimetres(radius))
		if !visit(radius, inner, outer) || radius >= within.Meters {
			return
		}
		inner, radius = outer, radius*ringGrowth
	}
}

// ring returns what lies farther away than inner and at most as far as outer, nearest
// first.
func (r *rings) ring(radius float64, inner, outer int64) []spot {
	s := r.p.s
	var spots []spot
	prop := r.p.c.property(r.within.Property)
	k := &collector{c: r.p.c}
	for _, cells := range r.p.c.circle(prop, r.within, radius).ranges {
		scan := k.scan(cells)
		for ok := scan.first(); ok; ok = scan.next() {
			r.examined++
			mm, ok := distanceOf(r.within, scan.value())
			if !ok || mm <= inner || mm > outer {
				continue
			}
			if s.fail(s.meter.retain(spotSize)) {
				return nil
			}
			if spots = append(spots, spot{keys.Tail(scan.key()), mm}); len(spots) > maxSpots {
				s.fail(errTooCostly)
				return nil
			}
		}
	}
	slices.SortFunc(spots, func(a, b spot) int { return cmp.Or(cmp.Compare(a.mm, b.mm), cmp.Compare(a.seq, b.seq)) })
	return spots
}

// distanceOf returns the distance in millimeters between the center of a circle and the point in
// the value of a geo index entry.
func distanceOf(within *ql.Within, value []byte) (mm int64, ok bool) {
	lat, lng, ok := keys.DecodePoint(value)
	return index.Distance(within.Lat, within.Lng, lat, lng), ok
}

// take looks at spots, nearest first. It returns false when what follows is too far to be
// on the page.
func (r *rings) take(spots []spot) bool {
	s := r.p.s
	for _, at := range spots {
		if r.seen[at.seq] {
			continue
		}
		if r.best.tooFar(at.mm) {
			return false
		}
		r.seen[at.seq] = true
		end := entity.End{Collection: s.req.From.ID, Seq: at.seq}
		e, ok := s.fetch(end)
		if !ok || !s.consider(r.best, r.p.l, &e, end, 0) {
			return false
		}
	}
	return true
}

// tooFar reports whether t is full of entities that are nearer than a distance in millimeters. The
// first sort key must be that distance.
func (t *top) tooFar(mm int64) bool {
	if !t.full() {
		return false
	}
	var buf [16]byte
	form := keys.AppendNumber(buf[:0], entity.Int(mm))
	return bytes.Compare(form, t.items[0].place[:len(form)]) > 0
}
