package certificates

import (
	"context"

	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/ext/sites"
)

// Install adds the routes for certificates, and starts to serve and renew the certificates of the
// API and of the sites. It does not need a quorum. m is nil if automatic certificates are disabled.
// The caller creates and closes m, because the TLS listener needs it before the node starts.
func Install(ctx context.Context, h *ext.Host, m *Manager, hosted *sites.Service) {
	h.AddRoutes(Routes(m)...)
	if m != nil {
		m.Start(ctx, Parts{Node: h.Node, Sealer: h.Directory, Names: hosted.Hosts, Paused: h.Node.Paused})
	}
}
