package query

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// TestPaginationWithConcurrentChanges modifies the collection between pages. Each page must contain
// the current matches that follow the cursor, even if the previous page's last row has since moved.
// An entity whose position is unchanged is therefore returned exactly once.
func TestPaginationWithConcurrentChanges(t *testing.T) {
	for seed := range uint64(rounds(8)) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) { newGenerator(1000 + seed).paginateMany(newFixture(t).withSmallLimits(seed%2 == 1)) })
	}
}

// paginateMany paginates through the results of many random queries.
func (m generator) paginateMany(w *fixture) {
	k := w.addCollection("things", "thing")
	m.changeSettings(k)
	m.fill(k, 60)
	near := k.end(k.sorted()[0])
	for range 25 {
		m.tune(w)
		text := m.query(k)
		req := Request{From: k.source(), Query: mustParse(w.t, text), OldestFirst: m.oneIn(4)}
		if m.oneIn(4) {
			req.Edges = &Edges{Near: near, Direction: keys.Outbound, Verbs: []entity.VerbID{1, 2}, Collection: w.collection}
		}
		m.paginateWhileMutating(w, k, near, req, fmt.Sprintf("%s (%+v)", text, w.engine.tune))
	}
}

func (m generator) paginateWhileMutating(w *fixture, k *testCollection, near entity.End, req Request, what string) {
	var last *candidate
	for page := 0; page < 40; page++ {
		req.Limit = 1 + m.IntN(6)
		got, err := w.page(&req)
		if err != nil {
			w.t.Fatalf("%s: page %d: %v", what, page, err)
		}
		var want []candidate
		order := naiveOrder(&req)
		for _, c := range w.naive(&req, planOf) {
			if last == nil || order(c, *last) > 0 {
				want = append(want, c)
			}
		}
		if full := len(want) >= req.Limit; full != (got.Cursor != "") {
			w.t.Fatalf("%s: page %d: has cursor = %v with %d remaining matches", what, page, got.Cursor != "", len(want))
		}
		want = want[:min(len(want), req.Limit)]
		if d := difference(got.Rows, want); d != "" {
			w.t.Fatalf("%s: page %d: %s", what, page, d)
		}
		if req.Cursor = got.Cursor; req.Cursor == "" {
			return
		}
		last = &want[len(want)-1]
		copied := *last.doc
		last.doc = &copied
		w.commit(func(b *storage.Batch) { m.mutate(w, b, k, near) })
	}
}

// mutate applies random changes to the test data.
func (m generator) mutate(w *fixture, b *storage.Batch, k *testCollection, near entity.End) {
	if len(m.people) > 0 && m.oneIn(3) {
		m.rule(b, k)
	}
	for range m.IntN(6) {
		list := k.sorted()
		switch m.IntN(4) {
		case 0:
			if len(list) > 20 {
				k.remove(b, pick(m, list[1:]...))
			}
		case 1:
			m.add(b, k)
		case 2:
			m.change(b, k, pick(m, list...))
		default:
			w.connect(b, near, entity.VerbID(1+m.IntN(2)), k.end(pick(m, list...)))
		}
	}
}

func TestCursorsAreBoundToTheirRequest(t *testing.T) {
	k := books(t)
	req, _ := k.request("order by year", 2)
	req.Binding = []byte("/books")
	page, err := k.w.page(req)
	if err != nil || page.Cursor == "" {
		t.Fatal(page, err)
	}
	for name, change := range map[string]func(r *Request){
		"another path":       func(r *Request) { r.Binding = []byte("/other") },
		"another query":      func(r *Request) { r.Query = mustParse(t, "order by year desc") },
		"no query":           func(r *Request) { r.Query = nil },
		"reversed":           func(r *Request) { r.OldestFirst = true },
		"another collection": func(r *Request) { r.From.ID++ },
		"connections":        func(r *Request) { r.Edges = &Edges{Direction: keys.Outbound, Collection: k.w.collection} },
		"direct":             func(r *Request) { r.Query = mustParse(t, "select * where direct b1") },
		"a piece":            func(r *Request) { r.Cursor = r.Cursor[1:] },
		"rubbish":            func(r *Request) { r.Cursor = "LTEyMzQ1Njc4OTA" },
	} {
		other := *req
		other.Cursor = page.Cursor
		change(&other)
		if _, err := k.w.page(&other); !fault.Is(err, fault.IllegalArgument) {
			t.Errorf("%s: %v", name, err)
		}
	}
	req.Cursor, req.Limit = page.Cursor, 100
	if page, err = k.w.page(req); err != nil || names(page.Rows) != "b7, b5, b2, b6, b3, b4, b10, b9" {
		t.Errorf("the next page is %v, %v", names(page.Rows), err)
	}
}

