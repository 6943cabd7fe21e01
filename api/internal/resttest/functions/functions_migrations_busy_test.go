package functions_test

import (
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestBusyEntityDoesNotStarveMigration(t *testing.T) {
	if testing.Short() {
		t.Skip("delays each step of a migration while clients write")
	}
	// The delay lets the clients write between every read of the migration and its commit.
	s := newSteppedShop(t, func(*resttest.Shop, int64) error { time.Sleep(50 * time.Millisecond); return nil })
	s.CreateCubes(3)
	increment := apitest.Call{Method: "POST", Path: resttest.ShopPath + "/_batch", Token: s.AdminToken, Body: `{"operations": [{"method": "PUT", "path": "/cubes/c1", "add": {"n": 1}}]}`}
	writes := repeatDuring(s, increment, func() {
		s.Deploy(resttest.Evaluators + `export const add = migration({collection: 'cubes'}, (ctx, e) => { e.n += 1000 })`)
		s.Migrated("add finished 3/3")
	})
	s.WantCubesTotal(3003 + int(writes))
	if n := shopMetric(s, "trellis_functions_conflicts_total"); n > 30 {
		t.Errorf("the migration had %v conflicts, want at most 30", n)
	}
}
