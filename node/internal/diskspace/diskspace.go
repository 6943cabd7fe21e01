package node

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/links"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// DiskSpace describes the file system of a node's data directory. Nodes exchange it as JSON.
type DiskSpace struct {
	Free    uint64 `json:"free"`    // available space in bytes, including the reserve
	Reserve uint64 `json:"reserve"` // the node's [Config.MinFreeBytes]
}

// Low reports whether free space is below twice the reserve. Optional uses of the disk, such as
// keeping log entries for a stalled archive, must then stop.
func (s DiskSpace) Low() bool { return s.Free/2 < s.Reserve }

// DiskSpace returns the latest measurement of free disk space, which is taken every
// [Config.SpaceInterval]. It does not block. Until a measurement has succeeded, free space is
// reported as unlimited.
func (n *Node) DiskSpace() DiskSpace {
	if s := n.space.Load(); s != nil {
		return *s
	}
	return DiskSpace{Free: math.MaxInt64, Reserve: n.cfg.MinFreeBytes}
}

// minTier returns the lowest tier of commands for which there is enough free space.
func (s DiskSpace) minTier() command.Tier {
	switch {
	case s.Free >= s.Reserve:
		return command.TierOrdinary
	case s.Free >= s.Reserve/2:
		return command.TierSignIn
	case s.Free >= s.Reserve/4:
		return command.TierRecovery
	}
	return command.TierAlways
}

// Accepts describes the writes for which there is enough free space: "all", "sign-ins and deletes",
// "deletes" or "none".
func (s DiskSpace) Accepts() string { return acceptedWrites[s.minTier()] }

var acceptedWrites = map[command.Tier]string{
	command.TierOrdinary: "all", command.TierSignIn: "sign-ins and deletes", command.TierRecovery: "deletes", command.TierAlways: "none",
}

// diskFull returns the error for a request that is rejected because commands must have at least the
// given tier.
func diskFull(required command.Tier) *fault.Error {
	switch required {
	case command.TierAlways:
		return fault.New(fault.DiskFull, "disk is full; all writes are rejected until space is freed")
	case command.TierRecovery:
		return fault.New(fault.DiskFull, "disk is nearly full; only deletes and revocations are accepted until space is freed")
	}
	return fault.New(fault.DiskFull, "disk is nearly full; only sign-ins, deletes and revocations are accepted until space is freed")
}

// DiskFull reports whether this node's free disk space is below its reserve.
func (n *Node) DiskFull() bool { return n.DiskSpace().minTier() > command.TierOrdinary }

// fullPeers maps the other nodes that are below their reserve to the lowest tier that they accept.
type fullPeers map[entity.NodeID]command.Tier

// tierOf returns the lowest tier that a node accepts. It assumes that a node has enough space
// unless the node has reported otherwise.
func (n *Node) tierOf(id entity.NodeID) command.Tier {
	if id == n.ID() {
		return n.DiskSpace().minTier()
	}
	return max(command.TierOrdinary, (*n.fullPeers.Load())[id])
}

// majorityTier returns the lowest tier that a majority of the voters of r accept, and the voter
// that accepts the lowest tier. Nodes that are down cannot be part of the majority.
func (n *Node) majorityTier(r *replica.Replica) (tier command.Tier, best raft.ServerID) {
	var live []command.Tier
	voters := 0
	for _, s := range r.Servers() {
		voter, ok := entity.ParseServerID(string(s.ID))
		if !ok || s.Suffrage != raft.Voter {
			continue
		}
		if voters++; !n.alive(voter.Node) {
			continue
		}
		t := n.tierOf(voter.Node)
		if len(live) == 0 || t < slices.Min(live) {
			best = s.ID
		}
		live = append(live, t)
	}
	if len(live) <= voters/2 {
		return command.TierOrdinary, "" // The write will fail with NoQuorum, which is the more useful error.
	}
	slices.Sort(live)
	return live[voters/2], best
}

// checkSpace returns a DiskFull error if the leader r must not propose an encoded command, because
// its own disk or the disks of a majority of the voters are too full for the command's tier.
func (n *Node) checkSpace(r *replica.Replica, data []byte) *fault.Error {
	required := n.DiskSpace().minTier()
	if len(*n.fullPeers.Load()) > 0 {
		majority, _ := n.majorityTier(r)
		required = max(required, majority)
	}
	if required == command.TierOrdinary {
		return nil
	}
	cmds, err := command.DecodeEntry(command.AppendEncoded(nil, [][]byte{data}))
	if err == nil && cmds[0].Tier() >= required {
		return nil
	}
	n.counters.diskFull.Inc()
	return diskFull(required)
}

// measureSpace measures the free disk space, and logs a change of the accepted writes.
func (n *Node) measureSpace() error {
	free, err := n.store.FreeBytes()
	if err != nil {
		return err
	}
	before, now := n.DiskSpace().minTier(), DiskSpace{Free: free, Reserve: n.cfg.MinFreeBytes}
	n.space.Store(&now)
	switch tier := now.minTier(); {
	case tier == before:
	case tier == command.TierOrdinary:
		n.log.Info("disk space recovered; accepting writes", "free", free)
	default:
		n.log.Error("disk is nearly full; rejecting writes", "free", free, "reserve", now.Reserve, "accepted", now.Accepts())
	}
	return nil
}

// everySpaceInterval calls f at every [Config.SpaceInterval] until ctx is canceled.
func (n *Node) everySpaceInterval(ctx context.Context, f func()) {
	tick := time.NewTicker(n.cfg.SpaceInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			f()
		}
	}
}

