// Package health polls the other nodes, and moves leadership to the healthiest voter. The polls
// also provide the input for the packages links, outages, clock and diskspace.
//
// Raft elects any voter that has the log. A leader therefore hands over to a voter that is
// healthier, and returns leadership to the preferred replica only if that is not less healthy.
// Leadership cannot circle, because all nodes use the same order, and because a problem counts
// against a candidate immediately, but against the leader only once it has lasted.
package health

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/node/internal/clock"
	"github.com/trellisdb/trellis/node/internal/diskspace"
	"github.com/trellisdb/trellis/node/internal/links"
	"github.com/trellisdb/trellis/node/internal/membership"
	"github.com/trellisdb/trellis/node/internal/outages"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/systables"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// A disk is slow after its latency has been at least slowLatency in lastingPolls more polls than
	// not. It has recovered after recoveryPolls consecutive polls with less than half that latency.
	slowLatency   = 200 * time.Millisecond
	lastingPolls  = 5
	recoveryPolls = 60
	// minDiskSpeedup is the factor by which other disks must be faster to justify a transfer.
	minDiskSpeedup = 4
)

// health describes a node's ability to lead partitions and to run their tasks. Each node computes
// its own, and sends it in its [PollResponse].
type health struct {
	diskspace.Space
	Corrupt     []entity.Partition `json:"corrupt,omitempty"`
	WrongClock  bool               `json:"wrongClock,omitempty"`
	Suspended   bool               `json:"suspended,omitempty"` // whether the node runs no background work
	DiskLatency time.Duration      `json:"diskLatency,omitempty"`
	SlowDisk    bool               `json:"slowDisk,omitempty"`

	brokenLinks int // not sent, because it also depends on the other ends of the links
}

// problems returns a node's problems as the leader of partition p, with the most serious one first.
// Zero means that the node does not have the problem.
func (h health) problems(p entity.Partition) []float64 {
	return []float64{
		toFloat(h.WrongClock), toFloat(slices.Contains(h.Corrupt, p)), toFloat(h.Suspended),
		float64(h.MinTier()), toFloat(h.SlowDisk), float64(h.brokenLinks),
	}
}

// compare returns a negative number if h is healthier than other as the leader of partition p, and
// a positive number if it is less healthy.
func (h health) compare(other health, p entity.Partition) int {
	return slices.Compare(h.problems(p), other.problems(p))
}

// Config configures a [Monitor].
type Config struct {
	Store    *storage.Store
	Replicas *replica.Set
	Tables   *systables.Reader
	Members  *membership.Tracker
	Links    *links.Set
	Clock    *clock.Monitor
	Disk     *diskspace.Monitor
	Outages  *outages.Tracker
	Log      *slog.Logger

	Interval  time.Duration // interval between polls
	Opened    func() bool   // reports whether the node has opened its replicas
	Suspended func() bool   // reports whether the node must not do background work
}

// Monitor tracks the health of this node and of its peers. It is safe for concurrent use.
type Monitor struct {
	cfg        Config
	peerHealth sync.Map // maps the ID of each peer that responded to the last poll to its health
	slowDisk   atomic.Bool
}

// New returns a Monitor. Call [Monitor.Run] to start polling.
func New(cfg Config) *Monitor { return &Monitor{cfg: cfg} }

// IsDiskSlow reports whether this node's disk has been slow for several polls.
func (mon *Monitor) IsDiskSlow() bool { return mon.slowDisk.Load() }

// ownHealth returns this node's health. It does not block.
func (mon *Monitor) ownHealth() health {
	return health{
		Space: mon.cfg.Disk.Current(), Corrupt: slices.Collect(maps.Keys(mon.cfg.Store.Corrupt())),
		WrongClock: mon.cfg.Clock.Check() != nil, Suspended: mon.cfg.Suspended(),
		DiskLatency: mon.DiskLatency(), SlowDisk: mon.slowDisk.Load(),
	}
}

// DiskLatency returns the typical duration of a recent sync. It returns 0 on a node without peers,
// which does not repeat the measurement.
func (mon *Monitor) DiskLatency() time.Duration {
	if system := mon.cfg.Replicas.System(); system == nil || system.Standalone() {
		return 0
	}
	return mon.cfg.Store.DiskLatency()
}

// candidateHealth returns a node's health, including the problems that have not lasted yet. It
// returns false for a peer that has not responded to the last poll.
func (mon *Monitor) candidateHealth(id entity.NodeID) (health, bool) {
	stored, known := mon.peerHealth.Load(id)
	h, _ := stored.(health)
	if id == mon.cfg.Members.Self() {
		h, known = mon.ownHealth(), true
	}
	h.WrongClock = h.WrongClock || mon.cfg.Clock.IsPeerWrong(id) // It may not have noticed yet.
	h.SlowDisk = h.SlowDisk || h.DiskLatency >= slowLatency
	_, h.brokenLinks = mon.cfg.Links.BrokenLinks(id)
	return h, known
}

