//! Kafka's metrics, named as the JMX exporter names them under Strimzi's rules.
//!
//! The MBean `kafka.DOMAIN:type=TYPE,name=NAME` becomes `kafka_domain_type_name`. A meter's
//! `PerSec` becomes `_total`, and a histogram becomes gauges with a `quantile` label and `_count`.

use std::cell::LazyCell;
use std::cmp::Reverse;

use base::{Duration, NodeId};
use telemetry::{
    ApiReport, ClusterCounts, ListenerReport, PartitionReport, RaftReport, ReplicaCounts, Stage,
    TopicCounters,
};

use super::exposition::{Definition, Exposition, Labels, labels, partition_labels};
use super::{TOPICS_MAX, exported_replicas, live_topics, most_useful};
use crate::history::mean;
use crate::{History, Process, Sample};

const TOPIC: [Definition<TopicCounters>; 7] = [
    ("messagesin", "Records appended as the leader.", |it| it.messages_in),
    ("bytesin", "Bytes appended as the leader.", |it| it.bytes_in),
    ("bytesout", "Bytes sent to consumers.", |it| it.bytes_out),
    ("totalproducerequests", "Partitions in Produce requests.", |it| it.produce_requests),
    ("failedproducerequests", "Failed Produce partitions.", |it| it.failed_produce_requests),
    ("totalfetchrequests", "Partitions in Fetch responses.", |it| it.fetch_requests),
    ("failedfetchrequests", "Failed Fetch partitions.", |it| it.failed_fetch_requests),
];

/// Most topics have no share group, so only values above zero get a series.
const SHARE_TOPIC: [Definition<TopicCounters>; 4] = [
    ("totalsharefetchrequests", "ShareFetch requests.", |it| it.share_fetch_requests),
    ("failedsharefetchrequests", "Failed ShareFetch requests.", |it| {
        it.failed_share_fetch_requests
    }),
    ("totalshareacknowledgementrequests", "Requests with acknowledgements.", |it| {
        it.share_acknowledgement_requests
    }),
    ("failedshareacknowledgementrequests", "Requests with failed acknowledgements.", |it| {
        it.failed_share_acknowledgement_requests
    }),
];

const REPLICATION: [Definition<TopicCounters>; 2] = [
    ("replicationbytesin", "Bytes appended as a follower.", |it| it.replication_bytes_in),
    ("replicationbytesout", "Bytes sent to followers.", |it| it.replication_bytes_out),
];

const REPLICA_MANAGER: [Definition<ReplicaCounts>; 8] = [
    ("partitioncount", "Hosted replicas.", |it| it.partitions),
    ("leadercount", "Led partitions.", |it| it.leaders),
    ("underreplicatedpartitions", "Led partitions with a short ISR.", |it| it.under_replicated),
    ("atminisrpartitioncount", "Led partitions at the minimum ISR.", |it| it.at_min_isr),
    ("underminisrpartitioncount", "Led partitions below the minimum ISR.", |it| it.under_min_isr),
    ("offlinereplicacount", "Replicas in failed log directories.", |it| it.offline),
    ("isrshrinks_total", "ISR shrinks of led partitions.", |it| it.isr_shrinks),
    ("isrexpands_total", "ISR expansions of led partitions.", |it| it.isr_expands),
];

const PARTITION: [Definition<PartitionReport>; 9] = [
    ("log_log_size", "Bytes in the log.", |it| it.size_bytes),
    ("log_log_logstartoffset", "The log start offset.", |it| it.start_offset.0.unsigned_abs()),
    ("log_log_logendoffset", "The log end offset.", |it| it.end_offset.0.unsigned_abs()),
    ("cluster_partition_replicascount", "Replicas, on the leader.", |it| it.replicas.into()),
    ("cluster_partition_insyncreplicascount", "ISR size, on the leader.", |it| {
        it.in_sync_replicas.into()
    }),
    ("cluster_partition_underreplicated", "1 on a leader with a short ISR.", |it| {
        (it.is_leader && it.in_sync_replicas < it.replicas).into()
    }),
    ("cluster_partition_atminisr", "1 on a leader at the minimum ISR.", |it| {
        (it.is_leader && it.in_sync_replicas == it.min_in_sync_replicas).into()
    }),
    ("cluster_partition_underminisr", "1 on a leader below the minimum ISR.", |it| {
        (it.is_leader && it.in_sync_replicas < it.min_in_sync_replicas).into()
    }),
    ("cluster_partition_laststableoffsetlag", "Records held back by transactions.", |it| {
        (it.high_watermark.0 - it.last_stable_offset.0).max(0).unsigned_abs()
    }),
];

const CONTROLLER: [Definition<ClusterCounts>; 6] = [
    ("activebrokercount", "Unfenced brokers.", |it| it.active_brokers),
    ("fencedbrokercount", "Fenced brokers.", |it| it.fenced_brokers),
    ("globaltopiccount", "Topics.", |it| it.topics),
    ("globalpartitioncount", "Partitions.", |it| it.partitions),
    ("offlinepartitionscount", "Partitions without a leader.", |it| it.offline_partitions),
    ("preferredreplicaimbalancecount", "Partitions without their preferred leader.", |it| {
        it.preferred_replica_imbalance
    }),
];

