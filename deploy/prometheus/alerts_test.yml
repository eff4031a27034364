# promtool test rules alerts_test.yml
# In each test the job "events" has the fault, and "healthy" does not. The job "kafka" is not Corelane.
rule_files:
  - alerts.yml

tests:
  - interval: 1m
    input_series:
      - series: 'corelane_ready{job="events", instance="b"}'
        values: 1x60
      - series: 'corelane_ready{job="healthy", instance="b"}'
        values: 1x60
      - series: 'up{job="kafka", instance="a"}'
        values: 0x60
      - series: 'up{job="events", instance="a"}'
        values: 0x60
      - series: 'up{job="healthy", instance="a"}'
        values: 1x60
    alert_rule_test:
      - { alertname: CorelaneNodeDown, eval_time: 0m, exp_alerts: [] }
      - alertname: CorelaneNodeDown
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: events, instance: a, severity: critical }
            exp_annotations:
              summary: "a cannot be scraped."

  - interval: 1m
    input_series:
      - series: 'corelane_ready{job="events", instance="a"}'
        values: 0x60
      - series: 'corelane_ready{job="healthy", instance="a"}'
        values: 1x60
    alert_rule_test:
      - { alertname: CorelaneNodeNotReady, eval_time: 9m, exp_alerts: [] }
      - alertname: CorelaneNodeNotReady
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: events, instance: a, severity: warning }
            exp_annotations:
              summary: "a is not ready; /readyz says why."

  - interval: 1m
    input_series:
      - series: 'corelane_ready{job="events", instance="a"}'
        values: 1x60
      - series: 'corelane_ready{job="healthy", instance="a"}'
        values: 1x60
      - series: 'kafka_controller_kafkacontroller_activecontrollercount{job="kafka", instance="a"}'
        values: 0x60
      - series: 'kafka_controller_kafkacontroller_activecontrollercount{job="events", instance="a"}'
        values: 0x60
      - series: 'kafka_controller_kafkacontroller_activecontrollercount{job="healthy", instance="a"}'
        values: 1x60
    alert_rule_test:
      - { alertname: CorelaneNoActiveController, eval_time: 0m, exp_alerts: [] }
      - alertname: CorelaneNoActiveController
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: events, severity: critical }
            exp_annotations:
              summary: "The cluster does not have exactly one active controller."

  # All dedicated controllers are down, and only a broker is scraped.
  - interval: 1m
    input_series:
      - series: 'corelane_ready{job="events", instance="broker"}'
        values: 1x60
      - series: 'corelane_ready{job="healthy", instance="broker"}'
        values: 1x60
      - series: 'kafka_controller_kafkacontroller_activecontrollercount{job="healthy", instance="a"}'
        values: 1x60
    alert_rule_test:
      - alertname: CorelaneNoActiveController
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: events, severity: critical }
            exp_annotations:
              summary: "The cluster does not have exactly one active controller."

  - interval: 1m
    input_series:
      - series: 'corelane_ready{job="events", instance="a"}'
        values: 1x60
      - series: 'corelane_ready{job="healthy", instance="a"}'
        values: 1x60
      - series: 'kafka_controller_kafkacontroller_offlinepartitionscount{job="kafka", instance="a"}'
        values: 1x60
      - series: 'kafka_controller_kafkacontroller_offlinepartitionscount{job="events", instance="a"}'
        values: 1x60
      - series: 'kafka_controller_kafkacontroller_offlinepartitionscount{job="healthy", instance="a"}'
        values: 0x60
    alert_rule_test:
      - { alertname: CorelaneOfflinePartitions, eval_time: 0m, exp_alerts: [] }
      - alertname: CorelaneOfflinePartitions
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: events, severity: critical }
            exp_annotations:
              summary: "Partitions have no leader. Restart a broker that was in their ISR."

  - interval: 1m
    input_series:
      - series: 'corelane_ready{job="events", instance="a"}'
        values: 1x60
      - series: 'corelane_ready{job="healthy", instance="a"}'
        values: 1x60
      - series: 'kafka_server_replicamanager_underminisrpartitioncount{job="kafka", instance="a"}'
        values: 1x60
      - series: 'kafka_server_replicamanager_underminisrpartitioncount{job="events", instance="a"}'
        values: 1x60
      - series: 'kafka_server_replicamanager_underminisrpartitioncount{job="healthy", instance="a"}'
        values: 0x60
    alert_rule_test:
      - { alertname: CorelaneUnderMinIsr, eval_time: 0m, exp_alerts: [] }
      - alertname: CorelaneUnderMinIsr
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: events, severity: critical }
            exp_annotations:
              summary: "Partitions are below min.insync.replicas and reject acks=all."

  - interval: 1m
    input_series:
      - series: 'corelane_ready{job="events", instance="a"}'
        values: 1x60
      - series: 'corelane_ready{job="healthy", instance="a"}'
        values: 1x60
      - series: 'kafka_server_replicamanager_underreplicatedpartitions{job="kafka", instance="a"}'
        values: 1x60
      - series: 'kafka_server_replicamanager_underreplicatedpartitions{job="events", instance="a"}'
        values: 1x60
      - series: 'kafka_server_replicamanager_underreplicatedpartitions{job="healthy", instance="a"}'
        values: 0x60
    alert_rule_test:
      - { alertname: CorelaneUnderReplicatedPartitions, eval_time: 4m, exp_alerts: [] }
      - alertname: CorelaneUnderReplicatedPartitions
        eval_time: 10m
        exp_alerts:
          - exp_labels: { job: events, severity: warning }
            exp_annotations:
              summary: "Replicas are out of sync. Look for a stopped or slow broker."

  - interval: 1m
    input_series:
      - series: 'corelane_ready{job="events", instance="a"}'
        values: 1x60
      - series: 'corelane_ready{job="healthy", instance="a"}'
        values: 1x60
      - series: 'kafka_log_logmanager_offlinelogdirectorycount{job="kafka", instance="a"}'
        values: 1x60
      - series: 'kafka_log_logmanager_offlinelogdirectorycount{job="events", instance="a"}'
        values: 1x60
      - series: 'kafka_log_logmanager_offlinelogdirectorycount{job="healthy", instance="a"}'
        values: 0x60
    alert_rule_test:
      - { alertname: CorelaneLogDirectoryOffline, eval_time: 0m, exp_alerts: [] }
      - alertname: CorelaneLogDirectoryOffline
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: events, instance: a, severity: critical }
            exp_annotations:
              summary: "A log directory of a has failed."

  - interval: 1m
    input_series:
      - series: 'corelane_damaged_replicas{job="events", instance="a"}'
        values: 1x60
      - series: 'corelane_replica_damages_total{job="events", instance="b"}'
        values: 1x60
      - series: 'corelane_damaged_replicas{job="healthy", instance="a"}'
        values: 0x60
      - series: 'corelane_lost_offsets_total{job="events", instance="b"}'
        values: 9x900
    alert_rule_test:
      - alertname: CorelaneRecordsLost
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: critical, job: events, instance: b }
            exp_annotations: { summary: "b has given up records that no replica has." }
      - alertname: CorelaneRecordsLost
        eval_time: 65m
      - { alertname: CorelaneReplicaDamaged, eval_time: 0m, exp_alerts: [] }
      - alertname: CorelaneReplicaDamaged
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: events, instance: a, severity: warning }
            exp_annotations:
              summary: "a has found corrupt or missing records."
          - exp_labels: { job: events, instance: b, severity: warning }
            exp_annotations:
              summary: "b has found corrupt or missing records."

  - interval: 1m
    input_series:
      - series: 'corelane_log_dir_full{job="events", instance="a", path="/d"}'
        values: 1x60
      - series: 'corelane_log_dir_full{job="healthy", instance="a", path="/d"}'
        values: 0x60
    alert_rule_test:
      - { alertname: CorelaneLogDirectoryFull, eval_time: 0m, exp_alerts: [] }
      - alertname: CorelaneLogDirectoryFull
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: events, instance: a, path: /d, severity: critical }
            exp_annotations:
              summary: "/d of a is full and takes no records."

  - interval: 1m
    input_series:
      - series: 'corelane_log_dir_set_aside_files{job="events", instance="a", path="/d"}'
        values: 0 2x60
      - series: 'corelane_log_dir_set_aside_files{job="healthy", instance="a", path="/d"}'
        values: 0x60
    alert_rule_test:
      - { alertname: CorelaneCommittedRecordsTruncated, eval_time: 0m, exp_alerts: [] }
      - alertname: CorelaneCommittedRecordsTruncated
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: events, instance: a, path: /d, severity: critical }
            exp_annotations:
              summary: "a has truncated committed records in /d."

  - interval: 1m
    input_series:
      - series: 'corelane_metadata_stalled{job="events", instance="a"}'
        values: 1x60
      - series: 'corelane_metadata_stalled{job="healthy", instance="a"}'
        values: 0x60
    alert_rule_test:
      - { alertname: CorelaneMetadataStalled, eval_time: 0m, exp_alerts: [] }
      - alertname: CorelaneMetadataStalled
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: events, instance: a, severity: critical }
            exp_annotations:
              summary: "a cannot write its metadata log."

  - interval: 1m
    input_series:
      - series: 'corelane_broker_unhealthy{job="events", instance="a", broker="2", cause="disk"}'
        values: _ 1 stale
      - series: 'corelane_broker_unhealthy{job="events", instance="b", broker="2", cause="disk"}'
        values: _ 1 stale
    alert_rule_test:
      - { alertname: CorelaneBrokerUnhealthy, eval_time: 10m, exp_alerts: [] }
      - alertname: CorelaneBrokerUnhealthy
        eval_time: 3m
        exp_alerts:
          - exp_labels: { job: events, broker: "2", cause: disk, severity: warning }
            exp_annotations:
              summary: "Broker 2 is unhealthy (disk)."

  - interval: 1m
    input_series:
      - series: 'corelane_clock_disagrees{job="events", instance="a"}'
        values: 0 1 0x58
      - series: 'corelane_clock_disagrees{job="healthy", instance="a"}'
        values: 0x60
    alert_rule_test:
      - { alertname: CorelaneClockDisagrees, eval_time: 10m, exp_alerts: [] }
      - alertname: CorelaneClockDisagrees
        eval_time: 3m
        exp_alerts:
          - exp_labels: { job: events, instance: a, severity: warning }
            exp_annotations:
              summary: "The clock of a disagrees with other nodes."

  - interval: 1m
    input_series:
      - series: 'corelane_ready{job="events", instance="a"}'
        values: 1x60
      - series: 'corelane_ready{job="healthy", instance="a"}'
        values: 1x60
      - series: 'kafka_controller_controllerstats_uncleanleaderelections_total{job="kafka", instance="a"}'
        values: 3 4x59
      - series: 'kafka_controller_controllerstats_uncleanleaderelections_total{job="events", instance="a"}'
        values: 3 4x59
      - series: 'kafka_controller_controllerstats_uncleanleaderelections_total{job="healthy", instance="a"}'
        values: 3x60
    alert_rule_test:
      - { alertname: CorelaneUncleanElection, eval_time: 0m, exp_alerts: [] }
      - alertname: CorelaneUncleanElection
        eval_time: 5m
        exp_alerts:
          - exp_labels: { job: events, severity: warning }
            exp_annotations:
              summary: "An out-of-sync replica became leader, so records may be lost."

  - interval: 1m
    input_series:
      - series: 'corelane_shard_stall_seconds_total{job="events", instance="a"}'
        values: 0+9x60
      - series: 'corelane_shard_stall_seconds_total{job="healthy", instance="a"}'
        values: 0+2x60
    alert_rule_test:
      - { alertname: CorelaneShardStalling, eval_time: 9m, exp_alerts: [] }
      - alertname: CorelaneShardStalling
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: events, instance: a, severity: warning }
            exp_annotations:
              summary: "A shard of a spends over 5% of its time in stalls."

  - interval: 1m
    input_series:
      - series: 'corelane_shard_busy_seconds_total{job="events", instance="a"}'
        values: 0+59x60
      - series: 'corelane_shard_busy_seconds_total{job="healthy", instance="a"}'
        values: 0+50x60
    alert_rule_test:
      - { alertname: CorelaneShardSaturated, eval_time: 14m, exp_alerts: [] }
      - alertname: CorelaneShardSaturated
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: events, instance: a, severity: warning }
            exp_annotations:
              summary: "A shard of a is over 90% busy."

  - interval: 1m
    input_series:
      - series: 'corelane_shard_waiting_connections{job="events", instance="a"}'
        values: 4x60
      - series: 'corelane_shard_waiting_connections{job="healthy", instance="a"}'
        values: 0x60
    alert_rule_test:
      - { alertname: CorelaneMemoryBackpressure, eval_time: 4m, exp_alerts: [] }
      - alertname: CorelaneMemoryBackpressure
        eval_time: 10m
        exp_alerts:
          - exp_labels: { job: events, instance: a, severity: warning }
            exp_annotations:
              summary: "Clients of a keep waiting for the memory budget."

  - interval: 1m
    input_series:
      - series: 'corelane_request_stage_seconds_bucket{job="events", instance="a", request="Produce", stage="total", le="0.5"}'
        values: 0+90x60
      - series: 'corelane_request_stage_seconds_bucket{job="events", instance="a", request="Produce", stage="total", le="1"}'
        values: 0+100x60
      - series: 'corelane_request_stage_seconds_bucket{job="events", instance="a", request="Produce", stage="total", le="+Inf"}'
        values: 0+100x60
      - series: 'corelane_request_stage_seconds_bucket{job="healthy", instance="a", request="Produce", stage="total", le="0.5"}'
        values: 0+100x60
      - series: 'corelane_request_stage_seconds_bucket{job="healthy", instance="a", request="Produce", stage="total", le="1"}'
        values: 0+100x60
      - series: 'corelane_request_stage_seconds_bucket{job="healthy", instance="a", request="Produce", stage="total", le="+Inf"}'
        values: 0+100x60
    alert_rule_test:
      - { alertname: CorelaneSlowProduce, eval_time: 9m, exp_alerts: [] }
      - alertname: CorelaneSlowProduce
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: events, instance: a, severity: warning }
            exp_annotations:
              summary: "Produce p99 on a is over 500 ms."

  - interval: 1m
    input_series:
      - series: 'corelane_partition_high_watermark{job="events", instance="b", topic="t", partition="0"}'
        values: 1000+10x60
      - series: 'corelane_consumer_group_committed_offset{job="events", instance="a", group="g", topic="t", partition="0"}'
        values: 5x60
      - series: 'corelane_consumer_group_members{job="events", instance="a", group="g"}'
        values: 1x60
      - series: 'corelane_partition_high_watermark{job="healthy", instance="b", topic="t", partition="0"}'
        values: 1000+10x60
      - series: 'corelane_consumer_group_committed_offset{job="healthy", instance="a", group="g", topic="t", partition="0"}'
        values: 5+10x60
      - series: 'corelane_consumer_group_members{job="healthy", instance="a", group="g"}'
        values: 1x60
    alert_rule_test:
      - { alertname: CorelaneConsumerGroupStuck, eval_time: 9m, exp_alerts: [] }
      - alertname: CorelaneConsumerGroupStuck
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: events, group: g, severity: warning }
            exp_annotations:
              summary: "A group has members and lag, but its offsets do not advance."

  - interval: 1m
    input_series:
      - series: 'corelane_partition_high_watermark{job="events", instance="b", topic="t", partition="0"}'
        values: 1000+10x60
      - series: 'corelane_share_group_progress_offset{job="events", instance="c", group="g", topic="t", partition="0"}'
        values: 5x60
      - series: 'corelane_consumer_group_members{job="events", instance="a", group="g"}'
        values: 1x60
      - series: 'corelane_partition_high_watermark{job="healthy", instance="b", topic="t", partition="0"}'
        values: 1000+10x60
      - series: 'corelane_share_group_progress_offset{job="healthy", instance="c", group="g", topic="t", partition="0"}'
        values: 5+10x60
      - series: 'corelane_consumer_group_members{job="healthy", instance="a", group="g"}'
        values: 1x60
      - series: 'corelane_share_group_progress_offset{job="events", instance="c", group="empty", topic="t", partition="0"}'
        values: 5x60
      - series: 'corelane_consumer_group_members{job="events", instance="a", group="empty"}'
        values: 0x60
    alert_rule_test:
      - { alertname: CorelaneShareGroupStuck, eval_time: 9m, exp_alerts: [] }
      - alertname: CorelaneShareGroupStuck
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: events, group: g, severity: warning }
            exp_annotations:
              summary: "A share group has members and lag, but completes no records."

  - interval: 1m
    input_series:
      - series: 'kafka_server_group_coordinator_metrics_num_partitions{job="events", instance="a", state="failed"}'
        values: 0x10
      - series: 'kafka_server_share_coordinator_metrics_num_partitions{job="events", instance="a", state="failed"}'
        values: 1 1 0 1 1 0 1
      - series: 'kafka_server_share_coordinator_metrics_num_partitions{job="events", instance="a", state="loading"}'
        values: 0 0 1 0 0 1 0
      - series: 'corelane_transaction_coordinator_partitions{job="events", instance="a", state="failed"}'
        values: 0x10
      - series: 'kafka_server_group_coordinator_metrics_num_partitions{job="events", instance="b", state="active"}'
        values: 9x10
      - series: 'kafka_server_group_coordinator_metrics_num_partitions{job="events", instance="b", state="loading"}'
        values: 9 9 0x8
      - series: 'kafka_server_share_coordinator_metrics_num_partitions{job="events", instance="b", state="failed"}'
        values: 0x10
      - series: 'corelane_transaction_coordinator_partitions{job="events", instance="b", state="failed"}'
        values: 0x10
    alert_rule_test:
      - { alertname: CorelaneCoordinatorUnavailable, eval_time: 4m, exp_alerts: [] }
      - alertname: CorelaneCoordinatorUnavailable
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: events, instance: a, severity: critical }
            exp_annotations:
              summary: "A coordinator on a does not finish loading."

  - interval: 1m
    input_series:
      - series: 'corelane_transaction_oldest_open_seconds{job="events", instance="a"}'
        values: 1000x60
      - series: 'corelane_transaction_oldest_open_seconds{job="healthy", instance="a"}'
        values: 900x60
    alert_rule_test:
      - { alertname: CorelaneLongTransaction, eval_time: 0m, exp_alerts: [] }
      - alertname: CorelaneLongTransaction
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: events, instance: a, severity: warning }
            exp_annotations:
              summary: "A transaction on a has outlived the default maximum timeout."

  - interval: 1m
    input_series:
      - series: 'corelane_ready{job="events", instance="a"}'
        values: 1x60
      - series: 'corelane_ready{job="healthy", instance="a"}'
        values: 1x60
      - series: 'process_open_fds{job="kafka", instance="a"}'
        values: 95x60
      - series: 'process_max_fds{job="kafka", instance="a"}'
        values: 1x60
      - series: 'process_open_fds{job="events", instance="a"}'
        values: 95x60
      - series: 'process_max_fds{job="events", instance="a"}'
        values: 100x60
      - series: 'process_open_fds{job="healthy", instance="a"}'
        values: 80x60
      - series: 'process_max_fds{job="healthy", instance="a"}'
        values: 100x60
    alert_rule_test:
      - { alertname: CorelaneFileDescriptors, eval_time: 4m, exp_alerts: [] }
      - alertname: CorelaneFileDescriptors
        eval_time: 10m
        exp_alerts:
          - exp_labels: { job: events, instance: a, severity: warning }
            exp_annotations:
              summary: "a uses over 90% of its file descriptors."

  - interval: 1m
    input_series:
      - series: 'corelane_remote_store_errors_total{job="events", instance="a", error="unavailable"}'
        values: 0+2x60
      - series: 'corelane_remote_store_errors_total{job="events", instance="a", error="busy"}'
        values: 0+2x60
      - series: 'corelane_remote_store_errors_total{job="healthy", instance="a", error="unavailable"}'
        values: 0x9 1x50
    alert_rule_test:
      - { alertname: CorelaneRemoteStoreFailing, eval_time: 9m, exp_alerts: [] }
      - alertname: CorelaneRemoteStoreFailing
        eval_time: 13m
        exp_alerts:
          - exp_labels: { job: events, instance: a, error: unavailable, severity: critical }
            exp_annotations:
              summary: "The object store fails for a: unavailable."

  - interval: 1m
    input_series:
      - series: 'corelane_remote_store_errors_total{job="events", instance="a", error="corrupt"}'
        values: 0x4 1x50
      - series: 'corelane_remote_store_errors_total{job="healthy", instance="a", error="corrupt"}'
        values: 1x60
    alert_rule_test:
      - { alertname: CorelaneRemoteSegmentUnreadable, eval_time: 4m, exp_alerts: [] }
      - alertname: CorelaneRemoteSegmentUnreadable
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: events, instance: a, error: corrupt, severity: warning }
            exp_annotations:
              summary: "a cannot read a remote segment: corrupt."

  - interval: 1m
    input_series:
      - series: 'corelane_remote_missing_offsets{job="events", instance="a"}'
        values: 9x60
      - series: 'corelane_remote_missing_offsets{job="healthy", instance="a"}'
        values: 0x60
      - series: 'corelane_remote_orphaned_bytes{job="events", instance="a"}'
        values: 9x60
      - series: 'corelane_remote_orphaned_bytes{job="healthy", instance="a"}'
        values: 0x60
      - series: 'corelane_remote_unserved_topics{job="events", instance="b"}'
        values: 1x60
      - series: 'corelane_remote_unserved_topics{job="healthy", instance="b"}'
        values: 0x60
    alert_rule_test:
      - alertname: CorelaneRemoteMetadataMissing
        eval_time: 2m
        exp_alerts:
          - exp_labels: { job: events, instance: a, severity: critical }
            exp_annotations:
              summary: "a leads a partition whose remote segments are not all recorded."
      - alertname: CorelaneRemoteOrphans
        eval_time: 31m
        exp_alerts:
          - exp_labels: { job: events, instance: a, severity: warning }
            exp_annotations:
              summary: "a keeps remote segments that no topic reads."
      - alertname: CorelaneRemoteStorageOff
        eval_time: 1m
        exp_alerts:
          - exp_labels: { job: events, instance: b, severity: critical }
            exp_annotations:
              summary: "b has no tiered storage, but a topic uses it."

  - interval: 1m
    input_series:
      - series: 'corelane_remote_copy_lag_bytes{job="events", instance="a", cause="store_denied"}'
        values: 9x60
      - series: 'corelane_remote_copy_lag_bytes{job="healthy", instance="a", cause="quota"}'
        values: 9x60
    alert_rule_test:
      - { alertname: CorelaneRemoteCopyBlocked, eval_time: 4m, exp_alerts: [] }
      - alertname: CorelaneRemoteCopyBlocked
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: events, instance: a, cause: store_denied, severity: critical }
            exp_annotations:
              summary: "a cannot copy segments, so its disks fill: store_denied."

  - interval: 1m
    input_series:
      - series: 'corelane_remote_copy_lag_bytes{job="events", instance="a", cause="quota"}'
        values: 3000000000x60
      - series: 'corelane_remote_copy_lag_bytes{job="healthy", instance="a", cause="configured"}'
        values: 3000000000x60
      - series: 'corelane_remote_copy_lag_bytes{job="healthy", instance="a", cause="copying"}'
        values: 1000000000x60
    alert_rule_test:
      - { alertname: CorelaneRemoteCopyLag, eval_time: 29m, exp_alerts: [] }
      - alertname: CorelaneRemoteCopyLag
        eval_time: 31m
        exp_alerts:
          - exp_labels: { job: events, instance: a, cause: quota, severity: warning }
            exp_annotations:
              summary: "a has over 2 GiB of segments to copy: quota."

  - interval: 1m
    input_series:
      - series: 'corelane_moves_stalled{job="events", instance="a", reason="broker_down"}'
        values: 2x60
      - series: 'corelane_moves_stalled{job="events", instance="a", reason="disk_full"}'
        values: 0x60
    alert_rule_test:
      - { alertname: CorelaneMoveStalled, eval_time: 4m, exp_alerts: [] }
      - alertname: CorelaneMoveStalled
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: events, instance: a, reason: broker_down, severity: warning }
            exp_annotations:
              summary: "a reports a stalled reassignment: broker_down."

  - interval: 1m
    input_series:
      - series: 'corelane_partition_high_watermark{job="events", instance="b", topic="t", partition="0"}'
        values: 9000+100x60
      - series: 'kafka_log_log_logendoffset{job="events", instance="b", topic="t", partition="0"}'
        values: 9000+100x60
      - series: 'kafka_log_log_logendoffset{job="events", instance="a", topic="t", partition="0"}'
        values: 0+90x60
      - series: 'corelane_moves_incoming{job="events", instance="a", topic="t", partition="0"}'
        values: 1x60
      - series: 'corelane_partition_high_watermark{job="healthy", instance="b", topic="t", partition="0"}'
        values: 9000+100x60
      - series: 'kafka_log_log_logendoffset{job="healthy", instance="b", topic="t", partition="0"}'
        values: 9000+100x60
      - series: 'kafka_log_log_logendoffset{job="healthy", instance="a", topic="t", partition="0"}'
        values: 0+110x60
      - series: 'corelane_moves_incoming{job="healthy", instance="a", topic="t", partition="0"}'
        values: 1x60
    alert_rule_test:
      - { alertname: CorelaneMoveNotCatchingUp, eval_time: 14m, exp_alerts: [] }
      - alertname: CorelaneMoveNotCatchingUp
        eval_time: 16m
        exp_alerts:
          - exp_labels: { job: events, instance: a, severity: warning }
            exp_annotations:
              summary: "A reassignment to a copies no faster than its partition grows."

  - interval: 1m
    input_series:
      - series: 'corelane_balancer_state{job="events", instance="a", state="blocked"}'
        values: 1x60
      - series: 'corelane_balancer_state{job="healthy", instance="a", state="off"}'
        values: 1x60
    alert_rule_test:
      - { alertname: CorelaneBalancerBlocked, eval_time: 29m, exp_alerts: [] }
      - alertname: CorelaneBalancerBlocked
        eval_time: 31m
        exp_alerts:
          - exp_labels: { job: events, instance: a, state: blocked, severity: warning }
            exp_annotations:
              summary: "The balancer is blocked; the console of a has the reason."

  # Whole clusters are down: one has been up before, and two have only their target labels.
  - interval: 1m
    input_series:
      - series: 'corelane_ready{job="events", instance="a"}'
        values: 1 1 stale
      - series: 'up{job="events", instance="a"}'
        values: 1 1 0x60
      - series: 'up{job="pods", instance="a", container="corelane"}'
        values: 0x60
      - series: 'up{job="hosts", instance="a", app="corelane"}'
        values: 0x60
    alert_rule_test:
      - alertname: CorelaneNodeDown
        eval_time: 30m
        exp_alerts:
          - exp_labels: { job: events, instance: a, severity: critical }
            exp_annotations:
              summary: "a cannot be scraped."
          - exp_labels: { job: pods, instance: a, container: corelane, severity: critical }
            exp_annotations:
              summary: "a cannot be scraped."
          - exp_labels: { job: hosts, instance: a, app: corelane, severity: critical }
            exp_annotations:
              summary: "a cannot be scraped."

  # Two namespaces have the same job.
  - interval: 1m
    input_series:
      - series: 'corelane_ready{job="healthy", namespace="a"}'
        values: 1x60
      - series: 'kafka_controller_kafkacontroller_activecontrollercount{job="healthy", namespace="a"}'
        values: 1x60
      - series: 'corelane_ready{job="healthy", namespace="b"}'
        values: 1x60
      - series: 'kafka_controller_kafkacontroller_activecontrollercount{job="healthy", namespace="b"}'
        values: 1x60
    alert_rule_test:
      - { alertname: CorelaneNoActiveController, eval_time: 6m, exp_alerts: [] }

  # Node 3 is no target.
  - interval: 1m
    input_series:
      - series: 'corelane_peer_missing{job="events", instance="a", peer="2", role="voter"}'
        values: 0x60
      - series: 'corelane_peer_missing{job="events", instance="a", peer="3", role="voter"}'
        values: 1x60
      - series: 'corelane_peer_missing{job="events", instance="a", peer="3", role="broker"}'
        values: 1x60
    alert_rule_test:
      - { alertname: CorelaneNodeMissing, eval_time: 4m, exp_alerts: [] }
      - alertname: CorelaneNodeMissing
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: events, peer: "3", severity: critical }
            exp_annotations:
              summary: "Node 3 is a voter that does not fetch, or a fenced broker."

  # No node is scraped. A StatefulSet is recognised by its name or by its container.
  - interval: 1m
    input_series:
      - series: 'kube_statefulset_replicas{namespace="a", statefulset="events-corelane"}'
        values: 3x60
      - series: 'kube_statefulset_status_replicas_ready{namespace="a", statefulset="events-corelane"}'
        values: 0x60
      - series: 'kube_statefulset_replicas{namespace="a", statefulset="renamed"}'
        values: 3x60
      - series: 'kube_statefulset_status_replicas_ready{namespace="a", statefulset="renamed"}'
        values: 2x60
      - series: 'kube_statefulset_replicas{namespace="a", statefulset="healthy-corelane"}'
        values: 3x60
      - series: 'kube_statefulset_status_replicas_ready{namespace="a", statefulset="healthy-corelane"}'
        values: 3x60
      - series: 'kube_statefulset_replicas{namespace="a", statefulset="rolling-corelane"}'
        values: 3x60
      - series: 'kube_statefulset_status_replicas_ready{namespace="a", statefulset="rolling-corelane"}'
        values: 2x60
      - series: 'kube_statefulset_replicas{namespace="a", statefulset="kafka"}'
        values: 3x60
      - series: 'kube_statefulset_status_replicas_ready{namespace="a", statefulset="kafka"}'
        values: 0x60
      - series: 'kube_statefulset_status_replicas_updated{namespace="a", statefulset="rolling-corelane"}'
        values: 1x7 2x7 3x7
      - series: 'kube_pod_container_info{namespace="a", pod="renamed-0", container="corelane"}'
        values: 1x60
    alert_rule_test:
      - { alertname: CorelanePodsMissing, eval_time: 9m, exp_alerts: [] }
      - alertname: CorelanePodsMissing
        eval_time: 15m
        exp_alerts:
          - exp_labels: { namespace: a, statefulset: events-corelane, severity: warning }
            exp_annotations:
              summary: "Pods of events-corelane do not start or are not ready."
          - exp_labels: { namespace: a, statefulset: renamed, severity: warning }
            exp_annotations:
              summary: "Pods of renamed do not start or are not ready."

  # A disk is nearly full, or is filling fast and has little room.
  - interval: 1m
    input_series:
      - series: 'corelane_disk_usable_bytes{job="events", instance="a", path="/low"}'
        values: 90x60
      - series: 'corelane_disk_total_bytes{job="events", instance="a", path="/low"}'
        values: 1000x60
      - series: 'corelane_disk_usable_bytes{job="events", instance="a", path="/filling"}'
        values: 390-3x60
      - series: 'corelane_disk_total_bytes{job="events", instance="a", path="/filling"}'
        values: 1000x60
      - series: 'corelane_disk_usable_bytes{job="events", instance="a", path="/steady"}'
        values: 200x60
      - series: 'corelane_disk_total_bytes{job="events", instance="a", path="/steady"}'
        values: 1000x60
      - series: 'corelane_disk_usable_bytes{job="events", instance="a", path="/roomy"}'
        values: 900-5x60
      - series: 'corelane_disk_total_bytes{job="events", instance="a", path="/roomy"}'
        values: 1000x60
    alert_rule_test:
      - { alertname: CorelaneDiskFillingUp, eval_time: 9m, exp_alerts: [] }
      - alertname: CorelaneDiskFillingUp
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: events, instance: a, path: /low, severity: warning }
            exp_annotations:
              summary: "The disk of /low on a will soon be full."
          - exp_labels: { job: events, instance: a, path: /filling, severity: warning }
            exp_annotations:
              summary: "The disk of /filling on a will soon be full."

  # The second store of listener B arrives two minutes after the first.
  - interval: 1m
    input_series:
      - series: 'corelane_tls_reload_failed{job="events", instance="a", listener="A"}'
        values: 1x60
      - series: 'corelane_tls_reload_failed{job="events", instance="a", listener="B"}'
        values: 1 1 0x60
    alert_rule_test:
      - { alertname: CorelaneTlsReloadFailed, eval_time: 1m, exp_alerts: [] }
      - alertname: CorelaneTlsReloadFailed
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: events, instance: a, listener: A, severity: warning }
            exp_annotations:
              summary: "a cannot use the changed stores of listener A."

  # A lasts 50 minutes. B and C last about a year, and have 20 and 40 days left.
  - interval: 1m
    input_series:
      - series: 'corelane_tls_certificate_start_time_seconds{job="events", instance="a", listener="A"}'
        values: 0+0x60
      - series: 'corelane_tls_certificate_expiry_time_seconds{job="events", instance="a", listener="A"}'
        values: 3000+0x60
      - series: 'corelane_tls_certificate_start_time_seconds{job="events", instance="a", listener="B"}'
        values: -30000000+0x60
      - series: 'corelane_tls_certificate_expiry_time_seconds{job="events", instance="a", listener="B"}'
        values: 1728000+0x60
      - series: 'corelane_tls_certificate_start_time_seconds{job="events", instance="a", listener="C"}'
        values: -30000000+0x60
      - series: 'corelane_tls_certificate_expiry_time_seconds{job="events", instance="a", listener="C"}'
        values: 3456000+0x60
    alert_rule_test:
      - alertname: CorelaneCertificateExpiring
        eval_time: 35m
        exp_alerts:
          - exp_labels: { job: events, instance: a, listener: B, severity: warning }
            exp_annotations:
              summary: "The certificate of listener B on a expires soon."
      - alertname: CorelaneCertificateExpiring
        eval_time: 45m
        exp_alerts:
          - exp_labels: { job: events, instance: a, listener: A, severity: warning }
            exp_annotations:
              summary: "The certificate of listener A on a expires soon."
          - exp_labels: { job: events, instance: a, listener: B, severity: warning }
            exp_annotations:
              summary: "The certificate of listener B on a expires soon."
      - { alertname: CorelaneCertificateExpired, eval_time: 45m, exp_alerts: [] }
      - alertname: CorelaneCertificateExpired
        eval_time: 55m
        exp_alerts:
          - exp_labels: { job: events, instance: a, listener: A, severity: critical }
            exp_annotations:
              summary: "The certificate of listener A on a has expired."

  - interval: 1m
    input_series:
      - series: 'corelane_ready{job="events", instance="a"}'
        values: 1x60
      - series: 'corelane_ready{job="healthy", instance="a"}'
        values: 1x60
      - series: 'kafka_server_replicamanager_partitionswithlatetransactionscount{job="kafka", instance="a"}'
        values: 1x60
      - series: 'kafka_server_replicamanager_partitionswithlatetransactionscount{job="events", instance="a"}'
        values: 1x60
      - series: 'kafka_server_replicamanager_partitionswithlatetransactionscount{job="healthy", instance="a"}'
        values: 0x60
    alert_rule_test:
      - { alertname: CorelaneLateTransaction, eval_time: 4m, exp_alerts: [] }
      - alertname: CorelaneLateTransaction
        eval_time: 10m
        exp_alerts:
          - exp_labels: { job: events, instance: a, severity: critical }
            exp_annotations:
              summary: "A hanging transaction blocks consumers on a; see corelane txn list --blocking."

  - interval: 1m
    input_series:
      - series: 'corelane_producer_id_used_ratio{job="events", instance="a", application="User:batch"}'
        values: 0.3x60
      - series: 'corelane_producer_id_used_ratio{job="healthy", instance="a", application="User:batch"}'
        values: 0.2x60
    alert_rule_test:
      - { alertname: CorelaneProducerIdsFillingUp, eval_time: 4m, exp_alerts: [] }
      - alertname: CorelaneProducerIdsFillingUp
        eval_time: 10m
        exp_alerts:
          - exp_labels: { job: events, instance: a, application: "User:batch", severity: warning }
            exp_annotations:
              summary: "A partition on a has many producer ids. Their source: User:batch."

  - interval: 1m
    input_series:
      - series: 'corelane_producer_id_refusals_total{job="events", instance="a"}'
        values: 0+1x60
      - series: 'corelane_producer_id_refusals_total{job="healthy", instance="a"}'
        values: 9x60
    alert_rule_test:
      - { alertname: CorelaneProducersRefused, eval_time: 0m, exp_alerts: [] }
      - alertname: CorelaneProducersRefused
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: events, instance: a, severity: critical }
            exp_annotations:
              summary: "a refuses new producers; its log names the principal."

  - interval: 1m
    input_series:
      - series: 'corelane_producer_id_early_expirations_total{job="events", instance="a"}'
        values: 0+500x60
      - series: 'corelane_producer_id_early_expirations_total{job="healthy", instance="a"}'
        values: 9x60
    alert_rule_test:
      - { alertname: CorelaneProducerIdsExpireEarly, eval_time: 0m, exp_alerts: [] }
      - alertname: CorelaneProducerIdsExpireEarly
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: events, instance: a, severity: warning }
            exp_annotations:
              summary: "a lacks memory for its producer ids, and expires the oldest early."

  - interval: 1m
    input_series:
      - series: 'corelane_ready{job="events", instance="a"}'
        values: 1x60
      - series: 'corelane_ready{job="healthy", instance="a"}'
        values: 1x60
      - series: 'kafka_server_replicamanager_produceridcount{job="kafka", instance="a"}'
        values: 6000000x60
      - series: 'kafka_server_replicamanager_produceridcount{job="events", instance="a"}'
        values: 6000000x60
      - series: 'kafka_server_replicamanager_produceridcount{job="healthy", instance="a"}'
        values: 4000000x60
    alert_rule_test:
      - { alertname: CorelaneManyProducerIds, eval_time: 9m, exp_alerts: [] }
      - alertname: CorelaneManyProducerIds
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: events, instance: a, severity: warning }
            exp_annotations:
              summary: "Producer ids take 280 MB or more on a; see corelane cluster clients --sort producer-ids."

  - interval: 1m
    input_series:
      - series: 'corelane_ready{job="events", instance="a"}'
        values: 1x60
      - series: 'corelane_ready{job="healthy", instance="a"}'
        values: 1x60
      - series: 'kafka_server_produce_throttle_time{job="kafka", instance="a", user="alice", client_id="app"}'
        values: 200x60
      - series: 'kafka_server_produce_throttle_time{job="events", instance="a", user="alice", client_id="app"}'
        values: 200x60
      - series: 'kafka_server_produce_throttle_time{job="healthy", instance="a", user="alice", client_id="app"}'
        values: 200x10 0x50
      - series: 'kafka_server_fetch_throttle_time{job="events", instance="a", user="alice", client_id="app"}'
        values: 200x60
      - series: 'kafka_server_fetch_throttle_time{job="healthy", instance="a", user="alice", client_id="app"}'
        values: 200x10 0x50
      - series: 'kafka_server_request_throttle_time{job="events", instance="a", user="alice", client_id="app"}'
        values: 200x60
      - series: 'kafka_server_request_throttle_time{job="healthy", instance="a", user="alice", client_id="app"}'
        values: 200x10 0x50
    alert_rule_test:
      - { alertname: CorelaneClientThrottled, eval_time: 14m, exp_alerts: [] }
      - alertname: CorelaneClientThrottled
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: events, instance: a, user: "alice", client_id: "app", quota: "produce", severity: warning }
            exp_annotations:
              summary: "The produce quota of user 'alice' and client id 'app' delays requests on a."
          - exp_labels: { job: events, instance: a, user: "alice", client_id: "app", quota: "fetch", severity: warning }
            exp_annotations:
              summary: "The fetch quota of user 'alice' and client id 'app' delays requests on a."
          - exp_labels: { job: events, instance: a, user: "alice", client_id: "app", quota: "request", severity: warning }
            exp_annotations:
              summary: "The request quota of user 'alice' and client id 'app' delays requests on a."

  - interval: 1m
    input_series:
      - series: 'corelane_ready{job="events", instance="a"}'
        values: 1x60
      - series: 'corelane_ready{job="healthy", instance="a"}'
        values: 1x60
      - series: 'corelane_compaction_wait_seconds{job="events", instance="a"}'
        values: 22000x60
      - series: 'corelane_compaction_wait_seconds{job="healthy", instance="a"}'
        values: 20000x60
      - series: 'kafka_log_logcleaner_max_compaction_delay_secs{job="events", instance="a"}'
        values: 4000x60
      - series: 'kafka_log_logcleaner_max_compaction_delay_secs{job="healthy", instance="a"}'
        values: 4000x20 0x40
      - series: 'kafka_log_logcleaner_max_compaction_delay_secs{job="kafka", instance="a"}'
        values: 4000x60
      - series: 'kafka_log_logcleanermanager_uncleanable_partitions_count{job="events", instance="a", logDirectory="/data"}'
        values: 1x60
      - series: 'kafka_log_logcleanermanager_uncleanable_partitions_count{job="healthy", instance="a", logDirectory="/data"}'
        values: 1x20 0x40
      - series: 'kafka_log_logcleanermanager_uncleanable_partitions_count{job="kafka", instance="a", logDirectory="/data"}'
        values: 1x60
    alert_rule_test:
      - { alertname: CorelaneCompactionBehind, eval_time: 4m, exp_alerts: [] }
      - alertname: CorelaneCompactionBehind
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: events, instance: a, severity: warning }
            exp_annotations:
              summary: "A log on a has been due for compaction for over six hours."
      - { alertname: CorelaneCompactionOverdue, eval_time: 29m, exp_alerts: [] }
      - alertname: CorelaneCompactionOverdue
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: events, instance: a, severity: warning }
            exp_annotations:
              summary: "A log on a exceeds max.compaction.lag.ms by over an hour."
      - { alertname: CorelaneLogUncleanable, eval_time: 29m, exp_alerts: [] }
      - alertname: CorelaneLogUncleanable
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: events, instance: a, logDirectory: /data, severity: warning }
            exp_annotations:
              summary: "A corrupt segment in /data stops a compaction on a."
