# Alerts for Prometheus. Each says what it means and what to do. The job that scrapes the nodes must be called "trellis";
# alerts.test.yaml shows when each fires: promtool test rules docs/monitoring/alerts.test.yaml
groups:
  - name: trellis
    rules:
      - alert: TrellisNodeDown
        expr: up{job="trellis"} == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: Node {{ $labels.instance }} does not answer.
          meaning: The process has ended, or Prometheus cannot reach --metrics-addr. A cluster of three serves on, and does not survive the loss of another node.
          action: Look at the end of the node's log. A node that ended itself says why, and docs/operations.md ("What stops a node") what to do. If the machine is gone for good, start a new node with --join, then `trellis cluster remove --force` the old one.

      - alert: TrellisPartitionWithoutLeader
        expr: max by (job, partition) (trellis_partition_leader) == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: Partition {{ $labels.partition }} has no leader.
          meaning: Requests for its applications get 503. Too few of its replicas are alive or reach one another. Nothing acknowledged is lost.
          action: Bring the missing nodes back; `trellis cluster status` names them. Only if a majority will never come back, see "When a majority is lost for good" in docs/operations.md.

      - alert: TrellisReplicaNotReady
        expr: min by (job, instance) (trellis_partition_ready) == 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: Node {{ $labels.instance }} is behind with a partition.
          meaning: The node is up, and has a replica that has no leader or does not catch up. The node forwards requests for a lagging replica, so GET /status can still return 200, but the loss of another node can stop the partition.
          action: Wait while trellis_partition_sending is above 0 on another node, since the replica is being sent its data. Else look at the node's disk, its network, and its log.

      - alert: TrellisLeadersChange
        expr: max by (job, partition) (changes(trellis_partition_term[15m])) > 5
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: Partition {{ $labels.partition }} elects leaders again and again.
          meaning: Elections do not hold. Each interrupts writes for about a second.
          action: Look for lost packets between nodes, for a disk that stalls (trellis_log_sync_duration_seconds), and for machines without processor time left.

      - alert: TrellisDiskFull
        expr: trellis_disk_free_bytes < 2 * 1024 * 1024 * 1024 or predict_linear(trellis_disk_free_bytes[6h], 24 * 3600) < 0 and trellis_disk_free_bytes offset 30m
        for: 15m
        labels: {severity: page}
        annotations:
          summary: The disk of {{ $labels.instance }} is full within a day.
          meaning: With less than 512 MiB left the node hands over what it leads and refuses writes.
          action: Give the disk more room, or add a node so that replicas move. Deleted data frees its space after --purge-after and a compaction.

      - alert: TrellisDiskSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(trellis_log_sync_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: The disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} to sync the log.
          meaning: Every write waits for the disks of a majority. A node whose disk takes no write for 4 seconds ends itself.
          action: Look at what else uses the disk (iostat -x), at its health, and at the limits of a rented one. Without processor time left, every disk seems slow. If one node alone is slow, drain it.

      - alert: TrellisWritesSlow
        expr: histogram_quantile(0.99, sum by (job, le) (rate(trellis_proposal_duration_seconds_bucket[5m]))) > 1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: One write of a hundred takes more than {{ $value | humanizeDuration }}.
          meaning: Clients wait. The time is spent in the queue, in the log's way to a majority, or in the state machine.
          action: Compare the parts of a write in the dashboard. A long queue with a fast disk is more load than the partition takes.

      - alert: TrellisApplyBehind
        expr: max by (job, partition) (trellis_partition_applied_index offset 2m) - on (job, partition) group_right trellis_partition_applied_index > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: Node {{ $labels.instance }} is more than two minutes behind with partition {{ $labels.partition }}.
          meaning: It gets or applies writes slower than other nodes. Reads on this node wait, and its next start takes longer.
          action: Look at trellis_l0_files and trellis_read_amplification (compaction that falls behind), at the processors and at the network. More memory for --cache-mb helps reads, not this.

      - alert: TrellisApplySlow
        expr: max by (job, partition) (max_over_time(trellis_partition_slow_apply_seconds[5m])) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: A slow apply has blocked partition {{ $labels.partition }} for {{ $value | humanizeDuration }}.
          meaning: Requests for the partition's applications wait or get 503 until the apply finishes. No data is lost.
          action: Do not restart the node, because it would apply the same entries again. If only one node is affected, check its CPU, memory and trellis_l0_files. Otherwise see "Slow applies" in docs/operations.md.

      - alert: TrellisServerErrors
        expr: sum by (job) (rate(trellis_http_replies_total{class="5xx"}[5m])) > 0.01 * sum by (job) (rate(trellis_http_replies_total[5m]))
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $value | humanize }} requests a second fail with a status of 5xx."
          meaning: More than one request of a hundred is not served. 503 means that there was no leader or no room, 500 a defect.
          action: Look for other alerts first. trellis_http_request_duration_seconds_count by route and class shows which requests fail, and the log has an error for each 500.

      - alert: TrellisDefect
        expr: increase(trellis_http_panics_total[15m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: A request on {{ $labels.instance }} ended in a panic.
          meaning: This is a defect of Trellis. The request got 500, others are not affected.
          action: Report the stack trace that the log has beside "panic".

      - alert: TrellisTaskGivenUp
        expr: max by (job, kind) (trellis_tasks_dead) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: A background task of kind {{ $labels.kind }} waits for a person.
          meaning: It failed too often to be tried again by itself. What it was to do is not done, such as the purge of a deleted application.
          action: GET /system/tasks has the last error. Cure the cause, then retry the task.

      - alert: TrellisBackupTooOld
        expr: time() - max by (job) (trellis_backup_last_timestamp_seconds) > 1.5 * max by (job) (trellis_backup_interval_seconds)
        for: 30m
        labels: {severity: page}
        annotations:
          summary: The last backup was begun {{ $value | humanizeDuration }} ago.
          meaning: Scheduled backups fail, or take longer than the time between them.
          action: The details of GET /status have the last error, and the log of the node that leads partition 0 has all. `trellis backup --out FILE` makes one by hand meanwhile.

      - alert: TrellisNodeRefused
        expr: >-
          sum by (job, instance, reason) (increase(trellis_peer_connections_refused_total{reason=~"wrong_secret|tls"}[10m])) > 3
          or label_replace(increase(trellis_gossip_ignored_total[10m]), "reason", "gossip", "", "") > 3
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: Node {{ $labels.instance }} turns away others ({{ $labels.reason }}).
          meaning: A node has another cluster secret or no certificate of the cluster, or a stranger reaches --cluster-addr or --gossip-addr.
          action: The log line "peer refused" or "gossip refused" has the address. Give the node the right secret, or close the port to that address.

      - alert: TrellisCertificateEnds
        expr: trellis_certificate_expires_timestamp_seconds - time() < 14 * 24 * 3600
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: A certificate of {{ $labels.instance }} ends in {{ $value | humanizeDuration }} ({{ $labels.use }}).
          meaning: After that clients refuse the API, or other nodes refuse this one.
          action: Renew the files of --tls-cert (api) or --cluster-cert (cluster). The node reads them again by itself.

      - alert: TrellisPushLate
        expr: trellis_push_oldest_seconds > 900
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: Notifications on {{ $labels.instance }} are {{ $value | humanizeDuration }} late.
          meaning: A push service does not answer or refuses the credentials of a notifier, or more is sent than services take.
          action: Compare trellis_push_retries_total and trellis_push_failed_total by provider, see docs/push-delivery.md.
