package node

import (
	"context"
	"sync"
	"time"

	"github.com/trellisdb/trellis/node/internal/links"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// pollResponse is the response to the call with which nodes poll each other.
type pollResponse struct {
	health
	Leaderless links.LeaderlessTimes `json:"leaderless,omitempty"` // omitted by release 0.2.0
	// Generation belongs to Node, which is not the polled node if the address has been reassigned.
	// Release 0.2 omits both fields.
	Node       entity.NodeID      `json:"node"`
	Generation storage.Generation `json:"generation"`

	Delays links.ResponseDelays `json:"delays"` // nil in release 0.2

	Time int64 `json:"time,omitempty"` // wall clock, in Unix milliseconds; omitted before release 0.3.1
}

func (n *Node) servePoll() pollResponse {
	return pollResponse{
		health: n.health(), Leaderless: n.leaderlessTimes(), Node: n.ID(), Generation: n.store.Generations().Current(),
		Delays: n.links.Delays(), Time: n.clock.WallClock(time.Now()).UnixMilli(),
	}
}

// pollPeers updates the records of the other nodes' health, links, leaders and clocks. A live node
// that does not respond keeps its previous disk space.
func (n *Node) pollPeers(ctx context.Context) {
	members, _, err := n.tables.Members()
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	tiers := make([]command.Tier, len(members))
	delays := make([]links.ResponseDelays, len(members))
	var wg sync.WaitGroup
	// Raft works without gossip, so the first comparison of clocks must not depend on it either.
	pollsAll := !n.clock.HasCompared() && n.replicas.System().Current()
	sent := time.Now()
	for i, m := range members {
		if m.State == entity.Removed {
			n.clock.ForgetPeer(m.ID)
		}
		if m.State == entity.Removed || m.ID == n.ID() || !n.members.Alive(m.ID) && !pollsAll {
			n.disk.ForgetPeer(m.ID)
			n.links.ForgetLeaderless(m.ID)
			n.peerHealth.Delete(m.ID)
			continue
		}
		tiers[i] = n.disk.TierOf(m.ID)
		wg.Go(func() {
			var s pollResponse
			if client, err := n.links.Client(m.ID); err == nil && client.Space(ctx, &s) == nil {
				tiers[i], delays[i] = s.MinTier(), s.Delays
				n.outages.RecordResponse(m.ID)
				n.peerHealth.Store(m.ID, s.health)
				n.disk.RecordPeer(m.ID, s.DiskSpace)
				n.links.RecordLeaderless(m.ID, s.Leaderless)
				n.store.Generations().Observe(s.Node, s.Generation)
				n.clock.RecordPeer(m.ID, s.Time, sent)
			} else {
				n.links.ForgetLeaderless(m.ID)
				n.peerHealth.Delete(m.ID)
			}
		})
	}
	wg.Wait()
	n.disk.RecordTiers(members, tiers)
	n.links.RecordDelays(members, delays)
}