func TestCursorSizeWithManyLongSortKeys(t *testing.T) {
	w := newFixture(t)
	k := w.addCollection("things", "thing")
	var props, order []string
	for i := range maxSortKeys {
		props = append(props, fmt.Sprintf(`"p%d":"%s"`, i, strings.Repeat("x\\u0000", 200)))
		order = append(order, fmt.Sprintf("p%d desc", i))
	}
	w.commit(func(b *storage.Batch) {
		for i := range 10 {
			k.add(b, entity.ID{byte(i)}, 1, 1, "{"+strings.Join(props, ",")+"}")
		}
	})
	for n := maxSortKeys; n >= 1; n -= testscale.Pick(maxSortKeys/3, 1) {
		req := Request{From: k.source(), Query: mustParse(t, "order by "+strings.Join(order[:n], ","))}
		rows, err := w.walk(req, func() int { return 3 })
		if err != nil || len(rows) != 10 {
			t.Errorf("%d keys: %d rows, %v", n, len(rows), err)
		}
	}
	req := Request{From: k.source(), Query: &ql.Query{Order: make([]ql.SortKey, maxSortKeys+1)}, Limit: 1}
	if _, err := w.page(&req); !fault.Is(err, fault.IllegalArgument) {
		t.Errorf("too many keys: %v", err)
	}
}

func TestStart(t *testing.T) {
	k := books(t)
	for _, tc := range []struct {
		text   string
		oldest bool
		want   string
	}{
		{"", false, "b4, b3, b2, b1"},
		{"", true, "b4, b5, b6, b7, b8, b9, b10"},
		{"stock = true", false, "b3, b1"},
		{"order by year desc", false, "b4, b3, b6, b2, b5, b7, b1, b8, b10, b9"},
	} {
		req, _ := k.request(tc.text, 10)
		req.Start, req.OldestFirst = 4, tc.oldest
		page, err := k.w.page(req)
		if err != nil || names(page.Rows) != tc.want {
			t.Errorf("%q: %s, %v, want %s", tc.text, names(page.Rows), err, tc.want)
		}
	}
}

func TestDirect(t *testing.T) {
	k := books(t)
	w := k.w
	end := func(n entity.Seq) entity.End { return entity.End{Collection: k.id, Seq: n} }
	w.commit(func(b *storage.Batch) {
		for _, n := range []entity.Seq{3, 5, 2} {
			w.connect(b, end(1), 1, end(n))
		}
	})
	const text = "select * where direct B2, nosuch, b4, 0a050000-5e11-11e7-8000-0242ac110002, b5, 0a050000-5e11-11e7-8000-0242ac119999, b3"
	req, _ := k.request(text, 1)
	page, err := w.page(req)
	if err != nil || names(page.Rows) != "b2, b4, b5, b3" || page.Cursor != "" {
		t.Errorf("%v, %v", names(page.Rows), err)
	}
	req.Edges = &Edges{Near: end(1), Direction: keys.Outbound, Verbs: []entity.VerbID{1, 2}, Collection: w.collection}
	page, err = w.page(req)
	if err != nil || names(page.Rows) != "b2, b5, b3" || page.Cursor != "" {
		t.Errorf("connected: %v, %v", names(page.Rows), err)
	}
	req.Query = &ql.Query{Direct: make([]string, maxDirect+1)}
	if _, err := w.page(req); !fault.Is(err, fault.TooManyDirect) {
		t.Errorf("too many direct targets: got %v, want TooManyDirect", err)
	}
}

