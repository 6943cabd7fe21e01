package placement

import (
	"fmt"
	"slices"

	"github.com/trellisdb/trellis/storage/entity"
)

// planSystem returns the next change, if any, for the system partition. It gives every member a
// replica and selects the voters.
func (pl *planner) planSystem() (Change, bool) {
	p := pl.system
	if p == nil || !p.Formed || len(p.Replicas) == 0 {
		return Change{}, false
	}
	unsettled := pl.unsettled[0]
	live, dead := pl.countVoters(p.Replicas)
	if !unsettled && live <= dead {
		return Change{}, false
	}
	next := p.Next
	var replicas []entity.Replica
	for _, r := range p.Replicas {
		if n := pl.node(r); n.State != entity.Removed || n.Departing || pl.mayBeInAppGroup(n) {
			replicas = append(replicas, r)
		}
	}
	for _, n := range pl.nodes {
		if _, hasReplica := p.Replica(n.ID); !hasReplica && n.State != entity.Removed {
			replicas = append(replicas, entity.Replica{Node: n.ID, Number: next})
			next++
		}
	}
	if !pl.chooseVoters(replicas) {
		return Change{}, false
	}
	replicas = moveToFront(replicas, pl.preferredLeader(replicas))
	change := Change{Placement: successor(p, replicas, next)}
	if slices.Equal(replicas, p.Replicas) {
		return Change{}, false
	}
	if unsettled && live > dead && !pl.demotesLostVoter(p, &change.Placement) {
		return Change{}, false
	}
	change.Why = fmt.Sprintf("system partition: %s", pl.describeChange(p, &change.Placement))
	return change, true
}

// mayBeInAppGroup reports whether a node that was removed from the cluster may still belong to the
// Raft group of an application partition, now or after a restart. Such a node must keep receiving
// the placement table, because it would act on a stale table if it became the group's leader.
func (pl *planner) mayBeInAppGroup(n *node) bool {
	return slices.ContainsFunc(pl.table, func(p entity.Placement) bool {
		_, hasReplica := p.Replica(n.ID)
		return hasReplica || (p.Formed && pl.unsettled[p.Partition])
	})
}

// demotesLostVoter reports whether a change demotes or drops a voter on a dead or removed node.
func (pl *planner) demotesLostVoter(old, now *entity.Placement) bool {
	return slices.ContainsFunc(old.Replicas, func(r entity.Replica) bool {
		n := pl.node(r)
		after, _ := now.Replica(r.Node)
		return r.Voter && !after.Voter && (n.Dead || n.State == entity.Removed)
	})
}

// rank returns a member's priority as a voter of the system partition. Lower values are preferred.
func rank(n *node) int {
	switch {
	case n.State == entity.Removed:
		return 3
	case n.Dead:
		return 2
	case n.State == entity.Draining:
		return 1
	}
	return 0
}

// chooseVoters selects the voters of the system partition and updates replicas in place. It returns
// false if no live replica can vote.
func (pl *planner) chooseVoters(replicas []entity.Replica) bool {
	var count [4]int
	for _, r := range replicas {
		count[rank(pl.node(r))]++
	}
	members := count[0] + count[1] + count[2]
	// Draining and dead members vote only if there would otherwise be fewer than three voters.
	wanted := max(voterCount(min(pl.voters, count[0])), min(3, pl.voters, members))

	before := make([]bool, len(replicas))
	for i := range replicas {
		before[i], replicas[i].Voter = replicas[i].Voter, false
	}
	zone := make(map[string]int)
	// better reports whether replica i is a better choice of voter than replica j.
	better := func(i, j int) bool {
		a := pl.node(replicas[i])
		b := pl.node(replicas[j])
		switch {
		case rank(a) != rank(b):
			return rank(a) < rank(b)
		case zone[a.Zone] != zone[b.Zone]:
			return zone[a.Zone] < zone[b.Zone]
		case before[i] != before[j]:
			return before[i]
		case a.Down != b.Down:
			return b.Down
		}
		return a.ID < b.ID
	}
	live, dead := 0, 0
	for range wanted {
		best := -1
		for i, r := range replicas {
			isCandidate := !r.Voter && rank(pl.node(r)) < 3
			if isCandidate && (best < 0 || better(i, best)) {
				best = i
			}
		}
		n := pl.node(replicas[best])
		if n.Dead {
			dead++
			if dead >= live {
				break // Stop adding voters, because live voters must outnumber dead voters.
			}
		} else {
			live++
		}
		replicas[best].Voter = true
		zone[n.Zone]++
	}
	return live > 0
}

// preferredLeader returns the index of the replica that should lead the system partition: the first
// voter with the best rank. The current preferred leader comes first, so it wins ties.
func (pl *planner) preferredLeader(replicas []entity.Replica) int {
	best := slices.IndexFunc(replicas, func(r entity.Replica) bool { return r.Voter })
	for i, r := range replicas {
		if r.Voter && rank(pl.node(r)) < rank(pl.node(replicas[best])) {
			best = i
		}
	}
	return best
}

// voterCount returns the number of voters to use given n eligible members. An even count above two
// is reduced by one, because the extra voter would not improve fault tolerance.
func voterCount(n int) int {
	if n > 2 && n%2 == 0 {
		return n - 1
	}
	return n
}
