package node

import (
	"context"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/node/internal/peer"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/storage/entity"
)

// counters holds the metrics that the node and its replicas update directly.
type counters struct {
	replicas           *replica.Metrics
	forwarded, retried prometheus.Counter
	diskFull           prometheus.Counter
	linkFailures       prometheus.Counter
	fences             metrics.Timer
}

func newCounters(reg prometheus.Registerer) counters {
	return counters{
		replicas:  replica.NewMetrics(reg),
		forwarded: metrics.Counter(reg, "trellis_forwarded_writes_total", "Number of writes forwarded to the leader of their partition."),
		diskFull:  metrics.Counter(reg, "trellis_disk_full_rejected_total", "Number of commands that this node rejected as a leader because its disk, or the disks of a majority of the voters, were nearly full."),
		retried:   metrics.Counter(reg, "trellis_retried_writes_total", "Number of write retries. An increase indicates leader changes or unresponsive leaders."),

		fences:       metrics.NewTimer(metrics.Durations(reg, "trellis_move_fence_duration_seconds", "Time for which the requests of an application waited while it was moved to another partition.")),
		linkFailures: metrics.Counter(reg, "trellis_cluster_link_failures_total", "Number of times that the cluster port of another node stopped responding for 3 seconds."),
	}
}

// collect reports the metrics that are read from the node's state at each scrape.
func (n *Node) collect(out metrics.Scrape) {
	n.collectPartitions(out)
	n.load.Collect(out)
	n.collectMoves(out)
	n.collectStorage(out)
	n.integrity.Collect(out)
	n.collectCluster(out)
	n.collectTasks(out)
	if n.archiver != nil {
		n.archiver.Collect(out)
	}
}

func (n *Node) collectPartitions(out metrics.Scrape) {
	for _, p := range n.Partitions() {
		label := fmt.Sprint(p.Partition)
		out.Gauge("trellis_partition_ready", "1 if the replica has a leader and is up to date, otherwise 0. Requests for a replica that is not ready are forwarded, or fail with status 503 if the partition has no leader.", toFloat(p.Ready), "partition", label)
		out.Gauge("trellis_partition_failed", "1 if the replica has stopped because of a failed command, bad data or a repair, otherwise 0.", toFloat(p.Failure != nil), "partition", label)
		out.Gauge("trellis_partition_leader", "1 if this node is the leader of the partition, otherwise 0.", toFloat(p.Role == "leader"), "partition", label)
		out.Gauge("trellis_partition_term", "Current Raft term of the replica. A steady increase indicates unstable leadership.", float64(p.Term), "partition", label)
		out.Gauge("trellis_partition_commit_index", "Index of the last log entry known to be committed.", float64(p.Commit), "partition", label)
		out.Gauge("trellis_partition_fresh_ms", "Time since the replica was last confirmed to be up to date, in milliseconds, or -1 if it has never been confirmed. An increase indicates that the replica is disconnected or has no leader.", float64(p.Fresh), "partition", label)
		out.Gauge("trellis_partition_slow_apply_seconds", "Duration of the running apply if it exceeds 4 seconds, otherwise 0. A slow apply blocks writes to the partition.", float64(p.SlowApply)/1000, "partition", label)
		out.Gauge("trellis_partition_sending", "Number of followers to which a snapshot is being sent.", float64(p.Sending), "partition", label)
		out.Gauge("trellis_partition_applied_index", "Index of the last log entry applied to the state machine.", float64(p.Applied), "partition", label)
		out.Gauge("trellis_partition_marker_index", "Index of the last log entry whose effects are durable in the state database. Replay after a crash starts from this index.", float64(p.Marker), "partition", label)
		out.Gauge("trellis_queue_commands", "Number of queued and in-flight writes. An increase indicates that the disk or the state machine cannot keep up with clients.", float64(p.Queued), "partition", label)
		out.Counter("trellis_queue_accepted_total", "Number of writes accepted into the queue.", float64(p.Accepted), "partition", label)
		out.Counter("trellis_queue_rejected_total", "Number of forwarded writes that the leader returned for lack of memory. The sender retries them until they time out.", float64(p.Rejected), "partition", label)
		out.Counter("trellis_log_entries_total", "Number of log entries proposed. Accepted writes divided by this value gives the mean number of writes per log sync.", float64(p.Entries), "partition", label)
		out.Counter("trellis_log_bytes_total", "Number of bytes appended to the Raft log.", float64(p.LogBytes), "partition", label)
		out.Counter("trellis_apply_work_units_total", "Work units charged by the state machine. One unit corresponds to at most about one nanosecond of CPU time.", float64(p.Work), "partition", label)
		out.Counter("trellis_apply_over_budget_total", "Commands rejected because they exceeded their work budget, including task steps that are retried with fewer items.", float64(p.OverBudget), "partition", label)
		out.Counter("trellis_apply_over_quota_total", "Commands rejected because they exceeded the storage quota of an application or a user.", float64(p.OverQuota), "partition", label)
		out.Counter("trellis_apply_over_allowance_total", "Commands rejected because they exceeded an allowance for data that a storage quota does not count.", float64(p.OverAllowance), "partition", label)
		out.Counter("trellis_apply_deferred_total", "Commands deferred to a later log entry because earlier commands exhausted the entry's work budget.", float64(p.Deferred), "partition", label)
		out.Counter("trellis_apply_throttled_total", "Attempts of expensive writes that were postponed because their organization had writes in flight in other partitions.", float64(p.Throttled), "partition", label)
	}
}

