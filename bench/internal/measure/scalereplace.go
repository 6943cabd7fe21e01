package measure

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trellisdb/trellis/bench/internal/cluster"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/report"
)

const (
	replacementNode        = 3 // number of the node that replaces the killed node
	membershipPollInterval = 500 * time.Millisecond
	// maxCaughtUpLag is the number of log entries by which a replica may lag and still count as
	// caught up. It is not 0, because the nodes report at different times while writes continue.
	maxCaughtUpLag = 100
)

// growAndReplace grows the single node to a cluster of three, replaces the application's leader and
// verifies the new node. It saves the report after each step.
func (s *scaleBench) growAndReplace(ctx context.Context) error {
	partition, err := s.FindPartition(s.Apps[0])
	if err != nil {
		return err
	}
	if err := s.Cluster.Resize(replacementNode + 1); err != nil {
		return err
	}
	s.Nodes = s.Cluster.Nodes()
	start := time.Now()
	if err := errors.Join(s.Cluster.Start(1), s.Cluster.Start(2)); err != nil {
		return err
	}
	if err := s.waitForVoters(ctx, 0, 1, 2); err != nil {
		return err
	}
	s.report.GrowSeconds = time.Since(start).Seconds()
	if err := s.save(); err != nil {
		return err
	}
	leader, _ := cluster.FindLeader(s.Cluster.Replicas(), partition) // During an election, node 0 is killed instead.
	if err := errors.Join(s.replaceUnderLoad(ctx, leader), s.save()); err != nil {
		return err
	}
	return errors.Join(s.verifyReplacement(ctx), s.save())
}

// replacementPlan returns the load during the replacement. Its duration covers the timeouts of
// both waits in [scaleBench.replaceNode].
func (s *scaleBench) replacementPlan() load.Plan {
	return load.Plan{Connections: 16, Rate: s.replaceRate, Duration: 2 * s.stepTimeout}
}

// replaceUnderLoad replaces a node while clients send requests to the other two, without retries.
func (s *scaleBench) replaceUnderLoad(ctx context.Context, node int) error {
	survivors := slices.Delete([]int{0, 1, 2}, node, node+1)
	plan := s.replacementPlan()
	addrs := s.Cluster.Addrs()
	traffic, stop := context.WithCancel(ctx)
	defer stop()
	var replacing sync.WaitGroup
	var replaceErr error
	result, err := load.Run(traffic, plan, func(i int) (load.Worker, error) {
		return s.items.worker(addrs[survivors[i%len(survivors)]], s.items.mixed), nil
	}, func() {
		replacing.Go(func() {
			defer stop()
			start := time.Now()
			replaceErr = s.replaceNode(ctx, node, survivors)
			if replaceErr == nil {
				s.report.ReplaceSeconds = time.Since(start).Seconds()
			}
		})
	})
	replacing.Wait()
	if err != nil && !errors.Is(err, context.Canceled) {
		return errors.Join(err, replaceErr)
	}
	// Requests that were queued when the load stopped did not fail. The latencies include them.
	delete(result.Errors, "not sent")
	row := report.NewRow("mixed", plan, result)
	s.report.ReplaceLoad = &row
	return replaceErr
}

// replaceNode kills a node and follows "Replace a failed node" in docs/operations/nodes.md.
func (s *scaleBench) replaceNode(ctx context.Context, node int, survivors []int) error {
	if err := errors.Join(s.Cluster.Kill(node), s.Cluster.Start(replacementNode)); err != nil {
		return err
	}
	if err := s.waitFor(ctx, "the removal", membershipPollInterval, func() error {
		if err := s.SuperuserRequest(s.Cluster.Addr(replacementNode), http.MethodGet, "/status", nil); err != nil {
			return err // The new node has not joined yet.
		}
		return s.SuperuserRequest(s.Cluster.Addr(survivors[0]), http.MethodDelete, fmt.Sprintf("/system/cluster/nodes/node%d?force=true", node), nil)
	}); err != nil {
		return err
	}
	return s.waitForVoters(ctx, survivors[0], survivors[1], replacementNode)
}

// waitForVoters waits until each of the nodes has a caught-up, voting replica of every partition.
func (s *scaleBench) waitForVoters(ctx context.Context, nodes ...int) error {
	type replica struct {
		Node, Role string
		Lag        uint64
	}
	return s.waitFor(ctx, "replication", membershipPollInterval, func() error {
		var view struct {
			Data struct {
				Partitions []struct {
					Partition, Survives int
					Replicas            []replica
				}
			}
		}
		if err := s.SuperuserRequest(s.Cluster.Addr(nodes[0]), http.MethodGet, "/system/cluster", &view); err != nil {
			return err
		}
		for _, node := range nodes {
			caughtUp := func(r replica) bool {
				return strings.HasPrefix(r.Node, fmt.Sprintf("node%d~", node)) && (r.Role == "leader" || r.Role == "follower") && r.Lag <= maxCaughtUpLag
			}
			for _, p := range view.Data.Partitions {
				if p.Survives == 0 || !slices.ContainsFunc(p.Replicas, caughtUp) {
					return fmt.Errorf("partition %d is not fully replicated: %+v", p.Partition, p.Replicas)
				}
			}
			if err := s.SuperuserRequest(s.Cluster.Addr(node), http.MethodGet, "/status?caught_up=true", nil); err != nil {
				return fmt.Errorf("node %d: %w", node, err)
			}
		}
		return nil
	})
}

// verifyReplacement checks the new node's entity count, and compares the hashes of all replicas.
func (s *scaleBench) verifyReplacement(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, s.stepTimeout)
	defer cancel()
	addr := s.Cluster.Addr(replacementNode)
	start := time.Now()
	if err := errors.Join(s.items.checkCount(addr), harness.RunTool(ctx, s.Binary, s.Password, addr, "cluster", "verify")); err != nil {
		return fmt.Errorf("verify the new node: %w", err)
	}
	s.report.VerifySeconds = time.Since(start).Seconds()
	return nil
}
