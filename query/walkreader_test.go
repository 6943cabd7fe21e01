package query

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/trellisdb/trellis/internal/metrics/metricstest"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestWalkIsAbandonedForDistantSet runs a sorted query whose matches all come last in the sort
// order. It verifies that the planner stops reading the sort key's index and sorts the matches in
// memory instead.
func TestWalkIsAbandonedForDistantSet(t *testing.T) {
	w := newFixture(t)
	k := w.addCollection("things", "thing")
	const all, few = 6000, 150
	rng := rand.New(rand.NewPCG(1, 2))
	w.commit(func(b *storage.Batch) {
		for i := range all {
			country := "de"
			if i%(all/few) == 0 {
				country = "pk"
			}
			n := rng.IntN(1000)
			if country == "de" {
				n += 1000
			}
			k.add(b, entity.NewID(), int64(i), int64(i), fmt.Sprintf(`{"country":%q,"number":%d}`, country, n))
		}
		k.putCounters(b)
	})
	req, err := k.request("country = 'pk' order by number desc", 10)
	if err != nil {
		t.Fatal(err)
	}
	before := metricstest.Count(w.engine.counts.examined)
	page, err := w.page(req)
	if err != nil || len(page.Rows) != 10 {
		t.Fatalf("%d rows, %v", len(page.Rows), err)
	}
	if examined := metricstest.Count(w.engine.counts.examined) - before; examined > all {
		t.Errorf("%d keys examined for %d of %d entities", examined, few, all)
	}
}
