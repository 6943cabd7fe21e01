package main

import (
	"encoding/base64"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// edgeCasePaths lists unusual URL paths. Some are incomplete, and others contain a name that could
// be mistaken for an API keyword.
var edgeCasePaths = []string{
	"/", "//", "/apps", "/apps/", "/applications", "/applications/", "/apps/x", "/apps/x/y", "/apps/{id}", "/apps/{app}", "/apps/{app}/items", "/APPS",
	"/orgs", "/organizations/", "/o", "/orgs/acme", "/orgs/acme/apps", "/orgs/acme/sandbox/items", "/o/acme/a", "/acme", "/acme/", "/acme/apps", "/acme/apps/", "/acme/a",
	"/acme/apps/sandbox", "/acme/apps/sandbox/items", "/acme/nope", "/nope", "/nope/apps", "/{id}", "/{id}/", "/{id}/items", "/{app}", "/{app}/items", "/{app}/apps",
	"/management", "/management/", "/management/apps", "/system", "/system/", "/status", "/status/", "/status/x", "/status/heap/x", "/lb-status", "/lb-status/x", "/metrics",
	"/metrics/x", "/testproperties", "/testproperties/x", "/%2F", "/%00", "/;", "/*", "/..", "/apps;ql=x", "/orgs/%20",
}

// TestRoutesOnEveryNode sends a request for every path to every node of a cluster, as each kind of
// caller. It verifies that no request causes a panic or an unknown error.
func TestRoutesOnEveryNode(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster of processes")
	}
	t.Parallel()
	c := startTestCluster(t)
	c.createOrganization(http.DefaultClient)
	basic := "Basic " + base64.StdEncoding.EncodeToString([]byte("superuser:"+clusterPassword))
	const unknownID = "0a0a0a0a-5e11-41e7-8000-0242ac110002"
	a := c.request(0, "GET", "/management/orgs/acme/apps/sandbox", "", "")
	if a.Status != http.StatusUnauthorized {
		t.Fatalf("an unauthenticated client can read an application: %d %s", a.Status, a.Body)
	}
	a = c.requestWithAuth(0, "GET", "/management/orgs/acme/apps/sandbox", basic, "")
	app, _ := a.Fields["application"].(string)
	if app == "" {
		t.Fatalf("sandbox: %d %s", a.Status, a.Body)
	}

	type route struct {
		method, path string
		// data is true if the route serves application data or a public file. Responses from all
		// other routes must not be cacheable.
		data bool
	}
	var routes []route
	for _, path := range edgeCasePaths {
		path = strings.NewReplacer("{id}", unknownID, "{app}", app).Replace(path)
		for _, method := range []string{"GET", "POST", "PUT", "DELETE"} {
			routes = append(routes, route{method, path, true})
		}
	}
	known := strings.NewReplacer("{org}", "acme", "{app}", "sandbox", "{user}", "dana", "{who}", "lee", "{application}", app, "{collection}", "items", "{service}", "facebook")
	rest := regexp.MustCompile(`\{\w+\}`)
	tables := slices.SortedFunc(maps.Keys(apitest.Routes(c.requestWithAuth(0, "GET", "/metrics", basic, "").Body)), func(a, b apitest.Route) int {
		return strings.Compare(a.Pattern+a.Method, b.Pattern+b.Method)
	})
	if len(tables) < 100 {
		t.Errorf("the metrics list %d routes", len(tables))
	}
	for _, r := range tables {
		pattern, data := strings.CutSuffix(r.Pattern, "/{path:*}")
		for _, public := range []string{"/client.", "/offline.js", "/push-worker.js", "/portal", "/docs", "/llms.txt"} {
			data = data || strings.HasPrefix(pattern, public)
		}
		routes = append(routes, route{r.Method, rest.ReplaceAllString(known.Replace(pattern), unknownID), data}, route{r.Method, rest.ReplaceAllString(pattern, "nope"), data})
	}
	for _, path := range []string{"", "/items", "/items/nope", "/items/" + unknownID, "/users/lee/likes", "/roles/guest/permissions", "/counters", "/events", "/queues", "/status"} {
		for _, method := range []string{"GET", "POST", "PUT", "DELETE"} {
			routes = append(routes, route{method, "/acme/sandbox" + path, true})
		}
	}
	for i, r := range routes {
		public := false // whether an unauthenticated client can read the route
		for _, who := range []string{"", basic} {
			nodes := []int{i % 3}
			if i < 4*len(edgeCasePaths) {
				nodes = []int{0, 1, 2}
			}
			for _, node := range nodes {
				a := c.requestWithAuth(node, r.method, r.path, who, "")
				if a.Status == 500 || a.Fields["error_id"] != nil {
					t.Errorf("%s %s at node %d, credentials %t: %d %s", r.method, r.path, node+1, who != "", a.Status, a.Body)
				}
				public = public || who == "" && a.Status == http.StatusOK
				cacheControl := a.Header.Get("Cache-Control")
				if a.Header.Get("X-Content-Type-Options") != "nosniff" || !public && a.Status == http.StatusOK && !strings.Contains(cacheControl, "private") && cacheControl != "no-store" {
					t.Errorf("%s %s at node %d, credentials %t: headers %v", r.method, r.path, node+1, who != "", a.Header)
				}
				if !r.data && a.Status < 400 && cacheControl != "no-store" {
					t.Errorf("%s %s on node %d, credentials %t: response is cacheable: %q", r.method, r.path, node+1, who != "", cacheControl)
				}
			}
		}
	}
	for _, path := range []string{"/apps", "/apps/", "/applications"} {
		for node := range 3 {
			if a := c.requestWithAuth(node, "GET", path, "", ""); a.Status != http.StatusUnauthorized {
				t.Errorf("unauthenticated GET %s: %d %s", path, a.Status, a.Body)
			}
			a := c.requestWithAuth(node, "GET", path, basic, "")
			if apps, _ := a.Fields["applications"].(map[string]any); a.Status != 200 || apps["acme/sandbox"] != app {
				t.Errorf("GET %s of the superuser: %d %s", path, a.Status, a.Body)
			}
		}
	}
	for i, p := range c.running {
		if log := p.out.String(); slices.ContainsFunc([]string{"panic", "request failed"}, func(s string) bool { return strings.Contains(log, s) }) {
			t.Errorf("log of node %d:\n%s", i+1, log)
		}
	}
}
