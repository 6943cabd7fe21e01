package measure

import (
	"slices"
	"testing"

	"github.com/trellisdb/trellis/bench/internal/cluster"
)

func TestNodesAreOrderedByRole(t *testing.T) {
	withReplica := []cluster.Replica{{Partition: 4}}
	replicas := [][]cluster.Replica{withReplica, nil, {{Partition: 1}}, withReplica, withReplica}
	if nodes, found := orderByRole(replicas, 4, 0); !found || !slices.Equal(nodes, []int{0, 3, 1, 2, 4}) {
		t.Errorf("%v, %t", nodes, found)
	}
	if nodes, found := orderByRole(replicas, 4, 3); !found || !slices.Equal(nodes, []int{3, 4, 0, 1, 2}) {
		t.Errorf("%v, %t", nodes, found)
	}
	if _, found := orderByRole(replicas, 1, 2); found {
		t.Error("a partition with one replica has a follower")
	}
}
