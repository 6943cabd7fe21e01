package query

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/query/columns"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxCombinations is the maximum number of combinations of codes whose groups a [columnAggregator]
// remembers for one block.
const maxCombinations = 1 << 14

// columnAggregator computes an aggregate from column segments. It loads only the entities that have
// several values or an exception, that spell a group, or that have a minimum or maximum.
type columnAggregator struct {
	*columnPlan
	*Aggregation
	columns []int // by output; unused for a count

	// slots is indexed by a combination of the block's codes for the grouping outputs, and holds the
	// groups that have been looked up.
	slots    []*columnGroup
	byGroup  map[*group]*columnGroup
	previous *columnGroup // result of the last lookup
}

// columnGroup is a group with the candidates for its minimums and maximums.
type columnGroup struct {
	*group
	extremes []extreme // by computed output
}

type extreme struct {
	value  cell
	holder entity.Seq // newest entity that has the value; 0 if there is none
}

// planAggregate returns the function that computes the aggregate, or nil if columns cannot.
func (p *columnPlan) planAggregate() func() {
	p.aggregation = p.search.newAggregation()
	p.search.meter.limit = unlimited
	c := &columnAggregator{columnPlan: p, Aggregation: p.aggregation, byGroup: map[*group]*columnGroup{}}
	for _, o := range c.spec.Outputs {
		column := 0
		if o.Func != ql.Count {
			column = p.table.Add(columns.Column{Kind: columns.Values, Property: o.Property})
		}
		if !columns.HasColumn(o.Property) {
			return nil
		}
		c.columns = append(c.columns, column)
	}
	return c.aggregate
}

func (c *columnAggregator) aggregate() {
	s := c.search
	for number := c.blocks - 1; number >= 0; number-- {
		b := c.filter(number)
		if b == nil {
			return
		}
		for _, output := range slices.Concat(c.grouping, c.computed) {
			c.leaveUndecided(b.Segments[c.columns[output]].Exceptions())
			c.leaveUndecided(b.Segments[c.columns[output]].Lists())
		}
		s.fail(c.addMatches(b))
		for _, position := range slices.Backward(c.undecided.Ascending(c.positions[:0])) {
			e, readable := c.load(b.Seq(position), undecidedPrice)
			if readable && s.matches(s.req.From.ID, &e) {
				s.addJoined(c.Aggregation, nil, &e, s.req.From.Type)
			}
		}
	}
	for _, g := range c.byGroup {
		c.finish(g)
	}
}

func (c *columnAggregator) addMatches(b *columns.Block) error {
	count := int64(c.columnPlan.matches.Count())
	if len(c.grouping)+len(c.computed) == 0 {
		return c.addTotals(nil, &groupTotals{count: count})
	}
	var grouped [ql.MaxGrouping]*columns.Segment
	combinations := 1
	for k, output := range c.grouping {
		grouped[k] = b.Segments[c.columns[output]]
		combinations *= grouped[k].CodeLimit()
	}
	c.slots = slices.Grow(c.slots[:0], min(combinations, maxCombinations))[:min(combinations, maxCombinations)]
	clear(c.slots)
	for _, position := range slices.Backward(c.listMatches()) {
		slot := 0
		for _, segment := range grouped[:len(c.grouping)] {
			slot = slot*segment.CodeLimit() + int(segment.Codes[position])
		}
		var g *columnGroup
		if slot < len(c.slots) {
			g = c.slots[slot]
		}
		if g == nil {
			var err error
			if g, err = c.lookUp(grouped[:len(c.grouping)], position); err != nil {
				return err
			}
			g.newest = max(g.newest, uint64(b.Seq(position)))
			if slot < len(c.slots) {
				c.slots[slot] = g
			}
		}
		g.count++
		if err := c.accumulateAt(g, b, position); err != nil {
			return err
		}
	}
	c.Aggregation.matches += count
	return c.spend(count)
}

// lookUp returns the group of the entity at a position.
func (c *columnAggregator) lookUp(grouped []*columns.Segment, position uint16) (*columnGroup, error) {
	var buffer [ql.MaxGrouping]cell
	cells := buffer[:len(grouped)]
	for k, segment := range grouped {
		output := c.grouping[k]
		value := segment.Value(segment.Codes[position])
		if f := c.spec.Outputs[output].Func; f == ql.Value {
			cells[k].Value = value
		} else if start, ok := c.periods[output].start(&value); ok {
			cells[k] = numberCell(entity.Int(start))
		}
	}
	if c.previous != nil && slices.EqualFunc(cells, c.previous.cells, func(x, y cell) bool { return x.Value == y.Value }) {
		return c.previous, nil
	}
	found, err := c.groupOf(cells)
	if err != nil {
		return nil, err
	}
	c.previous = c.byGroup[found]
	if c.previous != nil {
		return c.previous, nil
	}
	c.previous = &columnGroup{group: found, extremes: make([]extreme, len(c.computed))}
	c.byGroup[found] = c.previous
	return c.previous, c.meter.retain(cellSize + (cellSize+columns.MaxText)*len(c.computed))
}

// accumulateAt adds the values of the entity at a position to the computed outputs of its group.
func (c *columnAggregator) accumulateAt(g *columnGroup, b *columns.Block, position uint16) error {
	for i, output := range c.computed {
		segment := b.Segments[c.columns[output]]
		value := cell{Value: segment.Value(segment.Codes[position])}
		f := c.spec.Outputs[output].Func
		if f == ql.Min || f == ql.Max {
			if best := &g.extremes[i]; value.compare(&best.value, f == ql.Max) < 0 {
				value.String = strings.Clone(value.String)
				*best = extreme{value, b.Seq(position)}
			}
			continue
		}
		if value.Class != entity.NumberClass {
			continue
		}
		sum := &g.accumulators[i].sum
		before := cap(sum.far)
		sum.add(value.Number)
		if cap(sum.far) == before {
			continue
		}
		if err := c.retain(sumBlockSize*(cap(sum.far)-before), 0); err != nil {
			return err
		}
	}
	return nil
}

// finish loads the entities that spell the cells of a group and its minimums and maximums.
func (c *columnAggregator) finish(g *columnGroup) {
	s := c.search
	if slices.ContainsFunc(g.cells, func(x cell) bool { return x.Class == entity.StringClass }) {
		if e, readable := c.load(entity.Seq(g.newest), updatePrice); readable {
			s.fail(c.respell(g.group, &e, s.req.From.Type))
		}
	}
	for i, output := range c.computed {
		if g.extremes[i].holder == 0 {
			continue
		}
		if e, readable := c.load(g.extremes[i].holder, updatePrice); readable {
			s.fail(c.accumulateEntity(&g.accumulators[i], output, &e, s.req.From.Type))
		}
	}
}
