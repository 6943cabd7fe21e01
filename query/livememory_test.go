package query

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// numberedTerms returns n copies of a pattern, with each # replaced by the number of the copy.
func numberedTerms(n int, pattern string) (terms []string) {
	for i := range n {
		terms = append(terms, strings.ReplaceAll(pattern, "#", fmt.Sprint(i)))
	}
	return terms
}

// TestLiveQueriesAreChargedForTheirHeap compares the memory that subscriptions keep with their
// charge. Add a case for each new kind of query or collection setting.
func TestLiveQueriesAreChargedForTheirHeap(t *testing.T) {
	list := func(n int, pattern, separator string) string {
		return strings.Join(numberedTerms(n, pattern), separator)
	}
	long := strings.Repeat("x", 200)
	queries := map[string]string{
		"all":         "select *",
		"equalities":  "where " + list(60, "p# = #", " or "),
		"ranges":      "where " + list(60, "n > -#", " and "),
		"negations":   "where " + list(60, "not p# = 'a'", " and "),
		"in":          "where n in (" + list(100, "#", ",") + ")",
		"null":        "where " + list(30, "q#.a.b.c is null", " and "),
		"any":         "where location any (true)",
		"nested any":  "where " + list(8, "location any (q# is null or a any (b = #))", " and "),
		"patterns":    "where " + list(8, "p# = 'a*b*a*b*'", " or "),
		"words":       "where " + list(8, "p# contains 'a'", " or "),
		"runs":        "where " + list(8, "p# contains '日本語'", " or "),
		"search":      "where search('a b c d e f', p0, p1, p2)",
		"circles":     "where " + list(8, "location within 100# of 1, 1", " or "),
		"order":       "order by " + list(26, "p#", ","),
		"collations":  "order by " + list(26, "p# collate 'de'", ","),
		"count":       "select count(*)",
		"sums":        "select " + list(12, "sum(n) as s#", ","),
		"extremes":    "select " + list(12, "max(p#) as s#", ","),
		"groups":      "select tags, count(*) group by tags",
		"long groups": "select p0, p1, count(*) group by p0, p1",
		"deep paths":  "select " + list(12, "sum(q#"+strings.Repeat(".a", 100)+") as s#", ","),
		"zones":       "select " + list(3, "day(created, 'Europe/London') as d#", ",") + ", count(*) group by d0, d1, d2",
	}
	readRule, ruleText, err := rule.Parse("n = 1 or "+list(14, "r# = '"+long[:40]+"'", " or "), nil)
	if err != nil {
		t.Fatal(err)
	}
	for name, configure := range map[string]func(*entity.Settings){
		"default": func(*entity.Settings) {},
		"fields": func(s *entity.Settings) {
			s.Plan.All, s.Plan.Fields = false, append(numberedTerms(1000, long+"#"), "n")
		},
		"hidden": func(s *entity.Settings) { s.Model.Hidden = numberedTerms(100, long+"#") },
		"rule and schema": func(s *entity.Settings) {
			s.Rules[entity.RuleRead] = entity.RowRule{Text: ruleText, Tree: readRule.Tree()}
			s.Schema, s.Model.Hidden = `{"title":"`+strings.Repeat(long, 300)+`"}`, numberedTerms(100, "h#")
		},
	} {
		w := newFixture(t)
		k := w.addCollection("things", "thing")
		w.commit(func(b *storage.Batch) {
			configure(&k.settings)
			k.putSettings(b)
			k.add(b, entity.NewID(), 1, 1, `{"n":1,"location":{"latitude":1,"longitude":1},"tags":[`+list(100, `"t#"`, ",")+`],`+
				list(26, `"p#":"`+strings.Repeat("A b ", 100)+`日本語"`, ",")+`}`)
		})
		for shape, text := range queries {
			if name == "default" || shape == "all" || shape == "ranges" || shape == "sums" {
				t.Run(name+"/"+shape, func(t *testing.T) { checkLiveCharges(t, k, text) })
			}
		}
	}
}

func checkLiveCharges(t *testing.T, k *testCollection, text string) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	v, e := k.w.state.View(testPartition), &k.sorted()[0].Entity
	defer func() { must(v.Close()) }()
	subscribe := func() (*ql.Query, *Scope) {
		q := mustParse(t, text)
		s, err := NewScope(v, testApp, k.source(), q, Viewer{})
		must(err)
		return q, s
	}
	checkCharge(t, "scopes", func(n int) (any, int) {
		queries, scopes, charge := make([]*ql.Query, n), make([]*Scope, n), 0
		for i := range n {
			queries[i], scopes[i] = subscribe()
			charge += ParsedSize(queries[i]) + scopes[i].Size()
		}
		m := NewScopeMatcher(scopes, nil)
		_, err := m.Match(e)
		must(err)
		return []any{queries, scopes, m}, charge
	})
	checkCharge(t, "results", func(n int) (any, int) {
		results, charge := make([]*LiveResult, n), 0
		for i := range n {
			q, s := subscribe()
			r, err := k.w.engine.NewLiveResult(&Request{App: testApp, From: k.source(), Query: q, Limit: 1, MaxGroups: 1000}, s)
			must(err)
			_, err = r.Refresh(t.Context(), v, Viewer{}, func(int) error { return nil })
			must(err)
			if i%2 == 0 {
				must(r.Apply(nil, e, &stoppingMeter{}))
			}
			r.Page.Rows = nil // The caller charges for the entities.
			results[i], charge = r, charge+r.Size()
		}
		return results, charge
	})
}

