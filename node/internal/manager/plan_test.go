package manager

import (
	"testing"
	"time"

	"github.com/trellisdb/trellis/node/internal/diskspace"
	"github.com/trellisdb/trellis/node/internal/load"
	"github.com/trellisdb/trellis/node/internal/placement"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/status"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestFailedReplicaIsNotIncoming(t *testing.T) {
	leader, added := entity.Replica{Node: "a", Number: 1, Voter: true}, entity.Replica{Node: "b", Number: 2, Voter: true}
	var table []entity.Placement
	var reports []status.Report
	for p, failure := range map[entity.Partition]*replica.Failure{1: {}, 2: {}, 3: nil} {
		table = append(table, entity.Placement{Partition: p, Replicas: []entity.Replica{leader, added}})
		reports = append(reports, status.Report{Partitions: []replica.Status{
			{Partition: p, Role: replica.RoleLeader, Servers: []placement.Server{{ID: leader.ServerID(), Voter: true}}},
			{Partition: p, Server: added.ServerID(), Failure: failure},
		}})
	}
	if got := countIncoming(table, reports)["b"]; got != 1 {
		t.Errorf("%d incoming replicas, want 1", got)
	}
}

func TestPlannerInputFromReports(t *testing.T) {
	mg := &Manager{movedForWeight: map[entity.Partition]time.Time{1: time.Now(), 2: time.Now().Add(-2 * placement.MoveInterval)}}
	reports := []status.Report{
		{Node: "a", Loads: load.Loads{1: {Bytes: 300}, 2: {Bytes: 50}}, Space: &diskspace.Space{Free: 700, Reserve: 500}},
		{Node: "b", Loads: load.Loads{1: {Bytes: 1}, 2: {Bytes: 100}}, Space: &diskspace.Space{Free: 400, Reserve: 500}},
	}
	input := func(reports []status.Report) placement.Cluster {
		in := placement.Cluster{
			Nodes:      []placement.Node{{Member: entity.Member{ID: "a"}}, {Member: entity.Member{ID: "b"}}, {Member: entity.Member{ID: "c"}, Dead: true}},
			Placements: []entity.Placement{{Partition: 1}, {Partition: 2}},
		}
		mg.addLoads(&in, reports)
		return in
	}
	in := input(reports)
	if in.Incomplete || in.Weights[1].Float() != 0.75 || in.Bytes[2] != 100 || !in.RecentlyMoved[1] || in.RecentlyMoved[2] {
		t.Errorf("with all reports: %+v", in)
	}
	if a, b := *in.Nodes[0].SpareBytes, *in.Nodes[1].SpareBytes; a != 200 || b != 0 {
		t.Errorf("spare space is %d and %d, want 200 and 0", a, b)
	}
	if !input(reports[:1]).Incomplete || !input([]status.Report{{Node: "a"}, {Node: "b"}}).Incomplete {
		t.Error("the input is complete without a report or without measurements")
	}
}
