// Package datadir keeps a node from running on a data directory that could lose or corrupt the
// cluster's data.
//
// A node that rejects its directory records the reason, exits, and does not start on that directory
// again (rejection.go). The remedy is always to rejoin with an empty one. Handshakes detect an old
// copy of a disk (rollback.go), and a node that a repair has excluded (fence.go).
package datadir

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/node/internal/links"
	"github.com/trellisdb/trellis/node/internal/membership"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/systables"
	"github.com/trellisdb/trellis/storage"
)

// Config configures a [Guard].
type Config struct {
	Store    *storage.Store
	Replicas *replica.Set
	Tables   *systables.Reader
	Members  *membership.Tracker
	Links    *links.Set
	Log      *slog.Logger

	WorkCtx context.Context // context of the node's background goroutines
	Work    *sync.WaitGroup // tracks those goroutines

	Interval    func(time.Duration) time.Duration // shortens a wait in tests
	Formed      func() bool                       // reports whether the node has read its cluster record
	SetStopping func()                            // makes the node reject new requests
	Halt        func(error)                       // stops the node
}

// Guard detects and records the rejections of this node and of its peers. It is safe for concurrent
// use.
type Guard struct {
	cfg Config

	own   atomic.Pointer[rejection] // nil unless the local directory is rejected
	peers sync.Map                  // maps a node's ID to the DiskFault that its last handshake reported
	armed atomic.Bool               // whether a rejection must halt the node, because Check has passed

	newRun chan struct{} // signals that a peer has restarted; has a capacity of one
	// advancing tracks advanceGenerations separately from Config.Work, because a hung disk blocks it.
	advancing sync.WaitGroup
}

// New returns a Guard. A starting node must call [Guard.LoadRejection] before it opens the cluster
// port, and [Guard.Check] before it opens a replica.
func New(cfg Config) *Guard { return &Guard{cfg: cfg, newRun: make(chan struct{}, 1)} }

// Wait blocks until the Guard no longer writes to the store. [Config.WorkCtx] must be canceled.
func (g *Guard) Wait() { g.advancing.Wait() }
