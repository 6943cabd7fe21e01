package node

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
// [Node.isFenced]. No history contains it, so a node of release 0.3 also stops.
var fenceGeneration = storage.Generation{Count: math.MaxUint64}

// rollbackGuard is the state of a node's rollback detection.
type rollbackGuard struct {
	newRun chan struct{} // signals that a peer has restarted; has a capacity of one
	// advancing tracks advanceGenerations separately from Node.work, because a hung disk blocks it.
	advancing sync.WaitGroup
}

// exchange sends a value of fixed size, and returns the value that the other end has sent.
func exchange[T any](conn io.ReadWriter, sent T) (received T, err error) {
	if err = binary.Write(conn, binary.BigEndian, sent); err == nil {
		err = binary.Read(conn, binary.BigEndian, &received)
	}
	return received, err
}

// compareGenerations implements [peer.Config.Verify]. It fails if the data directory of either node
// is rejected. Each node checks its own history, because a copy of that history could be outdated
// when it arrives.
func (n *Node) compareGenerations(conn io.ReadWriter, id entity.NodeID) error {
	g := n.store.Generations()
	seen := g.Peer(id)
	if n.isFenced(id) {
		seen = fenceGeneration
	}
	remote, err := exchange(conn, struct{ Sender, Receiver storage.Generation }{g.Current(), seen})
	if err != nil {
		return err
	}
	if remote.Receiver != fenceGeneration {
		g.Check(remote.Receiver)
	}
	own, code := n.rejections.own.Load(), 0
	if own == nil && g.IsRolledBack() {
		own = errRolledBack
	}
	if own != nil {
		code = slices.Index(diskFaultCodes, own.fault)
	}
	remoteCode, err := exchange(conn, byte(code))
	switch {
	case own != nil:
		n.reject(own)
		return own
	case err != nil:
		return err
	case remoteCode != 0:
		f := diskFaultCodes[min(int(remoteCode), len(diskFaultCodes)-1)]
		if _, known := n.rejections.peers.Swap(id, f); !known {
			n.log.Error("node has rejected its data directory", "node", id, "reason", f)
		}
		return fmt.Errorf("node %s has rejected its data directory", id)
	case remote.Receiver == fenceGeneration && seen == fenceGeneration:
		if _, known := n.rejections.peers.Swap(id, RepairedSeparately); !known {
			n.log.Error("another part of this cluster was repaired separately; stop the nodes of one part", "node", id)
		}
		return fmt.Errorf("node %s was repaired separately", id)
	case remote.Receiver == fenceGeneration:
		removed := newRejection(fencedOff, "node %s reports that this node was removed, and that the system partition was repaired", id)
		n.reject(removed)
		return removed
	case seen == fenceGeneration:
		return fmt.Errorf("node %s was removed", id)
	}
	n.rejections.peers.Delete(id)
	if g.Observe(id, remote.Sender) {
		select {
		case n.rollback.newRun <- struct{}{}:
		default:
		}
	}
	return nil
}

// handshake connects to the node at addr, only in order to compare generations.
func (n *Node) handshake(ctx context.Context, addr string) {
	ctx, cancel := context.WithTimeout(ctx, links.DialTimeout)
	defer cancel()
	if conn, err := n.network.Dial(ctx, addr, peer.StreamRPC); err == nil {
		conn.Close()
	}
}

// dialMembers attempts a handshake at the addresses in the member table and at those that gossip
// discovers, because an old copy of the table lacks later members and address changes.
func (n *Node) dialMembers(ctx context.Context, members []entity.Member) {
	cluster := n.store.Identity().Cluster
	if cluster.IsZero() {
		return
	}
	var dials sync.WaitGroup
	defer dials.Wait()
	dialed := map[string]bool{}
	dial := func(id entity.NodeID, addr string) {
		if id == n.ID() || dialed[addr] {
			return
		}
		dialed[addr] = true
		dials.Go(func() { n.handshake(ctx, addr) })
	}
	for _, m := range members {
		if m.State != entity.Removed {
			dial(m.ID, m.ClusterAddr)
		}
	}
	select {
	case <-n.gossip.Seeded():
	case <-time.After(links.DialTimeout):
	case <-ctx.Done():
	}
	for _, p := range n.gossip.Peers() {
		if p.Cluster == cluster {
			dial(p.ID, p.ClusterAddr)
		}
	}
}

// startGenerations starts a new generation and announces it. The node has announced the zero
// generation until now, because a peer that recorded the run of a copy would reject the original
// directory.
func (n *Node) startGenerations(members []entity.Member) {
	_ = n.store.Generations().Advance() // advanceGenerations retries, and logs a failure.
	n.rollback.advancing.Go(func() { n.advanceGenerations(n.workCtx) })
	n.work.Go(func() { n.dialMembers(n.workCtx, members) })
}

// advanceGenerations advances this node's generation and saves those of its peers until ctx is
// canceled. A failure is not fatal, because it only makes a rollback harder to detect.
func (n *Node) advanceGenerations(ctx context.Context) {
	tick := time.NewTicker(generationInterval)
	defer tick.Stop()
	for failed := false; ctx.Err() == nil; {
		select {
		case <-tick.C:
		case <-n.rollback.newRun:
		case <-ctx.Done():
		}
		if system := n.replicas.System(); system != nil && system.Standalone() {
			continue
		}
		err := n.store.Generations().Advance()
		if err != nil && !failed {
			n.log.Warn("failed to advance the generation of the data directory; retrying", "error", err)
		}
		failed = err != nil
	}
}
