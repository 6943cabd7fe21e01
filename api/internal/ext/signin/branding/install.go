package branding

import (
	"github.com/trellisdb/trellis/api/internal/ext"
)

// Install adds the routes for an application's branding.
func Install(h *ext.Host) { h.AddRoutes(routes(h)...) }
