package placement

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/trellisdb/trellis/storage/entity"
)

// repair returns the next change, if any, for an application partition. The goal is to have the
// right number of replicas, including the preferred leader, on active, live nodes.
func (pl *planner) repair(p *entity.Placement) (Change, bool) {
	if change, ok := pl.replaceFailed(p); ok {
		return change, true
	}
	live, dead := pl.countVoters(p.Replicas)
	var replicas []entity.Replica
	switch {
	case !p.Formed || len(p.Replicas) == 0:
		return Change{}, false
	case pl.unsettled[p.Partition]:
		replicas = pl.unblockedReplicas(p)
	case live > dead:
		replicas = pl.nextReplicas(p)
	default:
		return Change{}, false
	}
	next := p.Next
	for i := range replicas {
		if replicas[i].Number == 0 {
			replicas[i].Number = next
			next++
		}
		replicas[i].Voter = true
	}
	if len(replicas) == 0 {
		return Change{}, false
	}
	replicas = pl.ensureUsableLeader(p, replicas)
	if slices.Equal(replicas, p.Replicas) {
		return Change{}, false
	}
	change := Change{Placement: successor(p, replicas, next)}
	change.Why = fmt.Sprintf("partition %d: %s", p.Partition, pl.describeChange(p, &change.Placement))
	return change, true
}

// nextReplicas returns the next replica list for a partition whose Raft configuration matches its
// placement. The list contains the retained replicas in their current order, followed by at most
// one new replica that has no number yet.
//
// A live replica is dropped only after its replacement has become a voter. A dead replica is
// dropped as soon as a replacement is chosen.
func (pl *planner) nextReplicas(p *entity.Placement) []entity.Replica {
	good := pl.countUsable(p.Replicas)
	candidates := pl.candidates(p)
	short := max(0, min(pl.replication, pl.usable)-good)
	coming := min(short, len(candidates))
	added := min(1, coming)

	// spare is the number of replicas that may stay on draining, removed or dead nodes because they
	// have not been replaced yet.
	spare := max(0, pl.replication-good)
	alive := good + added
	stay := make([]bool, len(p.Replicas))
	keep := func(match func(*node) bool, limit int) (kept int) {
		for _, i := range byNumber(p.Replicas) {
			if kept < limit && match(pl.node(p.Replicas[i])) {
				stay[i] = true
				kept++
			}
		}
		return kept
	}
	keep((*node).usable, good)
	draining := keep(func(n *node) bool { return n.State == entity.Draining && !n.Dead }, spare)
	// If a replica's node has been removed from the cluster, keep the replica until it has been
	// replaced. If no node can host a replacement, drop the replica immediately.
	removed := keep(func(n *node) bool { return n.State == entity.Removed && !n.Dead }, min(coming, spare-draining))
	alive += draining + removed
	keep(func(n *node) bool { return n.State != entity.Removed && n.Dead }, min(spare-draining-removed-added, alive-1))
	if alive == 0 {
		return nil
	}
	if good > pl.replication {
		stay[pl.leastNeeded(p)] = false
	}

	var replicas []entity.Replica
	for i, r := range p.Replicas {
		if stay[i] {
			replicas = append(replicas, r)
		}
	}
	if added > 0 {
		replicas = append(replicas, entity.Replica{Node: candidates[0].ID})
	}
	return replicas
}

// unblockedReplicas returns a new replica list for a partition whose Raft group cannot reach its
// planned configuration, or nil to keep the current plan. A group is blocked in this way if a
// planned replica can no longer join, or if so many replicas have died that the group cannot remove
// any server.
func (pl *planner) unblockedReplicas(p *entity.Placement) []entity.Replica {
	others := slices.Clone(p.Replicas)
	blockingReplica := pl.blockingReplica(p)
	if blockingReplica >= 0 {
		others = slices.Delete(others, blockingReplica, blockingReplica+1)
	} else if live, dead := pl.countVoters(others); live > dead {
		return nil
	}
	live, dead := pl.countVoters(others)
	good := pl.countUsable(others)
	candidates := pl.candidates(p)
	switch {
	case (blockingReplica < 0 || good < min(pl.replication, pl.usable)) && len(candidates) > 0:
		return append(others, entity.Replica{Node: candidates[0].ID})
	case blockingReplica < 0:
		return nil
	case !pl.node(p.Replicas[blockingReplica]).Dead && live <= dead:
		return nil // Make no change, because dropping this live replica would leave the partition without a live majority.
	case pl.node(p.Replicas[blockingReplica]).State != entity.Removed && len(others) < pl.replication && live > dead+1,
		live <= dead && good < pl.replication && dead > 0:
		// Make no change. The replica that blocks the configuration change may already be a voter,
		// and no other replica has been added to replace it.
		return nil
	}
	return others
}

