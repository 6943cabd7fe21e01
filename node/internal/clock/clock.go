package node

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/node/tasks"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Background work deletes data according to the wall clock, so one wrong clock could destroy data
// for the whole cluster. Nodes therefore report their time in each poll. A clock is represented by
// its origin, which is the time that it would have shown when this node started. The origin of a
// steady clock is constant, because it is computed with the local monotonic clock. A jump of the
// local clock changes only the local origin, so it is detected without waiting for a poll.

const (
	// peerClockLifetime is the time for which the clock of a peer that does not respond still counts.
	peerClockLifetime = 5 * time.Minute
	// jumpDelay is the time for which expiry and scheduled work wait after the clock has jumped
	// ahead. A jump cannot be rejected, because a machine that has slept also observes one.
	jumpDelay = 5 * time.Minute
	// longDowntime is the downtime above which a start counts as a jump, because a machine can boot
	// with a wrong clock.
	longDowntime = 24 * time.Hour
)

// peerClock is the result of the last successful poll of a peer.
type peerClock struct {
	origin time.Time // zero if the peer reports no time, as in release 0.3.0
	polled time.Time
}

type peerClocks map[entity.NodeID]peerClock

// agreeWith reports whether a majority of the clocks, including the local one, agree with origin.
func (c peerClocks) agreeWith(origin, local time.Time) bool {
	agreeing, total := 0, 1
	if clocksAgree(origin, local) {
		agreeing++
	}
	for _, peer := range c {
		if peer.origin.IsZero() {
			continue
		}
		total++
		if clocksAgree(origin, peer.origin) {
			agreeing++
		}
	}
	return agreeing > total/2
}

// majority returns an origin with which a majority agrees. It prefers the local origin.
func (c peerClocks) majority(local time.Time) (origin time.Time, found bool) {
	if c.agreeWith(local, local) {
		return local, true
	}
	for _, peer := range c {
		if !peer.origin.IsZero() && c.agreeWith(peer.origin, local) {
			return peer.origin, true
		}
	}
	return time.Time{}, false
}

func clocksAgree(a, b time.Time) bool { return a.Sub(b).Abs() <= entity.MaxClockSkew }

// clockState holds a node's knowledge of its own clock and of those of its peers.
type clockState struct {
	peers    atomic.Pointer[peerClocks] // never nil; replaced only while mu is held
	compared atomic.Bool                // whether a quorum has responded to a poll since the start

	mu struct {
		sync.Mutex
		origin   time.Time // at the last check; zero before the first one
		trusted  time.Time // origin before the first of the recent jumps
		jumpedAt time.Time // time of the last jump; only its monotonic reading is used
		jumpedTo time.Time // wall clock after the last jump
		jumps    int
	}
}

// wallClock returns the reading of this node's wall clock at now, without a monotonic reading.
func (n *Node) wallClock(now time.Time) time.Time {
	if n.cfg.ClockOffset != nil {
		now = now.Add(n.cfg.ClockOffset())
	}
	return now.Round(0)
}

func (n *Node) clockOrigin() time.Time {
	now := time.Now()
	return n.wallClock(now).Add(-now.Sub(n.started))
}

// recordPeerClock stores the time that a peer has reported, in Unix milliseconds, in response to a
// poll that was sent at the given time.
func (n *Node) recordPeerClock(id entity.NodeID, reported int64, sent time.Time) {
	now := time.Now()
	if now.Sub(sent) > rpc.CallTimeout {
		return // This process was paused, so the age of the reading is unknown.
	}
	peer := peerClock{polled: now}
	if reported != 0 {
		peer.origin = time.UnixMilli(reported).Add(-now.Sub(n.started))
	}
	n.clock.mu.Lock()
	defer n.clock.mu.Unlock()
	peers := maps.Clone(*n.clock.peers.Load())
	// Readings expire only here, so that an isolated node keeps all of them.
	maps.DeleteFunc(peers, func(_ entity.NodeID, c peerClock) bool { return now.Sub(c.polled) > peerClockLifetime })
	peers[id] = peer
	n.clock.peers.Store(&peers)
}

// forgetPeerClock stops counting the clock of a removed member.
func (n *Node) forgetPeerClock(id entity.NodeID) {
	if _, known := (*n.clock.peers.Load())[id]; !known {
		return
	}
	n.clock.mu.Lock()
	defer n.clock.mu.Unlock()
	peers := maps.Clone(*n.clock.peers.Load())
	delete(peers, id)
	n.clock.peers.Store(&peers)
}

// hasComparedClock reports whether this node has polled enough peers to form a quorum with them.
func (n *Node) hasComparedClock() bool {
	if n.clock.compared.Load() {
		return true
	}
	voters := 0
	for _, s := range n.hosted(entity.System).Servers() {
		if s.Suffrage == raft.Voter {
			voters++
		}
	}
	if voters == 0 || len(*n.clock.peers.Load()) < voters/2 {
		return false
	}
	n.clock.compared.Store(true)
	return true
}

// AwaitClockComparison blocks until this node has compared its clock with those of a quorum, or ctx
// is canceled. Until then, [Node.CheckClock] cannot detect a wrong clock.
func (n *Node) AwaitClockComparison(ctx context.Context) error {
	return n.waitUntil(ctx, "a quorum has reported its time", n.hasComparedClock)
}

