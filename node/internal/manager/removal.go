package manager

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/placement"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/router"
	"github.com/trellisdb/trellis/node/internal/status"
	"github.com/trellisdb/trellis/node/internal/systables"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// RemoveMember removes a member permanently. It returns a Conflict error if no other member is
// active and alive, if a partition would lose its working majority or, unless force is set, if the
// member still has a replica of an application partition.
//
// The state machine does not check that another member remains, so two concurrent removals could
// each rely on the other's node. To prevent this, removals that were checked against the same set
// of removed members share a request ID. The state machine applies the first and ignores the others
// as duplicates. Their callers find that their member still exists, and repeat the check.
func (mg *Manager) RemoveMember(ctx context.Context, id entity.NodeID, force bool) error {
	ctx, cancel := router.WithMaxTimeout(ctx, mg.cfg.ProposeTimeout)
	defer cancel()
	for {
		if err := mg.cfg.Replicas.System().Await(ctx, time.Now()); err != nil {
			return err
		}
		members, _, err := mg.cfg.Tables.Members()
		if err != nil {
			return err
		}
		if systables.IsRemoved(members, id) {
			return nil
		}
		if err := mg.checkRemoval(members, id, force); err != nil {
			return err
		}
		if err := mg.checkMajorities(ctx, members, id); err != nil {
			return err
		}
		out, err := mg.cfg.Router.ProposeIn(ctx, entity.System, command.Command{
			Request: mg.removalRequestID(members), App: entity.Management, Op: command.SetMemberState{ID: id, State: entity.Removed},
		})
		if err != nil {
			return err
		}
		if out.Fault != nil {
			return out.Fault
		}
	}
}

// checkRemoval returns an error if a member must not be removed. It must cover every rejection of
// the state machine, because a rejection would be replayed to all removals with that request ID.
func (mg *Manager) checkRemoval(members []entity.Member, id entity.NodeID, force bool) error {
	if !slices.ContainsFunc(members, func(m entity.Member) bool { return m.ID == id }) {
		return fault.New(fault.EntityNotFound, "node %q is not a member of the cluster", id)
	}
	if !slices.ContainsFunc(members, func(m entity.Member) bool {
		return m.ID != id && m.State == entity.Active && mg.cfg.Members.Alive(m.ID)
	}) {
		return fault.New(fault.Conflict, "cannot remove node %s because no other node is active and alive; add, start or activate another node first", id)
	}
	if force {
		return nil
	}
	table, err := mg.cfg.Tables.Placements()
	if err != nil {
		return err
	}
	for _, pl := range table {
		if _, hasReplica := pl.Replica(id); hasReplica && pl.Partition != entity.System {
			return fault.New(fault.Conflict, "node %s still has a replica of partition %d; drain the node first, or use --force if it has failed", id, pl.Partition)
		}
	}
	return nil
}

// checkMajorities returns a Conflict error if a partition needs the member's vote for a working
// majority. A member that is down can always be removed, because its votes are already lost.
func (mg *Manager) checkMajorities(ctx context.Context, members []entity.Member, id entity.NodeID) error {
	table, err := mg.cfg.Tables.Placements()
	if err != nil {
		return err
	}
	if !mg.cfg.Members.Alive(id) {
		return nil
	}
	reports := mg.cfg.Reports.Fetch(ctx, members)
	leaders := status.Leaders(reports)
	var affected []entity.Partition
	for i := range table {
		if needsVote(&table[i], leaders[table[i].Partition], members, reports, id) {
			affected = append(affected, table[i].Partition)
		}
	}
	if len(affected) > 0 {
		return fault.New(fault.Conflict, "cannot remove node %s because partitions %v would have no working majority without it; "+
			"first start or remove the nodes that are down, wait for replicas to catch up, or drain this node", id, affected)
	}
	return nil
}

