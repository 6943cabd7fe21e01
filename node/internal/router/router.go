// Package router takes each read and write to the replica that must serve it.
//
// Read the files in this order:
//
//   - propose.go sends a command to the leader of a partition, and retries if the leader changes.
//   - serve.go is the leader's side of a forwarded command.
//   - views.go opens snapshots that meet a request's freshness requirement.
//   - residence.go finds the partition of an application, and follows the application's moves.
//   - request.go handles a request whose application moves to other nodes while it runs.
//   - forward.go decides whether another node should handle a request, and which one.
//   - publish.go makes a change to the registry visible on all nodes.
package router

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/node/internal/clock"
	"github.com/trellisdb/trellis/node/internal/diskspace"
	"github.com/trellisdb/trellis/node/internal/links"
	"github.com/trellisdb/trellis/node/internal/membership"
	"github.com/trellisdb/trellis/node/internal/mover"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/systables"
	"github.com/trellisdb/trellis/storage/entity"
)

// Config configures a [Router].
type Config struct {
	Replicas *replica.Set
	Tables   *systables.Reader
	Members  *membership.Tracker
	Links    *links.Set
	Clock    *clock.Monitor
	Disk     *diskspace.Monitor
	Mover    *mover.Mover
	Log      *slog.Logger

	ProposeTimeout time.Duration      // timeout for a proposal, including retries
	ReadTimeout    time.Duration      // maximum time that a read waits for the local replica to catch up
	Memory         *fairshare.Pool    // is charged for the commands that other nodes forward
	ReadBudgets    ReadBudgets        // if nil, reads are free
	Forwarded      prometheus.Counter // counts the proposals sent to another node
	Retried        prometheus.Counter // counts the retries of proposals

	Stopping    func() bool              // reports whether the node is shutting down or has halted
	HasSlowDisk func(entity.NodeID) bool // reports whether requests should avoid a node
	// RequestOf returns the request to which a context belongs. It may be nil, and may return nil.
	RequestOf func(context.Context) Request
	// SourceOf returns the [command.Command.Source] of the request to which a context belongs. It may
	// be nil.
	SourceOf func(context.Context) uint32
}

// Router sends writes to leaders and opens views for reads. It is safe for concurrent use.
type Router struct {
	cfg Config
	// routes maps an entity.AppID to its cachedRoute.
	routes sync.Map
	// leaderHints stores the last known leader of each partition that has no local replica. It maps
	// an entity.Partition to an entity.NodeID.
	leaderHints sync.Map
}

// New returns a Router.
func New(cfg Config) *Router { return &Router{cfg: cfg} }

// WithMaxTimeout is like [context.WithTimeout], but returns ctx unchanged if ctx already has an
// earlier deadline.
func WithMaxTimeout(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= timeout {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, timeout)
}
