package load

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// scriptedWorker is a test worker whose outcomes come from a function, which receives the sequence
// number of each operation. The sequence is shared by all workers.
type scriptedWorker struct {
	n  *atomic.Int64
	do func(n int64) Outcome
}

func (s *scriptedWorker) Do() Outcome  { return s.do(s.n.Add(1) - 1) }
func (s *scriptedWorker) Close() error { return nil }

func script(do func(n int64) Outcome) func(int) (Worker, error) {
	n := &atomic.Int64{}
	return func(int) (Worker, error) { return &scriptedWorker{n: n, do: do}, nil }
}

func ok(int64) Outcome { return Outcome{Status: 200} }

// simulate runs a test of an open loop on a simulated clock.
func simulate(t *testing.T, test func(*testing.T)) {
	original := sleep
	defer func() { sleep = original }()
	sleep = time.Sleep
	synctest.Test(t, test)
}

func TestClosedLoopStopsAtOperationLimit(t *testing.T) {
	r, err := Run(t.Context(), Plan{Connections: 7, Operations: 1000}, script(ok), nil)
	if err != nil {
		t.Fatal(err)
	}
	if r.Succeeded != 1000 || r.Attempts != 1000 || r.Latency.TotalCount() != 1000 {
		t.Errorf("succeeded %d, attempts %d, latencies %d, want 1000", r.Succeeded, r.Attempts, r.Latency.TotalCount())
	}
}

func TestEveryFailureIsCountedByItsClass(t *testing.T) {
	r, err := Run(t.Context(), Plan{Connections: 3, Operations: 400}, script(func(n int64) Outcome {
		switch n % 4 {
		case 0:
			return Outcome{Status: 503}
		case 1:
			return Outcome{Err: errors.New("reset")}
		case 2:
			return Outcome{Status: 200, Err: errors.New("another entity")}
		}
		return Outcome{Status: 200}
	}), nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, class := range []string{"503", "transport", "wrong response"} {
		if r.Errors[class] != 100 {
			t.Errorf("%s: %d, want 100", class, r.Errors[class])
		}
	}
	if r.Succeeded != 100 || failed(r) != 300 || r.Latency.TotalCount() != 400 || r.FirstErr == nil {
		t.Errorf("succeeded %d, failed %d, latencies %d, example %v", r.Succeeded, failed(r), r.Latency.TotalCount(), r.FirstErr)
	}
	if got, want := r.Throughput(), 100/r.Elapsed.Seconds(); math.Abs(got-want) > 1e-9 {
		t.Errorf("throughput %g, want %g: failures do not count", got, want)
	}
}

func TestWarmUpIsNotMeasured(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, warm := int64(0), int64(0)
		r, err := Run(t.Context(), Plan{Connections: 1, WarmUp: 5500 * time.Microsecond, Operations: 10}, script(func(int64) Outcome {
			time.Sleep(time.Millisecond)
			n++
			return Outcome{Status: 200}
		}), func() { warm = n })
		if err != nil {
			t.Fatal(err)
		}
		if warm != 6 || n-warm != 10 || r.Attempts != 10 {
			t.Errorf("%d operations in the warm-up, %d measured, %d reported", warm, n-warm, r.Attempts)
		}
	})
}

func TestIntendedStartsAreEvenlySpaced(t *testing.T) {
	for _, tc := range []struct {
		i    uint64
		rate float64
		want time.Duration
	}{{0, 100, 0}, {1, 100, 10 * time.Millisecond}, {250, 100, 2500 * time.Millisecond}, {3, 0.5, 6 * time.Second}, {3_600_000, 1000, time.Hour}} {
		if got := Intended(tc.i, tc.rate); got != tc.want {
			t.Errorf("operation %d at %g/s is due after %s, want %s", tc.i, tc.rate, got, tc.want)
		}
	}
}