func (n *Node) collectMoves(out metrics.Scrape) {
	list, err := n.Moves(entity.WithFreshness(context.Background(), entity.Freshness{Stale: true}))
	if err != nil {
		return
	}
	var copied uint64
	var aborted int64
	ages := map[entity.MoveState]time.Duration{}
	for _, m := range list {
		ages[m.State] = max(ages[m.State], time.Since(time.UnixMilli(m.Changed)))
		if m.State == entity.MoveCopying {
			copied += m.Bytes
		} else if m.State == entity.MoveAborted && m.Error != moveCanceled {
			aborted = max(aborted, m.Changed)
		}
	}
	for _, state := range []entity.MoveState{entity.MoveCopying, entity.MoveMoved} {
		out.Gauge("trellis_move_age_seconds", "Longest time for which a running move has been in the state, or 0 if there is none. Every node reports all moves.", ages[state].Seconds(), "state", state.String())
	}
	out.Gauge("trellis_move_copied_bytes", "Uncompressed size of the data that the moves in the state copying have sent, in bytes.", float64(copied))
	out.Gauge("trellis_move_last_abort_timestamp_seconds", "Time at which a move was last aborted without an operator's request, in seconds since the Unix epoch, or 0.", float64(aborted/1000))
}

func (n *Node) collectStorage(out metrics.Scrape) {
	if size, err := n.journalBytes(); err == nil {
		out.Gauge("trellis_changes_journal_bytes", "Approximate disk space used by change journals, in bytes. Recent changes are included after a delay.", float64(size))
	}
	if free, err := n.store.FreeBytes(); err == nil {
		out.Gauge("trellis_disk_free_bytes", "Free space on the data directory's file system, in bytes. The node rejects most writes below trellis_disk_reserve_bytes.", float64(free))
	}
	out.Gauge("trellis_disk_reserve_bytes", "The min-free-mb setting, in bytes.", float64(n.cfg.MinFreeBytes))
	out.Gauge("trellis_disk_latency_seconds", "Typical duration of a recent sync, which a node with peers measures every second, or 0 if it is unknown.", n.health.DiskLatency().Seconds())
	out.Gauge("trellis_disk_slow", "1 while this node avoids leadership because its syncs take 200 ms or longer, otherwise 0.", toFloat(n.health.IsDiskSlow()))
	s := n.store.Metrics()
	out.Gauge("trellis_disk_bytes", "Disk space used by the log and state databases, in bytes.", float64(s.DiskBytes))
	out.Gauge("trellis_state_disk_bytes", "Disk space used by the state database, in bytes.", float64(s.StateDiskBytes))
	out.Gauge("trellis_column_cache_bytes", "Size of the columns that queries have cached, in bytes.", float64(s.SegmentBytes))
	out.Gauge("trellis_cache_bytes", "Size of the data in the block cache, in bytes.", float64(s.CacheBytes))
	out.Gauge("trellis_memtable_bytes", "Size of the memtables that have not been flushed yet, in bytes.", float64(s.MemtableBytes))
	out.Counter("trellis_compactions_total", "Number of compactions in the log and state databases.", float64(s.Compactions))
	out.Gauge("trellis_l0_files", "Number of level 0 sstables. A steady increase indicates that compaction is falling behind.", float64(s.L0Files))
	out.Counter("trellis_cache_hits_total", "Number of block cache hits.", float64(s.CacheHits))
	out.Counter("trellis_cache_misses_total", "Number of block cache misses. An increase under a steady read load indicates that the cache is too small.", float64(s.CacheMisses))
	out.Gauge("trellis_read_amplification", "Number of sstables that a read of the state database may have to check. An increase indicates that compaction is falling behind.", float64(s.ReadAmp))
	out.Counter("trellis_compacted_bytes_total", "Bytes written by flushes and compactions of the state database.", float64(s.WrittenBytes))
}

