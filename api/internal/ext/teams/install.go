package teams

import "github.com/trellisdb/trellis/api/internal/ext"

// Install adds the routes for teams and invitations.
func Install(h *ext.Host) { h.AddRoutes(New(h.Entities, h.Accounts).Routes()...) }
