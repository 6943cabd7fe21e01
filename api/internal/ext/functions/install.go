package functions

import (
	"context"
	"maps"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/email"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/ext/sites"
	"github.com/trellisdb/trellis/api/internal/ext/validation"
)

// Install adds the routes and tasks of functions, and runs their hooks for the writes of proposer.
func Install(h *ext.Host, cfg Config, validator *validation.Validator, proposer *validation.Proposer) (*Service, error) {
	parts := Parts{
		Cluster: h.Cluster, Node: string(h.Node.ID()), Paused: h.Node.Paused, ClockJump: h.Node.ClockJump, Protocol: h.Node.Protocol,
		Directory: h.Directory, Data: h.Entities, HasAdminMFAToken: h.Accounts.HasAdminMFAToken,
		Validator: validator, CallPeer: h.API.CallPeer, ServeAction: h.API.ServeAction,
		Backoff: h.Backoff, MaxBackoff: h.MaxBackoff, Resources: h.Resources, Log: h.Log, Metrics: h.Metrics,
	}
	// If the server only logs emails, those of functions belong in the function log instead.
	if _, logs := h.Email.(*email.Log); !logs {
		parts.Email = h.Email
	}
	s, err := New(cfg, parts)
	if err != nil {
		return nil, err
	}
	h.AddRoutes(s.Routes()...)
	h.AddTasks(s.Tasks()...)
	h.OnShutdown(s.StopActions)
	h.AfterClose(s.Close)

	proposer.SetHooks(s)
	h.DataWrites.Wrap(Meter)
	h.DataWrites.Wrap(func(next cluster.Proposer) cluster.Proposer { return actionProposer{s, next} })
	h.Node.ListenForCalls(s.WakeQueue)
	h.Hooks.PreferLeader = s.PreferLeader
	h.Hooks.EndpointAt = func(ctx context.Context, app *wire.Application, path string) (string, error) {
		return s.EndpointAt(ctx, app, sites.DecodePath(path))
	}
	maps.Copy(h.Hooks.PeerCalls, s.PeerCalls())
	return s, nil
}
