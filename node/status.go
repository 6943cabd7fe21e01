package node

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/datadir"
	"github.com/trellisdb/trellis/node/internal/diskspace"
	"github.com/trellisdb/trellis/node/internal/placement"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/status"
	"github.com/trellisdb/trellis/storage/entity"
)

// DiskFault is the reason why a node has rejected its data directory.
type DiskFault = datadir.DiskFault

// These are the faults that a [Report] can contain; package datadir describes them.
const (
	RolledBack         = datadir.RolledBack
	Corrupt            = datadir.Corrupt
	OtherCluster       = datadir.OtherCluster
	RepairedSeparately = datadir.RepairedSeparately
)

// Report describes the status of a node.
type Report = status.Report

// KeyReport is the part of a [Report] that describes the encryption of stored secrets.
type KeyReport = status.KeyReport

// Failure describes why a replica has stopped.
type Failure = replica.Failure

// Partitions returns the status of each local replica, starting with the system partition.
func (n *Node) Partitions() []replica.Status {
	var out []replica.Status
	for _, r := range n.replicas.All() {
		out = append(out, r.Status())
	}
	return out
}

// Report returns the current status of this node.
func (n *Node) Report() Report {
	notServing := n.Serving(context.Background())
	r := Report{
		Node: n.ID(), Version: n.cfg.Version, DiskFull: n.DiskFull(), Space: n.disk.Measured(),
		Ready: n.Healthy(context.Background()) == nil, Serving: notServing == nil, Partitions: n.Partitions(),
		Archive:     n.archiveStatus(),
		Keys:        n.keys.report.Load(),
		Loads:       n.load.Loads(),
		WriteLoads:  n.load.WriteLoads(),
		Unreachable: n.links.UnreachablePeers(),
		DiskFaults:  n.guard.PeerFaults(),
		Corrupt:     n.store.Corrupt(),
		BackingUp:   n.backups.creating.Load(),
		Clock:       n.clock.Status(),
		DiskLatency: n.health.DiskLatency(),
		SlowDisk:    n.health.IsDiskSlow(),
	}
	if notServing != nil {
		r.NotServing = notServing.Error()
	}
	r.SchedulingDelay = n.load.SchedulingDelay()
	r.Received = time.Now()
	r.Time = n.clock.WallClock(r.Received).UnixMilli()
	return r
}

// MemberStatus describes a cluster member and its current status.
type MemberStatus struct {
	entity.Member
	Alive  bool
	Report *Report // nil if the member did not respond
}

// ClusterStatus is this node's view of the cluster, together with the members' status reports.
type ClusterStatus struct {
	Cluster     entity.ID
	Protocol    uint32
	Replication int // number of replicas per application partition, if the cluster has enough nodes
	Members     []MemberStatus
	Reseal      ResealStatus
	Placements  []entity.Placement
	Loads       Loads                                 // measurements of the partitions, according to the reports
	Weights     map[entity.Partition]placement.Weight // weights of the application partitions

	Verifications map[entity.Partition]entity.Verification
}

// reports returns the reports of the members that have responded.
func (s *ClusterStatus) reports() (reports []Report) {
	for _, m := range s.Members {
		if m.Report != nil {
			reports = append(reports, *m.Report)
		}
	}
	return reports
}

// ClockOffsets returns the time by which each member's clock is ahead of the median clock. It omits
// the members that have not reported their time. The error is the latency of a report.
func (s *ClusterStatus) ClockOffsets() map[entity.NodeID]time.Duration {
	now := time.Now()
	offsets := map[entity.NodeID]time.Duration{}
	for _, m := range s.Members {
		if m.Report != nil && m.Report.Time != 0 {
			offsets[m.ID] = time.UnixMilli(m.Report.Time).Add(now.Sub(m.Report.Received)).Sub(now)
		}
	}
	sorted := slices.Sorted(maps.Values(offsets))
	for id := range offsets {
		offsets[id] -= sorted[len(sorted)/2]
	}
	return offsets
}

