package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/nodetest"
)

const clusterPassword = "correct horse"

// failoverTimeout is the time for which a request is retried after the test has stopped a node.
const failoverTimeout = 30 * time.Second

// testCluster is a cluster of three node processes.
type testCluster struct {
	t       *testing.T
	dirs    [3]string
	http    [3]string
	peer    [3]string
	gossip  [3]string
	running [3]*process
	env     []string // additional environment variables for every node

	down            [3]atomic.Bool // whether the test has stopped the node and has not seen it ready since
	faults, repairs atomic.Int64   // number of times that an element of down was set and cleared
}

func newTestCluster(t *testing.T, env ...string) *testCluster {
	t.Helper()
	c := &testCluster{t: t, env: env}
	for i := range 3 {
		c.dirs[i], c.http[i], c.peer[i], c.gossip[i] = t.TempDir(), nodetest.FreeAddr(t), nodetest.FreeAddr(t), nodetest.FreeAddr(t)
	}
	return c
}

func (c *testCluster) createOrganization(client *http.Client) {
	c.t.Helper()
	status, respBody := c.send(client, 0, "org", "POST", "/management/orgs", `{"organization":"acme","username":"dana","email":"dana@example.org","password":"s3same"}`)
	if status != 200 {
		c.t.Fatalf("create organization: %d %s", status, respBody)
	}
}

// start starts node i without waiting for it to become ready.
func (c *testCluster) start(i int) {
	c.t.Helper()
	env := append([]string{"TRELLIS_CLUSTER_SECRET=" + testSecret, "TRELLIS_SUPERUSER_PASSWORD=" + clusterPassword}, c.env...)
	p := spawn(c.t, c.http[i], serveCommand(env, "--node-id", fmt.Sprintf("n%d", i+1), "--data-dir", c.dirs[i], "--http-addr", c.http[i],
		"--cluster-addr", c.peer[i], "--gossip-addr", c.gossip[i], "--bootstrap-expect", "3", "--join", strings.Join(c.gossip[:], ",")))
	p.onStop = func() {
		if !c.down[i].Swap(true) {
			c.faults.Add(1)
		}
	}
	c.running[i] = p
}

// waitReady blocks until node i serves requests.
func (c *testCluster) waitReady(i int) {
	c.t.Helper()
	c.running[i].awaitServing()
	if c.down[i].Swap(false) {
		c.repairs.Add(1)
	}
}

// retryDuringFault calls attempt until it returns true, for at most failoverTimeout. It repeats a
// failed attempt only if a node was down during it, because a healthy cluster must not fail.
func (c *testCluster) retryDuringFault(attempt func() bool) {
	for deadline := time.Now().Add(failoverTimeout); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		repairs := c.repairs.Load()
		if attempt() || c.faults.Load() == repairs {
			return
		}
	}
}

