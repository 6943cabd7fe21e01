package query

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/setting"
	"github.com/trellisdb/trellis/query/cursor"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// Config contains the limits and dependencies of an [Engine].
type Config struct {
	CursorKey cursor.Key // key that authenticates cursors, derived from the cluster key
	// MaxKeys is the maximum number of keys that a query may examine. A query that can encounter
	// entities hidden from the viewer may exceed it by a random margin.
	MaxKeys   int
	MaxSet    int // maximum number of entities in one in-memory set
	PageBytes int // page size limit, in bytes of entity data; a page that exceeds it ends early with a cursor

	// Budget returns the budget that pays for a query. If it is nil, queries are not limited.
	Budget func(ctx context.Context, app entity.AppID) ResourceBudget

	// MaxTime is the time limit for queries with subqueries or hidden entities. It should exceed
	// the request timeout, but be shorter than the timeout for one step of a background task.
	// Otherwise, a task that runs a slow query would time out and be retried instead of receiving
	// the query's error.
	MaxTime time.Duration

	SlowAfter time.Duration `key:"slow-query" default:"1s" range:"0s," help:"log queries that take longer than this duration, with their plan but without their values; 0 disables the slow query log"`
	Log       *slog.Logger  // logger for slow queries; nil disables slow query logging

	// Metrics is the registry for the engine's metrics. It may be nil.
	Metrics prometheus.Registerer
}

// A ResourceBudget provides the CPU time and the working memory of a query. See
// [fairshare.ResourceBudget].
type ResourceBudget interface {
	Begin()
	End()
	Compute(ctx context.Context, size int, f func() error) error
	Yield(ctx context.Context) error
	Charge(ctx context.Context, bytes int) error
	TryCharge(bytes int) bool
	Release(bytes int)
}

// DefaultConfig returns a configuration with the default limits.
func DefaultConfig() Config {
	return setting.WithDefaults(Config{MaxKeys: 1_000_000, MaxSet: 50_000, PageBytes: 16 << 20, MaxTime: 20 * time.Second})
}

// Engine runs queries. It is safe for concurrent use.
type Engine struct {
	cfg    Config
	tune   tuning
	counts counters
	slow   slowLog
	shapes shapeList
}

// New returns an engine with the given configuration.
func New(cfg Config) *Engine {
	return &Engine{cfg: cfg, tune: defaultTuning(), counts: newCounters(cfg.Metrics)}
}

// MaxKeys returns [Config.MaxKeys].
func (e *Engine) MaxKeys() int { return e.cfg.MaxKeys }

// Run executes a request on a view. It returns an IllegalArgument error if the cursor belongs to a
// different request, a QueryTooCostly error if the query exceeds its key, memory or time limit, and
// a Timeout error if ctx is canceled. It also passes on errors from the [ResourceBudget].
func (e *Engine) Run(ctx context.Context, v *storage.View, req *Request) (*Page, error) {
	page, err := e.run(ctx, v, req)
	if err != nil {
		return page, err
	}
	needsCount := req.Total && req.Limit != 0 && page.Total == nil
	if !needsCount {
		return page, nil
	}
	counting := *req
	counting.Query = &ql.Query{
		Where: conditionOf(req.Query), IndexedOnly: req.Query != nil && req.Query.IndexedOnly,
		Aggregate: &ql.Aggregate{Outputs: []ql.Output{{Func: ql.Count, Name: "count"}}},
	}
	counting.Cursor = ""
	counting.Explain = false
	counting.MaxGroups = 1
	counted, err := e.run(ctx, v, &counting)
	if err != nil {
		return nil, err
	}
	page.Total = &counted.Aggregation.matches
	page.Examined += counted.Examined
	page.Restricted = page.Restricted || counted.Restricted
	return page, nil
}

