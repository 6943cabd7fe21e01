// Package latency counts how long things take. Counting allocates nothing and takes no lock,
// so it may be done for every request.
package latency

import (
	"slices"
	"sync/atomic"
	"time"
)

// bounds are the upper limits of the buckets, from 0.1 ms to 10 s: ten for each power of ten, the preferred
// numbers R10 of ISO 3. Prometheus finds a quantile by a straight line through its bucket. With fewer
// buckets that is often more than a tenth off.
var bounds = func() (all [51]time.Duration) {
	steps := [...]time.Duration{100, 125, 160, 200, 250, 315, 400, 500, 630, 800}
	for i := range all {
		if i < len(steps) {
			all[i] = steps[i] * time.Microsecond
		} else {
			all[i] = 10 * all[i-len(steps)]
		}
	}
	return all
}()

// Histogram counts durations. Its zero value is ready for use, and it is safe for concurrent
// use. It must not be copied.
type Histogram struct {
	buckets [len(bounds) + 1]atomic.Uint64 // the last one has what is above all bounds
	sum     atomic.Int64                   // ns
}

// Observe counts a duration.
func (h *Histogram) Observe(d time.Duration) {
	i, _ := slices.BinarySearch(bounds[:], d)
	h.buckets[i].Add(1)
	h.sum.Add(int64(d))
}

// Figures returns how many durations were counted, their sum in seconds, and how many of them
// were not longer than each bound in seconds.
func (h *Histogram) Figures() (count uint64, sum float64, within map[float64]uint64) {
	within = make(map[float64]uint64, len(bounds))
	for i := range bounds {
		count += h.buckets[i].Load()
		within[bounds[i].Seconds()] = count
	}
	return count + h.buckets[len(bounds)].Load(), time.Duration(h.sum.Load()).Seconds(), within
}
