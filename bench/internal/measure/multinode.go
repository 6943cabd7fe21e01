package measure

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/cluster"
	"github.com/trellisdb/trellis/bench/internal/data"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/report"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

// clusterBench is the part of the run command that measures a multi-node cluster for comparison
// with the single node. Its nodes run only while they are being measured, because their heartbeats
// would disturb the other measurements.
type clusterBench struct {
	*deployment
	parent    *runner
	partition int // partition that stores the application
}

// startCluster starts and populates the cluster, finds its partition and then stops the nodes.
func (r *runner) startCluster(ctx context.Context) (*clusterBench, error) {
	d, err := r.deploy(ctx, "several", func(c *harness.TestCluster) { c.Nodes = r.clusterNodes })
	if err != nil {
		return nil, err
	}
	partition, err := d.FindPartition(d.Apps[0])
	if err != nil {
		return nil, err
	}
	if partition == cluster.AnyPartition {
		return nil, errors.New("cannot determine the application's partition from GET /status")
	}
	r.table.Cluster = &report.Cluster{Nodes: d.Nodes}
	return &clusterBench{d, r, partition}, d.Cluster.StopAll()
}

// measureAll measures all selected workloads with the given number of connections. The map holds
// each workload's baseline throughput from the single-node measurements.
func (s *clusterBench) measureAll(ctx context.Context, connections int, limits map[workload.Kind]report.Limit) (err error) {
	baselines := map[workload.Kind]report.Limit{workload.GetID: limits[workload.GetID], workload.GetIDStale: limits[workload.GetID]}
	if s.parent.limits {
		row, err := s.parent.measureCommitLimit(ctx, connections, s.Nodes)
		if err != nil {
			return err
		}
		limit := row.AsLimit(commitLimitName(s.Nodes))
		baselines[workload.Create] = limit
		baselines[workload.Update] = limit
		s.addRow(report.ClusterRow{Row: row}, fmt.Sprintf("limit: %s, %d bytes", commitLimitName(1), data.EntityBytes))
	}
	if err := s.Start(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.ExitError(), s.Cluster.StopAll()) }()
	for _, kind := range workload.ClusterKinds() {
		if !s.isSelected(kind) {
			continue
		}
		for _, role := range []string{report.Leader, report.Follower} {
			m := measurement{name: string(kind), label: role, plan: s.parent.plan(connections), baseline: baselines[kind]}
			if err := s.parent.runLoops(ctx, m, func(ctx context.Context, m measurement) (report.Row, error) {
				row, err := s.measure(ctx, kind, role, m)
				s.addRow(row, singleNodeWorkload(kind))
				return row.Row, err
			}); err != nil {
				return fmt.Errorf("run workload %s through the %s: %w", kind, role, err)
			}
		}
	}
	return nil
}

// isSelected reports whether the --workloads flag includes the given workload. Selecting the get-id
// workload also selects its stale-read variant, get-id-stale.
func (s *clusterBench) isSelected(kind workload.Kind) bool {
	return len(s.parent.workloads) == 0 || slices.Contains(s.parent.workloads, string(kind)) || slices.Contains(s.parent.workloads, singleNodeWorkload(kind))
}

// singleNodeWorkload returns the single-node workload that a cluster workload is compared with.
// Stale reads are compared with ordinary reads, because a single node serves stale reads no faster
// than ordinary ones.
func singleNodeWorkload(kind workload.Kind) string {
	if kind == workload.GetIDStale {
		kind = workload.GetID
	}
	return string(kind)
}

// addRow compares a row with the named single-node row and adds it to the report.
func (s *clusterBench) addRow(row report.ClusterRow, singleNodeName string) {
	if single, found := s.parent.table.FindClosedLoop(singleNodeName, row.Connections); found {
		row.Compare(single)
	}
	s.parent.table.Cluster.Rows = append(s.parent.table.Cluster.Rows, row)
}

// measure runs one workload. It repeats the measurement if the partition's leader changes in the
// meantime, as happens when a new cluster rebalances its leaders.
func (s *clusterBench) measure(ctx context.Context, kind workload.Kind, role string, m measurement) (report.ClusterRow, error) {
	const maxAttempts = 4
	for attempt := 1; ; attempt++ {
		nodes, err := s.nodesByRole(ctx)
		if err != nil {
			return report.ClusterRow{}, err
		}
		addr := s.Cluster.Addr(nodes[0])
		if role == report.Follower {
			addr = s.Cluster.Addr(nodes[1])
		}
		m.worker = workers(s.set, kind, addr)
		row, err := s.parent.measureNodes(ctx, m, s.TestCluster, nodes)
		if err != nil {
			return row, err
		}
		row.Through = role
		after, err := s.nodesByRole(ctx)
		if err != nil {
			return row, err
		}
		row.LeaderMoved = after[0] != nodes[0]
		if !row.LeaderMoved || attempt == maxAttempts {
			return row, nil
		}
	}
}

// nodesByRole waits until the partition has a leader. It returns the leader, then a follower, then
// the remaining nodes.
func (s *clusterBench) nodesByRole(ctx context.Context) (nodes []int, err error) {
	err = client.Retry(ctx, s.Ready, func() error {
		replicas := s.Cluster.Replicas()
		leader, known := cluster.FindLeader(replicas, s.partition)
		found := false
		nodes, found = orderByRole(replicas, s.partition, leader)
		if !known || !found {
			return fmt.Errorf("partition %d must have a leader and a follower (got replicas %v)", s.partition, replicas)
		}
		return nil
	})
	return nodes, err
}

// orderByRole returns the node indexes in this order: the partition's leader, one of its followers,
// and all other nodes. The boolean result is false if the partition has no follower.
func orderByRole(replicas [][]cluster.Replica, partition, leader int) (nodes []int, found bool) {
	nodes = []int{leader}
	for i := 1; i < len(replicas); i++ {
		node := (leader + i) % len(replicas)
		hasReplica := slices.ContainsFunc(replicas[node], func(r cluster.Replica) bool { return r.Partition == partition })
		if hasReplica && !found {
			nodes = slices.Insert(nodes, 1, node)
			found = true
		} else {
			nodes = append(nodes, node)
		}
	}
	return nodes, found
}
