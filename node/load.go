package node

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/node/internal/load"
	"github.com/trellisdb/trellis/node/internal/placement"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// MaxTrafficMinutes is the longest period for which request rates are available.
const MaxTrafficMinutes = load.MaxTrafficMinutes

// Loads holds the measurements of partitions.
type Loads = load.Loads

// ApplicationLoad describes the size and the recent requests of an application.
type ApplicationLoad = load.ApplicationLoad

// Load returns the component that measures partitions and applications.
func (n *Node) Load() *load.Tracker { return n.load }

// measureLoop keeps n.load, n.keys, n.zoneAtRisk and n.reportedVoters up to date until ctx is
// canceled.
func (n *Node) measureLoop(ctx context.Context) {
	tick := time.NewTicker(n.cfg.interval(load.MeasureInterval))
	defer tick.Stop()
	for {
		n.load.Measure()
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		n.refreshKeyReport()
		if s, err := n.ClusterStatus(ctx); err == nil {
			zones, _ := s.CriticalZones()
			n.zoneAtRisk.Store(len(zones) > 0)
			n.load.SetWeights(s.Weights)
			n.keys.status.Store(&s.Reseal)
			n.recordVoters(s.Members)
		}
	}
}

// mergeLoads returns the highest measurements that any replica of each partition reported. Unlike
// the leader's measurements, the maximum does not drop when a replica without a history takes over.
func mergeLoads(reports []Report) Loads {
	merged := Loads{}
	for i := range reports {
		for p, measured := range reports[i].Loads {
			merged[p] = placement.Load{
				Bytes:     max(merged[p].Bytes, measured.Bytes),
				Apply:     max(merged[p].Apply, measured.Apply),
				FileBytes: max(merged[p].FileBytes, measured.FileBytes),
			}
		}
	}
	return merged
}

// addLoads adds the partitions' sizes and weights, and the nodes' free space, to the planner's
// input.
func (n *Node) addLoads(in *placement.Cluster, reports []Report) {
	loads := mergeLoads(reports)
	in.Bytes = make(map[entity.Partition]uint64, len(loads))
	for p, measured := range loads {
		in.Bytes[p] = measured.Bytes
	}
	reported := map[entity.NodeID]*Report{}
	for i := range reports {
		reported[reports[i].Node] = &reports[i]
	}
	for i := range in.Nodes {
		m := &in.Nodes[i]
		if r := reported[m.ID]; r != nil {
			m.SpareBytes = r.spareBytes()
		} else if m.State != entity.Removed && !m.Dead {
			in.Incomplete = true
		}
	}
	in.Weights = placement.Weights(loads, n.cfg.MinWeightBytes)
	in.RecentlyMoved = map[entity.Partition]bool{}
	for _, pl := range in.Placements {
		if _, measured := loads[pl.Partition]; !measured {
			in.Incomplete = true
		}
		at, moved := n.movedForWeight[pl.Partition]
		in.RecentlyMoved[pl.Partition] = moved && time.Since(at) < placement.MoveInterval
	}
}

// spareBytes returns the node's free disk space above its reserve, or nil if it is unknown.
func (r *Report) spareBytes() *uint64 {
	switch {
	case r.Space != nil:
		return new(r.Space.Free - min(r.Space.Free, r.Space.Reserve))
	case r.DiskFull:
		return new(uint64(0))
	}
	return nil
}

// SetReplication sets the number of replicas per application partition. The replicas are added or
// removed in the background. It returns an IllegalArgument error unless replicas is 3 or 5, and may
// return any error that [Node.Propose] returns.
func (n *Node) SetReplication(ctx context.Context, replicas uint32) error {
	out, err := n.Propose(ctx, entity.Management, command.Command{Op: command.SetReplication{Replicas: replicas}})
	if err == nil && out.Fault != nil {
		return out.Fault
	}
	return err
}