// HasSlowDisk reports whether a node's disk is slow, even if that has not lasted yet.
func (mon *Monitor) HasSlowDisk(id entity.NodeID) bool {
	h, _ := mon.candidateHealth(id)
	return h.SlowDisk
}

// hasFastMajority reports whether a majority of the voters of r have disks that are not slow, and
// whose latency is at most limit. An election that needs the vote of a slow disk can time out
// repeatedly, which is worse than a slow leader.
func (mon *Monitor) hasFastMajority(r *replica.Replica, limit time.Duration) bool {
	voters, fast := r.Voters(), 0
	for _, voter := range voters {
		if h, known := mon.candidateHealth(voter.Node); known && !h.SlowDisk && h.DiskLatency <= limit {
			fast++
		}
	}
	return fast > len(voters)/2
}

// MayLead reports whether this node may transfer the leadership of partition p to a peer only
// because the placement prefers that peer.
func (mon *Monitor) MayLead(p entity.Partition, id entity.NodeID) bool {
	own, _ := mon.candidateHealth(mon.cfg.Members.Self())
	peer, known := mon.candidateHealth(id)
	r := mon.cfg.Replicas.Running(p)
	return known && r != nil && mon.cfg.Links.MayServe(id, p) && peer.compare(own, p) <= 0 && mon.hasFastMajority(r, slowLatency)
}

// handOver transfers the leadership of r to the healthiest voter that is healthier than own.
func (mon *Monitor) handOver(ctx context.Context, r *replica.Replica, own health) {
	p := r.Partition()
	if p == entity.System { // Requests avoid the broken links of other leaders by forwarding.
		own.brokenLinks, _ = mon.cfg.Links.BrokenLinks(mon.cfg.Members.Self())
	}
	disksTie := own.SlowDisk && !mon.hasFastMajority(r, own.DiskLatency/minDiskSpeedup)
	healths := map[entity.NodeID]health{}
	candidates := slices.DeleteFunc(r.Voters(), func(voter entity.Replica) bool {
		h, known := mon.candidateHealth(voter.Node)
		healths[voter.Node] = h
		h.SlowDisk = h.SlowDisk || disksTie // Other problems then decide.
		return !known || voter.Node == mon.cfg.Members.Self() || h.compare(own, p) >= 0 || !mon.cfg.Links.MayServe(voter.Node, p)
	})
	if len(candidates) == 0 {
		return
	}
	slices.SortStableFunc(candidates, func(a, b entity.Replica) int { return healths[a.Node].compare(healths[b.Node], p) })
	ctx, cancel := context.WithTimeout(ctx, replica.ChangeTimeout)
	defer cancel()
	r.TransferLeadershipAmong(ctx, candidates)
}

// Run polls the other nodes, and hands over the partitions that have a healthier voter,
// until ctx is canceled.
func (mon *Monitor) Run(ctx context.Context) {
	if mon.cfg.Links.Network() == nil {
		return
	}
	tick := time.NewTicker(mon.cfg.Interval)
	defer tick.Stop()
	diskScore, suspendedPolls := 0, 0
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		mon.PollPeers(ctx)
		diskScore = mon.judgeDisk(diskScore)
		own := mon.ownHealth()
		suspendedPolls++
		if !own.Suspended {
			suspendedPolls = 0
		}
		own.Suspended = suspendedPolls >= lastingPolls
		_ = replica.ForEach(mon.cfg.Replicas.AllRunning(), func(r *replica.Replica) error {
			if r.IsLeader() {
				mon.handOver(ctx, r, own)
			}
			return nil
		})
	}
}

// judgeDisk updates mon.slowDisk after a poll. It takes and returns a score, which is the number of
// fast polls that are needed to forget the slow ones.
func (mon *Monitor) judgeDisk(score int) int {
	latency := mon.DiskLatency()
	wasSlow := mon.slowDisk.Load()
	switch {
	case wasSlow && latency >= slowLatency/2:
		return recoveryPolls
	case latency < slowLatency:
		score = max(0, score-1)
	case score+1 < lastingPolls:
		return score + 1
	default:
		mon.slowDisk.Store(true)
		mon.cfg.Log.Error("disk is slow; avoiding leadership", "latency", latency)
		return recoveryPolls
	}
	if wasSlow && score == 0 {
		mon.slowDisk.Store(false)
		mon.cfg.Log.Info("disk is no longer slow", "latency", latency)
	}
	return score
}

func toFloat(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
