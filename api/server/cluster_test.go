package server

import (
	"encoding/json"
	"errors"
	"testing"

	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestUnknownProgressIsOmitted(t *testing.T) {
	for _, test := range []struct{ role, want string }{
		{"leader", `[{"node":"a","role":"leader","wanted":true,"applied":7,"lag":0},`},
		{"follower", `[{"node":"a","role":"follower","wanted":true,"applied":7},`},
	} {
		var running, failed node.Report
		err := errors.Join(
			json.Unmarshal([]byte(`{"partitions":[{"role":"`+test.role+`","applied":7,"held":7,"commit":7}]}`), &running),
			json.Unmarshal([]byte(`{"partitions":[{"role":"failed","failure":{}}]}`), &failed),
		)
		if err != nil {
			t.Fatal(err)
		}
		view := viewOf(&node.ClusterStatus{
			Members:    []node.MemberStatus{{Member: entity.Member{ID: "a"}, Report: &running}, {Member: entity.Member{ID: "b"}, Report: &failed}},
			Placements: []entity.Placement{{Replicas: []entity.Replica{{Node: "a"}, {Node: "b"}, {Node: "c"}}}},
		})
		got, err := json.Marshal(view.Partitions[0].Replicas)
		want := test.want + `{"node":"b","role":"failed","wanted":true,"failure":{"cause":"","time":0}},{"node":"c","role":"missing","wanted":true}]`
		if err != nil || string(got) != want {
			t.Errorf("got %s, %v, want %s", got, err, want)
		}
	}
}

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
