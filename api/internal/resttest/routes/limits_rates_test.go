package routes_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// setRateLimits changes the rate limits of the application or the organization.
func setRateLimits(l resttest.RateClient, scope, token, rates string) (status int, text string) {
	l.Helper()
	org := strings.TrimSuffix(l.App, "/sandbox")
	a, err := l.Do("PUT", "/management/orgs"+org+scope+"/ratelimits", token, rates)
	if err != nil {
		l.Fatal(err)
	}
	return a.Status, a.Body
}

func mustSetRateLimits(l resttest.RateClient, scope, token, rates, want string) {
	l.Helper()
	if status, text := setRateLimits(l, scope, token, rates); status != 200 || !strings.Contains(text, `"data":`+want) {
		l.Fatalf("set %s: %d %s", rates, status, text)
	}
}

// wantUnlimited checks that the caller is not rate limited.
func wantUnlimited(l resttest.RateClient, who, token string) {
	l.Helper()
	for range 5 {
		if status, header, text := l.Get(token); status != 200 || header.Get("RateLimit") != "" || header.Get("RateLimit-Policy") != "" {
			l.Errorf("%s: %d %v %s", who, status, header, text)
		}
	}
}

// TestRateLimits tests each rate limit of an application and of its organization.
func TestRateLimits(t *testing.T) {
	apitest.RunOnNodeAndCluster(t, func(t *testing.T, r *apitest.Rest) {
		l := resttest.RateClient{Rest: r}
		r.OK("POST", "/items", `{"name":"milk"}`)
		r.OK("POST", "/users", `{"username":"ann","password":"ann-secret"}`)
		ann := r.Login(r.App, "ann", "ann-secret")
		super := resttest.SuperToken(r)
		const app = "/apps/sandbox"
		wantUnlimited(l, "no limit is set", "")

		mustSetRateLimits(l, app, r.Admin, `{"address":1}`, `{"address":1,"user":0,"all":0}`)
		l.WaitUntilLimited("address", "")
		l.WaitUntilLimited("address", ann)
		l.WaitUntilLimited("address", "") // Requests with an invalid token also count toward the limit.
		waittest.Until(t, "requests with invalid tokens are rate limited", func() bool {
			status, _, _ := l.Get("YWMwrong")
			return status == 429
		})
		wantUnlimited(l, "an administrator", r.Admin)

		mustSetRateLimits(l, app, r.Admin, `{"address":null,"user":1}`, `{"address":0,"user":1,"all":0}`)
		l.WaitUntilLimited("user", ann)
		wantUnlimited(l, "a guest", "")

		mustSetRateLimits(l, app, r.Admin, `{"user":0,"all":1}`, `{"address":0,"user":0,"all":1}`)
		l.WaitUntilLimited("all", "")
		mustSetRateLimits(l, app, r.Admin, `{"user":1000,"all":500}`, `{"address":0,"user":1000,"all":500}`)
		if _, header, _ := l.Get(ann); header.Get("RateLimit-Policy") != `"user";q=1000;w=1, "all";q=500;w=1` {
			t.Errorf("%v", header)
		}
		mustSetRateLimits(l, app, r.Admin, `{"user":0,"all":0}`, `{"address":0,"user":0,"all":0}`)
		wantUnlimited(l, "the limits were removed", ann)

		if status, text := setRateLimits(l, "", r.Admin, `{"all":1000}`); status != 401 {
			t.Errorf("a member changed the organization's limits: %d %s", status, text)
		}
		mustSetRateLimits(l, "", super, `{"address":1}`, `{"address":1,"user":0,"all":0}`)
		l.WaitUntilLimited("organization-address", "")
		l.WaitUntilLimited("organization-address", r.Admin)
		wantUnlimited(l, "the superuser", super)
		for _, bad := range []string{`{"addresses":1}`, `{"all":-1}`, `{"all":1.5}`, `{"all":"x"}`, `{"all":1000001}`, `[]`, `{"all":{}}`} {
			if status, text := setRateLimits(l, app, r.Admin, bad); status != 400 {
				t.Errorf("%s: %d %s", bad, status, text)
			}
		}
	})
}

// TestRateLimitsAreSharedAcrossNodes verifies that requests counted by one node reduce the
// remaining quota on another node.
func TestRateLimitsAreSharedAcrossNodes(t *testing.T) {
	t.Parallel()
	t.Run("three nodes", checkRateLimitsAreShared)
}

func checkRateLimitsAreShared(t *testing.T) {
	r := apitest.NewClusterRest(t)
	l := resttest.RateClient{Rest: r}
	mustSetRateLimits(l, "/apps/sandbox", r.Admin, `{"address":1000}`, `{"address":1000,"user":0,"all":0}`)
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

// TestRateLimitsBehindProxies verifies that limits apply to the client address reported by a
// trusted proxy, and to the /64 prefix of an IPv6 address.
func TestRateLimitsBehindProxies(t *testing.T) {
	t.Parallel()
	s := resttest.StartBehindProxy(t)
	l := resttest.RateClient{Rest: &apitest.Rest{T: t, Server: s}}
	mustSetRateLimits(l, "/apps/sandbox", s.Admin, `{"address":1}`, `{"address":1,"user":0,"all":0}`)
	from := func(address string) int {
		status, _, _ := l.Get("", "X-Forwarded-For", address)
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
		l := resttest.RateClient{Rest: resttest.StartWith(t, apitest.Options{Simulated: true})}
		mustSetRateLimits(l, "/apps/sandbox", l.Admin, `{"address":3}`, `{"address":3,"user":0,"all":0}`)
		for i, want := range []int{200, 200, 200, 429, 200} {
			status, header, _ := l.Get("")
			if status != want {
				t.Fatalf("request %d: got status %d, want %d", i, status, want)
			}
			if seconds, err := strconv.Atoi(header.Get("Retry-After")); err == nil {
				waittest.Pass(time.Duration(seconds) * time.Second)
			}
		}
	})
}
