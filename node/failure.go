package node

import (
	"time"

	"github.com/trellisdb/trellis/node/internal/placement"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/storage/entity"
)

// Failure describes why a replica has stopped.
type Failure = replica.Failure

// replaceFailedInterval is the minimum time between two replacements of a partition's failed
// replicas, because a replacement can fail for the same reason.
const replaceFailedInterval = 15 * time.Second

// addFailures adds the failed replicas that can be replaced to the planner's input. A replacement
// needs a leader that has applied the entry at which the replica failed.
func (n *Node) addFailures(in *placement.Cluster, reports []Report) {
	applied := map[entity.Partition]uint64{}
	var failed []replica.Status
	for i := range reports {
		for _, s := range reports[i].Partitions {
			if s.Failure != nil {
				failed = append(failed, s)
			} else if s.Role == replica.RoleLeader && s.Ready {
				applied[s.Partition] = s.Applied
			}
		}
	}
	in.Failed = map[entity.Partition][]string{}
	for _, s := range failed {
		index, hasLeader := applied[s.Partition]
		if hasLeader && index >= s.Failure.Index && time.Since(n.replacedFailed[s.Partition]) >= replaceFailedInterval {
			in.Failed[s.Partition] = append(in.Failed[s.Partition], s.Server)
		}
	}
}
