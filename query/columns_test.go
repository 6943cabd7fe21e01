package query

import (
	"context"
	"encoding/base64"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/internal/metrics/metricstest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// withSegmentBytes replaces the fixture's empty store with one that has the given cache size.
func (w *fixture) withSegmentBytes(size int64) *fixture {
	cfg, _ := storagetest.Config(storagetest.NewDisk())
	cfg.SegmentBytes = size
	cfg.CacheBytes = 32 << 20
	cfg.StateMemtableBytes = 8 << 20
	store, err := storage.Open(cfg)
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = store.Close() })
	w.state = store.State()
	return w
}

// columnEngine returns an engine like that of the fixture, whose column plan has the given credit.
func (w *fixture) columnEngine(credit int) *Engine {
	e := New(w.engine.cfg)
	e.tune.yieldTime = 0
	e.tune.minColumnEntities = 1
	e.tune.columnCredit = credit
	return e
}

func columnWins(e *Engine) int { return int(metricstest.Count(e.counts.columns)) }

// resultText returns everything that a client sees of the first two pages.
func resultText(e *Engine, v *storage.View, req Request) string {
	req.App = testApp
	req.MaxGroups = 1000
	var b strings.Builder
	for range 2 {
		page, err := e.Run(context.Background(), v, &req)
		if err != nil {
			return b.String() + err.Error()
		}
		if page.Aggregation != nil {
			rows, _ := page.Aggregation.Rows(req.MaxGroups)
			return string(rows)
		}
		for i := range page.Rows {
			fmt.Fprintf(&b, "%d.%d at %v, ", page.Rows[i].Entity.Seq, page.Rows[i].Entity.Rev, page.Rows[i].Distance)
		}
		if page.Total != nil {
			fmt.Fprint(&b, "total ", *page.Total)
		}
		if req.Cursor = page.Cursor; req.Cursor == "" {
			break
		}
	}
	return b.String()
}

func (m generator) vector() string {
	return base64.RawURLEncoding.EncodeToString([]byte{byte(1 + m.IntN(3)), byte(m.IntN(256)), byte(m.IntN(3))})
}

// columnObject adds a time, a decimal and a vector to a random entity.
func (m generator) columnObject(n int) string {
	at := pick(m, strconv.Itoa(m.IntN(1e6)*1e5), fmt.Sprintf(`"1970-0%d-15T23:30:00Z"`, 1+m.IntN(9)), `"soon"`)
	price := pick(m, "0.1", "19.99", "1e-40", "3", "12345678901234567890123")
	vector := pick(m, m.vector(), m.vector(), m.vector(), "AQI", "no vector")
	return fmt.Sprintf(`{"at":%s,"price":%s,"v":%q,%s`, at, price, vector, m.object(n)[1:])
}

// columnQuery returns a random query of any kind that columns can execute.
func (m generator) columnQuery(k *testCollection) string {
	condition := m.condition(k, m.IntN(3))
	switch m.IntN(6) {
	case 0:
		return fmt.Sprintf("v near '%s'%s", m.vector(), pick(m, "", " and n > 1", " and not status = 'lost'"))
	case 1:
		word := pick(m, "ant", "a", "cat do", "fox", "bee ant", "x")
		return fmt.Sprintf("search('%s', %s)%s", word, pick(m, "s", "s, a", "a, s"), pick(m, "", " and n > 1"))
	case 2, 3:
		return m.query(k)
	}
	grouping := pick(m, "", "status", "a", "status, b", "n, status, s", "month(at, 'Asia/Tokyo')", "week(at), status", "hour(created)")
	outputs := pick(m, "count(*)", "count(*), sum(n), avg(price)", "sum(price), sum(a) as total", "min(s), max(a), max(modified) as last, count(*)", "min(price), max(status)")
	text := "select " + outputs
	if grouping != "" {
		text = "select " + grouping + ", " + outputs
	}
	text += pick(m, "", " where "+condition)
	if grouping != "" {
		text += " group by " + regexp.MustCompile(`\(.*\)`).ReplaceAllString(grouping, "")
	}
	return text
}

// writeForColumns creates, changes and deletes entities, and skips sequence numbers so that the
// collection has several blocks.
func (m generator) writeForColumns(k *testCollection, created int) {
	k.w.commit(func(b *storage.Batch) {
		for range created {
			if m.oneIn(30) && k.next > 80 { // The first block is dense.
				k.next += entity.Seq(pick(m, 1000, storage.BlockRows-1-int(k.next%storage.BlockRows), 9000))
			}
			k.add(b, entity.NewID(), int64(k.next), int64(k.next), m.columnObject(int(k.next)))
		}
	})
	k.w.commit(func(b *storage.Batch) {
		d := pick(m, k.sorted()...)
		if m.oneIn(3) {
			k.remove(b, d)
		} else {
			k.change(b, d, d.Modified+int64(m.IntN(9000)), m.columnObject(int(d.Seq)))
		}
	})
}

