package serve

import (
	"runtime"
	"testing"

	"golang.org/x/sys/unix"
)

func TestAdviseHugePagesDoesNotTouchTheHeap(t *testing.T) {
	peakBytes := func() int {
		var usage unix.Rusage
		if err := unix.Getrusage(unix.RUSAGE_SELF, &usage); err != nil {
			t.Fatal(err)
		}
		return int(usage.Maxrss) << 10
	}
	runtime.KeepAlive(make([]byte, 32<<20))
	runtime.GC() // The heap now ends with used pages that are free.

	const size = 1 << 30
	before := peakBytes()
	if err := adviseHugePages(size); err != nil {
		t.Skip("huge pages are unavailable:", err)
	}
	if growth := peakBytes() - before; growth > size/4 {
		t.Errorf("resident memory grew by %d MiB", growth>>20)
	}
}
