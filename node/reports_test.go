package node

import (
	"testing"

	"github.com/trellisdb/trellis/node/internal/placement"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestFailedReplicaIsNotIncoming(t *testing.T) {
	leader, added := entity.Replica{Node: "a", Number: 1, Voter: true}, entity.Replica{Node: "b", Number: 2, Voter: true}
	var table []entity.Placement
	var reports []Report
	for p, failure := range map[entity.Partition]*replica.Failure{1: {}, 2: {}, 3: nil} {
		table = append(table, entity.Placement{Partition: p, Replicas: []entity.Replica{leader, added}})
		reports = append(reports, Report{Partitions: []replica.Status{
			{Partition: p, Role: replica.RoleLeader, Servers: []placement.Server{{ID: leader.ServerID(), Voter: true}}},
			{Partition: p, Server: added.ServerID(), Failure: failure},
		}})
	}
	if got := countIncoming(table, reports)["b"]; got != 1 {
		t.Errorf("%d incoming replicas, want 1", got)
	}
}

func TestKeyEpochRequiresOneClusterSecret(t *testing.T) {
	for secret, want := range map[string]string{"new": "", "old": "nodes a and b use different cluster secrets"} {
		reports := []Report{{Node: "a", Keys: &KeyReport{SecretID: "new"}}, {Node: "b", Keys: &KeyReport{SecretID: secret}}}
		if _, reason := keyEpoch([]entity.Member{{ID: "a"}, {ID: "b"}}, reports); reason != want {
			t.Errorf("got reason %q, want %q", reason, want)
		}
	}
}
