package testscale

import (
	"os"
	"runtime/debug"
)

// ReduceGC makes garbage collection less frequent in the default test suite, which saves about a
// sixth of the CPU time in packages that allocate heavily. Call it from TestMain. GOGC still takes
// precedence.
func ReduceGC() {
	if !Full && os.Getenv("GOGC") == "" {
		debug.SetGCPercent(300)
	}
}

// ballast is never accessed, so it counts as live heap but occupies no physical memory.
var ballast []byte

// ReduceGCOfSmallHeap is like [ReduceGC], for packages whose live heap is small compared with the
// allocations of one fixture. Their heap would otherwise be returned to the operating system after
// each fixture, and faulted in again for the next. It adds 32 MiB to the reported size of the heap.
func ReduceGCOfSmallHeap() {
	ReduceGC()
	if !Full && ballast == nil {
		ballast = make([]byte, 32<<20)
	}
}
