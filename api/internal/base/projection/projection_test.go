package projection

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/visible/visibletest"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestProjection(t *testing.T) {
	e := entity.Entity{Created: 5, Modified: 6, JSON: []byte(`{"title":"Dune","Pub":{"City":"X","house":"Y"},"chapters":[{"name":"a","n":1},{"n":2}],"a.b":1}`)}
	for text, want := range map[string][2]string{
		"select title, pub.city":          {`{"title":"Dune","Pub":{"City":"X"}}`, `["Dune","X"]`},
		"select chapters.name, nosuch":    {`{"chapters":[{"name":"a"}]}`, `[["a"],null]`},
		"select nosuch":                   {`{}`, ``},
		"select created, uuid, a.b":       {`{"created":5,"a.b":1}`, `[5,"00000000-0000-0000-0000-000000000000",1]`},
		"select {T: title, c: PUB.house}": {`{"T":"Dune","c":"Y"}`, `{"T":"Dune","c":"Y"}`},
		"select pub, pub.city":            {`{"Pub":{"City":"X","house":"Y"}}`, `[{"City":"X","house":"Y"},"X"]`},
	} {
		q, err := ql.Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		p := Of(q)
		if got, _ := p.Reduce(visibletest.Whole(t, e), "book", unlimited); string(got) != want[0] || string(p.list[1:]) != want[1] {
			t.Errorf("%s: %s and %s, want %s and %s", text, got, p.list, want[0], want[1])
		}
	}
}

func unlimited(int) error { return nil }

func TestPathsThroughArraysKeepTheirShape(t *testing.T) {
	for object, want := range map[string]string{
		`{"a":[[{"b":1},{"c":0},{"b":2}],[],{"b":3},[[{"b":4}]]]}`: `[[[1,2],3,[[4]]]]`,
		`{"a":[{"b":1,"B":2},{"b":[3]}]}`:                          `[[1,[3]]]`,
		`{"a":[{"b":1}],"A":[{"b":2}]}`:                            `[[1]]`,
		`{"a.b":1,"a":[{"b":2}]}`:                                  `[1]`,
		`{"a":[{"c":1}],"a.b":2}`:                                  `[2]`,
	} {
		p := Of(&ql.Query{Columns: []ql.Column{{Property: "a.b"}}})
		if _, err := p.Reduce(visibletest.Whole(t, entity.Entity{JSON: []byte(object)}), "book", unlimited); err != nil || string(p.list[1:]) != want {
			t.Errorf("%s: got %s, %v; want %s", object, p.list[1:], err, want)
		}
	}
}

// FuzzProjection verifies that every projection of every entity produces valid JSON.
func FuzzProjection(f *testing.F) {
	f.Add(`{"title":"Dune","Pub":{"City":"X"},"chapters":[{"name":"a"},[1]],"a.b":null}`, "select title, pub.city, chapters.name")
	f.Add(`{"a":{"b":{"c":[[],{}]}}}`, "select {x: a.b, y: a.b.c, x: a}")
	f.Fuzz(func(t *testing.T, object, text string) {
		q, err := ql.Parse(text)
		p := (*Projection)(nil)
		if err == nil {
			p = Of(q)
		}
		if p == nil || object == "" || object[0] != '{' || wire.CheckJSON([]byte(object)) != nil {
			return
		}
		e := entity.Entity{JSON: []byte(object)}
		reserved := 0
		got, _ := p.Reduce(visibletest.Whole(t, e), "book", func(n int) error { reserved = n; return nil })
		if !json.Valid(got) {
			t.Errorf("%s of %s: %s", text, object, got)
		}
		if len(p.list) > reserved {
			t.Errorf("%s of %s: the list has %d bytes, but %d were reserved", text, object, len(p.list), reserved)
		}
		if list := string(p.list) + "]"; !json.Valid([]byte(list)) {
			t.Errorf("%s of %s lists %s", text, object, list)
		}
	})
}

func TestPathSegmentsNeedNoMemory(t *testing.T) {
	q := &ql.Query{Columns: []ql.Column{{Property: strings.Repeat("a.", 5000) + "a"}}}
	if n := testing.AllocsPerRun(5, func() { Of(q) }); n > 20 {
		t.Errorf("%.0f allocations for one column", n)
	}
}

// TestNestedValuesAreScannedOnce would scan 800 GB if each level scanned its contents.
func TestNestedValuesAreScannedOnce(t *testing.T) {
	nest := func(s string) string { return strings.Repeat("[", 50_000) + s + strings.Repeat("]", 50_000) }
	e := entity.Entity{JSON: []byte(`{"a":` + nest(`{"z":"`+strings.Repeat("x", 8<<20)+`","b":1}`) + `}`)}
	p := Of(&ql.Query{Columns: []ql.Column{{Property: "a.b"}}})
	got, err := p.Reduce(visibletest.Whole(t, e), "book", unlimited)
	if err != nil || string(got) != `{"a":`+nest(`{"b":1}`)+`}` || string(p.list[1:]) != "["+nest("1")+"]" {
		t.Errorf("got %.100s and %.100s, %v", got, p.list, err)
	}
}
