package datadir

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/storage/entity"
)

// isFenced reports whether a node must not connect, and must stop at its next handshake. After a
// repair of the system partition, the lost nodes can be a majority of the old group, which would
// consider itself the cluster. The tables do not distinguish them, so from then on this applies to
// every removed node that has left the placement of the system partition.
func (g *Guard) isFenced(id entity.NodeID) bool {
	table, err := g.cfg.Tables.Placements()
	if err != nil {
		return false
	}
	wasRepaired := len(table) > 0 && table[entity.System].Repair.Number != 0
	if !wasRepaired {
		return false
	}
	_, placed := table[entity.System].Replica(id)
	return !placed && g.cfg.Tables.WasRemoved(id)
}

// RunFence dials the fenced nodes that are running, until ctx is canceled. A node that was only
// paused or disconnected still has its connections, so it may not start a handshake itself.
func (g *Guard) RunFence(ctx context.Context) {
	for g.cfg.Members.Gossip() != nil && backoff.Sleep(ctx, time.Second) {
		for _, p := range g.cfg.Members.Gossip().Peers() {
			if g.isFenced(p.ID) {
				g.handshake(ctx, p.ClusterAddr)
			}
		}
	}
}
