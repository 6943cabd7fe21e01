package node_test

import (
	"testing"

	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestStuckPartitions verifies that a replica on a draining node is reported as stuck if no other
// node can take it over.
func TestStuckPartitions(t *testing.T) {
	for name, tc := range map[string]struct {
		// members describes the cluster with one letter per node. An uppercase letter means that
		// the node has a replica of partition 1. A "!" suffix marks a draining node, and a "-"
		// suffix marks a dead node.
		members string
		stuck   bool
	}{
		"alone": {"A!", true}, "three of three": {"A!BC", true}, "a free node": {"A!BCd", false}, "the free one is dead": {"A!BCd-", true},
		"the free node is also draining": {"A!BCd!", true}, "the new replica is there already": {"A!BCD", false}, "it has none": {"a!BCD", false},
	} {
		s := node.ClusterStatus{Replication: 3, Placements: []entity.Placement{{Partition: entity.System}, {Partition: 1}}}
		for _, c := range tc.members {
			id := entity.NodeID([]rune{c | 0x20})
			last := len(s.Members) - 1
			switch c {
			case '!':
				s.Members[last].State = entity.Draining
				continue
			case '-':
				s.Members[last].Alive = false
				continue
			}
			s.Members = append(s.Members, node.MemberStatus{Member: entity.Member{ID: id, State: entity.Active}, Alive: true})
			r := entity.Replica{Node: id, Number: 1, Voter: true}
			s.Placements[0].Replicas = append(s.Placements[0].Replicas, r)
			if c < 'a' {
				s.Placements[1].Replicas = append(s.Placements[1].Replicas, r)
			}
		}
		if got := s.StuckPartitions("a"); (len(got) == 1 && got[0] == 1) != tc.stuck || len(got) > 1 {
			t.Errorf("%s: %v", name, got)
		}
	}
}

func TestPartitionIsStuckWithoutDiskSpace(t *testing.T) {
	s := node.ClusterStatus{Replication: 1, Loads: node.Loads{1: {Bytes: 100}, 2: {Bytes: 10}}, Members: []node.MemberStatus{
		{Member: entity.Member{ID: "a", State: entity.Draining}, Alive: true},
		{Member: entity.Member{ID: "b", State: entity.Active}, Alive: true, Report: &node.Report{Space: &node.DiskSpace{Free: 650, Reserve: 500}}},
	}}
	for p := range s.Loads {
		s.Placements = append(s.Placements, entity.Placement{Partition: p, Replicas: []entity.Replica{{Node: "a"}}})
	}
	if stuck := s.StuckPartitions("a"); len(stuck) != 1 || stuck[0] != 1 {
		t.Errorf("partitions %v are stuck, want [1]", stuck)
	}
}
