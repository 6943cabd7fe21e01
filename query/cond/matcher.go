package cond

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"time"
	"unsafe"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/isotime"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// The work of evaluating a condition for a query is measured in steps. One step is either a single
// comparison or a scan of StepBytes bytes.
const (
	StepBytes = 64
	KeySteps  = 64 // number of steps charged for examining one key
	// YieldSteps is the number of steps after which a matcher calls its [EvaluationMeter], even in the
	// middle of an entity.
	YieldSteps = 256 * KeySteps
	YieldBytes = 64 << 10 // number of bytes that may be processed without a call of the meter

	// MaxKeptScratch is the size in bytes up to which a buffer is reused for the next entity. A live
	// query keeps its buffers indefinitely, and is not charged for them.
	MaxKeptScratch = 4 << 10
	stringSize     = 16 // size of a string header
)

// These constants are the prices of an evaluation in a command. They are part of the replication
// protocol; see package work.
const (
	priceTree       work.Units = 2000 // cost of evaluating the condition tree
	priceComparison work.Units = 25   // cost of testing a value against one comparison
	priceExactByte  work.Units = 40   // cost per byte of decoding a string for "=="
)

// An EvaluationMeter lets the caller interrupt the evaluation of conditions, which can take seconds
// for a single large entity. An error from either method stops the evaluation.
type EvaluationMeter interface {
	// Pause is called after roughly a millisecond of work, or sooner. The cost argument is the
	// amount of work to count toward the query's limit, expressed as a number of examined keys.
	Pause(cost int) error
	// Scratch is called before the temporary memory for evaluating one entity grows to the given
	// size. The size excludes copies of the entity.
	Scratch(bytes int) error
}

// Variables evaluates the tests that have a variable: [ql.Caller], [ql.Member] and [ql.Attribute].
type Variables interface {
	// IsKnown reports whether the variable of a test has a value.
	IsKnown(test ql.Node) bool
	// Holds evaluates a test. v is one value of the property for a ql.Caller, and otherwise nil.
	Holds(test ql.Node, v *entity.Value) bool
}

// Subqueries evaluates subqueries, usually with [TestSubquery].
type Subqueries interface {
	// Test reports whether an entity satisfies a subquery. The entity is passed by value, so that
	// callers of the matcher need not allocate it.
	Test(n *ql.Subquery, e entity.Entity) (bool, error)
}

// Observer receives the values that [Builder.Observe] has requested. It must not retain them.
type Observer interface {
	ObserveValue(tag int, v *entity.Value)
	ObservePoint(tag int, lat, lng float64)
}

// Matcher evaluates a [Condition]. The caller sets the fields that the condition needs, and calls
// [Matcher.Use]. A Matcher is not safe for concurrent use.
type Matcher struct {
	Variables  Variables
	Subqueries Subqueries
	Observer   Observer
	Meter      EvaluationMeter // can stop the evaluation for a query; may be nil
	Price      *work.Meter     // is charged for the evaluation in a command; may be nil
	// Written requires every value of a property to be among ${groups}, instead of any.
	Written bool

	// Rank is the relevance of the last entity that matched a search. Lower ranks come first.
	Rank int64
	// Stored has the last entity's vector, if the condition has one "near".
	Stored index.VectorReader

	condition *Condition
	counts    []int32      // for each node, the change in the number of its true children
	changed   []int32      // nodes whose count has changed
	foreign   []int32      // comparisons with ${groups} that a written value does not satisfy
	satisfied int          // number of true comparisons
	found     []foundWords // for each searched property

	flat   index.Flattener
	value  entity.Value // current value of a system property
	idText [36]byte
	words  []string
	inner  *Matcher // evaluates the condition of "any"; nil until it is needed
	// tally counts the work of the traversals for "any" that has not been spent yet. It is nil
	// except in an inner matcher.
	tally *work.Meter

	work  int   // steps that count toward the query's work limit and have not been reported yet
	steps int   // steps since the meter was last called
	err   error // error that has stopped the evaluation of the current entity
}

// Use selects the condition that the matcher evaluates.
func (m *Matcher) Use(c *Condition) {
	m.reset()
	m.condition = c
	m.counts = slices.Grow(m.counts[:0], len(c.nodes))[:len(c.nodes)]
	m.found = slices.Grow(m.found[:0], c.searched)[:c.searched]
}

