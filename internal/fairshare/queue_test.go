package fairshare_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/trellisdb/trellis/internal/fairshare"
)

func TestYieldingJobsStartInSmallGroups(t *testing.T) {
	for _, urgency := range []float64{0, 0.2, 0.9} {
		synctest.Test(t, func(t *testing.T) {
			q, client := fairshare.NewQueue(2, 1000), fairshare.Client{}
			q.GiveWayTo(func() bool { return rand.Float64() < urgency })
			var started atomic.Int32
			var jobs sync.WaitGroup
			for range 100 {
				jobs.Go(func() {
					q.Enter(t.Context(), client, 1)
					defer q.Leave(client, 1)
					defer started.Add(-1)
					if n := started.Add(1); n > 2*(8+2) {
						t.Errorf("urgency %v: %d jobs have started", urgency, n)
					}
					for range 50 {
						time.Sleep(time.Millisecond)
						q.Yield(t.Context(), client)
					}
				})
			}
			jobs.Wait()
		})
	}
}

func TestLongJobsLeaveShortSlotsFree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := fairshare.NewQueue(2, 1000)
		q.AddShortSlots(1)
		var jobs sync.WaitGroup
		for range 5 {
			jobs.Go(func() {
				client := fairshare.ID(uuid.New())
				q.Enter(t.Context(), client, 1)
				defer q.Leave(client, 1)
				for range 10 {
					time.Sleep(time.Minute)
					q.Yield(t.Context(), client)
				}
			})
		}
		time.Sleep(10*time.Minute + time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if !q.Enter(ctx, fairshare.Client{}, 1) {
			t.Error("short job waited for the time slice of a long job")
		}
		q.Enter(t.Context(), fairshare.Client{}, 1)
		jobs.Wait() // Short jobs that hold most slots must not starve the long ones.
	})
}

func TestNetworksOfOneSiteShareTheirTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := fairshare.NewQueue(1, 1000)
		q.Enter(t.Context(), fairshare.Client{}, 1)
		var served atomic.Int32
		var jobs sync.WaitGroup
		for i := range 100 {
			jobs.Go(func() {
				client := address(fmt.Sprintf("2001:db8:0:%x::1", i))
				q.Enter(t.Context(), client, 1)
				served.Add(1)
				q.Leave(client, 1)
			})
		}
		synctest.Wait()
		jobs.Go(func() {
			client := address("192.0.2.1")
			q.Enter(t.Context(), client, 1)
			defer q.Leave(client, 1)
			if n := served.Load(); n > 1 {
				t.Errorf("waited for %d jobs of one site, want at most 1", n)
			}
		})
		synctest.Wait()
		q.Leave(fairshare.Client{}, 1)
		jobs.Wait()
	})
}

// TestLargeJobIsNotOvertaken keeps an organization at its limit with the small jobs of two sites.
func TestLargeJobIsNotOvertaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, org := fairshare.NewQueue(48, 1000), fairshare.UUID{1}
		q.SetStrictLimits(23, 23)
		q.SetOrganizationLimit(24)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		var jobs sync.WaitGroup
		for i := range 60 {
			client := fairshare.Address(netip.AddrFrom4([4]byte{192, 0, 2, byte(i % 2)})).For(org)
			jobs.Go(func() {
				for ctx.Err() == nil && q.Enter(ctx, client, 2) {
					<-time.After(time.Second + time.Duration(i)*time.Millisecond)
					q.Leave(client, 2)
				}
			})
		}
		synctest.Wait()
		if !q.Enter(ctx, fairshare.Address(netip.MustParseAddr("192.0.2.9")).For(org), 12) {
			t.Error("the large job got no slots")
		}
		cancel()
		jobs.Wait()
	})
}
