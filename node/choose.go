package node

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/trellisdb/trellis/node/internal/placement"
	"github.com/trellisdb/trellis/storage/entity"
)

// ChoosePartition returns a partition without a [Restriction] for a new application. It prefers the
// partitions that have a leader, then those whose weight is not above the mean, then the fewest
// applications other than sandboxes, and then the fewest applications in total. A sandbox skips the
// third criterion, because all sandboxes would otherwise be assigned to the same partition.
func (n *Node) ChoosePartition(sandbox bool) (entity.Partition, error) {
	counts, countErr := n.load.CountApplications()
	table, tableErr := n.tables.Placements() // Read it first, so that the restrictions cover all of its partitions.
	restricted, err := n.Restrictions()
	if err = cmp.Or(countErr, tableErr, err); err != nil {
		return 0, fmt.Errorf("choose a partition: %w", err)
	}
	var candidates []entity.Partition // includes at least the cluster's initial partitions
	var sum placement.Weight
	known, led := n.load.Weights(), map[entity.Partition]bool{}
	for i := range table {
		if p := table[i].Partition; p != entity.System && restricted[p] == (Restriction{}) {
			candidates, led[p] = append(candidates, p), n.links.MayHaveLeader(&table[i])
			sum += known[p]
		}
	}
	isLight := func(p entity.Partition) bool { return known[p]*placement.Weight(len(candidates)) <= sum }
	return slices.MinFunc(candidates, func(a, b entity.Partition) int {
		regular := counts.Regular(a) - counts.Regular(b)
		total := regular + counts.Sandboxes(a) - counts.Sandboxes(b)
		if sandbox {
			regular = 0
		}
		return cmp.Or(trueFirst(led[a], led[b]), trueFirst(isLight(a), isLight(b)), regular, total)
	}), nil
}

// trueFirst is a comparison function that orders true before false.
func trueFirst(a, b bool) int { return cmp.Compare(toFloat(b), toFloat(a)) }