// withMeter calls attempt until it has enough memory. An attempt that lacks memory is abandoned,
// because it has already loaded the entity that it cannot pay for. The next one waits for a larger
// charge before it starts. A small query takes a CPU slot only when it first yields.
func (e *Engine) withMeter(ctx context.Context, req *Request, attempt func(searchMeter) (needed int, err error)) error {
	m := searchMeter{ctx: ctx, limit: e.cfg.MaxKeys - req.Spent, yieldTime: e.tune.yieldTime}
	if e.cfg.Budget == nil {
		_, err := attempt(m)
		return err
	}
	m.budget = e.cfg.Budget(ctx, req.App)
	m.budget.Begin()
	defer m.budget.End()
	if err := m.process(ParsedSize(req.Query)); err != nil {
		return err
	}
	for {
		needed, err := attempt(m)
		if !errors.Is(err, errNoMemory) {
			return err
		}
		m.reserved = min(max(needed+needed/4, 2*m.reserved), MaxMemory)
		if err := m.budget.Charge(ctx, m.reserved); err != nil {
			return err
		}
	}
}

// run executes one search, and restarts it if it ends with an [orphanList].
func (e *Engine) run(ctx context.Context, v *storage.View, req *Request) (*Page, error) {
	page, err := e.runOnce(ctx, v, req)
	orphans, listed := errors.AsType[*orphanList](err)
	if !listed {
		return page, err
	}
	restarted := *req
	restarted.orphans = orphans
	restarted.Spent += orphans.examined
	page, err = e.runOnce(ctx, v, &restarted)
	if err != nil {
		return nil, err
	}
	page.Examined += orphans.examined
	return page, nil
}

func (e *Engine) runOnce(ctx context.Context, v *storage.View, req *Request) (page *Page, err error) {
	err = e.withMeter(ctx, req, func(m searchMeter) (int, error) {
		s := &search{cfg: &e.cfg, tune: &e.tune, req: new(*req), execution: &execution{meter: m}}
		s.view = v.Prepaid(s.meter.process)
		defer s.meter.release()
		page, err = e.attempt(s)
		err = cmp.Or(s.meter.denied, err) // A value that was not loaded looks corrupt.
		if err == nil {
			err = page.keep(v, req)
		}
		return s.meter.needed(), err
	})
	if err != nil {
		return nil, err
	}
	if len(req.Pending.Entities) == 0 { // Their sequence numbers may go to other entities.
		page.addHints(v, req.App)
	}
	return page, nil
}

// addHints records the locations of the page's entities, because clients often read or update a
// listed entity by its UUID. Each hint costs a CPU cache miss, so addHints stops early if most
// entities already have hints or the table is full.
func (p *Page) addHints(v *storage.View, app entity.AppID) {
	attempts := 2
	for i := 0; i < len(p.Rows) && attempts > 0; i++ {
		row := &p.Rows[i]
		if v.AddHint(app, row.Entity.ID, entity.End{Collection: row.Collection, Seq: row.Entity.Seq}) {
			attempts++
		} else {
			attempts--
		}
	}
}

// keep charges the page to the view's reader, before the search releases its memory.
func (p *Page) keep(v *storage.View, req *Request) error {
	rows := p.Rows
	switch {
	case req.OmitJSON:
		p.dropJSON()
		return nil
	case req.HasCapacity != nil: // A page has its first row even if the caller has no capacity.
		rows, v = rows[:min(1, len(rows))], v.Streaming()
	case req.Transient:
		v = v.Transient()
	}
	size := 0
	for i := range rows {
		size += len(rows[i].Entity.JSON)
	}
	return v.Keep(size)
}

// attempt runs the search once.
func (e *Engine) attempt(s *search) (page *Page, err error) {
	s.started = time.Now()
	defer func() {
		if closeErr := s.close(); err == nil && closeErr != nil {
			page, err = nil, closeErr
		}
		if !errors.Is(err, errNoMemory) {
			e.counts.count(s, errors.Is(s.err, errTooCostly))
			e.logSlow(s)
			e.recordInefficient(s)
		}
		// The page refers to the search after its reservation ends, so keep only the fields that
		// Page.Truncate needs.
		s.caller, s.prober = caller{}, nil
		*s = search{execution: s.execution, cfg: s.cfg, view: s.view, req: s.req, order: s.order, requestHash: s.requestHash}
		if s.order != nil {
			clear(s.order.collators)
		}
	}()
	return s.execute()
}

