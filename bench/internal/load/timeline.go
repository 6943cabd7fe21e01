package load

import (
	"math/bits"
	"sync/atomic"
	"time"
)

// Sample holds the statistics of one interval of a measurement.
type Sample struct {
	Seconds    float64 `json:"seconds"`    // end of the interval, in seconds since the start of the measurement
	Throughput float64 `json:"throughput"` // successful operations per second
	Failed     uint64  `json:"failed,omitempty"`
	// median latency, in microseconds; may be up to 12.5% too low, because it is read from a
	// histogram
	P50 float64 `json:"p50"`
	P99 float64 `json:"p99"`
}

const (
	numIntervals = 60 // number of intervals in a measurement of known duration
	minInterval  = 100 * time.Millisecond
	// maxTimelineLength is the time span that the timeline covers if the load plan specifies a
	// number of operations instead of a duration.
	maxTimelineLength = 10 * time.Minute
	subBuckets        = 8 // number of buckets per power of two
	subBits           = 3
	bucketCount       = 29 * subBuckets // enough buckets for latencies up to highestLatency, at microsecond resolution
)

// timeline counts operations by their completion time. It is safe for concurrent use.
type timeline struct {
	width     time.Duration
	intervals []interval
}

// interval holds the operation counts and the log-linear latency histogram of one time interval.
type interval struct {
	succeeded, failed atomic.Uint32
	buckets           [bucketCount]atomic.Uint32
}

func newTimeline(plan Plan) *timeline {
	length := plan.Duration
	width := max(minInterval, plan.Duration/numIntervals)
	if length == 0 {
		length, width = maxTimelineLength, time.Second
	}
	if plan.Rate > 0 {
		length += plan.Grace
	}
	return &timeline{width, make([]interval, length/width+1)}
}

// add records an operation that completed at the given offset from the start of the measurement.
func (t *timeline) add(at, latency time.Duration, success bool) {
	i := int(at / t.width)
	if i >= len(t.intervals) {
		return
	}
	p := &t.intervals[i]
	if success {
		p.succeeded.Add(1)
	} else {
		p.failed.Add(1)
	}
	p.buckets[bucketOf(latency)].Add(1)
}

// bucketOf returns the index of the histogram bucket for a latency. The lowest buckets are one
// microsecond wide.
func bucketOf(latency time.Duration) int {
	micros := uint64(max(0, latency.Microseconds()))
	if micros < subBuckets {
		return int(micros)
	}
	shift := bits.Len64(micros) - 1 - subBits
	return min(bucketCount-1, (shift+1)*subBuckets+int(micros>>shift)%subBuckets)
}

// bucketLowerBound returns the lowest latency in a bucket, in microseconds.
func bucketLowerBound(bucket int) float64 {
	if bucket < subBuckets {
		return float64(bucket)
	}
	return float64(uint64(subBuckets+bucket%subBuckets) << (bucket/subBuckets - 1))
}

// sample returns the statistics of interval i, which has the given duration.
func (t *timeline) sample(i int, duration time.Duration) Sample {
	p := &t.intervals[i]
	m := Sample{Seconds: (time.Duration(i)*t.width + duration).Seconds(), Throughput: float64(p.succeeded.Load()) / duration.Seconds(), Failed: uint64(p.failed.Load())}
	var all, seen uint64
	for b := range p.buckets {
		all += uint64(p.buckets[b].Load())
	}
	for b := range p.buckets {
		before := seen
		seen += uint64(p.buckets[b].Load())
		for _, q := range []struct {
			of *float64
			at uint64
		}{{&m.P50, all / 2}, {&m.P99, all * 99 / 100}} {
			if before <= q.at && q.at < seen {
				*q.of = bucketLowerBound(b)
			}
		}
	}
	return m
}

// startWatching starts a goroutine that passes the statistics of the latest completed interval to
// the given callback about once per second. The caller must call the returned function to stop the
// goroutine.
func (t *timeline) startWatching(watch func(Sample)) (stop func()) {
	if watch == nil {
		return func() {}
	}
	start := time.Now()
	done := make(chan struct{})
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		for {
			select {
			case <-done:
				return
			case <-tick.C:
				if i := int(time.Since(start)/t.width) - 1; i >= 0 && i < len(t.intervals) {
					watch(t.sample(i, t.width))
				}
			}
		}
	}()
	return func() { close(done); <-stopped }
}

// samples returns the statistics of all intervals in a measurement of the given length. It omits a
// final interval that is less than half complete, because its rate would be unreliable.
func (t *timeline) samples(elapsed time.Duration) []Sample {
	var list []Sample
	for i := range t.intervals {
		duration := min(t.width, elapsed-time.Duration(i)*t.width)
		if duration < t.width/2 {
			break
		}
		list = append(list, t.sample(i, duration))
	}
	return list
}
