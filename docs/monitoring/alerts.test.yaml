# Unit tests for alerts.yaml. Run them with: promtool test rules alerts.test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: no alert fires in a healthy cluster
    interval: 1m
    input_series:
      - {series: 'up{job="trellis",instance="a"}', values: 1x180}
      - {series: 'trellis_partition_leader{job="trellis",instance="a",partition="1"}', values: 1x180}
      - {series: 'trellis_partition_leader{job="trellis",instance="b",partition="1"}', values: 0x180}
      - {series: 'trellis_partition_ready{job="trellis",instance="a",partition="1"}', values: 1x180}
      - {series: 'trellis_partition_term{job="trellis",instance="a",partition="1"}', values: 3x90 4x89}
      - {series: 'trellis_partition_applied_index{job="trellis",instance="b",partition="1"}', values: 100+600x180}
      - {series: 'trellis_partition_applied_index{job="trellis",instance="a",partition="1"}', values: 90+600x180}
      - {series: 'trellis_partition_slow_apply_seconds{job="trellis",instance="a",partition="1"}', values: 0x180}
      - {series: 'trellis_disk_free_bytes{job="trellis",instance="a"}', values: 50000000000-1000000x180}
      - {series: 'trellis_disk_slow{job="trellis",instance="a"}', values: 0x30 1x1 0x147}
      - {series: 'trellis_disk_reserve_bytes{job="trellis",instance="a"}', values: 536870912x180}
      - {series: 'trellis_disk_full_rejected_total{job="trellis",instance="a"}', values: 0x60 5x119}
      - {series: 'trellis_log_sync_duration_seconds_bucket{job="trellis",instance="a",le="0.01"}', values: 0+60x180}
      - {series: 'trellis_log_sync_duration_seconds_bucket{job="trellis",instance="a",le="+Inf"}', values: 0+60x180}
      - {series: 'trellis_proposal_duration_seconds_bucket{job="trellis",instance="a",le="0.05"}', values: 0+60x180}
      - {series: 'trellis_proposal_duration_seconds_bucket{job="trellis",instance="a",le="+Inf"}', values: 0+60x180}
      - {series: 'trellis_http_responses_total{job="trellis",instance="a",class="2xx"}', values: 0+6000x180}
      - {series: 'trellis_http_responses_total{job="trellis",instance="a",class="5xx"}', values: 0+6x180}
      - {series: 'trellis_http_panics_total{job="trellis",instance="a"}', values: 0x180}
      - {series: 'trellis_tasks_dead{job="trellis",instance="a",kind="mail"}', values: 0x180}
      - {series: 'trellis_backup_last_timestamp_seconds{job="trellis",instance="a"}', values: 0x180}
      - {series: 'trellis_backup_interval_seconds{job="trellis",instance="a"}', values: 86400x180}
      - {series: 'trellis_peer_connections_rejected_total{job="trellis",instance="a",reason="tls"}', values: 0x90 1x89}
      - {series: 'trellis_certificate_expires_timestamp_seconds{job="trellis",instance="a",use="api"}', values: 2592000x180}
      - {series: 'trellis_certificate_expires_timestamp_seconds{job="trellis",instance="a",use="acme",name="api.example.org"}', values: 0x5 86400x174}
      - {series: 'trellis_certificate_renewal_timestamp_seconds{job="trellis",instance="a",name="api.example.org"}', values: 3000x55 57600x124}
      - {series: 'trellis_push_oldest_seconds{job="trellis",instance="a"}', values: 2x180}
      - {series: 'trellis_cluster_paused{job="trellis",instance="a"}', values: 1x50 0x129}
    promql_expr_test:
      - {expr: 'ALERTS', eval_time: 1h, exp_samples: []}
      - {expr: 'ALERTS', eval_time: 100m, exp_samples: []}
      - {expr: 'ALERTS', eval_time: 3h, exp_samples: []}

  - name: failed replicas, lost partitions and unfinished repairs fire
    interval: 1m
    input_series:
      - {series: 'trellis_partition_failed{job="trellis",instance="a",partition="1"}', values: 0x5 1x20 0x90}
      - {series: 'trellis_replica_failures_total{job="trellis",instance="a",cause="apply"}', values: 0x5 1x110}
      - {series: 'trellis_partition_repairing{job="trellis",instance="a",partition="2"}', values: 0x5 1x20 0x90}
      - {series: 'trellis_partition_leader{job="trellis",instance="b",partition="2"}', values: _x27 1x90}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="TrellisPartitionFailed"}', value: 1}
          - {labels: '{alertname="TrellisReplicaStopped"}', value: 1}
          - {labels: '{alertname="TrellisRepairStuck"}', value: 1}
          - {labels: '{alertname="TrellisPartitionWithoutLeader"}', value: 1}
      - {expr: 'ALERTS', eval_time: 100m, exp_samples: []}

  - name: a late archive fires unless its interval explains the lag
    interval: 1m
    input_series:
      - {series: 'trellis_archive_lag_seconds{job="trellis",instance="a",partition="1"}', values: 8x10 60+60x19 0x99}
      - {series: 'trellis_archive_interval_seconds{job="trellis",instance="a"}', values: 10x130}
      - {series: 'trellis_archive_gaps_total{job="trellis",instance="a"}', values: 0x30 1x99}
      - {series: 'trellis_archive_lag_seconds{job="hourly",instance="b",partition="1"}', values: 3500x130}
      - {series: 'trellis_archive_interval_seconds{job="hourly",instance="b"}', values: 3600x130}
    promql_expr_test:
      - {expr: 'ALERTS', eval_time: 14m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="TrellisArchiveLate"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="TrellisArchiveGap"}', value: 1}
      - {expr: 'ALERTS', eval_time: 2h, exp_samples: []}

  - name: every alert fires for its fault
    interval: 1m
    input_series:
      - {series: 'up{job="trellis",instance="b"}', values: 0x60}
      - {series: 'trellis_cluster_link_up{job="trellis",instance="a",node="b"}', values: 0x60}
      - {series: 'trellis_cluster_member_up{job="trellis",instance="a",node="b"}', values: 0x60}
      - {series: 'trellis_cluster_link_up{job="trellis",instance="a",node="c"}', values: 0x60}
      - {series: 'trellis_cluster_member_up{job="trellis",instance="a",node="c"}', values: 1x60}
      - {series: 'trellis_disk_slow{job="trellis",instance="a"}', values: 1x60}
      - {series: 'trellis_clock_disagrees{job="trellis",instance="a"}', values: 1x60}
      - {series: 'trellis_cluster_member_disk_fault{job="trellis",instance="a",node="b",fault="rolled_back"}', values: 1x60}
      - {series: 'trellis_cluster_member_disk_fault{job="trellis",instance="a",node="c",fault="rolled_back"}', values: 0x60}
      - {series: 'trellis_cluster_member_disk_fault{job="trellis",instance="a",node="c",fault="other_cluster"}', values: 1x60}
      - {series: 'trellis_cluster_zone_at_risk{job="trellis",instance="a"}', values: 1x60}
      - {series: 'trellis_partition_leader{job="trellis",instance="a",partition="1"}', values: 0x60}
      - {series: 'trellis_partition_ready{job="trellis",instance="a",partition="1"}', values: 0x60}
      - {series: 'trellis_partition_ready{job="trellis",instance="a",partition="2"}', values: 1x60}
      - {series: 'trellis_partition_term{job="trellis",instance="a",partition="1"}', values: 1+1x60}
      - {series: 'trellis_partition_applied_index{job="trellis",instance="b",partition="1"}', values: 0+9000x60}
      - {series: 'trellis_partition_applied_index{job="trellis",instance="a",partition="1"}', values: 0+90x60}
      - {series: 'trellis_partition_slow_apply_seconds{job="trellis",instance="a",partition="1"}', values: 0x47 30 0x12}
      - {series: 'trellis_disk_free_bytes{job="trellis",instance="a"}', values: 50000000000-200000000x60}
      - {series: 'trellis_disk_free_bytes{job="trellis",instance="b"}', values: 1000000000x60}
      - {series: 'trellis_disk_full_rejected_total{job="trellis",instance="b"}', values: 0+10x60}
      - {series: 'trellis_log_sync_duration_seconds_bucket{job="trellis",instance="a",le="0.01"}', values: 0x60}
      - {series: 'trellis_log_sync_duration_seconds_bucket{job="trellis",instance="a",le="1"}', values: 0+60x60}
      - {series: 'trellis_log_sync_duration_seconds_bucket{job="trellis",instance="a",le="+Inf"}', values: 0+60x60}
      - {series: 'trellis_proposal_duration_seconds_bucket{job="trellis",instance="a",le="1"}', values: 0x60}
      - {series: 'trellis_proposal_duration_seconds_bucket{job="trellis",instance="a",le="5"}', values: 0+60x60}
      - {series: 'trellis_proposal_duration_seconds_bucket{job="trellis",instance="a",le="+Inf"}', values: 0+60x60}
      - {series: 'trellis_http_responses_total{job="trellis",instance="a",class="2xx"}', values: 0+60x60}
      - {series: 'trellis_http_responses_total{job="trellis",instance="a",class="5xx"}', values: 0+60x60}
      - {series: 'trellis_http_panics_total{job="trellis",instance="a"}', values: 0x40 1x19}
      - {series: 'trellis_tasks_dead{job="trellis",instance="a",kind="mail"}', values: 1x60}
      - {series: 'trellis_backup_last_timestamp_seconds{job="trellis",instance="a"}', values: -86400x60}
      - {series: 'trellis_backup_interval_seconds{job="trellis",instance="a"}', values: 3600x60}
      - {series: 'trellis_peer_connections_rejected_total{job="trellis",instance="a",reason="wrong_secret"}', values: 0+1x60}
      - {series: 'trellis_gossip_ignored_total{job="trellis",instance="a"}', values: 0+1x60}
      - {series: 'trellis_audit_write_failures_total{job="trellis",instance="a"}', values: 0+6x60}
      - {series: 'trellis_audit_events_dropped_total{job="trellis",instance="b"}', values: 0+1x60}
      - {series: 'trellis_certificate_expires_timestamp_seconds{job="trellis",instance="a",use="api"}', values: 1000000x120}
      - {series: 'trellis_certificate_expires_timestamp_seconds{job="trellis",instance="a",use="acme",name="new.example.org"}', values: 0x60}
      - {series: 'trellis_certificate_expires_timestamp_seconds{job="trellis",instance="a",use="acme",name="api.example.org"}', values: 86400x60}
      - {series: 'trellis_certificate_renewal_timestamp_seconds{job="trellis",instance="a",name="api.example.org"}', values: 600x60}
      - {series: 'trellis_certificate_expires_timestamp_seconds{job="trellis",instance="b",use="acme",name="new.example.org"}', values: 0x60}
      - {series: 'trellis_certificate_expires_timestamp_seconds{job="trellis",instance="b",use="acme",name="api.example.org"}', values: 86400x60}
      - {series: 'trellis_certificate_renewal_timestamp_seconds{job="trellis",instance="b",name="api.example.org"}', values: 600x60}
      - {series: 'trellis_certificate_expires_timestamp_seconds{job="trellis",instance="a",use="acme",name="old.example.org"}', values: 600x60}
      - {series: 'trellis_push_oldest_seconds{job="trellis",instance="a"}', values: 1000+60x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples:
          - {labels: '{alertname="TrellisNodeDown"}', value: 1}
          - {labels: '{alertname="TrellisLinkDown"}', value: 1}
          - {labels: '{alertname="TrellisClockWrong"}', value: 1}
          - {labels: '{alertname="TrellisDataDirectoryRejected"}', value: 2}
          - {labels: '{alertname="TrellisZoneAtRisk"}', value: 1}
          - {labels: '{alertname="TrellisPartitionWithoutLeader"}', value: 1}
          - {labels: '{alertname="TrellisReplicaNotReady"}', value: 1}
          - {labels: '{alertname="TrellisLeadersChange"}', value: 1}
          - {labels: '{alertname="TrellisDiskFull"}', value: 2}
          - {labels: '{alertname="TrellisWritesRejectedForSpace"}', value: 1}
          - {labels: '{alertname="TrellisDiskSlow"}', value: 1}
          - {labels: '{alertname="TrellisNodeAvoidsLeadership"}', value: 1}
          - {labels: '{alertname="TrellisWritesSlow"}', value: 1}
          - {labels: '{alertname="TrellisApplyBehind"}', value: 1}
          - {labels: '{alertname="TrellisApplySlow"}', value: 1}
          - {labels: '{alertname="TrellisServerErrors"}', value: 1}
          - {labels: '{alertname="TrellisDefect"}', value: 1}
          - {labels: '{alertname="TrellisTaskFailedPermanently"}', value: 1}
          - {labels: '{alertname="TrellisBackupTooOld"}', value: 1}
          - {labels: '{alertname="TrellisNodeRefused"}', value: 2}
          - {labels: '{alertname="TrellisAuditEventsNotStored"}', value: 2}
          - {labels: '{alertname="TrellisCertificateEnds"}', value: 1}
          - {labels: '{alertname="TrellisCertificateMissing"}', value: 2}
          - {labels: '{alertname="TrellisCertificateNotRenewed"}', value: 1}
          - {labels: '{alertname="TrellisPushLate"}', value: 1}

  - name: an almost full application fires across a change of leader
    interval: 1m
    input_series:
      - {series: 'trellis_application_quota_used_ratio{job="trellis",instance="a",application="acme/full"}', values: 0.95x9 stale}
      - {series: 'trellis_application_quota_used_ratio{job="trellis",instance="b",application="acme/full"}', values: _x10 0.95x20}
      - {series: 'trellis_application_quota_used_ratio{job="trellis",instance="a",application="acme/small"}', values: 0.8x30}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 14m, exp_samples: []}
      - expr: count by (alertname, application) (ALERTS{alertstate="firing"})
        eval_time: 17m
        exp_samples:
          - {labels: '{alertname="TrellisQuotaAlmostReached",application="acme/full"}', value: 1}

  - name: an almost full allowance fires across a change of leader, unless it evicts old data
    interval: 1m
    input_series:
      - {series: 'trellis_application_allowance_used_ratio{job="trellis",instance="a",application="acme/shop",allowance="names"}', values: 0.95x9 stale}
      - {series: 'trellis_application_allowance_used_ratio{job="trellis",instance="b",application="acme/shop",allowance="names"}', values: _x10 0.95x20}
      - {series: 'trellis_application_allowance_used_ratio{job="trellis",instance="a",application="acme/shop",allowance="calls"}', values: 0.49x30}
      - {series: 'trellis_application_allowance_used_ratio{job="trellis",instance="a",application="acme/shop",allowance="feeds"}', values: 0.8x30}
      - {series: 'trellis_application_allowance_used_ratio{job="trellis",instance="a",application="acme/shop",allowance="idempotency"}', values: 1x30}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 14m, exp_samples: []}
      - expr: count by (alertname, allowance) (ALERTS{alertstate="firing"})
        eval_time: 17m
        exp_samples:
          - {labels: '{alertname="TrellisAllowanceAlmostFull",allowance="names"}', value: 1}
          - {labels: '{alertname="TrellisAllowanceAlmostFull",allowance="calls"}', value: 1}

  - name: mismatches and corruption fire immediately, and outlast an automatic repair
    interval: 1m
    input_series:
      - {series: 'trellis_verify_mismatches_total{job="trellis",instance="a",partition="1"}', values: 0x5 1x90}
      - {series: 'trellis_verify_no_majority{job="trellis",instance="a",partition="1"}', values: 0x5 1x20 0x70}
      - {series: 'trellis_corrupt_replicas{job="trellis",instance="a"}', values: 0x5 1x20 0x70}
      - {series: 'trellis_corruptions_total{job="trellis",instance="b"}', values: 0x5 1x90}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="TrellisReplicasDiffer"}', value: 1}
          - {labels: '{alertname="TrellisNoMajority"}', value: 1}
          - {labels: '{alertname="TrellisCorruptFile"}', value: 2}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 70m, exp_samples: []}

  - name: a paused cluster fires after an hour
    interval: 1m
    input_series:
      - {series: 'trellis_cluster_paused{job="trellis",instance="a"}', values: 1x90}
      - {series: 'trellis_cluster_paused{job="trellis",instance="b"}', values: 1x90}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 59m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 61m
        exp_samples:
          - {labels: '{alertname="TrellisClusterPaused"}', value: 1}

  - name: an incomplete key rotation fires after two hours, unless a node is down
    interval: 1m
    input_series:
      - {series: 'trellis_cluster_resealed{job="trellis",instance="a"}', values: 0x150}
      - {series: 'trellis_cluster_member_up{job="trellis",instance="a",node="b"}', values: 1x130 0x19}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 119m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 121m
        exp_samples:
          - {labels: '{alertname="TrellisKeyRotationIncomplete"}', value: 1}
      - {expr: 'ALERTS{alertname="TrellisKeyRotationIncomplete"}', eval_time: 140m, exp_samples: []}

  - name: load shedding fires immediately
    interval: 1m
    input_series:
      - {series: 'trellis_http_low_memory_rejections_total{job="trellis",instance="a"}', values: 0x5 7x20}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="TrellisLowMemory"}', value: 1}

  - name: lasting saturation, stuck moves and aborts fire, but a long copy does not
    interval: 1m
    input_series:
      - {series: 'trellis_partition_utilization{job="trellis",instance="a",partition="1"}', values: 1x5 0x20 0.8x30 0x60}
      - {series: 'trellis_move_age_seconds{job="trellis",instance="a",state="copying"}', values: 0+60x50 0x70}
      - {series: 'trellis_move_age_seconds{job="trellis",instance="a",state="moved"}', values: 0x50 0+60x70}
      - {series: 'trellis_move_copied_bytes{job="trellis",instance="a"}', values: 0+1x30 30x20 0x70}
      - {series: 'trellis_move_last_abort_timestamp_seconds{job="trellis",instance="a"}', values: 0x40 2400x80}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 35m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 49m
        exp_samples:
          - {labels: '{alertname="TrellisPartitionSaturated"}', value: 1}
          - {labels: '{alertname="TrellisMoveStuck"}', value: 1}
          - {labels: '{alertname="TrellisMoveAborted"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 105m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 115m
        exp_samples:
          - {labels: '{alertname="TrellisMoveStuck"}', value: 1}
