package archiver

import (
	"cmp"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/storage/entity"
)

// Status describes the archive of a partition. Nodes exchange it as JSON.
type Status struct {
	Partition entity.Partition `json:"partition"`
	Timeline  string           `json:"timeline"` // empty if nothing has been archived yet
	Index     uint64           `json:"index"`    // index of the last archived entry
	// Lag is the age of the oldest unarchived entry, in milliseconds, or 0 if there is none.
	Lag   int64  `json:"lagMs"`
	Error string `json:"error,omitempty"` // error of the last attempt, if that attempt failed
}

// Status returns the state of the partitions that this node leads.
func (a *Archiver) Status() (list []Status) {
	for _, r := range a.replicas.AllRunning() {
		if r.IsLeader() {
			list = append(list, a.status(r))
		}
	}
	return list
}

func (a *Archiver) status(r *replica.Replica) Status {
	p := a.partition(r.Partition())
	term := r.LeaderTerm()
	recorded, err := a.recorded(r.Partition())
	end := p.end(term, recorded)
	var b backlog
	if err == nil {
		b, err = p.backlog(r, end.Index)
	}
	s := Status{Partition: r.Partition(), Timeline: end.Timeline, Index: end.Index}
	// The entries that a follower lacks after receiving a snapshot may be only bookkeeping, which
	// the leader does not archive yet.
	if term != 0 || b.exact || end.Index == 0 {
		s.Lag = age(b.since)
	}
	p.mu.Lock()
	if term != 0 && term == p.mu.attemptTerm {
		s.Lag, err = max(s.Lag, age(p.mu.broken)), cmp.Or(p.mu.err, err)
	}
	p.mu.Unlock()
	if err != nil {
		s.Error = fault.Truncate(err.Error(), entity.MaxTaskError)
	}
	return s
}

// age returns the positive number of milliseconds since t, or 0 if t is zero.
func age(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return max(time.Since(t).Milliseconds(), 1)
}

type counters struct {
	segments, bytes, timelines, gaps, failures, dropped prometheus.Counter
}

func newCounters(reg prometheus.Registerer) counters {
	return counters{
		segments:  metrics.Counter(reg, "trellis_archive_segments_total", "Number of log segments written to the backup store."),
		bytes:     metrics.Counter(reg, "trellis_archive_written_bytes_total", "Size of the log segments and snapshots written to the backup store, in bytes."),
		timelines: metrics.Counter(reg, "trellis_archive_timelines_total", "Number of timelines started. Each one begins with a snapshot of its partition."),
		gaps:      metrics.Counter(reg, "trellis_archive_gaps_total", "Number of timelines started after a period that cannot be restored."),
		failures:  metrics.Counter(reg, "trellis_archive_failures_total", "Number of failed attempts to archive a log. The cluster status reports the last error."),
		dropped:   metrics.Counter(reg, "trellis_archive_dropped_bytes_total", "Size of the unarchived log entries that were deleted to respect backup-log-hold-mb or to free disk space, in bytes."),
	}
}

// Collect reports the metrics that are computed at each scrape.
func (a *Archiver) Collect(out metrics.Scrape) {
	var held uint64
	for _, r := range a.replicas.AllRunning() {
		p := a.partition(r.Partition())
		p.mu.Lock()
		held += p.mu.heldBytes
		p.mu.Unlock()
		// Followers also report the lag, which reveals a leader that is not configured to archive.
		if r.Ready() {
			out.Gauge("trellis_archive_lag_seconds", "Age of the oldest log entry that is not archived yet, or 0 if there is none. Losing all nodes would lose the writes of this period.", float64(a.status(r).Lag)/1000, "partition", fmt.Sprint(r.Partition()))
		}
	}
	out.Gauge("trellis_archive_held_bytes", "Size of the log entries that are kept only because they are not archived yet, in bytes. It is limited by backup-log-hold-mb.", float64(held))
	out.Gauge("trellis_archive_interval_seconds", "Interval between the uploads of a partition's log.", a.cfg.Interval.Seconds())
}
