package query

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/columns"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// This file finds a page with column segments.

// pageOfCollection executes a query for a page of a collection.
func (s *search) pageOfCollection() {
	part := s.collectionState(s.req.From.ID)
	if part == nil {
		return
	}
	isShortlisted := s.order.isApproximate() && s.order.near.Vector.Dimensions() >= minApproximated
	if isShortlisted && s.req.Limit > 0 {
		s.approximatePage(part)
		return
	}
	p := s.raceColumns(part, func() {
		s.findSeparate()
		s.collection()
	})
	if p == nil {
		return
	}
	s.separate = separateSet{}
	s.explain(func() *Plan { return &Plan{Kind: "columns", Examined: s.meter.examined} })
	s.emitVerified(part, p.best)
}

// emitVerified fills the page, and evaluates the rule and the condition for each of its entities. A
// wrong segment must not grant access.
func (s *search) emitVerified(part *collectionState, best *topK) {
	s.emitItems(best.sorted())
	for i := 0; i < len(s.rows) && s.err == nil; i++ {
		e := s.rows[i].Entity
		if !s.admit(part.from.ID, &e) || !s.matches(part.from.ID, &e) {
			s.fail(fault.New(fault.Corrupt, "partition %d: a segment or an index contradicts an entity", s.view.Partition()))
		}
	}
}

// planPage returns the function that finds the page, or nil if columns cannot provide the order. It
// also returns the part of the condition that the function does not evaluate.
func (p *columnPlan) planPage(condition ql.Node) (run func(), rest ql.Node) {
	o := p.search.order
	p.best = p.search.newTopK()
	switch {
	case o.isDefault():
		return p.pageInDefaultOrder, condition
	case o.near != nil:
		return p.planNearest(), without(condition, func(n ql.Node) bool { return n == ql.Node(o.near) })
	case o.isByRelevance():
		return p.planRanking(condition)
	}
	return p.planSorting(), condition
}

// offer adds a match to the page if it sorts early enough. Its position is in p.search.pos.
func (p *columnPlan) offer(seq entity.Seq) {
	s := p.search
	if !s.fail(s.meter.retain(p.best.growth(s.pos))) {
		p.best.offer(s.pos, p.end(seq), 0)
	}
}

// consider loads an entity, and adds it to the page if it belongs there.
func (p *columnPlan) consider(seq entity.Seq, price int) {
	if e, readable := p.load(seq, price); readable {
		p.search.consider(p.best, p.matcher, &e, p.end(seq), 0)
	}
}

func (p *columnPlan) pageInDefaultOrder() {
	s := p.search
	from, ok := s.firstRank()
	if !ok {
		return
	}
	number := int(min(s.order.seq(from)/storage.BlockRows, entity.Seq(p.blocks-1))) // #nosec G115 -- there is a block
	step := 2*bit(s.order.oldest) - 1
	for ; 0 <= number && number < p.blocks && !p.best.full(); number += step {
		b := p.filter(number)
		if b == nil {
			return
		}
		p.matches.Unite(&p.undecided)
		positions := p.matches.Ascending(p.positions[:0])
		if !s.order.oldest {
			slices.Reverse(positions)
		}
		for i := 0; i < len(positions) && !p.best.full(); i++ {
			switch seq := b.Seq(positions[i]); {
			case s.order.rank(seq) < from:
			case p.undecided.Has(int(positions[i])):
				p.consider(seq, undecidedPrice)
			default:
				s.pos = binary.BigEndian.AppendUint64(s.pos[:0], s.order.rank(seq))
				p.offer(seq)
			}
		}
	}
}

// eachBlock calls offerMatches for each block, newest first, and then considers the undecided
// entities. An entity that has an exception in one of the given columns is also undecided.
func (p *columnPlan) eachBlock(needed []int, offerMatches func(b *columns.Block, positions []uint16)) {
	for number := p.blocks - 1; number >= 0; number-- {
		b := p.filter(number)
		if b == nil {
			return
		}
		for _, column := range needed {
			p.leaveUndecided(b.Segments[column].Exceptions())
		}
		offerMatches(b, p.listMatches())
		for _, position := range slices.Backward(p.undecided.Ascending(p.positions[:0])) {
			p.consider(b.Seq(position), undecidedPrice)
		}
	}
}

// columnSorter computes sort positions from segments.
type columnSorter struct {
	*columnPlan
	columns []int // for each sort key, followed by the revisions if a key needs them
	values  []entity.Value
	// cutoff is a value of the first key that sorts after the page, or zero if none is known.
	cutoff entity.Value
}

