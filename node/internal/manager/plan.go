package manager

import (
	"context"
	"slices"
	"time"

	"github.com/trellisdb/trellis/node/internal/placement"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/status"
	"github.com/trellisdb/trellis/storage/entity"
)

// replan runs the placement planner and writes the resulting changes to the placement table.
func (mg *Manager) replan(ctx context.Context, members []entity.Member, table []entity.Placement, reports []status.Report) error {
	replication, err := mg.cfg.Tables.Replication()
	if err != nil {
		return err
	}
	now := time.Now()
	in := placement.Cluster{Placements: table, Unsettled: map[entity.Partition]bool{}, Replication: replication, SystemVoters: SystemVoters}
	receiving := countIncoming(table, reports)
	for _, m := range members {
		down := mg.cfg.Outages.IsDown(m.ID)
		in.Nodes = append(in.Nodes, placement.Node{
			Member: m, Down: down, Dead: mg.cfg.Outages.Downtime(&m) > mg.cfg.ReplaceAfter, Receiving: receiving[m.ID],
			Departing: m.State == entity.Removed && !down,
		})
	}
	mg.recordConverged(table, reports)
	for _, pl := range table {
		if mg.converged[pl.Partition] != pl.Version {
			in.Unsettled[pl.Partition] = true
		}
	}
	if err := mg.holdDisputed(&in); err != nil {
		return err
	}
	mg.addLoads(&in, reports)
	mg.addFailures(&in, reports)
	changes := placement.Plan(in)
	list := make([]entity.Placement, len(changes))
	for i, c := range changes {
		mg.cfg.Log.Info("changing partition placement", "partition", c.Placement.Partition, "why", c.Why)
		list[i] = c.Placement
		if c.ForFailure {
			mg.replacedFailed[c.Placement.Partition] = now
		}
		if c.ForWeight {
			mg.movedForWeight[c.Placement.Partition] = now
		}
	}
	return mg.SetPlacements(ctx, list)
}

// countIncoming returns each node's number of planned application replicas that are not voters yet.
// It omits failed replicas and partitions without a leader, which transfer nothing and must not
// block repairs.
func countIncoming(table []entity.Placement, reports []status.Report) map[entity.NodeID]int {
	counts, leaders := map[entity.NodeID]int{}, status.Leaders(reports)
	for _, pl := range table {
		leader := leaders[pl.Partition]
		if pl.Partition == entity.System || leader == nil || placement.Settled(pl, leader.Servers) {
			continue
		}
		for _, r := range pl.Replicas {
			if !slices.Contains(leader.Servers, placement.Server{ID: r.ServerID(), Voter: true}) && !reportedFailed(reports, pl.Partition, r) {
				counts[r.Node]++
			}
		}
	}
	return counts
}

// reportedFailed reports whether any report lists replica r of partition p as failed.
func reportedFailed(reports []status.Report, p entity.Partition, r entity.Replica) bool {
	return slices.ContainsFunc(reports, func(report status.Report) bool {
		return slices.ContainsFunc(report.Partitions, func(s replica.Status) bool {
			return s.Failure != nil && s.Partition == p && s.Server == r.ServerID()
		})
	})
}

// recordConverged records the partitions whose Raft configuration, as reported by their leader,
// matches their placement. It stores the version of each such placement in mg.converged. The entry
// of a partition that has no leader is left unchanged.
func (mg *Manager) recordConverged(table []entity.Placement, reports []status.Report) {
	leaders := status.Leaders(reports)
	for _, pl := range table {
		leader := leaders[pl.Partition]
		if leader == nil {
			continue
		}
		if placement.Settled(pl, leader.Servers) {
			mg.converged[pl.Partition] = pl.Version
		} else {
			delete(mg.converged, pl.Partition)
		}
	}
}

// holdDisputed keeps the planner from changing a partition whose replicas differ without a
// majority. A change could delete the only correct replica, or copy a wrong one.
func (mg *Manager) holdDisputed(in *placement.Cluster) error {
	verifications, err := mg.cfg.Tables.Verifications()
	in.Placements = slices.Clone(in.Placements)
	for i := range in.Placements {
		if pl := &in.Placements[i]; pl.Partition != entity.System && verifications[pl.Partition].IsUnresolved(pl) {
			pl.Formed = false // The planner leaves such a placement unchanged.
		}
	}
	return err
}

// addLoads adds the partitions' sizes and weights, and the nodes' free space, to the planner's
// input.
func (mg *Manager) addLoads(in *placement.Cluster, reports []status.Report) {
	loads := status.MergeLoads(reports)
	in.Bytes = make(map[entity.Partition]uint64, len(loads))
	for p, measured := range loads {
		in.Bytes[p] = measured.Bytes
	}
	reported := map[entity.NodeID]*status.Report{}
	for i := range reports {
		reported[reports[i].Node] = &reports[i]
	}
	for i := range in.Nodes {
		m := &in.Nodes[i]
		if r := reported[m.ID]; r != nil {
			m.SpareBytes = r.SpareBytes()
		} else if m.State != entity.Removed && !m.Dead {
			in.Incomplete = true
		}
	}
	in.Weights = placement.Weights(loads, mg.cfg.MinWeightBytes)
	in.RecentlyMoved = map[entity.Partition]bool{}
	for _, pl := range in.Placements {
		if _, measured := loads[pl.Partition]; !measured {
			in.Incomplete = true
		}
		at, moved := mg.movedForWeight[pl.Partition]
		in.RecentlyMoved[pl.Partition] = moved && time.Since(at) < placement.MoveInterval
	}
}

// replaceFailedInterval is the minimum time between two replacements of a partition's failed
// replicas, because a replacement can fail for the same reason.
const replaceFailedInterval = 15 * time.Second

// addFailures adds the failed replicas that can be replaced to the planner's input. A replacement
// needs a leader that has applied the entry at which the replica failed.
func (mg *Manager) addFailures(in *placement.Cluster, reports []status.Report) {
	applied := map[entity.Partition]uint64{}
	var failed []replica.Status
	for i := range reports {
		for _, s := range reports[i].Partitions {
			if s.Failure != nil {
				failed = append(failed, s)
			} else if s.Role == replica.RoleLeader && s.Ready {
				applied[s.Partition] = s.Applied
			}
		}
	}
	in.Failed = map[entity.Partition][]string{}
	for _, s := range failed {
		index, hasLeader := applied[s.Partition]
		if hasLeader && index >= s.Failure.Index && time.Since(mg.replacedFailed[s.Partition]) >= replaceFailedInterval {
			in.Failed[s.Partition] = append(in.Failed[s.Partition], s.Server)
		}
	}
}
