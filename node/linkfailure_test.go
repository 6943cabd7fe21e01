package node_test

import (
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/internal/placement"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/waittest"
)

// firewall is a TCP proxy in front of a node's cluster port.
type firewall struct {
	addr string
	mu   struct {
		sync.Mutex
		blocked bool
		conns   []net.Conn
	}
}

func startFirewall(t *testing.T, target string) *firewall {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	f := &firewall{addr: ln.Addr().String()}
	var running sync.WaitGroup
	running.Go(func() {
		for {
			in, err := ln.Accept()
			if err != nil {
				return
			}
			running.Go(func() {
				defer in.Close()
				if !f.admit(in) {
					return
				}
				if out, err := net.Dial("tcp", target); err == nil {
					running.Go(func() { io.Copy(out, in); out.Close() })
					io.Copy(in, out)
				}
			})
		}
	})
	t.Cleanup(func() {
		ln.Close()
		f.setBlocked(true)
		running.Wait()
	})
	return f
}

func (f *firewall) admit(conn net.Conn) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.conns = append(f.mu.conns, conn)
	return !f.mu.blocked
}

// setBlocked closes all connections, and sets whether new connections are also closed.
func (f *firewall) setBlocked(blocked bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, conn := range f.mu.conns {
		conn.Close()
	}
	f.mu.blocked, f.mu.conns = blocked, nil
}

// startFirewalled starts three nodes behind firewalls, and creates an application in partition 1.
func startFirewalled(t *testing.T) (*cluster, []*firewall, []watchedNode, entity.AppID) {
	var firewalls []*firewall
	watched := make([]watchedNode, 3)
	c := newCluster(t, 3, func(i int, cfg *node.Config) {
		cfg.Partitions, cfg.ClusterAdvertise = 1, firewalls[i].addr
		cfg.Log = slog.New(slog.NewTextHandler(&watched[i], nil))
	})
	for _, addr := range c.peers {
		firewalls = append(firewalls, startFirewall(t, addr))
	}
	c.start(3, 0, 1, 2)
	app := c.app(0, "acme")
	for i := range c.nodes {
		c.write(i, app, fmt.Sprint("before", i))
	}
	return c, firewalls, watched, app
}

func TestLeaderWithClosedPortIsReplaced(t *testing.T) {
	t.Parallel()
	c, firewalls, watched, app := startFirewalled(t)
	closed := c.leaderOf(entity.System)
	other := (closed + 1) % 3
	firewalls[closed].setBlocked(true)
	waittest.Until(t, "only the reachable nodes serve", func() bool {
		return c.nodes[closed].Serving(t.Context()) != nil &&
			c.nodes[other].Healthy(t.Context()) == nil && c.nodes[(closed+2)%3].Healthy(t.Context()) == nil
	})
	c.write(other, app, "during")
	c.app(other, "bolt")
	watched[other].waitForLog(t, "cluster port of node is not responding")
	waittest.Until(t, "the broken link is reported", func() bool {
		return slices.Equal(c.nodes[other].Report().Unreachable, []entity.NodeID{c.nodes[closed].ID()})
	})

	firewalls[closed].setBlocked(false)
	c.healthy(closed)
	c.write(closed, app, "after")
	watched[other].waitForLog(t, "cluster port of node is responding again")
}

func TestNodesThatRejectEachOtherRecover(t *testing.T) {
	t.Parallel()
	c, firewalls, watched, app := startFirewalled(t)
	for _, f := range firewalls {
		f.setBlocked(true)
	}
	for i := range watched {
		watched[i].waitForLog(t, "cluster port of node is not responding")
	}
	// The quorum depends on a node that is restarted while the other node rejects it.
	c.stop(1)
	c.stop(2)
	for _, f := range firewalls {
		f.setBlocked(false)
	}
	c.start(3, 1)
	c.write(0, app, "after")
}

func TestReplicaWithoutLeaderForwardsRequests(t *testing.T) {
	t.Parallel()
	c, firewalls, _, app := startFirewalled(t)
	closed := (c.leaderOf(1) + 1) % 3
	n := c.nodes[closed]
	firewalls[closed].setBlocked(true)
	waittest.Until(t, "the node forwards requests", func() bool {
		err := n.CheckLocal(app)
		return fault.Is(err, fault.NoReplica) && len(n.ForwardTargets(err)) == 2
	})
	waittest.Until(t, "the node declines forwarded requests", func() bool { return fault.Is(n.CheckForwarded(), fault.NoReplica) })
	countWithin(entity.WithFreshness(t.Context(), entity.Freshness{Stale: true}), t, n, app)

	c.stop((closed + 1) % 3)
	waittest.Until(t, "the node keeps requests that no replica can serve", func() bool { return n.CheckLocal(app) == nil })
}

func TestFailureToleranceCountsOnlyReadyReplicas(t *testing.T) {
	t.Parallel()
	servers := []placement.Server{{ID: "a", Voter: true}, {ID: "b", Voter: true}, {ID: "c", Voter: true}}
	for want, ready := range []bool{false, true} {
		var s node.ClusterStatus
		for _, r := range []replica.Status{
			{Server: "a", Ready: true, Role: replica.RoleLeader, Servers: servers}, {Server: "b", Ready: true}, {Server: "c", Ready: ready},
		} {
			s.Members = append(s.Members, node.MemberStatus{Report: &node.Report{Partitions: []replica.Status{r}}})
		}
		if got := s.FailureTolerance(entity.System); got != want {
			t.Errorf("third replica ready = %t: tolerance = %d, want %d", ready, got, want)
		}
	}
}
