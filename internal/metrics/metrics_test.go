package metrics

import (
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

func newTimer() Timer { return NewTimer(Durations(nil, "test_seconds", "")) }

// read returns a timer's count, its sum, and the cumulative count of each bucket.
func read(t *testing.T, timer Timer) (count uint64, sum float64, within map[float64]uint64) {
	t.Helper()
	var m dto.Metric
	if err := timer().(prometheus.Metric).Write(&m); err != nil {
		t.Fatal(err)
	}
	h, within := m.GetHistogram(), map[float64]uint64{}
	for _, b := range h.GetBucket() {
		within[b.GetUpperBound()] = b.GetCumulativeCount()
	}
	return h.GetSampleCount(), h.GetSampleSum(), within
}

func TestHistogram(t *testing.T) {
	h := newTimer()
	for _, d := range []time.Duration{0, time.Millisecond, time.Millisecond + 1, time.Second, time.Minute} {
		h.Observe(d)
	}
	count, sum, within := read(t, h)
	if count != 5 || sum < 61 || sum > 61.01 || len(within) != 51 {
		t.Errorf("%d durations, %v seconds, %v", count, sum, within)
	}
	for bound, want := range map[float64]uint64{0.0001: 1, 0.001: 2, 0.00125: 3, 0.5: 3, 1: 4, 10: 4} {
		if within[bound] != want {
			t.Errorf("%d within %v seconds, want %d", within[bound], bound, want)
		}
	}
	if n := testing.AllocsPerRun(100, func() { h.Observe(time.Second) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

// TestQuantilesAreWithinATenth verifies that quantiles estimated from the histogram are accurate to
// 10%. The simulated latencies resemble real write latencies, whose 99th percentile is 2.5 times
// the median.
func TestQuantilesAreWithinATenth(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for median := 0.0003; median < 2; median *= 1.1 {
		h := newTimer()
		all := make([]float64, 10_000)
		for i := range all {
			all[i] = median * math.Exp(0.4*rng.NormFloat64())
			h.Observe(time.Duration(all[i] * float64(time.Second)))
		}
		slices.Sort(all)
		_, _, within := read(t, h)
		for _, rank := range []uint64{5000, 9000, 9900} {
			if got, want := quantile(within, rank), all[rank]; math.Abs(got/want-1) > 0.1 {
				t.Errorf("duration at rank %d of 10,000 is %.5f s, but the histogram estimates %.5f s", rank, want, got)
			}
		}
	}
}

// quantile estimates the duration at the given rank in ascending order, based on cumulative bucket
// counts. It uses the same interpolation as Prometheus's histogram_quantile.
func quantile(within map[float64]uint64, rank uint64) float64 {
	lower := 0.0
	for _, upper := range slices.Sorted(maps.Keys(within)) {
		if within[upper] >= rank {
			return lower + (upper-lower)*float64(rank-within[lower])/float64(within[upper]-within[lower])
		}
		lower = upper
	}
	return lower
}

func BenchmarkObserve(b *testing.B) {
	h := newTimer()
	for b.Loop() {
		h.Observe(3 * time.Millisecond)
	}
}
