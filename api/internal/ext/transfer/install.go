package transfer

import (
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/ext/validation"
)

// Install adds the routes and tasks for exports and imports.
func Install(h *ext.Host, cfg Config, apps Settings, schemas *validation.Validator) {
	cfg.Resources = h.Resources
	t := New(cfg, h.Cluster, h.Directory, h.Assets, apps, h.Queries, schemas)
	h.AddRoutes(t.Routes()...)
	h.AddTasks(t.Tasks()...)
	h.OnClose(t.Close)
	h.Management.CancelTask = t.Cancel
}
