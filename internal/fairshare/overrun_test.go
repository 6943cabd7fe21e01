package fairshare_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/internal/fairshare"
)

// entersSoon reports whether a client gets a slot within a second.
func entersSoon(t *testing.T, q *fairshare.Queue, h fairshare.Client) bool {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	return q.Enter(ctx, h, 1)
}

func TestOverrunDelaysOnlyItsOwnAddress(t *testing.T) {
	for name, attacker := range map[string]func(i int) fairshare.Client{
		"applications":  func(i int) fairshare.Client { return appClient(0, i) },
		"accounts":      func(i int) fairshare.Client { return appClient(0, 0).As(fairshare.UUID{byte(i)}) },
		"IPv6 prefixes": func(i int) fairshare.Client { return address(fmt.Sprintf("2001:db8:0:%d::1", i)) },
	} {
		synctest.Test(t, func(t *testing.T) {
			reg, victim := prometheus.NewRegistry(), appClient(1, 0)
			q := fairshare.NewQueue(3, 100).AddSpareSlots(reg, "test")
			for i := range 3 {
				q.Enter(t.Context(), attacker(i), 1)
			}
			if entersSoon(t, q, attacker(3)) {
				t.Fatalf("%s: the attacker got a spare slot", name)
			}
			if !entersSoon(t, q, victim) {
				t.Fatalf("%s: the victim got no spare slot", name)
			}
			q.Leave(victim, 1)
			q.Leave(attacker(0), 1)
			q.Leave(attacker(1), 1)
			if entersSoon(t, q, attacker(3)) {
				t.Fatalf("%s: the attacker got a slot during its overrun", name)
			}
			if q.Leave(attacker(2), 1); !entersSoon(t, q, attacker(3)) {
				t.Errorf("%s: the attacker got no slot after its overrun", name)
			}
			if families, _ := reg.Gather(); families[0].GetMetric()[0].GetCounter().GetValue() != 1 {
				t.Errorf("%s: got %v, want one overrun", name, families)
			}
		})
	}
}

func TestSpareSlotsAreBoundedAndTemporary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := fairshare.NewQueue(1, 100).AddSpareSlots(nil, "test")
		for range 2 {
			for i, want := range []bool{true, true, true, false} {
				if got := entersSoon(t, q, appClient(i, i)); got != want {
					t.Fatalf("address %d: entered is %t", i, got)
				}
			}
			for i := range 3 {
				q.Leave(appClient(i, i), 1)
			}
		}
		expired, cancel := context.WithCancel(t.Context())
		cancel()
		if !q.Enter(expired, appClient(0, 0), 1) || q.Enter(expired, appClient(1, 1), 1) {
			t.Error("the queue does not have exactly one slot after the overruns")
		}
	})
}

func TestOverrunDoesNotBlockLongJobs(t *testing.T) {
	for _, perApp := range []int{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			q, victim := fairshare.NewQueue(2, 100), appClient(1, 9)
			q.AddShortSlots(2)
			q.AddSpareSlots(nil, "test")
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			yield := func(h fairshare.Client) { q.Pause(ctx, h, func() { q.Leave(h, 1) }) }
			for i := range 2 * perApp { // The attacker takes the long slots, and then the short ones.
				attacker := appClient(0, i%2)
				if q.Enter(ctx, attacker, 1); i < 2 {
					yield(attacker)
				}
			}
			if !q.Enter(ctx, victim, 1) {
				t.Fatalf("%d slots per application: the victim did not start", perApp)
			}
			for range 100 {
				yield(victim)
			}
			if ctx.Err() != nil {
				t.Errorf("%d slots per application: the victim did not finish", perApp)
			}
		})
	}
}
