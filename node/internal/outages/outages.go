package node

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// outageInterval is the interval at which a node checks for outages in order to log them.
const outageInterval = 5 * time.Second

// startupGrace is the time after its start for which a node ignores recorded outages. If the whole
// cluster was stopped, they include that time, and the other members are probably starting as well.
const startupGrace = 30 * time.Second

// outage holds monotonic times, so that a jump of the clock does not change its duration.
type outage struct {
	seen  time.Time // when this node, as the leader, first found the member down
	start time.Time // earlier than seen if a previous leader recorded the outage
}

// newOutage returns the outage of a member that this leader has just found to be down.
func (n *Node) newOutage(m *entity.Member) outage {
	now := time.Now()
	if m.DownSince == 0 {
		return outage{now, now}
	}
	// The clock of the previous leader may differ from the local one in either direction.
	elapsed := now.Sub(time.UnixMilli(m.DownSince))
	if responded, ok := n.peerResponded.Load(m.ID); ok {
		elapsed = min(elapsed, now.Sub(responded.(time.Time)))
	}
	return outage{now, now.Add(-max(0, elapsed))}
}

// recordOutages updates n.seenDown, and stores the start and the end of each outage in the member
// table. A member is down if gossip reports it as down or if its report is missing.
func (n *Node) recordOutages(ctx context.Context, members []entity.Member, reports []Report) (err error) {
	for _, m := range members {
		reported := slices.ContainsFunc(reports, func(r Report) bool { return r.Node == m.ID })
		op := command.SetMemberDown{ID: m.ID}
		if reported || m.State == entity.Removed && n.alive(m.ID) { // Removed members are not polled.
			delete(n.seenDown, m.ID)
		} else {
			if _, known := n.seenDown[m.ID]; !known {
				n.seenDown[m.ID] = n.newOutage(&m)
			}
			op.Since = n.seenDown[m.ID].start.UnixMilli()
		}
		if (op.Since == 0) != (m.DownSince == 0) {
			err = errors.Join(err, n.proposeSystem(ctx, op))
		}
	}
	return err
}

// downtime returns the duration of a member's current outage, or 0 if the member is up.
func (n *Node) downtime(m *entity.Member) time.Duration {
	o, down := n.seenDown[m.ID]
	switch {
	case !down:
		return 0
	case time.Since(n.started) < startupGrace:
		return time.Since(o.seen)
	}
	return time.Since(o.start)
}

// removeExpired removes one member that has been down for [Config.RemoveAfter] and has no vote in
// any partition. It does nothing unless every partition has a leader and matches its placement.
func (n *Node) removeExpired(ctx context.Context, members []entity.Member, table []entity.Placement, reports []Report) error {
	for _, m := range members {
		// A removal is permanent, so this leader must also have observed the outage itself for a while.
		// Otherwise, a jump of the clock could remove a node that is only restarting. The time before
		// this process started does not count, because the whole cluster may have been stopped.
		if n.cfg.RemoveAfter <= 0 || m.State == entity.Removed || min(n.downtime(&m), time.Since(n.started)) <= n.cfg.RemoveAfter ||
			time.Since(n.seenDown[m.ID].seen) <= min(n.cfg.ReplaceAfter, n.cfg.RemoveAfter) {
			continue
		}
		leaders := reportedLeaders(reports)
		if slices.ContainsFunc(table, func(pl entity.Placement) bool {
			r, _ := pl.Replica(m.ID)
			return r.Voter || leaders[pl.Partition] == nil || n.converged[pl.Partition] != pl.Version
		}) {
			continue
		}
		n.log.Warn("removing node that has been down for longer than remove-after", "node", m.ID, "down", n.downtime(&m))
		return n.removeMember(ctx, m.ID, false)
	}
	return nil
}

// logOutages logs the loss and the return of members and of partition leaders until ctx is
// canceled. The Raft and gossip libraries' own messages are too frequent for the default log level.
func (n *Node) logOutages(ctx context.Context) {
	tick := time.NewTicker(n.cfg.interval(outageInterval))
	defer tick.Stop()
	var down []entity.NodeID
	var leaderless []entity.Partition
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		down, leaderless = n.logDownMembers(down), n.logLeaderless(leaderless)
	}
}

// logDownMembers returns the unreachable members, and logs the differences from the previous list.
func (n *Node) logDownMembers(previous []entity.NodeID) (down []entity.NodeID) {
	members, err := n.Members()
	if err != nil {
		return previous // Other readers of the system partition report the error.
	}
	for _, m := range members {
		switch wasDown := slices.Contains(previous, m.ID); {
		case !m.Alive && !wasDown:
			n.log.Warn("node is unreachable", "node", m.ID, "address", m.GossipAddr)
		case m.Alive && wasDown:
			n.log.Info("node is reachable again", "node", m.ID)
		}
		if !m.Alive {
			down = append(down, m.ID)
		}
	}
	return down
}

// logLeaderless returns the partitions whose local replicas are out of date and have no leader. It
// logs them if they differ from the previous list.
func (n *Node) logLeaderless(previous []entity.Partition) (leaderless []entity.Partition) {
	for _, r := range n.running() {
		if !r.Current() && !r.Behind() {
			leaderless = append(leaderless, r.Partition())
		}
	}
	switch {
	case slices.Equal(leaderless, previous):
	case len(leaderless) > 0:
		n.log.Warn("partitions have no reachable leader; waiting for a quorum", "partitions", leaderless)
	default:
		n.log.Info("partitions have a leader again", "partitions", previous)
	}
	return leaderless
}
