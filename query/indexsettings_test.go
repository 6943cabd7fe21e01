package query

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// sharedComposites are the composite indexes of [generator.indexSettings]. As in the state machine,
// an index keeps its number when only the setting fields changes.
var sharedComposites = []entity.Composite{
	{Number: 1, Keys: []entity.CompositeKey{{Property: "status"}, {Property: "n", Desc: true}}},
	{Number: 2, Keys: []entity.CompositeKey{{Property: "a"}, {Property: "b"}}},
	{Number: 3, Keys: []entity.CompositeKey{{Property: "owner"}, {Property: "status"}, {Property: "n"}}},
}

// indexSettings gives a collection random index settings, and reindexes none, some or all of its
// entities.
func (m generator) indexSettings(k *testCollection) {
	plan := entity.IndexPlan{All: m.oneIn(3), MarksRepeats: true}
	for _, name := range []string{"a", "b", "status", "n", "s", "l", "o", "o.x", "loc", "many", "owner", "team"} {
		if !plan.All && m.oneIn(2) {
			plan.Fields = append(plan.Fields, name)
		}
	}
	for _, x := range sharedComposites {
		if !m.oneIn(8) {
			plan.Composites = append(plan.Composites, x)
		}
	}
	if m.oneIn(2) && (plan.All || slices.Contains(plan.Fields, "s")) {
		plan.Constraints = []entity.Constraint{{Number: 4, Kind: entity.SearchConstraint, AllScripts: true, Symbols: true, Properties: []string{"s"}}}
	}
	if m.oneIn(6) {
		plan = entity.IndexPlan{None: true}
	}
	k.w.commit(func(b *storage.Batch) {
		k.setPlan(b, plan)
		for _, d := range k.sorted() {
			if m.oneIn(3) {
				k.reindex(b, d)
			}
		}
	})
	if m.oneIn(2) {
		k.reindexAll()
	}
}

// strictQuery returns a random query or aggregate that also uses the operators that Usergrid lacks.
func (m generator) strictQuery(k *testCollection) string {
	property := pick(m, "a", "b", "status", "n", "s", "o.x")
	where := pick(m,
		m.condition(k, 2), m.condition(k, 1), "status = 'open'", "a = 1 and b = 2",
		property+" != "+m.literal(property, k),
		property+" in (1, 'open', 'ant')",
		pick(m, property, "o", "many", "loc")+pick(m, " is null", " is not null"),
		"search('"+pick(m, "ant", "bee c", "北京")+"', "+pick(m, "s", "s, a")+")",
	)
	if m.oneIn(4) {
		where += " and " + m.condition(k, 1)
	}
	if where = " where " + where; m.oneIn(6) {
		where = ""
	}
	switch m.IntN(8) {
	case 0:
		return "select count(*), " + pick(m, "sum(n)", "avg(a)", "min(s)", "max(b)") + where
	case 1:
		return "select " + property + ", count(*)" + pick(m, "", ", sum(n)") + where + " group by " + property
	case 2, 3:
		return "select *" + where + " order by " + pick(m, "n desc", "status, n desc", "a", "a, b", "status", "b")
	}
	return "select *" + where + m.ordering(2)
}

// describeResult returns everything that a request reports, on all pages.
func (w *fixture) describeResult(req Request, pageSize int) string {
	var b strings.Builder
	req.Limit, req.Total, req.MaxGroups = pageSize, true, 1000
	for range 100 {
		page, err := w.page(&req)
		switch {
		case err != nil:
			return "error: " + err.Error()
		case page.Aggregation != nil:
			rows, _ := page.Aggregation.Rows(1000)
			return string(rows)
		}
		fmt.Fprintf(&b, "total %d:", *page.Total)
		for i := range page.Rows {
			fmt.Fprintf(&b, " %d@%v", page.Rows[i].Entity.Seq, page.Rows[i].Distance)
		}
		if req.Cursor = page.Cursor; req.Cursor == "" {
			return b.String()
		}
	}
	return "too many pages: " + b.String()
}

