package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trellisdb/trellis/node/internal/placement"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	// measureInterval is the interval at which a node measures its replicas and collects the
	// measurements of the other nodes.
	measureInterval = 10 * time.Second
	// applyWindow is the period over which apply time is averaged.
	applyWindow = time.Hour
	// minApplyWindow is the shortest period over which apply time is averaged, so that a replica
	// that has just replayed its log does not appear busy.
	minApplyWindow = 10 * time.Minute
)

// Loads holds the measurements of partitions.
type Loads = map[entity.Partition]placement.Load

// weights holds the weights of application partitions.
type weights = map[entity.Partition]placement.Weight

// applySample is a replica's cumulative apply time at one moment.
type applySample struct {
	at        time.Time
	total     time.Duration
	expensive time.Duration // see [replica.Replica.ExpensiveTime]
}

// applyHistory holds a replica's samples of the last applyWindow, oldest first.
type applyHistory []applySample

// add records a sample and returns the fraction of the window that was spent applying entries.
func (h *applyHistory) add(s applySample) float64 {
	*h = append(*h, s)
	for s.at.Sub((*h)[0].at) > applyWindow {
		*h = (*h)[1:]
	}
	oldest := (*h)[0]
	return float64(s.total-oldest.total) / float64(max(minApplyWindow, s.at.Sub(oldest.at)))
}

// measureLoop keeps n.loads, n.weights, n.keys, n.zoneAtRisk and n.reportedVoters up to date until
// ctx is canceled.
func (n *Node) measureLoop(ctx context.Context) {
	tick := time.NewTicker(n.cfg.interval(measureInterval))
	defer tick.Stop()
	var histories map[*replica.Replica]*applyHistory
	for {
		histories = n.measureReplicas(histories)
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		n.refreshKeyReport()
		if s, err := n.ClusterStatus(ctx); err == nil {
			zones, _ := s.CriticalZones()
			n.zoneAtRisk.Store(len(zones) > 0)
			n.weights.Store(&s.Weights)
			n.keys.status.Store(&s.Reseal)
			n.recordVoters(s.Members)
		}
	}
}

// measureReplicas measures the running replicas and returns their updated histories.
func (n *Node) measureReplicas(previous map[*replica.Replica]*applyHistory) map[*replica.Replica]*applyHistory {
	histories, loads := map[*replica.Replica]*applyHistory{}, Loads{}
	writeLoads := map[entity.Partition]WriteLoad{}
	for _, r := range n.running() {
		if histories[r] = previous[r]; histories[r] == nil {
			histories[r] = new(applyHistory)
		}
		size, err := r.Size()
		if err != nil {
			n.log.Debug("failed to measure replica", "partition", r.Partition(), "error", err)
			continue
		}
		loads[r.Partition()] = placement.Load{Bytes: size, Apply: histories[r].add(applySample{time.Now(), r.ApplyTime(), r.ExpensiveTime()})}
		if r.IsLeader() && r.Partition() != entity.System {
			writeLoads[r.Partition()] = measureWriteLoad(r, histories[r])
		}
	}
	n.loads.Store(&loads)
	n.writeLoads.Store(&writeLoads)
	return histories
}

// mergeLoads returns the highest measurements that any replica of each partition reported. Unlike
// the leader's measurements, the maximum does not drop when a replica without a history takes over.
func mergeLoads(reports []Report) Loads {
	merged := Loads{}
	for i := range reports {
		for p, load := range reports[i].Loads {
			merged[p] = placement.Load{Bytes: max(merged[p].Bytes, load.Bytes), Apply: max(merged[p].Apply, load.Apply)}
		}
	}
	return merged
}

// addLoads adds the partitions' sizes and weights, and the nodes' free space, to the planner's
// input.
func (n *Node) addLoads(in *placement.Cluster, reports []Report) {
	loads := mergeLoads(reports)
	in.Bytes = make(map[entity.Partition]uint64, len(loads))
	for p, load := range loads {
		in.Bytes[p] = load.Bytes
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

// replication returns the number of replicas per application partition, according to the local
// replica of the system partition.
func (n *Node) replication() (int, error) {
	view := n.store.State().View(entity.System)
	replicas, _, err := tables.Replication.Get(view)
	if err = errors.Join(err, view.Close()); err != nil {
		return 0, fmt.Errorf("read replication factor: %w", err)
	}
	if replicas == 0 {
		return n.cfg.Replication, nil
	}
	return int(replicas), nil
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
