package validation

import (
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/ext"
)

// Install validates every write of an entity or an account against the schema of its collection,
// and lets collections declare schemas.
func Install(h *ext.Host, cfg Config) (*Validator, *Proposer) {
	cfg.Resources = h.Resources
	v := NewValidator(cfg, h.Metrics)
	h.Collections.UseSchemas(v)

	var p *Proposer
	h.Writes.Wrap(func(next cluster.Proposer) cluster.Proposer {
		p = NewProposer(next, v, h.Node.LivePeers)
		return p
	})
	return v, p
}
