package main

import (
	"encoding/base64"
	"flag"
	"fmt"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
)

var modelEntities = flag.Int("model.entities", testscale.Pick(5_000, 20_000), "number of entities that TestDataModelSurvivesLeaderKills indexes and deletes")

// TestDataModelSurvivesLeaderKills kills the leader while it builds a unique key and while it runs
// a cascade. Meanwhile, 64 clients create numbered entities through all nodes.
func TestDataModelSurvivesLeaderKills(t *testing.T) {
	if testing.Short() {
		t.Skip("kills the leader of a cluster of processes")
	}
	t.Parallel()
	c := startTestCluster(t)
	client := newClient()
	defer client.CloseIdleConnections()
	c.createOrganization(client)
	const app = "/acme/sandbox"
	superuser := "Basic " + base64.StdEncoding.EncodeToString([]byte("superuser:"+clusterPassword))
	live := 0 // a node that is running
	must := func(method, path, body string) apitest.Response {
		t.Helper()
		resp := c.requestWithAuth(live, method, path, superuser, body)
		if resp.Status != http.StatusOK {
			t.Fatalf("%s %s: %d %.500s", method, path, resp.Status, resp.Body)
		}
		return resp
	}
	// The time that a task needs depends on the flag, so only the test's timeout limits the wait.
	await := func(path, text string) {
		t.Helper()
		for !strings.Contains(must("GET", app+path, "").Body, text) {
			time.Sleep(100 * time.Millisecond)
		}
	}
	killLeader := func() {
		victim := c.leader(1)
		_ = c.running[victim].stop(syscall.SIGKILL) // A killed process always reports an error.
		c.running[victim], live = nil, (victim+1)%3
		c.leader(1)
		c.start(victim)
		c.waitReady(victim)
	}
	must("PUT", "/management/orgs/acme/apps/sandbox/config?allowWidening=true", `{"version":1,"access":"open","collections":{
		"items":{"references":{"project":{"collection":"projects","onDelete":"cascade"}}},
		"issues":{"references":{"project":{"collection":"projects","onDelete":"cascade"}},"immutable":["project"],
			"sequences":{"number":{"per":"project"}},"schema":{"required":["title"]}}}}`)
	var projects [4]string
	for i := range projects {
		projects[i] = apitest.UUIDOf(t, must("POST", app+"/projects", `{"a":1}`))
	}
	large := apitest.UUIDOf(t, must("POST", app+"/projects", `{"a":1}`))
	for first := 0; first < *modelEntities; first += 1000 {
		items := make([]string, 1000)
		for i := range items {
			items[i] = fmt.Sprintf(`{"project":%q,"sku":%d}`, large, first+i)
		}
		if status, body := c.send(client, first, fmt.Sprint("items", first), "POST", app+"/items", "["+strings.Join(items, ",")+"]"); status != http.StatusOK {
			t.Fatalf("create items: %d %.500s", status, body)
		}
	}
	duplicate := apitest.UUIDOf(t, must("POST", app+"/items", `{"project":"`+large+`","sku":0}`))

	var created [len(projects)]atomic.Int64
	var stopped atomic.Bool
	var writing sync.WaitGroup
	stop := func() { stopped.Store(true); writing.Wait() }
	defer stop()
	for w := range 64 {
		writing.Go(func() {
			issue := `{"project":"` + projects[w%len(projects)] + `","title":"a"}`
			failing := `{"operations":[{"method":"POST","path":"/issues","body":` + issue + `},{"method":"DELETE","path":"/issues/missing"}]}`
			for i := 0; !stopped.Load(); i++ {
				if status, body := c.send(client, w, "", "POST", app+"/_batch", failing); status != http.StatusNotFound {
					t.Errorf("failing batch: %d %s", status, body)
					return
				}
				if status, body := c.send(client, w, fmt.Sprint(w, "-", i), "POST", app+"/issues", issue); status != http.StatusOK {
					t.Errorf("create issue: %d %s", status, body)
					return
				}
				created[w%len(projects)].Add(1)
				time.Sleep(250 * time.Millisecond) // Leave most of the CPU to the tasks.
			}
		})
	}

	must("PUT", app+"/items/_settings", `{"unique":[["sku"]]}`)
	killLeader()
	await("/items/_settings", `"state":"failed"`)
	must("DELETE", app+"/items/"+duplicate, "")
	must("PUT", app+"/items/_settings", `{"unique":[["sku"]]}`)
	await("/items/_settings", `"state":"ready"`)
	must("DELETE", app+"/projects/"+large, "")
	killLeader()
	await("/items?limit=1", `"entities":[]`)
	stop()

	for i, project := range projects {
		var numbers []int64
		for cursor, more := "", true; more; more = cursor != "" {
			page := must("GET", app+"/issues?limit=1000&ql=project%3D"+project+"&cursor="+cursor, "")
			for _, e := range page.Entities() {
				numbers = append(numbers, apitest.Number(e["number"]))
			}
			cursor = page.Cursor()
		}
		slices.Sort(numbers)
		if n := created[i].Load(); int64(len(numbers)) != n || numbers[0] != 1 || numbers[n-1] != n || int64(len(slices.Compact(numbers))) != n {
			t.Errorf("project %d: got numbers %v, want 1 to %d", i, numbers, n)
		}
	}
	c.awaitOutput(live, "verify", "3 replicas agree", 9)
	if err := c.running[live].stop(syscall.SIGTERM); err != nil {
		t.Errorf("stop node: %v", err)
	}
	if out, err := exec.Command(binary, "check", "--data-dir", c.dirs[live]).CombinedOutput(); err != nil {
		t.Errorf("check: %v\n%s", err, out)
	}
}
