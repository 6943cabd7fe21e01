package query

import (
	"errors"
	"iter"
	"math/rand/v2"
	"strings"

	"github.com/trellisdb/trellis/query/columns"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// This file lets a plan that scans column segments compete with the ordinary plans. Their effort is
// its credit, so it adds little to a query that indexes serve well, and a bounded share to one that
// finds the cache empty. See docs/design/queries.md#column-segments.

// Effort is measured in steps of a storage iterator.
const (
	loadEffort     = 12  // effort of loading and evaluating a small entity
	bytesPerEffort = 256 // size of the JSON that takes one more step

	// The ordinary plans have a head start, which has a part for the query, for each entity of the
	// page, and for each block. It also covers the passes over warm segments.
	queryHeadStart, rowHeadStart, blockHeadStart = 64, 16, 2
	entitiesPerPassEffort                        = 1024

	buildPrice     = 2  // credit for each step of building a segment
	updatePrice    = 2  // credit for reading a changed entity
	undecidedPrice = 48 // credit for loading an entity that has an exception
	matchesPerStep = 16 // number of matches whose sorting or aggregation takes one step

	// columnMemory is the working memory of one column, in bytes, excluding its segments.
	columnMemory = 128 << 10
)

// errColumnsWon stops the ordinary plans.
var errColumnsWon = errors.New("query plan canceled because the scan of columns finished first")

// columnRace is the state of the competition. All searches of the ordinary plans share it.
type columnRace struct {
	base   *search
	part   *collectionState
	order  *order // the ordinary plans can replace that of base
	effort int    // of the ordinary plans
	wake   int    // effort at which the column plan continues
	loads  int    // number of entities that the ordinary plans have loaded
	bytes  int    // their total size

	plan   *columnPlan // nil until the first part of the head start is over
	resume func() (struct{}, bool)
	stop   func()
	won    bool
}

// raceColumns runs the ordinary plans. If the column plan finishes first, it stops them, discards
// their results, and returns the column plan.
func (s *search) raceColumns(part *collectionState, ordinary func()) *columnPlan {
	if !s.mayUseColumns(part) {
		ordinary()
		return nil
	}
	r := &columnRace{base: s, part: part, order: s.order, effort: s.tune.columnCredit, wake: queryHeadStart}
	if s.req.Query.Aggregate == nil && s.order.near == nil { // Otherwise, no plan can stop early.
		r.wake += rowHeadStart * s.req.Limit
	}
	s.meter.race = r
	defer r.close()
	ordinary()
	if !errors.Is(s.err, errColumnsWon) {
		return nil
	}
	s.err = nil
	s.discardRows()
	s.usedColumns = true
	return r.plan
}

// mayUseColumns reports whether a column plan is worth considering. An explained query shows what
// it costs without the cache.
func (s *search) mayUseColumns(part *collectionState) bool {
	req := s.req
	if req.Query == nil || req.Explain || req.Limit == 0 {
		return false
	}
	if s.tune.minColumnEntities == 0 {
		return false
	}
	hasPending := len(req.Pending.Entities)+len(req.Pending.Replaced) > 0
	needsEntities := part.hasSubqueries || part.hidesOrphans || req.orphans != nil
	return part.from.ID != 0 && !hasPending && !needsEntities
}

// load records that an ordinary plan has loaded an entity.
func (r *columnRace) load(bytes int) {
	r.loads++
	r.bytes += bytes
	r.effort += loadEffort + bytes/bytesPerEffort
}

// spend records the effort of an ordinary plan, and runs the column plan as far as its credit
// allows. It returns errColumnsWon once that plan has finished.
func (r *columnRace) spend(effort int) error {
	r.effort += effort
	if r.effort >= r.wake && r.plan == nil {
		r.prepare()
	}
	if r.effort >= r.wake {
		r.advance()
	}
	if r.won {
		return errColumnsWon
	}
	return nil
}

// prepare creates the column plan, and extends the head start by the cost of its scan.
func (r *columnRace) prepare() {
	r.plan = &columnPlan{race: r}
	if !r.plan.init() {
		r.wake = unlimited
		return
	}
	headStart := r.plan.scanEffort()
	if r.part.rule != nil { // The key of a hidden entity must not be what starts the scan.
		headStart += rand.IntN(1+headStart/2) - headStart/4
	}
	r.wake += headStart
}

// advance runs the column plan until it lacks credit. A plan that fails drops out, because the
// ordinary plans determine the errors.
func (r *columnRace) advance() {
	if r.resume == nil {
		r.wake = 0
		r.resume, r.stop = iter.Pull(r.plan.execute)
	}
	if _, suspended := r.resume(); !suspended {
		r.won = r.plan.search.err == nil
		r.wake = unlimited
	}
}

func (r *columnRace) close() {
	r.base.meter.race = nil
	if r.stop != nil {
		r.stop()
	}
	if r.plan != nil && r.plan.search != nil {
		r.plan.search.meter.release()
		r.base.fail(r.plan.search.close())
	}
}

// columnPlan executes a query with column segments. It has its own search, which runs as a
// coroutine. It implements [columns.Source].
type columnPlan struct {
	race    *columnRace
	search  *search
	matcher *matcher
	yield   func(struct{}) bool
	paid    int // number of examined keys that the plan has paid for

	table           columns.Table
	rule, condition *columns.Filter
	cache           *storage.Segments
	entities        int
	blocks          int
	scanner         *scan
	matches         columns.Bitmap // positions in the current block that are readable and match
	undecided       columns.Bitmap // positions whose entities must be loaded to find that out
	positions       []uint16

	run         func()
	best        *topK        // result for a page
	aggregation *Aggregation // result for an aggregate
}

// init reports whether columns can execute the query.
func (p *columnPlan) init() bool {
	base := p.race.base
	part := p.race.part
	counters, _, err := storage.ReadCounters(base.view, base.req.App, part.from.ID)
	if err != nil {
		return false
	}
	if counters.Count < base.tune.minColumnEntities {
		return false
	}
	p.entities = int(counters.Count)                       // #nosec G115 -- entities are stored
	p.blocks = int(counters.NextSeq/storage.BlockRows) + 1 // #nosec G115 -- divided
	s := base.fork(part.from.ID)
	s.order = p.race.order
	p.search = s
	p.matcher = s.matcher(part.from.ID)
	if p.matcher == nil || p.matcher.neverMatches {
		return false
	}
	condition := part.condition
	if base.req.Query.Aggregate != nil {
		p.run = p.planAggregate()
	} else {
		p.run, condition = p.planPage(condition)
	}
	plan := &p.matcher.settings.Plan
	p.rule = columns.NewFilter(&p.table, part.rule, plan, &s.meter)
	p.condition = columns.NewFilter(&p.table, condition, plan, &s.meter)
	canFilter := p.rule != nil && p.condition != nil
	return p.run != nil && canFilter && p.table.Len() > 0
}

// without returns a conjunction without the tests for which isOmitted is true.
func without(condition ql.Node, isOmitted func(ql.Node) bool) ql.Node {
	var kept []ql.Node
	for _, n := range conjunctsOf(condition) {
		if !isOmitted(n) {
			kept = append(kept, n)
		}
	}
	return ql.All(kept...)
}

// scanEffort estimates the effort of filtering all blocks if their segments are cached.
func (p *columnPlan) scanEffort() int {
	passes := 1 + p.rule.Tests() + p.condition.Tests()
	return blockHeadStart*p.blocks + passes*p.entities/entitiesPerPassEffort
}

// execute is the body of the plan's coroutine.
func (p *columnPlan) execute(yield func(struct{}) bool) {
	s := p.search
	p.yield = yield
	s.meter.slice = s.tune.rivalSlice
	s.meter.switchPlan = func() error { return p.pay(0) }
	var org string
	if s.req.Owner != nil {
		org, _, _ = strings.Cut(s.req.Owner.String(), "/")
	}
	p.cache = s.view.Segments(org, s.req.App, s.storageOf(s.req.From.ID), p.blocks)
	if p.cache == nil || !s.meter.borrow(columnMemory*p.table.Len()) {
		s.fail(columns.ErrNoRoom)
		return
	}
	p.run()
}

// pay spends credit for the keys that the plan has examined, and the given amount. It suspends the
// plan until there is enough.
func (p *columnPlan) pay(credit int) error {
	r := p.race
	r.wake += credit + p.search.meter.examined - p.paid
	p.paid = p.search.meter.examined
	if r.wake > r.effort && (p.yield == nil || !p.yield(struct{}{})) {
		p.yield = nil
		return errPlanCanceled
	}
	return nil
}

// Scan implements [columns.Source]. It pays for an average block in advance, because an incomplete
// segment is of no use.
func (p *columnPlan) Scan(first, last entity.Seq, passes int, visit func(*entity.Entity)) error {
	s := p.search
	price := func(bytes int) int { return buildPrice*(2+passes*(2+2*bytes/bytesPerEffort)) - 1 }
	prepaid := price((p.race.bytes+bytesPerEffort)/(p.race.loads+1)) * p.entities / p.blocks
	s.fail(p.pay(prepaid + p.entities/p.blocks))
	p.paid += p.entities / p.blocks // Each entity is also an examined key.
	id := s.storageOf(s.req.From.ID)
	lower := keys.AppendEntity(nil, s.view.Partition(), s.req.App, id, last)
	upper := keys.Successor(keys.AppendEntity(nil, s.view.Partition(), s.req.App, id, first))
	if p.scanner == nil {
		p.scanner = s.scan(lower, upper)
	} else {
		p.scanner.setBounds(lower, upper)
	}
	var e entity.Entity
	for ok := p.scanner.first(); ok; ok = p.scanner.next() {
		_, seq, _ := keys.DecodeEntity(p.scanner.key())
		if e, ok = s.decodeUncharged(p.scanner.value(), seq); !ok {
			break
		}
		visit(&e)
		prepaid -= price(len(e.JSON))
		s.fail(s.meter.pace(len(e.JSON)))
		if prepaid < 0 {
			p.race.wake -= prepaid
			prepaid = 0
		}
	}
	p.race.wake -= prepaid
	return s.err
}

// Get implements [columns.Source]. The entity may be hidden.
func (p *columnPlan) Get(seq entity.Seq) (entity.Entity, bool, error) {
	s := p.search
	e, found := s.getUncharged(p.end(seq))
	s.fail(s.meter.pace(len(e.JSON)))
	s.fail(p.pay(updatePrice + len(e.JSON)/(4*bytesPerEffort)))
	return e, found, s.err
}

// Reserve implements [columns.Source].
func (p *columnPlan) Reserve(bytes int) {
	if !p.search.meter.borrow(bytes) {
		p.search.fail(errNoMemory)
	}
}

func (p *columnPlan) end(seq entity.Seq) entity.End {
	return entity.End{Collection: p.search.req.From.ID, Seq: seq}
}

// filter reads a block, and sets p.matches and p.undecided. It returns nil if the search has
// failed. The rule comes first, so the condition sees no value of a hidden entity.
func (p *columnPlan) filter(number int) *columns.Block {
	s := p.search
	if s.fail(s.meter.add(blockHeadStart)) {
		return nil
	}
	b, err := p.table.Read(p.cache, p, number)
	if s.fail(err) {
		return nil
	}
	p.matches = b.All()
	p.undecided = columns.Bitmap{}
	if s.fail(p.rule.Apply(b, &p.matches, &p.undecided)) || s.fail(p.condition.Apply(b, &p.matches, &p.undecided)) {
		return nil
	}
	return b
}

// leaveUndecided moves the matches that are among the given positions to p.undecided.
func (p *columnPlan) leaveUndecided(positions *columns.Bitmap) {
	moved := *positions
	moved.Intersect(&p.matches)
	p.matches.Subtract(&moved)
	p.undecided.Unite(&moved)
}

// listMatches returns p.matches in ascending order, and accounts for processing them. The result is
// valid until the next call.
func (p *columnPlan) listMatches() []uint16 {
	p.positions = p.matches.Ascending(p.positions[:0])
	p.search.fail(p.search.meter.add(len(p.positions) / matchesPerStep))
	return p.positions
}

// load returns an entity if it is readable. It is valid until the next call.
func (p *columnPlan) load(seq entity.Seq, price int) (e entity.Entity, readable bool) {
	s := p.search
	if s.fail(p.pay(price)) {
		return e, false
	}
	e, readable = s.fetchReadable(p.end(seq))
	p.race.wake += price * len(e.JSON) / (loadEffort * bytesPerEffort)
	return e, readable
}