// trellis runs a CLI command against node i and returns its output.
func (c *testCluster) trellis(i int, args ...string) (string, error) {
	cmd := exec.Command(binary, append(args, "--url", "http://"+c.http[i])...)
	cmd.Env = append(os.Environ(), "TRELLIS_SUPERUSER_PASSWORD="+clusterPassword)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// leader returns the index of the node that is the leader of the given partition.
func (c *testCluster) leader(partition int) (leader int) {
	c.t.Helper()
	waittest.Until(c.t, fmt.Sprintf("partition %d has a leader", partition), func() bool {
		leader = slices.IndexFunc(c.running[:], func(p *process) bool { return p != nil && p.isLeader(partition) })
		return leader >= 0
	})
	return leader
}

// isLeader reports whether the node is the leader of the given partition.
func (p *process) isLeader(partition int) bool {
	var status struct {
		Status struct {
			Node struct {
				Partitions []struct {
					Partition int
					Role      string
				}
			}
		}
	}
	_, text, err := httpGet(p.url+"/status", clusterPassword)
	if err != nil || json.Unmarshal([]byte(text), &status) != nil {
		return false
	}
	for _, s := range status.Status.Node.Partitions {
		if s.Partition == partition && s.Role == "leader" {
			return true
		}
	}
	return false
}

// send sends a request to the given node. While a node is down, it tries one node after another,
// with the same Idempotency-Key, until one responds with a status other than 503. If there is no
// response, it returns status 0 and the error message.
func (c *testCluster) send(client *http.Client, node int, key, method, path, body string) (status int, text string) {
	attempt := func() (int, string) {
		req, err := http.NewRequest(method, "http://"+c.http[node%3]+path, strings.NewReader(body))
		if err != nil {
			return 0, err.Error()
		}
		if key != "" {
			req.Header.Set("Idempotency-Key", key)
		}
		res, err := client.Do(req)
		if err != nil {
			return 0, err.Error()
		}
		defer res.Body.Close()
		respBody, err := io.ReadAll(res.Body)
		if err != nil {
			return 0, err.Error()
		}
		return res.StatusCode, string(respBody)
	}
	c.retryDuringFault(func() bool {
		status, text = attempt()
		node++
		return status != 0 && status != http.StatusServiceUnavailable
	})
	return status, text
}

// TestClusterCommandsReportErrors verifies that the cluster subcommands print a descriptive error
// when a request is rejected.
func TestClusterCommandsReportErrors(t *testing.T) {
	p := launch(t, t.TempDir(), "TRELLIS_SUPERUSER_PASSWORD="+clusterPassword)
	run := func(password string, args ...string) string {
		out, err := runAsSuperuser(t, password, append([]string{"cluster", "--url", p.url}, args...)...)
		if err == nil {
			t.Errorf("cluster %v: no error:\n%s", args, out)
		}
		return out
	}
	for _, tc := range []struct {
		password string
		args     []string
		want     string
	}{
		{"", []string{"status"}, "TRELLIS_SUPERUSER_PASSWORD"},
		{"wrong", []string{"nodes"}, "401"},
		{clusterPassword, []string{"drain", "nobody"}, "is not a member"},
		{clusterPassword, []string{"remove", "nobody"}, "is not a member"},
	} {
		if got := run(tc.password, tc.args...); !strings.Contains(got, tc.want) {
			t.Errorf("cluster %v prints %q, want %q", tc.args, got, tc.want)
		}
	}
	req, err := http.NewRequest("GET", p.url+"/system/cluster", nil)
	if err != nil {
		t.Fatal(err)
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	_ = res.Body.Close() // only the status code is needed
	if res.StatusCode != 401 {
		t.Errorf("unauthenticated request for the cluster view returned status %s", strconv.Itoa(res.StatusCode))
	}
}

// TestClusterCommandsPrintJSON verifies that the --json output of the cluster subcommands can be
// parsed, and that drain reports replicas that cannot be moved.
func TestClusterCommandsPrintJSON(t *testing.T) {
	p := launch(t, t.TempDir(), "TRELLIS_SUPERUSER_PASSWORD="+clusterPassword, "TRELLIS_NODE_ID=n1", "TRELLIS_PARTITIONS=2")
	run := func(args ...string) string {
		t.Helper()
		out, err := runAsSuperuser(t, clusterPassword, append([]string{"cluster", "--url", p.url}, args...)...)
		if err != nil {
			t.Fatalf("cluster %v: %v\n%s", args, err, out)
		}
		return out
	}
	var status server.ClusterView
	var nodes []server.NodeView
	var partitions []server.PartitionView
	var results []server.Verification
	var change server.StateChange
	for _, c := range []struct {
		args []string
		into any
	}{{[]string{"status"}, &status}, {[]string{"nodes"}, &nodes}, {[]string{"partitions"}, &partitions}, {[]string{"verify"}, &results}, {[]string{"drain", "n1"}, &change}} {
		if out := run(append(c.args, "--json")...); json.Unmarshal([]byte(out), c.into) != nil {
			t.Errorf("cluster %v --json prints %s", c.args, out)
		}
	}
	if len(status.Nodes) != 1 || len(nodes) != 1 || nodes[0].Name != "n1" || len(partitions) != 3 || len(results) != 3 || !results[0].Agree {
		t.Errorf("%+v\n%+v\n%+v\n%+v", status, nodes, partitions, results)
	}
	if change.State != "draining" || len(change.Stuck) != 2 {
		t.Errorf("drain returned %+v", change)
	}
	if out := run("drain", "n1"); !strings.Contains(out, "Cannot move the node's replicas of 2 partitions") {
		t.Errorf("drain prints %s", out)
	}
	if out := run("activate", "n1"); strings.Contains(out, "Cannot move") || !strings.Contains(out, "is active") {
		t.Errorf("activate prints %s", out)
	}
}