// watchSpace keeps [Node.DiskSpace] up to date.
func (n *Node) watchSpace(ctx context.Context) {
	failed := false
	n.everySpaceInterval(ctx, func() {
		err := n.measureSpace()
		if err != nil && !failed { // Log only the first of consecutive failures.
			n.log.Warn("failed to read free disk space; cannot detect a full disk", "error", err)
		}
		failed = err != nil
	})
}

// watchPeerSpace polls the free disk space of the other nodes. It transfers the leadership of the
// partitions that would accept more writes under another leader.
func (n *Node) watchPeerSpace(ctx context.Context) {
	if n.network == nil {
		return
	}
	n.everySpaceInterval(ctx, func() {
		n.pollPeerSpace(ctx)
		n.avoidWrongClock(ctx)
		n.links.AvoidBrokenLinks(ctx)
		own := n.DiskSpace().minTier()
		if own == command.TierOrdinary {
			return
		}
		wait, cancel := context.WithTimeout(ctx, replica.ChangeTimeout)
		defer cancel()
		_ = forEachReplica(n.running(), func(r *replica.Replica) error {
			if majority, best := n.majorityTier(r); best != "" && majority < own {
				r.TransferLeadershipTo(wait, best)
			}
			return nil
		})
	})
}

// spaceResponse is the response to the call with which nodes poll each other.
type spaceResponse struct {
	DiskSpace
	Leaderless links.LeaderlessTimes `json:"leaderless,omitempty"` // omitted by release 0.2.0
	// Generation belongs to Node, which is not the polled node if the address has been reassigned.
	// Release 0.2 omits both fields.
	Node       entity.NodeID      `json:"node"`
	Generation storage.Generation `json:"generation"`

	Delays  links.ResponseDelays `json:"delays"` // nil in release 0.2
	Corrupt []entity.Partition   `json:"corrupt,omitempty"`

	Time int64 `json:"time,omitempty"` // wall clock, in Unix milliseconds; omitted before release 0.3.1
}

// pollPeerSpace updates the records of the other nodes' disk space, links, leaders and clocks. A
// live node that does not respond keeps its previous disk space.
func (n *Node) pollPeerSpace(ctx context.Context) {
	members, _, err := n.readMembers()
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	tiers := make([]command.Tier, len(members))
	delays := make([]links.ResponseDelays, len(members))
	var wg sync.WaitGroup
	// Raft works without gossip, so the first comparison of clocks must not depend on it either.
	pollsAll := !n.hasComparedClock() && n.hosted(entity.System).Current()
	sent := time.Now()
	for i, m := range members {
		if m.State == entity.Removed {
			n.forgetPeerClock(m.ID)
		}
		if m.State == entity.Removed || m.ID == n.ID() || !n.alive(m.ID) && !pollsAll {
			n.peerSpace.Delete(m.ID)
			n.links.ForgetLeaderless(m.ID)
			continue
		}
		tiers[i] = n.tierOf(m.ID)
		wg.Go(func() {
			var s spaceResponse
			if client, err := n.links.Client(m.ID); err == nil && client.Space(ctx, &s) == nil {
				tiers[i], delays[i] = s.minTier(), s.Delays
				n.outages.RecordResponse(m.ID)
				n.peerCorrupt.Store(m.ID, s.Corrupt)
				n.peerSpace.Store(m.ID, s.DiskSpace)
				n.links.RecordLeaderless(m.ID, s.Leaderless)
				n.store.Generations().Observe(s.Node, s.Generation)
				n.recordPeerClock(m.ID, s.Time, sent)
			} else {
				n.links.ForgetLeaderless(m.ID)
			}
		})
	}
	wg.Wait()
	full := fullPeers{}
	for i, t := range tiers {
		if t > command.TierOrdinary {
			full[members[i].ID] = t
		}
	}
	n.fullPeers.Store(&full)
	n.links.RecordDelays(members, delays)
}

// replicaSpace implements [replica.Space].
type replicaSpace struct{ n *Node }

// Remote implements [replica.Space].
func (s replicaSpace) Remote(id entity.NodeID) (free, floor uint64, known bool) {
	stored, _ := s.n.peerSpace.Load(id)
	space, known := stored.(DiskSpace)
	return space.Free, space.Reserve / 4, known
}

// Fuller implements [replica.Space].
func (s replicaSpace) Fuller(id entity.NodeID) bool {
	return s.n.tierOf(id) > s.n.DiskSpace().minTier()
}

// Local implements [replica.Space].
func (s replicaSpace) Local() (free, floor uint64) {
	space := s.n.DiskSpace()
	return space.Free, space.Reserve / 4
}

// reclaimIntervals is the number of space intervals between two attempts to free the space of
// deleted data, while the disk has enough space.
const reclaimIntervals = 30

// reclaimSpace frees the disk space of deleted data. While space is low, it does so without delay.
func (n *Node) reclaimSpace(ctx context.Context) {
	var next time.Time
	n.everySpaceInterval(ctx, func() {
		start, urgent := time.Now(), n.DiskSpace().Low()
		if !urgent && start.Before(next) {
			return
		}
		if err := n.store.Reclaim(ctx, urgent); err != nil && ctx.Err() == nil {
			n.log.Warn("failed to free the space of deleted data; retrying", "error", err)
		}
		// Spend at most a fifth of the time on these compactions.
		next = time.Now().Add(max(reclaimIntervals*n.cfg.SpaceInterval, 4*time.Since(start)))
	})
}
