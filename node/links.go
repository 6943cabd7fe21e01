package node

import (
	"github.com/trellisdb/trellis/node/internal/links"
	"github.com/trellisdb/trellis/storage/entity"
)

// peers implements [replica.Peers] using the node's links.
type peers struct {
	*links.Set
	n *Node
}

// Address implements [replica.Peers].
func (o peers) Address(id entity.NodeID) (string, error) { return o.n.members.Address(id) }

// Alive implements [replica.Peers].
func (o peers) Alive(id entity.NodeID) bool { return o.n.members.Alive(id) }

// MayLead implements [replica.Peers].
func (o peers) MayLead(p entity.Partition, id entity.NodeID) bool { return o.n.mayLead(p, id) }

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
