# Prometheus alert rules for Trellis. The scrape job must be named "trellis".
# Paths in the annotations are relative to the root of the Trellis repository.
# To test the rules, run: promtool test rules docs/monitoring/alerts.test.yaml
groups:
  - name: trellis
    rules:
      - alert: TrellisNodeDown
        expr: up{job="trellis"} == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: Node {{ $labels.instance }} is down.
          meaning: The process has exited, or Prometheus cannot reach --metrics-addr. A three-node cluster tolerates one such failure. A larger cluster rebuilds the replicas after --replace-after.
          action: Check the end of the node's log. If the node exited on its own, the log contains the cause; see docs/operations/troubleshooting.md#a-node-exits-or-does-not-start. If the machine is permanently lost, start a new node with --join, then remove the old one with `trellis cluster remove --force`; see docs/operations/nodes.md#replace-a-failed-node.

      - alert: TrellisLinkDown
        expr: trellis_cluster_link_up == 0 and trellis_cluster_member_up == 1
        for: 2m
        labels: {severity: page}
        annotations:
          summary: Node {{ $labels.instance }} cannot reach the cluster port of {{ $labels.node }}.
          meaning: Both nodes are running, but they cannot replicate to each other. The cluster may not tolerate another failure.
          action: Run `trellis cluster status`, and check the firewalls and routes between the listed nodes; see docs/operations/troubleshooting.md#broken-links-between-nodes.

      - alert: TrellisClockWrong
        expr: trellis_clock_disagrees == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: The clock of {{ $labels.instance }} does not agree with a majority of the nodes.
          meaning: The node runs no background tasks. If no majority of the clocks agree, no node runs backups, webhooks or queued calls.
          action: Run `trellis cluster status`, and synchronize the clocks; see docs/operations/troubleshooting.md#wrong-clocks.

      - alert: TrellisDataDirectoryRejected
        expr: max by (job, node, fault) (trellis_cluster_member_disk_fault) == 1
        labels: {severity: page}
        annotations:
          summary: Node {{ $labels.node }} has rejected its data directory ({{ $labels.fault }}).
          meaning: The directory is an old copy, is corrupt, or belongs to another cluster. The node does not start again with this data.
          action: First start all other nodes, and then let this one rejoin with an empty data directory; see docs/operations/runbooks/replace-a-data-directory.md.

      - alert: TrellisZoneAtRisk
        expr: min by (job) (trellis_cluster_zone_at_risk) == 1
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: The cluster would not survive the loss of a zone.
          meaning: Without one of the zones, some partition has no majority of ready voters.
          action: Run `trellis cluster status`, which names the zones; see docs/operations/runbooks/zone-loss-would-stop-a-partition.md.

      - alert: TrellisPartitionWithoutLeader
        # The second operand covers a partition whose nodes are all down.
        expr: (max by (job, partition) (trellis_partition_leader) or 0 * max by (job, partition) (trellis_partition_repairing)) == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: Partition {{ $labels.partition }} has no leader.
          meaning: Requests for the partition's applications get 503, because a majority of its replicas is down, has failed or cannot communicate. No acknowledged write is lost if those replicas return.
          action: Restart the missing nodes, which `trellis cluster status` lists; see docs/operations/troubleshooting.md#loss-of-quorum. If they are permanently lost, or none is missing, follow docs/operations/runbooks/repair-a-partition.md.

      - alert: TrellisPartitionFailed
        expr: trellis_partition_failed == 1
        for: 30s
        labels: {severity: page}
        annotations:
          summary: The replica of partition {{ $labels.partition }} on {{ $labels.instance }} has failed.
          meaning: The replica has stopped because of a failed command, a command that has repeatedly ended the process, bad data or a repair, and has not been replaced. If a majority has stopped, the partition's applications get 503.
          action: Run `trellis cluster status`, which shows the cause, and follow docs/operations/runbooks/repair-a-partition.md.

      - alert: TrellisReplicaStopped
        expr: increase(trellis_replica_failures_total{cause="apply"}[1h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: A replica on {{ $labels.instance }} failed to apply a command in the last hour.
          meaning: The replica may already have been replaced or repaired, but the bug or the hardware fault remains.
          action: Search the node's log for "replica stopped"; see docs/operations/runbooks/repair-a-partition.md.

      - alert: TrellisRepairStuck
        expr: max by (job, partition) (trellis_partition_repairing) == 1
        for: 10m
        labels: {severity: page}
        annotations:
          summary: The repair of partition {{ $labels.partition }} has not finished.
          meaning: The node that rebuilds the partition is down or cannot replay its log. The partition's applications get 503.
          action: See docs/operations/runbooks/repair-a-partition.md#if-the-repair-is-interrupted.

      - alert: TrellisReplicaNotReady
        expr: min by (job, instance) (trellis_partition_ready) == 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: Node {{ $labels.instance }} has a replica that is not ready.
          meaning: The node is up, but one of its replicas has no leader or is not catching up. The node forwards requests for a lagging replica, so GET /status can still return 200, but another node failure can stop the partition.
          action: If trellis_partition_sending is above 0 on another node, wait, because the replica is receiving a snapshot. Otherwise check the node's disk, network and log. See docs/operations/monitoring.md#cluster-status.

      - alert: TrellisReplicasDiffer
        expr: max by (job, partition) (increase(trellis_verify_mismatches_total[1h])) > 0
        labels: {severity: page}
        annotations:
          summary: Replicas of partition {{ $labels.partition }} had different data.
          meaning: Clients may have read wrong data. If a majority agrees, the differing replica is replaced automatically.
          action: Run `trellis cluster status`, and follow docs/operations/runbooks/repair-a-partition.md#choose-the-replica-to-keep.

      - alert: TrellisNoMajority
        expr: max by (job, partition) (trellis_verify_no_majority) == 1
        labels: {severity: page}
        annotations:
          summary: No majority of the replicas of partition {{ $labels.partition }} agrees.
          meaning: Responses can depend on the node that serves them. Trellis cannot tell which state is correct, and has deleted nothing.
          action: Do not remove nodes. Follow docs/operations/runbooks/repair-a-partition.md#choose-the-replica-to-keep.

      - alert: TrellisCorruptFile
        expr: trellis_corrupt_replicas > 0 or increase(trellis_corruptions_total[1h]) > 0
        labels: {severity: page}
        annotations:
          summary: Node {{ $labels.instance }} has found a corrupt file.
          meaning: A block has a bad checksum. The replica is rebuilt automatically if a majority is healthy without it. Otherwise, requests that need the block fail.
          action: Run `trellis cluster status`, check the disk, and follow docs/operations/runbooks/repair-a-partition.md.

      - alert: TrellisLeadersChange
        expr: max by (job, partition) (changes(trellis_partition_term[15m])) > 5
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: Partition {{ $labels.partition }} has frequent leader elections.
          meaning: Leadership is unstable. Each election interrupts writes for about a second.
          action: Check for packet loss between nodes, disk stalls (trellis_log_sync_duration_seconds) and CPU saturation. See docs/operations/monitoring.md#prometheus-metrics.

      - alert: TrellisDiskFull
        expr: trellis_disk_free_bytes < 2 * 1024 * 1024 * 1024 or trellis_disk_free_bytes < 2 * trellis_disk_reserve_bytes or predict_linear(trellis_disk_free_bytes[6h], 24 * 3600) < 0 and trellis_disk_free_bytes offset 30m
        for: 15m
        labels: {severity: page}
        annotations:
          summary: The disk of {{ $labels.instance }} is almost full or will be full within a day.
          meaning: With less free space than --min-free-mb, the node transfers leadership of its partitions and rejects most writes.
          action: Enlarge the disk, delete data, or add a node so that replicas move to it. See docs/operations/runbooks/disk-is-full.md.

      - alert: TrellisWritesRejectedForSpace
        expr: increase(trellis_disk_full_rejected_total[2m]) > 0
        for: 3m
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.instance }} rejects writes because of a full disk.'
          meaning: No majority of a partition's replicas has its reserve of free space. Clients receive 503 disk_full.
          action: Enlarge the disks or delete data. See docs/operations/runbooks/disk-is-full.md.

      - alert: TrellisDiskSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(trellis_log_sync_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: The p99 log sync latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}.
          meaning: Every write waits for a disk sync on a majority of the replicas. A clustered node exits if its disk hangs for 4 seconds.
          action: Check for competing I/O (iostat -x), the disk's health and the I/O limits of a cloud volume. CPU saturation also makes a disk appear slow. If only one node is slow, drain it; see docs/operations/nodes.md#remove-a-node.

      - alert: TrellisNodeAvoidsLeadership
        expr: trellis_disk_slow == 1
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: The disk of {{ $labels.instance }} needs 200 ms or longer for a sync.
          meaning: The node hands over its partitions if other disks are faster. Its own clients are slow, and so are all writes if another node fails.
          action: Check for competing I/O and the limits of a cloud volume, or replace the node; see docs/operations/troubleshooting.md#slow-disk.

      - alert: TrellisWritesSlow
        expr: histogram_quantile(0.99, sum by (job, le) (rate(trellis_proposal_duration_seconds_bucket[5m]))) > 1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: The p99 write latency is {{ $value | humanizeDuration }}.
          meaning: Clients wait for their writes. The time is spent in the write queue, in replication to a majority, or in the state machine.
          action: Compare the components in the dashboard panel "Write latency by stage (p99)". A long queue wait with a fast disk means that the partition is overloaded. See docs/operations/monitoring.md#prometheus-metrics. If one tenant causes the load, follow docs/operations/runbooks/tenant-overloads-the-cluster.md.

      - alert: TrellisApplyBehind
        expr: max by (job, partition) (trellis_partition_applied_index offset 2m) - on (job, partition) group_right trellis_partition_applied_index > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: Node {{ $labels.instance }} is more than two minutes behind on partition {{ $labels.partition }}.
          meaning: The node receives or applies writes more slowly than the other nodes. Reads on this node are delayed, and its next startup takes longer.
          action: Check trellis_l0_files and trellis_read_amplification for a compaction backlog, then CPU usage and the network. Raising --cache-mb speeds up reads, but does not reduce this lag. See docs/operations/monitoring.md#prometheus-metrics.

      - alert: TrellisApplySlow
        expr: max by (job, partition) (max_over_time(trellis_partition_slow_apply_seconds[5m])) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: A slow apply has blocked partition {{ $labels.partition }} for {{ $value | humanizeDuration }}.
          meaning: Requests for the partition's applications wait or get 503 until the apply finishes. No data is lost.
          action: Do not restart the node, because it would apply the same entries again. If only one node is affected, check its CPU, memory and trellis_l0_files. See docs/operations/troubleshooting.md#slow-applies.

      - alert: TrellisServerErrors
        expr: sum by (job) (rate(trellis_http_responses_total{class="5xx"}[5m])) > 0.01 * sum by (job) (rate(trellis_http_responses_total[5m]))
        for: 5m
        labels: {severity: page}
        annotations:
          summary: '{{ $value | printf "%.2f" }} requests per second are failing with a 5xx status.'
          meaning: More than 1% of requests fail. Status 503 indicates a missing leader or exhausted capacity, and status 500 indicates a bug.
          action: Check for other alerts first. Group trellis_http_request_duration_seconds_count by route and class to find the failing requests. The log contains an error for each 500; see docs/operations/monitoring.md#request-ids-and-logs.

      - alert: TrellisDefect
        expr: increase(trellis_http_panics_total[15m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: A request handler panicked on {{ $labels.instance }}.
          meaning: This is a bug in Trellis. The request got 500, and other requests are not affected.
          action: Report the bug with the stack trace from the log entry "request panicked". See docs/operations/monitoring.md#request-ids-and-logs.

      - alert: TrellisTaskFailedPermanently
        expr: max by (job, kind) (trellis_tasks_dead) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: A background task of kind {{ $labels.kind }} has failed permanently.
          meaning: The task has reached its failure limit and is no longer retried automatically. Its work, such as purging a deleted application, is incomplete.
          action: Find the last error with GET /system/tasks, fix the cause, and retry the task. See docs/operations/troubleshooting.md#background-tasks.

      - alert: TrellisBackupTooOld
        expr: abs(time() - max by (job) (trellis_backup_last_timestamp_seconds)) > 1.5 * max by (job) (trellis_backup_interval_seconds)
        for: 30m
        labels: {severity: page}
        annotations:
          summary: The last successful backup started {{ $value | humanizeDuration }} ago.
          meaning: Scheduled backups are failing, or take longer than the backup interval. The alert also fires if a wrong clock dated the last backup that far in the future; correct the clock and restart the leader of partition 0.
          action: Check the last error in the details of GET /status, or all errors in the log of the leader of partition 0. In the meantime, take a manual backup with `trellis backup --out FILE`. See docs/operations/backup.md#scheduled-backups.

      - alert: TrellisClusterPaused
        expr: max by (job) (trellis_cluster_paused) == 1
        for: 1h
        labels: {severity: page}
        annotations:
          summary: The cluster has been paused for more than an hour.
          meaning: The cluster was restored from a backup. It sends no webhooks, emails or notifications, runs no queued function calls, and deletes no objects.
          action: If this cluster replaces the original, run `trellis cluster resume`. If it is a temporary copy, do not resume it. See docs/operations/backup.md#a-restored-cluster-is-paused.

      - alert: TrellisPartitionSaturated
        expr: max by (job, partition) (avg_over_time(trellis_partition_utilization[5m])) >= 0.5
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Partition {{ $labels.partition }} is saturated.
          meaning: The writes of its applications wait for each other.
          action: Run `trellis cluster status`, which names the heaviest applications, and move or limit one of them. See docs/operations/nodes.md#scale-out.

      - alert: TrellisMoveStuck
        expr: >-
          (min by (job) (trellis_move_age_seconds{state="copying"}) > 900 and max by (job) (changes(trellis_move_copied_bytes[15m])) == 0)
          or min by (job) (trellis_move_age_seconds{state="moved"}) > 3600
        labels: {severity: ticket}
        annotations:
          summary: The move of an application makes no progress.
          meaning: Nothing has been copied for 15 minutes, or the source has had to keep its copy for an hour after the switch.
          action: Run `trellis cluster moves` and `trellis cluster status`. See docs/operations/nodes.md#scale-out.

      - alert: TrellisMoveAborted
        expr: time() - max by (job) (trellis_move_last_abort_timestamp_seconds > 0) < 3600
        labels: {severity: ticket}
        annotations:
          summary: The move of an application was aborted in the last hour.
          meaning: The application stays in its old partition, and the move is not retried.
          action: Run `trellis cluster moves`, which shows the reason. See docs/operations/nodes.md#scale-out.

      - alert: TrellisKeyRotationIncomplete
        expr: max by (job) (trellis_cluster_resealed) == 0 unless min by (job) (trellis_cluster_member_up) == 0
        for: 2h
        labels: {severity: ticket}
        annotations:
          summary: Stored secrets may have needed an older key for more than two hours.
          meaning: The nodes encrypt with different keys, or a stored secret cannot be re-encrypted, for example because its key was removed too early.
          action: Do not remove any key. `trellis cluster status` shows the cause after "resealed". See docs/operations/runbooks/key-rotation-is-incomplete.md.

      - alert: TrellisArchiveLate
        expr: >-
          max by (job) (trellis_archive_lag_seconds) > 300
          and max by (job) (trellis_archive_lag_seconds) > 2 * max by (job) (trellis_archive_interval_seconds)
        for: 1m
        labels: {severity: page}
        annotations:
          summary: The oldest unarchived write is {{ $value | humanizeDuration }} old.
          meaning: Writes continue, but cannot be restored from the backup store yet. When the nodes reach --backup-log-hold-mb, the archive gets a permanent gap.
          action: Run `trellis cluster status`, which shows the last error, and repair the store or its credentials. Archiving resumes by itself. See docs/operations/backup.md#log-archiving.

      - alert: TrellisArchiveGap
        expr: sum by (job) (increase(trellis_archive_gaps_total[1h])) > 0
        labels: {severity: ticket}
        annotations:
          summary: The log archive has a new gap.
          meaning: The cluster cannot be restored to a time within the gap. Earlier and later times are not affected.
          action: Find the cause in the log entry "started archive timeline after a gap". If the store was unavailable, consider raising --backup-log-hold-mb. See docs/operations/backup.md#timelines-and-gaps.

      - alert: TrellisNodeRefused
        expr: >-
          sum by (job, instance, reason) (increase(trellis_peer_connections_rejected_total{reason=~"wrong_secret|tls"}[10m])) > 3
          or label_replace(increase(trellis_gossip_ignored_total[10m]), "reason", "gossip", "", "") > 3
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: Node {{ $labels.instance }} is rejecting peers ({{ $labels.reason }}).
          meaning: A node has a different cluster secret or lacks a valid cluster certificate, or an unauthenticated client is connecting to --cluster-addr or --gossip-addr.
          action: Find the remote address in the log entry "peer rejected" or "gossip rejected". Correct that node's secret or certificate, or block the address in the firewall. See docs/operations/troubleshooting.md#rejected-peer-connections.

      - alert: TrellisQuotaAlmostReached
        expr: max by (job, application) (trellis_application_quota_used_ratio) > 0.9
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Application {{ $labels.application }} has used {{ $value | humanizePercentage }} of its storage quota.
          meaning: At 100%, writes that add data fail with 403 quota_exceeded. Reads, deletes and sign-ins continue.
          action: Raise the quota with "trellis quota set", or ask the application's owner to delete data. See docs/operations/quotas.md#when-a-quota-is-reached.

      # The excluded allowances evict old data in normal operation. Waiting calls can use only half of theirs.
      - alert: TrellisAllowanceAlmostFull
        expr: >-
          max by (job, application, allowance) (trellis_application_allowance_used_ratio{allowance!~"outcomes|idempotency|journals"}) > 0.9
          or max by (job, application, allowance) (trellis_application_allowance_used_ratio{allowance="calls"}) > 0.45
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Application {{ $labels.application }} has used {{ $value | humanizePercentage }} of its allowance for {{ $labels.allowance }}.
          meaning: At 100%, or 50% for waiting calls, most allowances reject the users' writes that add such data with 403 quota_exceeded or 429, even if the storage quota is not reached.
          action: Run "trellis quota show". Raise the quota with "trellis quota set", or ask the application's owner to delete such data. See docs/operations/quotas.md#allowances.

      - alert: TrellisAuditEventsNotStored
        expr: increase(trellis_audit_events_dropped_total[15m]) > 0 or min_over_time(rate(trellis_audit_write_failures_total[2m])[5m:1m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: Node {{ $labels.instance }} cannot store audit events.
          meaning: The system partition has no quorum or its leader's disk is full, or the node's queue has overflowed. Requests continue, and queued events are lost if the node stops.
          action: Restore the quorum or free disk space, and keep the node's log, which has the events as "audit event" entries. See docs/guides/audit-log.md#when-events-cannot-be-stored.

      - alert: TrellisCertificateEnds
        expr: trellis_certificate_expires_timestamp_seconds{use!="acme"} - time() < 14 * 24 * 3600
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: A certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }} ({{ $labels.use }}).
          meaning: After the certificate expires, API clients (api) or other nodes (cluster) reject TLS connections with this node.
          action: Replace the files of --tls-cert (api) or --cluster-cert (cluster) with a renewed certificate. The node reloads them without a restart. See docs/operations/https.md#serve-https-directly.

      - alert: TrellisCertificateMissing
        expr: min by (job, name) (trellis_certificate_expires_timestamp_seconds{use="acme"}) < time()
        for: 15m
        labels: {severity: page}
        annotations:
          summary: Host name {{ $labels.name }} has no valid certificate.
          meaning: The automatic certificate was never issued or has expired, so clients cannot connect to this name.
          action: Run "trellis certificates list", fix the reported error, and run "trellis certificates retry". See docs/operations/https.md#check-the-certificates.

      # The metric is the time of the renewal, so this alert works for any certificate lifetime.
      - alert: TrellisCertificateNotRenewed
        expr: min by (job, name) (trellis_certificate_renewal_timestamp_seconds) < time()
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: The certificate of {{ $labels.name }} is overdue for renewal.
          meaning: Orders are failing (trellis_certificate_order_failures), or the cluster has no quorum. Clients are not affected until the certificate expires.
          action: Run "trellis certificates list", fix the reported error, and run "trellis certificates retry". See docs/operations/https.md#check-the-certificates.

      - alert: TrellisLowMemory
        expr: increase(trellis_http_low_memory_rejections_total[10m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} sheds load because its memory is almost full."
          meaning: The node stops the requests of its busiest clients and closes live query streams.
          action: Limit the responsible tenant, or give the node more memory. See docs/operations/runbooks/tenant-overloads-the-cluster.md.

      - alert: TrellisPushLate
        expr: trellis_push_oldest_seconds > 900
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: Push notifications on {{ $labels.instance }} are delayed by {{ $value | humanizeDuration }}.
          meaning: A push service is not responding or rejects a notifier's credentials, or notifications are created faster than the services accept them.
          action: Compare trellis_push_retries_total and trellis_push_failed_total by provider. See docs/operations/push-delivery.md.
