# promtool test rules alerts_test.yml
# In each test the job "corelane" has the fault, and "corelane-healthy" does not.
rule_files:
  - alerts.yml

tests:
  - interval: 1m
    input_series:
      - series: 'up{job="corelane", instance="a"}'
        values: 0x60
      - series: 'up{job="corelane-healthy", instance="a"}'
        values: 1x60
    alert_rule_test:
      - { alertname: CorelaneNodeDown, eval_time: 0m, exp_alerts: [] }
      - alertname: CorelaneNodeDown
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: corelane, instance: a, severity: critical }
            exp_annotations:
              summary: "a cannot be scraped."

  - interval: 1m
    input_series:
      - series: 'corelane_ready{job="corelane", instance="a"}'
        values: 0x60
      - series: 'corelane_ready{job="corelane-healthy", instance="a"}'
        values: 1x60
    alert_rule_test:
      - { alertname: CorelaneNodeNotReady, eval_time: 9m, exp_alerts: [] }
      - alertname: CorelaneNodeNotReady
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: corelane, instance: a, severity: warning }
            exp_annotations:
              summary: "a is not ready; /readyz says why."

  - interval: 1m
    input_series:
      - series: 'kafka_controller_kafkacontroller_activecontrollercount{job="corelane", instance="a"}'
        values: 0x60
      - series: 'kafka_controller_kafkacontroller_activecontrollercount{job="corelane-healthy", instance="a"}'
        values: 1x60
    alert_rule_test:
      - { alertname: CorelaneNoActiveController, eval_time: 0m, exp_alerts: [] }
      - alertname: CorelaneNoActiveController
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: corelane, severity: critical }
            exp_annotations:
              summary: "The cluster does not have exactly one active controller."

  # All dedicated controllers are down, and only a broker is scraped.
  - interval: 1m
    input_series:
      - series: 'corelane_ready{job="corelane", instance="broker"}'
        values: 1x60
      - series: 'corelane_ready{job="corelane-healthy", instance="broker"}'
        values: 1x60
      - series: 'kafka_controller_kafkacontroller_activecontrollercount{job="corelane-healthy", instance="a"}'
        values: 1x60
    alert_rule_test:
      - alertname: CorelaneNoActiveController
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: corelane, severity: critical }
            exp_annotations:
              summary: "The cluster does not have exactly one active controller."

  - interval: 1m
    input_series:
      - series: 'kafka_controller_kafkacontroller_offlinepartitionscount{job="corelane", instance="a"}'
        values: 1x60
      - series: 'kafka_controller_kafkacontroller_offlinepartitionscount{job="corelane-healthy", instance="a"}'
        values: 0x60
    alert_rule_test:
      - { alertname: CorelaneOfflinePartitions, eval_time: 0m, exp_alerts: [] }
      - alertname: CorelaneOfflinePartitions
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: corelane, severity: critical }
            exp_annotations:
              summary: "Partitions have no leader. Restart a broker that was in their ISR."

  - interval: 1m
    input_series:
      - series: 'kafka_server_replicamanager_underminisrpartitioncount{job="corelane", instance="a"}'
        values: 1x60
      - series: 'kafka_server_replicamanager_underminisrpartitioncount{job="corelane-healthy", instance="a"}'
        values: 0x60
    alert_rule_test:
      - { alertname: CorelaneUnderMinIsr, eval_time: 0m, exp_alerts: [] }
      - alertname: CorelaneUnderMinIsr
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: corelane, severity: critical }
            exp_annotations:
              summary: "Partitions are below min.insync.replicas and reject acks=all."

  - interval: 1m
    input_series:
      - series: 'kafka_server_replicamanager_underreplicatedpartitions{job="corelane", instance="a"}'
        values: 1x60
      - series: 'kafka_server_replicamanager_underreplicatedpartitions{job="corelane-healthy", instance="a"}'
        values: 0x60
    alert_rule_test:
      - { alertname: CorelaneUnderReplicatedPartitions, eval_time: 4m, exp_alerts: [] }
      - alertname: CorelaneUnderReplicatedPartitions
        eval_time: 10m
        exp_alerts:
          - exp_labels: { job: corelane, severity: warning }
            exp_annotations:
              summary: "Replicas are out of sync. Look for a stopped or slow broker."

  - interval: 1m
    input_series:
      - series: 'kafka_log_logmanager_offlinelogdirectorycount{job="corelane", instance="a"}'
        values: 1x60
      - series: 'kafka_log_logmanager_offlinelogdirectorycount{job="corelane-healthy", instance="a"}'
        values: 0x60
    alert_rule_test:
      - { alertname: CorelaneLogDirectoryOffline, eval_time: 0m, exp_alerts: [] }
      - alertname: CorelaneLogDirectoryOffline
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: corelane, instance: a, severity: critical }
            exp_annotations:
              summary: "A log directory of a has failed."

  - interval: 1m
    input_series:
      - series: 'corelane_log_dir_full{job="corelane", instance="a", path="/d"}'
        values: 1x60
      - series: 'corelane_log_dir_full{job="corelane-healthy", instance="a", path="/d"}'
        values: 0x60
    alert_rule_test:
      - { alertname: CorelaneLogDirectoryFull, eval_time: 0m, exp_alerts: [] }
      - alertname: CorelaneLogDirectoryFull
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: corelane, instance: a, path: /d, severity: critical }
            exp_annotations:
              summary: "/d of a is full and takes no records."

  - interval: 1m
    input_series:
      - series: 'corelane_metadata_stalled{job="corelane", instance="a"}'
        values: 1x60
      - series: 'corelane_metadata_stalled{job="corelane-healthy", instance="a"}'
        values: 0x60
    alert_rule_test:
      - { alertname: CorelaneMetadataStalled, eval_time: 0m, exp_alerts: [] }
      - alertname: CorelaneMetadataStalled
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: corelane, instance: a, severity: critical }
            exp_annotations:
              summary: "a cannot write its metadata log."

  - interval: 1m
    input_series:
      - series: 'kafka_controller_controllerstats_uncleanleaderelections_total{job="corelane", instance="a"}'
        values: 3 4x59
      - series: 'kafka_controller_controllerstats_uncleanleaderelections_total{job="corelane-healthy", instance="a"}'
        values: 3x60
    alert_rule_test:
      - { alertname: CorelaneUncleanElection, eval_time: 0m, exp_alerts: [] }
      - alertname: CorelaneUncleanElection
        eval_time: 5m
        exp_alerts:
          - exp_labels: { job: corelane, severity: warning }
            exp_annotations:
              summary: "An out-of-sync replica became leader, so records may be lost."

  - interval: 1m
    input_series:
      - series: 'corelane_shard_stall_seconds_total{job="corelane", instance="a"}'
        values: 0+9x60
      - series: 'corelane_shard_stall_seconds_total{job="corelane-healthy", instance="a"}'
        values: 0+2x60
    alert_rule_test:
      - { alertname: CorelaneShardStalling, eval_time: 9m, exp_alerts: [] }
      - alertname: CorelaneShardStalling
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: corelane, instance: a, severity: warning }
            exp_annotations:
              summary: "A shard of a spends over 5% of its time in stalls."

  - interval: 1m
    input_series:
      - series: 'corelane_shard_busy_seconds_total{job="corelane", instance="a"}'
        values: 0+59x60
      - series: 'corelane_shard_busy_seconds_total{job="corelane-healthy", instance="a"}'
        values: 0+50x60
    alert_rule_test:
      - { alertname: CorelaneShardSaturated, eval_time: 14m, exp_alerts: [] }
      - alertname: CorelaneShardSaturated
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: corelane, instance: a, severity: warning }
            exp_annotations:
              summary: "A shard of a is over 90% busy."

  - interval: 1m
    input_series:
      - series: 'corelane_shard_waiting_connections{job="corelane", instance="a"}'
        values: 4x60
      - series: 'corelane_shard_waiting_connections{job="corelane-healthy", instance="a"}'
        values: 0x60
    alert_rule_test:
      - { alertname: CorelaneMemoryBackpressure, eval_time: 4m, exp_alerts: [] }
      - alertname: CorelaneMemoryBackpressure
        eval_time: 10m
        exp_alerts:
          - exp_labels: { job: corelane, instance: a, severity: warning }
            exp_annotations:
              summary: "Clients of a keep waiting for the memory budget."

  - interval: 1m
    input_series:
      - series: 'corelane_request_stage_seconds_bucket{job="corelane", instance="a", request="Produce", stage="total", le="0.5"}'
        values: 0+90x60
      - series: 'corelane_request_stage_seconds_bucket{job="corelane", instance="a", request="Produce", stage="total", le="1"}'
        values: 0+100x60
      - series: 'corelane_request_stage_seconds_bucket{job="corelane", instance="a", request="Produce", stage="total", le="+Inf"}'
        values: 0+100x60
      - series: 'corelane_request_stage_seconds_bucket{job="corelane-healthy", instance="a", request="Produce", stage="total", le="0.5"}'
        values: 0+100x60
      - series: 'corelane_request_stage_seconds_bucket{job="corelane-healthy", instance="a", request="Produce", stage="total", le="1"}'
        values: 0+100x60
      - series: 'corelane_request_stage_seconds_bucket{job="corelane-healthy", instance="a", request="Produce", stage="total", le="+Inf"}'
        values: 0+100x60
    alert_rule_test:
      - { alertname: CorelaneSlowProduce, eval_time: 9m, exp_alerts: [] }
      - alertname: CorelaneSlowProduce
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: corelane, instance: a, severity: warning }
            exp_annotations:
              summary: "Produce p99 on a is over 500 ms."

  - interval: 1m
    input_series:
      - series: 'corelane_partition_high_watermark{job="corelane", instance="b", topic="t", partition="0"}'
        values: 1000+10x60
      - series: 'corelane_consumer_group_committed_offset{job="corelane", instance="a", group="g", topic="t", partition="0"}'
        values: 5x60
      - series: 'corelane_consumer_group_members{job="corelane", instance="a", group="g"}'
        values: 1x60
      - series: 'corelane_partition_high_watermark{job="corelane-healthy", instance="b", topic="t", partition="0"}'
        values: 1000+10x60
      - series: 'corelane_consumer_group_committed_offset{job="corelane-healthy", instance="a", group="g", topic="t", partition="0"}'
        values: 5+10x60
      - series: 'corelane_consumer_group_members{job="corelane-healthy", instance="a", group="g"}'
        values: 1x60
    alert_rule_test:
      - { alertname: CorelaneConsumerGroupStuck, eval_time: 9m, exp_alerts: [] }
      - alertname: CorelaneConsumerGroupStuck
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: corelane, group: g, severity: warning }
            exp_annotations:
              summary: "A group has members and lag, but its offsets do not advance."

  - interval: 1m
    input_series:
      - series: 'corelane_partition_high_watermark{job="corelane", instance="b", topic="t", partition="0"}'
        values: 1000+10x60
      - series: 'corelane_share_group_progress_offset{job="corelane", instance="c", group="g", topic="t", partition="0"}'
        values: 5x60
      - series: 'corelane_consumer_group_members{job="corelane", instance="a", group="g"}'
        values: 1x60
      - series: 'corelane_partition_high_watermark{job="corelane-healthy", instance="b", topic="t", partition="0"}'
        values: 1000+10x60
      - series: 'corelane_share_group_progress_offset{job="corelane-healthy", instance="c", group="g", topic="t", partition="0"}'
        values: 5+10x60
      - series: 'corelane_consumer_group_members{job="corelane-healthy", instance="a", group="g"}'
        values: 1x60
      - series: 'corelane_share_group_progress_offset{job="corelane", instance="c", group="empty", topic="t", partition="0"}'
        values: 5x60
      - series: 'corelane_consumer_group_members{job="corelane", instance="a", group="empty"}'
        values: 0x60
    alert_rule_test:
      - { alertname: CorelaneShareGroupStuck, eval_time: 9m, exp_alerts: [] }
      - alertname: CorelaneShareGroupStuck
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: corelane, group: g, severity: warning }
            exp_annotations:
              summary: "A share group has members and lag, but completes no records."

  - interval: 1m
    input_series:
      - series: 'kafka_server_group_coordinator_metrics_num_partitions{job="corelane", instance="a", state="failed"}'
        values: 0x10
      - series: 'kafka_server_share_coordinator_metrics_num_partitions{job="corelane", instance="a", state="failed"}'
        values: 1 1 0 1 1 0 1
      - series: 'kafka_server_share_coordinator_metrics_num_partitions{job="corelane", instance="a", state="loading"}'
        values: 0 0 1 0 0 1 0
      - series: 'corelane_transaction_coordinator_partitions{job="corelane", instance="a", state="failed"}'
        values: 0x10
      - series: 'kafka_server_group_coordinator_metrics_num_partitions{job="corelane", instance="b", state="active"}'
        values: 9x10
      - series: 'kafka_server_group_coordinator_metrics_num_partitions{job="corelane", instance="b", state="loading"}'
        values: 9 9 0x8
      - series: 'kafka_server_share_coordinator_metrics_num_partitions{job="corelane", instance="b", state="failed"}'
        values: 0x10
      - series: 'corelane_transaction_coordinator_partitions{job="corelane", instance="b", state="failed"}'
        values: 0x10
    alert_rule_test:
      - { alertname: CorelaneCoordinatorUnavailable, eval_time: 4m, exp_alerts: [] }
      - alertname: CorelaneCoordinatorUnavailable
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: corelane, instance: a, severity: critical }
            exp_annotations:
              summary: "A coordinator on a does not finish loading."

  - interval: 1m
    input_series:
      - series: 'corelane_transaction_oldest_open_seconds{job="corelane", instance="a"}'
        values: 1000x60
      - series: 'corelane_transaction_oldest_open_seconds{job="corelane-healthy", instance="a"}'
        values: 900x60
    alert_rule_test:
      - { alertname: CorelaneLongTransaction, eval_time: 0m, exp_alerts: [] }
      - alertname: CorelaneLongTransaction
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: corelane, instance: a, severity: warning }
            exp_annotations:
              summary: "A transaction on a has outlived the default maximum timeout."

  - interval: 1m
    input_series:
      - series: 'process_open_fds{job="corelane", instance="a"}'
        values: 95x60
      - series: 'process_max_fds{job="corelane", instance="a"}'
        values: 100x60
      - series: 'process_open_fds{job="corelane-healthy", instance="a"}'
        values: 80x60
      - series: 'process_max_fds{job="corelane-healthy", instance="a"}'
        values: 100x60
    alert_rule_test:
      - { alertname: CorelaneFileDescriptors, eval_time: 4m, exp_alerts: [] }
      - alertname: CorelaneFileDescriptors
        eval_time: 10m
        exp_alerts:
          - exp_labels: { job: corelane, instance: a, severity: warning }
            exp_annotations:
              summary: "a uses over 90% of its file descriptors."

  - interval: 1m
    input_series:
      - series: 'corelane_remote_store_errors_total{job="corelane", instance="a", error="unavailable"}'
        values: 0+2x60
      - series: 'corelane_remote_store_errors_total{job="corelane", instance="a", error="busy"}'
        values: 0+2x60
      - series: 'corelane_remote_store_errors_total{job="corelane-healthy", instance="a", error="unavailable"}'
        values: 0x9 1x50
    alert_rule_test:
      - { alertname: CorelaneRemoteStoreFailing, eval_time: 9m, exp_alerts: [] }
      - alertname: CorelaneRemoteStoreFailing
        eval_time: 13m
        exp_alerts:
          - exp_labels: { job: corelane, instance: a, error: unavailable, severity: critical }
            exp_annotations:
              summary: "The object store fails for a: unavailable."

  - interval: 1m
    input_series:
      - series: 'corelane_remote_store_errors_total{job="corelane", instance="a", error="corrupt"}'
        values: 0x4 1x50
      - series: 'corelane_remote_store_errors_total{job="corelane-healthy", instance="a", error="corrupt"}'
        values: 1x60
    alert_rule_test:
      - { alertname: CorelaneRemoteSegmentUnreadable, eval_time: 4m, exp_alerts: [] }
      - alertname: CorelaneRemoteSegmentUnreadable
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: corelane, instance: a, error: corrupt, severity: warning }
            exp_annotations:
              summary: "a cannot read a remote segment: corrupt."

  - interval: 1m
    input_series:
      - series: 'corelane_remote_missing_offsets{job="corelane", instance="a"}'
        values: 9x60
      - series: 'corelane_remote_missing_offsets{job="corelane-healthy", instance="a"}'
        values: 0x60
      - series: 'corelane_remote_orphaned_bytes{job="corelane", instance="a"}'
        values: 9x60
      - series: 'corelane_remote_orphaned_bytes{job="corelane-healthy", instance="a"}'
        values: 0x60
      - series: 'corelane_remote_unserved_topics{job="corelane", instance="b"}'
        values: 1x60
      - series: 'corelane_remote_unserved_topics{job="corelane-healthy", instance="b"}'
        values: 0x60
    alert_rule_test:
      - alertname: CorelaneRemoteMetadataMissing
        eval_time: 2m
        exp_alerts:
          - exp_labels: { job: corelane, instance: a, severity: critical }
            exp_annotations:
              summary: "a leads a partition whose remote segments are not all recorded."
      - alertname: CorelaneRemoteOrphans
        eval_time: 31m
        exp_alerts:
          - exp_labels: { job: corelane, instance: a, severity: warning }
            exp_annotations:
              summary: "a keeps remote segments that no topic reads."
      - alertname: CorelaneRemoteStorageOff
        eval_time: 1m
        exp_alerts:
          - exp_labels: { job: corelane, instance: b, severity: critical }
            exp_annotations:
              summary: "b has no tiered storage, but a topic uses it."

  - interval: 1m
    input_series:
      - series: 'corelane_remote_copy_lag_bytes{job="corelane", instance="a", cause="store_denied"}'
        values: 9x60
      - series: 'corelane_remote_copy_lag_bytes{job="corelane-healthy", instance="a", cause="quota"}'
        values: 9x60
    alert_rule_test:
      - { alertname: CorelaneRemoteCopyBlocked, eval_time: 4m, exp_alerts: [] }
      - alertname: CorelaneRemoteCopyBlocked
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: corelane, instance: a, cause: store_denied, severity: critical }
            exp_annotations:
              summary: "a cannot copy segments, so its disks fill: store_denied."

  - interval: 1m
    input_series:
      - series: 'corelane_remote_copy_lag_bytes{job="corelane", instance="a", cause="quota"}'
        values: 3000000000x60
      - series: 'corelane_remote_copy_lag_bytes{job="corelane-healthy", instance="a", cause="configured"}'
        values: 3000000000x60
      - series: 'corelane_remote_copy_lag_bytes{job="corelane-healthy", instance="a", cause="copying"}'
        values: 1000000000x60
    alert_rule_test:
      - { alertname: CorelaneRemoteCopyLag, eval_time: 29m, exp_alerts: [] }
      - alertname: CorelaneRemoteCopyLag
        eval_time: 31m
        exp_alerts:
          - exp_labels: { job: corelane, instance: a, cause: quota, severity: warning }
            exp_annotations:
              summary: "a has over 2 GiB of segments to copy: quota."

  - interval: 1m
    input_series:
      - series: 'corelane_moves_stalled{job="corelane", instance="a", reason="broker_down"}'
        values: 2x60
      - series: 'corelane_moves_stalled{job="corelane", instance="a", reason="disk_full"}'
        values: 0x60
    alert_rule_test:
      - { alertname: CorelaneMoveStalled, eval_time: 4m, exp_alerts: [] }
      - alertname: CorelaneMoveStalled
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: corelane, instance: a, reason: broker_down, severity: warning }
            exp_annotations:
              summary: "a reports a stalled reassignment: broker_down."

  - interval: 1m
    input_series:
      - series: 'corelane_partition_high_watermark{job="corelane", instance="b", topic="t", partition="0"}'
        values: 9000+100x60
      - series: 'kafka_log_log_logendoffset{job="corelane", instance="b", topic="t", partition="0"}'
        values: 9000+100x60
      - series: 'kafka_log_log_logendoffset{job="corelane", instance="a", topic="t", partition="0"}'
        values: 0+90x60
      - series: 'corelane_moves_incoming{job="corelane", instance="a", topic="t", partition="0"}'
        values: 1x60
      - series: 'corelane_partition_high_watermark{job="corelane-healthy", instance="b", topic="t", partition="0"}'
        values: 9000+100x60
      - series: 'kafka_log_log_logendoffset{job="corelane-healthy", instance="b", topic="t", partition="0"}'
        values: 9000+100x60
      - series: 'kafka_log_log_logendoffset{job="corelane-healthy", instance="a", topic="t", partition="0"}'
        values: 0+110x60
      - series: 'corelane_moves_incoming{job="corelane-healthy", instance="a", topic="t", partition="0"}'
        values: 1x60
    alert_rule_test:
      - { alertname: CorelaneMoveNotCatchingUp, eval_time: 14m, exp_alerts: [] }
      - alertname: CorelaneMoveNotCatchingUp
        eval_time: 16m
        exp_alerts:
          - exp_labels: { job: corelane, instance: a, severity: warning }
            exp_annotations:
              summary: "A reassignment to a copies no faster than its partition grows."

  - interval: 1m
    input_series:
      - series: 'corelane_balancer_state{job="corelane", instance="a", state="blocked"}'
        values: 1x60
      - series: 'corelane_balancer_state{job="corelane-healthy", instance="a", state="off"}'
        values: 1x60
    alert_rule_test:
      - { alertname: CorelaneBalancerBlocked, eval_time: 29m, exp_alerts: [] }
      - alertname: CorelaneBalancerBlocked
        eval_time: 31m
        exp_alerts:
          - exp_labels: { job: corelane, instance: a, state: blocked, severity: warning }
            exp_annotations:
              summary: "The balancer is blocked; the console of a has the reason."
