package node

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/gossip"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/storage/entity"
)

// shareAssembly forms a cluster from the shares of a restore. The node with share 1 collects the
// join requests of the others, and opens no replica until it has all. See
// docs/design/backups.md#shares.
type shareAssembly struct {
	local *recovery.ShareRecord // nil unless the node was started from a share that has no cluster yet
	mu    struct {
		sync.Mutex
		offers map[uint32]rpc.Join // latest request of each share; nil unless the node is collecting
	}
}

// loadShare initializes n.shares. It must run before the node accepts connections.
func (n *Node) loadShare() error {
	table, err := n.tables.Placements()
	if err != nil {
		return err
	}
	if len(table) > 1 {
		return nil
	}
	s, err := recovery.ReadShare(n.store, n.cfg.Storage.Dir)
	switch {
	case s == nil:
		return err
	case len(n.cfg.Secret) == 0 || (s.Number > 1 && len(n.cfg.Join) == 0):
		return fmt.Errorf("data directory contains only share %s of a restore; every share must have cluster-secret, and the others must join share 1", s.Share)
	}
	n.shares.local, n.cfg.Expect = s, 1 // The node must not take part in the bootstrap of an empty cluster.
	return nil
}

// assembleShares waits for all shares and places their partitions, if this node has share 1.
func (n *Node) assembleShares(ctx context.Context) error {
	a := &n.shares
	if a.local == nil || a.local.Number != 1 {
		return nil
	}
	a.mu.Lock()
	a.mu.offers = map[uint32]rpc.Join{1: {Member: n.localMember()}}
	a.mu.Unlock()
	for lastLogged := (time.Time{}); ; {
		a.mu.Lock()
		members, missing := n.offeredShares()
		complete := len(members) == int(a.local.Count)
		if complete {
			a.mu.offers = nil
		}
		a.mu.Unlock()
		if complete {
			n.log.Info("all shares of the restore are present")
			return a.local.WriteTopology(n.store.State(), n.store.Identity().Cluster, members)
		}
		waitingFor := fmt.Sprintf("shares %v of %d", missing, a.local.Count)
		if len(missing) > 0 && time.Since(lastLogged) > 10*time.Second {
			lastLogged = time.Now()
			n.log.Warn("restore is incomplete; waiting", "for", waitingFor)
		}
		if !backoff.Sleep(ctx, n.cfg.interval(joinPollInterval)) {
			return fmt.Errorf("restore is incomplete: wait for %s: %w", waitingFor, context.Cause(ctx))
		}
	}
}

// offeredShares returns the nodes that have stored this cluster's ID, ordered by share, and the
// shares that no live node has offered. The caller must hold n.shares.mu.
func (n *Node) offeredShares() (committed []entity.Member, missing []uint32) {
	committed = append(committed, n.localMember())
	for number := uint32(2); number <= n.shares.local.Count; number++ {
		if j, ok := n.shares.mu.offers[number]; !ok || !n.members.Alive(j.Member.ID) {
			missing = append(missing, number)
		} else if j.Cluster == n.store.Identity().Cluster {
			committed = append(committed, j.Member)
		}
	}
	return committed, missing
}

// collectShare records a join request, and reports whether the node collects shares. It returns
// an error until all are present, so that a wrong share can be replaced without the others.
func (n *Node) collectShare(j rpc.Join) (collecting bool, err error) {
	a := &n.shares
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.offers == nil || j.Share == nil {
		return false, nil
	}
	offered := recovery.Share{Number: j.Share.Number, Count: j.Share.Count}
	if offered.Count != a.local.Count || j.Share.Point != a.local.Point {
		return true, fault.New(fault.IllegalArgument, "share %s with restore point %s does not match share %s with restore point %s; "+
			"restore all shares with the same --from, --at and number of shares", offered, j.Share.Point, a.local.Share, a.local.Point)
	}
	for number, other := range a.mu.offers {
		id := other.Member.ID
		if id == j.Member.ID {
			continue
		}
		conflicts := number == offered.Number || id.Name() == j.Member.ID.Name()
		if !conflicts {
			continue
		}
		if n.members.Alive(id) {
			return true, fault.New(fault.Conflict, "node %s already has share %d/%d; each node must have its own share and its own name", id, number, offered.Count)
		}
		delete(a.mu.offers, number)
	}
	a.mu.offers[offered.Number] = j
	if _, missing := n.offeredShares(); len(missing) > 0 {
		return true, fault.New(fault.NoQuorum, "restore is incomplete; shares %v of %d are missing", missing, offered.Count)
	}
	return true, nil
}

// checkLateShare rejects a share that is not part of this running cluster, because its node would
// mistake its data for replicas of the cluster's partitions.
func (n *Node) checkLateShare(j rpc.Join) error {
	if j.Share == nil {
		return nil
	}
	members, _, err := n.tables.Members()
	if err != nil {
		return err
	}
	if slices.ContainsFunc(members, func(m entity.Member) bool { return m.ID == j.Member.ID }) {
		return nil
	}
	return fault.New(fault.IllegalArgument, "node %s has share %d/%d of a restore, but cluster %s was formed without it; "+
		"check that join names the restored nodes, and not the original cluster; only if this is the restored cluster, join it with an empty data directory",
		j.Member.ID, j.Share.Number, j.Share.Count, n.store.Identity().Cluster)
}

// offer returns the description of the local share for a join request to the given nodes, or nil if
// the node has no share.
func (a *shareAssembly) offer(peers []gossip.Peer) (*rpc.Share, error) {
	if a.local == nil {
		return nil, nil
	}
	for _, p := range peers {
		if p.Cluster != peers[0].Cluster {
			return nil, fmt.Errorf("nodes %s and %s belong to different clusters; join must name only restored nodes, and only one node may have share 1/%d", peers[0].ID, p.ID, a.local.Count)
		}
	}
	return &rpc.Share{Number: a.local.Number, Count: a.local.Count, Point: a.local.Point}, nil
}