// TestColumnsDoNotChangeResults compares the results with and without segments, while a writer
// changes the collection and the rule, also in old views and with a cache that must evict.
func TestColumnsDoNotChangeResults(t *testing.T) {
	for seed := range uint64(rounds(15)) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			cacheBytes := []int64{64 << 20, 64 << 20, 96 << 10}[seed%3]
			newGenerator(12300+seed).compareColumns(newFixture(t).withSegmentBytes(cacheBytes), cacheBytes)
		})
	}
}

func (m generator) compareColumns(w *fixture, cacheBytes int64) {
	viewers := w.populate(&m, 3, 2)
	k := w.addCollection("things", "thing")
	for i, name := range []string{"s", "a"} {
		search := entity.Constraint{Number: uint32(i + 1), Kind: entity.SearchConstraint, AllScripts: true, Symbols: true, Properties: []string{name}}
		k.settings.Plan.Constraints = append(k.settings.Plan.Constraints, search)
	}
	w.commit(k.putSettings)
	m.writeForColumns(k, 150)
	var requests []Request
	for range testscale.Pick(100, 400) {
		requests = append(requests, Request{
			From: k.source(), Query: mustParse(w.t, m.columnQuery(k)), For: pick(m, viewers...),
			Limit: pick(m, 1, 3, 20), Offset: pick(m, 0, 0, 2), Total: m.oneIn(5), OldestFirst: m.oneIn(4),
		})
	}
	engine := w.columnEngine(1 << 40)
	progress := make(chan struct{}, 1)
	var next atomic.Int64
	var readers sync.WaitGroup
	for range 2 {
		readers.Go(func() {
			old := w.state.View(testPartition)
			defer old.Close()
			for i := int(next.Add(1)); i < len(requests) && !w.t.Failed(); i = int(next.Add(1)) {
				select {
				case progress <- struct{}{}:
				default:
				}
				current := w.state.View(testPartition)
				for _, v := range []*storage.View{current, old}[:1+bit(i%4 == 0)] {
					got, want := resultText(engine, v, requests[i]), resultText(w.engine, v, requests[i])
					if got != want {
						w.t.Errorf("%s for %v:\n got %s\nwant %s", requests[i].Query, requests[i].For, got, want)
					}
				}
				_ = current.Close()
			}
		})
	}
	go func() {
		readers.Wait()
		close(progress)
	}()
	for range progress {
		m.writeForColumns(k, m.IntN(2))
		if m.oneIn(8) {
			w.commit(func(b *storage.Batch) { m.rule(b, k) })
		}
	}
	if wins := columnWins(engine); wins < len(requests)/8 {
		w.t.Errorf("columns supplied only %d results for %d requests", wins, len(requests))
	}
	if used := int64(w.state.SegmentBytes()); used > cacheBytes+8<<10 {
		w.t.Errorf("the cache has %d bytes, want at most %d", used, cacheBytes)
	}
}

// ticketsForColumns returns n entities in which searchOwner owns every second one, and a third user
// owns ten. text returns the title of an entity.
func ticketsForColumns(t *testing.T, n int, text func(i int) string) *testCollection {
	k := newFixture(t).withSegmentBytes(64 << 20).notesWithRule("owner = ${user}")
	k.w.commit(func(b *storage.Batch) {
		k.putSettings(b)
		for i := range n {
			owner := entity.ID{byte(1 + i%2)}
			if i%(n/10) == 1 {
				owner = entity.ID{3}
			}
			k.add(b, entity.NewID(), 1, 1, fmt.Sprintf(`{"owner":%q,"agent":%d,"n":%d,"title":%q}`, owner, i%7, i, text(i)))
		}
	})
	return k
}

func examinedBy(t *testing.T, e *Engine, k *testCollection, viewer Viewer, text string) int {
	t.Helper()
	v := k.w.state.View(testPartition)
	defer v.Close()
	req := Request{App: testApp, From: k.source(), For: viewer, Query: mustParse(t, text), Limit: 10, MaxGroups: 100}
	page, err := e.Run(context.Background(), v, &req)
	if err != nil {
		t.Fatal(err)
	}
	return page.Examined
}