const LISTENER: [Definition<ListenerReport>; 2] = [
    ("connection_count", "Open connections.", |it| it.connections),
    ("connection_creation_total", "Connections opened.", |it| it.connections_opened),
];

const REQUEST_TIMES: [(&str, Stage); 5] = [
    ("totaltimems", Stage::Total),
    ("requestqueuetimems", Stage::Queue),
    ("localtimems", Stage::Append),
    ("remotetimems", Stage::Replication),
    ("responsesendtimems", Stage::Send),
];

/// Each with its label: the exporter turns `50thPercentile` into `0.50`.
pub(super) const QUANTILES: [(&str, f64); 6] = [
    ("0.50", 0.5),
    ("0.75", 0.75),
    ("0.95", 0.95),
    ("0.98", 0.98),
    ("0.99", 0.99),
    ("0.999", 0.999),
];

pub(super) fn write(out: &mut Exposition, sample: &Sample, history: &History, process: &Process) {
    if let Some(state) = sample.node.broker_state() {
        let state = f64::from(state as u8);
        out.single("kafka_server_kafkaserver_brokerstate", "3 while it runs.", state);
        topics(out, sample);
        replicas(out, sample);
        cleaner(out, sample);
        idle_share(out, sample, history);
    }
    let (read, written) = (process.disk_read_bytes, process.disk_write_bytes);
    out.single("kafka_server_kafkaserver_linux_disk_read_bytes", "Read from disks.", read);
    out.single("kafka_server_kafkaserver_linux_disk_write_bytes", "Written to disks.", written);
    controller(out, sample);
    if let Some(report) = sample.node.quorum.as_ref().and_then(|quorum| quorum.raft.as_ref()) {
        raft(out, report);
    }
    connections(out, sample);
    requests(out, &sample.node.apis(), history);
}

/// As in Kafka, the series without a label is the sum over all topics.
fn topics(out: &mut Exposition, sample: &Sample) {
    let (all, live) = (sample.node.all_topics(), LazyCell::new(|| live_topics(sample)));
    // Ranking by magnitude keeps similar topics from taking turns.
    let topics = most_useful(sample.node.topics(), TOPICS_MAX, |(name, it)| {
        (!live.contains(name), Reverse((it.bytes_in + it.bytes_out).checked_ilog10()))
    });
    let full_name = |name| format!("kafka_server_brokertopicmetrics_{name}_total");
    let definitions = TOPIC.map(|it| (it, 0)).into_iter().chain(SHARE_TOPIC.map(|it| (it, 1)));
    for ((name, help, value), value_min) in definitions {
        let each = topics.iter().filter(|(_, it)| value(it) >= value_min);
        let each = each.map(|(topic, it)| (labels([("topic", topic)]), value(it) as f64));
        let sum = (Labels::new(), value(&all) as f64);
        out.family(&full_name(name), help, std::iter::once(sum).chain(each));
    }
    for (name, help, value) in REPLICATION {
        out.single(&full_name(name), help, value(&all) as f64);
    }
}

fn replicas(out: &mut Exposition, sample: &Sample) {
    let (counts, replicas) = (sample.node.replicas(), exported_replicas(sample));
    for (name, help, value) in REPLICA_MANAGER {
        out.single(&format!("kafka_server_replicamanager_{name}"), help, value(&counts) as f64);
    }
    out.single(
        "corelane_damaged_replicas",
        "Replicas with corrupt or missing records.",
        counts.damaged as f64,
    );
    out.single(
        "corelane_replica_damages_total",
        "Times that a replica was found damaged.",
        counts.damages as f64,
    );
    let help = "Missing offsets that no replica could supply.";
    out.single("corelane_lost_offsets_total", help, counts.lost_offsets as f64);
    let help = "Truncated records that may have been acknowledged.";
    out.single("corelane_truncated_records_total", help, counts.truncated_records as f64);
    for (name, help, value) in PARTITION {
        let each = replicas.iter().map(|it| (partition_labels(it), value(it) as f64));
        out.family(&format!("kafka_{name}"), help, each);
    }
    let shards = sample.node.data.iter();
    let offline = shards.map(|shard| shard.log_dirs.iter().filter(|it| !it.is_online).count());
    let offline = offline.max().map(|count| count as f64);
    out.single("kafka_log_logmanager_offlinelogdirectorycount", "Failed directories.", offline);
}

