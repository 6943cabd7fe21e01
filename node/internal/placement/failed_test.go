package placement

import (
	"slices"
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
)

func TestTargetOfFailedReplica(t *testing.T) {
	// Each letter is the zone of a node, starting with node a. The replica on node c has failed.
	for zones, want := range map[string]entity.NodeID{"xxxx": "d", "xyz": "c", "xyzx": "c", "xyzxz": "e"} {
		c := Cluster{Replication: 3, SystemVoters: 5}
		var all []entity.Replica
		next := entity.Replica{Number: 1, Voter: true}
		for i, zone := range zones {
			next.Node = entity.NodeID("abcde"[i : i+1])
			c.Nodes = append(c.Nodes, Node{Member: entity.Member{ID: next.Node, Zone: string(zone), State: entity.Active}})
			all = append(all, next)
			next.Number++
		}
		c.Placements = []entity.Placement{{Formed: true, Next: next.Number, Replicas: all}, {Partition: 1, Formed: true, Next: next.Number, Replicas: all[:3]}}
		c.Failed = map[entity.Partition][]string{1: {all[2].ServerID()}}
		next.Node = want
		if changes := Plan(c); !slices.ContainsFunc(changes, func(change Change) bool {
			return change.ForFailure && slices.Equal(change.Placement.Replicas, []entity.Replica{all[0], all[1], next})
		}) {
			t.Errorf("zones %s: got %+v, want a new replica on node %s", zones, changes, want)
		}
	}
}