// StuckPartitions returns the application partitions whose replicas cannot be moved off the given
// draining node. A partition is stuck if every node that could take over the replica already has a
// replica of that partition or lacks the disk space for it.
func (s *ClusterStatus) StuckPartitions(from entity.NodeID) (stuck []entity.Partition) {
	for i := range s.Placements {
		p := &s.Placements[i]
		if _, hasReplica := p.Replica(from); !hasReplica || p.Partition == entity.System {
			continue
		}
		others, free := 0, false
		for _, m := range s.Members {
			if m.ID == from || m.State != entity.Active || !m.Alive {
				continue
			}
			_, hasReplica := p.Replica(m.ID)
			if hasReplica {
				others++
			} else if s.hasSpace(m.Report, p.Partition) {
				free = true
			}
		}
		if !free && others < s.Replication {
			stuck = append(stuck, p.Partition)
		}
	}
	return stuck
}

// hasSpace reports whether the node that sent r, which may be nil, can store a replica of p.
func (s *ClusterStatus) hasSpace(r *Report, p entity.Partition) bool {
	return r == nil || r.SpareBytes() == nil || placement.Fits(s.Loads[p].Bytes, *r.SpareBytes())
}

// FailureTolerance returns the number of node failures that partition p can currently tolerate
// without losing its quorum. This is the number of ready, caught-up voters minus the quorum size.
// It is 0 if the partition has no leader or a configuration change is in progress.
func (s *ClusterStatus) FailureTolerance(p entity.Partition) int {
	spare, changing := s.spareVoters(p, nil)
	if changing {
		return 0
	}
	return max(0, spare)
}

// CriticalZones returns the sorted zones without which some partition has no majority of ready
// voters. It also reports whether any member has a zone. The members without one form the zone "".
func (s *ClusterStatus) CriticalZones() (zones []string, zoned bool) {
	for _, m := range s.Members {
		if m.State != entity.Removed {
			zones = append(zones, m.Zone)
			zoned = zoned || m.Zone != ""
		}
	}
	if !zoned {
		return nil, false
	}
	slices.Sort(zones)
	return slices.DeleteFunc(slices.Compact(zones), func(zone string) bool {
		return !slices.ContainsFunc(s.Placements, func(pl entity.Placement) bool {
			spare, _ := s.spareVoters(pl.Partition, &zone)
			return spare < 0
		})
	}), true
}

// spareVoters returns the number of ready, caught-up voters of p outside lostZone, which may be
// nil, minus the quorum size. It is negative without a leader. spareVoters also reports whether a
// configuration change is in progress.
func (s *ClusterStatus) spareVoters(p entity.Partition, lostZone *string) (spare int, changing bool) {
	var leader *replica.Status
	replicas := map[string]*replica.Status{} // replicas that can accept log entries, by server ID
	for _, m := range s.Members {
		if m.Report == nil {
			continue
		}
		for i := range m.Report.Partitions {
			r := &m.Report.Partitions[i]
			if r.Partition != p {
				continue
			}
			if !m.Report.DiskFull && (lostZone == nil || m.Zone != *lostZone) {
				replicas[r.Server] = r
			}
			if r.Role == replica.RoleLeader && (leader == nil || r.Term > leader.Term) {
				leader = r
			}
		}
	}
	if leader == nil {
		return -1, false
	}
	voters, healthy := 0, 0
	for _, server := range leader.Servers {
		if !server.Voter {
			continue
		}
		voters++
		r := replicas[server.ID]
		if r == nil || !r.Ready {
			continue
		}
		if r.Term == leader.Term && replica.CaughtUp(r.Held, leader.Commit) {
			healthy++
		}
	}
	return healthy - (voters/2 + 1), leader.Changing
}

// ClusterStatus collects the status reports of all members. It does not require a quorum, so the
// member and placement tables in the result may be stale.
func (n *Node) ClusterStatus(ctx context.Context) (ClusterStatus, error) {
	members, protocol, err := n.tables.Members()
	if err != nil {
		return ClusterStatus{}, err
	}
	table, err := n.tables.Placements()
	if err != nil {
		return ClusterStatus{}, err
	}
	s := ClusterStatus{Cluster: n.store.Identity().Cluster, Protocol: protocol, Placements: slices.Clone(table)}
	if s.Replication, err = n.tables.Replication(); err != nil {
		return ClusterStatus{}, err
	}
	if s.Verifications, err = n.tables.Verifications(); err != nil {
		return ClusterStatus{}, err
	}
	fetched := n.reports.Fetch(ctx, members)
	s.Loads = status.MergeLoads(fetched)
	s.Reseal = n.resealStatus(members, fetched)
	s.Weights = placement.Weights(s.Loads, n.cfg.MinWeightBytes)
	reports := map[entity.NodeID]*Report{}
	for _, r := range fetched {
		reports[r.Node] = &r
	}
	for _, m := range members {
		s.Members = append(s.Members, MemberStatus{Member: m, Alive: n.members.Alive(m.ID), Report: reports[m.ID]})
	}
	return s, nil
}

