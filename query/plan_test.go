package query

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestPlans runs the data-driven tests in testdata/plans, which show the plan chosen for each query
// over 1,000 entities.
func TestPlans(t *testing.T) {
	k := sampleCollection(t, 1000)
	datadriven.RunTest(t, "testdata/plans", func(t *testing.T, d *datadriven.TestData) string {
		req, err := k.request(d.Input, 10)
		if err != nil {
			return err.Error() + "\n"
		}
		for _, arg := range d.CmdArgs {
			if arg.Key == "limit" {
				req.Limit, _ = strconv.Atoi(arg.Vals[0])
			}
		}
		req.Explain = true
		page, err := k.w.page(req)
		if err != nil {
			return err.Error() + "\n"
		}
		var b strings.Builder
		printPlan(&b, page.Plan, 0)
		fmt.Fprintf(&b, "%d rows", len(page.Rows))
		if page.Cursor != "" {
			b.WriteString(" and a cursor")
		}
		return b.String() + "\n"
	})
}

func printPlan(b *strings.Builder, p *Plan, depth int) {
	fmt.Fprintf(b, "%s%s", strings.Repeat("  ", depth), p.Kind)
	if p.Index != "" {
		fmt.Fprintf(b, " %s", p.Index)
	}
	if p.Detail != "" {
		fmt.Fprintf(b, ", %s", p.Detail)
	}
	fmt.Fprintf(b, ": estimated %d, examined %d\n", p.Estimated, p.Examined)
	for _, part := range p.Parts {
		printPlan(b, part, depth+1)
	}
}

// sampleCollection creates a collection of n entities whose property values have known frequencies.
func sampleCollection(t testing.TB, n int) *testCollection {
	w := newFixture(t)
	k := w.addCollection("things", "thing")
	w.commit(func(b *storage.Batch) {
		k.setPlan(b, entity.IndexPlan{All: true, MarksRepeats: true, Composites: []entity.Composite{
			{Number: 1, Keys: []entity.CompositeKey{{Property: "category"}, {Property: "score", Desc: true}}},
		}})
	})
	k.reindexAll()
	fillSampleCollection(k, n)
	return k
}

func fillSampleCollection(k *testCollection, n int) {
	for done := 0; done < n; {
		k.w.commit(func(b *storage.Batch) {
			for range min(1000, n-done) {
				done++
				var id entity.ID
				id[0], id[1], id[2], id[15] = byte(done), byte(done>>8), byte(done>>16), 1
				rest := ""
				if done%4 == 0 {
					rest = `,"rating":5`
				}
				text := fmt.Sprintf(`{"name":"n%d","serial":%d,"half":%v,"status":"s%d","category":"c%d","score":%d,"price":%d.5,"title":"common word%d of things%s","loc":{"latitude":%f,"longitude":%f},"filler":"%s"%s}`,
					done, done, done%2 == 0, done%20, done%50, done*7919%1000003, done*7907%1000, done%500, rare(done),
					float64(done*7919%18000)/100-90, float64(done*7907%36000)/100-180, "some text that makes it as long as usual", rest)
				k.add(b, id, int64(1_000_000+done), int64(1_000_000+done), text)
			}
		})
	}
}

func rare(n int) string {
	if n%333 == 0 {
		return " rare"
	}
	return ""
}

// TestWildcardFindsWordThatStartsWithSpace covers strings that are a single word although they
// contain a space, and so have no entry in the word index.
func TestWildcardFindsWordThatStartsWithSpace(t *testing.T) {
	w := newFixture(t)
	k := w.addCollection("things", "thing")
	values := []string{" \uff9e", "\u3000 \uff9e", " " + strings.Repeat("\uff9e", 100), "a \uff9e", " a b"}
	w.commit(func(b *storage.Batch) {
		for i := range 200 {
			value := "other"
			if i < len(values) {
				value = values[i]
			}
			k.add(b, entity.NewID(), 1, 1, `{"a":"`+value+`"}`)
		}
	})
	for text, want := range map[string]int64{"*\uff9e": 4, "*a?b": 0} {
		q := mustParse(t, "select count(*) where a contains '"+text+"'")
		page, err := w.page(&Request{From: k.source(), Query: q, Limit: 1, MaxGroups: 1})
		if err != nil {
			t.Fatal(err)
		}
		if got := page.Aggregation.matches; got != want {
			t.Errorf("%q matches %d entities, want %d", text, got, want)
		}
	}
}