// blockingReplica returns the index of the replica that may be preventing a partition from reaching
// its planned configuration, or -1 if there is none.
//
// It prefers the newest replica on a node that is dead, or both removed and down. However, if all
// older replicas are also dead and the node has not been removed from the cluster, that replica may
// hold the last copy of the data and is not chosen. The fallback is the partition's newest replica,
// provided that its node has been removed from the cluster.
func (pl *planner) blockingReplica(p *entity.Placement) int {
	order := byNumber(p.Replicas)
	oldest := slices.IndexFunc(order, func(i int) bool { return !pl.node(p.Replicas[i]).Dead })
	if oldest < 0 {
		return -1
	}
	for at, i := range slices.Backward(order) {
		n := pl.node(p.Replicas[i])
		isDeadWithOlderCopy := n.Dead && at > oldest
		isRemovedAndDown := n.State == entity.Removed && (n.Dead || n.Down)
		if isDeadWithOlderCopy || isRemovedAndDown {
			return i
		}
	}
	if last := len(order) - 1; last > oldest && pl.node(p.Replicas[order[last]]).State == entity.Removed {
		return order[last]
	}
	return -1
}

// countUsable returns the number of replicas on nodes that are active and not dead.
func (pl *planner) countUsable(replicas []entity.Replica) (n int) {
	for _, r := range replicas {
		if pl.node(r).usable() {
			n++
		}
	}
	return n
}

// candidates returns the nodes that could host a new replica of p, best first. It prefers zones
// with the fewest replicas of p, and then the least loaded nodes.
func (pl *planner) candidates(p *entity.Placement) []*node {
	var all []*node
	zone := make(map[string]int)
	for _, r := range p.Replicas {
		if n := pl.node(r); n.usable() {
			zone[n.Zone]++
		}
	}
	for _, n := range pl.nodes {
		if _, hasReplica := p.Replica(n.ID); !hasReplica && pl.canHost(n, p) {
			all = append(all, n)
		}
	}
	slices.SortStableFunc(all, func(a, b *node) int {
		return cmp.Or(cmp.Compare(zone[a.Zone], zone[b.Zone]), compareLoad(a, b))
	})
	return all
}

// canHost reports whether n is ready to receive a replica of p, and has enough space for it.
func (pl *planner) canHost(n *node, p *entity.Placement) bool {
	return n.usable() && !n.Down && pl.hasSystemReplica(n) && pl.hasSpace(n, p)
}

// compareLoad orders nodes by weight, and then by their number of replicas.
func compareLoad(a, b *node) int {
	return cmp.Or(cmp.Compare(a.weight, b.weight), cmp.Compare(a.replicas, b.replicas))
}

// hasSystemReplica reports whether n is assigned a replica of the system partition, and therefore
// receives the placement table.
func (pl *planner) hasSystemReplica(n *node) bool {
	if pl.system == nil {
		return true
	}
	_, follows := pl.system.Replica(n.ID)
	return follows
}

// leastNeeded returns the index of the replica to drop when p has too many replicas on active, live
// nodes. It finds the zone with the most replicas of p and, within that zone, picks the replica on
// the most loaded node. In a tie, it avoids picking the preferred leader.
//
// A replica on an unreachable node is dropped first, because the group could lose its majority if
// it gave up a reachable replica instead.
func (pl *planner) leastNeeded(p *entity.Placement) int {
	down := func(r entity.Replica) bool { return pl.node(r).usable() && pl.node(r).Down }
	if i := slices.IndexFunc(p.Replicas, down); i >= 0 {
		return i
	}
	zone := make(map[string]int)
	for _, r := range p.Replicas {
		if n := pl.node(r); n.usable() {
			zone[n.Zone]++
		}
	}
	worst := -1
	for i, r := range p.Replicas {
		n := pl.node(r)
		if !n.usable() {
			continue
		}
		if worst < 0 {
			worst = i
			continue
		}
		w := pl.node(p.Replicas[worst])
		if cmp.Or(cmp.Compare(zone[n.Zone], zone[w.Zone]), compareLoad(n, w), cmp.Compare(i, worst)) > 0 {
			worst = i
		}
	}
	return worst
}

// ensureUsableLeader selects a new preferred leader if the current one is on a dead, draining or
// removed node. It considers the existing replicas on active, live nodes, and moves the one whose
// node leads the fewest partitions to the front.
func (pl *planner) ensureUsableLeader(p *entity.Placement, replicas []entity.Replica) []entity.Replica {
	if pl.node(replicas[0]).usable() {
		return replicas
	}
	best := -1
	for i, r := range replicas {
		n := pl.node(r)
		if _, had := p.Replica(r.Node); !had || !n.usable() {
			continue
		}
		if best < 0 || n.leaderCount < pl.node(replicas[best]).leaderCount {
			best = i
		}
	}
	if best < 0 {
		return replicas
	}
	return moveToFront(replicas, best)
}

// byNumber returns the indexes of replicas, sorted from oldest to newest.
func byNumber(replicas []entity.Replica) []int {
	order := make([]int, len(replicas))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(a, b int) int { return cmp.Compare(replicas[a].Number, replicas[b].Number) })
	return order
}
