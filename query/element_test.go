package query

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// objectAtoms returns the values of each object in a top-level array of objects.
func objectAtoms(d *doc, property string) (list [][]atom) {
	array, _ := jsontext.Find(d.JSON, property)
	for object := range jsontext.Elements(array.Value) {
		single := doc{Entity: entity.Entity{JSON: fmt.Appendf(nil, `{%q:%s}`, property, object)}, collection: d.collection}
		list = append(list, allAtoms(&single))
	}
	return list
}

// orderWithLines returns the JSON of an entity that has an array of objects.
func (m generator) orderWithLines() string {
	lines := make([]string, m.IntN(4))
	for i := range lines {
		lines[i] = fmt.Sprintf(`{"sku":%q,%q:%d,"by":%q}`, pick(m, "tea", "mug", "pot"), pick(m, "count", "count", "other"), m.IntN(4), pick(m, m.people...))
	}
	return fmt.Sprintf(`{"n":%d,"lines":[%s]}`, m.IntN(3), strings.Join(lines, ","))
}

// lineCondition returns a random condition that has "any".
func (m generator) lineCondition() string {
	test := func() string {
		return pick(m, "sku = 'tea'", "sku = 'tea'", "sku != 'mug'", "sku in ('mug', 'pot')", "count = 1", "count > 1", "count < 3", "count is null", "nosuch = 1")
	}
	element := func() string {
		return pick(m, "", "", "not ") + "lines any (" + test() + pick(m, " and ", " and ", " or ", " and not ") + test() + ")"
	}
	both := element() + pick(m, " and ", " or ") + pick(m, "n = 1", "lines.sku = 'tea'", "lines.count > 1", element())
	return pick(m, element(), both, "not ("+both+")")
}

// TestIndexesNeverProveAny compares all plans, and the matcher of live queries, with the reference
// implementation.
func TestIndexesNeverProveAny(t *testing.T) {
	for seed := range uint64(rounds(6)) {
		m := newGenerator(seed)
		w := newFixture(t)
		viewers := w.populate(&m, 2, 2)
		k := w.addCollection("orders", "order")
		w.commit(func(b *storage.Batch) {
			k.setPlan(b, entity.IndexPlan{All: true, MarksRepeats: true, Composites: []entity.Composite{
				{Number: 1, Keys: []entity.CompositeKey{{Property: pick(m, "lines.sku", "lines.by")}, {Property: "n"}}},
			}})
		})
		k.reindexAll()
		w.commit(func(b *storage.Batch) {
			for i := range 40 {
				k.add(b, entity.ID{9, byte(i)}, int64(1000+i), int64(1000+i), m.orderWithLines())
			}
		})
		for range 60 {
			read := pick(m, "lines any (by = ${user} and sku = 'tea')", "lines any (by = ${groups} and count > 1) or n = 0", m.lineCondition())
			k.setReadRule(read)
			m.tune(w)
			text := pick(m, m.lineCondition(), m.lineCondition(), "lines.sku = 'tea'") + pick(m, "", "", " order by n", " order by lines.count desc")
			req := Request{App: testApp, From: k.source(), Query: mustParse(t, text), For: pick(m, append(viewers, Unrestricted)...)}
			what := fmt.Sprintf("seed %d: %s under %s", seed, text, read)
			w.compare(m, req, what)
			k.compareScope(req, what)
		}
	}
}

func (k *testCollection) setReadRule(text string) {
	r, err := rule.ParseStored(text)
	if err != nil {
		k.w.t.Fatalf("%s: %v", text, err)
	}
	k.rule = r.Root()
	k.settings.Rules[entity.RuleRead] = entity.RowRule{Text: text, Tree: r.Tree()}
	k.w.commit(k.putSettings)
}

// compareScope compares a [ScopeMatcher] for a request's condition with the reference
// implementation.
func (k *testCollection) compareScope(req Request, what string) {
	v := k.w.state.View(testPartition)
	defer v.Close()
	s, err := NewScope(v, req.App, req.From, &ql.Query{Where: req.Query.Where}, req.For)
	if err != nil {
		k.w.t.Fatal(err)
	}
	want := k.w.naive(&req, planOf)
	n := NewScopeMatcher([]*Scope{s}, nil)
	for _, d := range k.sorted() {
		got, err := n.Match(&d.Entity)
		isWanted := slices.ContainsFunc(want, func(c candidate) bool { return c.doc == d })
		if (len(got) > 0) != isWanted || err != nil {
			k.w.t.Fatalf("%s: got the scopes %v and the error %v for %s", what, got, err, d.JSON)
		}
	}
}

// BenchmarkAny reads a page of orders with five lines each. Both conditions match the same orders,
// through the last line.
func BenchmarkAny(b *testing.B) {
	w := newFixture(b)
	k := w.addCollection("orders", "order")
	other := strings.Repeat(`{"sku":"mug","count":1,"price":4.5,"title":"A large mug"},`, 4)
	for batch := range 20 {
		w.commit(func(bt *storage.Batch) {
			for i := batch * 1000; i < (batch+1)*1000; i++ {
				text := fmt.Sprintf(`{"serial":%d,"lines":[%s{"sku":"s%d","count":%d,"price":2.5,"title":"Green tea"}]}`, i, other, i%20, i/20%20)
				k.add(bt, entity.ID{1, byte(i), byte(i >> 8)}, int64(1000+i), int64(1000+i), text)
			}
		})
	}
	v := w.state.View(testPartition)
	defer v.Close()
	for _, bc := range []struct{ name, text string }{
		{"range/dotted", "lines.sku = 's7' and lines.count >= 10"},
		{"range/any", "lines any (sku = 's7' and count >= 10)"},
		{"equalities/dotted", "lines.sku = 's7' and lines.price = 2.5"},
		{"equalities/any", "lines any (sku = 's7' and price = 2.5)"},
	} {
		b.Run(bc.name, func(b *testing.B) {
			req := Request{App: testApp, From: k.source(), Query: mustParse(b, bc.text), Limit: 100}
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			started := threadTime()
			for b.Loop() {
				page, err := w.engine.Run(b.Context(), v, &req)
				if err != nil {
					b.Fatal(err)
				}
				if len(page.Rows) != req.Limit {
					b.Fatalf("got %d rows", len(page.Rows))
				}
			}
			b.ReportMetric(float64(threadTime()-started)/float64(b.N), "cpu-ns/op")
		})
	}
}
