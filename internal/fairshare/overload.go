package fairshare

import (
	"sync/atomic"
	"time"
)

const (
	// probeDelay is the duration of the timer that an [Overload] uses to measure scheduling delay.
	probeDelay = 2 * time.Millisecond
	// maxSchedulingDelay is the scheduling delay at which the CPUs are considered overloaded.
	maxSchedulingDelay = 15 * time.Millisecond
	// When a measured scheduling delay exceeds maxSchedulingDelay, the CPUs are considered
	// overloaded for backoffFactor times that delay, up to a maximum of maxOverload.
	backoffFactor = 8
	maxOverload   = 300 * time.Millisecond
)

// Overload detects when goroutines have to wait a long time for a CPU, whether the load comes from
// this process or from others. Long-running work can then pause in favor of short requests; see
// [Resources.Urgent].
//
// Overload measures the wait by checking how late a timer fires. It reports no overload while a
// measurement is in progress. As a result, long-running work is never starved: it runs at least
// about a tenth of the time. The zero value is ready for use, and an Overload is safe for
// concurrent use.
type Overload struct {
	probing atomic.Bool
	until   atomic.Pointer[time.Time]
}

// Active reports whether long-running work should pause. It starts the next measurement if none is
// running.
func (o *Overload) Active() bool {
	if o.probing.Load() {
		return false
	}
	start := time.Now()
	if until := o.until.Load(); until != nil && start.Before(*until) {
		return true
	}
	if o.probing.CompareAndSwap(false, true) {
		time.AfterFunc(probeDelay, func() { o.record(time.Since(start) - probeDelay) })
	}
	return false
}

// record completes a measurement and starts an overload period if the delay was too long.
func (o *Overload) record(delay time.Duration) {
	if delay >= maxSchedulingDelay {
		until := time.Now().Add(min(backoffFactor*delay, maxOverload))
		o.until.Store(&until)
	}
	o.probing.Store(false)
}
