package placement

import (
	"slices"

	"github.com/trellisdb/trellis/storage/entity"
)

// Initial returns the placements for a new cluster. The system partition has the given replicas and
// is marked as formed, meaning that its Raft group already exists. Application partitions are
// numbered from 1, distributed over the active nodes and marked as not yet formed. At least one
// node must be active.
func Initial(nodes []entity.Member, partitions uint32, replication int, system []entity.Replica) []entity.Placement {
	c := Cluster{Replication: max(1, replication)}
	for _, m := range nodes {
		if m.State == entity.Active {
			c.Nodes = append(c.Nodes, Node{Member: m})
		}
	}
	for i := range partitions {
		c.Placements = append(c.Placements, entity.Placement{Partition: entity.Partition(i + 1), Formed: true, Next: 1})
	}
	pl := newPlanner(c)
	for i := range pl.table {
		p := &pl.table[i]
		pl.replace(p, pl.fill(*p))
	}
	c.Placements = pl.table

	// The greedy assignment above may be unbalanced, so run Plan until it makes no more changes.
	for changes := Plan(c); len(changes) > 0; changes = Plan(c) {
		for _, change := range changes {
			c.Placements[change.Placement.Partition-1] = change.Placement
		}
	}

	all := []entity.Placement{{Version: 1, Formed: true, Next: 1, Replicas: slices.Clone(system)}}
	for _, r := range system {
		all[0].Next = max(all[0].Next, r.Number+1)
	}
	for _, p := range c.Placements {
		for i := range p.Replicas {
			p.Replicas[i].Number = uint32(i + 1)
		}
		p.Version = 1
		p.Formed = false
		p.Next = uint32(len(p.Replicas) + 1)
		all = append(all, p)
	}
	return all
}

// Extend returns the unformed placements that raise the number of application partitions in table
// to total. They use the given nodes, which must be active, and balance their numbers of replicas.
func Extend(nodes []entity.Member, table []entity.Placement, total uint32, replication int) (added []entity.Placement) {
	c := Cluster{Placements: table[1:], Replication: replication}
	for _, m := range nodes {
		c.Nodes = append(c.Nodes, Node{Member: m})
	}
	pl := newPlanner(c)
	for number := uint32(len(table)); number <= total; number++ {
		p := pl.fill(entity.Placement{Partition: entity.Partition(number), Version: 1, Next: 1})
		pl.count(&p, 1)
		added = append(added, p)
	}
	return added
}

// fill returns p with replicas added up to the replication factor. For the preferred leader, it
// chooses the replica on the node that leads the fewest partitions.
func (pl *planner) fill(p entity.Placement) entity.Placement {
	first := 0
	for i := range min(pl.replication, pl.usable) {
		n := pl.candidates(&p)[0]
		p.Replicas = append(p.Replicas, entity.Replica{Node: n.ID, Number: p.Next, Voter: true})
		p.Next++
		if n.leaderCount < pl.node(p.Replicas[first]).leaderCount {
			first = i
		}
	}
	if len(p.Replicas) > 0 {
		p.Replicas = moveToFront(p.Replicas, first)
	}
	return p
}
