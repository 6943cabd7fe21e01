package node

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/node/internal/clock"
)

// Clock returns the component that compares this node's clock with those of its peers.
func (n *Node) Clock() *clock.Monitor { return n.clock }

// AwaitClockComparison blocks until this node has compared its clock with those of a quorum, or ctx
// is canceled. Until then, [clock.Monitor.Check] cannot detect a wrong clock.
func (n *Node) AwaitClockComparison(ctx context.Context) error {
	return n.waitUntil(ctx, "a quorum has reported its time", n.clock.HasCompared)
}

// ClockSetback returns the time by which this node's clock has recently jumped back, or 0.
func (n *Node) ClockSetback() time.Duration { return n.clock.Setback() }

// correctTime implements [replica.Config.CorrectTime].
func (n *Node) correctTime(t time.Time) (time.Time, bool) {
	// A replica can be elected before the system partition is open.
	isCompared := n.network == nil || (n.replicas.System() != nil && n.clock.HasCompared())
	status := n.clock.Status()
	return n.clock.WallClock(t).Add(-status.Skew), isCompared && !status.NoMajority
}
