package main

import (
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// startTestCluster starts three nodes and waits until all of them are ready.
func startTestCluster(t *testing.T, env ...string) *testCluster {
	t.Helper()
	c := newTestCluster(t, env...)
	for i := range 3 {
		c.start(i)
	}
	for i := range 3 {
		c.waitReady(i)
	}
	return c
}

// request sends a request with a bearer token to node i. It retries only while a node is down.
func (c *testCluster) request(i int, method, path, token, body string) apitest.Response {
	c.t.Helper()
	if token != "" {
		token = "Bearer " + token
	}
	return c.requestWithAuth(i, method, path, token, body)
}

// requestWithAuth is like request, but takes the value of the Authorization header. An empty value
// omits the header.
func (c *testCluster) requestWithAuth(i int, method, path, authorization, body string) (a apitest.Response) {
	c.t.Helper()
	c.retryDuringFault(func() bool {
		req, err := http.NewRequest(method, "http://"+c.http[i]+path, strings.NewReader(body))
		if err != nil {
			c.t.Fatal(err)
		}
		if authorization != "" {
			req.Header.Set("Authorization", authorization)
		}
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			c.t.Fatal(err)
		}
		text, err := io.ReadAll(res.Body)
		_ = res.Body.Close() // the body was fully read
		if err != nil {
			c.t.Fatal(err)
		}
		a = apitest.NewResponse(res.StatusCode, res.Header, text)
		return a.Status != http.StatusServiceUnavailable
	})
	if a.Status == http.StatusServiceUnavailable {
		c.t.Fatalf("%s %s through node %d: status 503: %s", method, path, i+1, a.Body)
	}
	return a
}

// awaitOutput repeats a cluster subcommand against node i until it succeeds and prints text n
// times. A single attempt can fail because of a leader change or a background write.
func (c *testCluster) awaitOutput(i int, subcommand, text string, n int) {
	c.t.Helper()
	var out string
	waittest.Until(c.t, fmt.Sprintf("cluster %s prints %q %d times", subcommand, text, n), func() bool {
		var err error
		out, err = c.trellis(i, "cluster", subcommand)
		return err == nil && strings.Count(out, text) == n
	}, &out)
}

// TestClusterSurvivesLeaderKills kills and restarts the leader of a three-node cluster while
// clients write through all nodes. Every write must take effect exactly once, and all replicas must
// converge.
func TestClusterSurvivesLeaderKills(t *testing.T) {
	if testing.Short() {
		t.Skip("kills the leader of a cluster of processes")
	}
	t.Parallel()
	c := newTestCluster(t)
	for _, i := range []int{1, 0, 2} {
		c.start(i)
	}
	for i := range 3 {
		c.waitReady(i)
	}
	client := newClient()
	defer client.CloseIdleConnections()
	c.createOrganization(client)
	const writers = 6
	var acknowledged atomic.Int64
	stop := make(chan struct{})
	var writing sync.WaitGroup
	for w := range writers {
		writing.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				default:
				}
				name := fmt.Sprintf("w%d-%d", w, i)
				if status, respBody := c.send(client, w, name, "POST", "/acme/sandbox/things", `{"name":"`+name+`"}`); status != 200 {
					t.Errorf("create %s: %d %s", name, status, respBody)
					return
				}
				acknowledged.Add(1)
			}
		})
	}
	for _, partition := range []int{1, 0} {
		before := acknowledged.Load()
		waittest.Until(t, "the clients are writing", func() bool { return acknowledged.Load() >= before+100 || t.Failed() })
		victim := c.leader(partition)
		if err := c.running[victim].stop(syscall.SIGKILL); err == nil {
			t.Error("the killed node exited cleanly")
		}
		c.running[victim] = nil
		next := c.leader(partition)
		if next == victim {
			t.Errorf("killed node %d is still reported as the leader", victim+1)
		}
		c.start(victim)
		c.waitReady(victim)
	}
	close(stop)
	writing.Wait()

	want := int(acknowledged.Load())
	for i := range 3 {
		seen := map[string]bool{}
		for cursor := ""; ; {
			status, entities, next, err := call(client, "GET", "http://"+c.http[i]+"/acme/sandbox/things?limit=1000&cursor="+cursor, "")
			if err != nil || status != 200 {
				t.Fatalf("list through node %d: %d %v", i+1, status, err)
			}
			for _, e := range entities {
				name := fmt.Sprint(e["name"])
				if seen[name] {
					t.Errorf("%s is listed twice", name)
				}
				seen[name] = true
			}
			if cursor = next; cursor == "" {
				break
			}
		}
		if len(seen) != want {
			t.Errorf("node %d shows %d entities, %d were acknowledged", i+1, len(seen), want)
		}
	}
	c.awaitOutput(1, "verify", "3 replicas agree", 9)
	c.awaitOutput(2, "status", "3 of 3 nodes ready", 1)
	for i := range 3 {
		if err := c.running[i].stop(syscall.SIGTERM); err != nil {
			t.Errorf("stop node %d: %v\n%s", i+1, err, c.running[i].out)
		}
	}
	for i := range 3 {
		if out, err := exec.Command(binary, "check", "--data-dir", c.dirs[i]).CombinedOutput(); err != nil {
			t.Errorf("check node %d: %v\n%s", i+1, err, out)
		}
	}
	t.Logf("%d writes", want)
}
