package node

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/node/internal/load"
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

// measureLoop keeps n.load, n.keys, n.zoneAtRisk and n.manager's voters up to date until ctx is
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
			n.manager.RecordVoters(s.reports())
		}
	}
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
