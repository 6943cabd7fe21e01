package sandbox

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
)

func TestRunsTakeACleanInstanceOnlyWhenTheyExecute(t *testing.T) {
	e := newEngine(t, 64<<20)
	p := evaluator(t, e, 1)
	const deep = stackBytes / 2 // an address that these calls do not reach
	host := func(_ context.Context, r *Run, _, _ string) (string, error) {
		stack := r.instance.memory.bytes()
		if stack[deep] != 0 {
			t.Error("the stack holds data of an earlier run")
		}
		stack[deep] = 1
		return "", nil
	}
	var runs []*Run
	for range 8 {
		r, err := p.Start(t.Context(), Options{Budget: p.newBudget(), CPU: time.Minute, Host: host})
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
		r, err := p.Start(t.Context(), Options{Budget: p.newBudget(), CPU: time.Minute, Host: func(context.Context, *Run, string, string) (string, error) { return "", nil }})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(r.Close)
		return r
	}
	holder, waiter := start(), start()
	if err := errors.Join(holder.Call(t.Context(), "", `1`), holder.Charge(22<<20)); err != nil {
		t.Fatal(err)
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

func TestChargeOfAWaitingRunBlocksNoOtherWork(t *testing.T) {
	p := evaluator(t, newEngine(t, 32<<20), 1)
	resources, org := fairshare.NewResources(256<<20, nil), fairshare.UUID{1}
	actions, requests := resources.NewBudget(fairshare.ID(org).For(org)), resources.NewBudget(fairshare.Client{}.For(org))
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	r, err := p.Start(ctx, Options{Budget: actions, CPU: time.Minute, Background: true, Host: func(context.Context, *Run, string, string) (string, error) { return "", nil }})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	// Each further charge needs the role of the organization's finisher.
	actions.Overdraw(75 << 20)
	requests.Overdraw(60 << 20)
	if err := errors.Join(r.Call(ctx, "", `1`), r.Charge(1<<20), requests.Charge(ctx, 15<<20)); err != nil {
		t.Error(err)
	}
}