// TestIndexSettingsDoNotChangeStrictResults stores the same data under the default index settings
// and under random ones, and compares the results of strict queries and of live queries.
func TestIndexSettingsDoNotChangeStrictResults(t *testing.T) {
	for seed := range uint64(rounds(20)) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			var collections [2]*testCollection
			var m generator
			var viewers []Viewer
			for i := range collections {
				m = newGenerator(seed)
				w := newFixture(t).withSmallLimits(i == 1 && seed%3 == 1)
				viewers = w.populate(&m, 2, 2)
				k := w.addCollection("things", "thing")
				m.fill(k, 60)
				w.commit(func(b *storage.Batch) {
					m.rule(b, k)
					for _, d := range k.sorted()[10:] {
						w.connect(b, k.end(k.sorted()[0]), 1, k.end(d))
					}
				})
				collections[i] = k
			}
			for range 4 {
				m.indexSettings(collections[1])
				m.compareSettings(collections[0], collections[1], viewers)
			}
		})
	}
}

// compareSettings requires equal results from two collections that differ only in index settings.
func (m generator) compareSettings(reference, k *testCollection, viewers []Viewer) {
	t := k.w.t
	var requests []Request
	for range 40 {
		text := m.strictQuery(k)
		q, err := ql.ParseStrict(text)
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		req := Request{From: k.source(), Query: q, For: pick(m, Unrestricted, pick(m, viewers...)), Offset: pick(m, 0, 0, 0, 2)}
		if m.oneIn(5) {
			req.Edges = &Edges{Near: k.end(k.sorted()[0]), Direction: keys.Outbound, Verbs: []entity.VerbID{1}, Collection: k.w.collection}
		}
		m.tune(k.w)
		size := pick(m, 7, 100)
		got, want := k.w.describeResult(req, size), reference.w.describeResult(req, size)
		if got != want {
			t.Fatalf("%s\nplan %+v\nolder %+v\n got %s\nwant %s", text, k.settings.Plan, k.settings.Older, got, want)
		}
		if !strings.HasPrefix(want, "error") && req.Edges == nil {
			requests = append(requests, req)
		}
	}
	// Interleave the strict scopes with lenient ones, which must not share their comparisons.
	scopesIn := func(k *testCollection) (scopes []*Scope) {
		v := k.w.state.View(testPartition)
		defer v.Close()
		for _, req := range requests {
			lenient, err := NewScope(v, testApp, req.From, mustParse(t, req.Query.String()), req.For)
			if err != nil { // Operators such as != require an index.
				lenient, _ = NewScope(v, testApp, req.From, nil, req.For)
			}
			strict, err := NewScope(v, testApp, req.From, req.Query, req.For)
			if err != nil {
				t.Fatalf("%s: %v", req.Query, err)
			}
			scopes = append(scopes, lenient, strict)
		}
		return scopes
	}
	scopes := scopesIn(k)
	gotMatcher, wantMatcher := NewScopeMatcher(scopes, nil), NewScopeMatcher(scopesIn(reference), nil)
	for _, d := range k.sorted() {
		got, _ := gotMatcher.Match(&d.Entity)
		want, _ := wantMatcher.Match(&d.Entity)
		for i := range int32(len(requests)) {
			lenient, strict := slices.Contains(got, 2*i), slices.Contains(got, 2*i+1)
			alone, _ := NewScopeMatcher(scopes[2*i:2*i+1], nil).Match(&d.Entity)
			sameKey := slices.Equal(scopes[2*i].Fingerprint(), scopes[2*i+1].Fingerprint())
			if strict != slices.Contains(want, 2*i+1) || lenient != (len(alone) > 0) || sameKey && lenient != strict {
				t.Fatalf("live query %s, plan %+v: wrong result for %s", requests[i].Query, k.settings.Plan, d.JSON)
			}
		}
	}
}