// reset discards the results for the last entity.
func (m *Matcher) reset() {
	for _, at := range m.changed {
		m.counts[at] = 0
	}
	clear(m.found)
	m.changed = m.changed[:0]
	m.foreign = m.foreign[:0]
	m.satisfied = 0
	m.err = nil
}

// ReleaseScratch drops the meter and the working memory for one entity.
func (m *Matcher) ReleaseScratch() {
	m.Meter = nil
	m.words = nil
	m.inner = nil
	m.flat = index.Flattener{}
	m.Stored = index.VectorReader{}
}

// Err returns the error that has stopped the evaluation of the last entity, if any.
func (m *Matcher) Err() error { return m.err }

// Read evaluates the comparisons for an entity. It returns a Corrupt error for malformed JSON, the
// error of m.Meter, or [work.ErrExceeded] if m.Price reaches its limit.
func (m *Matcher) Read(e *entity.Entity) error {
	m.reset()
	m.Price.Add(priceTree)
	c := m.condition
	if w := c.system[propCreated]; w != nil {
		m.testSystem(w, entity.Value{Class: entity.NumberClass, Number: entity.Int(e.Created)})
	}
	if w := c.system[propModified]; w != nil {
		m.testSystem(w, entity.Value{Class: entity.NumberClass, Number: entity.Int(e.Modified)})
	}
	if w := c.system[propUUID]; w != nil {
		m.testSystem(w, entity.Value{Class: entity.StringClass, String: unsafeString(e.ID.AppendText(m.idText[:0]))})
	}
	if len(c.paths) > 0 {
		m.flatten(e, c.selection, m)
	}
	m.testSkipped(e)
	for _, t := range c.searches {
		if m.Spend(1) && m.finishSearch(t) {
			m.set(t.leaf)
		}
	}
	for _, t := range c.vectors {
		if m.Spend(1 + len(e.JSON)/StepBytes) {
			m.testVector(t, e)
		}
	}
	return m.err
}

// MatchesValues evaluates the condition for an entity that has the given values at a property, and
// nothing below it. The condition must test only that property, and [NeedsOnlyValues] must be true
// for each of its tests. The caller must check [Matcher.Err].
func (m *Matcher) MatchesValues(values []entity.Value) bool {
	m.reset()
	for i := 0; i < len(values) && m.condition.last != nil; i++ {
		m.Pace(1 + len(values[i].String)/StepBytes)
		m.setLeaves(m.condition.last.present)
		m.test(m.condition.last, &values[i])
	}
	return m.IsTrue(0)
}

// NeedsOnlyValues returns the property of a test, and reports whether its case-folded values decide
// the test.
func NeedsOnlyValues(test ql.Node) (property string, ok bool) {
	switch n := test.(type) {
	case *ql.Compare:
		return n.Property, n.Exact == ""
	case *ql.Exists:
		return n.Property, n.Skipped == 0
	case *ql.Contains:
		return n.Property, true
	}
	return "", false
}

// testSkipped evaluates the tests for values that [Matcher.flatten] does not visit.
func (m *Matcher) testSkipped(e *entity.Entity) {
	for _, t := range m.condition.skipped {
		if !m.Spend(1 + len(e.JSON)/StepBytes) {
			return
		}
		find := index.HasNestedArray
		if t.Skipped == ql.Coordinate {
			find = index.HidesCoordinate
		}
		found, err := find(m.Price, e.JSON, t.Property)
		m.failFlatten(e, err)
		if found {
			m.set(t.leaf)
		}
	}
}

func (m *Matcher) testVector(t vectorLeaf, e *entity.Entity) {
	if err := m.Stored.Read(nil, e.JSON, t.Property); err != nil {
		m.err = fault.Wrap(err, fault.Corrupt, "evaluate entity %s", e.ID)
	} else if len(m.Stored.Vector) == len(t.Vector) {
		m.set(t.leaf)
	}
}

func (m *Matcher) flatten(e *entity.Entity, s index.Selection, v index.Visitor) {
	s.Meter = m.Price
	s.Tally = m.tally
	err := m.flat.Flatten(e.JSON, s, v)
	if cap(m.words)*stringSize > MaxKeptScratch {
		m.words = nil
	}
	m.failFlatten(e, err)
}