func (p *columnPlan) planSorting() func() {
	c := &columnSorter{columnPlan: p}
	sortKeys := p.search.order.keys
	for _, key := range sortKeys {
		isValue := key.kind == byValue || key.kind == byCollation
		isTime := key.kind == byCreated || key.kind == byModified
		if !isTime && (!isValue || !p.matcher.settings.Plan.Covers(key.property)) {
			return nil
		}
		c.columns = append(c.columns, p.table.Add(columns.Column{Kind: columns.Values, Property: key.property}))
	}
	if sortKeys[len(sortKeys)-1].kind == byModified { // No key follows it.
		c.columns = append(c.columns, p.table.Add(columns.Column{Kind: columns.Revisions}))
	}
	return func() { p.eachBlock(c.columns, c.offerMatches) }
}

func (c *columnSorter) offerMatches(b *columns.Block, positions []uint16) {
	s := c.search
	first := b.Segments[c.columns[0]]
	key := &s.order.keys[0]
	for _, position := range slices.Backward(positions) {
		code := first.Codes[position]
		isSingle := !first.Lists().Has(int(position))
		if isSingle && c.isCutOff(first, code, key.desc) {
			continue
		}
		e := c.read(b, position)
		s.pos = c.matcher.appendPosition(s.pos[:0], &e, e.Seq)
		switch {
		case s.fail(c.matcher.Err()):
			return
		case c.best.wants(s.pos):
			c.offer(e.Seq)
		case c.best.full() && isSingle && key.kind != byCollation:
			value := s.pos[:keys.ValueEnd(s.pos, key.desc)]
			worst := c.best.items[0].pos
			if bytes.Compare(value, worst[:min(len(value), len(worst))]) > 0 {
				c.cutoff = first.Value(code)
			}
		}
	}
}

// isCutOff reports whether the value of a code sorts with c.cutoff or after it.
func (c *columnSorter) isCutOff(segment *columns.Segment, code columns.Code, descending bool) bool {
	var order int
	if n, ok := segment.Number(code); ok && c.cutoff.Class == entity.NumberClass {
		order = n.Compare(c.cutoff.Number)
	} else if value := segment.Value(code); value.Class == entity.StringClass && c.cutoff.Class == value.Class {
		order = strings.Compare(value.String, c.cutoff.String)
	} else {
		return value.Class != 0 && value == c.cutoff
	}
	return order == 0 || (order < 0) == descending
}

// read gives the matcher the sort values of an entity. It returns the entity's times and numbers,
// as far as the order needs them.
func (c *columnSorter) read(b *columns.Block, position uint16) entity.Entity {
	number := func(i int) int64 {
		segment := b.Segments[c.columns[i]]
		n, _ := segment.Value(segment.Codes[position]).Number.Int()
		return n
	}
	e := entity.Entity{Seq: b.Seq(position)}
	l := c.matcher
	for i := range l.order.keys {
		switch l.order.keys[i].kind {
		case byCreated:
			e.Created = number(i)
		case byModified:
			e.Modified = number(i)
			e.Rev = entity.Seq(number(i + 1)) // #nosec G115 -- converted from a sequence number
		default:
			segment := b.Segments[c.columns[i]]
			l.encodedKeys[i] = l.encodedKeys[i][:0]
			c.values = segment.AppendValues(c.values[:0], segment.Codes[position])
			for k := range c.values {
				l.sortValue(i, &c.values[k])
			}
		}
	}
	return e
}

// planNearest returns the function that compares the vector of every match with that of the query,
// or only their signs if the order has them.
func (p *columnPlan) planNearest() func() {
	s := p.search
	wanted := []byte(s.order.near.Vector)
	kind := columns.Vectors
	if s.order.signs != nil {
		wanted = columns.AppendSigns(nil, wanted)
		kind = columns.Signs
	}
	column := p.table.Add(columns.Column{Kind: kind, Property: s.order.near.Property})
	offerMatches := func(b *columns.Block, positions []uint16) {
		vectors := b.Segments[column]
		s.fail(s.meter.add(len(positions) * len(wanted) / (matchesPerStep * dimensionsPerKey)))
		limit := p.best.farthest()
		for _, position := range positions {
			stored := vectors.Bytes(vectors.Codes[position])
			var distance float64
			switch {
			case len(stored) != len(wanted):
				continue
			case kind == columns.Vectors:
				distance = entity.Vector(wanted).Distance(stored)
			case stored[len(stored)-1] != wanted[len(wanted)-1]:
				continue
			default:
				distance = float64(entity.DifferentSigns(wanted, stored))
			}
			if distance <= limit {
				seq := b.Seq(position)
				s.pos = binary.BigEndian.AppendUint64(appendDistance(s.pos[:0], distance), s.order.rank(seq))
				p.offer(seq)
				limit = p.best.farthest()
			}
		}
	}
	return func() { p.eachBlock([]int{column}, offerMatches) }
}

// farthest returns the greatest number with which the position of a further item can start. The
// first sort key must be an ascending number.
func (t *topK) farthest() float64 {
	if !t.full() {
		return math.Inf(1)
	}
	return keys.DecodeNumber(t.items[0].pos, false).Float
}
