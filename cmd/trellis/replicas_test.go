package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/nodetest"
)

// TestFiveReplicasTolerateTwoFailures raises the replication factor of five nodes, kills two nodes
// that shared a partition, and finally returns to three replicas. It also checks that the request
// rates of an application include the requests to all nodes.
func TestFiveReplicasTolerateTwoFailures(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster of processes")
	}
	t.Parallel()
	var dirs, api, peer, gossip [5]string
	var running [5]*process
	for i := range running {
		dirs[i], api[i], peer[i], gossip[i] = t.TempDir(), nodetest.FreeAddr(t), nodetest.FreeAddr(t), nodetest.FreeAddr(t)
	}
	env := append(os.Environ(), "TRELLIS_CLUSTER_SECRET="+testSecret, "TRELLIS_SUPERUSER_PASSWORD="+clusterPassword, "TRELLIS_PARTITIONS=3")
	start := func(nodes ...int) {
		for _, i := range nodes {
			running[i] = spawn(t, api[i], serveCommand(env, "--node-id", fmt.Sprint("n", i), "--data-dir", dirs[i], "--http-addr", api[i],
				"--cluster-addr", peer[i], "--gossip-addr", gossip[i], "--bootstrap-expect", "5", "--join", strings.Join(gossip[:], ",")))
		}
		for _, i := range nodes {
			running[i].awaitServing()
		}
	}
	through := 0 // node to which commands are sent
	// await repeats a cluster subcommand until it succeeds and its decoded output satisfies ok.
	await := func(what string, into any, ok func() bool, args ...string) {
		t.Helper()
		var out string
		waittest.Until(t, what, func() bool {
			cmd := exec.Command(binary, append([]string{"cluster", "--json", "--url", running[through].url}, args...)...)
			cmd.Env = env
			text, err := cmd.Output()
			out = string(text)
			return err == nil && json.Unmarshal(text, into) == nil && ok()
		}, &out)
	}
	var view server.ClusterView
	awaitReplicas := func(replicas, survives int) {
		t.Helper()
		await(fmt.Sprintf("each partition has %d replicas and survives %d failures", replicas, survives), &view, func() bool {
			return view.Replicas == replicas && !slices.ContainsFunc(view.Partitions[1:], func(p server.PartitionView) bool {
				return len(p.Replicas) != replicas || p.Survives != survives
			})
		}, "status")
	}
	setReplicas := func(replicas string) {
		t.Helper()
		var result server.ClusterSettings
		await("the replication factor is set", &result, func() bool { return result.ActiveNodes == 5 }, "set", "replicas", replicas)
	}
	send := func(i int, method, path, body string) []map[string]any {
		t.Helper()
		status, entities, _, err := call(http.DefaultClient, method, running[i].url+path, body)
		if err != nil || status != http.StatusOK {
			t.Fatalf("%s %s through node %d: %d %v", method, path, i, status, err)
		}
		return entities
	}

	start(0, 1, 2, 3, 4)
	awaitReplicas(3, 1)
	for org := range 3 {
		send(0, "POST", "/management/orgs", fmt.Sprintf(`{"organization":"o%d","username":"u%[1]d","email":"u%[1]d@example.org","password":"s3same-open"}`, org))
		send(org, "POST", fmt.Sprintf("/o%d/sandbox/things", org), `{"name":"before"}`)
	}
	const reads = 60
	for i := range reads {
		send(i%5, "GET", "/o2/sandbox/things", "")
	}
	var apps []server.ApplicationView
	await("the requests to all nodes are summed", &apps, func() bool {
		return len(apps) == 3 && apps[0].Name == "o2/sandbox" && apps[0].Reads > 0.99*reads/600 && apps[0].Used != nil && *apps[0].Used > 0
	}, "applications", "--sort", "reads")

	var victims []int
	for i := range running {
		hosts := func(r server.ReplicaView) bool { return strings.HasPrefix(r.Node, fmt.Sprint("n", i)) }
		if len(victims) < 2 && slices.ContainsFunc(view.Partitions[1].Replicas, hosts) {
			victims = append(victims, i)
		} else {
			through = i
		}
	}
	setReplicas("5")
	awaitReplicas(5, 2)
	for _, i := range victims {
		_ = running[i].stop(syscall.SIGKILL) // a killed process always reports an error
	}
	for org := range 3 {
		waittest.Until(t, "the application's partition has a leader", func() bool {
			status, _, _, _ := call(http.DefaultClient, "GET", fmt.Sprintf("%s/o%d/sandbox/things", running[through].url, org), "")
			return status != http.StatusServiceUnavailable
		})
		send(through, "POST", fmt.Sprintf("/o%d/sandbox/things", org), `{"name":"after"}`)
	}

	start(victims...)
	awaitReplicas(5, 2)
	setReplicas("3")
	awaitReplicas(3, 1)
	for org := range 3 {
		if got := send(victims[0], "GET", fmt.Sprintf("/o%d/sandbox/things", org), ""); len(got) != 2 {
			t.Errorf("application %d has the entities %v, want 2", org, got)
		}
	}
}