func TestOpenLoopKeepsRateAndNeverStartsEarly(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var mu sync.Mutex
		var starts []time.Duration
		var begin time.Time
		plan := Plan{Connections: 4, Rate: 2000, Duration: 250 * time.Millisecond, Grace: time.Minute}
		r, err := Run(t.Context(), plan, script(func(int64) Outcome {
			mu.Lock()
			defer mu.Unlock()
			starts = append(starts, time.Since(begin))
			return Outcome{Status: 200}
		}), func() { begin = time.Now() })
		if err != nil {
			t.Fatal(err)
		}
		if r.Attempts != 500 {
			t.Fatalf("%d operations, want 500", r.Attempts)
		}
		slices.Sort(starts)
		for i, at := range starts {
			if due := Intended(uint64(i), plan.Rate); at != due {
				t.Fatalf("operation %d started at %s, but was scheduled for %s", i, at, due)
			}
		}
	})
}

// TestStallAffectsEveryDelayedOperation verifies that when the only connection stalls, an open loop
// reports a high latency for every operation scheduled during the stall. A closed loop reports only
// one slow operation.
func TestStallAffectsEveryDelayedOperation(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const stall = 100 * time.Millisecond
		do := func(n int64) Outcome {
			if n == 10 {
				time.Sleep(stall)
			}
			return Outcome{Status: 200}
		}
		slow := func(r *Result) (n int64) {
			for _, bar := range r.Latency.Distribution() {
				if bar.From > int64(stall/4) {
					n += bar.Count
				}
			}
			return n
		}
		open, err := Run(t.Context(), Plan{Connections: 1, Rate: 1000, Operations: 300, Grace: time.Minute}, script(do), nil)
		if err != nil {
			t.Fatal(err)
		}
		if n := slow(open); n != 75 {
			t.Errorf("open loop: %d slow operations, want 75: those due in the first three quarters of the stall", n)
		}
		closed, err := Run(t.Context(), Plan{Connections: 1, Operations: 300}, script(do), nil)
		if err != nil {
			t.Fatal(err)
		}
		if n := slow(closed); n != 1 {
			t.Errorf("closed loop: %d slow operations, want 1", n)
		}
	})
}

func TestUnsentOperationsAreReported(t *testing.T) {
	simulate(t, func(t *testing.T) {
		release := make(chan struct{})
		time.AfterFunc(150*time.Millisecond, func() { close(release) })
		r, err := Run(t.Context(), Plan{Connections: 2, Rate: 1000, Duration: 50 * time.Millisecond}, script(func(int64) Outcome {
			<-release
			return Outcome{Status: 200}
		}), nil)
		if err != nil {
			t.Fatal(err)
		}
		if r.Attempts != 2 || r.Errors[notSent] != 48 || r.Latency.TotalCount() != 50 {
			t.Errorf("%d not sent, %d attempts, %d latencies; want 48, 2, 50", r.Errors[notSent], r.Attempts, r.Latency.TotalCount())
		}
	})
}

func TestHistogramKeepsThreeDigitsFromMicrosecondsToMinutes(t *testing.T) {
	for _, d := range []time.Duration{time.Microsecond, 41500 * time.Nanosecond, 7 * time.Millisecond, 3 * time.Second, 9 * time.Minute} {
		r := newResult()
		r.observe(d)
		got := time.Duration(r.Latency.ValueAtQuantile(50))
		if off := math.Abs(float64(got-d)) / float64(d); off > 0.06 || d > 100*time.Microsecond && off > 0.001 {
			t.Errorf("latency %s was recorded as %s", d, got)
		}
	}
	r := newResult()
	r.observe(time.Hour)
	r.observe(-time.Second)
	if r.Latency.TotalCount() != 2 {
		t.Errorf("%d of 2 values beyond the range were kept", r.Latency.TotalCount())
	}
}

func TestMergeAddsUp(t *testing.T) {
	a, b := newResult(), newResult()
	for i := range 90 {
		a.record(time.Millisecond, Outcome{Status: 200})
		if i < 10 {
			b.record(time.Second, Outcome{Status: 500})
		}
	}
	a.merge(b)
	if a.Attempts != 100 || a.Succeeded != 90 || a.Errors["500"] != 10 || a.FirstErr == nil {
		t.Errorf("merged to %+v", a)
	}
	if p50, p99 := a.Latency.ValueAtQuantile(50), a.Latency.ValueAtQuantile(99); p50 > 2e6 || p99 < 9e8 {
		t.Errorf("p50 %d ns, p99 %d ns", p50, p99)
	}
}

