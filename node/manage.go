package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/placement"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// These constants configure cluster management: the intervals at which leaders check the placement
// table and the Raft configurations, and the maximum number of voters in the system partition.
const (
	manageInterval     = 500 * time.Millisecond
	manageFastInterval = 10 * time.Millisecond
	reconcileInterval  = 250 * time.Millisecond
	systemVoters       = 5
)

// maxTransfers limits a node's concurrent leadership transfers to preferred replicas. Each one
// needs several new connections, and causes an election if they are not ready in time.
const maxTransfers = 2

// removalGrace is how long a running replica stays in its Raft group after it is removed from the
// placement table. During that time, its node forwards new requests to other nodes and completes
// in-flight requests. In-flight requests must complete locally, because a request that has already
// written data cannot be forwarded.
const removalGrace = 500 * time.Millisecond

// manageLoop keeps the placement table up to date while this node is the leader of the system
// partition. It polls more frequently until the table exists.
func (n *Node) manageLoop(ctx context.Context) {
	for {
		delay := n.cfg.interval(manageInterval)
		system := n.replicas.System()
		known := system.Leader()
		if !system.IsLeader() {
			n.outages.Reset()
			clear(n.converged)
			if leader, _ := known.Replica(); leader.Node == n.ID() { // The term is about to start.
				delay = manageFastInterval
			}
		} else if placed, err := n.manageOnce(ctx); err != nil && ctx.Err() == nil {
			n.log.Debug("failed to update cluster state; retrying", "error", err)
		} else if !placed {
			delay = n.cfg.interval(manageFastInterval)
		}
		select {
		case <-time.After(delay):
		case <-known.Changed():
		case <-ctx.Done():
			return
		}
	}
}

// manageOnce runs one iteration of manageLoop. It creates the cluster record and the initial
// placements if they are missing, and otherwise updates the placements based on membership and node
// health. It reports whether the placement table exists.
func (n *Node) manageOnce(ctx context.Context) (placed bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, replica.ChangeTimeout)
	defer cancel()
	if err := n.replicas.System().Await(ctx, time.Now()); err != nil {
		return false, err
	}
	cluster, err := n.ensureCluster(ctx)
	if err != nil {
		return false, err
	}
	members, protocol, err := n.tables.Members()
	if err != nil {
		return false, err
	}
	table, err := n.tables.Placements()
	if err != nil {
		return false, err
	}
	if len(table) == 0 {
		return false, n.createInitialPlacements(ctx, cluster, members, protocol)
	}
	if err := n.upgradeProtocol(ctx, members, protocol); err != nil {
		return false, err
	}
	reports := n.fetchReports(ctx, members)
	if formed := n.newlyFormed(table, reports); len(formed) > 0 {
		return true, n.setPlacements(ctx, formed)
	}
	hasReported := func(id entity.NodeID) bool {
		return slices.ContainsFunc(reports, func(r Report) bool { return r.Node == id })
	}
	if err := errors.Join(n.openPartitions(ctx, table, reports), n.outages.Update(ctx, members, hasReported), n.replan(ctx, members, table, reports)); err != nil {
		return true, err
	}
	return true, n.removeExpired(ctx, members, table, reports)
}

// ensureCluster returns the cluster record, creating it if necessary.
func (n *Node) ensureCluster(ctx context.Context) (entity.Cluster, error) {
	cluster, found, err := n.tables.ReadCluster()
	if err != nil || found {
		return cluster, err
	}
	cluster = entity.Cluster{ID: n.store.Identity().Cluster, Partitions: uint32(n.cfg.Partitions), Created: time.Now().UnixMilli()}
	if _, err := rand.Read(cluster.Key[:]); err != nil {
		return cluster, fmt.Errorf("generate cluster key: %w", err)
	}
	if err := n.router.ProposeSystem(ctx, command.InitCluster{Cluster: cluster}); err != nil {
		return cluster, fmt.Errorf("write cluster record: %w", err)
	}
	// Read the stored record, which may differ from the proposed one. If a cluster record already
	// existed, the state machine kept it and ignored the proposal.
	cluster, found, err = n.tables.ReadCluster()
	if err == nil && !found {
		err = fault.New(fault.Corrupt, "cluster record is missing after being written")
	}
	return cluster, err
}

