package fairshare_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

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
	{"many applications", func(i int) fairshare.Client { return appClient(0, i).For(fairshare.UUID{1}) }, 67, []fairshare.Client{appClient(0, 900)}},
	{"many tenants", func(i int) fairshare.Client { return appClient(0, i) }, 80, []fairshare.Client{appClient(900, 0), appClient(900, 900)}},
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
			if used := p.Used(); used > size*a.percent/100+1 || used < size*(a.percent-1)/100 {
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
	q := fairshare.NewQueue(1)
	q.Enter(t.Context(), appClient(999, 999)) // Only the other slot is ever released.
	q.Enter(t.Context(), fairshare.Client{})
	for _, h := range work {
		go func() {
			if q.Enter(t.Context(), h) {
				order = append(order, h)
				q.Leave(h)
			}
		}()
		synctest.Wait()
	}
	q.Leave(fairshare.Client{})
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

func TestWorkThatNeverYieldsLeavesSlotsFree(t *testing.T) {
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	for _, a := range attacks {
		q, held := fairshare.NewQueue(4), 0
		for i := range 100 {
			if q.Enter(canceled, a.client(i)) {
				held++
			}
		}
		if held < 4 || !q.Enter(canceled, appClient(900, 900)) {
			t.Errorf("%s: holds %d slots, or another tenant got none", a.name, held)
		}
	}
}
