package node

import (
	"github.com/trellisdb/trellis/node/internal/health"
	"github.com/trellisdb/trellis/node/internal/links"
	"github.com/trellisdb/trellis/node/internal/membership"
	"github.com/trellisdb/trellis/storage/entity"
)

// peers implements [replica.Peers] using the node's components.
type peers struct {
	*links.Set
	members *membership.Tracker
	health  *health.Monitor
}

// Address implements [replica.Peers].
func (o peers) Address(id entity.NodeID) (string, error) { return o.members.Address(id) }

// Alive implements [replica.Peers].
func (o peers) Alive(id entity.NodeID) bool { return o.members.Alive(id) }

// MayLead implements [replica.Peers].
func (o peers) MayLead(p entity.Partition, id entity.NodeID) bool { return o.health.MayLead(p, id) }
