package query

import (
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestPointsAreFoundUnderEveryPlan(t *testing.T) {
	const point, far = `{"type":"Point","coordinates":[5,60]}`, `{"type":"Point","coordinates":[1,2]},`
	for _, value := range []string{point, "[" + strings.Repeat(far, 5000) + point + "]"} { // The array is too large to index.
		w := newFixture(t)
		k := w.addCollection("stops", "stop")
		for i, step := range []func(*storage.Batch){
			func(b *storage.Batch) { k.add(b, entity.NewID(), 1, 1, `{"name":"a","at":`+value+`}`) },
			func(b *storage.Batch) { k.setPlan(b, entity.IndexPlan{All: true, GeoJSON: true}) },
			nil,
		} {
			if step != nil {
				w.commit(step)
			} else {
				k.reindexAll()
			}
			req, err := k.request("at within 10 of 60,5", 10)
			if err != nil {
				t.Fatal(err)
			}
			page, err := w.page(req)
			if err != nil || len(page.Rows) != 1 {
				t.Errorf("%d bytes, step %d: got %v, %v", len(value), i, page, err)
			}
		}
	}
}

func TestUnindexedPointsDoNotCauseAScan(t *testing.T) {
	w := newFixture(t)
	k := w.addCollection("stops", "stop")
	values := []string{`{"lat":60,"lng":5}`, `{"type":"Point","coordinates":[5,60]}`, `{"type":"Point","coordinates":[1,2]}`}
	w.commit(func(b *storage.Batch) {
		for _, value := range append(values, slices.Repeat([]string{`{"lat":1,"lng":2}`}, 500)...) {
			k.add(b, entity.NewID(), 1, 1, `{"at":`+value+`}`)
		}
	})
	for ql, want := range map[string]int{"at within 10 of 60,5": 2, "not at within 10 of 60,5": 501} {
		req, err := k.request(ql, 1000)
		if err != nil {
			t.Fatal(err)
		}
		page, err := w.page(req)
		if err != nil {
			t.Fatal(err)
		}
		if len(page.Rows) != want || page.Examined > 50*want {
			t.Errorf("%s: got %d rows from %d keys, want %d rows", ql, len(page.Rows), page.Examined, want)
		}
	}
}
