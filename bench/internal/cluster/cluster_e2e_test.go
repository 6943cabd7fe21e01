//go:build e2e

package cluster

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/storage/waittest"
)

// waitForLogLine waits until node i has logged a line with the given prefix, and returns that line.
func waitForLogLine(t *testing.T, c *Cluster, i int, prefix string) (found string) {
	t.Helper()
	waittest.Until(t, fmt.Sprintf("node %d has printed %q", i, prefix), func() bool {
		for line := range strings.Lines(c.LogTail(i)) {
			if strings.HasPrefix(line, prefix) {
				found = strings.TrimSpace(line)
				return true
			}
		}
		return false
	})
	return found
}

func TestNodesGetPeerAddresses(t *testing.T) {
	c := newScriptCluster(t, 3, "echo \"$@\"; echo secret $TRELLIS_CLUSTER_SECRET $TRELLIS_SUPERUSER_NAME $TRELLIS_SUPERUSER_PASSWORD\nexec sleep 60\n")
	if err := c.StartAll(); err != nil {
		t.Fatal(err)
	}
	n := c.nodes
	want := fmt.Sprintf("serve --data-dir %s --http-addr %s --node-id node1 --cluster-addr %s --gossip-addr %s --join %s,%s --bootstrap-expect 3 --extra",
		c.DataDir(1), n[1].http, n[1].peers, n[1].gossip, n[0].gossip, n[2].gossip)
	if d := cmp.Diff(want, waitForLogLine(t, c, 1, "serve")); d != "" {
		t.Error(d)
	}
	if d := cmp.Diff("secret a secret that only the tests know root pw", waitForLogLine(t, c, 1, "secret")); d != "" {
		t.Error(d)
	}
	if d := cmp.Diff([]string{c.Addr(0), c.Addr(1), c.Addr(2)}, c.Addrs()); d != "" {
		t.Error(d)
	}
}

func TestSingleNodeGetsNoJoinFlags(t *testing.T) {
	c := newScriptCluster(t, 1, "echo \"$@\"\nexec sleep 60\n")
	if err := c.StartAll(); err != nil {
		t.Fatal(err)
	}
	if line := waitForLogLine(t, c, 0, "serve"); strings.Contains(line, "--join") || strings.Contains(line, "--bootstrap") {
		t.Error(line)
	}
}

func TestNodeLifecycle(t *testing.T) {
	c := newScriptCluster(t, 3, "trap 'exit 0' TERM\necho set\nwhile :; do sleep 0.01; done\n")
	if err := c.StartAll(); err != nil {
		t.Fatal(err)
	}
	for i := range 3 {
		waitForLogLine(t, c, i, "set")
	}
	if err := c.Start(0); err == nil {
		t.Error("a running node was started")
	}
	if err := c.Wipe(0); err == nil {
		t.Error("a running node was wiped")
	}
	if _, err := c.Check(t.Context(), 0); err == nil {
		t.Error("a running node was checked")
	}
	if err := errors.Join(c.Kill(0), c.Kill(0), c.Pause(1), c.Pause(1), c.Stop(1), c.Stop(1), c.Pause(0), c.Resume(0)); err != nil {
		t.Error(err)
	}
	if c.nodes[0].process != nil || c.nodes[1].process != nil || c.nodes[2].process == nil || c.Died(2) {
		t.Errorf("running: %v %v %v", c.nodes[0].process, c.nodes[1].process, c.nodes[2].process)
	}
	if err := os.MkdirAll(c.DataDir(0), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := c.Wipe(0); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(c.DataDir(0)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("after a wipe: %v", err)
	}
	if err := c.WaitReady(t.Context(), 0); err == nil {
		t.Error("a killed node is ready")
	}
	if err := c.StopAll(); err != nil {
		t.Error(err)
	}
}
