package placement

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/storage/entity"
)

// maxChangesPerPlan is the maximum number of placements that one call to Plan changes, not counting
// changes that only rebalance leadership. Further changes are left to a later call.
const maxChangesPerPlan = 4

// maxReceiving is the maximum number of application replicas that a node receives at a time.
const maxReceiving = 2

// Node is a cluster member together with its health.
type Node struct {
	entity.Member
	Dead bool // unreachable for longer than the grace period
	Down bool // currently unreachable
	// Departing is set for a removed member that is still running. Such a member keeps its replica
	// of the system partition, which it needs to serve requests until it exits.
	Departing bool
	// Receiving is the number of application replicas that are being copied to the node.
	Receiving int
	// SpareBytes is the node's free disk space above its reserve. If it is nil, the space is unknown
	// and does not restrict placement.
	SpareBytes *uint64
}

// spaceFactor is the free space that a node needs to receive a replica, as a multiple of the
// replica's size. A snapshot is first spooled to a file and then copied into the database.
const spaceFactor = 2

// Fits reports whether a replica of the given size can be added to a node that has spare bytes of
// free space above its reserve.
func Fits(size, spare uint64) bool { return spaceFactor*size < spare }

// Cluster is the input to Plan. The order of its slices does not matter.
type Cluster struct {
	Nodes      []Node
	Placements []entity.Placement // partition 0 is the system partition
	// Unsettled marks the partitions whose Raft configuration does not yet match their placement.
	// If a partition has no known leader, the comparison uses the configuration that its last
	// leader reported. A partition whose configuration has never been reported is unsettled.
	Unsettled map[entity.Partition]bool
	// Weights holds the weight of each application partition; see [Weights]. While all weights are
	// 0, the planner balances replica counts instead.
	Weights map[entity.Partition]Weight
	Bytes   map[entity.Partition]uint64 // size of one replica of each partition
	// Incomplete is set if Weights or the nodes' free space may be wrong because a report is
	// missing. Replicas are then not moved for balance.
	Incomplete bool
	// RecentlyMoved marks the partitions that were moved for weight within [MoveInterval]. They are
	// not moved for balance.
	RecentlyMoved map[entity.Partition]bool
	// Failed lists the server IDs of the replicas that have stopped and must be replaced.
	Failed map[entity.Partition][]string

	Replication  int // number of voters per application partition
	SystemVoters int // maximum number of voters in the system partition
}

// Change is a new version of a partition's placement.
type Change struct {
	Placement  entity.Placement
	Why        string // human-readable explanation for the log
	ForWeight  bool   // whether the change starts a move that balances weights
	ForFailure bool   // whether the change replaces a failed replica
}

// Plan returns new placements for the partitions that need a change. It returns nil if no change is
// needed or possible yet. Each returned placement has an incremented version, and its new replicas
// have been assigned numbers.
//
// The caller must be the leader of the system partition and is responsible for proposing the
// changes. The state machine uses the version to reject stale changes.
func Plan(c Cluster) []Change {
	pl := newPlanner(c)
	var changes []Change
	if change, ok := pl.planSystem(); ok {
		changes = append(changes, change)
	}
	for i := range pl.table {
		if len(changes) == maxChangesPerPlan {
			return changes
		}
		if change, ok := pl.repair(&pl.table[i]); ok && pl.admitTransfer(&pl.table[i], &change.Placement) {
			changes = append(changes, change)
			if change.Placement.Next > pl.table[i].Next {
				pl.reserveSpace(&change.Placement)
			}
			pl.replace(&pl.table[i], change.Placement)
		}
	}
	if len(changes) > 0 {
		return changes
	}
	if move, ok := pl.planMove(); ok {
		if pl.anyUnsettled() {
			return nil
		}
		return []Change{move}
	}
	return pl.balanceLeaders()
}

// node is a cluster member together with statistics about its assigned replicas.
type node struct {
	Node
	replicas    int    // number of application partition replicas on the node
	weight      Weight // total weight of the node's application partition replicas
	incoming    uint64 // total size of the replicas that the node may still be receiving, in bytes
	leaderCount int    // number of application partitions whose preferred leader is on the node
}

// usable reports whether the node is active and not dead, and can therefore host replicas
// permanently.
func (n *node) usable() bool { return n.State == entity.Active && !n.Dead }

// planner holds a sorted copy of the cluster state and the statistics used by the planning rules.
type planner struct {
	nodes       []*node // sorted by ID
	byID        map[entity.NodeID]*node
	system      *entity.Placement  // placement of the system partition; nil if unknown
	table       []entity.Placement // application partitions, sorted by number
	unsettled   map[entity.Partition]bool
	weights     map[entity.Partition]Weight
	meanWeight  Weight // mean weight of the usable nodes; 0 if replica counts are balanced instead
	bytes       map[entity.Partition]uint64
	incomplete  bool
	moved       map[entity.Partition]bool
	failed      map[entity.Partition][]string
	replication int
	voters      int
	usable      int // number of usable nodes
}

