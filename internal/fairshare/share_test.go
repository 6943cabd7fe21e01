package fairshare_test

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"testing"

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

// TestOneSubscriberLeavesPartOfPoolFree combines all identities that one subscriber can assume.
func TestOneSubscriberLeavesPartOfPoolFree(t *testing.T) {
	const size = 66_000
	for seed := range uint64(200) {
		random, p := rand.New(rand.NewPCG(seed, 0)), fairshare.NewPool(size)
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