func TestColumnsServeOnlyExpensiveQueries(t *testing.T) {
	const text = "select agent, avg(n) group by agent"
	k := ticketsForColumns(t, 6000, strconv.Itoa)
	e := k.w.columnEngine(0)
	for _, cheap := range []string{"agent = 3", "order by n desc"} {
		examinedBy(t, e, k, Unrestricted, cheap)
	}
	examinedBy(t, e, k, Viewer{User: entity.ID{3}}, "select count(*)")
	if used := k.w.state.SegmentBytes(); used != 0 {
		t.Errorf("cheap queries have cached %d bytes", used)
	}

	ordinary := examinedBy(t, k.w.engine, k, searchOwner, text)
	for range 3 { // The first queries build the segments.
		examinedBy(t, e, k, searchOwner, text)
	}
	k.w.commit(func(b *storage.Batch) { k.change(b, k.docs[5], 2, `{"n":1}`) })
	if warm := examinedBy(t, e, k, searchOwner, text); warm > ordinary/20 {
		t.Errorf("examined %d keys with segments, and %d without", warm, ordinary)
	}
}

func TestRangeDeletionDropsColumns(t *testing.T) {
	k := ticketsForColumns(t, 100, strconv.Itoa)
	e := k.w.columnEngine(1 << 40)
	sum := func() string {
		v := k.w.state.View(testPartition)
		defer v.Close()
		return resultText(e, v, Request{From: k.source(), For: Unrestricted, Query: mustParse(t, "select sum(n) as n"), Limit: 1})
	}
	before := sum()
	k.w.commit(func(b *storage.Batch) {
		key := func(seq entity.Seq) []byte {
			return keys.AppendEntity(nil, testPartition, testApp, k.id.FirstStorage(), seq)
		}
		b.DeleteRange(key(100), key(3))
	})
	if after := sum(); before != `[{"n":4950}]` || after != `[{"n":3}]` {
		t.Errorf("got %s before the deletion and %s after it", before, after)
	}
}

// A pattern that is slow for the titles of hidden entities must not be applied to them.
func TestColumnsCompareOnlyReadableValues(t *testing.T) {
	patterns := strings.Repeat("title = '*a*a*a*b' or ", 50) + "title = 'x'"
	var examined []int
	for _, isVaried := range []bool{false, true} {
		k := ticketsForColumns(t, 400, func(i int) string {
			if isVaried && i%2 == 1 {
				return strings.Repeat("a", 100) + strconv.Itoa(i)
			}
			return "a"
		})
		e := k.w.columnEngine(1 << 40)
		examinedBy(t, e, k, searchOwner, patterns) // This builds the segments.
		v := k.w.state.View(testPartition)
		req := Request{App: testApp, From: k.source(), For: searchOwner, Query: mustParse(t, patterns), Limit: 10}
		s := &search{cfg: &e.cfg, tune: &e.tune, view: v, req: &req, order: new(order), execution: &execution{}}
		s.meter = searchMeter{ctx: context.Background(), limit: unlimited}
		p := s.raceColumns(s.collectionState(k.id), func() { s.fail(s.meter.add(1)) })
		if p == nil {
			t.Fatalf("the column plan has not finished: %v", s.err)
		}
		examined = append(examined, p.search.meter.examined)
		_ = v.Close()
	}
	if examined[0] != examined[1] {
		t.Errorf("the work is %d for equal hidden titles, and %d for distinct ones", examined[0], examined[1])
	}
}

// A query that cannot pay for building a segment leaves the result to the ordinary plans.
func TestBuildingColumnsIsCharged(t *testing.T) {
	k := ticketsForColumns(t, 3000, func(i int) string { return fmt.Sprintf("%0120d", i) })
	for limit, want := range map[int]int{8 << 20: 1, 512 << 10: 0} {
		k.dropSegments()
		e := k.w.columnEngine(1 << 40)
		budget := &limitedBudget{left: limit}
		e.cfg.Budget = func(context.Context, entity.AppID) ResourceBudget { return budget }
		examinedBy(t, e, k, searchOwner, "select count(*) where title = '*7'")
		if columnWins(e) != want || budget.left != limit {
			t.Errorf("with %d bytes, columns supplied %d results, and %d bytes are left", limit, columnWins(e), budget.left)
		}
	}
}

// limitedBudget is a [ResourceBudget] that has some memory, and never waits.
type limitedBudget struct{ left int }

func (*limitedBudget) Begin()                                                 {}
func (*limitedBudget) End()                                                   {}
func (*limitedBudget) Compute(_ context.Context, _ int, f func() error) error { return f() }
func (*limitedBudget) Yield(context.Context) error                            { return nil }
func (*limitedBudget) Charge(context.Context, int) error                      { return errNoMemory }
func (b *limitedBudget) Release(bytes int)                                    { b.left += bytes }

func (b *limitedBudget) TryCharge(bytes int) bool {
	if bytes > b.left {
		return false
	}
	b.left -= bytes
	return true
}
