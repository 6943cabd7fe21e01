package throttle

import (
	"cmp"
	"fmt"
	"net/netip"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
)

// testThrottle is a Throttle with a fake clock.
type testThrottle struct {
	*Throttle

	t   *testing.T
	now time.Time
}

func (x *testThrottle) try(a account, from string, o outcome) error {
	x.t.Helper()
	var addr netip.Addr
	if from != "" {
		addr = netip.MustParseAddr(from)
	}
	at, err := x.start(a, addr, x.now)
	if err == nil {
		x.finish(&at, o, x.now)
	}
	return err
}

// fail records a wrong password and returns the account's resulting backoff.
func (x *testThrottle) fail(a account, from string) time.Duration {
	x.t.Helper()
	if err := x.try(a, from, failed); err != nil {
		x.t.Fatalf("%v at %v", err, x.now)
	}
	for wait := time.Duration(0); ; wait += time.Second {
		if x.try(a, from, undecided) == nil {
			return wait
		}
		x.now = x.now.Add(time.Second)
	}
}

func TestThrottle(t *testing.T) {
	x := &testThrottle{New(3, 100, 8*time.Second, 2), t, time.Unix(1_700_000_000, 0)}
	a, b := accountOf(16, "Lee"), accountOf(17, "lee")
	for i, want := range []time.Duration{0, 0, 1, 2, 4, 8, 8} {
		if got := x.fail(a, ""); got != want*time.Second {
			t.Errorf("after %d wrong passwords: %v, want %v s", i+1, got, int(want))
		}
	}
	if err := x.try(b, "", undecided); err != nil {
		t.Errorf("same username in another application: %v", err)
	}
	first, err := x.start(a, netip.Addr{}, x.now)
	if err != nil {
		t.Error(err)
	}
	if err := x.try(a, "", undecided); !fault.Is(err, fault.TooManyRequests) {
		t.Errorf("second concurrent attempt: %v", err)
	}
	x.finish(&first, undecided, x.now)
	if err := x.try(accountOf(16, " LEE "), "", succeeded); err != nil {
		t.Error(err)
	}
	if got := x.fail(a, ""); got != 0 {
		t.Errorf("delay after a correct password = %v, want 0", got)
	}
	for i := range burstFactor * 3 {
		if _, err := x.start(b, netip.Addr{}, x.now); err != nil {
			t.Errorf("concurrent attempt %d: %v", i, err)
		}
	}
	if err := x.try(b, "", undecided); !fault.Is(err, fault.TooManyRequests) {
		t.Errorf("attempt beyond the concurrency limit: %v", err)
	}
	for i := range 100 {
		if err := x.try(accountOf(1, fmt.Sprint(i)), fmt.Sprintf("10.0.0.%d", i), failed); err != nil {
			t.Fatal(err)
		}
		if err := x.try(accountOf(2, fmt.Sprint(i)), fmt.Sprintf("10.0.1.%d", i), succeeded); err != nil {
			t.Fatal(err)
		}
	}
	if n, m := len(x.mu.failures), len(x.mu.trusted); n > 2 || m > 2 {
		t.Errorf("throttle tracks %d failure entries and %d trusted entries, want at most 2 of each", n, m)
	}
}

// TestThrottleOfAddresses verifies the limits for attempts on many accounts from one IP address,
// and on one account from many addresses.
func TestThrottleOfAddresses(t *testing.T) {
	x := &testThrottle{New(5, 20, time.Minute, 10_000), t, time.Unix(1_700_000_000, 0)}
	owner := accountOf(16, "lee")
	if err := x.try(owner, "192.0.2.7", succeeded); err != nil {
		t.Fatal(err)
	}
	through := func(n int, who func(i int) account, from func(i int) string) (passed int) {
		for i := range n {
			if x.try(who(i), from(i), failed) == nil {
				passed++
			}
		}
		return passed
	}
	spread := func(int) account { return owner }
	if n := through(1000, spread, func(i int) string { return fmt.Sprintf("198.51.%d.%d", i/250, i%250) }); n != 5 {
		t.Errorf("%d of 1000 wrong passwords from many addresses were compared, want 5", n)
	}
	if err := x.try(owner, "192.0.2.7", succeeded); err != nil {
		t.Errorf("owner at a trusted address during an attack: %v", err)
	}
	if err := x.try(owner, "203.0.113.9", succeeded); !fault.Is(err, fault.TooManyRequests) {
		t.Errorf("attempt from an untrusted address during an attack: %v", err)
	}
	x.now = x.now.Add(2 * time.Minute)
	if err := x.try(owner, "203.0.113.9", succeeded); err != nil {
		t.Errorf("owner at another address after the attack: %v", err)
	}
	// All addresses in an IPv6 /48 prefix share one counter.
	various := func(i int) account { return accountOf(16, fmt.Sprint("user", i)) }
	if n := through(1000, various, subnet); n != 20 {
		t.Errorf("%d of 1000 accounts were tried from one network, want 20", n)
	}
	if err := x.try(various(1), "2001:db8:1::1", failed); err != nil {
		t.Errorf("from another network: %v", err)
	}
	if err := x.try(owner, "2001:db8::77", succeeded); !fault.Is(err, fault.TooManyRequests) {
		t.Errorf("correct password from a throttled address: got %v, want TooManyRequests", err)
	}
	// An IPv4-mapped IPv6 address counts as the IPv4 address.
	y := &testThrottle{New(5, 1, time.Minute, 100), t, x.now}
	_ = y.try(owner, "192.0.2.9", failed)
	if err := y.try(various(2), "::ffff:192.0.2.9", failed); !fault.Is(err, fault.TooManyRequests) {
		t.Errorf("the same address, mapped: %v", err)
	}
}

