package fairshare_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
)

var shop = fairshare.ID(fairshare.UUID{1})

// takeAll calls Take until it fails and returns the number of successful calls.
func takeAll(m *fairshare.RateLimiter, limits ...fairshare.Limit) (n int) {
	for {
		if _, ok := m.Take(limits); !ok || n > 10_000 {
			return n
		}
		n++
	}
}

// TestMeterEnforcesRate checks both the burst size and the sustained rate.
func TestMeterEnforcesRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := fairshare.NewRateLimiter(100)
		limit := fairshare.Limit{Owner: shop, Client: address("192.0.2.1"), Rate: 10}
		if n := takeAll(m, limit); n != 10 || m.Rejected() != 1 {
			t.Errorf("burst allowed %d and rejected %d, want 10 and 1", n, m.Rejected())
		}
		if quota, ok := m.Take([]fairshare.Limit{{Owner: shop, Client: address("192.0.2.2"), Rate: 10}}); !ok || quota.Remaining != 9 {
			t.Errorf("Take for another client = %+v, %t; want 9 remaining", quota, ok)
		}
		if quota, ok := m.Take([]fairshare.Limit{limit}); ok || quota.Remaining != 0 || quota.RetryAfter != 100*time.Millisecond {
			t.Errorf("Take = %+v, %t", quota, ok)
		}
		for i := range 100 { // A client that stays within the limit is never rejected.
			time.Sleep(100 * time.Millisecond)
			if n := takeAll(m, limit); n != 1 {
				t.Fatalf("allowed %d requests in interval %d, want 1", n, i)
			}
		}
		time.Sleep(2 * time.Second)
		if n := takeAll(m, limit); n != 10 {
			t.Errorf("burst after an idle period allowed %d, want 10", n)
		}
	})
}

// TestRejectedRequestsAreNotCounted verifies that a request rejected by a per-client limit does not
// consume the shared limit.
func TestRejectedRequestsAreNotCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := fairshare.NewRateLimiter(100)
		all := fairshare.Limit{Owner: shop, Rate: 25}
		for i, want := range []int{10, 10, 5, 0} {
			own := fairshare.Limit{Owner: shop, Client: address(fmt.Sprint("192.0.2.", i)), Rate: 10}
			if n := takeAll(m, own, all); n != want {
				t.Errorf("client %d got %d, want %d", i, n, want)
			}
		}
		if quota, ok := m.Take([]fairshare.Limit{{Owner: shop, Client: address("192.0.2.9"), Rate: 10}, all}); quota.Index != 1 || quota.Remaining != 0 || ok {
			t.Errorf("Take = %+v, %t", quota, ok)
		}
	})
}

// TestMergedCountsApplyToLimit verifies that counts from another node are treated like local
// counts.
func TestMergedCountsApplyToLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := fairshare.NewRateLimiter(100), fairshare.NewRateLimiter(100)
		limit := fairshare.Limit{Owner: shop, Client: address("2001:db8::1"), Rate: 10}
		if a.Export() != nil || b.Export() != nil {
			t.Error("Export returned data although nothing was counted")
		}
		for range 7 {
			_, _ = a.Take([]fairshare.Limit{limit})
		}
		if !b.Merge(a.Export()) || a.Export() != nil || b.Export() != nil {
			t.Error("counts were not merged, or were exported twice")
		}
		if n := takeAll(b, limit); n != 3 {
			t.Errorf("allowed %d requests after 7 on another node, want 3", n)
		}
		if !a.Merge(b.Export()) || takeAll(a, limit) != 0 {
			t.Error("first node did not apply the second node's counts")
		}
		if a.Merge([]byte{1, 2, 3}) {
			t.Error("Merge accepted malformed data")
		}
	})
}

// TestClusterWideRateHoldsOnAverage verifies that a client that floods all nodes concurrently can
// exceed the limit only briefly, and is throttled afterward to compensate.
func TestClusterWideRateHoldsOnAverage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := []*fairshare.RateLimiter{fairshare.NewRateLimiter(100), fairshare.NewRateLimiter(100), fairshare.NewRateLimiter(100)}
		limit := fairshare.Limit{Owner: shop, Client: address("192.0.2.1"), Rate: 50}
		got := 0
		for range 300 { // Simulate 30 seconds in steps of 100 ms.
			for _, m := range nodes {
				got += takeAll(m, limit)
			}
			for _, from := range nodes {
				data := from.Export()
				for _, to := range nodes {
					if to != from && data != nil && !to.Merge(data) {
						t.Fatal("Merge rejected exported data")
					}
				}
			}
			time.Sleep(100 * time.Millisecond)
		}
		if got < 1350 || got > 1650 {
			t.Errorf("allowed %d requests in 30 seconds, want about 1500", got)
		}
	})
}

// TestMeterIsBounded verifies that a meter does not grow when it sees more clients than its
// capacity.
func TestMeterIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := fairshare.NewRateLimiter(100)
		m.Export()
		for i := range 1000 {
			_, _ = m.Take([]fairshare.Limit{{Owner: shop, Client: fairshare.ID(fairshare.UUID{byte(i), byte(i >> 8)}), Rate: 10}})
		}
		const each = 2*17 + 2
		if n := len(m.Export()); n > 100*each+1 || m.Len() > 100 {
			t.Errorf("exported %d bytes for %d clients", n, m.Len())
		}
	})
}

func FuzzHear(f *testing.F) {
	m := fairshare.NewRateLimiter(100)
	m.Export()
	_, _ = m.Take([]fairshare.Limit{{Owner: shop, Rate: 3}, {Owner: shop, Client: address("192.0.2.1"), Rate: 3}})
	f.Add(m.Export())
	f.Fuzz(func(_ *testing.T, data []byte) { fairshare.NewRateLimiter(100).Merge(data) })
}
