package node

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/storage/entity"
)

// Raft elects any voter that has the log. A leader therefore hands over to a voter that is
// healthier, and returns leadership to the preferred replica only if that is not less healthy.
// Leadership cannot circle, because all nodes use the same order, and because a problem counts
// against a candidate immediately, but against the leader only once it has lasted.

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
// its own, and sends it in its [pollResponse]. Release 0.3 sends only DiskSpace and Corrupt.
type health struct {
	DiskSpace
	Corrupt     []entity.Partition `json:"corrupt,omitempty"`
	WrongClock  bool               `json:"wrongClock,omitempty"`
	Suspended   bool               `json:"suspended,omitempty"` // see [Node.Suspended]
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

// health returns this node's health. It does not block.
func (n *Node) health() health {
	return health{
		DiskSpace: n.DiskSpace(), Corrupt: slices.Collect(maps.Keys(n.store.Corrupt())),
		WrongClock: n.clock.Check() != nil, Suspended: n.Suspended(),
		DiskLatency: n.diskLatency(), SlowDisk: n.slowDisk.Load(),
	}
}

// diskLatency returns the typical duration of a recent sync. It returns 0 on a node without peers,
// which does not repeat the measurement.
func (n *Node) diskLatency() time.Duration {
	if system := n.replicas.System(); system == nil || system.Standalone() {
		return 0
	}
	return n.store.DiskLatency()
}

// candidateHealth returns a node's health, including the problems that have not lasted yet. It
// returns false for a peer that has not responded to the last poll.
func (n *Node) candidateHealth(id entity.NodeID) (health, bool) {
	stored, known := n.peerHealth.Load(id)
	h, _ := stored.(health)
	if id == n.ID() {
		h, known = n.health(), true
	}
	h.WrongClock = h.WrongClock || n.clock.IsPeerWrong(id) // Release 0.3.1 reports only its time.
	h.SlowDisk = h.SlowDisk || h.DiskLatency >= slowLatency
	_, h.brokenLinks = n.links.BrokenLinks(id)
	return h, known
}

func (n *Node) hasSlowDisk(id entity.NodeID) bool {
	h, _ := n.candidateHealth(id)
	return h.SlowDisk
}

// hasFastMajority reports whether a majority of the voters of r have disks that are not slow, and
// whose latency is at most limit. An election that needs the vote of a slow disk can time out
// repeatedly, which is worse than a slow leader.
func (n *Node) hasFastMajority(r *replica.Replica, limit time.Duration) bool {
	voters, fast := r.Voters(), 0
	for _, voter := range voters {
		if h, known := n.candidateHealth(voter.Node); known && !h.SlowDisk && h.DiskLatency <= limit {
			fast++
		}
	}
	return fast > len(voters)/2
}

// mayLead reports whether this node may transfer the leadership of partition p to a peer only
// because the placement prefers that peer.
func (n *Node) mayLead(p entity.Partition, id entity.NodeID) bool {
	own, _ := n.candidateHealth(n.ID())
	peer, known := n.candidateHealth(id)
	r := n.replicas.Running(p)
	return known && r != nil && n.links.MayServe(id, p) && peer.compare(own, p) <= 0 && n.hasFastMajority(r, slowLatency)
}

// handOver transfers the leadership of r to the healthiest voter that is healthier than own.
func (n *Node) handOver(ctx context.Context, r *replica.Replica, own health) {
	p := r.Partition()
	if p == entity.System { // Requests avoid the broken links of other leaders by forwarding.
		own.brokenLinks, _ = n.links.BrokenLinks(n.ID())
	}
	disksTie := own.SlowDisk && !n.hasFastMajority(r, own.DiskLatency/minDiskSpeedup)
	healths := map[entity.NodeID]health{}
	candidates := slices.DeleteFunc(r.Voters(), func(voter entity.Replica) bool {
		h, known := n.candidateHealth(voter.Node)
		healths[voter.Node] = h
		h.SlowDisk = h.SlowDisk || disksTie // Other problems then decide.
		return !known || voter.Node == n.ID() || h.compare(own, p) >= 0 || !n.links.MayServe(voter.Node, p)
	})
	if len(candidates) == 0 {
		return
	}
	slices.SortStableFunc(candidates, func(a, b entity.Replica) int { return healths[a.Node].compare(healths[b.Node], p) })
	ctx, cancel := context.WithTimeout(ctx, replica.ChangeTimeout)
	defer cancel()
	r.TransferLeadershipAmong(ctx, candidates)
}

// watchHealth polls the other nodes, and hands over the partitions that have a healthier voter,
// until ctx is canceled.
func (n *Node) watchHealth(ctx context.Context) {
	if n.network == nil {
		return
	}
	tick := time.NewTicker(n.cfg.SpaceInterval)
	defer tick.Stop()
	diskScore, suspendedPolls := 0, 0
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		n.pollPeers(ctx)
		diskScore = n.judgeDisk(diskScore)
		own := n.health()
		suspendedPolls++
		if !own.Suspended {
			suspendedPolls = 0
		}
		own.Suspended = suspendedPolls >= lastingPolls
		_ = replica.ForEach(n.replicas.AllRunning(), func(r *replica.Replica) error {
			if r.IsLeader() {
				n.handOver(ctx, r, own)
			}
			return nil
		})
	}
}

// judgeDisk updates n.slowDisk after a poll. It takes and returns a score, which is the number of
// fast polls that are needed to forget the slow ones.
func (n *Node) judgeDisk(score int) int {
	latency, wasSlow := n.diskLatency(), n.slowDisk.Load()
	switch {
	case wasSlow && latency >= slowLatency/2:
		return recoveryPolls
	case latency < slowLatency:
		score = max(0, score-1)
	case score+1 < lastingPolls:
		return score + 1
	default:
		n.slowDisk.Store(true)
		n.log.Error("disk is slow; avoiding leadership", "latency", latency)
		return recoveryPolls
	}
	if wasSlow && score == 0 {
		n.slowDisk.Store(false)
		n.log.Info("disk is no longer slow", "latency", latency)
	}
	return score
}
