package extensions_test

import (
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
)

// signInFixture is a server behind a proxy, with helpers for signing in from arbitrary client
// addresses.
type signInFixture struct {
	*apitest.Server

	tb testing.TB
}

func newSignInFixture(tb testing.TB, change func(*accounts.Config)) *signInFixture {
	tb.Helper()
	s, err := apitest.OpenWith(tb.TempDir(), apitest.Options{Config: func(c *server.Config) {
		if change != nil {
			change(&c.Accounts)
		}
		c.API.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	}})
	if err != nil {
		tb.Fatal(err)
	}
	apitest.Cleanup(tb, func() {
		if err := s.Close(); err != nil {
			tb.Errorf("close server: %v", err)
		}
	})
	x := &signInFixture{s, tb}
	if a := x.do("POST", "/users", `{"username":"lee","email":"lee@example.test","password":"pw4lee"}`, "192.0.2.1"); a.Status != 200 {
		tb.Fatal(a.Body)
	}
	return x
}

func (x *signInFixture) do(method, path, body, from string) apitest.Response {
	x.tb.Helper()
	req, err := http.NewRequest(method, x.URL+x.App+path, strings.NewReader(body))
	if err != nil {
		x.tb.Fatal(err)
	}
	req.Header.Set("X-Forwarded-For", from)
	a, err := x.Send(req)
	if err != nil {
		x.tb.Fatal(err)
	}
	return a
}

func (x *signInFixture) as(name, password, from string) apitest.Response {
	x.tb.Helper()
	return x.do("POST", "/token", fmt.Sprintf(`{"grant_type":"password","username":%q,"password":%q}`, name, password), from)
}

// TestBruteForce guesses passwords from many addresses and from a single address.
func TestBruteForce(t *testing.T) {
	t.Parallel()
	x := newSignInFixture(t, nil)
	if a := x.as("lee", "pw4lee", "192.0.2.7"); a.Status != 200 {
		t.Fatal(a.Body)
	}
	compared := func(n int, name, from func(i int) string) (tried int) {
		for i := range n {
			switch a := x.as(name(i), fmt.Sprint("wrong", i), from(i)); {
			case a.Status == 400 && a.Code() == "invalid_grant":
				tried++
			case a.Status != 429 || a.Code() != "too_many_requests" || a.Header.Get("Retry-After") == "":
				t.Fatalf("%d: %d %s", i, a.Status, a.Body)
			}
		}
		return tried
	}
	lee := func(int) string { return "lee" }
	many := func(i int) string { return fmt.Sprintf("198.51.%d.%d", i/200, i%200) }
	if n := compared(testscale.Pick(100, 1000), lee, many); n > 60 {
		t.Errorf("%d wrong passwords from many addresses were compared", n)
	}
	if a := x.as("lee", "pw4lee", "192.0.2.7"); a.Status != 200 {
		t.Errorf("sign-in by the owner from their own address: %d %s", a.Status, a.Body)
	}
	if a := x.as("lee@example.test", "pw4lee", "203.0.113.1"); a.Status != 429 {
		t.Errorf("sign-in with the correct password under another name while throttled: %d", a.Status)
	}
	if n := compared(testscale.Pick(250, 1000), func(i int) string { return fmt.Sprint("nobody", i) }, func(int) string { return "203.0.113.9" }); n > 200 {
		t.Errorf("%d accounts were tried from one address", n)
	}
	if a := x.as("lee", "pw4lee", "192.0.2.7"); a.Status != 200 {
		t.Errorf("sign-in by the owner after the attack: got %d %s, want 200", a.Status, a.Body)
	}
}

