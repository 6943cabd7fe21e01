// Package diskspace tracks the free disk space of a node and of its peers, and decides which writes
// a leader may still accept. As a disk fills, commands are rejected tier by tier, so that an
// operator can still sign in and delete data.
package diskspace

import (
	"context"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/membership"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Config configures a [Monitor].
type Config struct {
	Members    *membership.Tracker
	Store      *storage.Store
	Log        *slog.Logger
	Reserve    uint64             // free space, in bytes, below which most writes are rejected
	Interval   time.Duration      // interval between measurements
	Rejections prometheus.Counter // counts the rejected commands
}

// Monitor tracks the free disk space of a node and of its peers. It implements [replica.Space], and
// is safe for concurrent use.
type Monitor struct {
	cfg Config

	space     atomic.Pointer[Space]     // latest measurement; nil until one has succeeded
	fullPeers atomic.Pointer[fullPeers] // never nil
	peerSpace sync.Map                  // maps the ID of each live peer to its latest Space
}

// New returns a Monitor. Call [Monitor.Run] and [Monitor.Reclaim] to start it.
func New(cfg Config) *Monitor {
	m := &Monitor{cfg: cfg}
	m.fullPeers.Store(&fullPeers{})
	return m
}

// Space describes the file system of a node's data directory. Nodes exchange it as JSON.
type Space struct {
	Free    uint64 `json:"free"`    // available space in bytes, including the reserve
	Reserve uint64 `json:"reserve"` // the node's [Config.Reserve]
}

// Low reports whether free space is below twice the reserve. Optional uses of the disk, such as
// keeping log entries for a stalled archive, must then stop.
func (s Space) Low() bool { return s.Free/2 < s.Reserve }

// Measured returns the latest measurement, or nil if none has succeeded.
func (m *Monitor) Measured() *Space { return m.space.Load() }

// Current returns the latest measurement of free disk space, which is taken every
// [Config.Interval]. It does not block. Until a measurement has succeeded, free space is
// reported as unlimited.
func (m *Monitor) Current() Space {
	if s := m.space.Load(); s != nil {
		return *s
	}
	return Space{Free: math.MaxInt64, Reserve: m.cfg.Reserve}
}

// MinTier returns the lowest tier of commands for which there is enough free space.
func (s Space) MinTier() command.Tier {
	switch {
	case s.Free >= s.Reserve:
		return command.TierOrdinary
	case s.Free >= s.Reserve/2:
		return command.TierSignIn
	case s.Free >= s.Reserve/4:
		return command.TierRecovery
	}
	return command.TierAlways
}

// Accepts describes the writes for which there is enough free space: "all", "sign-ins and deletes",
// "deletes" or "none".
func (s Space) Accepts() string { return acceptedWrites[s.MinTier()] }

var acceptedWrites = map[command.Tier]string{
	command.TierOrdinary: "all", command.TierSignIn: "sign-ins and deletes", command.TierRecovery: "deletes", command.TierAlways: "none",
}

// diskFull returns the error for a request that is rejected because commands must have at least the
// given tier.
func diskFull(required command.Tier) *fault.Error {
	switch required {
	case command.TierAlways:
		return fault.New(fault.DiskFull, "disk is full; all writes are rejected until space is freed")
	case command.TierRecovery:
		return fault.New(fault.DiskFull, "disk is nearly full; only deletes and revocations are accepted until space is freed")
	}
	return fault.New(fault.DiskFull, "disk is nearly full; only sign-ins, deletes and revocations are accepted until space is freed")
}

// IsFull reports whether this node's free disk space is below its reserve.
func (m *Monitor) IsFull() bool { return m.Current().MinTier() > command.TierOrdinary }

// fullPeers maps the other nodes that are below their reserve to the lowest tier that they accept.
type fullPeers map[entity.NodeID]command.Tier

// TierOf returns the lowest tier that a node accepts. It assumes that a node has enough space
// unless the node has reported otherwise.
func (m *Monitor) TierOf(id entity.NodeID) command.Tier {
	if id == m.cfg.Members.Self() {
		return m.Current().MinTier()
	}
	return max(command.TierOrdinary, (*m.fullPeers.Load())[id])
}

// majorityTier returns the lowest tier that a majority of the voters of r accept. Nodes that are
// down cannot be part of the majority.
func (m *Monitor) majorityTier(r *replica.Replica) command.Tier {
	var live []command.Tier
	voters := r.Voters()
	for _, voter := range voters {
		if m.cfg.Members.Alive(voter.Node) {
			live = append(live, m.TierOf(voter.Node))
		}
	}
	if len(live) <= len(voters)/2 {
		return command.TierOrdinary // The write will fail with NoQuorum, which is the more useful error.
	}
	slices.Sort(live)
	return live[len(voters)/2]
}

// CheckProposal returns a DiskFull error if the leader r must not propose an encoded command,
// because its own disk or the disks of a majority of the voters are too full for the command's
// tier.
func (m *Monitor) CheckProposal(r *replica.Replica, data []byte) *fault.Error {
	required := m.Current().MinTier()
	if len(*m.fullPeers.Load()) > 0 {
		required = max(required, m.majorityTier(r))
	}
	if required == command.TierOrdinary {
		return nil
	}
	cmds, err := command.DecodeEntry(command.AppendEncoded(nil, [][]byte{data}))
	if err == nil && cmds[0].Tier() >= required {
		return nil
	}
	m.cfg.Rejections.Inc()
	return diskFull(required)
}

// Measure measures the free disk space, and logs a change of the accepted writes.
func (m *Monitor) Measure() error {
	free, err := m.cfg.Store.FreeBytes()
	if err != nil {
		return err
	}
	before := m.Current().MinTier()
	now := Space{Free: free, Reserve: m.cfg.Reserve}
	m.space.Store(&now)
	tier := now.MinTier()
	if tier == before {
		return nil
	}
	if tier == command.TierOrdinary {
		m.cfg.Log.Info("disk space recovered; accepting writes", "free", free)
	} else {
		m.cfg.Log.Error("disk is nearly full; rejecting writes", "free", free, "reserve", now.Reserve, "accepted", now.Accepts())
	}
	return nil
}

// everyInterval calls f at every [Config.Interval] until ctx is canceled.
func (m *Monitor) everyInterval(ctx context.Context, f func()) {
	tick := time.NewTicker(m.cfg.Interval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			f()
		}
	}
}

