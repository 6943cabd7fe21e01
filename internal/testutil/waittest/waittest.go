// Package waittest lets tests wait for a condition instead of sleeping for a guessed duration.
package waittest

import (
	"flag"
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

// timeout is the maximum time that Until waits. It is long enough that tests do not fail on a
// heavily loaded machine.
const timeout = 5 * time.Minute

// Until polls the condition until it returns true, and fails the test if that takes more than five
// minutes. The failure message is "timed out waiting until " followed by the description. Any
// details, such as logs, and the stacks of all goroutines are printed after it. Until must be
// called from the test's goroutine.
func Until(tb testing.TB, description string, condition func() bool, details ...any) {
	tb.Helper()
	deadline := time.Now().Add(timeout)
	for delay := time.Millisecond; !condition(); delay = min(2*delay, 20*time.Millisecond) {
		if time.Now().After(deadline) {
			tb.Fatalf("timed out waiting until %s\n%s%s", description, fmt.Sprintln(details...), stacks())
		}
		time.Sleep(delay)
	}
}

// Pass advances the fake clock of a synctest bubble by d, and waits until all other goroutines in
// the bubble are blocked.
func Pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// RaiseParallelism allows 8 parallel tests to run at a time. It has no effect if the command line
// sets -parallel or the machine has at least 8 CPUs. Call it from TestMain in a package whose tests
// spend most of their time waiting.
func RaiseParallelism() {
	if !flag.Parsed() && runtime.GOMAXPROCS(0) < 8 {
		// Ignore the error: flag.Set cannot fail, because the testing package defines the flag
		// before TestMain runs.
		_ = flag.Set("test.parallel", "8")
	}
}