// needsVote reports whether a partition would lack a working majority without the given node. The
// leader is nil if no node has reported one.
func needsVote(pl *entity.Placement, leader *replica.Status, members []entity.Member, reports []status.Report, id entity.NodeID) bool {
	voters := plannedVoters(pl)
	if leader != nil {
		voters = votersOf(leader.Servers)
	}
	// Gossip needs several seconds to detect a failure. A node that does not respond counts as
	// running only if the partition has a leader, which may then depend on the node or run on it.
	isRunning := leader != nil
	working := 0
	for i := range reports {
		report := &reports[i]
		for _, r := range report.Partitions {
			if r.Partition != pl.Partition || r.Role == replica.RoleFailed {
				continue
			}
			followed, _ := entity.ParseServerID(r.Leader)
			isRunning = isRunning || report.Node == id || followed.Node == id
			canVote := r.Ready && r.Role != replica.RoleNonvoter && !report.DiskFull
			if report.Node != id && canVote && slices.Contains(voters, report.Node) {
				working++
			}
		}
	}
	if !isRunning || !slices.Contains(voters, id) {
		return false
	}
	// In a cluster of two nodes, the removed node hands over its vote before it exits. If another
	// member exists, the group first waits for a new replica, which can outlast the hand-over.
	if len(voters) == 2 && working == 1 {
		return slices.ContainsFunc(members, func(m entity.Member) bool { return m.State != entity.Removed && !slices.Contains(voters, m.ID) })
	}
	return 2*working <= len(voters)
}

// plannedVoters returns the nodes that a placement lists as voters.
func plannedVoters(pl *entity.Placement) (voters []entity.NodeID) {
	for _, r := range pl.Replicas {
		if r.Voter {
			voters = append(voters, r.Node)
		}
	}
	return voters
}

// votersOf returns the nodes that vote in a Raft configuration.
func votersOf(servers []placement.Server) (voters []entity.NodeID) {
	for _, s := range servers {
		if r, ok := entity.ParseServerID(s.ID); ok && s.Voter {
			voters = append(voters, r.Node)
		}
	}
	return voters
}

// removalRequestID returns the request ID of the next removal. All releases must derive the same
// ID. It depends on the cluster ID because a restored cluster starts with a new member table.
func (mg *Manager) removalRequestID(members []entity.Member) (id command.RequestID) {
	cluster := mg.cfg.Tables.StartupCluster()
	mac := hmac.New(sha256.New, cluster.Key[:])
	fmt.Fprintln(mac, "member removal", cluster.ID)
	for _, m := range members {
		if m.State == entity.Removed {
			fmt.Fprintln(mac, m.ID)
		}
	}
	copy(id[:], mac.Sum(nil))
	return id
}

// removeExpired removes one member that has been down for [Config.RemoveAfter] and has no vote in
// any partition. It does nothing unless every partition has a leader and matches its placement.
func (mg *Manager) removeExpired(ctx context.Context, members []entity.Member, table []entity.Placement, reports []status.Report) error {
	for _, m := range members {
		if !mg.hasExpired(&m) {
			continue
		}
		leaders := status.Leaders(reports)
		if slices.ContainsFunc(table, func(pl entity.Placement) bool {
			r, _ := pl.Replica(m.ID)
			return r.Voter || leaders[pl.Partition] == nil || mg.converged[pl.Partition] != pl.Version
		}) {
			continue
		}
		mg.cfg.Log.Warn("removing node that has been down for longer than remove-after", "node", m.ID, "down", mg.cfg.Outages.Downtime(&m))
		return mg.RemoveMember(ctx, m.ID, false)
	}
	return nil
}

// hasExpired reports whether a member has been down for long enough to be removed.
func (mg *Manager) hasExpired(m *entity.Member) bool {
	if mg.cfg.RemoveAfter <= 0 || m.State == entity.Removed {
		return false
	}
	// The time before this process started does not count, because the whole cluster may have been
	// stopped.
	downtime := min(mg.cfg.Outages.Downtime(m), time.Since(mg.cfg.Started))
	if downtime <= mg.cfg.RemoveAfter {
		return false
	}
	// A removal is permanent, so this leader must also have observed the outage itself for a while.
	// Otherwise, a jump of the clock could remove a node that is only restarting.
	observed := time.Since(mg.cfg.Outages.FirstSeen(m.ID))
	return observed > min(mg.cfg.ReplaceAfter, mg.cfg.RemoveAfter)
}