func (n *Node) collectCluster(out metrics.Scrape) {
	out.Gauge("trellis_cluster_zone_at_risk", "1 if zones are set and the loss of one zone would leave a partition without a majority, otherwise 0.", toFloat(n.zoneAtRisk.Load()))
	out.Gauge("trellis_clock_disagrees", "1 while this node's clock does not agree with a majority of the nodes within a minute, otherwise 0.", toFloat(n.clock.Status().Problem() != ""))
	out.Gauge("trellis_tasks_suspended", "1 while this node runs no background tasks, because of its clock or because its membership is not confirmed, otherwise 0.", toFloat(n.Suspended()))
	faults := n.guard.PeerFaults()
	if members, err := n.Members(); err == nil {
		for _, m := range members {
			out.Gauge("trellis_cluster_member_up", "1 if gossip reports the member as alive, otherwise 0.", toFloat(m.Alive), "node", string(m.ID))
			out.Gauge("trellis_cluster_link_up", "0 if the member's cluster port has not responded to this node for 3 seconds, otherwise 1. At 0, this node rejects the member's Raft messages.", toFloat(!n.links.HasFailed(m.ID)), "node", string(m.ID))
			for _, kind := range []DiskFault{RolledBack, Corrupt, OtherCluster} {
				out.Gauge("trellis_cluster_member_disk_fault", "1 if the member has rejected its data directory for the given reason, otherwise 0.", toFloat(faults[m.ID] == kind), "fault", string(kind), "node", string(m.ID))
			}
		}
	}
	if table, err := n.tables.Placements(); err == nil {
		for i := range table {
			label := fmt.Sprint(table[i].Partition)
			out.Gauge("trellis_partition_repairing", "1 while a repair of the partition is in progress, otherwise 0. Every node reports every partition.", toFloat(table[i].IsRepairing()), "partition", label)
		}
	}
	alive, ignored := 0, uint64(0)
	if n.gossip != nil {
		alive, ignored = len(n.gossip.Peers()), n.gossip.Ignored()
	}
	out.Gauge("trellis_gossip_alive_nodes", "Number of nodes that gossip reports as alive, including this node. It is 0 on a standalone node.", float64(alive))
	out.Counter("trellis_gossip_ignored_total", "Number of gossip messages ignored because they were malformed or came from another cluster.", float64(ignored))
	port := n.portStats()
	out.Counter("trellis_peer_connections_accepted_total", "Number of connections accepted from other nodes.", float64(port.Accepted))
	out.Counter("trellis_peer_connections_dialed_total", "Number of connections opened to other nodes. A steady increase indicates unstable connections.", float64(port.Dialed))
	for reason, count := range port.Rejected {
		out.Counter("trellis_peer_connections_rejected_total", "Number of rejected connections on the cluster port. The reasons wrong_secret and tls indicate unauthenticated clients or misconfigured nodes.", float64(count), "reason", string(reason))
	}
}

func (n *Node) collectTasks(out metrics.Scrape) {
	for _, t := range n.tasks.Stats() {
		out.Gauge("trellis_tasks_queued", "Number of queued background tasks in the partitions led by this node, including tasks that are not yet due. A steady increase indicates that tasks are created faster than they run.", float64(t.Queued), "kind", t.Kind)
		out.Gauge("trellis_tasks_dead", "Number of background tasks that failed permanently and require a manual retry. See GET /system/tasks.", float64(t.Dead), "kind", t.Kind)
		out.Gauge("trellis_tasks_running", "Number of background task steps in progress.", float64(t.Running), "kind", t.Kind)
		out.Counter("trellis_tasks_steps_total", "Number of completed background task steps.", float64(t.Steps), "kind", t.Kind)
		out.Counter("trellis_tasks_finished_total", "Number of completed background tasks.", float64(t.Finished), "kind", t.Kind)
		out.Counter("trellis_tasks_failures_total", "Number of failed background task steps. Failed steps are logged with their cause and retried.", float64(t.Failures), "kind", t.Kind)
	}
}

// portStats returns the statistics of the cluster port. They are zero on a standalone node.
func (n *Node) portStats() peer.Stats {
	if n.network == nil {
		return peer.Stats{}
	}
	return n.network.Stats()
}

// CertificateExpiry returns the expiry time of the certificate that the operator configured for the
// cluster port, or the zero time if there is none.
func (n *Node) CertificateExpiry() time.Time { return n.portStats().Expires }

func toFloat(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