func TestRunClosesWorkersAfterSetupError(t *testing.T) {
	var closed atomic.Int64
	_, err := Run(t.Context(), Plan{Connections: 3, Operations: 1}, func(i int) (Worker, error) {
		if i == 2 {
			return nil, errors.New("no port left")
		}
		return closeCounter{&closed}, nil
	}, nil)
	if err == nil || closed.Load() != 2 {
		t.Errorf("error %v, %d workers closed, want 2", err, closed.Load())
	}
}

type closeCounter struct{ n *atomic.Int64 }

func (c closeCounter) Do() Outcome  { return Outcome{Status: 200} }
func (c closeCounter) Close() error { c.n.Add(1); return nil }

func TestRunStopsWhenContextIsCanceled(t *testing.T) {
	for _, rate := range []float64{0, 100} {
		ctx, cancel := context.WithCancel(t.Context())
		_, err := Run(ctx, Plan{Connections: 1, Rate: rate, Duration: time.Hour, Grace: time.Hour}, script(func(n int64) Outcome {
			if n == 3 {
				cancel()
			}
			return Outcome{Status: 200}
		}), nil)
		if !errors.Is(err, context.Canceled) {
			t.Errorf("rate %g: error %v, want %v", rate, err, context.Canceled)
		}
	}
}

func TestValidateRejectsInvalidPlans(t *testing.T) {
	for _, p := range []Plan{{}, {Connections: 1}, {Connections: 1, Duration: -1}, {Connections: 1, Rate: -1, Duration: 1},
		{Connections: 1, Rate: math.Inf(1), Duration: 1}, {Connections: 1, Rate: 1e6, Duration: time.Hour}} {
		if p.Validate() == nil {
			t.Errorf("%+v was accepted", p)
		}
	}
}

func ExampleOutcome_Class() {
	fmt.Println(Outcome{Status: 404}.Class(), Outcome{Status: 200}.Class() == "")
	// Output: 404 true
}

// failed returns the number of operations that did not succeed.
func failed(r *Result) uint64 {
	var n uint64
	for _, c := range r.Errors {
		n += c
	}
	return n
}

func TestTimelineRecordsSlowIntervals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin, watched := time.Now(), 0
		r, err := Run(t.Context(), Plan{Connections: 2, Duration: time.Minute, Watch: func(Sample) { watched++ }}, script(func(int64) Outcome {
			if at := time.Since(begin); at >= 20*time.Second && at < 25*time.Second {
				time.Sleep(500 * time.Millisecond)
				return Outcome{Status: 503}
			}
			time.Sleep(10 * time.Millisecond)
			return Outcome{Status: 200}
		}), nil)
		if err != nil {
			t.Fatal(err)
		}
		if len(r.Timeline) != 60 || watched < 58 {
			t.Fatalf("timeline has %d intervals, and the watch callback ran %d times", len(r.Timeline), watched)
		}
		for i, want := range map[int]Sample{10: {Seconds: 11, Throughput: 200, P50: 9216, P99: 9216}, 22: {Seconds: 23, Failed: 4, P50: 491520, P99: 491520}} {
			if got := r.Timeline[i]; got != want {
				t.Errorf("part %d is %+v, want %+v", i, got, want)
			}
		}
	})
}

func TestBucketBoundsContainLatencies(t *testing.T) {
	for d := time.Duration(0); d < 10*time.Minute; d += d/20 + time.Microsecond {
		low, next := bucketLowerBound(bucketOf(d)), bucketLowerBound(bucketOf(d)+1)
		if micros := float64(d.Microseconds()); micros < low || micros >= next || next > max(low+1, low*1.126) {
			t.Fatalf("%s is in a bucket from %g to %g µs", d, low, next)
		}
	}
}
