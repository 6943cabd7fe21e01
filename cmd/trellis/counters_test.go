package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// counter returns the total of a counter in the sandbox application.
func (c *testCluster) counter(i int, name string) int64 {
	c.t.Helper()
	a := c.request(i, "GET", "/acme/sandbox/counters?counter="+name, "", "")
	var body struct {
		Counters []struct{ Values []struct{ Value int64 } }
	}
	if err := json.Unmarshal([]byte(a.Body), &body); err != nil || len(body.Counters) != 1 {
		c.t.Fatalf("counter %s: %v %s", name, err, a.Body)
	}
	if len(body.Counters[0].Values) == 0 {
		return 0
	}
	return body.Counters[0].Values[0].Value
}

// TestCountersAreExactAcrossFailover kills the leader while clients increment a counter. Each
// increment is sent twice, through different nodes, with the same idempotency key. Every node must
// immediately report a total that counts each increment exactly once. The test also verifies that a
// node persists its request counts when it shuts down.
func TestCountersAreExactAcrossFailover(t *testing.T) {
	if testing.Short() {
		t.Skip("kills the leader of a cluster of processes")
	}
	t.Parallel()
	c := startTestCluster(t)
	client := newClient()
	c.createOrganization(client)
	const clients, each = 6, 40
	var half sync.WaitGroup
	half.Add(clients * each / 2)
	var all sync.WaitGroup
	for n := range clients {
		all.Go(func() {
			for i := range each {
				key, first := fmt.Sprintf("%d of %d", i, n), n+i
				for range 2 { // The second attempt is a retry through another node.
					first++
					if status, respBody := c.send(client, first%3, key, "POST", "/acme/sandbox/events", `{"timestamp":0,"counters":{"hot.one":1}}`); status != 200 {
						t.Errorf("increment %s: %d %s", key, status, respBody)
					}
				}
				if i < each/2 {
					half.Done()
				}
			}
		})
	}
	half.Wait()
	leader := c.leader(1)
	_ = c.running[leader].stop(syscall.SIGKILL)
	c.start(leader)
	all.Wait()
	c.waitReady(leader)
	for i := range 3 {
		for _, name := range []string{"hot", "hot.one", "application.collection.events"} {
			if got := c.counter(i, name); got != clients*each {
				t.Errorf("node %d: %s is %d, want %d", i+1, name, got, clients*each)
			}
		}
	}

	var served, sent atomic.Int64
	for n := range 90 {
		req, err := http.NewRequest("PUT", fmt.Sprintf("http://%s/acme/sandbox/items/one", c.http[n%3]), strings.NewReader(fmt.Sprintf(`{"n":%d}`, n)))
		if err != nil {
			t.Fatal(err)
		}
		sent.Add(1)
		res, err := client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		_ = res.Body.Close() // only the status code is needed
		if res.StatusCode == http.StatusOK {
			served.Add(1)
		}
	}
	stopped := (c.leader(1) + 1) % 3
	if err := c.running[stopped].stop(syscall.SIGTERM); err != nil {
		t.Errorf("stop: %v\n%s", err, c.running[stopped].out)
	}
	got := int64(0)
	waittest.Until(t, "all served requests are counted", func() bool {
		got = c.counter((stopped+1)%3, "application.requests.put")
		return got >= served.Load()
	}, &got)
	if got > sent.Load() {
		t.Errorf("%d requests are counted; %d of %d were served", got, served.Load(), sent.Load())
	}
}
