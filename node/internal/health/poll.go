package health

import (
	"context"
	"sync"
	"time"

	"github.com/trellisdb/trellis/node/internal/links"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// PollResponse is the response to the call with which nodes poll each other.
type PollResponse struct {
	health
	Leaderless links.LeaderlessTimes `json:"leaderless,omitempty"`
	// Generation belongs to Node, which is not the polled node if the address has been reassigned.
	Node       entity.NodeID      `json:"node"`
	Generation storage.Generation `json:"generation"`

	Delays links.ResponseDelays `json:"delays"`

	Time int64 `json:"time,omitempty"` // wall clock, in Unix milliseconds
}

// ServePoll responds to another node's [Monitor.PollPeers].
func (mon *Monitor) ServePoll() PollResponse {
	return PollResponse{
		health: mon.ownHealth(), Leaderless: mon.leaderlessTimes(), Node: mon.cfg.Members.Self(), Generation: mon.cfg.Store.Generations().Current(),
		Delays: mon.cfg.Links.Delays(), Time: mon.cfg.Clock.WallClock(time.Now()).UnixMilli(),
	}
}

// PollPeers updates the records of the other nodes' health, links, leaders and clocks. A live node
// that does not respond keeps its previous disk space.
func (mon *Monitor) PollPeers(ctx context.Context) {
	members, _, err := mon.cfg.Tables.Members()
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	tiers := make([]command.Tier, len(members))
	delays := make([]links.ResponseDelays, len(members))
	var wg sync.WaitGroup
	// Raft works without gossip, so the first comparison of clocks must not depend on it either.
	pollsAll := !mon.cfg.Clock.HasCompared() && mon.cfg.Replicas.System().Current()
	sent := time.Now()
	for i, m := range members {
		if m.State == entity.Removed {
			mon.cfg.Clock.ForgetPeer(m.ID)
		}
		isPeer := m.State != entity.Removed && m.ID != mon.cfg.Members.Self()
		isPolled := isPeer && (mon.cfg.Members.Alive(m.ID) || pollsAll)
		if !isPolled {
			mon.cfg.Disk.ForgetPeer(m.ID)
			mon.cfg.Links.ForgetLeaderless(m.ID)
			mon.peerHealth.Delete(m.ID)
			continue
		}
		tiers[i] = mon.cfg.Disk.TierOf(m.ID)
		wg.Go(func() {
			var s PollResponse
			if client, err := mon.cfg.Links.Client(m.ID); err == nil && client.Space(ctx, &s) == nil {
				tiers[i], delays[i] = s.MinTier(), s.Delays
				mon.cfg.Outages.RecordResponse(m.ID)
				mon.peerHealth.Store(m.ID, s.health)
				mon.cfg.Disk.RecordPeer(m.ID, s.Space)
				mon.cfg.Links.RecordLeaderless(m.ID, s.Leaderless)
				mon.cfg.Store.Generations().Observe(s.Node, s.Generation)
				mon.cfg.Clock.RecordPeer(m.ID, s.Time, sent)
			} else {
				mon.cfg.Links.ForgetLeaderless(m.ID)
				mon.peerHealth.Delete(m.ID)
			}
		})
	}
	wg.Wait()
	mon.cfg.Disk.RecordTiers(members, tiers)
	mon.cfg.Links.RecordDelays(members, delays)
}

// leaderlessTimes returns the local replicas that know no leader. A node with a wrong clock reports
// the system partition, so that no request is forwarded to it.
func (mon *Monitor) leaderlessTimes() links.LeaderlessTimes {
	if !mon.cfg.Opened() {
		return links.LeaderlessTimes{entity.System: 0}
	}
	if mon.cfg.Clock.Check() != nil {
		return links.LeaderlessTimes{entity.System: links.LeaderlessTimeout}
	}
	times := links.LeaderlessTimes{}
	for _, r := range mon.cfg.Replicas.All() {
		if d, ok := r.Leaderless(); r.Failure() != nil {
			times[r.Partition()] = max(d, links.LeaderlessTimeout)
		} else if ok {
			times[r.Partition()] = d
		}
	}
	return times
}