fn cleaner(out: &mut Exposition, sample: &Sample) {
    let shards = sample.node.data.iter().map(|shard| shard.compaction);
    let percent = shards.clone().map(|it| (100.0 * it.dirty_ratio).floor()).reduce(f64::max);
    let help = "The highest dirty ratio of a compacted log.";
    out.single("kafka_log_logcleanermanager_max_dirty_percent", help, percent);
    let delay = shards.map(|it| it.delay.as_secs() as f64).reduce(f64::max);
    let help = "The longest time by which a log exceeds max.compaction.lag.ms.";
    out.single("kafka_log_logcleaner_max_compaction_delay_secs", help, delay);
    let each = sample.node.log_dirs().map(|(it, work)| {
        (labels([("logDirectory", &it.path.display())]), work.uncleanable_logs as f64)
    });
    let help = "Logs whose compaction stops at a corrupt segment.";
    out.family("kafka_log_logcleanermanager_uncleanable_partitions_count", help, each);
}

/// A data shard is both network processor and request handler.
fn idle_share(out: &mut Exposition, sample: &Sample, history: &History) {
    let threads = sample.threads.iter().enumerate().filter(|(_, it)| sample.serves_data(it));
    let idle =
        mean(threads.filter_map(|(index, _)| Some(1.0 - history.utilisation(index, sample)?)));
    for name in [
        "kafka_network_socketserver_networkprocessoravgidle_percent",
        "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent",
    ] {
        out.single(name, "Idle share of the data shards, from 0 to 1.", idle);
    }
}

fn controller(out: &mut Exposition, sample: &Sample) {
    let Some(report) = sample.node.quorum.as_ref().and_then(|it| it.controller) else { return };
    let full_name = |name| format!("kafka_controller_kafkacontroller_{name}");
    let active = f64::from(u8::from(report.is_active));
    out.single(&full_name("activecontrollercount"), "1 on the active controller.", active);
    out.single(
        "kafka_controller_controllerstats_uncleanleaderelections_total",
        "Unclean elections by this controller.",
        report.unclean_elections as f64,
    );
    let Some(counts) = sample.node.image().map(ClusterCounts::of) else { return };
    for (name, help, value) in CONTROLLER {
        out.single(&full_name(name), help, value(&counts) as f64);
    }
}

fn raft(out: &mut Exposition, raft: &RaftReport) {
    let id = |node: Option<NodeId>| f64::from(node.unwrap_or(NodeId::NONE).0);
    let high_watermark = raft.high_watermark.map_or(-1.0, |offset| offset.0 as f64);
    for (name, help, value) in [
        ("current_leader", "The quorum's leader, or -1.", id(raft.leader)),
        ("current_vote", "The vote in this epoch, or -1.", id(raft.vote)),
        ("current_epoch", "The quorum's epoch.", f64::from(raft.epoch.0)),
        ("high_watermark", "The metadata log's high watermark, or -1.", high_watermark),
        ("log_end_offset", "The metadata log's end offset.", raft.log_end_offset.0 as f64),
        ("log_end_epoch", "The epoch of its last record.", f64::from(raft.log_end_epoch.0)),
        ("number_of_voters", "The size of the voter set.", raft.voters.len() as f64),
    ] {
        out.single(&format!("kafka_server_raftmetrics_{name}"), help, value);
    }
    let state = [(labels([("current_state", &raft.state)]), 1.0)];
    out.family("kafka_server_raftmetrics_current_state", "This node's role.", state);
}

fn connections(out: &mut Exposition, sample: &Sample) {
    for (name, help, value) in LISTENER {
        let each = sample.node.servers().enumerate().flat_map(|(shard, server)| {
            server.listeners.iter().map(move |it| {
                (labels([("listener", &it.name), ("networkProcessor", &shard)]), value(it) as f64)
            })
        });
        out.family(&format!("kafka_server_socket_server_metrics_{name}"), help, each);
    }
}

fn requests(out: &mut Exposition, apis: &[ApiReport], history: &History) {
    let full_name = |name: &str| format!("kafka_network_requestmetrics_{name}");
    let each = apis.iter().map(|api| (labels([("request", &api.name)]), api.requests as f64));
    out.family(&full_name("requests_total"), "Completed requests.", each);
    let errors = apis.iter().flat_map(|api| {
        api.errors.iter().map(|(code, count)| {
            (labels([("request", &api.name), ("error", &code.name())]), *count as f64)
        })
    });
    out.family(&full_name("errors_total"), "Error codes in responses.", errors);
    let recent: Vec<ApiReport> = apis.iter().map(|api| history.recent(api)).collect();
    for (name, stage) in REQUEST_TIMES {
        let (mut quantiles, mut counts) = (Vec::new(), Vec::new());
        for (api, recent) in apis.iter().zip(&recent) {
            let Some(all) = api.stage(stage) else { continue };
            counts.push((labels([("request", &api.name)]), all.count() as f64));
            quantiles.extend(QUANTILES.map(|(label, quantile)| {
                let time = recent.stage(stage).map_or(Duration::ZERO, |it| it.quantile(quantile));
                let labels = labels([("request", &api.name), ("quantile", &label)]);
                (labels, time.as_micros() as f64 / 1e3)
            }));
        }
        out.family(&full_name(name), "Milliseconds, over the last 30 to 60 s.", quantiles);
        out.family(&(full_name(name) + "_count"), "Measured requests.", counts);
    }
}
