package server

import (
	"context"
	"log/slog"
	"time"

	"github.com/trellisdb/trellis/api/internal/accounts"
	"github.com/trellisdb/trellis/api/internal/accounts/idp"
	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Notify exposes Server.notify to tests. That method runs one step of the background task that
// sends a push notification.
var Notify = (*Server).notify

// NewTenants adapts a set of identity providers to [accounts.IdentityProviders].
func NewTenants(all *idp.Tenants, log *slog.Logger) accounts.IdentityProviders {
	return &tenants{all, log}
}

// ExpireAnonymous runs the sweep for unused anonymous users as if the time were now.
func (s *Server) ExpireAnonymous(ctx context.Context, before func(), now time.Time) error {
	return s.accounts.ExpireAnonymous(ctx, interceptor{s.Node, before}, now)
}

// interceptor calls a function before each proposal.
type interceptor struct {
	cluster.Proposer
	before func()
}

func (i interceptor) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	i.before()
	return i.Proposer.Propose(ctx, app, cmd)
}

// ScalePools adjusts the pools of a configuration to a memory budget.
var ScalePools = MemoryBudget.scalePools

// TakeQueryMemory reserves working memory for a query, and reports whether it succeeded.
func (s *Server) TakeQueryMemory(ctx context.Context, bytes int) bool {
	return queryMemory{s.queryMemory}.Take(ctx, entity.FirstApp, bytes)
}
