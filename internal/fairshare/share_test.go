package fairshare_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/trellisdb/trellis/internal/fairshare"
)

func address(text string) fairshare.Client { return fairshare.Address(netip.MustParseAddr(text)) }

func TestClientIdentity(t *testing.T) {
	for _, tc := range []struct {
		a, b string
		same bool
	}{
		{"192.0.2.1", "192.0.2.1", true},
		{"192.0.2.1", "192.0.2.2", false},
		{"192.0.2.1", "::ffff:192.0.2.1", true},
		{"2001:db8::1", "2001:db8::ffff:1", true},
		{"2001:db8::1", "2001:db8:0:1::1", false},
	} {
		if (address(tc.a) == address(tc.b)) != tc.same {
			t.Errorf("%s and %s are the same: %t, want %t", tc.a, tc.b, !tc.same, tc.same)
		}
	}
}

// TestPoolLeavesCapacityForNewClients verifies that a new client gets some units even after others
// have taken as many as they can, and that no client gets more than half.
func TestPoolLeavesCapacityForNewClients(t *testing.T) {
	const size = 1000
	p := fairshare.NewPool(size)
	had := map[int]int{}
	for client := range 6 {
		h := address(fmt.Sprintf("192.0.2.%d", client))
		for p.Take(h, 10) {
			had[client] += 10
		}
		if had[client] == 0 {
			t.Fatalf("client %d got no units: %v", client, had)
		}
	}
	if had[0] > size/2+10 || had[1] > size/4+10 {
		t.Errorf("first clients took too much of the pool: %v", had)
	}
	if !p.Take(fairshare.Client{}, size-p.Used()) || p.Take(fairshare.Client{}, 1) {
		t.Error("the zero Client did not get exactly the remaining units")
	}
}

// TestPoolAccounting verifies that released units can be taken again and that usage never exceeds
// the pool size.
func TestPoolAccounting(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		size := rapid.Int64Range(1, 100).Draw(t, "size")
		p := fairshare.NewPool(size)
		held, used := map[fairshare.Client][]int64{}, int64(0)
		for range rapid.IntRange(1, 100).Draw(t, "steps") {
			h := address(fmt.Sprintf("192.0.2.%d", rapid.IntRange(1, 4).Draw(t, "holder")))
			if list := held[h]; len(list) > 0 && rapid.Bool().Draw(t, "give") {
				p.Release(h, list[0])
				held[h], used = list[1:], used-list[0]
				continue
			}
			n, has := rapid.Int64Range(1, 40).Draw(t, "n"), int64(0)
			for _, one := range held[h] {
				has += one
			}
			took := p.Take(h, n)
			if want := size-used-n >= max(has, (has+n)/4); took != want {
				t.Fatalf("with %d of %d units used, a client holding %d requested %d: Take = %t", used, size, has, n, took)
			}
			if took {
				held[h], used = append(held[h], n), used+n
			}
		}
		if p.Used() != used {
			t.Fatalf("%d used, want %d", p.Used(), used)
		}
	})
}

// TestQueueServesClientsRoundRobin verifies that a client with one job waits for at most one job of
// each other client.
func TestQueueServesClientsRoundRobin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := fairshare.NewQueue(1, 100)
		var order strings.Builder
		enter := func(ctx context.Context, name string, h fairshare.Client) {
			go func() {
				if q.Enter(ctx, h, 1) {
					order.WriteString(name)
				} else {
					order.WriteString("-")
				}
			}()
			synctest.Wait()
		}
		many, one, canceled := address("192.0.2.1"), address("192.0.2.2"), address("192.0.2.3")
		for range 5 {
			enter(t.Context(), "m", many)
		}
		leaves, leave := context.WithCancel(t.Context())
		enter(leaves, "g", canceled)
		enter(t.Context(), "o", one)
		leave()
		synctest.Wait()
		for _, h := range []fairshare.Client{many, many, one, many, many} {
			q.Leave(h, 1)
			synctest.Wait()
		}
		if got := order.String(); got != "m-mommm" {
			t.Errorf("admission order = %s, want m-mommm", got)
		}
		q.Leave(many, 1)
		if !q.Enter(t.Context(), one, 1) {
			t.Error("Enter failed on an empty queue")
		}
	})
}

// TestQueueIsBounded verifies that the client with the most waiters is rejected while other clients
// can still wait.
func TestQueueIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := fairshare.NewQueue(1, 10)
		rejected := map[string]int{}
		ctx, cancel := context.WithCancel(t.Context())
		for _, who := range strings.Split(strings.Repeat("192.0.2.1 ", 20)+"192.0.2.2", " ") {
			go func() {
				if !q.Enter(ctx, address(who), 1) && ctx.Err() == nil {
					rejected[who]++
				}
			}()
			synctest.Wait()
		}
		if rejected["192.0.2.1"] != 14 || rejected["192.0.2.2"] != 0 {
			t.Errorf("rejections by client: %v", rejected)
		}
		cancel()
		synctest.Wait()
		q.Leave(address("192.0.2.1"), 1)
		if !q.Enter(t.Context(), address("192.0.2.1"), 1) {
			t.Error("canceled waiters are still queued")
		}
	})
}

