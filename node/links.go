package node

import (
	"fmt"

	"github.com/trellisdb/trellis/node/internal/links"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// linksHost adapts a Node to the [links.Host] interface.
type linksHost struct{ baseHost }

func (h linksHost) Address(id entity.NodeID) (string, error) { return h.n.addressOf(id) }

// peers implements [replica.Peers] using the node's links.
type peers struct {
	*links.Set
	n *Node
}

// Address implements [replica.Peers].
func (o peers) Address(id entity.NodeID) (string, error) { return o.n.addressOf(id) }

// Alive implements [replica.Peers].
func (o peers) Alive(id entity.NodeID) bool { return o.n.alive(id) }

// MayLead implements [replica.Peers].
func (o peers) MayLead(p entity.Partition, id entity.NodeID) bool { return o.n.mayLead(p, id) }

// addressOf returns the cluster address of a node. It prefers the address from gossip, which is the
// most recent, and falls back to the member table.
func (n *Node) addressOf(id entity.NodeID) (string, error) {
	if n.gossip != nil {
		if p, ok := n.gossip.Peer(id); ok && p.ClusterAddr != "" {
			return p.ClusterAddr, nil
		}
	}
	view := n.store.State().View(entity.System)
	m, ok, err := tables.Members.Get(view, id)
	if closed := view.Close(); err == nil {
		err = closed
	}
	if err != nil {
		return "", fmt.Errorf("look up address of node %s: %w", id, err)
	}
	if !ok || m.ClusterAddr == "" {
		return "", fmt.Errorf("address of node %s is unknown", id)
	}
	return m.ClusterAddr, nil
}

// leaderlessTimes returns the local replicas that know no leader. A node with a wrong clock reports
// the system partition, so that no request is forwarded to it.
func (n *Node) leaderlessTimes() links.LeaderlessTimes {
	if !n.opened.Load() {
		return links.LeaderlessTimes{entity.System: 0}
	}
	if n.clock.Check() != nil {
		return links.LeaderlessTimes{entity.System: links.LeaderlessTimeout}
	}
	times := links.LeaderlessTimes{}
	for _, r := range n.replicas.All() {
		if d, ok := r.Leaderless(); r.Failure() != nil {
			times[r.Partition()] = max(d, links.LeaderlessTimeout)
		} else if ok {
			times[r.Partition()] = d
		}
	}
	return times
}

// CheckForwarded returns a NotHere error if this node should decline forwarded requests because it
// cannot reach the leader of the system partition, or because its clock is wrong.
func (n *Node) CheckForwarded() error {
	if n.clock.Check() != nil {
		return replica.NotHere(entity.System)
	}
	if d, _ := n.replicas.System().Leaderless(); d >= links.LeaderlessTimeout {
		return replica.LeaderUnreachable(entity.System)
	}
	return nil
}
