package sandbox

import (
	"context"
	"errors"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
)

// If the scheduler rotated among runs, the busy address would get 24 turns for each of the other's.
func TestSchedulerRotatesAmongAddresses(t *testing.T) {
	const busyRuns, turns = 24, 20
	p := evaluator(t, newEngine(t, 512<<20), 1)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var wg, started sync.WaitGroup
	var last *Run // The only CPU slot guards last and counts.
	var counts [2]int
	spin := func(address byte) {
		begin := sync.OnceFunc(started.Done)
		defer begin()
		host := func(_ context.Context, r *Run, _, _ string) (string, error) {
			if begin(); r != last && (address == 1 || counts[1] > 0) && ctx.Err() == nil {
				if counts[address]++; counts[1] == turns {
					cancel()
				}
			}
			last = r
			return "", nil
		}
		r, err := p.Start(ctx, Options{Client: fairshare.Address(netip.AddrFrom4([4]byte{192, 0, 2, address})), CPU: time.Hour, Host: host})
		if err == nil {
			defer r.Close()
			err = r.Call(ctx, "", `for (;;) host('turn')`)
		}
		if !errors.Is(err, ErrCanceled) {
			t.Error(err)
			cancel()
		}
	}
	for address, runs := range []int{busyRuns, 1} {
		started.Add(runs)
		for range runs {
			wg.Go(func() { spin(byte(address)) })
		}
		started.Wait()
	}
	wg.Wait()
	if counts[0] > turns*busyRuns/2 {
		t.Errorf("the busy address got %d turns and the other got %d", counts[0], counts[1])
	}
}

func TestRunsTakeACleanInstanceOnlyWhenTheyExecute(t *testing.T) {
	e := newEngine(t, 64<<20)
	p := evaluator(t, e, 1)
	const deep = stackBytes / 2 // an address that these calls do not reach
	host := func(_ context.Context, r *Run, _, _ string) (string, error) {
		stack := r.in.memory.bytes()
		if stack[deep] != 0 {
			t.Error("the stack holds data of an earlier run")
		}
		stack[deep] = 1
		return "", nil
	}
	var runs []*Run
	for range 8 {
		r, err := p.Start(t.Context(), Options{CPU: time.Minute, Host: host})
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		runs = append(runs, r)
	}
	for _, r := range runs {
		if err := r.Call(t.Context(), "", `1`); err != nil {
			t.Fatal(err)
		}
		if n := e.instances.Load(); n != 1 {
			t.Fatalf("got %d instances; want 1", n)
		}
		r.Close()
	}
}

func TestRunWaitsForMemoryWithoutASlot(t *testing.T) {
	p := evaluator(t, newEngine(t, 32<<20), 1)
	start := func() *Run {
		r, err := p.Start(t.Context(), Options{CPU: time.Minute, Host: func(context.Context, *Run, string, string) (string, error) { return "", nil }})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(r.Close)
		return r
	}
	holder, waiter := start(), start()
	err := holder.Call(t.Context(), "", `1`)
	for err == nil {
		err = holder.Charge(64 << 10)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	done := make(chan error)
	go func() { done <- waiter.Call(ctx, "", `1`) }()
	for range 100 {
		if err := holder.Call(ctx, "", `1`); err != nil {
			t.Error(err)
			break
		}
	}
	holder.Close()
	if err := <-done; err != nil {
		t.Error(err)
	}
}
