//! The metrics and resources of tiered storage.

use base::{Duration, Offset, PartitionIndex, TopicPartition, Uuid};
use cluster_state::{CopyStatus, PartitionState, Snapshot, Tiers};
use serde_json::json;
use telemetry::{
    CopyDelay, Latency, RemoteCounters, RemoteSizes, StoreFailure, TieredPartition, TieringReport,
};

use super::cluster_view::render_on;
use super::{assert_lines, body, replica, sample};
use crate::History;
use crate::metrics::PARTITIONS_MAX;

const MANAGER: &str = "kafka_log_remote_remotelogmanager";

#[test]
fn the_limits_on_series_keep_what_has_a_backlog() {
    let partition = |topic: String, copy_lag_bytes| TieredPartition {
        name: TopicPartition { topic: topic.into(), partition: PartitionIndex(0) },
        local_start_offset: Offset(5),
        highest_remote_offset: Offset(4),
        sizes: RemoteSizes { copy_lag_bytes, ..Default::default() },
        retention_percent: 0,
        local_retention_percent: 0,
        delay: None,
        error: None,
    };
    let quiet = (0..PARTITIONS_MAX).map(|index| partition(index.to_string(), 0));
    let partitions = quiet.chain([partition("z".into(), 9)]).collect();
    let report = TieringReport { partitions, ..Default::default() };
    assert_lines(
        &body("/metrics", &sample(1, |it| it.tiering = Some(report)), &History::default()),
        &[
            r#"kafka_server_brokertopicmetrics_remotecopylagbytes{topic="z"} 9"#,
            r#"corelane_partition_remote_end_offset{topic="z",partition="0"} 5"#,
            r#"corelane_metrics_omitted{kind="tiered_topic"} 10001"#,
            r#"corelane_metrics_omitted{kind="tiered_partition"} 1"#,
        ],
    );
}

#[test]
fn metrics_sum_by_topic_and_by_cause() {
    let partition = |(index, copy_lag_bytes, delay)| TieredPartition {
        name: replica(index).name,
        local_start_offset: Offset(5),
        highest_remote_offset: Offset(4),
        sizes: RemoteSizes { copy_lag_bytes, copy_lag_segments: 1, ..Default::default() },
        retention_percent: 7,
        local_retention_percent: 150,
        delay,
        error: None,
    };
    let topic =
        |(id, copy_bytes)| (Uuid([id; 16]), RemoteCounters { copy_bytes, ..Default::default() });
    let denied = Some(CopyDelay::StoreDenied);
    let mut report = TieringReport {
        partitions: [(0, 1, None), (1, 20, denied), (2, 300, denied)].map(partition).into(),
        topics: [(7, 1), (7, 20), (0, 300)].map(topic).into(),
        copies: 1,
        copier_threads: 4,
        reader_threads: 8,
        ..Default::default()
    };
    let mut times = Latency::default();
    times.record(Duration::from_micros(100));
    (report.times.downloads, report.reads.downloads) = (Some(times.clone().into()), 9);
    times.record(Duration::from_micros(200));
    report.times.copy_throttle = Some(times.into());
    report.partitions[1].sizes.missing_offsets = 5;
    (report.partitions[1].sizes.orphaned_bytes, report.orphaned_bytes) = (20, 3);
    report.partitions[1].sizes.computation_ms = 3;
    [None, Some(StoreFailure::Denied)].into_iter().for_each(|it| report.store.record(it));
    assert_lines(
        &body("/metrics", &sample(1, |it| it.tiering = Some(report)), &History::default()),
        &[
            "kafka_server_brokertopicmetrics_remotecopybytes_total 321",
            r#"kafka_server_brokertopicmetrics_remotecopybytes_total{topic="t"} 21"#,
            r#"kafka_server_brokertopicmetrics_remotecopylagsegments{topic="t"} 3"#,
            r#"corelane_remote_copy_lag_bytes{cause="copying"} 1"#,
            r#"corelane_remote_copy_lag_bytes{cause="store_denied"} 320"#,
            r#"corelane_remote_store_errors_total{error="denied"} 1"#,
            r#"corelane_remote_store_errors_total{error="corrupt"} 0"#,
            r#"corelane_partition_remote_end_offset{topic="t",partition="1"} 5"#,
            "kafka_server_remotelogmanager_remote_copy_throttle_time_avg 0.15",
            "kafka_server_remotelogmanager_remote_copy_throttle_time_max 0.2",
            "kafka_server_remotelogmanager_remote_fetch_throttle_time_max 0",
            "corelane_remote_store_operations_total 2",
            "corelane_remote_missing_offsets 5",
            "corelane_remote_orphaned_bytes 23",
            "corelane_remote_unserved_topics 0",
            r#"kafka_server_brokertopicmetrics_remotelogsizecomputationtime{topic="t"} 3"#,
            "kafka_log_remote_remotestoragethreadpool_remotelogreaderavgidlepercent 0",
            &format!("{MANAGER}_remotelogmanagertasksavgidlepercent 0.75"),
            &format!(r#"{MANAGER}_remotelogreaderfetchrateandtimems{{quantile="0.50"}} 0.1"#),
            &format!("{MANAGER}_remotelogreaderfetchrateandtimems_count 1"),
            &format!(r#"{MANAGER}_retentionsizeinpercent{{topic="t",partition="1"}} 7"#),
            &format!(r#"{MANAGER}_localretentionsizeinpercent{{topic="t",partition="1"}} 150"#),
        ],
    );
}

#[test]
fn a_topic_has_no_remote_size_while_kafka_leads_a_partition() {
    let status = CopyStatus { remote_bytes: 9, cause: Some("quota".into()), ..Default::default() };
    for (second, expected) in [(Some(status.clone()), json!([18, 2])), (None, json!([null, 1]))] {
        let partitions = [(0, Some(status.clone())), (1, second)].map(|(index, status)| {
            let tiers = Some(Tiers { status, ..Tiers::default() });
            (("t".into(), index), PartitionState { tiers, ..Default::default() })
        });
        let snapshot = Snapshot { partitions: partitions.into(), ..Snapshot::default() };
        let tiers = &render_on(&sample(1, |_| {}), "topic?id=t", &snapshot)["topic"]["tiers"];
        assert_eq!(json!([tiers["remote_bytes"], tiers["causes"][0]["partitions"]]), expected);
    }
}