// Run keeps [Monitor.Current] up to date until ctx is canceled.
func (m *Monitor) Run(ctx context.Context) {
	failed := false
	m.everyInterval(ctx, func() {
		err := m.Measure()
		if err != nil && !failed { // Log only the first of consecutive failures.
			m.cfg.Log.Warn("failed to read free disk space; cannot detect a full disk", "error", err)
		}
		failed = err != nil
	})
}

// RecordPeer stores the disk space with which a peer has responded to a poll.
func (m *Monitor) RecordPeer(id entity.NodeID, space Space) { m.peerSpace.Store(id, space) }

// ForgetPeer discards the disk space of a node that is down or has been removed.
func (m *Monitor) ForgetPeer(id entity.NodeID) { m.peerSpace.Delete(id) }

// RecordTiers stores the result of a poll. tiers[i] is the lowest tier that members[i] accepts.
func (m *Monitor) RecordTiers(members []entity.Member, tiers []command.Tier) {
	full := fullPeers{}
	for i, t := range tiers {
		if t > command.TierOrdinary {
			full[members[i].ID] = t
		}
	}
	m.fullPeers.Store(&full)
}

// Remote implements [replica.Space].
func (m *Monitor) Remote(id entity.NodeID) (free, floor uint64, known bool) {
	stored, _ := m.peerSpace.Load(id)
	space, known := stored.(Space)
	return space.Free, space.Reserve / 4, known
}

// Local implements [replica.Space].
func (m *Monitor) Local() (free, floor uint64) {
	space := m.Current()
	return space.Free, space.Reserve / 4
}

// reclaimIntervals is the number of space intervals between two attempts to free the space of
// deleted data, while the disk has enough space.
const reclaimIntervals = 30

// Reclaim frees the disk space of deleted data until ctx is canceled. While space is low, it does
// so without delay.
func (m *Monitor) Reclaim(ctx context.Context) {
	var next time.Time
	m.everyInterval(ctx, func() {
		start := time.Now()
		urgent := m.Current().Low()
		if !urgent && start.Before(next) {
			return
		}
		if err := m.cfg.Store.Reclaim(ctx, urgent); err != nil && ctx.Err() == nil {
			m.cfg.Log.Warn("failed to free the space of deleted data; retrying", "error", err)
		}
		// Spend at most a fifth of the time on these compactions.
		next = time.Now().Add(max(reclaimIntervals*m.cfg.Interval, 4*time.Since(start)))
	})
}
