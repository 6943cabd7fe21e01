//go:build e2e

package resttest_test

import (
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestBusyEntityDoesNotStarveMigration(t *testing.T) {
	// The delay lets the clients write between every read of the migration and its commit.
	s := newSteppedShop(t, func(*shop, int64) error { time.Sleep(50 * time.Millisecond); return nil })
	s.createCubes(3)
	increment := apitest.Call{Method: "POST", Path: shopPath + "/_batch", Token: s.admin, Body: `{"operations": [{"method": "PUT", "path": "/cubes/c1", "add": {"n": 1}}]}`}
	writes := s.during(increment, func() {
		s.deploy(evaluators + `export const add = migration({collection: 'cubes'}, (ctx, e) => { e.n += 1000 })`)
		s.migrated("add finished 3/3")
	})
	s.cubesTotal(3003 + int(writes))
	if n := s.metric("trellis_functions_conflicts_total"); n > 30 {
		t.Errorf("the migration had %v conflicts, want at most 30", n)
	}
}