// TestUnknownUsersCostTheSame verifies that an unknown user and a wrong password produce the same
// response in about the same time.
func TestUnknownUsersCostTheSame(t *testing.T) {
	x := newSignInFixture(t, func(c *accounts.Config) { c.BcryptCost, c.ThrottleAfter, c.AddressAfter = 8, 1000, 1000 })
	// Compare the fastest time of each kind of request, because other load on the machine can only
	// make a request slower.
	known, unknown := time.Hour, time.Hour
	for i := 0; i < 10 || known > 2*unknown || unknown > 2*known; i++ {
		if i == 400 {
			t.Fatalf("a wrong password takes %v, an unknown user %v", known, unknown)
		}
		start := time.Now()
		wrong := x.as("lee", fmt.Sprint("wrong", i), "192.0.2.50")
		between := time.Now()
		unknownUser := x.as("nobody", fmt.Sprint("wrong", i), "192.0.2.50")
		known, unknown = min(known, between.Sub(start)), min(unknown, time.Since(between))
		if wrong.Status != unknownUser.Status || wrong.Body != unknownUser.Body {
			t.Fatalf("%d %s\n%d %s", wrong.Status, wrong.Body, unknownUser.Status, unknownUser.Body)
		}
	}
	t.Logf("a wrong password takes %v, an unknown user %v", known, unknown)
}

// BenchmarkReadsDuringLoginStorm compares read latency during 500 concurrent sign-ins with read
// latency on an idle server.
func BenchmarkReadsDuringLoginStorm(b *testing.B) {
	x := newSignInFixture(b, func(c *accounts.Config) { c.BcryptCost = 10 })
	for i := range 100 {
		body := fmt.Sprintf(`{"username":"user%d","password":"pw4user"}`, i)
		if a := x.do("POST", "/users", body, "192.0.2.1"); a.Status != 200 {
			b.Fatal(a.Body)
		}
	}
	reads := func(n int) (p99 time.Duration) {
		var took []time.Duration
		for range n {
			start := time.Now()
			if a := x.do("GET", "/users/lee", "", "192.0.2.1"); a.Status != 200 {
				b.Fatal(a.Body)
			}
			took = append(took, time.Since(start))
		}
		slices.Sort(took)
		return took[len(took)*99/100]
	}
	reads(200)
	for b.Loop() {
		calm := reads(2000)
		var wg sync.WaitGroup
		stop := make(chan struct{})
		for i := range 500 {
			wg.Go(func() {
				for {
					select {
					case <-stop:
						return
					default:
					}
					if a := x.as(fmt.Sprint("user", i%100), "pw4user", fmt.Sprintf("198.51.100.%d", i%250)); a.Status >= 500 && a.Status != 503 {
						b.Error(a.Body)
					}
					time.Sleep(100 * time.Millisecond) // Back off before retrying, as a well-behaved client does.
				}
			})
		}
		storm := reads(2000)
		close(stop)
		wg.Wait()
		b.ReportMetric(float64(calm.Microseconds()), "calm-p99-µs")
		b.ReportMetric(float64(storm.Microseconds()), "storm-p99-µs")
		b.ReportMetric(float64(storm)/float64(calm), "ratio")
	}
}

// TestNameEnumerationIsThrottled registers names from one address in an attempt to discover which
// names are taken.
func TestNameEnumerationIsThrottled(t *testing.T) {
	t.Parallel()
	x := newSignInFixture(t, nil)
	const taken = `{"username":"lee","password":"pw4lee"}`
	for i := range 60 {
		if a := x.do("POST", "/users", taken, "192.0.2.1"); a.Status != 400 || a.Code() != "duplicate_unique_property_exists" {
			t.Fatalf("%d: %d %s", i, a.Status, a.Body)
		}
	}
	// Once throttled, the client gets the same response for taken and available names.
	for _, body := range []string{taken, `{"username":"kim","password":"pw4kim"}`} {
		if a := x.do("POST", "/users", body, "192.0.2.1"); a.Status != 429 || a.Header.Get("Retry-After") == "" {
			t.Errorf("%d %s", a.Status, a.Body)
		}
	}
	if a := x.do("POST", "/users", `{"username":"kim","password":"pw4kim"}`, "192.0.2.2"); a.Status != 200 {
		t.Errorf("request from another address: %d %s", a.Status, a.Body)
	}
	if a := x.as("lee", "pw4lee", "192.0.2.1"); a.Status != 200 {
		t.Errorf("signing in: %d %s", a.Status, a.Body)
	}
}
