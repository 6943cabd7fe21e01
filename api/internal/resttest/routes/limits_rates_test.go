package resttest_test

import (
	"fmt"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/storage/waittest"
)

// rateClient is a client for an application with rate limits.
type rateClient struct{ *apitest.Rest }

// set changes the rate limits of the application or the organization.
func (l rateClient) set(scope, token, rates string) (status int, text string) {
	l.Helper()
	org := strings.TrimSuffix(l.App, "/sandbox")
	a, err := l.Do("PUT", "/management/orgs"+org+scope+"/ratelimits", token, rates)
	if err != nil {
		l.Fatal(err)
	}
	return a.Status, a.Body
}

func (l rateClient) mustSet(scope, token, rates, want string) {
	l.Helper()
	if status, text := l.set(scope, token, rates); status != 200 || !strings.Contains(text, `"data":`+want) {
		l.Fatalf("set %s: %d %s", rates, status, text)
	}
}

// get sends a GET request to the application.
func (l rateClient) get(token string, headers ...string) (int, http.Header, string) {
	l.Helper()
	if token != "" {
		headers = append(headers, "Authorization", "Bearer "+token)
	}
	return l.Exchange("GET", l.App+"/items", "", headers...)
}

// waitUntilLimited waits until the given rate limit policy rejects the caller's requests.
func (l rateClient) waitUntilLimited(policy, token string) {
	l.Helper()
	waittest.Until(l, policy+" refuses", func() bool {
		status, header, text := l.get(token)
		if status == 200 {
			return false
		}
		if status != 429 || !strings.Contains(text, `"error":"too_many_requests"`) || header.Get("Retry-After") == "" ||
			!strings.HasPrefix(header.Get("RateLimit"), fmt.Sprintf("%q;r=0;t=", policy)) {
			l.Fatalf("%s: %d %v %s", policy, status, header, text)
		}
		return true
	})
}

// wantUnlimited checks that the caller is not rate limited.
func (l rateClient) wantUnlimited(who, token string) {
	l.Helper()
	for range 5 {
		if status, header, text := l.get(token); status != 200 || header.Get("RateLimit") != "" || header.Get("RateLimit-Policy") != "" {
			l.Errorf("%s: %d %v %s", who, status, header, text)
		}
	}
}

// TestRateLimits tests each rate limit of an application and of its organization.
func TestRateLimits(t *testing.T) {
	apitest.RunOnNodeAndCluster(t, func(t *testing.T, r *apitest.Rest) {
		l := rateClient{r}
		r.OK("POST", "/items", `{"name":"milk"}`)
		r.OK("POST", "/users", `{"username":"ann","password":"ann-secret"}`)
		ann := r.Login(r.App, "ann", "ann-secret")
		super := superToken(r)
		const app = "/apps/sandbox"
		l.wantUnlimited("no limit is set", "")

		l.mustSet(app, r.Admin, `{"address":1}`, `{"address":1,"user":0,"all":0}`)
		l.waitUntilLimited("address", "")
		l.waitUntilLimited("address", ann)
		l.waitUntilLimited("address", "") // Requests with an invalid token also count toward the limit.
		waittest.Until(t, "requests with invalid tokens are rate limited", func() bool {
			status, _, _ := l.get("YWMwrong")
			return status == 429
		})
		l.wantUnlimited("an administrator", r.Admin)

		l.mustSet(app, r.Admin, `{"address":null,"user":1}`, `{"address":0,"user":1,"all":0}`)
		l.waitUntilLimited("user", ann)
		l.wantUnlimited("a guest", "")

		l.mustSet(app, r.Admin, `{"user":0,"all":1}`, `{"address":0,"user":0,"all":1}`)
		l.waitUntilLimited("all", "")
		l.mustSet(app, r.Admin, `{"user":1000,"all":500}`, `{"address":0,"user":1000,"all":500}`)
		if _, header, _ := l.get(ann); header.Get("RateLimit-Policy") != `"user";q=1000;w=1, "all";q=500;w=1` {
			t.Errorf("%v", header)
		}
		l.mustSet(app, r.Admin, `{"user":0,"all":0}`, `{"address":0,"user":0,"all":0}`)
		l.wantUnlimited("the limits were removed", ann)

		if status, text := l.set("", r.Admin, `{"all":1000}`); status != 401 {
			t.Errorf("a member changed the organization's limits: %d %s", status, text)
		}
		l.mustSet("", super, `{"address":1}`, `{"address":1,"user":0,"all":0}`)
		l.waitUntilLimited("organization-address", "")
		l.waitUntilLimited("organization-address", r.Admin)
		l.wantUnlimited("the superuser", super)
		for _, bad := range []string{`{"addresses":1}`, `{"all":-1}`, `{"all":1.5}`, `{"all":"x"}`, `{"all":1000001}`, `[]`, `{"all":{}}`} {
			if status, text := l.set(app, r.Admin, bad); status != 400 {
				t.Errorf("%s: %d %s", bad, status, text)
			}
		}
	})
}

