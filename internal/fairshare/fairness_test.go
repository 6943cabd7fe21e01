package fairshare_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
)

func appClient(addr, app int) fairshare.Client {
	return address(fmt.Sprintf("10.0.%d.%d", addr>>8, addr&255)).In(uint32(1 + app))
}

// attacks lists the ways in which an attacker can appear as many clients. Each function returns the
// i-th client.
var attacks = []struct {
	name    string
	client  func(i int) fairshare.Client
	percent int64 // maximum share of a pool, in percent
	victims []fairshare.Client
}{
	{"one client", func(int) fairshare.Client { return appClient(0, 0) }, 50, []fairshare.Client{appClient(0, 900), appClient(900, 0)}},
	{"many addresses", func(i int) fairshare.Client { return appClient(i, 0) }, 80, []fairshare.Client{appClient(0, 900), appClient(900, 900)}},
	{"many applications", func(i int) fairshare.Client { return appClient(0, i) }, 80, []fairshare.Client{appClient(900, 0), appClient(900, 900)}},
}

func TestPoolLimitsAddressesAndApplications(t *testing.T) {
	const size = 10_000
	fill := func(client func(int) fairshare.Client) *fairshare.Pool {
		p := fairshare.NewPool(size)
		for i := range 200 {
			for ok := true; ok; {
				ok = p.Take(client(i), 1)
			}
		}
		return p
	}
	for _, a := range attacks {
		for _, victim := range a.victims {
			p := fill(a.client)
			if used := p.Used(); used > size*a.percent/100 || used < size*(a.percent-1)/100 {
				t.Errorf("%s: took %d of %d units, want %d%%", a.name, used, size, a.percent)
			}
			if !p.Take(victim, size/100) {
				t.Errorf("%s: another client was rejected", a.name)
			}
		}
	}
	p := fill(func(i int) fairshare.Client { return appClient(0, 0).As(fairshare.UUID{byte(i)}) })
	if p.Used() > size*2/3+1 || !p.Take(appClient(0, 1), size/20) || !p.Take(appClient(1, 0), size/20) {
		t.Errorf("many accounts: %d of %d units are used, or another client was rejected", p.Used(), size)
	}
}

// serve queues one job for each of the given clients and returns the clients in the order in which
// they were served.
func serve(t *testing.T, work []fairshare.Client) (order []fairshare.Client) {
	q := fairshare.NewQueue(1, 10*len(work))
	q.Enter(t.Context(), fairshare.Client{}, 1)
	for _, h := range work {
		go func() {
			if q.Enter(t.Context(), h, 1) {
				order = append(order, h)
				q.Leave(h, 1)
			}
		}()
		synctest.Wait()
	}
	q.Leave(fairshare.Client{}, 1)
	synctest.Wait()
	return order
}

func TestQueueIsFairByAddressAndApplication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, a := range attacks {
			for _, victim := range a.victims {
				var work []fairshare.Client
				for i := range 200 {
					work = append(work, a.client(i%50))
				}
				if at := slices.Index(serve(t, append(work, victim)), victim); at < 0 || at > 2 {
					t.Errorf("%s: another client was served at position %d, want 0 to 2", a.name, at)
				}
			}
		}
	})
}

// TestQueueStarvesNoClient verifies that a client is served promptly even if other clients with the
// same address, and other clients of the same application, have many jobs queued.
func TestQueueStarvesNoClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		work := append(slices.Repeat([]fairshare.Client{appClient(0, 1), appClient(1, 0)}, 50), appClient(0, 0))
		if at := slices.Index(serve(t, work), appClient(0, 0)); at < 0 || at > 4 {
			t.Errorf("client was served at position %d, want 0 to 4", at)
		}
	})
}

func TestYieldReturnsAtDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, a, b := fairshare.NewQueue(1, 10), appClient(0, 0), appClient(1, 1)
		q.Enter(t.Context(), a, 1)
		go q.Enter(t.Context(), b, 1)
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		q.Yield(ctx, a)
		q.Leave(a, 1)
		q.Leave(b, 1)
		if !q.Enter(ctx, a, 1) || q.Enter(ctx, b, 1) {
			t.Error("the queue does not have exactly one slot")
		}
	})
}

func TestReservation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fairshare.NewPool(100)
		a, b := p.Reserve(appClient(0, 0), 10), p.Reserve(appClient(0, 0), 10)
		if !a.Grow(10) || p.Used() != 0 || !a.Grow(60) || a.Grow(61) || p.Used() != 50 {
			t.Fatalf("%d units are used, want 50", p.Used())
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if b.Wait(ctx, 30) {
			t.Fatal("Wait exceeded the client's share")
		}
		shrunk := make(chan struct{})
		time.AfterFunc(time.Minute, func() { a.Shrink(40); close(shrunk) })
		ok := b.Wait(t.Context(), 30)
		if <-shrunk; !ok || p.Used() != 50 {
			t.Fatalf("%d units are used, want 50", p.Used())
		}
		a.Release()
		b.Release()
		if p.Used() != 0 {
			t.Errorf("%d units leaked", p.Used())
		}
	})
}

func TestStrictLimitsLeaveSlotsForOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := fairshare.NewQueue(8, 10)
		q.SetStrictLimits(4, 6)
		enters := func(h fairshare.Client, slots int) bool {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return q.Enter(ctx, h, slots)
		}
		a, b := address("192.0.2.1"), address("192.0.2.2")
		for i, step := range []struct {
			client fairshare.Client
			slots  int
			want   bool
		}{{a.In(5), 3, true}, {a.In(5), 2, false}, {a.In(5), 1, true}, {a.In(6), 2, true}, {a.In(7), 1, false}, {b.In(5), 2, true}} {
			if got := enters(step.client, step.slots); got != step.want {
				t.Errorf("step %d: entered is %t", i, got)
			}
		}
		if q.Leave(a.In(5), 3); !enters(a.In(7), 2) {
			t.Error("returned slots still count for the address")
		}
	})
}

func TestMinShareLeavesCapacityForOtherClients(t *testing.T) {
	const minShare = 800
	fill := func(p *fairshare.Pool, client func(int) fairshare.Client) int64 {
		for i := range 2 * minShare {
			p.Take(client(i%500), 1)
		}
		return p.Used()
	}
	for _, attack := range attacks {
		smallest := fairshare.MinPoolSize(minShare)
		p := fairshare.NewPoolWithMinShare(smallest, minShare)
		if got := fill(p, attack.client); got < minShare || got > smallest*4/5 {
			t.Errorf("%s: took %d of %d units", attack.name, got, smallest)
		}
		if !p.Take(appClient(900, 900), smallest/10) {
			t.Errorf("%s: an unrelated client was rejected", attack.name)
		}
		p.Release(appClient(900, 900), smallest/10)
		for _, victim := range attack.victims {
			if !p.Take(victim, smallest/100) {
				t.Errorf("%s: client %v was rejected", attack.name, victim)
			}
		}
		for _, size := range []int64{smallest - 1, 2 * minShare} {
			got := fill(fairshare.NewPoolWithMinShare(size, minShare), attack.client)
			if want := fill(fairshare.NewPool(size), attack.client); got != want {
				t.Errorf("%s: took %d of %d units, want %d as in a plain pool", attack.name, got, size, want)
			}
		}
	}
}
