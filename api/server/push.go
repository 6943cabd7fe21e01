package server

import (
	"context"
	"encoding/json"

	"github.com/trellisdb/trellis/api/internal/usergrid/notifications"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/push"
	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// startPush starts the push notification engine and returns the validator for notifiers, payloads
// and device tokens.
func (s *Server) startPush() (notifications.Push, error) {
	if s.cfg.CheckPush != nil {
		return s.cfg.CheckPush, nil
	}
	s.cfg.Push.SharedTokens = !s.cfg.Notifications.UniqueTokens
	var err error
	s.Push, err = push.Start(s.cfg.Push, pushHost{s.Node}, s.Recipients, s.Directory, s.cfg.Log)
	return pusher{s.Push}, err
}

// pushHost adapts a node to [push.Host].
type pushHost struct{ *node.Node }

// LedPartitions implements [push.Host]. A suspended node must not deliver anything.
func (h pushHost) LedPartitions() []entity.Partition {
	if h.Suspended() {
		return nil
	}
	return h.Node.LedPartitions()
}

// Leads implements [push.Host].
func (h pushHost) Leads(p entity.Partition) bool { return h.Node.Leads(p) && !h.Suspended() }

// View implements [push.Host]. It returns a view of the local replica, which may be stale. Stale
// data is acceptable, because the push engine later rechecks the data that it reads from this view.
func (h pushHost) View(p entity.Partition) (*storage.View, error) { return h.LocalView(p) }

// pusher adapts the push engine to [notifications.Push].
type pusher struct{ *push.Engine }

// CheckNotifier implements notifications.Push.
func (p pusher) CheckNotifier(ctx context.Context, in notifications.NotifierInput) (properties, secrets []byte, err error) {
	input := provider.Input{Members: map[string]json.RawMessage{}, Files: map[string]provider.File{}, Form: in.Form, Force: in.Force}
	for i := range in.Members {
		input.Members[in.Members[i].Name] = in.Members[i].Value
	}
	for i := range in.Files {
		input.Files[in.Files[i].Part] = provider.File{Name: in.Files[i].Name, Content: in.Files[i].Content}
	}
	if in.Stored != nil {
		if input.Stored, err = push.ParseNotifier(in.Stored, in.StoredSecrets); err != nil {
			return nil, nil, err
		}
	}
	return p.Engine.CheckNotifier(ctx, input)
}
