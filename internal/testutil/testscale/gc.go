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
