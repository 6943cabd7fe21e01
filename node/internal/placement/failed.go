package placement

import (
	"fmt"
	"slices"

	"github.com/trellisdb/trellis/storage/entity"
)

// replaceFailed returns a change that replaces a failed replica of p, if there is one.
func (pl *planner) replaceFailed(p *entity.Placement) (Change, bool) {
	i := slices.IndexFunc(p.Replicas, func(r entity.Replica) bool { return slices.Contains(pl.failed[p.Partition], r.ServerID()) })
	if i < 0 || !p.Formed || len(p.Replicas) == 1 {
		return Change{}, false
	}
	host := pl.node(p.Replicas[i])
	next := successor(p, slices.Delete(slices.Clone(p.Replicas), i, i+1), p.Next+1)
	inZone := map[string]int{}
	for _, r := range next.Replicas {
		inZone[pl.node(r).Zone]++
	}
	// Prefer another node, because the cause may be local, but not at the cost of zone diversity.
	target := host
	for _, n := range pl.candidates(&next) {
		if n != host && (inZone[n.Zone] <= inZone[host.Zone] || !host.usable()) {
			target = n
			break
		}
	}
	next.Replicas = append(next.Replicas, entity.Replica{Node: target.ID, Number: p.Next, Voter: true})
	why := fmt.Sprintf("partition %d: add %s as voter, drop %s (failed)", p.Partition, target.ID, host.ID)
	return Change{Placement: next, Why: why, ForFailure: true}, true
}
