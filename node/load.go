package node

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/node/internal/load"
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
