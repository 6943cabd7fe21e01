package query

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/query/columns"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// columnAggregator computes an aggregate from column segments. It loads only the entities that have
// several values or an exception, that spell a group, or that have a minimum or maximum.
type columnAggregator struct {
	*columnPlan
	*Aggregation
	columns []int // by output; unused for a count

	// A group's key combines the numbers of its cells.
	numberings [ql.MaxGrouping]cellNumbering
	byKey      map[uint64]*columnGroup
	recent     [1 << recentGroupBits]*columnGroup // by a hash of the key

	// These fields have an element for each match of the current block.
	keys    []uint64
	targets []*columnGroup
}

const (
	recentGroupBits = 11
	cellNumberBits  = 64 / ql.MaxGrouping
)

// cellNumbering numbers the distinct cells of a grouping output, starting with 1.
type cellNumbering struct {
	cells    []cell
	byValue  map[entity.Value]uint32
	byPeriod map[int64]uint32 // a faster index for the starts of periods
	byCode   []uint32         // for the current block; 0 if the code has not occurred
}

// columnGroup is a group with the candidates for its minimums and maximums.
type columnGroup struct {
	*group
	key      uint64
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
	c := &columnAggregator{columnPlan: p, Aggregation: p.aggregation, byKey: map[uint64]*columnGroup{}}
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
	for k, output := range c.grouping {
		c.numberings[k] = cellNumbering{byValue: map[entity.Value]uint32{}, byPeriod: map[int64]uint32{}}
		if c.spec.Outputs[output].Func != ql.Value {
			c.periods[output].memo = new(periodMemo)
		}
	}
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
	for _, g := range c.byKey {
		c.finish(g)
	}
	for _, output := range c.grouping { // A live query keeps the aggregation.
		c.periods[output].memo = nil
	}
}

func (c *columnAggregator) addMatches(b *columns.Block) error {
	count := int64(c.columnPlan.matches.Count())
	if len(c.grouping)+len(c.computed) == 0 {
		return c.addTotals(nil, &groupTotals{count: count})
	}
	positions := c.listMatches()
	slices.Reverse(positions)
	c.keys = slices.Grow(c.keys[:0], len(positions))[:len(positions)]
	clear(c.keys)
	for k, output := range c.grouping {
		if err := c.extendKeys(&c.numberings[k], output, b.Segments[c.columns[output]], positions); err != nil {
			return err
		}
	}
	c.targets = c.targets[:0]
	for i, key := range c.keys {
		recent := &c.recent[key*0x9e3779b97f4a7c15>>(64-recentGroupBits)]
		if *recent == nil || (*recent).key != key {
			g, err := c.lookUp(key, b.Seq(positions[i]))
			if err != nil {
				return err
			}
			*recent = g
		}
		(*recent).count++
		c.targets = append(c.targets, *recent)
	}
	for i, output := range c.computed {
		if f := c.spec.Outputs[output].Func; f == ql.Min || f == ql.Max {
			c.findExtremes(i, b, positions)
		} else if err := c.addSums(i, b, positions); err != nil {
			return err
		}
	}
	c.Aggregation.matches += count
	return c.spend(count)
}

// extendKeys adds the numbers of an output's cells to c.keys.
func (c *columnAggregator) extendKeys(n *cellNumbering, output int, segment *columns.Segment, positions []uint16) (err error) {
	n.byCode = slices.Grow(n.byCode[:0], segment.CodeLimit())[:segment.CodeLimit()]
	clear(n.byCode)
	for i, position := range positions {
		code := segment.Codes[position]
		if n.byCode[code] == 0 {
			value := segment.Value(code)
			if n.byCode[code], err = c.cellNumber(n, output, &value); err != nil {
				return err
			}
		}
		c.keys[i] = c.keys[i]<<cellNumberBits | uint64(n.byCode[code])
	}
	return nil
}

// cellNumber returns the number of the cell that an output has for a value.
func (c *columnAggregator) cellNumber(n *cellNumbering, output int, value *entity.Value) (number uint32, err error) {
	if c.spec.Outputs[output].Func != ql.Value {
		if start, ok := c.periods[output].start(value); ok {
			number = n.byPeriod[start]
			if number == 0 {
				number, err = c.addCell(n, numberCell(entity.Int(start)))
				n.byPeriod[start] = number
			}
			return number, err
		}
		*value = entity.Value{}
	}
	number = n.byValue[*value]
	if number == 0 {
		value.String = strings.Clone(value.String)
		number, err = c.addCell(n, cell{Value: *value})
		n.byValue[*value] = number
	}
	return number, err
}

func (c *columnAggregator) addCell(n *cellNumbering, added cell) (uint32, error) {
	if len(n.cells) >= min(c.maxGroups, 1<<cellNumberBits-1) {
		return 0, errTooManyGroups(c.maxGroups)
	}
	n.cells = append(n.cells, added)
	return uint32(len(n.cells)), c.meter.retain(3*cellSize + len(added.String)) // #nosec G115 -- see above
}

// lookUp returns the group that has a key. It must be called for the newest match of each group.
func (c *columnAggregator) lookUp(key uint64, seq entity.Seq) (*columnGroup, error) {
	if g := c.byKey[key]; g != nil {
		return g, nil
	}
	cells := make([]cell, len(c.grouping))
	for k := range cells {
		number := key >> (cellNumberBits * (len(cells) - 1 - k)) % (1 << cellNumberBits)
		cells[k] = c.numberings[k].cells[number-1]
	}
	found, err := c.groupOf(cells)
	if err != nil {
		return nil, err
	}
	found.newest = max(found.newest, uint64(seq))
	g := &columnGroup{group: found, key: key, extremes: make([]extreme, len(c.computed))}
	c.byKey[key] = g
	return g, c.meter.retain(cellSize + (cellSize+columns.MaxText)*len(c.computed))
}

// addSums adds the numbers of the matches to one accumulator of their groups.
func (c *columnAggregator) addSums(accumulator int, b *columns.Block, positions []uint16) error {
	segment := b.Segments[c.columns[c.computed[accumulator]]]
	growth := 0
	for i, position := range positions {
		if n, ok := segment.Number(segment.Codes[position]); ok {
			sum := &c.targets[i].accumulators[accumulator].sum
			growth -= cap(sum.far)
			sum.add(n)
			growth += cap(sum.far)
		}
	}
	return c.retain(sumBlockSize*growth, 0)
}

// findExtremes is like addSums for a minimum or a maximum.
func (c *columnAggregator) findExtremes(accumulator int, b *columns.Block, positions []uint16) {
	output := c.computed[accumulator]
	segment := b.Segments[c.columns[output]]
	isMax := c.spec.Outputs[output].Func == ql.Max
	for i, position := range positions {
		value := cell{Value: segment.Value(segment.Codes[position])}
		if best := &c.targets[i].extremes[accumulator]; value.compare(&best.value, isMax) < 0 {
			value.String = strings.Clone(value.String)
			*best = extreme{value, b.Seq(position)}
		}
	}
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
