package node

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/node/internal/links"
	"github.com/trellisdb/trellis/node/internal/peer"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// A node that starts from an old copy of its disk has forgotten votes and acknowledged entries, so
// a majority that includes it can lose writes. Nodes therefore remember each other's
// [storage.Generation], and compare them before a connection carries any message. See decision
// 0132.

// generationInterval is the interval at which a node that has peers advances its generation.
const generationInterval = time.Second

var errRolledBack = errors.New("data directory is an old copy, because another node has seen a later state of it; " +
	"rejoin with an empty data directory (see docs/operations/runbooks/disk-was-rolled-back.md)")

// rollbackGuard is the state of a node's rollback detection.
type rollbackGuard struct {
	peers  sync.Map      // its keys are the IDs of the nodes whose last handshake reported a rollback
	newRun chan struct{} // signals that a peer has restarted; has a capacity of one
	armed  atomic.Bool   // whether a rollback must halt the node, because Start no longer checks for it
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

// compareGenerations implements [peer.Config.Verify]. It fails if either node was rolled back. Each
// node checks its own history, because a copy of that history could be outdated when it arrives.
func (n *Node) compareGenerations(conn io.ReadWriter, id entity.NodeID) error {
	g := n.store.Generations()
	remote, err := exchange(conn, struct{ Sender, Receiver storage.Generation }{g.Current(), g.Peer(id)})
	if err != nil {
		return err
	}
	g.Check(remote.Receiver)
	rolledBack := g.IsRolledBack()
	remoteRolledBack, err := exchange(conn, rolledBack)
	switch {
	case rolledBack:
		if n.rollback.armed.Swap(false) {
			n.haltRolledBack()
		}
		return errRolledBack
	case err != nil:
		return err
	case remoteRolledBack:
		if _, known := n.rollback.peers.Swap(id, true); !known {
			n.log.Error("node was started from an old copy of its data directory; rejecting its connections", "node", id)
		}
		return fmt.Errorf("node %s was rolled back", id)
	}
	n.rollback.peers.Delete(id)
	if g.Observe(id, remote.Sender) {
		select {
		case n.rollback.newRun <- struct{}{}:
		default:
		}
	}
	return nil
}

// haltRolledBack rejects further writes, saves the evidence of the rollback, and halts the node. It
// does not wait for a hung disk, because the replicas still use their open connections.
func (n *Node) haltRolledBack() {
	n.stopping.Store(true)
	timeout := time.AfterFunc(time.Second, func() { n.halt(errRolledBack) })
	if err := n.store.Generations().Advance(); timeout.Stop() {
		n.halt(errors.Join(errRolledBack, err))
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
		dials.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, links.DialTimeout)
			defer cancel()
			if conn, err := n.network.Dial(ctx, addr, peer.StreamRPC); err == nil {
				conn.Close()
			}
		})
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

// checkRollback connects to all reachable members, and returns an error if this node was rolled
// back. It must run before the replicas open. Otherwise, the node could form a majority with peers
// that have no evidence before it contacts one that has.
func (n *Node) checkRollback(ctx context.Context) error {
	if n.network == nil {
		return nil
	}
	members, _, err := n.readMembers()
	if err != nil {
		return err
	}
	n.dialMembers(ctx, members)
	g := n.store.Generations()
	if !g.IsRolledBack() {
		n.rollback.armed.Store(true)
	}
	if g.IsRolledBack() { // Check again, because a concurrent handshake may not have been armed.
		return errors.Join(errRolledBack, g.Advance())
	}
	// The node has announced the zero generation until now, because a peer that recorded the run of
	// a copy would reject the original directory.
	_ = g.Advance() // advanceGenerations retries, and logs a failure.
	n.rollback.advancing.Go(func() { n.advanceGenerations(n.workCtx) })
	n.work.Go(func() { n.dialMembers(n.workCtx, members) }) // Announce the new run.
	return nil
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
		if system := n.hosted(entity.System); system != nil && system.Standalone() {
			continue
		}
		err := n.store.Generations().Advance()
		if err != nil && !failed {
			n.log.Warn("failed to advance the generation of the data directory; retrying", "error", err)
		}
		failed = err != nil
	}
}

// DiskFault is the reason why a member cannot return with its current data directory.
type DiskFault string

// These are the faults that a node detects when it connects to a member.
const (
	RolledBack   DiskFault = "rolled_back"   // the member started from an old copy of its disk
	OtherCluster DiskFault = "other_cluster" // a node of another cluster has the member's address
)

// diskFaults returns the faults that this node has detected in the current members.
func (n *Node) diskFaults() map[entity.NodeID]DiskFault {
	faults := map[entity.NodeID]DiskFault{}
	members, _, _ := n.readMembers() // Other readers of the system partition report the error.
	for _, m := range members {
		_, rolledBack := n.rollback.peers.Load(m.ID)
		switch {
		case m.State == entity.Removed:
		case n.links.ReachedOtherCluster(m.ID):
			faults[m.ID] = OtherCluster
		case rolledBack:
			faults[m.ID] = RolledBack
		}
	}
	return faults
}
