package waittest

import (
	"fmt"
	"io"
	"runtime/pprof"
	"strings"
	"sync"
	"time"
)

// stacksInterval is the minimum time between two reports with stacks. One stall usually delays many
// operations.
const stacksInterval = time.Minute

// Watchdog reports operations that stall. It is safe for concurrent use.
type Watchdog struct {
	Output io.Writer // nil disables the reports

	mu      sync.Mutex
	printed time.Time // time of the last report with stacks
}

// Watch reports the operation unless stop is called within the limit. The first report of a stall
// includes the stacks of all goroutines. If the reported time far exceeds the limit, the whole
// process was not running.
func (w *Watchdog) Watch(operation string, limit time.Duration) (stop func() bool) {
	if w.Output == nil {
		return func() bool { return false }
	}
	start := time.Now()
	return time.AfterFunc(limit, func() {
		report := fmt.Sprintf("stall: %s has not finished after %v (limit %v)\n", operation, time.Since(start).Round(time.Millisecond), limit)
		w.mu.Lock()
		defer w.mu.Unlock()
		if time.Since(w.printed) >= stacksInterval {
			w.printed = time.Now()
			report += stacks()
		}
		fmt.Fprint(w.Output, report)
	}).Stop
}

// stacks returns the stacks of all goroutines. Identical stacks appear once, with their count.
func stacks() string {
	var b strings.Builder
	_ = pprof.Lookup("goroutine").WriteTo(&b, 1) // Writing to a strings.Builder never fails.
	return b.String()
}
