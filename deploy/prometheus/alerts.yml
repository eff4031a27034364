# A cluster is the targets with the same job and namespace, whatever their names. See docs/monitoring.md.
groups:
  - name: corelane
    rules:
      # Keeps the alerts on common metric names away from Kafka and other programs. A cluster stays
      # known while all of its nodes are down. Target labels identify one that has never been up.
      - record: corelane:cluster
        expr: |-
          group by (job, namespace) (
            corelane_ready or up{app="corelane"} or up{container="corelane"}
            or (max by (job, namespace) (up) == 0 and last_over_time(corelane:cluster[1d]))
          )

      # Unlike corelane_consumer_group_lag, this does not need a replica on the coordinator.
      - record: corelane:consumer_group_lag
        expr: |-
          clamp_min(
            max by (job, namespace, topic, partition) (corelane_partition_high_watermark)
            - on (job, namespace, topic, partition) group_right
            max by (job, namespace, group, topic, partition) (corelane_consumer_group_committed_offset),
            0
          )

      # Unlike corelane_share_group_lag, this does not need a replica on the share coordinator.
      - record: corelane:share_group_lag
        expr: |-
          clamp_min(
            max by (job, namespace, topic, partition) (corelane_partition_high_watermark)
            - on (job, namespace, topic, partition) group_right
            max by (job, namespace, group, topic, partition) (corelane_share_group_progress_offset),
            0
          )

      # The records that a broker has yet to copy for a reassignment.
      - record: corelane:move_lag
        expr: |-
          max by (job, namespace, topic, partition) (corelane_partition_high_watermark)
          - on (job, namespace, topic, partition) group_right ()
          (kafka_log_log_logendoffset and corelane_moves_incoming)

      - alert: CorelaneNodeDown
        expr: |-
          up == 0
          and on (job, namespace) corelane:cluster
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped."

      - alert: CorelaneNodeMissing
        # A pod without an address is no target, but the active controller misses it.
        expr: max by (job, namespace, peer) (corelane_peer_missing) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Node {{ $labels.peer }} is a voter that does not fetch, or a fenced broker."

      - alert: CorelanePodsMissing
        # Only kube-state-metrics knows of a broker that has never registered. A roll that advances is exempt.
        expr: |-
          max by (namespace, statefulset) (kube_statefulset_replicas - kube_statefulset_status_replicas_ready) > 0
          and on (namespace, statefulset) (
            kube_statefulset_replicas{statefulset=~".*corelane.*"}
            or label_replace(kube_pod_container_info{container="corelane"}, "statefulset", "$1", "pod", "(.+)-[0-9]+")
          )
          unless on (namespace, statefulset) changes(kube_statefulset_status_replicas_updated[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Pods of {{ $labels.statefulset }} do not start or are not ready."

      - alert: CorelaneNodeNotReady
        expr: corelane_ready == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not ready; /readyz says why."

      - alert: CorelaneNoActiveController
        # Brokers do not export the count, so it is absent when all dedicated controllers are down.
        expr: |-
          (
            sum by (job, namespace) (kafka_controller_kafkacontroller_activecontrollercount)
            or 0 * count by (job, namespace) (corelane_ready)
          ) != 1
          and on (job, namespace) corelane:cluster
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The cluster does not have exactly one active controller."

      - alert: CorelaneOfflinePartitions
        expr: |-
          max by (job, namespace) (kafka_controller_kafkacontroller_offlinepartitionscount) > 0
          and on (job, namespace) corelane:cluster
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Partitions have no leader. Restart a broker that was in their ISR."

      - alert: CorelaneUnderMinIsr
        expr: |-
          sum by (job, namespace) (kafka_server_replicamanager_underminisrpartitioncount) > 0
          and on (job, namespace) corelane:cluster
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Partitions are below min.insync.replicas and reject acks=all."

      - alert: CorelaneUnderReplicatedPartitions
        expr: |-
          sum by (job, namespace) (kafka_server_replicamanager_underreplicatedpartitions) > 0
          and on (job, namespace) corelane:cluster
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Replicas are out of sync. Look for a stopped or slow broker."

      - alert: CorelaneReplicaDamaged
        expr: |-
          corelane_damaged_replicas > 0
          or (corelane_replica_damages_total > 0
            unless corelane_replica_damages_total == corelane_replica_damages_total offset 1h)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has found corrupt or missing records."

      - alert: CorelaneLogDirectoryOffline
        expr: |-
          kafka_log_logmanager_offlinelogdirectorycount > 0
          and on (job, namespace) corelane:cluster
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A log directory of {{ $labels.instance }} has failed."

      - alert: CorelaneLogDirectoryFull
        expr: corelane_log_dir_full > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.path }} of {{ $labels.instance }} is full and takes no records."

      - alert: CorelaneCommittedRecordsTruncated
        expr: corelane_log_dir_set_aside_files > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has truncated committed records in {{ $labels.path }}."

      # A loss is usually found before the first scrape after a start, which increase() would miss.
      - alert: CorelaneRecordsLost
        expr: corelane_lost_offsets_total > 0 unless corelane_lost_offsets_total == corelane_lost_offsets_total offset 1h
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has given up records that no replica has."

      - alert: CorelaneDiskFillingUp
        expr: |-
          corelane_disk_usable_bytes / corelane_disk_total_bytes < 0.1
          or (
            corelane_disk_usable_bytes / corelane_disk_total_bytes < 0.4
            and predict_linear(corelane_disk_usable_bytes[1h], 4 * 3600) < 0
          )
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.path }} on {{ $labels.instance }} will soon be full."

      - alert: CorelaneMetadataStalled
        expr: corelane_metadata_stalled > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot write its metadata log."

      - alert: CorelaneBrokerUnhealthy
        expr: |
          max by (job, namespace, broker, cause) (max_over_time(corelane_broker_unhealthy[5m])) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Broker {{ $labels.broker }} is unhealthy ({{ $labels.cause }})."

      - alert: CorelaneClockDisagrees
        expr: max_over_time(corelane_clock_disagrees[5m]) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.instance }} disagrees with other nodes."

      - alert: CorelaneTlsReloadFailed
        expr: corelane_tls_reload_failed > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot use the changed stores of listener {{ $labels.listener }}."

      - alert: CorelaneCertificateExpiring
        # The share of the lifetime keeps short-lived certificates quiet while their renewal works.
        expr: |-
          (corelane_tls_certificate_expiry_time_seconds - time() > 0) < clamp_max(
            (corelane_tls_certificate_expiry_time_seconds - corelane_tls_certificate_start_time_seconds) / 5,
            30 * 86400
          )
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The certificate of listener {{ $labels.listener }} on {{ $labels.instance }} expires soon."

      - alert: CorelaneCertificateExpired
        expr: corelane_tls_certificate_expiry_time_seconds <= time()
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The certificate of listener {{ $labels.listener }} on {{ $labels.instance }} has expired."

      - alert: CorelaneUncleanElection
        expr: |-
          sum by (job, namespace) (increase(kafka_controller_controllerstats_uncleanleaderelections_total[10m])) > 0
          and on (job, namespace) corelane:cluster
        labels: { severity: warning }
        annotations:
          summary: "An out-of-sync replica became leader, so records may be lost."

      - alert: CorelaneShardStalling
        expr: rate(corelane_shard_stall_seconds_total[5m]) > 0.05
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A shard of {{ $labels.instance }} spends over 5% of its time in stalls."

      - alert: CorelaneShardSaturated
        expr: rate(corelane_shard_busy_seconds_total[5m]) > 0.9
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "A shard of {{ $labels.instance }} is over 90% busy."

      - alert: CorelaneMemoryBackpressure
        expr: corelane_shard_waiting_connections > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Clients of {{ $labels.instance }} keep waiting for the memory budget."

      - alert: CorelaneSlowProduce
        expr: histogram_quantile(0.99, sum by (job, namespace, instance, le) (rate(corelane_request_stage_seconds_bucket{request="Produce", stage="total"}[5m]))) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Produce p99 on {{ $labels.instance }} is over 500 ms."

      - alert: CorelaneConsumerGroupStuck
        expr: |-
          count by (job, namespace, group) (
            corelane:consumer_group_lag > 100
            and on (job, namespace, group, topic, partition) changes(corelane_consumer_group_committed_offset[5m]) == 0
            and on (job, namespace, group) corelane_consumer_group_members > 0
          )
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A group has members and lag, but its offsets do not advance."

      - alert: CorelaneShareGroupStuck
        expr: |-
          count by (job, namespace, group) (
            corelane:share_group_lag > 100
            and on (job, namespace, group, topic, partition) changes(corelane_share_group_progress_offset[5m]) == 0
            and on (job, namespace, group) corelane_consumer_group_members > 0
          )
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A share group has members and lag, but completes no records."

      - alert: CorelaneCoordinatorUnavailable
        # A failed load is retried, so the partition alternates between the two states.
        expr: |-
          sum by (job, namespace, instance) (kafka_server_group_coordinator_metrics_num_partitions{state!="active"})
          + sum by (job, namespace, instance) (kafka_server_share_coordinator_metrics_num_partitions{state!="active"})
          + sum by (job, namespace, instance) (corelane_transaction_coordinator_partitions{state!="active"})
          > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "A coordinator on {{ $labels.instance }} does not finish loading."

      - alert: CorelaneLongTransaction
        expr: corelane_transaction_oldest_open_seconds > 960
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A transaction on {{ $labels.instance }} has outlived the default maximum timeout."

      - alert: CorelaneLateTransaction
        expr: |-
          kafka_server_replicamanager_partitionswithlatetransactionscount > 0
          and on (job, namespace) corelane:cluster
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "A hanging transaction blocks consumers on {{ $labels.instance }}; see corelane txn list --blocking."

      - alert: CorelaneProducerIdsFillingUp
        expr: corelane_producer_id_used_ratio > 0.25
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A partition on {{ $labels.instance }} has many producer ids. Their source: {{ $labels.application }}."

      - alert: CorelaneProducersRefused
        expr: increase(corelane_producer_id_refusals_total[5m]) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses new producers; its log names the principal."

      - alert: CorelaneProducerIdsExpireEarly
        expr: increase(corelane_producer_id_early_expirations_total[15m]) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} lacks memory for its producer ids, and expires the oldest early."

      - alert: CorelaneManyProducerIds
        expr: |-
          kafka_server_replicamanager_produceridcount > 5e6
          and on (job, namespace) corelane:cluster
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Producer ids take 280 MB or more on {{ $labels.instance }}; see corelane cluster clients --sort producer-ids."

      - alert: CorelaneClientThrottled
        expr: |-
          (
            label_replace(kafka_server_produce_throttle_time > 0, "quota", "produce", "", "")
            or label_replace(kafka_server_fetch_throttle_time > 0, "quota", "fetch", "", "")
            or label_replace(kafka_server_request_throttle_time > 0, "quota", "request", "", "")
          )
          and on (job, namespace) corelane:cluster
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.quota }} quota of user '{{ $labels.user }}' and client id '{{ $labels.client_id }}' delays requests on {{ $labels.instance }}."

      - alert: CorelaneFileDescriptors
        expr: |-
          process_open_fds / process_max_fds > 0.9
          and on (job, namespace) corelane:cluster
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses over 90% of its file descriptors."

      - alert: CorelaneRemoteStoreFailing
        expr: increase(corelane_remote_store_errors_total{error=~"unavailable|denied"}[5m]) > 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "The object store fails for {{ $labels.instance }}: {{ $labels.error }}."

      - alert: CorelaneRemoteSegmentUnreadable
        expr: increase(corelane_remote_store_errors_total{error=~"not_found|corrupt"}[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot read a remote segment: {{ $labels.error }}."

      - alert: CorelaneRemoteMetadataMissing
        expr: corelane_remote_missing_offsets > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} leads a partition whose remote segments are not all recorded."

      - alert: CorelaneRemoteOrphans
        expr: corelane_remote_orphaned_bytes > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps remote segments that no topic reads."

      - alert: CorelaneRemoteStorageOff
        expr: corelane_remote_unserved_topics > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no tiered storage, but a topic uses it."

      - alert: CorelaneRemoteCopyBlocked
        expr: corelane_remote_copy_lag_bytes{cause=~"store_.*|copy_failed|metadata_unavailable"} > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot copy segments, so its disks fill: {{ $labels.cause }}."

      - alert: CorelaneRemoteCopyLag
        expr: |-
          corelane_remote_copy_lag_bytes{cause=~"open_transaction|replication|quota|queued|copying"}
          > 2 * 1024 ^ 3
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has over 2 GiB of segments to copy: {{ $labels.cause }}."

      - alert: CorelaneCompactionBehind
        expr: corelane_compaction_wait_seconds > 6 * 3600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A log on {{ $labels.instance }} has been due for compaction for over six hours."

      - alert: CorelaneCompactionOverdue
        expr: |-
          kafka_log_logcleaner_max_compaction_delay_secs > 3600
          and on (job, namespace) corelane:cluster
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "A log on {{ $labels.instance }} exceeds max.compaction.lag.ms by over an hour."

      - alert: CorelaneLogUncleanable
        expr: |-
          kafka_log_logcleanermanager_uncleanable_partitions_count > 0
          and on (job, namespace) corelane:cluster
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "A corrupt segment in {{ $labels.logDirectory }} stops a compaction on {{ $labels.instance }}."

      - alert: CorelaneMoveStalled
        expr: corelane_moves_stalled > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reports a stalled reassignment: {{ $labels.reason }}."

      - alert: CorelaneMoveNotCatchingUp
        expr: count by (job, namespace, instance) (corelane:move_lag >= corelane:move_lag offset 5m)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A reassignment to {{ $labels.instance }} copies no faster than its partition grows."

      - alert: CorelaneBalancerBlocked
        expr: corelane_balancer_state{state=~"blocked|paused"}
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The balancer is {{ $labels.state }}; the console of {{ $labels.instance }} has the reason."
