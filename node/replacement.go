package node

import (
	"maps"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/systables"
	"github.com/trellisdb/trellis/storage/entity"
)

// voterTable holds the nodes that vote in each partition.
type voterTable map[entity.Partition][]entity.NodeID

// recordVoters updates n.reportedVoters from the leaders' reports. A partition without a leader
// keeps its previous entry. Calls must not be concurrent.
func (n *Node) recordVoters(members []MemberStatus) {
	var reports []Report
	for _, m := range members {
		if m.Report != nil {
			reports = append(reports, *m.Report)
		}
	}
	table := voterTable{}
	if previous := n.reportedVoters.Load(); previous != nil {
		maps.Copy(table, *previous)
	}
	for p, leader := range reportedLeaders(reports) {
		table[p] = votersOf(leader.Servers)
	}
	n.reportedVoters.Store(&table)
}

// knownVoters returns the voters of a partition according to the local replica, to its leader's
// last report or, if it has had no leader, to its placement. It returns nil if the partition has no
// local replica and this node has not collected any reports yet.
func (n *Node) knownVoters(pl *entity.Placement) (voters []entity.NodeID) {
	if r := n.replicas.Running(pl.Partition); r != nil {
		for _, voter := range r.Voters() {
			voters = append(voters, voter.Node)
		}
		return voters
	}
	reported := n.reportedVoters.Load()
	if reported == nil {
		return nil
	}
	if voters, ok := (*reported)[pl.Partition]; ok {
		return voters
	}
	return plannedVoters(pl)
}

// checkReplacement returns a NoQuorum error if this node replaces another member, and a partition
// still lacks a voter that the cluster can add. The node replaces a member whose name or address it
// has taken over, or that has been down since before the node joined.
//
// The node's own placements do not suffice, because the planner assigns only a few replicas at a
// time, may drop the former member's replica first, and may choose another node. The check uses
// only the current state of the cluster, so it also holds after a restart.
func (n *Node) checkReplacement(table []entity.Placement) error {
	members, _, err := n.tables.Members()
	if err != nil {
		return err
	}
	var joined int64
	if i := slices.IndexFunc(members, func(m entity.Member) bool { return m.ID == n.ID() }); i >= 0 {
		joined = members[i].Joined
	}
	var former []entity.NodeID
	for _, m := range members {
		if m.ID == n.ID() {
			continue
		}
		// The address identifies only a node with a random name, because named nodes can exchange their
		// addresses, as pods do. A standalone node has no address.
		address, err := n.members.Address(m.ID)
		hasAddress := n.cfg.Name == "" && err == nil && address == n.advertised.cluster
		wasDown := m.DownSince != 0 && m.DownSince <= joined
		if m.ID.Name() == n.ID().Name() || hasAddress || wasDown {
			former = append(former, m.ID)
		}
	}
	if len(former) == 0 {
		return nil
	}
	replication, err := n.tables.Replication()
	if err != nil {
		return err
	}
	for i := range table {
		pl := &table[i]
		voters, wanted := n.knownVoters(pl), replication
		if pl.Partition == entity.System {
			wanted = len(plannedVoters(pl))
		}
		for _, id := range former {
			if slices.Contains(voters, id) && !systables.IsRemoved(members, id) {
				return fault.New(fault.NoQuorum, `node %s is down, but still votes in partition %d; if this node replaces it, run "trellis cluster remove --force %[1]s"`, id, pl.Partition)
			}
		}
		hasRemovedVoter := slices.ContainsFunc(voters, func(id entity.NodeID) bool { return systables.IsRemoved(members, id) })
		hasCandidate := slices.ContainsFunc(members, func(m entity.Member) bool {
			planned, _ := pl.Replica(m.ID)
			isEligible := planned.Voter || pl.Partition != entity.System
			return isEligible && m.State == entity.Active && n.members.Alive(m.ID) && !slices.Contains(voters, m.ID)
		})
		if hasRemovedVoter || len(voters) < wanted && hasCandidate {
			return fault.New(fault.NoQuorum, "partition %d has lost a member, and has not regained all of its voters yet", pl.Partition)
		}
	}
	return nil
}