// Withdraw marks the node as not ready, so that all later calls to [Node.Serving] fail. The node
// continues to handle requests. Withdraw reports whether clients need time to move to other nodes,
// which is the case if the node was serving and is not the cluster's only node.
func (n *Node) Withdraw() bool {
	serving := n.Serving(context.Background()) == nil
	n.withdrawn.Store(true)
	return serving && !n.replicas.System().Standalone()
}

// Serving returns nil if the node can serve or forward requests. The node must have an up-to-date
// replica of the system partition, because every request reads it. Replicas of application
// partitions are not required. Possible error codes are NoQuorum, Stopping and Corrupt.
func (n *Node) Serving(context.Context) error {
	if n.stopping.Load() || n.withdrawn.Load() {
		return replica.Stopping()
	}
	if !n.formed.Load() {
		return fault.New(fault.NoQuorum, "this node does not belong to a cluster yet")
	}
	if err := n.tables.CheckProtocol(); err != nil {
		return err
	}
	if err := n.clock.Check(); err != nil {
		return err
	}
	if err := n.checkKeys(); err != nil {
		return err
	}
	if err := n.checkStalls(); err != nil {
		return err
	}
	if !n.replicas.System().Current() {
		return fault.New(fault.NoQuorum, "local replica of the system partition is not in sync with a leader")
	}
	if err := n.links.CheckReachable(); err != nil {
		return err
	}
	_, err := n.store.State().Applied(entity.System)
	return err
}

// Healthy returns nil if the node is serving, all of its replicas have caught up with their leaders
// and have their planned votes, and the replacement of its former member, if any, is complete.
// Possible error codes are NoQuorum, Stopping and Corrupt.
func (n *Node) Healthy(ctx context.Context) error {
	if err := n.Serving(ctx); err != nil {
		return err
	}
	for _, r := range n.replicas.AllRunning() {
		if !r.Ready() {
			return fault.New(fault.NoQuorum, "local replica of partition %d is not in sync with a leader", r.Partition())
		}
	}
	table, err := n.tables.Placements()
	if err != nil {
		return err
	}
	for _, pl := range table {
		planned, wanted := pl.Replica(n.ID())
		r := n.replicas.Running(pl.Partition)
		if wanted && r == nil {
			return fault.New(fault.NoQuorum, "local replica of partition %d has failed or is not open yet", pl.Partition)
		}
		if planned.Voter && !r.IsVoter() {
			return fault.New(fault.NoQuorum, "local replica of partition %d is not a voter yet", pl.Partition)
		}
	}
	return n.manager.CheckReplacement(table, n.advertised.cluster)
}

// healthyReplicas returns the leader of partition p, which may be nil, and its replicas that are
// ready and have no corrupt file, by server ID.
func (s *ClusterStatus) healthyReplicas(p entity.Partition) (leader *replica.Status, healthy map[string]replica.Status) {
	healthy = map[string]replica.Status{}
	for _, m := range s.Members {
		if m.Report == nil {
			continue
		}
		for i := range m.Report.Partitions {
			r := &m.Report.Partitions[i]
			if r.Partition != p || !r.Ready {
				continue
			}
			if r.Role == replica.RoleLeader && (leader == nil || r.Term > leader.Term) {
				leader = r
			}
			if m.Report.Corrupt[p] == "" {
				healthy[r.Server] = *r
			}
		}
	}
	return leader, healthy
}

// DiskSpace describes the file system of a node's data directory.
type DiskSpace = diskspace.Space

// DiskSpace returns the latest measurement of free disk space; see [diskspace.Monitor.Current].
func (n *Node) DiskSpace() DiskSpace { return n.disk.Current() }

// DiskFull reports whether this node's free disk space is below its reserve.
func (n *Node) DiskFull() bool { return n.disk.IsFull() }
