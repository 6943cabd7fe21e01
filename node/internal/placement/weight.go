package placement

import (
	"time"

	"github.com/trellisdb/trellis/storage/entity"
)

// MoveInterval is the minimum time between two moves of a partition for weight.
const MoveInterval = time.Hour

// minApply is the total apply time per second, in seconds, below which apply time does not count
// toward weights.
const minApply = 0.05

// Weight is a partition's share of the cluster's data plus its share of the cluster's apply time,
// in millionths. It is an integer, so that sums do not depend on the order of their terms.
type Weight int64

// weightScale is the [Weight] of a share of 100%.
const weightScale = 1_000_000

// Float returns the weight as a number between 0 and 2.
func (w Weight) Float() float64 { return float64(w) / weightScale }

// Load holds the measurements of a partition. Nodes exchange it as JSON.
type Load struct {
	Bytes uint64  `json:"bytes"` // estimated disk usage of one replica
	Apply float64 `json:"apply"` // fraction of the last hour that the state machine spent applying entries
	// FileBytes is the part of Bytes that files use. Only the leader of a large partition measures it.
	FileBytes uint64 `json:"fileBytes,omitempty"`
}

// Weights returns the weight of each application partition. Sizes do not count while their total is
// below minBytes, and apply times do not count while their total is below 5% of one CPU core,
// because shares of such small totals are mostly noise. The system partition has no weight, because
// every node has a replica of it.
func Weights(loads map[entity.Partition]Load, minBytes uint64) map[entity.Partition]Weight {
	var total Load
	for p, load := range loads {
		if p != entity.System {
			total.Bytes += load.Bytes
			total.Apply += load.Apply
		}
	}
	weights := make(map[entity.Partition]Weight, len(loads))
	for p, load := range loads {
		if p == entity.System {
			continue
		}
		share := 0.0
		if total.Bytes >= max(1, minBytes) {
			share += float64(load.Bytes) / float64(total.Bytes)
		}
		if total.Apply >= minApply {
			share += load.Apply / total.Apply
		}
		weights[p] = Weight(share * weightScale)
	}
	return weights
}
