package main

import (
	"net/http"
	"strings"
	"syscall"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// TestShutdownDelayAndDiagnosticsWithoutQuorum verifies that a node keeps serving requests during
// its shutdown delay, and that a node without a quorum still serves diagnostics. It stops the nodes
// of a cluster one at a time, and then restarts only the last node.
func TestShutdownDelayAndDiagnosticsWithoutQuorum(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster of processes")
	}
	t.Parallel()
	nodes := startThree(t, "TRELLIS_SHUTDOWN_DELAY=10m")
	s := newTestApp(t, nodes[2].url, 1)

	first := nodes[0]
	if err := first.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "the node fails /status", func() bool {
		status, _ := mustGet(t, first.url+"/status", "")
		return status == http.StatusServiceUnavailable
	})
	if !s.add(first.url, "during-the-delay") {
		t.Error("the node rejected a write during its shutdown delay")
	}
	if err := first.stop(syscall.SIGINT); err != nil { // SIGINT skips the rest of the shutdown delay.
		t.Fatalf("%v\n%s", err, first.out)
	}
	last := nodes[2]
	s.verify(t, last.url, s.acknowledged())
	_ = nodes[1].stop(syscall.SIGKILL)

	checkDiagnostics := func(m *member) {
		t.Helper()
		waittest.Until(t, "the metrics name the missing nodes", func() bool {
			_, text, _ := httpGet(m.url+"/metrics", testPassword)
			missing := 0
			for line := range strings.Lines(text) {
				if strings.HasPrefix(line, "trellis_cluster_member_up{") && strings.HasSuffix(line, " 0\n") {
					missing++
				}
			}
			return missing == 2
		}, m.out)
		out := mustRun(t, "cluster", "status", "--url", m.url)
		if !strings.HasPrefix(out, "unavailable: ") || !strings.Contains(out, "missing nodes: no contact with n1") || !strings.Contains(out, " and n2") {
			t.Errorf("cluster status does not name the missing nodes:\n%s", out)
		}
		for _, password := range []string{"", "wrong"} {
			if status, _ := mustGet(t, m.url+"/system/cluster", password); status != http.StatusUnauthorized {
				t.Errorf("GET /system/cluster with password %q: status %d, want 401", password, status)
			}
		}
	}
	checkDiagnostics(last)

	if err := last.stop(syscall.SIGINT); err != nil {
		t.Fatalf("%v\n%s", err, last.out)
	}
	last = join(t, last.dir, last.name, last.gossip, 3)
	checkDiagnostics(last)
	if status, _ := mustGet(t, last.url+"/status", ""); status != http.StatusServiceUnavailable {
		t.Errorf("GET /status without a quorum: status %d, want 503", status)
	}
	for consistency, want := range map[string]int{"stale": http.StatusOK, "linearizable": http.StatusServiceUnavailable} {
		req, err := http.NewRequest(http.MethodGet, last.url+"/acme/sandbox/things/during-the-delay", nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("X-Trellis-Consistency", consistency)
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		res.Body.Close()
		if res.StatusCode != want {
			t.Errorf("%s read: status %d, want %d", consistency, res.StatusCode, want)
		}
	}

	// A node without a quorum must not return secrets or tokens, because its stale replica might
	// accept a revoked password.
	for _, path := range []string{
		"/management/orgs/acme/credentials", "/acme/sandbox/credentials", "/management/token?grant_type=password", "/acme/sandbox/token?grant_type=password",
	} {
		req, err := http.NewRequest(http.MethodGet, last.url+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("X-Trellis-Consistency", "stale")
		req.SetBasicAuth("superuser", testPassword)
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		res.Body.Close()
		if res.StatusCode != http.StatusServiceUnavailable {
			t.Errorf("stale GET %s: status %d, want 503", path, res.StatusCode)
		}
	}

	// A node that restarts after a crash cannot replay its log without a quorum, but it must still
	// serve metrics.
	_ = last.stop(syscall.SIGKILL)
	crashed := join(t, nodes[1].dir, nodes[1].name, nodes[1].gossip, 3)
	waittest.Until(t, "the node that crashed serves metrics", func() bool {
		status, _, _ := httpGet(crashed.url+"/metrics", testPassword)
		return status == http.StatusOK
	}, crashed.out)
}

func TestNodeRemovedWhileDownExitsCleanly(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster of processes")
	}
	t.Parallel()
	nodes := startThree(t)
	if err := nodes[2].stop(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	mustRun(t, "cluster", "remove", "--force", "n3", "--url", nodes[0].url)
	waittest.Until(t, "the node has left the system partition", func() bool {
		v, err := nodes[0].cluster()
		return err == nil && len(v.Partitions) > 0 && len(v.Partitions[0].Replicas) == 2
	})
	m := join(t, nodes[2].dir, "n3", nodes[2].gossip, 3)
	if err := m.cmd.Wait(); err != nil || !strings.Contains(m.out.String(), "can rejoin only with an empty data directory; stopping") {
		t.Errorf("exit: %v\n%s", err, m.out)
	}
}
