package fairshare_test

import (
	"runtime"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/api/internal/fairshare"
)

func TestMemoryPressureFollowsLiveHeap(t *testing.T) {
	const limit = 128 << 20
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(limit))
	synctest.Test(t, func(t *testing.T) {
		var pressure fairshare.MemoryPressure
		expect := func(state string, want bool) {
			runtime.GC()
			time.Sleep(time.Second)
			if got := pressure.Active(); got != want {
				t.Errorf("%s: got %v, want %v", state, got, want)
			}
		}
		expect("empty heap", false)
		data := make([]byte, limit)
		expect("heap has just filled", false)
		expect("heap stays full", true)
		runtime.KeepAlive(data)
		expect("data was dropped", false)
	})
}
