package fairshare_test

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
)

const poolSize = 100_000

// chargeNow charges b without waiting.
func chargeNow(t *testing.T, b *fairshare.ResourceBudget, n int) error {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	return b.Charge(ctx, n)
}

// admit admits a percentage of the pool within the deadline of a request.
func admit(t *testing.T, b *fairshare.ResourceBudget, percent int) error {
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
	defer cancel()
	return b.Admit(ctx, poolSize*percent/100)
}

func TestFullShareDoesNotBlockLargeWorkOfOthers(t *testing.T) {
	for _, c := range []struct {
		address, app, percent int
		lowMemory, granted    bool
	}{{1, 1, 50, false, true}, {1, 1, 18, true, true}, {1, 1, 20, true, false}, {1, 0, 18, false, false}, {0, 1, 18, false, false}} {
		synctest.Test(t, func(t *testing.T) {
			r := fairshare.NewResources(poolSize, func() bool { return c.lowMemory })
			r.NewBudget(appClient(0, 0)).Overdraw(poolSize * 3 / 4)
			if err := admit(t, r.NewBudget(appClient(c.address, c.app)), c.percent); (err == nil) != c.granted {
				t.Errorf("%+v: got %v", c, err)
			}
		})
	}
}

// TestStalledRequestsDoNotBlockOtherAddresses lets one address hold memory in many tenants.
func TestStalledRequestsDoNotBlockOtherAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := fairshare.NewResources(poolSize, nil)
		for percent := 32; percent > 0; percent /= 2 {
			for app := range 9 {
				_ = admit(t, r.NewBudget(appClient(0, app)), percent) // Most are denied.
			}
		}
		for app := range 10 {
			large, small := r.NewBudget(appClient(1, app)), r.NewBudget(appClient(2, 20))
			if err := errors.Join(admit(t, large, 33), chargeNow(t, large, poolSize/6), chargeNow(t, small, poolSize/10)); err != nil {
				t.Errorf("application %d: %v", app, err)
			}
			if admit(t, r.NewBudget(appClient(3, 21)), 33) == nil {
				t.Fatal("two budgets exceed the pool")
			}
			large.Retain(1) // An unread response must not keep the overdraft.
			small.Close()
		}
	})
}

func TestLargeJobsDoNotFailEachOther(t *testing.T) {
	for _, percent := range []int{10, 17, 25, 33} {
		synctest.Test(t, func(t *testing.T) {
			r := fairshare.NewResources(poolSize, nil)
			var jobs sync.WaitGroup
			for i := range 8 {
				jobs.Go(func() {
					b := r.NewBudget(appClient(i, 0))
					defer b.Close()
					err := admit(t, b, percent)
					time.Sleep(time.Second)
					if err := errors.Join(err, b.Charge(t.Context(), b.Used()/2)); err != nil {
						t.Errorf("job of %d%%: %v", percent, err)
					}
				})
			}
			jobs.Wait()
		})
	}
}

func TestIdleWorkDoesNotDelayStartedWork(t *testing.T) {
	r := fairshare.NewResources(poolSize, nil)
	var started []*fairshare.ResourceBudget
	for range 10 {
		b := r.NewBudget(fairshare.Client{}.In(1))
		b.Overdraw(poolSize / 30)
		started = append(started, b)
	}
	r.NewBudget(fairshare.Client{}.In(2)).Overdraw(poolSize / 4)
	for i, b := range started {
		if err := chargeNow(t, b, 100); err != nil {
			t.Fatalf("budget %d: %v", i, err)
		}
		b.Idle()
	}
}

// TestAdmittedWorkFinishes starts far more jobs than the pool can hold. Each grows in random steps
// to at most an eighth of the pool, in a CPU slot.
func TestAdmittedWorkFinishes(t *testing.T) {
	for _, a := range attacks[:3] {
		for _, lowMemory := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				r := fairshare.NewResources(poolSize, func() bool { return lowMemory })
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				var jobs sync.WaitGroup
				for i := range 200 {
					jobs.Go(func() {
						b, random := r.NewBudget(a.client(i%30)), rand.New(rand.NewPCG(uint64(i), 0))
						defer b.Close()
						b.Begin()
						defer b.End()
						err := b.Admit(ctx, 500)
						for range 6 {
							time.Sleep(time.Millisecond)
							err = errors.Join(err, b.Yield(ctx), b.Charge(ctx, random.IntN(2000)))
						}
						if used := r.Memory.Used(); err != nil || used > poolSize*5/6 {
							t.Errorf("%s: %d bytes are used; error %v", a.name, used, err)
						}
					})
				}
				jobs.Wait()
				if used := r.Memory.Used(); used != 0 {
					t.Errorf("%s: %d bytes leaked", a.name, used)
				}
			})
		}
	}
}

func TestGreedyClientsLeaveMemoryForOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, a := range attacks[:3] {
			for _, step := range []int{100, 5000} {
				r := fairshare.NewResources(poolSize, nil)
				var budgets []*fairshare.ResourceBudget
				for i := range 50 {
					budgets = append(budgets, r.NewBudget(a.client(i)))
				}
				for i := range 50 * poolSize / 4 / step {
					_ = chargeNow(t, budgets[i%50], step) // Most charges are denied.
				}
				other := r.NewBudget(appClient(900, 900))
				if err := chargeNow(t, other, poolSize/10); err != nil {
					t.Errorf("%s: %d bytes are used, and another tenant got %v", a.name, r.Memory.Used(), err)
				}
				other.Close()
				if a.name == "one client" && !r.NewBudget(appClient(1, 0)).TryCharge(poolSize/20) {
					t.Error("another client of the same tenant got no memory")
				}
			}
		}
	})
}

func TestIdleMemoryDoesNotStarveNewWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := fairshare.NewResources(poolSize, nil)
		for i := range 1000 {
			r.NewBudget(appClient(i, 0)).TryCharge(100)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := r.NewBudget(appClient(0, 0)).Admit(ctx, poolSize/20); err != nil {
			t.Error(err)
		}
	})
}

func TestBudgetAccounting(t *testing.T) {
	r := fairshare.NewResources(poolSize, nil)
	b := r.NewBudget(appClient(0, 0))
	want := func(step string, used int64) {
		t.Helper()
		if got := r.Memory.UsedBy(b.Client()); got != used || r.Memory.Used() != used {
			t.Errorf("%s: %d bytes are used, want %d", step, got, used)
		}
	}
	part := b.Reservation(10)
	part.TryGrow(10)
	want("allowance", 0)
	if err := part.Grow(t.Context(), b.Limit()+10); err != nil {
		t.Fatal(err)
	}
	if err := b.Charge(t.Context(), 1); !fault.Is(err, fault.QueryTooCostly) {
		t.Errorf("above the limit: got %v", err)
	}
	part.Shrink(110)
	b.SetClient(appClient(1, 1))
	want("Shrink and SetClient", 100)
	b.Retain(7)
	part.Release()
	if err := b.Charge(t.Context(), 1); !errors.Is(err, fairshare.ErrNoMemory) {
		t.Errorf("closed budget: got %v", err)
	}
	want("Retain", 7)
	b.Close()
	want("Close", 0)
}

func TestDeadlockFailsOneJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, results := fairshare.NewResources(poolSize, nil), make(chan error)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for range 2 {
			go func() {
				b := r.NewBudget(appClient(0, 0))
				err := b.Charge(ctx, poolSize/5)
				time.Sleep(time.Second)
				err = errors.Join(err, b.Charge(ctx, poolSize/4))
				b.Close()
				results <- err
			}()
		}
		if first, second := <-results, <-results; first == nil || second != nil || ctx.Err() != nil {
			t.Errorf("got %v and %v, want one failure before the deadline", first, second)
		}
	})
}

func TestYieldingJobsStartInSmallGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := fairshare.NewResources(poolSize, nil)
		var started atomic.Int32
		var jobs sync.WaitGroup
		for range 100 {
			jobs.Go(func() {
				b := r.NewBudget(appClient(0, 0))
				_ = b.Compute(t.Context(), 1<<20, func() error {
					defer started.Add(-1)
					if n := started.Add(1); n > 20 {
						t.Errorf("%d jobs have started", n)
					}
					for range 50 {
						time.Sleep(time.Millisecond)
						_ = b.Yield(t.Context()) // The context has no deadline.
					}
					return nil
				})
			})
		}
		jobs.Wait()
	})
}

func TestOnlyLongWorkPausesForUrgentWork(t *testing.T) {
	idle := func() error { return nil }
	for name, tc := range map[string]struct {
		bytes, yields int
		pauses        bool
	}{
		"page of 100":      {yields: 1},
		"compressed page":  {bytes: 2 * fairshare.FreeCompute, yields: 3},
		"large body":       {bytes: fairshare.LongWork, pauses: true},
		"unknown size":     {bytes: math.MaxInt, pauses: true},
		"body, then query": {bytes: fairshare.LongWork - fairshare.FreeCompute, yields: 1, pauses: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := fairshare.NewResources(poolSize, nil)
			r.Urgent = func() bool { return true }
			b := r.NewBudget(appClient(0, 0))
			start := time.Now()
			err := b.Compute(t.Context(), tc.bytes, idle)
			b.Begin()
			defer b.End()
			for range tc.yields {
				err = errors.Join(err, b.Yield(t.Context()))
			}
			if paused := time.Since(start) > 0; err != nil || paused != tc.pauses {
				t.Errorf("%s: paused = %t with error %v, want %t", name, paused, err, tc.pauses)
			}
		})
	}
}

func TestPausedWorkHoldsNoSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, resumed := fairshare.NewResources(poolSize, nil), make(chan error, 10)
		r.Urgent = func() bool { return true }
		for range cap(resumed) {
			b := r.NewBudget(appClient(0, 0))
			b.Begin()
			_ = b.Acquire(t.Context()) // This deadlocks if paused jobs keep their slots.
			go func() {
				defer b.End()
				var err error
				for range fairshare.LongWork / fairshare.FreeCompute {
					err = errors.Join(err, b.Yield(t.Context()))
				}
				resumed <- err
			}()
		}
		time.Sleep(time.Second / 2)
		if len(resumed) > 0 {
			t.Error("a job resumed during urgent work")
		}
		for range cap(resumed) { // Urgent work that never ends must not stop the jobs.
			if err := <-resumed; err != nil {
				t.Error(err)
			}
		}
	})
}