// execute validates the request, runs the search and builds the page.
func (s *search) execute() (page *Page, err error) {
	req := s.req
	if req.Query != nil && req.Query.Aggregate != nil {
		req.OldestFirst = false
		req.Start = 0
		req.Offset = 0
		req.Total = false
	}
	if s.order, err = newOrder(req.Query, req.OldestFirst, req.Edges == nil); err != nil {
		return nil, err
	}
	s.order.listed = req.List != nil
	if err := validateProperties(req.Query); err != nil {
		return nil, err
	}
	if err := req.Pending.checkAssigned(req.Query); err != nil {
		return nil, err
	}
	if err := s.authorizeExplain(); err != nil {
		return nil, err
	}
	if err := s.resume(); err != nil {
		return nil, err
	}
	s.prepareSkipping()
	if s.isRestricted() {
		s.meter.restrict(s.started.Add(s.cfg.MaxTime), s.canHide())
	}
	if s.meter.canHide {
		s.meter.limit -= req.SpentRestricted
	}
	s.run()
	if s.err == nil && s.prober != nil {
		for _, inner := range s.prober.searches {
			s.fail(inner.checkColumn())
		}
	}
	if s.err == nil {
		page, s.err = s.page()
	}
	if s.err != nil {
		return nil, s.clientError()
	}
	return page, nil
}

// clientError returns the search's error, with advice in place of errTooCostly.
func (s *search) clientError() error {
	if errors.Is(s.err, errTooCostly) {
		return s.tooCostly()
	}
	return s.err
}

// prepareSkipping extends the request's limit by its offset, so that the plans find the skipped
// entities too.
func (s *search) prepareSkipping() {
	if s.req.Offset == 0 || s.after != nil || s.req.Limit == 0 {
		return
	}
	s.offset = s.req.Offset
	s.req.Limit += s.req.Offset
	s.fail(s.meter.retain(s.offset * itemSize))
}

// validateProperties returns an IllegalArgument error if the query references a property whose path
// is too long to be indexed.
func validateProperties(q *ql.Query) error {
	if q == nil {
		return nil
	}
	if _, err := q.Search(); err != nil {
		return err
	}
	for _, name := range q.Properties() {
		if len(name) > index.MaxPath {
			return fault.New(fault.IllegalArgument, "property name in query is too long: %d bytes (maximum %d)", len(name), index.MaxPath)
		}
	}
	return nil
}

// execution is the state that a search shares with the inner searches of its subqueries.
type execution struct {
	meter  searchMeter
	caller caller  // the viewer's identity and groups, for evaluating read rules
	prober *prober // nil unless there are subqueries
	// admitsOrphans suspends [collectionState.hidesOrphans]; see [Scope.Contribution].
	admitsOrphans bool
}

// search holds the execution state of one request. The first error is stored in err and makes all
// later steps return early, so it is sufficient to check err once at the end.
type search struct {
	*execution
	cfg         *Config
	tune        *tuning
	view        *storage.View
	req         *Request
	started     time.Time
	order       *order
	requestHash cursor.Fingerprint
	after       *decodedPosition // cursor position after which the page starts; nil for the first page
	err         error
	open        []*scan
	parts       map[entity.CollectionID]*collectionState
	subquery    *ql.Subquery // subquery that an inner search evaluates; nil for other searches
	column      *columnProbe // nil until [search.hasValue] needs it

	enclosingRule *rule.Rule // read rule that contains subquery, if any

	rows        []Row
	bytes       int
	outOfMemory bool // whether the page ended early because memory for the next row could not be reserved
	arena       arena
	plan        *Plan

	omissions []omission // properties that the query uses but that were left unindexed in some entities
	separate  separateSet
	merged    mergedMatches

	usedColumns bool // whether the column plan has supplied the result
	lacksPoints bool // whether [catalog.unindexedPoints] has found any

	waste waste
	runs  int // total number of index key ranges that the search's filters have opened
	// cursor is a shared storage iterator. Each index filter normally gets its own iterator, but
	// once the limit in tuning.streams is reached, all further filters use this one.
	cursor *runCursor

	entities        *scan        // iterator over entity records, used by fetch
	key, pos        []byte       // scratch buffers
	offset, skipped int          // number of matches to skip before the page starts, and number skipped so far
	shortlist       []item       // see [search.approximatePage]
	aggregation     *Aggregation // result of an aggregate query

	storage entity.StorageID // last result of storageOf
}

