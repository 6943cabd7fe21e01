package datadir

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/trellisdb/trellis/node/internal/links"
	"github.com/trellisdb/trellis/node/internal/peer"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// A node that starts from an old copy of its disk has forgotten votes and acknowledged entries, so
// a majority that includes it can lose writes. Nodes therefore remember each other's
// [storage.Generation], and compare them before a connection carries any message. See
// docs/design/repair.md#rolled-back-disks.

// generationInterval is the interval at which a node that has peers advances its generation.
const generationInterval = time.Second

var errRolledBack = newRejection(RolledBack, "it is an old copy, because another node has seen a later state of it")

// fenceGeneration is the generation that a node claims to have seen of a fenced node; see
// [Guard.isFenced]. No history contains it.
var fenceGeneration = storage.Generation{Count: math.MaxUint64}

// exchange sends a value of fixed size, and returns the value that the other end has sent.
func exchange[T any](conn io.ReadWriter, sent T) (received T, err error) {
	if err = binary.Write(conn, binary.BigEndian, sent); err == nil {
		err = binary.Read(conn, binary.BigEndian, &received)
	}
	return received, err
}

// CompareGenerations implements [peer.Config.Verify]. It fails if the data directory of either node
// is rejected. Each node checks its own history, because a copy of that history could be outdated
// when it arrives.
func (g *Guard) CompareGenerations(conn io.ReadWriter, id entity.NodeID) error {
	generations := g.cfg.Store.Generations()
	seen := generations.Peer(id)
	if g.isFenced(id) {
		seen = fenceGeneration
	}
	remote, err := exchange(conn, struct{ Sender, Receiver storage.Generation }{generations.Current(), seen})
	if err != nil {
		return err
	}
	if remote.Receiver != fenceGeneration {
		generations.Check(remote.Receiver)
	}
	own, code := g.own.Load(), 0
	if own == nil && generations.IsRolledBack() {
		own = errRolledBack
	}
	if own != nil {
		code = slices.Index(diskFaultCodes, own.fault)
	}
	remoteCode, err := exchange(conn, byte(code))
	switch {
	case own != nil:
		g.reject(own)
		return own
	case err != nil:
		return err
	case remoteCode != 0:
		f := diskFaultCodes[min(int(remoteCode), len(diskFaultCodes)-1)]
		if _, known := g.peers.Swap(id, f); !known {
			g.cfg.Log.Error("node has rejected its data directory", "node", id, "reason", f)
		}
		return fmt.Errorf("node %s has rejected its data directory", id)
	case remote.Receiver == fenceGeneration && seen == fenceGeneration:
		if _, known := g.peers.Swap(id, RepairedSeparately); !known {
			g.cfg.Log.Error("another part of this cluster was repaired separately; stop the nodes of one part", "node", id)
		}
		return fmt.Errorf("node %s was repaired separately", id)
	case remote.Receiver == fenceGeneration:
		removed := newRejection(fencedOff, "node %s reports that this node was removed, and that the system partition was repaired", id)
		g.reject(removed)
		return removed
	case seen == fenceGeneration:
		return fmt.Errorf("node %s was removed", id)
	}
	g.peers.Delete(id)
	if generations.Observe(id, remote.Sender) {
		select {
		case g.newRun <- struct{}{}:
		default:
		}
	}
	return nil
}

// handshake connects to the node at addr, only in order to compare generations.
func (g *Guard) handshake(ctx context.Context, addr string) {
	ctx, cancel := context.WithTimeout(ctx, links.DialTimeout)
	defer cancel()
	if conn, err := g.cfg.Links.Network().Dial(ctx, addr, peer.StreamRPC); err == nil {
		conn.Close()
	}
}

// dialMembers attempts a handshake at the addresses in the member table and at those that gossip
// discovers, because an old copy of the table lacks later members and address changes.
func (g *Guard) dialMembers(ctx context.Context, members []entity.Member) {
	cluster := g.cfg.Store.Identity().Cluster
	if cluster.IsZero() {
		return
	}
	var dials sync.WaitGroup
	defer dials.Wait()
	dialed := map[string]bool{}
	dial := func(id entity.NodeID, addr string) {
		if id == g.cfg.Members.Self() || dialed[addr] {
			return
		}
		dialed[addr] = true
		dials.Go(func() { g.handshake(ctx, addr) })
	}
	for _, m := range members {
		if m.State != entity.Removed {
			dial(m.ID, m.ClusterAddr)
		}
	}
	select {
	case <-g.cfg.Members.Gossip().Seeded():
	case <-time.After(links.DialTimeout):
	case <-ctx.Done():
	}
	for _, p := range g.cfg.Members.Gossip().Peers() {
		if p.Cluster == cluster {
			dial(p.ID, p.ClusterAddr)
		}
	}
}

// startGenerations starts a new generation and announces it. The node has announced the zero
// generation until now, because a peer that recorded the run of a copy would reject the original
// directory.
func (g *Guard) startGenerations(members []entity.Member) {
	_ = g.cfg.Store.Generations().Advance() // advanceGenerations retries, and logs a failure.
	g.advancing.Go(func() { g.advanceGenerations(g.cfg.WorkCtx) })
	g.cfg.Work.Go(func() { g.dialMembers(g.cfg.WorkCtx, members) })
}

// advanceGenerations advances this node's generation and saves those of its peers until ctx is
// canceled. A failure is not fatal, because it only makes a rollback harder to detect.
func (g *Guard) advanceGenerations(ctx context.Context) {
	tick := time.NewTicker(generationInterval)
	defer tick.Stop()
	for failed := false; ctx.Err() == nil; {
		select {
		case <-tick.C:
		case <-g.newRun:
		case <-ctx.Done():
		}
		if system := g.cfg.Replicas.System(); system != nil && system.Standalone() {
			continue
		}
		err := g.cfg.Store.Generations().Advance()
		if err != nil && !failed {
			g.cfg.Log.Warn("failed to advance the generation of the data directory; retrying", "error", err)
		}
		failed = err != nil
	}
}