func TestFewAddressesCannotLockOutANewAddress(t *testing.T) {
	x := &testThrottle{New(10, 100, 5*time.Minute, 10_000), t, time.Unix(1_700_000_000, 0)}
	owner, guesses := accountOf(16, "lee"), 0
	for second := range 6 * 3600 {
		for i := range 10 {
			if x.try(owner, fmt.Sprint("198.51.100.", i), failed) == nil {
				guesses++
			}
		}
		if second > 2*3600 && second%3600 == 1 {
			from := fmt.Sprint("203.0.113.", second/3600)
			if err := cmp.Or(x.try(owner, from, failed), x.try(owner, from, succeeded)); err != nil {
				t.Fatalf("owner after %d s: %v", second, err)
			}
		}
		x.now = x.now.Add(time.Second)
	}
	// The attackers get their first attempts, and otherwise one guess per maximum delay.
	if limit := 10*firstAttempts + 6*12; guesses > limit {
		t.Errorf("%d guesses were compared, want at most %d", guesses, limit)
	}
}

func TestCountersDoNotRetainNames(t *testing.T) {
	const names, nameBytes = 500, 64 << 10
	liveHeap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	throttle, before := New(3, 100, time.Second, names), liveHeap()
	for i := range names {
		if err := throttle.Count(t.Context(), 16, fmt.Sprint(i, strings.Repeat("x", nameBytes))); err != nil {
			t.Fatal(err)
		}
	}
	if retained := liveHeap() - before; retained > names*nameBytes/10 {
		t.Errorf("%d counters retain %d bytes", names, retained)
	}
	runtime.KeepAlive(throttle)
}

func TestOneAddressCannotDisplaceOthers(t *testing.T) {
	testDisplacement(t, func(int) string { return "192.0.2.8" })
}

func TestOneSiteCannotDisplaceOthers(t *testing.T) { testDisplacement(t, subnet) }

func testDisplacement(t *testing.T, attacker func(i int) string) {
	t.Helper()
	x := &testThrottle{New(5, 20, time.Minute, 100), t, time.Unix(1_700_000_000, 0)}
	signIn := func(a account, from string) {
		if err := x.try(a, from, succeeded); err != nil {
			t.Fatal(err)
		}
	}
	owner := accountOf(16, "lee")
	signIn(owner, "192.0.2.7")
	for i := range 2000 {
		signIn(accountOf(17, fmt.Sprint(i)), attacker(i))
	}
	for pair := range x.mu.trusted {
		if pair.account == owner {
			return
		}
	}
	t.Error("the owner's address was evicted")
}

// subnet returns an address in the i-th /64 of one IPv6 site.
func subnet(i int) string { return fmt.Sprintf("2001:db8:0:%x::1", i) }

func TestOneSiteCannotLockOutOtherAddresses(t *testing.T) {
	x := &testThrottle{New(10, 100, time.Minute, 10_000), t, time.Unix(1_700_000_000, 0)}
	owner := accountOf(16, "lee")
	if err := x.try(owner, subnet(0), succeeded); err != nil {
		t.Fatal(err)
	}
	for i := 1; i < 200; i++ {
		_ = x.try(owner, subnet(i), failed)
		_ = x.try(accountOf(16, fmt.Sprint(i)), subnet(i), failed)
	}
	for from, want := range map[string]bool{"2001:db8:1::1": true, subnet(0): true, subnet(500): false} {
		if err := x.try(owner, from, succeeded); (err == nil) != want {
			t.Errorf("owner at %s: error %v, want success: %v", from, err, want)
		}
	}
}

func TestTrustedAddressesOfASiteShareTheirGuesses(t *testing.T) {
	x := &testThrottle{New(10, 100, time.Minute, 10_000), t, time.Unix(1_700_000_000, 0)}
	guesses := 0
	for _, o := range []outcome{succeeded, failed} {
		for i := range 50 {
			if x.try(accountOf(16, "lee"), subnet(i), o) == nil && o == failed {
				guesses++
			}
		}
	}
	if guesses != 10 {
		t.Errorf("%d guesses were compared, want 10", guesses)
	}
}

func TestPendingAttemptDoesNotProlongExpiredFailures(t *testing.T) {
	th, who, now := New(2, 100, time.Minute, 100), accountOf(16, "alice"), time.Now()
	for range 2 {
		at, _ := th.start(who, netip.Addr{}, now)
		th.finish(&at, failed, now)
	}
	for i := range 2 {
		if _, err := th.start(who, netip.Addr{}, now.Add(resetAfter+time.Second)); err != nil {
			t.Errorf("attempt %d: %v", i+1, err)
		}
	}
}
