package query

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"runtime"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/query/ql"
)

// These constants determine how often a search yields to other queries; see package cond.
const (
	stepBytes  = cond.StepBytes
	keySteps   = cond.KeySteps
	yieldSteps = cond.YieldSteps
	yieldBytes = cond.YieldBytes
	// checkEvery is the number of keys that a search examines before it yields.
	checkEvery = yieldSteps / keySteps
	// clockEvery is the number of calls of [searchMeter.add] between readings of the clock.
	clockEvery = 8
)

// These constants are used for memory accounting. All sizes are in bytes.
const (
	// freeMemory is the working memory that a search may use without a reservation.
	freeMemory = 64 << 10
	// MaxMemory is the working memory limit of one search.
	MaxMemory = 64 << 20
	// EntityCopies is the number of copies of an entity that are in memory while it is evaluated:
	// the stored record, a case-folded string and the copy in the result.
	EntityCopies = 3

	rankSize          = 16   // size of one entry in a rank set, including spare capacity
	geoEntrySize      = 48   // size of one candidate in a location search
	itemSize          = 64   // size of one sort candidate, excluding its sort key
	nodeSize          = 256  // size of one parsed and compiled condition node, excluding its strings
	propertyTestsSize = 768  // size of the lookup tables for the comparisons of one property
	scopeSize         = 832  // size of a Scope without a condition
	elementSize       = 1536 // size of the additional matchers for one "any"
	nameSize          = 48   // size of a string in a list, excluding its text
	liveResultSize    = 2048 // size of an empty LiveResult
	// textSize is the estimated memory needed for each byte of a search string, after the string
	// has been split into words or into the parts of a wildcard pattern.
	textSize = 48
	// lookupSize is like textSize for a ranked search, which can look up each character in an index.
	lookupSize = 128
)

// errTooCostly stops a search that has examined too many keys or exceeds [MaxMemory]. It is
// replaced by an error with query-specific advice before it reaches the client.
var errTooCostly = errors.New("too many keys examined")

// errNoMemory stops a search that must wait for memory and then restart.
var errNoMemory = errors.New("not enough memory for query")

// EvaluationMeter is the interface through which a caller can interrupt an evaluation.
type EvaluationMeter = cond.EvaluationMeter

// searchMeter accounts for the work and memory of a search. It yields to other searches, and stops
// the search at its deadline or at a limit. It implements [EvaluationMeter].
type searchMeter struct {
	ctx       context.Context
	budget    ResourceBudget // may be nil
	denied    error          // first error of process
	examined  int
	limit     int
	check     int           // number of examined keys at which the search next yields to other queries
	bytes     int           // entity bytes read since the last yield
	calls     int           // number of calls of add
	resumed   time.Time     // time of the last yield, or of the first call of add
	yieldTime time.Duration // see [tuning]

	// caller, if it is not nil, provides the CPU time and memory instead of budget. It is set
	// during the update of a live aggregate, which runs in the caller's CPU slot.
	caller    EvaluationMeter
	callerErr error // error with which caller.Pause has stopped the update

	restricted bool // result of [search.isRestricted]; a restricted search has a deadline
	// canHide is set if a restricted search can encounter hidden entities. Errors must not reveal
	// them, so such a search has a random key limit.
	canHide  bool
	deadline time.Time
	// switchPlan, if it is not nil, is called whenever the search yields, so that competing query
	// plans can run.
	switchPlan func() error
	race       *columnRace // receives the effort of the search; may be nil
	slice      int         // maximum number of keys examined in one time slice while several query plans are competing

	// The working memory of the search is the sum of the following fields, in bytes.
	retained int // memory for sets, sort candidates and compiled conditions
	cached   int // memory for the settings and read rules of collections that have no matcher
	rows     int // memory for fetched entities, except those that the caller accounts for through Request.HasCapacity
	entity   int // memory for the copies of the largest entity read so far
	scratch  int // largest size passed to Scratch

	reserved int // bytes reserved from the memory pool
	borrowed int // bytes reserved for optional optimizations; see borrow
}

// maxKeyMargin is the upper bound of the random number of keys that [searchMeter.restrict] adds.
const maxKeyMargin = 1_000_000

// restrict sets a deadline. Ordinary requests time out before this deadline, so it affects only
// streaming requests and background tasks.
//
// If canHide is true, restrict raises the key limit by a random margin. With a fixed limit, a
// caller could pad a query so that the key of one hidden entity decides whether it fails. The
// margin is a sum, so that its distribution has no edge at which one key would stand out.
func (m *searchMeter) restrict(deadline time.Time, canHide bool) {
	m.restricted = true
	m.canHide = canHide
	m.deadline = deadline
	if canHide {
		const terms = 4
		for range terms {
			m.limit += rand.IntN(maxKeyMargin / terms)
		}
	}
}

