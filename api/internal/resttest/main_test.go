// Package resttest_test contains all tests that use a whole server through its REST API. They share
// one package because each test binary that contains the server takes seconds to link. File names
// start with the feature that they test.
package resttest_test

import (
	"testing"

	"github.com/trellisdb/trellis/storage/leaktest"
	"github.com/trellisdb/trellis/storage/testscale"
	"github.com/trellisdb/trellis/storage/waittest"
)

func TestMain(m *testing.M) {
	testscale.ReduceGC()
	waittest.RaiseParallelism()
	leaktest.Exit(m.Run())
}
