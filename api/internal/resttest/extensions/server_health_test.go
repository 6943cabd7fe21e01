package extensions_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/requestlog"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
)

// describeHealth returns the counts of a health response, and its sorted failures.
func describeHealth(a apitest.Result) string {
	var failures []string
	for i := 0; a.Get("data", "failures", i) != nil; i++ {
		failures = append(failures, fmt.Sprint(a.Str("data", "failures", i, "path"), ":", a.Get("data", "failures", i, "status")))
	}
	slices.Sort(failures)
	total := func(name string) any { return a.Get("data", "total", name) }
	return fmt.Sprint(total("requests"), total("clientErrors"), total("serverErrors"), failures)
}

func TestHealthCoversOneTenantOnAllNodes(t *testing.T) {
	t.Parallel()
	c := apitest.StartCluster(t, func(*server.Config) {})
	var nodes []*apitest.World
	for _, s := range c.Servers {
		nodes = append(nodes, &apitest.World{T: t, Server: s, Log: new(apitest.LogBuffer)})
	}
	w := nodes[0]
	red, blue := w.NewOrg("red"), w.NewOrg("blue")
	const path = "/management/orgs/red/apps/sandbox/health"
	for _, node := range nodes {
		node.OK(apitest.Call{Method: "POST", Path: "/red/sandbox/teas", Body: apitest.Object{}})
		node.Request(apitest.Call{Path: "/red/sandbox/teas/green"})
		node.Request(apitest.Call{Path: "/blue/sandbox/teas/black"})
		node.Request(apitest.Call{Path: "/red/shop/teas/white", Token: red.Owner})
	}
	// This request is rejected before it is routed to the application.
	w.Request(apitest.Call{Path: "/red/sandbox/teas", Token: "invalid"})
	for range requestlog.Capacity { // Another tenant's errors must not evict the failures.
		w.Request(apitest.Call{Path: "/blue/sandbox/teas", Token: "invalid"})
	}

	want := "7 4 0 [" + strings.Repeat("/red/sandbox/teas/green:404 ", 3) + "/red/sandbox/teas:401]"
	for _, node := range nodes {
		for period, intervals := range map[string]int{"hour": 60, "day": 48} {
			a := node.OK(apitest.Call{Path: path + "?period=" + period, Token: red.Owner})
			if got := describeHealth(a); got != want || len(a.Each("missing", "reason")) > 0 {
				t.Errorf("health is %s, want %s: %s", got, want, a.Text)
			}
			var sum float64
			list, _ := a.Get("data", "intervals").([]any)
			for i := range list {
				requests, _ := a.Get("data", "intervals", i, "requests").(float64)
				sum += requests
			}
			p50, _ := a.Get("data", "total", "p50").(float64)
			p95, _ := a.Get("data", "total", "p95").(float64)
			if len(list) != intervals || sum != 7 || p50 <= 0 || p95 < p50 {
				t.Errorf("invalid intervals or latency: %s", a.Text)
			}
		}
	}
	if a := w.Request(apitest.Call{Path: path, Token: blue.Owner}); a.Status == 200 {
		t.Errorf("another organization can read %s", a.Text)
	}
	w.Rejected("400 illegal_argument", apitest.Call{Path: path + "?period=year", Token: red.Owner})

	if err := c.Servers[1].Close(); err != nil {
		t.Fatal(err)
	}
	c.Servers[1] = nil
	a := w.OK(apitest.Call{Path: path, Token: red.Owner})
	if len(a.Each("missing", "reason")) != 1 || strings.Contains(a.Text, `"node"`) || strings.Contains(a.Text, "blue") {
		t.Errorf("without n2, the response is %s", a.Text)
	}
	a = w.OK(apitest.Call{Path: path, Token: w.Login(apitest.SuperuserName, apitest.SuperuserPassword)})
	if !slices.Equal(a.Each("missing", "node"), []string{"n2"}) {
		t.Errorf("without n2, the superuser gets %s", a.Text)
	}
}

func TestHealthHidesTheOperatorFromTenants(t *testing.T) {
	s := resttest.NewShop(t, `export const fine = query(() => 1)`)
	superuser := s.Login(apitest.SuperuserName, apitest.SuperuserPassword)
	s.Request(apitest.Call{Path: resttest.ShopPath + "/teas/green", Token: superuser})
	for token, visible := range map[string]bool{superuser: true, s.AdminToken: false} {
		a := s.OK(apitest.Call{Path: resttest.ShopManagement + "/health", Token: token})
		if a.Str("data", "failures", 0, "callerType") != "superuser" {
			t.Fatalf("the superuser's request is missing: %s", a.Text)
		}
		for _, field := range []string{"address", "node"} {
			if (a.Get("data", "failures", 0, field) != nil) != visible {
				t.Errorf("visibility of %s must be %t: %s", field, visible, a.Text)
			}
		}
	}
}

func TestHealthAndLogsReportFailedFunctions(t *testing.T) {
	s := resttest.NewShop(t, `export const fine = query(() => 1), crash = query(() => { throw Error('broken') })`)
	s.Request(apitest.Call{Method: "POST", Path: resttest.ShopPath + "/_functions/crash", Token: s.AdminToken, Body: apitest.Object{}})
	s.AsAdmin("POST", "/_functions/fine", apitest.Object{})
	a := s.OK(apitest.Call{Path: resttest.ShopManagement + "/health", Token: s.AdminToken})
	if got := describeHealth(a); !strings.HasSuffix(got, " 0 1 [/acme/shop/_functions/crash:500]") {
		t.Errorf("health is %s", got)
	}
	a = s.OK(apitest.Call{Path: resttest.FunctionsPath + "/logs?outcome=failed&limit=1", Token: s.AdminToken})
	if a.Str("data", 0, "function") != "crash" {
		t.Errorf("the failed runs are %s", a.Text)
	}
	if node := a.Str("data", 0, "node"); node == "" || strings.Contains(node, string(s.Node.ID())) {
		t.Errorf("an administrator sees the node as %q, want an alias", node)
	}
	s.Rejected("400 illegal_argument", apitest.Call{Path: resttest.FunctionsPath + "/logs?outcome=bad", Token: s.AdminToken})
}