// failFlatten records the error of a traversal of an entity's JSON, which may be nil.
func (m *Matcher) failFlatten(e *entity.Entity, err error) {
	switch {
	case err == nil:
	case errors.Is(err, work.ErrExceeded):
		m.err = err
	default:
		m.err = fault.Wrap(err, fault.Corrupt, "evaluate entity %s", e.ID)
	}
}

// TakeWork returns the work done since the previous call, expressed as an equivalent number of
// examined keys.
func (m *Matcher) TakeWork() int {
	n := m.work / KeySteps
	m.work -= n * KeySteps
	return n
}

// Spend is like [Matcher.Pace], but also counts the steps toward the query's work limit.
func (m *Matcher) Spend(steps int) bool {
	m.work += steps
	return m.Pace(steps)
}

// Pace implements [ql.Pacer]. It calls the meter after every YieldSteps steps.
func (m *Matcher) Pace(steps int) bool {
	m.steps += steps
	if m.steps >= YieldSteps {
		m.pause()
	}
	return m.err == nil
}

// ContinuePace takes over the step count of another matcher, so that together they call the meter
// as often as a single matcher would.
func (m *Matcher) ContinuePace(previous *Matcher) { m.steps = previous.steps }

func (m *Matcher) pause() {
	m.steps = 0
	if m.Meter != nil && m.err == nil {
		m.err = m.Meter.Pause(m.TakeWork())
	}
}

// Scalar implements [index.Visitor].
func (m *Matcher) Scalar(path []byte, v *entity.Value) {
	if m.Price != nil {
		m.Price.Add(work.Of(m.condition.comparisons, comparisonPrice(path)))
	}
	m.notePresent(path)
	w := m.condition.paths[string(path)]
	if !m.Pace(1+(len(path)+len(v.String))/StepBytes) || w == nil {
		return
	}
	m.test(w, v)
	if w.searches != nil && v.Class == entity.StringClass {
		m.searchText(w.searches, v.String)
	}
	for _, tag := range w.observed {
		m.Observer.ObserveValue(tag, v)
		m.steps++
	}
	isDecided := m.condition.isRule && m.satisfied == m.condition.comparisons
	// Stopping early must not change a price.
	if isDecided && m.Price == nil && !m.Written {
		m.flat.Stop()
	}
}

func comparisonPrice(path []byte) work.Units { return priceComparison + work.Units(len(path)/16) }

// Point implements [index.Visitor].
func (m *Matcher) Point(path []byte, lat, lng float64) {
	m.notePresent(path)
	w := m.condition.paths[string(path)]
	if !m.Pace(1+len(path)/StepBytes) || w == nil || !index.InRange(lat, lng) {
		return
	}
	m.steps += 2 * (len(w.circles) + len(w.observed))
	for i := range w.circles {
		p := &w.circles[i]
		if float64(index.Distance(p.lat, p.lng, lat, lng)) <= p.millimeters {
			m.set(p.leaf)
		}
	}
	m.work += len(w.circles)
	for _, tag := range w.observed {
		m.Observer.ObservePoint(tag, lat, lng)
	}
}

// NestedArray implements [index.NestedVisitor]. Such an array satisfies no comparison, but it is
// not null.
func (m *Matcher) NestedArray(path []byte) {
	m.notePresent(path)
	m.Pace(1)
}

// notePresent records that there is a value at a path, and therefore below each of its prefixes.
func (m *Matcher) notePresent(path []byte) {
	for end := len(path); m.condition.selection.Below && end > 0; end = bytes.LastIndexByte(path[:end], '.') {
		m.steps += 1 + end/StepBytes
		m.Price.Add(2 * comparisonPrice(path[:end]))
		m.tally.Add(comparisonPrice(path[:end]))
		if w := m.condition.paths[string(path[:end])]; w != nil {
			m.setLeaves(w.present)
		}
	}
}

// testSystem is like [Matcher.test] for a value that is not in the JSON.
func (m *Matcher) testSystem(w *propertyTests, v entity.Value) {
	m.value = v
	m.test(w, &m.value)
}

