package webhooks

import (
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/ext/changes"
)

// Install adds the routes for webhooks, and the task that delivers their messages.
func Install(h *ext.Host, cfg Config, feeds *changes.Handlers) *Service {
	sender := NewSender(cfg)
	s := New(Parts{
		Cluster: h.Node, Directory: h.Directory, Feeds: feeds, Sender: sender, Key: h.Node.Cluster().Key, Keep: feeds.Retention(),
		Backoff: h.Backoff, MaxBackoff: h.MaxBackoff,
	})
	h.AddRoutes(s.Routes()...)
	h.AddTasks(s.Tasks()...)
	h.AfterClose(sender.Close)
	return s
}
