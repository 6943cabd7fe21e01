package faults

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/cluster"
	"github.com/trellisdb/trellis/bench/internal/harness"
)

// grownNodes is the size to which the soak test grows a cluster.
const grownNodes = 5

// waitForRoles waits until the roles of each added node satisfy the condition.
func (s *soaker) waitForRoles(ctx context.Context, description string, condition func(roles []string) bool) error {
	return client.Retry(ctx, plannedStepTimeout, func() error {
		view, err := s.ClusterView()
		if err != nil {
			return err
		}
		for node := s.Nodes; node < s.Cluster.Nodes(); node++ {
			if roles := view.Roles(node); !condition(roles) {
				return fmt.Errorf("node %d must have %s (got the roles %v)", node, description, roles)
			}
		}
		return nil
	})
}

// growAndShrink grows the cluster to five nodes, starts moves, kills the leader of the first
// application, and removes the added nodes again. New replicas start from a snapshot, so a leader
// among them lacks the older log entries.
func (s *soaker) growAndShrink(ctx context.Context) error {
	start := time.Now()
	if err := errors.Join(s.Cluster.Resize(grownNodes), s.Start(ctx)); err != nil {
		return err
	}
	if err := s.waitForRoles(ctx, "a voting replica", func(roles []string) bool {
		return slices.Contains(roles, "leader") || slices.Contains(roles, "follower")
	}); err != nil {
		return err
	}
	if _, err := s.startMoves(ctx, s.Seed+uint64(s.requestedMoves), 1); err != nil {
		return err
	}
	leader, _ := cluster.FindLeader(s.Cluster.Replicas(), s.partitions[0]) // During an election, node 0 is killed instead.
	if err := errors.Join(s.Cluster.Kill(leader), client.Sleep(ctx, 2*time.Second), s.Start(ctx)); err != nil {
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
	for node := s.Nodes; node < grownNodes; node++ {
		if err := errors.Join(waitForExit(ctx, s.TestCluster, node), s.Cluster.Wipe(node)); err != nil {
			return err
		}
	}
	fmt.Fprintf(s.Out, "grew to %d nodes, killed node %d and shrank to %d nodes in %s\n", grownNodes, leader, s.Nodes, time.Since(start).Round(time.Second))
	return errors.Join(s.Cluster.Resize(s.Nodes), s.ExitError())
}

// requestForAddedNodes sends a membership request for each node that growAndShrink added. It
// retries, because the cluster rejects changes while it recovers from the kill.
func (s *soaker) requestForAddedNodes(ctx context.Context, method, suffix string) error {
	for node := s.Nodes; node < s.Cluster.Nodes(); node++ {
		if err := client.Retry(ctx, plannedStepTimeout, func() error {
			if s.Cluster.Died(node) {
				return nil // An earlier attempt removed the node. Otherwise, waitForExit fails.
			}
			return s.ClusterRequest(method, fmt.Sprintf("/nodes/node%d%s", node, suffix), nil)
		}); err != nil {
			return err
		}
	}
	return nil
}

// waitForExit waits until a removed node has exited, and returns an error unless its status is 0.
func waitForExit(ctx context.Context, b *harness.TestCluster, node int) error {
	err := client.Retry(ctx, plannedStepTimeout, func() error {
		if !b.Cluster.Died(node) {
			return fmt.Errorf("node %d is still running after its removal", node)
		}
		return nil
	})
	return errors.Join(err, b.Cluster.Stop(node))
}
