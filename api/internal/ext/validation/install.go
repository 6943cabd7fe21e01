package validation

import (
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/ext"
)

// Install validates every write of an entity or an account against the schema of its collection,
// and lets collections declare schemas.
func Install(h *ext.Host, cfg Config) (*Validator, *Proposer) {
	cfg.LowMemory = h.LowMemory
	v := NewValidator(cfg, h.Metrics)
	v.GiveWayTo(h.Urgent)
	h.Collections.UseSchemas(v)

	var p *Proposer
	h.Writes.Wrap(func(next cluster.Proposer) cluster.Proposer {
		p = NewProposer(innerNode{next, h.Node}, v, h.ReadMemory, h.Node.LivePeers)
		return p
	})
	return v, p
}

// innerNode combines the next step of the write path with the views of a node.
type innerNode struct {
	cluster.Proposer
	cluster.Viewer
}
