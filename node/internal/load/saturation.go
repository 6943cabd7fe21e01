package load

import (
	"slices"
	"time"

	"github.com/trellisdb/trellis/node/internal/replica"
)

const (
	// utilizationWindow is the period over which a partition's utilization is measured.
	utilizationWindow = 30 * time.Second
	// saturatedUtilization is well below 1, because a leader also waits for replication. The alert
	// TrellisPartitionSaturated has the same threshold.
	saturatedUtilization = 0.5
	heaviestApps         = 3
)

// WriteLoad describes the recent writes of a partition. Nodes exchange it as JSON.
type WriteLoad struct {
	Utilization float64            `json:"utilization"`        // see applyHistory.utilization
	Heaviest    []replica.AppShare `json:"heaviest,omitempty"` // set only if the partition is saturated
}

// IsSaturated reports whether the partition's writes are likely to wait for each other.
func (l WriteLoad) IsSaturated() bool { return l.Utilization >= saturatedUtilization }

// utilization returns the fraction of the last utilizationWindow that was spent applying entries,
// or on expensive commands and their pauses if that is more. Apply time alone would miss a bulk
// load, which the scheduler slows down while its neighbors write. h must not be empty.
func (h *applyHistory) utilization() float64 {
	last := (*h)[len(*h)-1]
	first := (*h)[slices.IndexFunc(*h, func(s applySample) bool { return last.at.Sub(s.at) < utilizationWindow+MeasureInterval/2 })]
	busy := max(last.total-first.total, last.expensive-first.expensive)
	return min(1, float64(busy)/float64(max(utilizationWindow, last.at.Sub(first.at))))
}

func measureWriteLoad(r *replica.Replica, h *applyHistory) WriteLoad {
	load := WriteLoad{Utilization: h.utilization()}
	if load.IsSaturated() {
		load.Heaviest = r.HeaviestApps(heaviestApps)
	}
	return load
}
