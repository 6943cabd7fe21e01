// Package clock detects that a node's wall clock disagrees with those of its peers or has jumped.
//
// Background work deletes data according to the wall clock, so one wrong clock could destroy data
// for the whole cluster. Nodes therefore report their time in each poll. A clock is represented by
// its origin, which is the time that it would have shown when this node started. The origin of a
// steady clock is constant, because it is computed with the local monotonic clock. A jump of the
// local clock changes only the local origin, so it is detected without waiting for a poll.
package clock

import (
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/membership"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/node/tasks"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	// peerClockLifetime is the time for which the clock of a peer that does not respond still counts.
	peerClockLifetime = 5 * time.Minute
	// JumpDelay is the time for which expiry and scheduled work wait after the clock has jumped
	// ahead. A jump cannot be rejected, because a machine that has slept also observes one.
	JumpDelay = 5 * time.Minute
	// longDowntime is the downtime above which a start counts as a jump, because a machine can boot
	// with a wrong clock.
	longDowntime = 24 * time.Hour
	// tieWait is the time for which a starting node waits for the remaining clocks, if those of a
	// quorum have no majority. Without them, the node would serve requests even if its clock is wrong.
	tieWait = 5 * time.Second
)

// peerClock is the result of the last successful poll of a peer.
type peerClock struct {
	origin time.Time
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
		if c.agreeWith(peer.origin, local) {
			return peer.origin, true
		}
	}
	return time.Time{}, false
}

func clocksAgree(a, b time.Time) bool { return a.Sub(b).Abs() <= entity.MaxClockSkew }

// Config configures a [Monitor].
type Config struct {
	Replicas *replica.Set
	Members  *membership.Tracker
	Store    *storage.Store
	Started  time.Time            // time at which the node started, with a monotonic reading
	Offset   func() time.Duration // if not nil, shifts the wall clock; tests use it to inject faults
}

// Monitor holds a node's knowledge of its own clock and of those of its peers. It is safe for
// concurrent use.
type Monitor struct {
	cfg Config

	peers    atomic.Pointer[peerClocks] // never nil; replaced only while mu is held
	compared atomic.Bool                // whether a quorum has responded to a poll since the start
	tiedAt   atomic.Pointer[time.Time]  // time at which HasCompared first found no majority

	mu struct {
		sync.Mutex
		origin   time.Time // at the last check; zero before the first one
		trusted  time.Time // origin before the first of the recent jumps
		jumpedAt time.Time // time of the last jump; only its monotonic reading is used
		jumpedTo time.Time // wall clock after the last jump
		jumps    int
	}
}

// New returns a Monitor that has no readings of other clocks yet.
func New(cfg Config) *Monitor {
	m := &Monitor{cfg: cfg}
	m.peers.Store(&peerClocks{})
	return m
}

// WallClock returns the reading of this node's wall clock at now, without a monotonic reading.
func (m *Monitor) WallClock(now time.Time) time.Time {
	if m.cfg.Offset != nil {
		now = now.Add(m.cfg.Offset())
	}
	return now.Round(0)
}

func (m *Monitor) origin() time.Time {
	now := time.Now()
	return m.WallClock(now).Add(-now.Sub(m.cfg.Started))
}

// RecordPeer stores the time that a peer has reported, in Unix milliseconds, in response to a
// poll that was sent at the given time.
func (m *Monitor) RecordPeer(id entity.NodeID, reported int64, sent time.Time) {
	now := time.Now()
	if now.Sub(sent) > rpc.CallTimeout {
		return // This process was paused, so the age of the reading is unknown.
	}
	peer := peerClock{polled: now, origin: time.UnixMilli(reported).Add(-now.Sub(m.cfg.Started))}
	m.mu.Lock()
	defer m.mu.Unlock()
	peers := maps.Clone(*m.peers.Load())
	// Readings expire only here, so that an isolated node keeps all of them.
	maps.DeleteFunc(peers, func(_ entity.NodeID, c peerClock) bool { return now.Sub(c.polled) > peerClockLifetime })
	peers[id] = peer
	m.peers.Store(&peers)
}