func TestNoCollection(t *testing.T) {
	w := newFixture(t)
	for _, text := range []string{"", "a = 1 order by b", "select * where direct a"} {
		page, err := w.page(&Request{Query: mustParse(t, text), Limit: 10})
		if err != nil || len(page.Rows) != 0 || page.Cursor != "" {
			t.Errorf("%q: %v, %v", text, page, err)
		}
	}
}

func TestLargeEntitiesEndAPageEarly(t *testing.T) {
	w := newFixture(t)
	k := w.addCollection("things", "thing")
	large := strings.Repeat("x", 10_000)
	w.commit(func(b *storage.Batch) {
		for i := range 60 {
			k.add(b, entity.ID{byte(i)}, 1, 1, fmt.Sprintf(`{"n":%d,"m":1,"big":["%s"]}`, i, large))
		}
	})
	w.engine.cfg.PageBytes = 100_000
	scarce := func(_, bytes int) bool { return bytes < 35_000 }
	none := func(int, int) bool { return false }
	for _, tc := range []struct {
		text     string
		capacity func(int, int) bool
		most     int // maximum number of rows per page
	}{
		{"", nil, 11}, {"m = 1", nil, 11}, {"order by n", nil, 11}, {"order by m, n", nil, 11}, {"big = 'x*' order by n", nil, 11},
		{"", scarce, 3}, {"m = 1", scarce, 3}, {"order by n", scarce, 3}, {"big = 'x*' order by n", scarce, 3}, {"", none, 1}, {"order by n", none, 1},
	} {
		text := tc.text
		req := Request{From: k.source(), Query: mustParse(t, text), Limit: 100, HasCapacity: tc.capacity}
		total := 0
		for pages := 1; ; pages++ {
			page, err := w.page(&req)
			if err != nil {
				t.Fatalf("%q: %v", text, err)
			}
			if len(page.Rows) > tc.most {
				t.Fatalf("%q: a page of %d rows", text, len(page.Rows))
			}
			total += len(page.Rows)
			if req.Cursor = page.Cursor; req.Cursor == "" {
				break
			}
		}
		if total != 60 {
			t.Errorf("%q: %d rows", text, total)
		}
	}
}

func TestCostIsBounded(t *testing.T) {
	k := sampleCollection(t, 3000)
	k.w.engine.cfg.MaxKeys = 1500
	for _, tc := range []struct{ text, advice string }{
		{"title = '*nothing*'", "a condition that an index can narrow down"},
		{"status = 's3' and title = '*nothing*' order by half, score desc", `composite index ["status", "half", "score desc"]`},
		{"half = true and filler contains '*x*' and not filler contains 'text' order by score", `composite index ["half", "score"]`},
	} {
		req, _ := k.request(tc.text, 10)
		page, err := k.w.page(req)
		if !fault.Is(err, fault.QueryTooCostly) || !strings.Contains(err.Error(), tc.advice) {
			t.Errorf("%s: %v, %v", tc.text, page, err)
		}
	}
	ctx, cancel := context.WithDeadline(context.Background(), time.Now().Add(-time.Second))
	defer cancel()
	v := k.w.state.View(testPartition)
	defer v.Close()
	req, _ := k.request("title = '*nothing*'", 10)
	req.App = testApp
	if _, err := k.w.engine.Run(ctx, v, req); !fault.Is(err, fault.Timeout) {
		t.Errorf("after the deadline: %v", err)
	}
}

// TestDeletedKeysCount verifies that the count of examined keys includes the deleted keys that
// Pebble skips internally.
func TestDeletedKeysCount(t *testing.T) {
	w := newFixture(t)
	k := w.addCollection("things", "thing")
	w.commit(func(b *storage.Batch) {
		for i := range 5000 {
			k.add(b, entity.ID{byte(i), byte(i >> 8)}, 1, 1, `{}`)
		}
	})
	w.commit(func(b *storage.Batch) {
		for _, d := range k.sorted()[10:] {
			k.remove(b, d)
		}
	})
	page, err := w.page(&Request{From: k.source(), Limit: 10})
	if err != nil || len(page.Rows) != 10 || page.Examined < 4000 {
		t.Errorf("%d rows, %d keys examined, %v", len(page.Rows), page.Examined, err)
	}
}

