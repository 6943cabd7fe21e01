package load

import (
	"runtime/metrics"
	"time"
)

// SchedulingDelay returns the 99th percentile of the time for which runnable goroutines waited for
// a CPU between the last two measurements. Unlike the statistics of a cgroup, it also reflects
// limits of parent groups, other processes and a hypervisor.
func (t *Tracker) SchedulingDelay() time.Duration { return time.Duration(t.schedulingDelay.Load()) }

func (t *Tracker) measureSchedulingDelay() {
	sample := []metrics.Sample{{Name: "/sched/latencies:seconds"}}
	metrics.Read(sample)
	histogram := sample[0].Value.Float64Histogram()
	t.schedulingDelay.Store(int64(percentile99(histogram, t.schedulingCounts)))
	t.schedulingCounts = histogram.Counts
}

// percentile99 returns a lower bound of the 99th percentile of the durations that were added to h
// since it had the given counts, which may be nil.
func percentile99(h *metrics.Float64Histogram, before []uint64) time.Duration {
	added := make([]uint64, len(h.Counts))
	total := uint64(0)
	for i, count := range h.Counts {
		added[i] = count
		if before != nil {
			added[i] -= before[i]
		}
		total += added[i]
	}
	var slower uint64
	for i := len(added) - 1; i > 0; i-- {
		slower += added[i]
		if 100*slower > total {
			return time.Duration(h.Buckets[i] * float64(time.Second))
		}
	}
	return 0
}