// createInitialPlacements creates the placement table of a new cluster once all bootstrap nodes
// have registered as members. It upgrades the protocol version first, so that a new cluster can use
// all features from the start.
func (n *Node) createInitialPlacements(ctx context.Context, cluster entity.Cluster, members []entity.Member, protocol uint32) error {
	known := map[entity.NodeID]bool{}
	for _, m := range members {
		known[m.ID] = m.State != entity.Removed
	}
	var system []entity.Replica
	for _, s := range n.replicas.System().Servers() {
		r, ok := entity.ParseServerID(string(s.ID))
		if !ok || !known[r.Node] {
			return nil // A bootstrap node has not registered as a member yet. manageLoop will retry shortly.
		}
		r.Voter = s.Suffrage == raft.Voter
		system = append(system, r)
	}
	if err := n.upgradeProtocol(ctx, members, protocol); err != nil {
		return err
	}
	return n.setPlacements(ctx, placement.Initial(members, cluster.Partitions, n.cfg.Replication, system))
}

// setPlacements writes placements to the placement table in batches of up to 128 per command.
func (n *Node) setPlacements(ctx context.Context, list []entity.Placement) error {
	const batchSize = 128
	for len(list) > 0 {
		head := list[:min(batchSize, len(list))]
		if err := n.router.ProposeSystem(ctx, command.SetPlacements{Placements: head}); err != nil {
			return fmt.Errorf("write replica placements: %w", err)
		}
		list = list[len(head):]
	}
	return nil
}

// upgradeProtocol raises the cluster's protocol version to the highest version that all members
// support.
func (n *Node) upgradeProtocol(ctx context.Context, members []entity.Member, now uint32) error {
	all := max(cmp.Or(n.cfg.MaxProtocol, entity.Protocol), entity.OldestProtocol)
	for _, m := range members {
		if m.State != entity.Removed {
			all = min(all, m.Protocol)
		}
	}
	if all <= now {
		return nil
	}
	return n.router.ProposeSystem(ctx, command.SetProtocol{Version: all})
}

// fetchReports returns the status reports of this node and of all live members that respond.
func (n *Node) fetchReports(ctx context.Context, members []entity.Member) []Report {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	reports := []Report{n.Report()}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, m := range members {
		if m.State == entity.Removed || m.ID == n.ID() || !n.members.Alive(m.ID) {
			continue
		}
		client, err := n.links.Client(m.ID)
		if err != nil {
			continue
		}
		wg.Go(func() {
			var r Report
			if client.Report(ctx, &r) == nil {
				r.received = time.Now()
				mu.Lock()
				defer mu.Unlock()
				reports = append(reports, r)
			}
		})
	}
	wg.Wait()
	return reports
}

// newlyFormed finds the partitions that have elected their first leader. It returns their
// placements with the Formed field set to true.
func (n *Node) newlyFormed(table []entity.Placement, reports []Report) []entity.Placement {
	led := map[entity.Partition]bool{}
	for i := range reports {
		for _, p := range reports[i].Partitions {
			if p.Role == replica.RoleLeader && p.Ready {
				led[p.Partition] = true
			}
		}
	}
	var list []entity.Placement
	for _, pl := range table {
		if !pl.Formed && led[pl.Partition] {
			pl.Formed = true
			pl.Version++
			list = append(list, pl)
		}
	}
	return list
}

// replan runs the placement planner and writes the resulting changes to the placement table.
func (n *Node) replan(ctx context.Context, members []entity.Member, table []entity.Placement, reports []Report) error {
	replication, err := n.tables.Replication()
	if err != nil {
		return err
	}
	now := time.Now()
	in := placement.Cluster{Placements: table, Unsettled: map[entity.Partition]bool{}, Replication: replication, SystemVoters: systemVoters}
	receiving := countIncoming(table, reports)
	for _, m := range members {
		down := n.outages.IsDown(m.ID)
		in.Nodes = append(in.Nodes, placement.Node{
			Member: m, Down: down, Dead: n.outages.Downtime(&m) > n.cfg.ReplaceAfter, Receiving: receiving[m.ID],
			Departing: m.State == entity.Removed && !down,
		})
	}
	n.recordConverged(table, reports)
	for _, pl := range table {
		if n.converged[pl.Partition] != pl.Version {
			in.Unsettled[pl.Partition] = true
		}
	}
	if err := n.holdDisputed(&in); err != nil {
		return err
	}
	n.addLoads(&in, reports)
	n.addFailures(&in, reports)
	changes := placement.Plan(in)
	list := make([]entity.Placement, len(changes))
	for i, c := range changes {
		n.log.Info("changing partition placement", "partition", c.Placement.Partition, "why", c.Why)
		list[i] = c.Placement
		if c.ForFailure {
			n.replacedFailed[c.Placement.Partition] = now
		}
		if c.ForWeight {
			n.movedForWeight[c.Placement.Partition] = now
		}
	}
	return n.setPlacements(ctx, list)
}

