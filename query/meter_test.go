package query

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// collectionOf returns a collection with one entity for each JSON document, oldest first.
func collectionOf(t *testing.T, bodies ...string) *testCollection {
	k := newFixture(t).addCollection("things", "thing")
	k.w.commit(func(b *storage.Batch) {
		for i, text := range bodies {
			k.add(b, entity.ID{byte(i), byte(i >> 8), 15: 1}, int64(1000+i), int64(1000+i), text)
		}
	})
	return k
}

// anyOfN joins n comparisons with "or". Comparison i is fmt.Sprintf(format, i).
func anyOfN(n int, format string) string {
	list := make([]string, n)
	for i := range list {
		list[i] = fmt.Sprintf(format, i)
	}
	return strings.Join(list, " or ")
}

func scopeMatcherOf(t *testing.T, condition string, m EvaluationMeter) *ScopeMatcher {
	return NewScopeMatcher([]*Scope{{condition: mustParse(t, condition).Where, plan: entity.IndexPlan{Generation: 1, All: true}}}, m)
}

// stoppingMeter is an [EvaluationMeter] whose Pause method returns an error on call number stopAt,
// which stops the evaluation.
type stoppingMeter struct{ pauses, stopAt int }

func (m *stoppingMeter) Scratch(int) error { return nil }

func (m *stoppingMeter) Pause(int) error {
	if m.pauses++; m.pauses == m.stopAt {
		return context.Canceled
	}
	return nil
}

// TestEvaluationOfOneEntityCanBeInterrupted verifies that a query can be stopped in the middle of
// evaluating an entity. Each test case uses an entity that is very expensive to evaluate.
func TestEvaluationOfOneEntityCanBeInterrupted(t *testing.T) {
	text := func(unit string, n int) string { return `{"a":"` + strings.Repeat(unit, n) + `"}` }
	array := func(unit string, n int) string { return `{"a":[` + strings.Repeat(unit+",", n) + unit + `]}` }
	for name, tc := range map[string]struct{ json, condition string }{
		"many patterns":        {text("x", 1<<20), anyOfN(50, "a = '*y%d*'")},
		"one pattern with ?":   {text("x", 1<<20), "a = '*" + strings.Repeat("?", 1000) + "y*'"},
		"many words":           {text("x,", 1<<19), "a contains 'y'"},
		"no words":             {text(",", 1<<20), "a contains 'y'"},
		"word patterns":        {text("x ", 900), anyOfN(400, "a contains 'y%d*'")},
		"one long word":        {text("x", 1<<18), "a contains '*" + strings.Repeat("?", 1000) + "y*'"},
		"long run":             {text("字", 20_000), "a contains '" + strings.Repeat("字", 1000) + "文'"},
		"pattern in a run":     {text("字", 20_000), "a contains '字?*文'"},
		"ranges":               {array("1", 10_000), anyOfN(100, "a > 1%d")},
		"repeated comparisons": {array("1", 10_000), anyOfN(100, "(a = 1 and b = %d)")},
		"places":               {array(`{"lat":1,"lng":1}`, 2000), anyOfN(100, "a within %d of 50, 50")},
		"other properties":     {array("1", 1<<18), "b = 1"},
	} {
		m := &stoppingMeter{stopAt: 10}
		var l matcher
		l.Meter = m
		l.init(mustParse(t, tc.condition).Where, nil, &entity.IndexPlan{Generation: 1, All: true}, "thing")
		if matches, err := l.match(&entity.Entity{JSON: []byte(tc.json)}); matches || err == nil || m.pauses != m.stopAt {
			t.Errorf("%s: got %t, %v after %d pauses; want an error after %d", name, matches, err, m.pauses, m.stopAt)
		}
	}
}

// TestMatchesInLongStrings verifies that a match is found even if it spans two of the windows in
// which long strings are searched.
func TestMatchesInLongStrings(t *testing.T) {
	for _, tc := range []struct {
		filler, needle, condition string
		around                    int
	}{
		{"x", "needle", "a = '*needle*'", 64 << 10},
		{"x", "needle", "a = '*n?edle*'", 4 << 10},
		{" ", "needle", "a contains 'needle'", 4 << 10},
		{",", "needle", "a contains 'nee*'", 4 << 10},
		{"字", "文章本", "a contains '文章本'", 128},
		{"字", "文章本", "a contains '文?本*'", 128},
	} {
		network := scopeMatcherOf(t, tc.condition, &stoppingMeter{})
		for n := tc.around - 8; n < tc.around+2; n++ {
			for needle, want := range map[string]int{tc.needle: 1, "": 0} {
				json := `{"a":"` + strings.Repeat(tc.filler, n) + needle + tc.filler + `"}`
				if found, err := network.Match(&entity.Entity{JSON: []byte(json)}); err != nil || len(found) != want {
					t.Errorf("%s with %q at %d: %v, %v", tc.condition, needle, n, found, err)
				}
			}
		}
	}
}