// ClockStatus is the result of comparing a node's clock with those of its peers.
type ClockStatus struct {
	// Skew is the time by which the clock is ahead of the majority. It is 0 if the clock agrees with
	// the majority, or if there is no majority.
	Skew       time.Duration `json:"skew,omitempty"`
	NoMajority bool          `json:"noMajority,omitempty"`
}

// Problem describes the status and its remedy. It returns "" if the clock agrees with the majority.
func (s ClockStatus) Problem() string {
	switch {
	case s.NoMajority:
		return "no majority of the nodes' clocks agree within a minute, so background tasks are suspended; synchronize the clocks"
	case s.Skew > 0:
		return fmt.Sprintf("the node's clock is %v ahead of the majority; correct the clock", s.Skew.Round(time.Second))
	case s.Skew < 0:
		return fmt.Sprintf("the node's clock is %v behind the majority; correct the clock", -s.Skew.Round(time.Second))
	}
	return ""
}

func (n *Node) clockStatus() ClockStatus {
	local := n.clockOrigin()
	majority, found := n.clock.peers.Load().majority(local)
	if !found {
		return ClockStatus{NoMajority: true}
	}
	return ClockStatus{Skew: local.Sub(majority)}
}

// CheckClock returns a NoQuorum error if this node's clock differs from that of a majority by more
// than [entity.MaxClockSkew]. Such a node must not stamp commands or check the expiry of
// credentials. CheckClock does not block.
func (n *Node) CheckClock() error {
	if s := n.clockStatus(); s.Skew != 0 {
		return fault.New(fault.NoQuorum, "%s", s.Problem())
	}
	return nil
}

// hasWrongClock reports whether a peer is known to disagree with a majority.
func (n *Node) hasWrongClock(id entity.NodeID) bool {
	peers, local := *n.clock.peers.Load(), n.clockOrigin()
	_, found := peers.majority(local)
	return found && !peers[id].origin.IsZero() && !peers.agreeWith(peers[id].origin, local)
}

// avoidWrongClock transfers the leadership of all partitions if this node's clock is wrong.
func (n *Node) avoidWrongClock(ctx context.Context) {
	if n.CheckClock() == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, replica.ChangeTimeout)
	defer cancel()
	_ = forEachReplica(n.running(), func(r *replica.Replica) error {
		r.TransferLeadershipAmong(ctx, func(id entity.NodeID) bool { return !n.hasWrongClock(id) })
		return nil
	})
}

// ClockJump returns the time to which this node's clock has recently jumped ahead, or the zero time
// if it has not. While it is not zero, work that became due before that time and that cannot be
// undone must wait. A caller must read the clock before it calls ClockJump, not afterward.
func (n *Node) ClockJump() time.Time {
	to, _ := n.detectJump()
	return to
}

// ClockSetback returns the time by which this node's clock has recently jumped back, or 0. A grace
// period must be extended by that time, because the jump may be an error that is soon corrected.
func (n *Node) ClockSetback() time.Duration {
	n.detectJump()
	c := &n.clock.mu
	c.Lock()
	defer c.Unlock()
	if c.jumps == 0 || time.Since(c.jumpedAt) >= jumpDelay || c.trusted.Sub(c.origin) <= entity.MaxClockSkew {
		return 0
	}
	return c.trusted.Sub(c.origin)
}

// detectJump implements [Node.ClockJump]. It also returns the number of jumps in either direction.
func (n *Node) detectJump() (to time.Time, jumps int) {
	c := &n.clock.mu
	c.Lock()
	defer c.Unlock()
	now, origin := time.Now(), n.clockOrigin()
	if c.origin.IsZero() {
		if !n.isConfirmedMember() {
			return time.Time{}, 0 // The local state may be old, although the cluster has been running.
		}
		c.origin = origin.Add(-n.apparentDowntime(n.wallClock(now)))
	}
	isRecent := c.jumps > 0 && now.Sub(c.jumpedAt) < jumpDelay
	if !clocksAgree(origin, c.origin) {
		if !isRecent {
			c.trusted = c.origin
		}
		c.jumps++
		c.jumpedAt, c.jumpedTo, isRecent = now, n.wallClock(now), true
	}
	c.origin = origin
	if !isRecent || origin.Sub(c.trusted) <= entity.MaxClockSkew {
		return time.Time{}, c.jumps
	}
	// Work that was queued between the jump and its detection is not due because of the jump.
	return c.jumpedTo.Add(-entity.MaxClockSkew / 2), c.jumps
}

// apparentDowntime returns the time for which the cluster has not run its hourly expiry of tokens,
// or 0 if that is less than longDowntime.
func (n *Node) apparentDowntime(now time.Time) time.Duration {
	view := n.store.State().View(entity.System)
	defer func() { _ = view.Close() }() // Other readers of the system partition report errors.
	task, found, err := tables.Tasks.Get(view, tasks.PeriodicTaskID(entity.TaskExpireTokens))
	overdue := now.Sub(time.UnixMilli(task.NotBefore))
	if err != nil || !found || overdue < longDowntime {
		return 0
	}
	return overdue
}