// process takes a CPU slot for the rest of the query before it handles much data. The slots limit
// the number of large entities that are loaded but not yet charged.
func (m *searchMeter) process(bytes int) error {
	if m.budget == nil {
		return nil
	}
	err := m.budget.Compute(m.ctx, bytes, func() error { return nil })
	m.denied = cmp.Or(m.denied, err)
	return m.denied
}

// read accounts for reading an entity of the given size.
func (m *searchMeter) read(bytes int) error {
	m.entity = max(m.entity, EntityCopies*bytes)
	if err := m.reserve(); err != nil {
		return err
	}
	if m.race != nil {
		m.race.load(bytes)
	}
	return m.pace(bytes)
}

// pace yields whenever the search has read a certain amount of data.
func (m *searchMeter) pace(bytes int) error {
	m.bytes += bytes
	if m.bytes < yieldBytes {
		return nil
	}
	return m.yield()
}

// yield lets other queries and goroutines run, and then checks the deadline. It calls
// [runtime.Gosched] because the Go runtime preempts a goroutine only after 10 ms, which would delay
// short requests that are waiting for a CPU. It does so before it takes a CPU slot, which would be
// unused during that wait.
func (m *searchMeter) yield() error {
	m.bytes = 0
	if m.caller != nil {
		m.callerErr = m.caller.Pause(0)
		return m.callerErr
	}
	runtime.Gosched()
	if m.budget != nil {
		_ = m.budget.Yield(m.ctx) // It fails only after the deadline, which checkpoint reports.
	}
	err := m.checkpoint()
	m.resumed = time.Now()
	return err
}

// checkpoint checks the deadline, and lets competing plans run.
func (m *searchMeter) checkpoint() error {
	if err := m.ctx.Err(); err != nil {
		return fault.Wrap(err, fault.Timeout, "query timed out")
	}
	if !m.deadline.IsZero() && time.Now().After(m.deadline) {
		return fault.New(fault.QueryTooCostly, "query exceeded its time limit; add a condition that an index can narrow down")
	}
	if m.switchPlan != nil {
		return m.switchPlan()
	}
	return nil
}

// add accounts for n more examined keys.
func (m *searchMeter) add(n int) error {
	m.examined += n
	if m.race != nil {
		if err := m.race.spend(n); err != nil {
			return err
		}
	}
	m.calls++
	if m.calls%clockEvery == 1 && m.yieldTime > 0 && m.isOverdue() {
		return m.Pause(0)
	}
	if m.examined < m.check {
		return nil
	}
	// A short query never yields, because it would then wait for a CPU slot.
	if m.examined < min(checkEvery, m.limit) {
		m.startSlice()
		return m.checkpoint()
	}
	return m.Pause(0)
}

// isOverdue reports whether the search has run for yieldTime without yielding. This catches storage
// work that is not counted, such as slow disk reads and the merging of a value's updates.
func (m *searchMeter) isOverdue() bool {
	if m.resumed.IsZero() {
		m.resumed = time.Now()
		return false
	}
	return time.Since(m.resumed) >= m.yieldTime
}

// Pause implements [EvaluationMeter].
func (m *searchMeter) Pause(cost int) error {
	m.examined += cost
	m.startSlice()
	if err := m.yield(); err != nil {
		return err
	}
	if m.examined > m.limit {
		return errTooCostly
	}
	return nil
}

// startSlice starts a new time slice by setting the number of keys that the search may examine
// before it yields. While several query plans are competing, the number is randomized to prevent a
// timing attack. With a fixed number, an attacker could craft a query whose readable keys fill a
// time slice exactly. A single key of a hidden entity would then cause an extra time slice, which
// the attacker could measure.
func (m *searchMeter) startSlice() {
	m.check = m.examined + checkEvery
	if m.switchPlan != nil {
		m.check = m.examined + m.slice - rand.IntN(m.slice/2+1)
	}
}

// Scratch implements [EvaluationMeter].
func (m *searchMeter) Scratch(bytes int) error {
	m.scratch = max(m.scratch, bytes)
	return m.reserve()
}

// retain accounts for memory that the search is about to allocate and may keep until it ends.
func (m *searchMeter) retain(bytes int) error {
	m.retained += bytes
	return m.reserve()
}

// holdRows accounts for fetched entities with the given total size.
func (m *searchMeter) holdRows(bytes int) error {
	m.rows = max(m.rows, bytes)
	return m.reserve()
}

