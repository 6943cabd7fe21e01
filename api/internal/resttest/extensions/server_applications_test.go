package extensions_test

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

func TestApplicationsAndClusterSettings(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Direct: true, Config: func(c *server.Config) { c.Node.Partitions = 2 }})
	get := func(path string, data any) {
		t.Helper()
		response := struct{ Data any }{data}
		if err := json.Unmarshal([]byte(w.OK(apitest.Call{Method: "GET", Path: path, Token: w.Super}).Text), &response); err != nil {
			t.Fatal(err)
		}
	}
	list := func(query string) (page server.ApplicationPage) {
		t.Helper()
		get("/system/applications?"+query, &page)
		return page
	}
	w.OK(apitest.Call{Method: "POST", Path: "/other/sandbox/things", Body: map[string]any{"text": strings.Repeat("x", 50_000)}})
	for range 30 {
		w.OK(apitest.Call{Method: "GET", Path: "/acme/sandbox/things"})
	}
	var largest server.ApplicationView
	waittest.Until(t, "the largest application is listed first", func() bool {
		largest = list("").Applications[0]
		return largest.Name == "other/sandbox" && !largest.Counting && *largest.Used > 50_000
	}, &largest)
	if a := list("sort=reads").Applications[0]; a.Name != "acme/sandbox" || math.Abs(a.Reads-30.0/600) > 0.001 || a.Writes != 0 {
		t.Errorf("the application with the most reads is %+v", a)
	}
	metrics, err := w.Metrics()
	for _, want := range []string{
		`trellis_application_requests_total{application="acme/sandbox",kind="read"} 30`,
		fmt.Sprintf(`trellis_application_used_bytes{application="other/sandbox"} %d`, *largest.Used),
	} {
		if err != nil || !strings.Contains(metrics, want+"\n") {
			t.Errorf("the metrics lack %s: %v", want, err)
		}
	}

	var paged []string
	for page := list("limit=1&sort=writes"); ; page = list("limit=1&sort=writes&cursor=" + page.Cursor) {
		if paged = append(paged, page.Applications[0].Name); page.Cursor == "" || len(paged) > 4 {
			break
		}
	}
	if slices.Sort(paged); !slices.Equal(paged, []string{"acme/sandbox", "acme/shop", "other/sandbox", "other/shop"}) {
		t.Errorf("the pages contain %v", paged)
	}
	// Organizations and applications were created alternately, but the shops do not share a partition.
	for _, p := range []string{"1", "2"} {
		apps := list("partition=" + p).Applications
		shops := slices.DeleteFunc(apps, func(a server.ApplicationView) bool { return !strings.HasSuffix(a.Name, "/shop") })
		if len(shops) != 1 {
			t.Errorf("partition %s has the shops %+v, want one", p, shops)
		}
	}
	for _, query := range []string{"sort=name", "partition=0", "partition=3", "minutes=11", "limit=1001", "limit=x", "cursor=x", "sort=reads&cursor=" + list("limit=1").Cursor} {
		w.Rejected("400 illegal_argument", apitest.Call{Method: "GET", Path: "/system/applications?" + query, Token: w.Super})
	}

	set := apitest.Call{Method: "PUT", Path: "/system/cluster/settings", Token: w.Super}
	for _, set.Body = range []any{nil, map[string]any{}, map[string]any{"replicas": 4}, map[string]any{"replicas": "5"}, map[string]any{"replicas": 5, "zones": 1}} {
		w.Rejected("400 illegal_argument", set)
	}
	for _, replicas := range []int{5, 3} {
		set.Body = map[string]any{"replicas": replicas}
		w.OK(set)
		var view server.ClusterView
		if get("/system/cluster", &view); view.Replicas != replicas {
			t.Errorf("the cluster reports %d replicas, want %d", view.Replicas, replicas)
		}
	}
}
