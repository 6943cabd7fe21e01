package query

import (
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
