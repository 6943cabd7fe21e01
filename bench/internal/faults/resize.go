package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/cluster"
)

// grownNodes is the size to which the soak test grows a cluster.
const grownNodes = 5

// clusterView holds the fields of GET /system/cluster that the harness uses.
type clusterView struct {
	Protocol   uint32
	Partitions []struct {
		Partition    int
		Replicas     []struct{ Node, Role string }
		Verification struct{ Mismatches int }
	}
}

// clusterView returns the first node's view of the cluster.
func (b *testCluster) clusterView() (clusterView, error) {
	var v struct{ Data clusterView }
	err := b.clusterRequest(http.MethodGet, "", &v)
	return v.Data, err
}

// clusterRequest sends a request for a path under /system/cluster to the first node.
func (b *testCluster) clusterRequest(method, path string, out any) error {
	return b.superuserRequest(b.cluster.Addr(0), method, "/system/cluster"+path, out)
}

// superuserRequest sends a request without a body to the node at addr, as the superuser.
func (b *testCluster) superuserRequest(addr, method, path string, out any) error {
	conn := client.NewConn(addr, client.Timeout)
	defer conn.Close() //nolint:errcheck // no request is in flight
	return client.Target{Addr: addr}.CallWith(conn, method, path, nil, out, client.Basic(b.superuser, b.password))
}

// roles returns the roles of a node's replicas of application partitions.
func (v clusterView) roles(node int) (roles []string) {
	for _, p := range v.Partitions {
		for _, r := range p.Replicas {
			if p.Partition > 0 && strings.HasPrefix(r.Node, fmt.Sprintf("node%d~", node)) {
				roles = append(roles, r.Role)
			}
		}
	}
	return roles
}

// waitForRoles waits until the roles of each added node satisfy the condition.
func (s *soaker) waitForRoles(ctx context.Context, description string, condition func(roles []string) bool) error {
	return client.Retry(ctx, plannedStepTimeout, func() error {
		view, err := s.clusterView()
		for node := s.nodes; node < s.cluster.Nodes() && err == nil; node++ {
			if roles := view.roles(node); !condition(roles) {
				err = fmt.Errorf("node %d must have %s (got the roles %v)", node, description, roles)
			}
		}
		return err
	})
}

// growAndShrink grows the cluster to five nodes, starts moves, kills the leader of the first
// application, and removes the added nodes again. New replicas start from a snapshot, so a leader
// among them lacks the older log entries.
func (s *soaker) growAndShrink(ctx context.Context) error {
	start := time.Now()
	if err := errors.Join(s.cluster.Resize(grownNodes), s.start(ctx)); err != nil {
		return err
	}
	if err := s.waitForRoles(ctx, "a voting replica", func(roles []string) bool {
		return slices.Contains(roles, "leader") || slices.Contains(roles, "follower")
	}); err != nil {
		return err
	}
	if _, err := s.startMoves(ctx, s.seed+uint64(s.requestedMoves), 1); err != nil {
		return err
	}
	leader, _ := cluster.FindLeader(s.cluster.Replicas(), s.partitions[0]) // During an election, node 0 is killed instead.
	if err := errors.Join(s.cluster.Kill(leader), client.Sleep(ctx, 2*time.Second), s.start(ctx)); err != nil {
		return err
	}
	if err := s.requestForAddedNodes(ctx, http.MethodPut, "/drain"); err != nil {
		return err
	}
	if err := s.waitForRoles(ctx, "no replicas", func(roles []string) bool { return len(roles) == 0 }); err != nil {
		return err
	}
	if err := s.requestForAddedNodes(ctx, http.MethodDelete, ""); err != nil {
		return err
	}
	for node := s.nodes; node < grownNodes; node++ {
		if err := errors.Join(s.waitForExit(ctx, node), s.cluster.Wipe(node)); err != nil {
			return err
		}
	}
	fmt.Fprintf(s.out, "grew to %d nodes, killed node %d and shrank to %d nodes in %s\n", grownNodes, leader, s.nodes, time.Since(start).Round(time.Second))
	return errors.Join(s.cluster.Resize(s.nodes), s.exitError())
}

// requestForAddedNodes sends a membership request for each node that growAndShrink added. It
// retries, because the cluster rejects changes while it recovers from the kill.
func (s *soaker) requestForAddedNodes(ctx context.Context, method, suffix string) error {
	for node := s.nodes; node < s.cluster.Nodes(); node++ {
		if err := client.Retry(ctx, plannedStepTimeout, func() error {
			if s.cluster.Died(node) {
				return nil // An earlier attempt removed the node. Otherwise, waitForExit fails.
			}
			return s.clusterRequest(method, fmt.Sprintf("/nodes/node%d%s", node, suffix), nil)
		}); err != nil {
			return err
		}
	}
	return nil
}

// waitForExit waits until a removed node has exited, and returns an error unless its status is 0.
func (b *testCluster) waitForExit(ctx context.Context, node int) error {
	err := client.Retry(ctx, plannedStepTimeout, func() error {
		if !b.cluster.Died(node) {
			return fmt.Errorf("node %d is still running after its removal", node)
		}
		return nil
	})
	return errors.Join(err, b.cluster.Stop(node))
}
