// Package resttest_test tests activities, batches, counters, notifications, the portal and webhooks
// through the REST API. The tests share one package because each test binary that contains the
// server takes several seconds to link.
package resttest_test

import (
	"os"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/storage/testscale"
	"github.com/trellisdb/trellis/storage/waittest"
)

var sharedCluster apitest.SharedCluster

func TestMain(m *testing.M) {
	testscale.ReduceGC()
	waittest.RaiseParallelism()
	os.Exit(sharedCluster.Run(m))
}
