package batches

import "github.com/trellisdb/trellis/api/internal/ext"

// Install adds the route for batches.
func Install(h *ext.Host) { h.AddRoutes(New(h.Entities).Routes()...) }
