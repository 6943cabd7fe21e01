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
func (o peers) MayLead(p entity.Partition, id entity.NodeID) bool { return o.n.health.MayLead(p, id) }
