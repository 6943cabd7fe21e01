package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/placement"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Cluster returns the cluster record from the local replica of the system partition. While that
// replica cannot be read, the number of partitions is the last known one.
func (n *Node) Cluster() entity.Cluster { return n.tables.Cluster() }

// CountPartitions performs a linearizable read of the number of application partitions.
func (n *Node) CountPartitions(ctx context.Context) (uint32, error) {
	if err := n.tables.AwaitCurrent(ctx); err != nil {
		return 0, err
	}
	cluster, _, err := n.tables.ReadCluster()
	return cluster.Partitions, err
}

// PlanPartitions returns the operation that raises the number of application partitions to total,
// or nil if that is the current number. It returns an IllegalArgument error if total is lower or
// exceeds the limit, and a Conflict error while a member is down or too many disks are full.
func (n *Node) PlanPartitions(ctx context.Context, total uint32) (command.Op, error) {
	s, err := n.statusForScaling(ctx)
	if err != nil {
		return nil, err
	}
	current := uint32(len(s.Placements) - 1)
	if total == current {
		return nil, nil
	}
	if total < current || total > command.MaxPartitions {
		return nil, fault.New(fault.IllegalArgument, "partitions must be between the current number, %d, and %d (got %d)", current, command.MaxPartitions, total)
	}
	members, err := s.membersForNewPartitions()
	if err != nil {
		return nil, err
	}
	return command.AddPartitions{Placements: placement.Extend(members, s.Placements, total, s.Replication)}, nil
}

// statusForScaling returns an up-to-date status for adding partitions or moving applications.
func (n *Node) statusForScaling(ctx context.Context) (ClusterStatus, error) {
	if err := n.tables.AwaitCurrent(ctx); err != nil {
		return ClusterStatus{}, err
	}
	return n.ClusterStatus(ctx)
}

// membersForNewPartitions returns the active members whose disks are not full. It returns a
// Conflict error if too few remain or any member is down, because the replicas of a partition
// cannot be replaced until it has had a leader.
func (s *ClusterStatus) membersForNewPartitions() (active []entity.Member, err error) {
	var full []entity.NodeID
	for _, m := range s.Members {
		if m.State != entity.Removed && m.Report == nil {
			return nil, fault.New(fault.Conflict, "cannot add a partition while node %s is down; start or remove it", m.ID)
		}
		if m.State == entity.Active && m.Report.DiskFull {
			full = append(full, m.ID)
		} else if m.State == entity.Active {
			active = append(active, m.Member)
		}
	}
	if len(full) > 0 && len(active) < s.Replication {
		return nil, fault.New(fault.Conflict, "cannot add a partition while the disks of nodes %v are nearly full; free space or add nodes", full)
	}
	if len(active) == 0 {
		return nil, fault.New(fault.Conflict, "cannot add a partition while all nodes are draining")
	}
	return active, nil
}

// Restriction specifies why a partition receives no new applications. The zero value means that it
// receives them.
type Restriction struct {
	Pending     bool         // whether the partition still lacks its first leader or timeline
	DedicatedTo entity.AppID // application for which the partition was added, or 0
}

// Restrictions reads the restrictions of all partitions. A partition is dedicated only while its
// application is in it or is being copied to it, because partitions cannot be removed.
func (n *Node) Restrictions() (_ map[entity.Partition]Restriction, err error) {
	view := n.store.State().View(entity.System)
	defer func() { err = errors.Join(err, view.Close()) }()
	all := map[entity.Partition]Restriction{}
	moves, err := tables.Values(view, tables.Moves)
	if err == nil {
		err = tables.Each(view, tables.PendingPartitions, func(p entity.Partition, _ struct{}) { all[p] = Restriction{Pending: true} })
	}
	if err != nil {
		return nil, err
	}
	return all, tables.Scan(view, tables.DedicatedPartitions, 0, func(p entity.Partition, number uint32) (bool, error) {
		app := entity.AppID(number)
		route, _, err := tables.Routes.Get(view, app)
		if route.Partition == p || slices.ContainsFunc(moves, func(m entity.Move) bool { return m.App == app && m.To == p && !m.IsFinished() }) {
			all[p] = Restriction{Pending: all[p].Pending, DedicatedTo: app}
		}
		return true, err
	})
}

// ChoosePartition returns a partition without a [Restriction] for a new application. It prefers the
// partitions that have a leader, then those whose weight is not above the mean, then the fewest
// applications other than sandboxes, and then the fewest applications in total. A sandbox skips the
// third criterion, because all sandboxes would otherwise be assigned to the same partition.
func (n *Node) ChoosePartition(sandbox bool) (entity.Partition, error) {
	counts, countErr := n.load.CountApplications()
	table, tableErr := n.tables.Placements() // Read it first, so that the restrictions cover all of its partitions.
	restricted, err := n.Restrictions()
	if err = cmp.Or(countErr, tableErr, err); err != nil {
		return 0, fmt.Errorf("choose a partition: %w", err)
	}
	var candidates []entity.Partition // includes at least the cluster's initial partitions
	var sum placement.Weight
	known := n.load.Weights()
	led := map[entity.Partition]bool{}
	for i := range table {
		if p := table[i].Partition; p != entity.System && restricted[p] == (Restriction{}) {
			candidates, led[p] = append(candidates, p), n.links.MayHaveLeader(&table[i])
			sum += known[p]
		}
	}
	isLight := func(p entity.Partition) bool { return known[p]*placement.Weight(len(candidates)) <= sum }
	return slices.MinFunc(candidates, func(a, b entity.Partition) int {
		regular := counts.Regular(a) - counts.Regular(b)
		total := regular + counts.Sandboxes(a) - counts.Sandboxes(b)
		if sandbox {
			regular = 0
		}
		return cmp.Or(trueFirst(led[a], led[b]), trueFirst(isLight(a), isLight(b)), regular, total)
	}), nil
}

// trueFirst is a comparison function that orders true before false.
func trueFirst(a, b bool) int { return cmp.Compare(toFloat(b), toFloat(a)) }
