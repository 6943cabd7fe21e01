package extensions_test

import (
	"runtime"
	"testing"
	"weak"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// TestFinishedTestReleasesItsServers verifies that the memory of this package does not grow with
// the number of tests; see [apitest.Cleanup].
func TestFinishedTestReleasesItsServers(t *testing.T) {
	var finished *testing.T
	var plain, populated weak.Pointer[apitest.Server]
	t.Run("start", func(t *testing.T) {
		finished, plain, populated = t, weak.Make(apitest.Start(t)), weak.Make(apitest.NewWorld(t).Server)
	})
	waittest.Until(t, "the servers are garbage collected", func() bool {
		runtime.GC()
		return plain.Value() == nil && populated.Value() == nil
	})
	runtime.KeepAlive(finished)
}