// reportedLeaders returns the status of the leader with the highest term in each partition.
func reportedLeaders(reports []Report) map[entity.Partition]*replica.Status {
	leaders := map[entity.Partition]*replica.Status{}
	for i := range reports {
		for j := range reports[i].Partitions {
			r := &reports[i].Partitions[j]
			if other := leaders[r.Partition]; r.Role == replica.RoleLeader && (other == nil || r.Term > other.Term) {
				leaders[r.Partition] = r
			}
		}
	}
	return leaders
}

// countIncoming returns each node's number of planned application replicas that are not voters yet.
// It omits failed replicas and partitions without a leader, which transfer nothing and must not
// block repairs.
func countIncoming(table []entity.Placement, reports []Report) map[entity.NodeID]int {
	counts, leaders := map[entity.NodeID]int{}, reportedLeaders(reports)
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
func reportedFailed(reports []Report, p entity.Partition, r entity.Replica) bool {
	return slices.ContainsFunc(reports, func(report Report) bool {
		return slices.ContainsFunc(report.Partitions, func(s replica.Status) bool {
			return s.Failure != nil && s.Partition == p && s.Server == r.ServerID()
		})
	})
}

// recordConverged records the partitions whose Raft configuration, as reported by their leader,
// matches their placement. It stores the version of each such placement in n.converged. The entry
// of a partition that has no leader is left unchanged.
func (n *Node) recordConverged(table []entity.Placement, reports []Report) {
	leaders := reportedLeaders(reports)
	for _, pl := range table {
		switch leader := leaders[pl.Partition]; {
		case leader == nil:
		case placement.Settled(pl, leader.Servers):
			n.converged[pl.Partition] = pl.Version
		default:
			delete(n.converged, pl.Partition)
		}
	}
}

// reconcileLoop adjusts the Raft configuration of each partition led by this node to match the
// placement table. It runs until ctx is canceled.
func (n *Node) reconcileLoop(ctx context.Context) {
	tick := time.NewTicker(n.cfg.interval(reconcileInterval))
	defer tick.Stop()
	type observation struct {
		version uint64
		first   time.Time
	}
	seen := map[entity.Partition]observation{}
	for {
		table, err := n.tables.CurrentPlacements(ctx)
		if err != nil && ctx.Err() == nil {
			n.log.Debug("failed to read placement table", "error", err)
		}
		var wg sync.WaitGroup
		for _, pl := range table {
			if seen[pl.Partition].version != pl.Version {
				seen[pl.Partition] = observation{pl.Version, time.Now()}
			}
			if r := n.replicas.Running(pl.Partition); r != nil && r.IsLeader() {
				if time.Since(seen[pl.Partition].first) < removalGrace && n.removesLiveReplica(r, &pl) {
					continue
				}
				wg.Go(func() {
					if err := r.Reconcile(ctx, &pl); err != nil && ctx.Err() == nil {
						n.log.Info("failed to change Raft configuration; retrying", "partition", pl.Partition, "error", err)
					}
				})
			}
		}
		wg.Wait()
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// removesLiveReplica reports whether the Raft group of r includes a replica that runs on a live
// node but is absent from the placement pl.
func (n *Node) removesLiveReplica(r *replica.Replica, pl *entity.Placement) bool {
	return slices.ContainsFunc(r.Servers(), func(s raft.Server) bool {
		other, ok := entity.ParseServerID(string(s.ID))
		_, wanted := pl.Replica(other.Node)
		return ok && !wanted && n.members.Alive(other.Node)
	})
}