// TestLargeJobOccupiesSeveralSlots verifies that no other job is admitted while a job holds more
// slots than the queue has.
func TestLargeJobOccupiesSeveralSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := fairshare.NewQueue(3, 100)
		var entered atomic.Int32
		for i, slots := range []int{2, 100, 1, 1, 2, 1} {
			go func() {
				if q.Enter(t.Context(), address(fmt.Sprint("192.0.2.", i)), slots) {
					entered.Add(1)
				}
			}()
			synctest.Wait()
		}
		for i, step := range []struct {
			leave int
			want  int32
		}{{2, 2}, {100, 5}, {1, 5}, {1, 6}} {
			q.Leave(address(fmt.Sprint("192.0.2.", i)), step.leave)
			if synctest.Wait(); entered.Load() != step.want {
				t.Errorf("after releasing %d slots, %d jobs were admitted, want %d", step.leave, entered.Load(), step.want)
			}
		}
	})
}

// TestQueueClientLimit verifies that a client that never releases its slots cannot block other
// clients.
func TestQueueClientLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := fairshare.NewQueue(2, 100)
		q.SetClientLimit(1)
		many, one := address("192.0.2.1"), address("192.0.2.2")
		var entered atomic.Int32
		for range 3 {
			go func() {
				if q.Enter(t.Context(), many, 1) {
					entered.Add(1)
				}
			}()
		}
		synctest.Wait()
		if !q.Enter(t.Context(), one, 1) || entered.Load() != 1 {
			t.Errorf("%d jobs of one client entered, want 1", entered.Load())
		}
		q.Leave(one, 1)
		if synctest.Wait(); entered.Load() != 1 {
			t.Error("a client exceeded its limit after another client released a slot")
		}
		for i := range 2 {
			q.Leave(many, 1)
			if synctest.Wait(); entered.Load() != int32(i)+2 {
				t.Errorf("%d jobs of one client entered after it released %d slots", entered.Load(), i+1)
			}
		}
	})
}

// TestLongWorkYields verifies that a job that yields resumes after the waiting clients have been
// served.
func TestLongWorkYields(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := fairshare.NewQueue(1, 100)
		long, short := address("192.0.2.1"), address("192.0.2.2")
		var order strings.Builder
		if !q.Enter(t.Context(), long, 1) {
			t.Fatal("Enter failed on an empty queue")
		}
		q.Yield(t.Context(), long) // There are no waiters, so Yield returns immediately.
		for range 3 {
			go func() {
				if q.Enter(t.Context(), short, 1) {
					order.WriteString("s")
					q.Leave(short, 1)
				}
			}()
		}
		synctest.Wait()
		for range 3 {
			q.Yield(t.Context(), long)
			order.WriteString("l")
		}
		q.Leave(long, 1)
		synctest.Wait()
		if got := order.String(); got != "slslsl" {
			t.Errorf("execution order = %s, want slslsl", got)
		}
	})
}

func TestLongWorkGivesWayToUrgentWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var urgent, resumed atomic.Bool
		q := fairshare.NewQueue(1, 10)
		q.GiveWayTo(urgent.Load)
		long, short := fairshare.Address(netip.MustParseAddr("192.0.2.1")), fairshare.Address(netip.MustParseAddr("192.0.2.2"))
		q.Enter(t.Context(), long, 1)
		urgent.Store(true)
		go func() {
			q.Yield(t.Context(), long)
			resumed.Store(true)
		}()
		time.Sleep(time.Second)
		q.Enter(t.Context(), short, 1) // This deadlocks if the long-running job has kept its slot.
		q.Leave(short, 1)
		if synctest.Wait(); resumed.Load() {
			t.Error("the long work resumed during urgent work")
		}
		urgent.Store(false)
		if time.Sleep(time.Second); !resumed.Load() {
			t.Error("the long work did not resume")
		}
	})
}

// TestOneSubscriberLeavesPartOfPoolFree combines all identities that one subscriber can assume.
func TestOneSubscriberLeavesPartOfPoolFree(t *testing.T) {
	const size = 66_000
	for seed := range uint64(200) {
		random, p := rand.New(rand.NewPCG(seed, 0)), fairshare.NewPoolWithMinShare(size, 48_000)
		for range 300 {
			h := address("192.0.2.1")
			if seed%2 == 0 {
				h = address(fmt.Sprintf("2001:db8:0:%x::1", random.IntN(1<<16)))
			}
			if random.IntN(2) == 0 {
				h = h.In(uint32(1 + random.IntN(3))).As(fairshare.UUID{byte(random.IntN(3))})
			}
			p.Take(h, 1+random.Int64N(size>>random.IntN(12)))
		}
		if free := size - p.Used(); free < size/5-1 {
			t.Fatalf("seed %d: %d of %d units are free", seed, free, size)
		}
	}
}
