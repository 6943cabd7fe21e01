package node

import (
	"context"
	"fmt"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/node/internal/gossip"
)

// A cluster whose protocol predates [protocol.OldestPeer] is upgraded with a full stop. Its nodes
// replay their logs and raise the protocol before they do anything else.

// checkPeer returns an error if a running node is too old to share a cluster with this one.
func checkPeer(p gossip.Peer) error {
	if p.Protocol >= protocol.OldestPeer {
		return nil
	}
	return fmt.Errorf("node %s supports only protocol %d, but a rolling upgrade needs %d; stop all nodes, "+
		"and then start each with this version; see docs/operations/upgrade.md", p.ID, p.Protocol, protocol.OldestPeer)
}

// checkFullStop returns an error if the cluster needs a full stop, but an old member is running. It
// must precede the start of the replicas, so that the other members continue undisturbed.
func (n *Node) checkFullStop() error {
	_, used, err := n.tables.Members()
	if err != nil {
		return err
	}
	cluster := n.store.Identity().Cluster
	if n.gossip == nil || cluster.IsZero() || used >= protocol.OldestPeer {
		return nil
	}
	for _, p := range n.gossip.Peers() {
		if p.Cluster != cluster {
			continue
		}
		if err := checkPeer(p); err != nil {
			return err
		}
	}
	return nil
}

// AwaitProtocol blocks until the cluster uses at least [protocol.OldestPeer], or ctx is canceled.
// The node must not serve clients before.
func (n *Node) AwaitProtocol(ctx context.Context) error {
	if n.tables.CheckProtocol() != nil && !n.replicas.System().Standalone() {
		n.log.Info("waiting for a majority of the nodes to run this version", "protocol", n.Protocol())
	}
	return n.waitUntil(ctx, "the cluster has raised its protocol", func() bool {
		if _, used, err := n.tables.Members(); err == nil {
			n.tables.SetProtocol(used)
		}
		return n.tables.CheckProtocol() == nil
	})
}
