package manager

import (
	"maps"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/status"
	"github.com/trellisdb/trellis/node/internal/systables"
	"github.com/trellisdb/trellis/storage/entity"
)

// voterTable holds the nodes that vote in each partition.
type voterTable map[entity.Partition][]entity.NodeID

// RecordVoters stores the voters in the leaders' reports for [Manager.CheckReplacement]. A
// partition without a leader keeps its previous entry. Calls must not be concurrent.
func (mg *Manager) RecordVoters(reports []status.Report) {
	table := voterTable{}
	if previous := mg.reportedVoters.Load(); previous != nil {
		maps.Copy(table, *previous)
	}
	for p, leader := range status.Leaders(reports) {
		table[p] = votersOf(leader.Servers)
	}
	mg.reportedVoters.Store(&table)
}

// knownVoters returns the voters of a partition according to the local replica, to its leader's
// last report or, if it has had no leader, to its placement. It returns nil if the partition has no
// local replica and this node has not collected any reports yet.
func (mg *Manager) knownVoters(pl *entity.Placement) (voters []entity.NodeID) {
	if r := mg.cfg.Replicas.Running(pl.Partition); r != nil {
		for _, voter := range r.Voters() {
			voters = append(voters, voter.Node)
		}
		return voters
	}
	reported := mg.reportedVoters.Load()
	if reported == nil {
		return nil
	}
	if voters, ok := (*reported)[pl.Partition]; ok {
		return voters
	}
	return plannedVoters(pl)
}

// CheckReplacement returns a NoQuorum error if this node replaces another member, and a partition
// still lacks a voter that the cluster can add. The node replaces a member whose name or address it
// has taken over, that has been down since before the node joined, or that joined earlier and has
// never been in contact with it.
//
// The node's own placements do not suffice, because the planner assigns only a few replicas at a
// time, may drop the former member's replica first, and may choose another node. The check uses
// only the current state of the cluster, so it also holds after a restart.
func (mg *Manager) CheckReplacement(table []entity.Placement, ownAddress string) error {
	members, _, err := mg.cfg.Tables.Members()
	if err != nil {
		return err
	}
	var joined int64
	if i := slices.IndexFunc(members, func(m entity.Member) bool { return m.ID == mg.cfg.Members.Self() }); i >= 0 {
		joined = members[i].Joined
	}
	var former []entity.NodeID
	for _, m := range members {
		if m.ID == mg.cfg.Members.Self() {
			continue
		}
		// The address identifies only a node with a random name, because named nodes can exchange their
		// addresses, as pods do. A standalone node has no address.
		address, err := mg.cfg.Members.Address(m.ID)
		hasAddress := mg.cfg.HasRandomName && err == nil && address == ownAddress
		wasDown := m.DownSince != 0 && m.DownSince <= joined
		// The cluster can record an outage after the replacement has joined. The data directory stores
		// a generation for every peer that has completed a handshake.
		wasNeverSeen := m.Joined <= joined && mg.cfg.Store.Generations().Peer(m.ID).Count == 0
		if m.ID.Name() == mg.cfg.Members.Self().Name() || hasAddress || wasDown || wasNeverSeen {
			former = append(former, m.ID)
		}
	}
	if len(former) == 0 {
		return nil
	}
	replication, err := mg.cfg.Tables.Replication()
	if err != nil {
		return err
	}
	for i := range table {
		pl := &table[i]
		voters := mg.knownVoters(pl)
		wanted := replication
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
			return isEligible && m.State == entity.Active && mg.cfg.Members.Alive(m.ID) && !slices.Contains(voters, m.ID)
		})
		if hasRemovedVoter || (len(voters) < wanted && hasCandidate) {
			return fault.New(fault.NoQuorum, "partition %d has lost a member, and has not regained all of its voters yet", pl.Partition)
		}
	}
	return nil
}