// ForgetPeer stops counting the clock of a removed member.
func (m *Monitor) ForgetPeer(id entity.NodeID) {
	if _, known := (*m.peers.Load())[id]; !known {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	peers := maps.Clone(*m.peers.Load())
	delete(peers, id)
	m.peers.Store(&peers)
}

// HasCompared reports whether this node has polled enough peers to form a quorum with them. If
// their clocks have no majority, it also waits briefly for the other voters.
func (m *Monitor) HasCompared() bool {
	if m.compared.Load() {
		return true
	}
	voters := len(m.cfg.Replicas.System().Voters())
	if voters == 0 || len(*m.peers.Load()) < voters/2 {
		return false
	}
	if len(*m.peers.Load()) < voters-1 && m.Status().NoMajority {
		m.tiedAt.CompareAndSwap(nil, new(time.Now()))
		if time.Since(*m.tiedAt.Load()) < tieWait {
			return false
		}
	}
	m.compared.Store(true)
	return true
}

// Status is the result of comparing a node's clock with those of its peers.
type Status struct {
	// Skew is the time by which the clock is ahead of the majority. It is 0 if the clock agrees with
	// the majority, or if there is no majority.
	Skew       time.Duration `json:"skew,omitempty"`
	NoMajority bool          `json:"noMajority,omitempty"`
}

// Problem describes the status and its remedy. It returns "" if the clock agrees with the majority.
func (s Status) Problem() string {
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

// Status compares the local clock with the latest readings of the other clocks.
func (m *Monitor) Status() Status {
	local := m.origin()
	majority, found := m.peers.Load().majority(local)
	if !found {
		return Status{NoMajority: true}
	}
	return Status{Skew: local.Sub(majority)}
}

// Check returns a NoQuorum error if this node's clock differs from that of a majority by more
// than [entity.MaxClockSkew]. Such a node must not stamp commands or check the expiry of
// credentials. Check does not block.
func (m *Monitor) Check() error {
	if s := m.Status(); s.Skew != 0 {
		return fault.New(fault.NoQuorum, "%s", s.Problem())
	}
	return nil
}

// IsPeerWrong reports whether a peer is known to disagree with a majority.
func (m *Monitor) IsPeerWrong(id entity.NodeID) bool {
	peers, local := *m.peers.Load(), m.origin()
	_, found := peers.majority(local)
	return found && !peers[id].origin.IsZero() && !peers.agreeWith(peers[id].origin, local)
}

// Jump returns the time to which this node's clock has recently jumped ahead, or the zero time
// if it has not. While it is not zero, work that became due before that time and that cannot be
// undone must wait. A caller must read the clock before it calls Jump, not afterward.
func (m *Monitor) Jump() time.Time {
	to, _ := m.DetectJump()
	return to
}

// Setback returns the time by which this node's clock has recently jumped back, or 0. A grace
// period must be extended by that time, because the jump may be an error that is soon corrected.
func (m *Monitor) Setback() time.Duration {
	m.DetectJump()
	c := &m.mu
	c.Lock()
	defer c.Unlock()
	if c.jumps == 0 || time.Since(c.jumpedAt) >= JumpDelay || c.trusted.Sub(c.origin) <= entity.MaxClockSkew {
		return 0
	}
	return c.trusted.Sub(c.origin)
}

// DetectJump implements [Monitor.Jump]. It also returns the number of jumps in either direction.
func (m *Monitor) DetectJump() (to time.Time, jumps int) {
	c := &m.mu
	c.Lock()
	defer c.Unlock()
	now, origin := time.Now(), m.origin()
	if c.origin.IsZero() {
		if !m.cfg.Members.IsConfirmed() {
			return time.Time{}, 0 // The local state may be old, although the cluster has been running.
		}
		c.origin = origin.Add(-m.apparentDowntime(m.WallClock(now)))
	}
	isRecent := c.jumps > 0 && now.Sub(c.jumpedAt) < JumpDelay
	if !clocksAgree(origin, c.origin) {
		if !isRecent {
			c.trusted = c.origin
		}
		c.jumps++
		c.jumpedAt = now
		c.jumpedTo = m.WallClock(now)
		isRecent = true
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
func (m *Monitor) apparentDowntime(now time.Time) time.Duration {
	view := m.cfg.Store.State().View(entity.System)
	defer func() { _ = view.Close() }() // Other readers of the system partition report errors.
	task, found, err := tables.Tasks.Get(view, tasks.PeriodicTaskID(entity.TaskExpireTokens))
	if err != nil || !found {
		return 0
	}
	overdue := now.Sub(time.UnixMilli(task.NotBefore))
	if overdue < longDowntime {
		return 0
	}
	return overdue
}