func newPlanner(c Cluster) *planner {
	pl := &planner{
		byID:        make(map[entity.NodeID]*node, len(c.Nodes)),
		unsettled:   c.Unsettled,
		weights:     c.Weights,
		bytes:       c.Bytes,
		incomplete:  c.Incomplete,
		moved:       c.RecentlyMoved,
		failed:      c.Failed,
		replication: max(1, c.Replication),
		voters:      max(1, c.SystemVoters),
	}
	for _, n := range c.Nodes {
		known := &node{Node: n}
		pl.nodes = append(pl.nodes, known)
		pl.byID[n.ID] = known
		if known.usable() {
			pl.usable++
		}
	}
	slices.SortFunc(pl.nodes, func(a, b *node) int { return cmp.Compare(a.ID, b.ID) })
	for _, p := range c.Placements {
		p.Replicas = slices.Clone(p.Replicas)
		if p.Partition == 0 {
			pl.system = &p
		} else {
			pl.table = append(pl.table, p)
		}
	}
	slices.SortFunc(pl.table, func(a, b entity.Placement) int { return cmp.Compare(a.Partition, b.Partition) })
	for i := range pl.table {
		pl.count(&pl.table[i], 1)
		if pl.unsettled[pl.table[i].Partition] {
			pl.reserveSpace(&pl.table[i])
		}
	}
	for _, n := range pl.nodes {
		if n.usable() {
			pl.meanWeight += n.weight
		}
	}
	pl.meanWeight /= Weight(max(1, pl.usable))
	return pl
}

// admitTransfer counts the replica, if any, that a change adds. It returns false if the replica's
// node is at its limit. The change then waits, because a replica on the next best node might have
// to move again.
func (pl *planner) admitTransfer(old, now *entity.Placement) bool {
	for _, r := range now.Replicas {
		if n := pl.node(r); r.Number >= old.Next {
			if n.Receiving >= maxReceiving {
				return false
			}
			n.Receiving++
		}
	}
	return true
}

// reserveSpace records that the newest replica of p may not have received its data yet, so that
// concurrent changes do not rely on the same free space.
func (pl *planner) reserveSpace(p *entity.Placement) {
	if order := byNumber(p.Replicas); len(order) > 0 {
		pl.node(p.Replicas[order[len(order)-1]]).incoming += pl.bytes[p.Partition]
	}
}

// hasSpace reports whether n has enough free disk space to receive a replica of p.
func (pl *planner) hasSpace(n *node, p *entity.Placement) bool {
	return n.SpareBytes == nil || Fits(n.incoming+pl.bytes[p.Partition], *n.SpareBytes)
}

// node returns the node that hosts r. An unknown node is treated as removed.
func (pl *planner) node(r entity.Replica) *node {
	n, ok := pl.byID[r.Node]
	if !ok {
		n = &node{Node: Node{Member: entity.Member{ID: r.Node, State: entity.Removed}, Dead: true, Down: true}}
		pl.byID[r.Node] = n
	}
	return n
}

// count updates the per-node statistics for the replicas of p. It adds them if sign is 1 and
// subtracts them if sign is -1.
func (pl *planner) count(p *entity.Placement, sign int) {
	for i, r := range p.Replicas {
		n := pl.node(r)
		n.replicas += sign
		n.weight += Weight(sign) * pl.weights[p.Partition]
		if i == 0 {
			n.leaderCount += sign
		}
	}
}

func (pl *planner) replace(p *entity.Placement, with entity.Placement) {
	pl.count(p, -1)
	*p = with
	pl.count(p, 1)
}

func (pl *planner) anyUnsettled() bool {
	if pl.system != nil && pl.unsettled[0] {
		return true
	}
	return slices.ContainsFunc(pl.table, func(p entity.Placement) bool { return !p.Formed || pl.unsettled[p.Partition] })
}

// countVoters returns the number of voters on live nodes and on dead nodes.
func (pl *planner) countVoters(replicas []entity.Replica) (live, dead int) {
	for _, r := range replicas {
		switch {
		case !r.Voter:
		case pl.node(r).Dead:
			dead++
		default:
			live++
		}
	}
	return live, dead
}

// successor returns the next version of p with the given replicas.
func successor(p *entity.Placement, replicas []entity.Replica, next uint32) entity.Placement {
	return entity.Placement{Partition: p.Partition, Version: p.Version + 1, Formed: p.Formed, Next: next, Replicas: replicas, Repair: p.Repair}
}

// moveToFront returns a copy of replicas with element i moved to the front, which makes that
// replica the preferred leader.
func moveToFront(replicas []entity.Replica, i int) []entity.Replica {
	first := replicas[i]
	return slices.Insert(slices.Delete(slices.Clone(replicas), i, i+1), 0, first)
}

// describeChange returns a human-readable description of the difference between two placements.
func (pl *planner) describeChange(old, now *entity.Placement) string {
	var parts []string
	for _, r := range now.Replicas {
		before, ok := old.Replica(r.Node)
		switch {
		case !ok || before.Number != r.Number:
			parts = append(parts, fmt.Sprintf("add %s as %s", r.Node, role(r)))
		case before.Voter != r.Voter:
			parts = append(parts, fmt.Sprintf("make %s a %s", r.Node, role(r)))
		}
	}
	for _, r := range old.Replicas {
		if after, ok := now.Replica(r.Node); !ok || after.Number != r.Number {
			parts = append(parts, fmt.Sprintf("drop %s (%s)", r.Node, pl.node(r).removalReason()))
		}
	}
	if now.Replicas[0].Node != old.Replicas[0].Node {
		parts = append(parts, fmt.Sprintf("prefer %s as leader", now.Replicas[0].Node))
	}
	return strings.Join(parts, ", ")
}

func role(r entity.Replica) string {
	if r.Voter {
		return "voter"
	}
	return "non-voter"
}

// removalReason returns a short description of why a replica is being removed from the node.
func (n *node) removalReason() string {
	switch {
	case n.State == entity.Removed:
		return "removed"
	case n.Dead:
		return "dead"
	case n.State == entity.Draining:
		return "draining"
	}
	return "not needed"
}