// borrow tries to reserve memory for an optional optimization and reports whether it succeeded.
// Unlike the other methods, it never makes the search fail or wait.
func (m *searchMeter) borrow(bytes int) bool {
	if m.budget == nil {
		return true
	}
	if !m.budget.TryCharge(bytes) {
		return false
	}
	m.borrowed += bytes
	return true
}

// release returns all reserved memory to the pool.
func (m *searchMeter) release() {
	if total := m.reserved + m.borrowed; total > 0 {
		m.budget.Release(total)
	}
	m.reserved, m.borrowed = 0, 0
}

// needed returns the number of bytes that the search must reserve.
//
// If a read rule can hide entities from the viewer, the result is capped at [MaxMemory], so that
// the search never fails for exceeding that limit. Such a failure could reveal hidden entities,
// because they influence which of the competing plans finishes first and therefore how much memory
// is used. Actual memory use can exceed the cap only slightly, because the size of an entity is
// limited.
func (m *searchMeter) needed() int {
	n := m.retained + m.cached + m.rows + m.entity + m.scratch - freeMemory
	if m.restricted {
		return min(n, MaxMemory)
	}
	return n
}

// reserve extends the reservation to the needed amount. It does not block; see [Engine.withMeter].
func (m *searchMeter) reserve() error {
	more := m.needed() - m.reserved
	switch {
	case m.caller != nil && m.scratch > freeMemory: // The caller itself charges for entities and groups.
		return m.caller.Scratch(m.scratch - freeMemory)
	case m.budget == nil:
		return nil
	case m.needed() > MaxMemory, m.restricted && m.retained > MaxMemory/2:
		return errTooCostly
	case more <= 0:
		return nil
	}
	more += freeMemory // Reserve more than is needed now, so that small increases do not each have to lock the memory pool.
	if !m.budget.TryCharge(more) {
		return errNoMemory
	}
	m.reserved += more
	return nil
}

// ParsedSize estimates the memory used by a parsed query, in bytes. It returns 0 if q is nil.
func ParsedSize(q *ql.Query) int {
	if q == nil {
		return 0
	}
	size := nodeSize + conditionSize(q.Where)/2 + 32*(len(q.Columns)+len(q.Direct)) + nodeSize/2*len(q.Order)
	if q.Aggregate != nil {
		size += nodeSize * len(q.Aggregate.Outputs)
	}
	return size
}

// conditionSize estimates the memory used by the parsed and compiled forms of a condition, in
// bytes. The condition may be nil.
func conditionSize(n ql.Node) int {
	var e sizeEstimate
	e.add(n)
	return e.bytes
}

type sizeEstimate struct {
	bytes    int
	property string // property of the previous comparison
}

func (e *sizeEstimate) add(n ql.Node) {
	var list []ql.Node
	switch n := n.(type) {
	case nil:
		return
	case *ql.And:
		list = n.List
	case *ql.Or:
		list = n.List
	case *ql.Not:
		e.add(n.Of)
	case *ql.Compare:
		if n.IsPattern() {
			e.addLeaf(n.Property, textSize*len(n.Value.String))
		} else {
			e.addLeaf(n.Property, 2*len(n.Value.String)+len(n.Exact))
		}
	case *ql.Contains:
		e.addLeaf(n.Property, textSize*len(n.Text))
	case *ql.Within:
		e.addLeaf(n.Property, nodeSize)
	case *ql.Near:
		e.addLeaf(n.Property, 4*len(n.Vector))
	case *ql.Subquery:
		e.addLeaf(n.Property, nodeSize+len(n.Column)+len(n.Collection))
		e.add(n.Where)
	case *ql.Element: // The implied comparisons and the condition for one object are compiled separately.
		e.addLeaf(n.Property, elementSize+conditionSize(n.Where))
		e.add(n.Where)
	case *ql.Exists:
		e.addLeaf(n.Property, 0)
	case *ql.Search:
		for _, property := range n.Properties {
			e.addLeaf(property, nodeSize+lookupSize*len(n.Text))
		}
	}
	e.bytes += nodeSize
	for _, part := range list {
		e.add(part)
	}
}

// addLeaf adds the size of a comparison. Consecutive comparisons of the same property share their
// lookup tables.
func (e *sizeEstimate) addLeaf(property string, operand int) {
	e.bytes += 2*len(property) + operand
	if property != e.property {
		e.bytes += propertyTestsSize
		e.property = property
	}
}

func bit(b bool) int {
	if b {
		return 1
	}
	return 0
}