func superToken(r *apitest.Rest) string {
	r.Helper()
	a, err := r.Do("POST", "/management/token", "", fmt.Sprintf(`{"grant_type":"password","username":%q,"password":%q}`, apitest.SuperuserName, apitest.SuperuserPassword))
	token, _ := a.Fields["access_token"].(string)
	if err != nil || token == "" {
		r.Fatal(err, a.Body)
	}
	return token
}

// TestRateLimitsAreSharedAcrossNodes verifies that requests counted by one node reduce the
// remaining quota on another node.
func TestRateLimitsAreSharedAcrossNodes(t *testing.T) {
	t.Parallel()
	t.Run("three nodes", checkRateLimitsAreShared)
}

func checkRateLimitsAreShared(t *testing.T) {
	r := apitest.NewClusterRest(t)
	l := rateClient{r}
	l.mustSet("/apps/sandbox", r.Admin, `{"address":1000}`, `{"address":1000,"user":0,"all":0}`)
	at := func(node int) string {
		a, err := r.Cluster.Servers[node].Do("GET", r.App+"/items", "", "")
		if err != nil || a.Status >= 500 {
			t.Fatal(err, a.Body)
		}
		return a.Header.Get("RateLimit")
	}
	waittest.Until(t, "the second node receives the first node's counts", func() bool {
		for range 30 {
			at(0)
		}
		// If the second node had counted only this request, it would report 999 requests remaining.
		return at(1) != `"address";r=999;t=1`
	})
}

// startBehindProxy starts a server that treats the test's own address as a trusted proxy.
func startBehindProxy(t *testing.T) *apitest.Server {
	t.Helper()
	s, err := apitest.OpenWith(t.TempDir(), apitest.Options{Config: func(c *server.Config) {
		c.API.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	}})
	apitest.Cleanup(t, func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// TestRateLimitsBehindProxies verifies that limits apply to the client address reported by a
// trusted proxy, and to the /64 prefix of an IPv6 address.
func TestRateLimitsBehindProxies(t *testing.T) {
	t.Parallel()
	s := startBehindProxy(t)
	l := rateClient{&apitest.Rest{T: t, Server: s}}
	l.mustSet("/apps/sandbox", s.Admin, `{"address":1}`, `{"address":1,"user":0,"all":0}`)
	from := func(address string) int {
		status, _, _ := l.get("", "X-Forwarded-For", address)
		return status
	}
	waittest.Until(t, "two addresses of one /64 count as one", func() bool {
		from("2001:db8::1")
		return from("2001:db8::2") == 429
	})
	for i := range 20 {
		if status := from(fmt.Sprintf("2001:db8:0:%d::1", i+1)); status != 200 {
			t.Errorf("request from another network: got status %d, want 200", status)
		}
	}
}

func TestRateLimitRecoversAfterRetryAfter(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		l := rateClient{startWith(t, apitest.Options{Simulated: true})}
		l.mustSet("/apps/sandbox", l.Admin, `{"address":3}`, `{"address":3,"user":0,"all":0}`)
		for i, want := range []int{200, 200, 200, 429, 200} {
			status, header, _ := l.get("")
			if status != want {
				t.Fatalf("request %d: got status %d, want %d", i, status, want)
			}
			if seconds, err := strconv.Atoi(header.Get("Retry-After")); err == nil {
				waittest.Pass(time.Duration(seconds) * time.Second)
			}
		}
	})
}