// test records which of the comparisons in w a value satisfies. It does not retain the value.
func (m *Matcher) test(w *propertyTests, v *entity.Value) {
	switch v.Class {
	case entity.NumberClass:
		if w.numbers != nil {
			m.setLeaves(w.numbers[v.Number])
		}
	case entity.StringClass:
		m.text(w, v.String)
		if w.exact != nil {
			m.testExact(w.exact, v)
		}
	case entity.BoolClass:
		m.setLeaves(w.bools[bit(v.Bool)])
	}
	for _, r := range w.ranges {
		if Satisfies(r.Compare, v) {
			m.set(r.leaf)
		}
	}
	m.Spend(len(w.ranges))
	for _, leaf := range w.variables {
		n := m.condition.nodes[leaf].deferred
		if m.Variables.Holds(n, v) {
			m.set(leaf)
		} else if m.Written && n.(*ql.Caller).Variable == ql.Groups && !slices.Contains(m.foreign, leaf) {
			m.foreign = append(m.foreign, leaf)
		}
	}
}

func (m *Matcher) testExact(leaves []exactLeaf, v *entity.Value) {
	var unfolded string
	if v == &m.value { // System properties are in lowercase.
		unfolded = v.String
	}
	for _, x := range leaves {
		if !m.Spend(1+len(x.Exact)/StepBytes) || x.Value.String != v.String {
			continue
		}
		if unfolded == "" {
			m.Price.Add(work.Of(len(v.String)+stringSize, priceExactByte))
			unfolded = m.flat.Unfolded()
		}
		if unfolded == x.Exact {
			m.set(x.leaf)
		}
	}
}

// Satisfies reports whether a value satisfies a comparison that is neither a pattern nor "==".
func Satisfies(n *ql.Compare, v *entity.Value) bool {
	if !n.IsTime {
		return n.Op.Eval(v, &n.Value)
	}
	exact := *v
	// The order of the texts is wrong only within one second, and at the start of a date.
	isClose := strings.HasPrefix(n.Value.String, v.String[:min(len(v.String), len(time.DateTime))])
	if isClose && v.Class == entity.StringClass {
		exact.String = withMilliseconds(v.String)
	}
	return n.Op.Eval(&exact, &n.Value) && isUTCTime(v.String)
}

// withMilliseconds returns a date or a time in the case-folded form of [isotime.Canonical], and
// another string unchanged.
func withMilliseconds(s string) string {
	if isotime.IsDate(s) {
		return s + midnight + ".000z"
	}
	t, isTime := isotime.ParseRFC3339(s)
	if !isTime {
		return s
	}
	text, _ := isotime.Canonical(t) // The caller rejects the offsets that can leave the valid years.
	return strings.ToLower(text)
}

const midnight = "t00:00:00"

// TimeBounds returns two strings between which all UTC forms of a time sort. The time must be a
// case-folded result of [isotime.Canonical].
func TimeBounds(canonical string) (low, high string) {
	second := canonical[:min(len(canonical), len(time.DateTime))]
	return strings.TrimSuffix(second, midnight), second + "~"
}

// isUTCTime reports whether a case-folded string is a valid date or time of RFC 3339 that
// [HasUTCForm].
func isUTCTime(s string) bool {
	if !HasUTCForm(s) {
		return false
	}
	_, isTime := isotime.ParseRFC3339(s)
	return isTime || isotime.IsDate(s)
}

// HasUTCForm reports whether a case-folded string has the form of an ISO 8601 date, or of a time in
// UTC with seconds. Only such strings sort by time. It accepts any digits.
func HasUTCForm(s string) bool {
	const date, seconds, longest = len(time.DateOnly), len(time.DateTime), "0000-00-00t00:00:00.000000000"
	if len(s) != date {
		local, isUTC := strings.CutSuffix(s, "z")
		if !isUTC {
			local, isUTC = strings.CutSuffix(s, "+00:00")
		}
		if !isUTC || len(local) < seconds || len(local) > len(longest) {
			return false
		}
		s = local
	}
	for i := range len(s) {
		isExpectedDigit := longest[i] == '0' && '0' <= s[i] && s[i] <= '9'
		if !isExpectedDigit && s[i] != longest[i] {
			return false
		}
	}
	return true
}

// unsafeString returns a string that aliases b. The string is valid until b is modified.
func unsafeString(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }
