package replica

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/raftfsm/raftlog"
)

// Metrics holds the metrics that all replicas of a node share.
type Metrics struct {
	ReadIndexRequests prometheus.Counter // number of read index requests sent to a remote leader
	QuorumChecks      prometheus.Counter // number of rounds in which the leader confirmed its term with a quorum

	failures *prometheus.CounterVec

	logSync, apply, queueWait, proposal, readIndex metrics.Timer
}

// NewMetrics creates the metrics and registers them with reg, which may be nil.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	timer := func(name, help string) metrics.Timer { return metrics.NewTimer(metrics.Durations(reg, name, help)) }
	failures := metrics.CounterVec(reg, "trellis_replica_failures_total", "Number of replicas that this node has stopped, by cause.", "cause")
	for _, cause := range []string{CauseApply, CauseMismatch, CauseCorrupt, CauseRepair} {
		failures.WithLabelValues(cause) // An alert can detect the first increase only if the series exists.
	}
	return &Metrics{
		failures:          failures,
		ReadIndexRequests: metrics.Counter(reg, "trellis_read_index_requests_total", "Number of read index requests sent to a leader on another node. Concurrent reads share one request."),
		QuorumChecks:      metrics.Counter(reg, "trellis_read_index_confirmations_total", "Number of rounds in which the leader confirmed its term with a quorum. Concurrent reads share one round."),
		logSync:           timer("trellis_log_sync_duration_seconds", "Time until appended log entries are known to be durable on this node. On a leader, this includes the time until they are committed. An increase on all nodes indicates slow disks, which delay every write."),
		apply:             timer("trellis_apply_duration_seconds", "Time that the state machine takes to apply a batch of committed entries."),
		queueWait:         timer("trellis_queue_wait_duration_seconds", "Time that a write waits in the queue before it is proposed. An increase indicates that the log or the state machine cannot keep up with clients."),
		proposal:          timer("trellis_proposal_duration_seconds", "Time from when the leader on this node accepts a write until the outcome is known, including queuing, replication and apply."),
		readIndex:         timer("trellis_read_index_duration_seconds", "Time taken to obtain a read index. Concurrent reads share one request, and a standalone node makes no requests."),
	}
}

// meteredLog is a [raft.LogStore] that records metrics about appends.
type meteredLog struct {
	*raftlog.Store
	start       atomic.Pointer[time.Time] // start time of the most recent append
	appended    atomic.Uint64             // bytes appended since the replica was opened
	configIndex atomic.Uint64             // index of the latest configuration entry appended since the replica was opened
	storing     atomic.Bool               // whether StoreLogs is running
	large       chan struct{}             // see [Config.LargeAppends]
	syncs       metrics.Timer
	lastSync    atomic.Int64 // time that the most recent append took to become durable, in nanoseconds
	onAppend    func()       // called after each append; must return quickly
	beforeWrite func()       // see [Config.BeforeLogWrite]
}

// SetUint64 implements raft.StableStore.
func (l *meteredLog) SetUint64(key []byte, value uint64) error {
	if l.beforeWrite != nil {
		l.beforeWrite()
	}
	return l.Store.SetUint64(key, value)
}

// StoreLog implements raft.LogStore.
func (l *meteredLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore.
func (l *meteredLog) StoreLogs(entries []*raft.Log) error {
	if l.beforeWrite != nil {
		l.beforeWrite()
	}
	l.storing.Store(true)
	var n uint64
	for _, e := range entries {
		n += uint64(len(e.Data))
	}
	if n > largeAppend { // The store copies the entries twice.
		l.large <- struct{}{}
		defer func() { <-l.large }()
	}
	start := time.Now()
	l.start.Store(&start)
	err := l.Store.StoreLogs(entries)
	l.storing.Store(false)
	if err != nil {
		return err
	}
	if last := entries[len(entries)-1].Index; l.DurableIndex(last) == last {
		l.recordSync(start)
	}
	for _, e := range entries {
		if e.Type == raft.LogConfiguration {
			l.configIndex.Store(e.Index)
		}
	}
	l.appended.Add(n)
	l.onAppend()
	return nil
}

// recordSync records the latency of an append that has become durable.
func (l *meteredLog) recordSync(start time.Time) {
	took := time.Since(start)
	l.syncs.Observe(took)
	l.lastSync.Store(int64(took))
}

// meteredMachine wraps the state machine and measures how long it takes to apply entries. It
// reveals an entry's effects only after the entry is durable on this node.
type meteredMachine struct {
	*raftfsm.Machine
	beforeApply func(first, last uint64)
	watchSync   func(index uint64) (wait func() error)
	waitSync    func() error // result of watchSync for the current batch
	onRestore   func() error // called after a snapshot has been installed
	applies     metrics.Timer
	opened      time.Time
	busy        atomic.Bool  // whether ApplyBatch is running or waiting
	total       atomic.Int64 // time spent in completed ApplyBatch calls, in nanoseconds
	started     atomic.Int64 // start time of the current ApplyBatch call, in nanoseconds since m.opened; 0 if idle
}

// ApplyBatch implements raft.BatchingFSM.
func (m *meteredMachine) ApplyBatch(entries []*raft.Log) []any {
	m.busy.Store(true)
	defer m.busy.Store(false)
	m.waitSync = m.watchSync(entries[len(entries)-1].Index)
	defer m.waitSync() //nolint:errcheck // A failed sync halts the node.
	m.beforeApply(entries[0].Index, entries[len(entries)-1].Index)
	m.started.Store(max(1, int64(time.Since(m.opened))))
	defer func() {
		elapsed := m.elapsed()
		m.applies.Observe(elapsed)
		m.total.Add(int64(elapsed))
		m.started.Store(0)
	}()
	return m.Machine.ApplyBatch(entries)
}

// watchSync returns a function that waits until all log entries up to index are durable. The caller
// must call it at least once.
//
// A standalone replica executes the entries during the sync, so a goroutine times the sync. In a
// group, watchSync itself waits, because the sync has usually ended when a follower responds.
func (r *Replica) watchSync(index uint64) (wait func() error) {
	l := r.entries
	if l.DurableIndex(index) == index {
		return func() error { return nil }
	}
	start := *l.start.Load()
	done := make(chan error, 1)
	watch := func() {
		err := l.WaitDurable(index)
		l.recordSync(start)
		done <- err
	}
	if r.standalone.Load() {
		go watch()
	} else {
		watch()
	}
	return sync.OnceValue(func() error { return <-done })
}

// awaitDurable implements [raftfsm.Config.AwaitDurable].
func (r *Replica) awaitDurable() error {
	defer r.fsm.stopClock()()
	return r.fsm.waitSync()
}

// admitLarge implements [raftfsm.Config.AdmitLarge].
func (r *Replica) admitLarge() (release func()) {
	defer r.fsm.stopClock()()
	r.cfg.LargeApplies <- struct{}{}
	return func() { <-r.cfg.LargeApplies }
}

// stopClock makes the state machine count as idle until resume is called, so that a partition that
// waits for the disk or for another partition is not reported as slow.
func (m *meteredMachine) stopClock() (resume func()) {
	elapsed := m.elapsed()
	m.started.Store(0)
	return func() { m.started.Store(max(1, int64(time.Since(m.opened)-elapsed))) }
}

// elapsed returns how long the current batch of entries has been applying, or 0 if the state
// machine is idle.
func (m *meteredMachine) elapsed() time.Duration {
	started := m.started.Load()
	if started == 0 {
		return 0
	}
	return time.Since(m.opened) - time.Duration(started)
}

// ApplyTime returns the total time that the state machine has spent applying entries since the
// replica was opened.
func (r *Replica) ApplyTime() time.Duration { return time.Duration(r.fsm.total.Load()) }

// ApplyElapsed returns how long the state machine has been applying the current batch of entries,
// or 0 if it is idle.
func (r *Replica) ApplyElapsed() time.Duration { return r.fsm.elapsed() }

// SlowApply returns how long the state machine has been applying the current batch of entries if
// that time exceeds [Config.SlowApply], and 0 otherwise. Time spent waiting for the log to sync
// does not count.
func (r *Replica) SlowApply() time.Duration {
	if elapsed := r.fsm.elapsed(); elapsed > r.cfg.SlowApply {
		return elapsed
	}
	return 0
}
