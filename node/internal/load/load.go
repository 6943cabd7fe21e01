// Package load measures the load of a node's partitions and applications: the size and apply time
// of each replica, the saturation of the partitions that the node leads, and each application's
// storage usage and request rate. The placement planner, the metrics and operators use the results.
package load

import (
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/node/internal/links"
	"github.com/trellisdb/trellis/node/internal/membership"
	"github.com/trellisdb/trellis/node/internal/placement"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/systables"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// MeasureInterval is the interval at which a node measures its replicas and collects the
	// measurements of the other nodes.
	MeasureInterval = 10 * time.Second
	// applyWindow is the period over which apply time is averaged.
	applyWindow = time.Hour
	// minApplyWindow is the shortest period over which apply time is averaged, so that a replica
	// that has just replayed its log does not appear busy.
	minApplyWindow = 10 * time.Minute
)

// Config configures a [Tracker].
type Config struct {
	Replicas *replica.Set
	Tables   *systables.Reader
	Members  *membership.Tracker
	Links    *links.Set
	Store    *storage.Store
	Log      *slog.Logger
}

// Tracker holds a node's measurements. It is safe for concurrent use. Callers must not modify the
// maps of measurements that it returns.
type Tracker struct {
	cfg Config

	histories  map[*replica.Replica]*applyHistory // used only by Measure
	loads      atomic.Pointer[Loads]
	writeLoads atomic.Pointer[map[entity.Partition]WriteLoad]
	weights    atomic.Pointer[Weights]

	files            map[*replica.Replica]fileSize // used only by Measure
	schedulingCounts []uint64                      // used only by Measure
	schedulingDelay  atomic.Int64

	traffic    traffic
	ranking    applicationRanking
	appCounter appCounter
}

// New returns a Tracker. Call [Tracker.Run] to start it, and [Tracker.Measure] at every
// [MeasureInterval].
func New(cfg Config) *Tracker {
	t := &Tracker{cfg: cfg}
	t.loads.Store(&Loads{})
	t.writeLoads.Store(&map[entity.Partition]WriteLoad{})
	t.weights.Store(&Weights{})
	return t
}

// Loads returns the latest measurements of the local replicas.
func (t *Tracker) Loads() Loads { return *t.loads.Load() }

// WriteLoads describes the application partitions that the node led at its last measurement.
func (t *Tracker) WriteLoads() map[entity.Partition]WriteLoad { return *t.writeLoads.Load() }

// Weights returns the latest weights of all application partitions.
func (t *Tracker) Weights() Weights { return *t.weights.Load() }

// SetWeights stores the weights that the node has computed from the reports of all members.
func (t *Tracker) SetWeights(weights Weights) { t.weights.Store(&weights) }

// Loads holds the measurements of partitions.
type Loads = map[entity.Partition]placement.Load

// Weights holds the weights of application partitions.
type Weights = map[entity.Partition]placement.Weight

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

// Measure measures the running replicas and the scheduling delay. Calls must not be concurrent.
func (t *Tracker) Measure() {
	histories := map[*replica.Replica]*applyHistory{}
	loads := Loads{}
	writeLoads, files := map[entity.Partition]WriteLoad{}, map[*replica.Replica]fileSize{}
	for _, r := range t.cfg.Replicas.AllRunning() {
		histories[r] = t.histories[r]
		if histories[r] == nil {
			histories[r] = new(applyHistory)
		}
		size, err := r.Size()
		if err != nil {
			t.cfg.Log.Debug("failed to measure replica", "partition", r.Partition(), "error", err)
			continue
		}
		load := placement.Load{Bytes: size, Apply: histories[r].add(applySample{time.Now(), r.ApplyTime(), r.ExpensiveTime()})}
		if r.IsLeader() && r.Partition() != entity.System {
			writeLoads[r.Partition()] = measureWriteLoad(r, histories[r])
			files[r] = t.measureFiles(r.Partition(), size, t.files[r])
			load.FileBytes = min(size, files[r].bytes)
		}
		loads[r.Partition()] = load
	}
	t.loads.Store(&loads)
	t.writeLoads.Store(&writeLoads)
	t.histories, t.files = histories, files
	t.measureSchedulingDelay()
}

// Collect reports the metrics of the local replicas and of the largest and busiest applications.
func (t *Tracker) Collect(out metrics.Scrape) {
	t.collectLoads(out)
	t.collectApplications(out)
}

func (t *Tracker) collectLoads(out metrics.Scrape) {
	loads, weights := *t.loads.Load(), *t.weights.Load()
	for _, r := range t.cfg.Replicas.AllRunning() {
		p := r.Partition()
		label := fmt.Sprint(p)
		out.Gauge("trellis_partition_bytes", "Estimated disk space used by the replica's state, in bytes. Recent writes are included after a delay.", float64(loads[p].Bytes), "partition", label)
		out.Counter("trellis_partition_apply_seconds_total", "Time that the replica's state machine has spent applying entries. A rate near 1 means that the partition cannot accept more writes.", r.ApplyTime().Seconds(), "partition", label)
		out.Gauge("trellis_partition_utilization", "Fraction of the last 30 seconds for which writes occupied an application partition, or 0 on a follower. From 0.5, the partition is saturated.", (*t.writeLoads.Load())[p].Utilization, "partition", label)
		out.Gauge("trellis_partition_weight", "The partition's share of all data plus its share of all apply time in the last hour. Replicas are moved to balance the sums of the nodes' weights.", weights[p].Float(), "partition", label)
	}
}