func TestQueryStopsWithinOneEntity(t *testing.T) {
	k := collectionOf(t, `{"a":"`+strings.Repeat("x", 60_000)+`"}`)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	scheduler := &testBudget{}
	scheduler.onYield = func() {
		if scheduler.yielded == 5 {
			cancel()
		}
	}
	k.w.engine.cfg.Budget = scheduler.get
	v := k.w.state.View(testPartition)
	defer v.Close()
	_, err := k.w.engine.Run(ctx, v, &Request{App: testApp, From: k.source(), Limit: 1, Query: mustParse(t, "a = '*"+strings.Repeat("?", 2000)+"y*'")})
	if !fault.Is(err, fault.Timeout) || scheduler.yielded != 5 {
		t.Errorf("got %v after %d yields, want a timeout after 5", err, scheduler.yielded)
	}
}

func TestQueriesReserveWorkingMemory(t *testing.T) {
	large := collectionOf(t, `{"name":"a","text":"`+strings.Repeat("x", 100_000)+`"}`)
	run := collectionOf(t, `{"name":"a","text":"`+strings.Repeat("字", 5000)+`"}`)
	many := sampleCollection(t, 2000)
	for _, tc := range []struct {
		k     *testCollection
		query string
	}{
		{large, ""}, {large, "text = '*x*'"}, {large, "direct a"},
		{run, "text contains '*字*'"},
		{many, "order by status, price"},
		{many, "loc within 20000000 of 0, 0"},
	} {
		req, err := tc.k.request(tc.query, 1000)
		if err != nil {
			t.Fatal(err)
		}
		req.HasCapacity = func(int, int) bool { return true }
		tc.k.w.engine.cfg.Budget = nil
		want, err := tc.k.w.page(req)
		if err != nil {
			t.Fatal(err)
		}
		memory := &testBudget{scarce: true}
		tc.k.w.engine.cfg.Budget = memory.get
		got, err := tc.k.w.page(req)
		if err != nil || names(got.Rows) != names(want.Rows) || got.Cursor != want.Cursor {
			t.Errorf("%q: the result differs after waiting for memory (error: %v)", tc.query, err)
		}
		if memory.held != 0 || memory.waits == 0 && len(want.Rows) > 0 {
			t.Errorf("%q: %d waits, %d bytes leaked", tc.query, memory.waits, memory.held)
		}
	}
	many.w.engine.cfg.Budget = exhaustedBudget().get
	req, _ := many.request(anyOfN(500, "serial = %d"), 1)
	if _, err := many.w.page(req); !fault.Is(err, fault.Overloaded) {
		t.Errorf("a large query without memory returned %v", err)
	}
}

// TestPrefetchIsBounded verifies that small entities at the start of a page do not cause the search
// to prefetch many large entities that the page cannot hold.
func TestPrefetchIsBounded(t *testing.T) {
	const size, count = 256 << 10, 40
	var bodies []string
	for i := range count + initialFetchBatch {
		n := size
		if i >= count {
			n = 1
		}
		bodies = append(bodies, `{"k":1,"text":"`+strings.Repeat("x", n)+`"}`)
	}
	k := collectionOf(t, bodies...)
	req, _ := k.request("k = 1", 1000)
	req.HasCapacity = func(_, bytes int) bool { return bytes < 2*size }
	// Flush now, because the measurement would include the allocations of a background flush.
	if err := k.w.state.Flush(); err != nil {
		t.Fatal(err)
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	page, err := k.w.page(req)
	runtime.ReadMemStats(&after)
	if err != nil || len(page.Rows) != initialFetchBatch+1 || page.Cursor == "" {
		t.Fatalf("unexpected page (error: %v)", err)
	}
	if allocated := after.TotalAlloc - before.TotalAlloc; allocated > count*size/2 {
		t.Errorf("allocated %d bytes for a page of %d", allocated, size)
	}
}

func TestScopeSizeCoversMemory(t *testing.T) {
	for _, format := range []string{"a = %d", "p%d = 1", "p%d = 'x'", "p%d contains 'a b c d e f g h i'", "a = '*a*b*c*d*%d'", "p%d within 1 of 1, 1", "not a > %d"} {
		const scopes = 10
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		var networks []*ScopeMatcher
		var queries []*ql.Query
		size := 0
		for range scopes {
			q := mustParse(t, anyOfN(500, format))
			s := &Scope{condition: q.Where, fingerprint: []byte(ql.Format(q.Where)), plan: entity.IndexPlan{Generation: 1, All: true}}
			networks, queries, size = append(networks, NewScopeMatcher([]*Scope{s}, nil)), append(queries, q), size+s.Size()+ParsedSize(q)
		}
		runtime.GC()
		runtime.ReadMemStats(&after)
		used := int(after.HeapAlloc) - int(before.HeapAlloc)
		if t.Logf("%q: %d bytes per comparison, estimated %d", format, used/scopes/500, size/scopes/500); used > size {
			t.Errorf("%q: the estimate is too low", format)
		}
		runtime.KeepAlive(networks)
		runtime.KeepAlive(queries)
	}
}
