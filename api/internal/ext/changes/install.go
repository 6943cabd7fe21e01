package changes

import (
	"time"

	"github.com/trellisdb/trellis/api/internal/ext"
)

// Install adds the routes for live queries, including subscriptions to query functions.
func Install(h *ext.Host, cfg Config, functions Functions) *Handlers {
	feeds := New(cfg, Parts{
		Cluster: h.Node, ID: h.Node.Cluster().ID, Directory: h.Directory, Engine: h.Queries, Resources: h.Resources,
		Data: h.Entities, Functions: functions, Log: h.Log, Metrics: h.Metrics,
	})
	h.AddRoutes(feeds.Routes()...)
	// The HTTP server would wait for long polls, and does not track event streams.
	h.OnShutdown(feeds.Close)
	return feeds
}

// Retention returns the time for which the journal keeps a change.
func (h *Handlers) Retention() time.Duration { return h.cfg.Retention }