// fail records err unless an error is already recorded, and reports whether the search has failed.
func (s *search) fail(err error) bool {
	if s.err == nil {
		s.err = err
	}
	return s.err != nil
}

func (s *search) close() (err error) {
	for _, c := range s.open {
		err = errors.Join(err, c.close())
	}
	s.open = nil
	if s.prober != nil && s.subquery == nil {
		err = errors.Join(err, s.prober.close())
	}
	return err
}

// run executes the request and stores the result in s.rows. If the request's Limit is 0, run plans
// the query without executing it.
func (s *search) run() {
	switch {
	case s.err != nil:
	case s.req.Query != nil && s.req.Query.Aggregate != nil:
		s.aggregate()
	case s.req.Query != nil && s.req.Query.Direct != nil:
		s.direct()
	case s.req.Edges != nil:
		s.edges()
	case s.req.From.ID == 0 && len(s.req.Pending.Entities) == 0:
	case s.req.List != nil:
		s.listed()
	default:
		s.pageOfCollection()
	}
}

// resume decodes the request's cursor, if there is one.
func (s *search) resume() error {
	if s.req.Query != nil && s.req.Query.Direct != nil {
		if s.req.Cursor != "" {
			return fault.New(fault.IllegalArgument, "cursor belongs to a different request")
		}
		return nil
	}
	s.requestHash = s.fingerprint()
	if s.req.Cursor == "" {
		return nil
	}
	text, err := cursor.Decode(&s.cfg.CursorKey, s.requestHash, s.req.Cursor)
	if err != nil {
		return err
	}
	after, ok := s.order.parse(text)
	if !ok {
		return fault.New(fault.IllegalArgument, "cursor is malformed")
	}
	s.after = &after
	return nil
}

// fingerprint returns a hash of the request parameters that must not change between pages. Cursors
// are bound to this hash.
func (s *search) fingerprint() cursor.Fingerprint {
	r := s.req
	var fixed [64]byte
	b := append(fixed[:0], positionFormat, byte(bit(r.OldestFirst)), byte(bit(r.Edges != nil)))
	b = binary.BigEndian.AppendUint32(b, uint32(r.App))
	b = binary.BigEndian.AppendUint32(b, uint32(r.From.ID))
	if r.Edges != nil {
		b = binary.BigEndian.AppendUint32(b, uint32(r.Edges.Near.Collection))
		b = binary.BigEndian.AppendUint64(b, uint64(r.Edges.Near.Seq))
		b = binary.BigEndian.AppendUint32(append(b, r.Edges.Direction), uint32(r.Edges.Only))
		for _, verb := range r.Edges.Verbs {
			b = binary.BigEndian.AppendUint32(b, uint32(verb))
		}
	}
	if r.List != nil {
		b = binary.BigEndian.AppendUint32(append(b, r.List.List), uint32(r.List.Owner.Collection))
		b = binary.BigEndian.AppendUint64(b, uint64(r.List.Owner.Seq))
	}
	b = s.order.appendCollationVersions(b)
	var text []byte
	if r.Query != nil {
		text = []byte(r.Query.String())
	}
	return cursor.NewFingerprint(b, r.Binding, text)
}

// positionFormat is the version of the position encoding in cursors. It must change whenever the
// encoding changes.
const positionFormat = 1

