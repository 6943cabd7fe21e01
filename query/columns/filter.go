package columns

import (
	"math"
	"math/bits"
	"slices"

	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxTests is the maximum number of passes that a filter makes over a block.
const maxTests = 32

// Filter evaluates a condition for the entities of a block. It is not safe for concurrent use.
type Filter struct {
	root  part // nil if every entity matches
	tests int

	block     *Block
	undecided Bitmap
	results   []byte // by code: 0 until the test has been evaluated, and then isFalse or isTrue
	values    []entity.Value
	err       error
}

const (
	isFalse = 1
	isTrue  = 2
)

// part is a subexpression. It removes the positions that do not satisfy it. An exception takes the
// value that cannot make the whole condition false, which is the argument positive.
type part func(positions *Bitmap, positive bool)

// compiler holds the arguments of [NewFilter].
type compiler struct {
	*Filter
	table *Table
	plan  *entity.IndexPlan
	meter cond.EvaluationMeter
}

// NewFilter compiles a condition, which may be nil, and adds its columns to a table. The plan is
// that of a [cond.Builder]. NewFilter returns nil if columns cannot decide the condition.
func NewFilter(t *Table, condition ql.Node, plan *entity.IndexPlan, meter cond.EvaluationMeter) *Filter {
	c := compiler{Filter: new(Filter), table: t, plan: plan, meter: meter}
	if condition == nil {
		return c.Filter
	}
	c.root = c.compile(condition)
	if c.root == nil {
		return nil
	}
	return c.Filter
}

// Tests returns the number of passes that the filter makes over a block.
func (f *Filter) Tests() int { return f.tests }

// Apply removes the positions that do not match. It moves those that can match, but that need an
// exceptional value, to undecided. It compares only the values that the given positions have.
func (f *Filter) Apply(b *Block, positions, undecided *Bitmap) error {
	if f.root == nil {
		return nil
	}
	f.block = b
	f.undecided = Bitmap{}
	f.root(positions, true)
	f.undecided.Intersect(positions)
	positions.Subtract(&f.undecided)
	undecided.Unite(&f.undecided)
	return f.err
}

// HasColumn reports whether a table can have the values of a property.
func HasColumn(property string) bool { return property != "uuid" && property != "type" }

// soleProperty returns the property that a condition tests, or "" unless the values of one column
// decide the condition.
func soleProperty(n ql.Node) string {
	var list []ql.Node
	switch n := n.(type) {
	case *ql.And:
		list = n.List
	case *ql.Or:
		list = n.List
	case *ql.Not:
		return soleProperty(n.Of)
	}
	if len(list) == 0 {
		property, ok := cond.NeedsOnlyValues(n)
		if !ok || !HasColumn(property) {
			return ""
		}
		return property
	}
	property := soleProperty(list[0])
	for i := 1; i < len(list) && property != ""; i++ {
		if soleProperty(list[i]) != property {
			return ""
		}
	}
	return property
}

// compile returns nil if columns cannot decide n.
func (c *compiler) compile(n ql.Node) part {
	if property := soleProperty(n); property != "" {
		return c.compileTest(n, property)
	}
	switch n := n.(type) {
	case *ql.Truth:
		return constant(n.Value)
	case *ql.Not:
		return negate(c.compile(n.Of))
	case *ql.And:
		return intersect(c.compileList(n.List, ql.All))
	case *ql.Or:
		return unite(c.compileList(n.List, ql.Any))
	}
	return nil
}

// compileList compiles the operands of "and" or "or". It joins those that test the same property.
func (c *compiler) compileList(list []ql.Node, join func(...ql.Node) ql.Node) (parts []part) {
	var properties []string
	var groups [][]ql.Node
	for _, n := range list {
		property := soleProperty(n)
		at := slices.Index(properties, property)
		if at >= 0 && property != "" {
			groups[at] = append(groups[at], n)
			continue
		}
		if len(groups) == maxTests {
			return []part{nil}
		}
		properties = append(properties, property)
		groups = append(groups, []ql.Node{n})
	}
	for _, group := range groups {
		parts = append(parts, c.compile(join(group...)))
	}
	return parts
}

// columnTest is a condition on one column.
type columnTest struct {
	cond.Matcher
	intervals *intervals // may be nil
}

func (c *compiler) compileTest(n ql.Node, property string) part {
	c.tests++
	if c.tests > maxTests {
		return nil
	}
	b := cond.Builder{Plan: c.plan}
	b.Add(n)
	m := &columnTest{Matcher: cond.Matcher{Meter: c.meter}, intervals: newIntervals(n)}
	m.Use(b.Build(""))
	column := c.table.Add(Column{Values, property})
	f := c.Filter
	return func(positions *Bitmap, positive bool) { f.test(m, f.block.Segments[column], positions, positive) }
}

// test implements a [part] for a condition on one column.
func (f *Filter) test(m *columnTest, s *Segment, positions *Bitmap, positive bool) {
	f.results = slices.Grow(f.results[:0], s.CodeLimit())[:s.CodeLimit()]
	results := f.results
	clear(results)
	results[exception] = isFalse
	if positive {
		results[exception] = isTrue
	}
	for i, word := range positions {
		f.undecided[i] |= word & s.exceptions[i]
		var matches uint64
		if word == math.MaxUint64 {
			matches, word = lookUpAll((*[64]Code)(s.Codes[64*i:]), results)
		}
		for ; word != 0; word &= word - 1 {
			bit := bits.TrailingZeros64(word)
			code := s.Codes[64*i+bit]
			if results[code] == 0 {
				results[code] = f.evaluate(m, s, code)
			}
			matches |= uint64(results[code]/isTrue) << (bit % 64)
		}
		positions[i] = matches
	}
}

// lookUpAll returns the positions whose results are true, and those that have no result yet. It
// handles 8 positions in each step, without branches.
func lookUpAll(codes *[64]Code, results []byte) (matches, unknown uint64) {
	const lowBits, gather = 0x0101010101010101, 0x0102040810204080
	for i := 0; i < 64; i += 8 {
		c := codes[i : i+8 : i+8]
		found := uint64(results[c[0]]) | uint64(results[c[1]])<<8 | uint64(results[c[2]])<<16 | uint64(results[c[3]])<<24
		found |= uint64(results[c[4]])<<32 | uint64(results[c[5]])<<40 | uint64(results[c[6]])<<48 | uint64(results[c[7]])<<56
		// The multiplication moves the lowest bit of each byte to the highest byte.
		matches |= (found >> 1 & lowBits) * gather >> 56 << i
		unknown |= (^(found | found>>1) & lowBits) * gather >> 56 << i
	}
	return matches, unknown
}

func (f *Filter) evaluate(m *columnTest, s *Segment, code Code) byte {
	known := m.intervals.result(s, code)
	if known != nil && *known != 0 {
		return *known
	}
	if f.err != nil {
		return isFalse
	}
	f.values = s.AppendValues(f.values[:0], code)
	result := byte(isFalse)
	if m.MatchesValues(f.values) {
		result = isTrue
	}
	f.err = m.Err()
	if known != nil {
		*known = result
	}
	return result
}

func constant(value bool) part {
	return func(positions *Bitmap, _ bool) {
		if !value {
			*positions = Bitmap{}
		}
	}
}

func isNil(p part) bool { return p == nil }

func negate(operand part) part {
	if operand == nil {
		return nil
	}
	matches := new(Bitmap)
	return func(positions *Bitmap, positive bool) {
		*matches = *positions
		operand(matches, !positive)
		positions.Subtract(matches)
	}
}

func intersect(operands []part) part {
	if slices.ContainsFunc(operands, isNil) {
		return nil
	}
	return func(positions *Bitmap, positive bool) {
		for _, operand := range operands {
			operand(positions, positive)
		}
	}
}

func unite(operands []part) part {
	for i := range operands {
		operands[i] = negate(operands[i])
	}
	return negate(intersect(operands))
}
