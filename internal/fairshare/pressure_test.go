package fairshare_test

import (
	"runtime"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
)

func TestMemoryPressureFollowsLiveHeap(t *testing.T) {
	const limit = 128 << 20
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(limit))
	synctest.Test(t, func(t *testing.T) {
		pressure := fairshare.NewMemoryPressure(limit)
		expect := func(state string, want bool) {
			time.Sleep(time.Minute)
			if got := pressure.Active(); got != want {
				t.Errorf("%s: got %v, want %v", state, got, want)
			}
		}
		expect("empty heap", false)
		data := make([]byte, limit)
		runtime.GC()
		if fairshare.NewMemoryPressure(4 * limit).Active() {
			t.Error("a quarter of the budget counts as pressure")
		}
		expect("heap has filled", true)
		expect("heap stays full", true)
		runtime.KeepAlive(data)
		expect("data was dropped", false)
	})
}