// page builds the result page. A full page always has a cursor, even if no more entities match.
func (s *search) page() (*Page, error) {
	p := &Page{Rows: s.rows, Aggregation: s.aggregation, Restricted: s.meter.canHide}
	// A "direct" query, which selects entities by UUID or alias, returns all results in one page
	// and has no cursor.
	isDirect := s.req.Query != nil && s.req.Query.Direct != nil
	if !isDirect {
		p.search = s
	}
	// If the search has seen every match, they need not be counted separately.
	isFirstPage := s.after == nil && s.req.Start == 0
	if s.req.Total && (isDirect || (isFirstPage && !s.full())) {
		p.Total = new(int64(s.skipped + len(s.rows)))
	}
	for i := range s.rows {
		s.rows[i].admitted, s.rows[i].viewer = true, s.req.For
		last := i == len(s.rows)-1 && s.full()
		hasCursors := !isDirect && !s.order.isApproximate()
		if !hasCursors || (!last && !s.req.Cursors) {
			continue
		}
		pos, err := s.positionOf(&s.rows[i])
		if err != nil {
			return nil, err
		}
		next := cursor.Encode(&s.cfg.CursorKey, s.requestHash, pos)
		if last {
			p.Cursor, p.end = next, pos
		}
		if s.req.Cursors {
			s.rows[i].Cursor = next
		}
	}
	// Close the iterators before reading the number of examined keys. Closing an iterator adds the
	// tombstones that it skipped to that number.
	err := s.close()
	p.Examined = s.meter.examined
	if s.req.Explain {
		p.Plan, err = s.plan, errors.Join(err, s.explainAdvice(s.plan))
	}
	return p, err
}

// positionOf returns the encoded position of a row in the result order.
func (s *search) positionOf(row *Row) ([]byte, error) {
	seq := row.Eseq
	if s.req.Edges == nil {
		seq = row.Entity.Seq
	}
	if s.order.isDefault() && s.order.listed {
		return keys.AppendListPosition(nil, row.Published, row.Entity.Seq), nil
	}
	if s.order.isDefault() {
		return binary.BigEndian.AppendUint64(nil, s.order.rank(seq)), nil
	}
	l := s.matcher(row.Collection)
	if l == nil {
		s.fail(fault.New(fault.Overloaded, "failed to create a cursor; retry later"))
		return nil, s.err
	}
	err := l.read(&row.Entity)
	return l.appendPosition(nil, &row.Entity, seq), err
}

// discardRows empties the page, because another plan supplies it.
func (s *search) discardRows() {
	s.rows = nil
	s.skipped = 0
	s.bytes = 0
	s.outOfMemory = false
	s.merged.next = 0
}

// remaining returns the number of entities that the search must still skip or add to the page.
func (s *search) remaining() int { return s.req.Limit - s.skipped - len(s.rows) }

// full reports whether the page has reached its row, size or memory limit.
func (s *search) full() bool {
	return s.remaining() <= 0 || s.bytes > s.cfg.PageBytes || s.outOfMemory
}

// reserveRow reserves memory for another row of the given size and reports whether it succeeded.
func (s *search) reserveRow(bytes int) bool {
	if s.req.HasCapacity == nil {
		return !s.fail(s.meter.holdRows(s.bytes + bytes))
	}
	if !s.req.HasCapacity(len(s.rows)+1, s.bytes+bytes) && len(s.rows) > 0 {
		s.outOfMemory = true
	}
	return !s.outOfMemory
}

// emit appends a copy of e to the page if memory for it can be reserved. It returns false when the
// page is full.
func (s *search) emit(c entity.CollectionID, e *entity.Entity, eseq entity.Seq, distance float64) bool {
	if s.skipped < s.offset {
		s.skipped++
		return true
	}
	row := Row{Collection: c, Entity: *e, Distance: distance, Eseq: eseq}
	return s.mergeBefore(&row) && s.addRow(row)
}

// addRow is like [search.emit] for a row that is known to be the next one in the result.
func (s *search) addRow(row Row) bool {
	if s.skipped < s.merged.offset {
		s.skipped++
		return true
	}
	if s.rows == nil {
		s.rows = make([]Row, 0, min(s.req.Limit, maxFetchBatch))
	}
	if !s.reserveRow(len(row.Entity.JSON)) {
		return false
	}
	row.Entity.JSON = s.arena.clone(row.Entity.JSON)
	s.rows = append(s.rows, row)
	s.bytes += len(row.Entity.JSON)
	return !s.full()
}
