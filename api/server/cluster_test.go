package server

import (
	"encoding/json"
	"testing"

	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestUnmeasuredNodesDoNotAppearEmpty(t *testing.T) {
	var report node.Report
	if err := json.Unmarshal([]byte(`{"partitions":[{"partition":1}]}`), &report); err != nil {
		t.Fatal(err)
	}
	view := viewOf(&node.ClusterStatus{
		Members: []node.MemberStatus{
			{Member: entity.Member{ID: "new", State: entity.Active}, Report: &report},
			{Member: entity.Member{ID: "down", State: entity.Active}},
		},
		Placements: []entity.Placement{{Partition: 1, Replicas: []entity.Replica{{Node: "new"}, {Node: "down"}}}},
		Loads:      node.Loads{1: {Bytes: 100}},
	})
	for _, n := range view.Nodes {
		if n.Replicas != 1 || n.Bytes != 100 {
			t.Errorf("node %s: got %d replicas and %d bytes, want 1 and 100", n.ID, n.Replicas, n.Bytes)
		}
	}
}
