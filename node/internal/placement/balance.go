package placement

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/trellisdb/trellis/storage/entity"
)

// replicaMove is a candidate move of a partition's replica from one node to another.
type replicaMove struct {
	placement   *entity.Placement
	from, to    *node
	zoneOverlap int   // net change in the number of replica pairs that share a zone
	gain        int64 // reduction of the sum of the nodes' squared weights, divided by two
	countGap    int   // difference in replica count between the source and target nodes
	movesLeader int   // 1 if the replica is the preferred leader, 0 otherwise
}

// compare orders moves from best to worst.
func (s *replicaMove) compare(o *replicaMove) int {
	return cmp.Or(
		cmp.Compare(s.zoneOverlap, o.zoneOverlap),
		-cmp.Compare(s.gain, o.gain),
		-cmp.Compare(s.countGap, o.countGap),
		cmp.Compare(s.movesLeader, o.movesLeader),
		cmp.Compare(s.placement.Partition, o.placement.Partition),
		cmp.Compare(s.from.ID, o.from.ID),
		cmp.Compare(s.to.ID, o.to.ID),
	)
}

// planMove selects the best rebalancing move and returns a change that adds a replica on the target
// node. A later call to Plan completes the move: once the new replica is a voter, the repair method
// removes the surplus replica from the source node or an equally loaded node.
//
// Rebalancing terminates because every move makes progress in one of two ways. Either it reduces
// the number of replicas that share a zone, or it leaves that number unchanged and moves a replica
// to a node with a lower weight or replica count; see [planner.improvesBalance].
func (pl *planner) planMove() (Change, bool) {
	var best *replicaMove
	for i := range pl.table {
		p := &pl.table[i]
		if !pl.movable(p) {
			continue
		}
		for j, r := range p.Replicas {
			for _, to := range pl.candidates(p) {
				s := &replicaMove{placement: p, from: pl.node(r), to: to}
				s.countGap = s.from.replicas - to.replicas
				s.zoneOverlap = pl.zoneOverlap(p, s.from, to)
				if s.zoneOverlap > 0 || (s.zoneOverlap == 0 && !pl.improvesBalance(s)) {
					continue
				}
				weight := pl.weights[p.Partition]
				s.gain = int64(weight) * int64(s.from.weight-to.weight-weight)
				if j == 0 {
					s.movesLeader = 1
				}
				if best == nil || s.compare(best) < 0 {
					best = s
				}
			}
		}
	}
	if best == nil {
		return Change{}, false
	}
	replicas := append(slices.Clone(best.placement.Replicas), entity.Replica{Node: best.to.ID, Number: best.placement.Next, Voter: true})
	reason := fmt.Sprintf("which holds fewer replicas than %s", best.from.ID)
	forWeight := best.zoneOverlap == 0 && pl.meanWeight > 0
	if forWeight {
		reason = fmt.Sprintf("which has less weight than %s", best.from.ID)
	} else if best.zoneOverlap < 0 {
		reason = fmt.Sprintf("since %s shares its zone with another replica", best.from.ID)
	}
	why := fmt.Sprintf("partition %d: add %s as voter, %s", best.placement.Partition, best.to.ID, reason)
	return Change{Placement: successor(best.placement, replicas, best.placement.Next+1), Why: why, ForWeight: forWeight}, true
}

// improvesBalance reports whether a move is worth copying a replica although it does not improve
// the spread over zones.
//
// For weights, the source must be more than 10% above the mean, and the target must end up lighter
// than the source was by 10% of the mean. Without that margin, small changes of the measurements
// would move a replica back and forth between two nodes whose weights differ by about the replica's
// weight.
//
// A replica with less than 1% of the source's weight moves only if that also evens out the replica
// counts. Without this exception, new nodes would stay empty if one partition had all the weight.
func (pl *planner) improvesBalance(s *replicaMove) bool {
	if pl.incomplete || pl.moved[s.placement.Partition] {
		return false
	}
	if pl.meanWeight == 0 {
		return s.countGap >= 2
	}
	weight := pl.weights[s.placement.Partition]
	margin := pl.meanWeight / 10
	return s.from.weight > pl.meanWeight+margin && s.to.weight+weight+margin < s.from.weight &&
		(100*weight >= s.from.weight || s.countGap >= 2)
}

// movable reports whether a partition is fully replicated on healthy nodes, which is required for a
// rebalancing move.
func (pl *planner) movable(p *entity.Placement) bool {
	if !p.Formed || len(p.Replicas) != pl.replication {
		return false
	}
	return !slices.ContainsFunc(p.Replicas, func(r entity.Replica) bool {
		n := pl.node(r)
		return n.Down || !n.usable()
	})
}

// zoneOverlap returns the change in the number of same-zone pairs among p's replicas if a replica
// moves between the given nodes.
func (pl *planner) zoneOverlap(p *entity.Placement, from, to *node) int {
	if from.Zone == to.Zone {
		return 0
	}
	more, less := 0, 0
	for _, r := range p.Replicas {
		n := pl.node(r)
		if n == from {
			continue
		}
		if n.Zone == to.Zone {
			more++
		}
		if n.Zone == from.Zone {
			less++
		}
	}
	return more - less
}

// leaderTransfer is a possible transfer of a partition's leadership to another node.
type leaderTransfer struct {
	placement *entity.Placement
	index     int // index in placement.Replicas of the replica that would become leader
	from      *node
}

// balanceLeaders returns changes that distribute leadership more evenly across nodes. The changes
// move no data; they only reorder each partition's replicas, the first of which is the preferred
// leader. If node A cannot transfer a partition directly to node C, an intermediate node B is used:
// A transfers leadership of one partition to B, and B transfers leadership of another to C.
func (pl *planner) balanceLeaders() []Change {
	order := slices.Clone(pl.nodes)
	slices.SortStableFunc(order, func(a, b *node) int { return cmp.Compare(b.leaderCount, a.leaderCount) })
	for _, from := range order {
		if from.usable() && from.leaderCount > 1 {
			if changes := pl.transferChain(from); changes != nil {
				return changes
			}
		}
	}
	return nil
}

// transferChain searches breadth-first for a chain of leadership transfers from the given node to
// the reachable node that leads the fewest partitions. It returns the changes along the shortest
// chain, or nil if they would not improve the balance.
func (pl *planner) transferChain(from *node) []Change {
	via := map[*node]leaderTransfer{from: {}}
	to := from
	for queue := []*node{from}; len(queue) > 0; queue = queue[1:] {
		at := queue[0]
		if at.leaderCount < to.leaderCount {
			to = at
		}
		for i := range pl.table {
			p := &pl.table[i]
			if !p.Formed || pl.unsettled[p.Partition] || pl.node(p.Replicas[0]) != at {
				continue
			}
			for j, r := range p.Replicas {
				n := pl.node(r)
				if _, seen := via[n]; !seen && n.usable() && r.Voter {
					via[n] = leaderTransfer{placement: p, index: j, from: at}
					queue = append(queue, n)
				}
			}
		}
	}
	if from.leaderCount-to.leaderCount < 2 {
		return nil
	}
	var changes []Change
	for n := to; n != from; n = via[n].from {
		s := via[n]
		changes = append(changes, Change{
			Placement: successor(s.placement, moveToFront(s.placement.Replicas, s.index), s.placement.Next),
			Why:       fmt.Sprintf("partition %d: transfer leadership to %s from %s, which leads more partitions", s.placement.Partition, n.ID, s.from.ID),
		})
	}
	slices.SortFunc(changes, func(a, b Change) int { return cmp.Compare(a.Placement.Partition, b.Placement.Partition) })
	return changes
}