// cpuTime returns the CPU time that the process has used.
func cpuTime(t *testing.T) time.Duration {
	t.Helper()
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		t.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// TestLargeConditions verifies that the cost of a very large client-supplied condition is bounded.
// It counts time slices, each of which is a fixed amount of work. It also measures the CPU time of
// the process to detect work that the meter omits, so it must not run in parallel.
func TestLargeConditions(t *testing.T) {
	k := sampleCollection(t, 3000)
	var many []string
	for i := range 10_000 {
		many = append(many, fmt.Sprintf("serial = %d", i))
	}
	var ranges []string
	for i := range 5000 {
		ranges = append(ranges, fmt.Sprintf("serial > %d and serial < %d", i*10, i*10+2))
	}
	for name, text := range map[string]string{
		"many values":         strings.Join(many, " or "),
		"many values ordered": strings.Join(many, " or ") + " order by score",
		"many ranges":         strings.Join(ranges, " or "),
		"many words":          "title contains '" + strings.Repeat("rare ", 5000) + "'",
		"any word":            "title contains '*'",
		"any text":            "title = '*'",
		"deep":                strings.Repeat("(", 200) + "serial = 1" + strings.Repeat(")", 200),
		"not deep":            strings.Repeat("not (half = true and ", 100) + "serial = 1" + strings.Repeat(")", 100),
		"many stars":          "filler = '" + strings.Repeat("*e", 200) + "'",
	} {
		req, err := k.request(text, 10)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		scheduler := &testBudget{}
		k.w.engine.cfg.Budget = scheduler.get
		before := cpuTime(t)
		page, err := k.w.page(req)
		if err != nil && !fault.Is(err, fault.QueryTooCostly) {
			t.Errorf("%s: %v", name, err)
		}
		// The factor allows for slices that end early because the query has read many bytes.
		if limit := 2 * DefaultConfig().MaxKeys / checkEvery; scheduler.yielded > limit {
			t.Errorf("%s ran for %d time slices, want at most %d", name, scheduler.yielded, limit)
		}
		if took := cpuTime(t) - before; took > 30*time.Second {
			t.Errorf("%s took %v of CPU time", name, took)
		} else if page != nil {
			t.Logf("%s: %d rows, %d keys, %d time slices, %v", name, len(page.Rows), page.Examined, scheduler.yielded, took)
		}
	}
}

func TestFilter(t *testing.T) {
	e := entity.Entity{ID: entity.ID{1}, Created: 5, Modified: 7, JSON: []byte(`{"A":[1,"Two"],"b":{"C":true}}`)}
	all, some := entity.DefaultSettings().Plan, entity.IndexPlan{Generation: 1, Fields: []string{"a"}}
	none := entity.IndexPlan{Generation: 1, None: true}
	for _, tc := range []struct {
		text string
		plan *entity.IndexPlan
		want bool
	}{
		{"a = 1 and a = 'two' and b.c = true and created < modified2", &all, false},
		{"a = 1 and a = 'two' and b.c = true and created = 5 and modified > 6 and type = 'Thing'", &all, true},
		{"b.c = true", &some, false},
		{"not b.c = true", &some, true},
		{"not b.c = true", &none, false},
		{"uuid = 01000000-0000-0000-0000-000000000000 and uuid contains '01000000'", &all, true},
	} {
		q, err := ql.Parse(tc.text)
		if err != nil {
			continue
		}
		f := NewFilter(q.Where, tc.plan, "thing")
		for range 2 {
			if got, err := f.Match(&e); err != nil || got != tc.want {
				t.Errorf("%s: %v, %v", tc.text, got, err)
			}
		}
	}
	f := NewFilter(mustParse(t, "a = 'two' or b.c = true and not a > 3").Where, &all, "thing")
	if n := testing.AllocsPerRun(100, func() { _, _ = f.Match(&e) }); n > 0 {
		t.Errorf("%v allocations", n)
	}
}