// checkCharge fails the test if the values that build returns keep more memory than their charge.
// It tries several times, because caches and other goroutines also allocate.
func checkCharge(t *testing.T, what string, build func(n int) (values any, charge int)) {
	const n = 16
	measure := func() int {
		var stats runtime.MemStats
		runtime.GC()
		runtime.GC() // The second collection empties each sync.Pool.
		runtime.ReadMemStats(&stats)
		return int(stats.HeapAlloc)
	}
	for attempt := range 3 {
		before := measure()
		values, charge := build(n)
		used := measure() - before
		runtime.KeepAlive(values)
		if used <= charge {
			return
		}
		if attempt == 2 {
			t.Errorf("%s keep %d bytes each, but are charged %d", what, used/n, charge/n)
		}
	}
}

func TestRingsOfATinyCircleEnd(t *testing.T) {
	rings := 0
	new(search).eachRing(&ql.Within{Meters: 5e-324}, func(float64, int64, int64) bool { rings++; return rings < 100 })
	if rings != 1 {
		t.Errorf("visited %d rings, want 1", rings)
	}
}

// connectedCollections returns a query over connections to n collections with the given settings.
func connectedCollections(t *testing.T, n int, text string, configure func(*entity.Settings)) (*fixture, *Request) {
	w, near := newFixture(t), entity.End{Collection: 1, Seq: 1}
	for _, name := range numberedTerms(n, "c#") {
		k := w.addCollection(name, name)
		w.commit(func(b *storage.Batch) {
			configure(&k.settings)
			k.putSettings(b)
			w.connect(b, near, 1, k.end(k.add(b, entity.NewID(), 1, 1, `{"a":"x"}`)))
		})
	}
	edges := &Edges{Near: near, Direction: keys.Outbound, Verbs: []entity.VerbID{1}, Collection: w.collection}
	return w, &Request{App: testApp, Edges: edges, Query: mustParse(t, text), Limit: n}
}

func TestSettingsOfConnectedCollectionsAreCharged(t *testing.T) {
	// Collections in which the viewer can read nothing must not cause an error.
	for text, fails := range map[string]bool{"a = 'x'": true, "a = 'y'": false} {
		r, _, err := rule.Parse(text, nil)
		if err != nil {
			t.Fatal(err)
		}
		w, req := connectedCollections(t, 70, "order by a", func(s *entity.Settings) {
			s.Plan.All, s.Plan.Fields = false, numberedTerms(1000, strings.Repeat("x", 500)+"#")
			s.Rules[entity.RuleRead] = entity.RowRule{Text: text, Tree: r.Tree()}
		})
		memory := &testBudget{scarce: true}
		w.engine.cfg.Budget = memory.get
		_, err = w.page(req)
		if fails && !fault.Is(err, fault.QueryTooCostly) || !fails && err != nil || memory.waits == 0 || memory.held != 0 {
			t.Errorf("rule %s: error %v, memory %+v", text, err, memory)
		}
	}
}

func TestPageDoesNotKeepMatchers(t *testing.T) {
	w, req := connectedCollections(t, 8, "where a = 'x' or "+anyOfN(100, "p%d = 1")+" order by a collate 'de'", func(*entity.Settings) {})
	v := w.state.View(testPartition)
	defer v.Close()
	run := func() *Page {
		page, err := w.engine.Run(t.Context(), v, req)
		if err != nil {
			t.Fatal(err)
		}
		return page
	}
	checkCharge(t, "pages", func(n int) (any, int) {
		pages := make([]*Page, n)
		for i := range pages {
			pages[i] = run()
		}
		return pages, n * 16 << 10
	})
	page := run()
	req.Limit = 3
	if ok, err := page.Truncate(3); !ok || page.Cursor != run().Cursor {
		t.Errorf("truncated page has the wrong cursor (error: %v)", err)
	}
}

func TestConnectedCollectionsWithoutSettingsAreCharged(t *testing.T) {
	s := &search{execution: new(execution), req: &Request{For: Unrestricted, Edges: &Edges{Collection: func(c entity.CollectionID) (Collection, bool) {
		return Collection{ID: c}, true
	}}}}
	if s.collectionState(1) == nil || s.meter.cached < 1<<10 {
		t.Errorf("charged %d bytes (error: %v)", s.meter.cached, s.err)
	}
}

func TestWindowChargesLargeRowAndDoesNotMatchItAgain(t *testing.T) {
	w := newFixture(t)
	k := w.addCollection("things", "thing")
	w.commit(func(b *storage.Batch) {
		k.add(b, entity.NewID(), 1, 1, `{"n":1,"t":"`+strings.Repeat(" ", maxWindowBytes)+`"}`)
	})
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	v, q := w.state.View(testPartition), mustParse(t, "where n = 1")
	defer func() { must(v.Close()) }()
	s, err := NewScope(v, testApp, k.source(), q, Viewer{})
	must(err)
	r, err := w.engine.NewLiveResult(&Request{App: testApp, From: k.source(), Query: q, Limit: 1}, s)
	must(err)
	r.matcher.order = &order{oldest: true} // A second evaluation would yield another position.
	reserved := 0
	_, err = r.Refresh(t.Context(), v, Viewer{}, func(n int) error { reserved = n; return nil })
	must(err)
	if reserved < maxWindowBytes || len(r.last) != 8 || r.last[0] != 0xff {
		t.Errorf("reserved %d bytes, and the window ends at %x", reserved, r.last)
	}
}

func TestLongGroupValueIsNotLookedUp(t *testing.T) {
	a := &Aggregation{spec: mustParse(t, "select t, count(*) group by t").Aggregate, grouping: []int{0}}
	a.groups = map[string]*group{"": {cells: []cell{{Value: entity.Value{Class: entity.StringClass, String: strings.Repeat("x", maxRespelledBytes+1)}}}}}
	w := newFixture(t)
	k := w.addCollection("things", "thing")
	v := w.state.View(testPartition)
	defer v.Close()
	r := &LiveResult{engine: w.engine, Page: &Page{Aggregation: a}, req: Request{App: testApp, From: k.source(), Query: &ql.Query{}}}
	r.engine.cfg.Budget = (&testBudget{computeErr: fairshare.ErrNoCPU}).get
	if err := r.restoreSpellings(t.Context(), v); err != nil || !r.stale {
		t.Errorf("stale is %t; error %v", r.stale, err)
	}
}

func TestRemovingAnEntityThatWasNotAggregatedStopsEarly(t *testing.T) {
	w := newFixture(t)
	k := w.addCollection("things", "thing")
	v := w.state.View(testPartition)
	defer v.Close()
	page, err := w.engine.Run(t.Context(), v, &Request{App: testApp, From: k.source(), Query: mustParse(t, "select a, b, count(*) group by a, b"), Limit: 10, MaxGroups: 10})
	if err != nil {
		t.Fatal(err)
	}
	page.Aggregation.meter = &searchMeter{ctx: t.Context(), limit: 1000}
	if _, err := page.Aggregation.remove(&entity.Entity{JSON: []byte(`{"a":[1,2,3],"b":[1,2,3]}`)}, "thing", 1); err == nil {
		t.Error("remove visited the groups of an entity that was never added")
	}
}

// memorylessMeter is an [EvaluationMeter] that denies all memory.
type memorylessMeter struct{ stoppingMeter }

func (*memorylessMeter) Scratch(int) error { return errNoMemory }

func TestLiveAggregateChargesItsCaller(t *testing.T) {
	w := newFixture(t)
	k := w.addCollection("things", "thing")
	w.commit(func(b *storage.Batch) { k.add(b, entity.NewID(), 1, 1, `{}`) })
	v := w.state.View(testPartition)
	defer v.Close()
	numbers := "[" + strings.Join(numberedTerms(30, "#"), ",") + "]"
	long := `{"a":"` + strings.Repeat("x", 300<<10) + `"}`
	for name, tc := range map[string]struct {
		query, json string
		meter       EvaluationMeter
		want        error
	}{
		"long array":   {"select sum(a)", `{"a":[` + strings.Repeat("1,", 1000) + `1]}`, &stoppingMeter{stopAt: 2}, context.Canceled},
		"many groups":  {"select a, b, count(*) group by a, b", `{"a":` + numbers + `,"b":` + numbers + `}`, &stoppingMeter{stopAt: 2}, context.Canceled},
		"large entity": {"select sum(a)", long, &stoppingMeter{stopAt: 1}, context.Canceled},
		"long string":  {"select min(a)", long, &memorylessMeter{}, nil},
	} {
		q := mustParse(t, tc.query)
		s, err := NewScope(v, testApp, k.source(), q, Viewer{})
		if err != nil {
			t.Fatal(err)
		}
		r, err := w.engine.NewLiveResult(&Request{App: testApp, From: k.source(), Query: q, Limit: 1, MaxGroups: 1000}, s)
		if err == nil {
			_, err = r.Refresh(t.Context(), v, Viewer{}, func(int) error { return nil })
		}
		if err == nil {
			err = r.Apply(nil, &entity.Entity{Seq: 2, JSON: []byte(`{"a":1}`)}, tc.meter)
		}
		if err != nil || r.Stale() {
			t.Fatalf("%s: a small entity was not applied: %v", name, err)
		}
		if err := r.Apply(nil, &entity.Entity{Seq: 3, JSON: []byte(tc.json)}, tc.meter); !errors.Is(err, tc.want) || !r.Stale() {
			t.Errorf("%s: error is %v, want %v; stale is %t", name, err, tc.want, r.Stale())
		}
	}
}
