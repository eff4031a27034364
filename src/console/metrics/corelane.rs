//! The metrics that Kafka lacks, and those of the process.

use telemetry::{
    BusyPartition, CommittedOffset, DataReport, DiskWork, FollowerConnection, GroupReport,
    ServerReport, ShardLoad,
};

use super::exposition::{Definition, Exposition, Labels, labels, partition_labels};
use super::{
    GROUPS_MAX, OFFSETS_MAX, PARTITIONS_MAX, TOPICS_MAX, exported_groups, exported_replicas,
    retain_whole,
};
use crate::sample::shown;
use crate::{History, Probe, Process, Sample, Thread};

const SERVER: [Definition<ServerReport>; 4] = [
    ("memory_budget_bytes", "The shard's even part of the budget.", |it| it.memory.limit_bytes),
    ("memory_used_bytes", "What the shard's clients hold.", |it| it.memory.used_bytes),
    ("waiting_connections", "Connections waiting for it.", |it| it.memory.waiting_connections),
    ("requests_in_flight", "Admitted requests.", |it| it.requests_in_flight),
];

const DISK: [Definition<DiskWork>; 16] = [
    ("write_bytes_per_second", "The recent rate of appends.", |it| it.write_bytes_per_second),
    ("dirty_bytes", "Appended bytes that are not written back.", |it| it.dirty_bytes),
    ("dirty_limit_bytes", "The dirty bytes at which appends wait.", |it| it.dirty_limit_bytes),
    ("write_backs_total", "Completed write-backs.", |it| it.write_backs),
    ("syncs_total", "Completed syncs of files and directories.", |it| it.syncs),
    ("blocked_logs", "Logs whose appends wait for the disk.", |it| it.blocked_logs),
    ("deferred_seals", "Logs that wait to seal or delete a segment.", |it| it.deferred_seals),
    ("deferred_creations", "Logs that wait to be created.", |it| it.deferred_creations),
    ("unverified_bytes", "Bytes that a recovery would validate.", |it| it.unverified_bytes),
    ("compactions_running", "Logs that are being compacted.", |it| it.compactions_running),
    ("compactions_total", "Completed compactions.", |it| it.compactions),
    ("compactions_due", "Logs that are due for compaction.", |it| it.compactions_due),
    ("compaction_backlog_bytes", "Dirty bytes of the logs that are due for compaction.", |it| {
        it.compaction_backlog_bytes
    }),
    ("pending_removal_bytes", "Bytes of deleted files that are being freed.", |it| {
        it.pending_removal_bytes
    }),
    ("set_aside_files", "Files of committed records that were truncated.", |it| it.set_aside_files),
    ("set_aside_bytes", "The size of those files.", |it| it.set_aside_bytes),
];
const DISK_MICROS: [Definition<DiskWork>; 4] = [
    ("saturated_seconds_total", "Time with a lasting queue at the disk.", |it| it.saturated_micros),
    ("write_back_seconds_total", "Time in write-backs.", |it| it.write_back_micros),
    ("sync_seconds_total", "Time in syncs.", |it| it.sync_micros),
    (
        "blocked_seconds_total",
        "Time in which appends waited for the disk, summed over the shards.",
        |it| it.blocked_micros,
    ),
];

pub(super) fn write(out: &mut Exposition, sample: &Sample, history: &History, process: &Process) {
    let identity = &sample.identity;
    let info = labels([
        ("version", &identity.version),
        ("node_id", &identity.node_id),
        ("cluster_id", &identity.cluster_id),
    ]);
    out.family("corelane_node_info", "The node's identity.", [(info, 1.0)]);
    let build = labels([
        ("version", &identity.version),
        ("commit", &identity.commit),
        ("features", &identity.features),
    ]);
    out.family("corelane_build_info", "What the binary was built from.", [(build, 1.0)]);
    let is_ready = Probe::Readiness.failure(sample).is_none();
    out.single("corelane_ready", "1 if /readyz succeeds.", f64::from(u8::from(is_ready)));
    shards(out, sample);
    stages(out, sample);
    followers(out, sample);
    quorum_lag(out, sample);
    clock(out, sample);
    unhealthy_brokers(out, sample);
    disks(out, sample);
    super::moves::write(out, sample);
    if !sample.node.data.is_empty() {
        shard_loads(out, sample);
        partitions(out, sample);
        let omitted_shares = super::share::write(out, sample);
        super::coordinators::write(out, sample);
        super::groups::write(out, sample);
        let omitted_tiers = super::tiering::write(out, sample, history);
        groups(out, sample);
        transactions(out, sample);
        share_state(out, sample);
        omitted(out, sample, omitted_shares, omitted_tiers);
    }
    for (name, help, value) in [
        ("cpu_seconds_total", "User and system CPU time.", process.cpu_seconds),
        ("resident_memory_bytes", "Resident set size.", process.resident_bytes),
        ("virtual_memory_bytes", "Size of the address space.", process.virtual_bytes),
        ("threads", "Threads.", process.threads),
        ("open_fds", "Open file descriptors.", process.open_files),
        ("max_fds", "Their limit.", process.open_files_max),
        ("start_time_seconds", "Start, since 1970.", Some(identity.started_ms as f64 / 1e3)),
    ] {
        out.single(&format!("process_{name}"), help, value);
    }
    let help = "Lines that the node's log lacks, because standard error was too slow or failed.";
    out.single("corelane_log_lines_dropped_total", help, Some(process.dropped_log_lines as f64));
}

fn shards(out: &mut Exposition, sample: &Sample) {
    let mut of_threads = |name: &str, help: &str, value: fn(&Thread) -> f64| {
        let each = sample.threads.iter();
        let each = each.map(|it| (labels([("shard", &it.shard), ("thread", &it.name)]), value(it)));
        out.family(&format!("corelane_shard_{name}"), help, each);
    };
    of_threads("busy_seconds_total", "Time spent working.", |it| it.busy.as_secs_f64());
    of_threads("stalls_total", "Turns that took 50 ms or began that late.", |it| it.stalls as f64);
    of_threads("stall_seconds_total", "Time in such stalls.", |it| it.stalled.as_secs_f64());
    of_threads("cold_reads_total", "Page cache misses of responses.", |it| it.cold_reads as f64);
    of_threads("cold_reads_postponed_total", "Such reads that yielded to producers.", |it| {
        it.cold_reads_postponed as f64
    });
    let ages = sample.report_ages.iter().enumerate();
    let ages = ages.map(|(shard, age)| (labels([("shard", &shard)]), age.as_secs_f64()));
    out.family("corelane_shard_report_age_seconds", "Time since the shard's last report.", ages);
    for (name, help, value) in SERVER {
        let each = sample.node.servers().enumerate();
        let each = each.map(|(shard, it)| (labels([("shard", &shard)]), value(it) as f64));
        out.family(&format!("corelane_shard_{name}"), help, each);
    }
}

fn shard_loads(out: &mut Exposition, sample: &Sample) {
    let shards = || sample.node.data.iter();
    let hottest = shards().flat_map(|shard| {
        shard.load.hottest.iter().map(|BusyPartition { name, busy }| {
            let of = labels([
                ("shard", &shard.shard),
                ("topic", &name.topic),
                ("partition", &name.partition),
            ]);
            (of, f64::from(*busy))
        })
    });
    let help = "The estimated share of the core that one of the shard's busiest partitions takes.";
    out.family("corelane_shard_partition_busy_ratio", help, hottest);
    let each = |count: fn(&ShardLoad) -> u64| {
        shards().map(move |it| (labels([("shard", &it.shard)]), count(&it.load) as f64))
    };
    let help = "Partitions that have moved to the shard.";
    out.family("corelane_shard_partition_moves_total", help, each(|it| it.partition_moves));
    let help = "Connections that were asked to leave the shard because of its load.";
    out.family("corelane_shard_connection_moves_total", help, each(|it| it.connection_moves));
    let help = "Batches of the shard that other shards have validated.";
    out.family("corelane_shard_delegations_total", help, each(|it| it.delegations.completed));
    let help = "Batches that the shard has taken back from a shard that did not validate them.";
    let timeouts = each(|it| it.delegations.timed_out);
    out.family("corelane_shard_delegation_timeouts_total", help, timeouts);
}

fn followers(out: &mut Exposition, sample: &Sample) {
    let mut connections: Vec<_> = sample.node.data.iter().flat_map(|it| &it.followers).collect();
    connections.sort_by_key(|it| it.node);
    let each = |value: fn(&[&FollowerConnection]) -> Option<f64>| {
        let followers = connections.chunk_by(|left, right| left.node == right.node);
        followers.filter_map(move |all| Some((labels([("follower", &all[0].node)]), value(all)?)))
    };
    let mean = each(|all| {
        let times = || all.iter().filter_map(|it| it.round_trip).map(|it| it.as_secs_f64());
        times().next().map(|_| times().sum::<f64>() / times().count() as f64)
    });
    let help = "Time from a Fetch response until the follower confirms it.";
    out.family("corelane_follower_round_trip_seconds", help, mean);
    let bytes = each(|all| Some(all.iter().map(|it| it.bytes_in_flight as f64).sum()));
    let help = "Records that the follower was sent and has not confirmed.";
    out.family("corelane_follower_in_flight_bytes", help, bytes);
    let streams = each(|all| Some(all.iter().filter(|it| it.is_streaming).count() as f64));
    let help = "Connections on which the follower is sent records ahead of its confirmations.";
    out.family("corelane_follower_streams", help, streams);
}

fn stages(out: &mut Exposition, sample: &Sample) {
    let apis = sample.node.apis();
    let each = apis.iter().flat_map(|api| {
        api.stages.iter().map(|(stage, latency)| {
            (labels([("request", &api.name), ("stage", &stage.name())]), &**latency)
        })
    });
    out.histograms("corelane_request_stage_seconds", "Request time by stage.", each.collect());
}

fn clock(out: &mut Exposition, sample: &Sample) {
    let report = sample.node.quorum.as_ref();
    let disagrees = report.map(|it| f64::from(u8::from(it.clock_disagrees)));
    out.single("corelane_clock_disagrees", "1 if other nodes have another time.", disagrees);
    let skew = report.map(|it| it.clock_skew_ms as f64 / 1e3);
    out.single("corelane_clock_skew_seconds", "How far it is ahead of the cluster's time.", skew);
}

fn unhealthy_brokers(out: &mut Exposition, sample: &Sample) {
    let all = || sample.node.image().into_iter().flat_map(|image| image.demotions());
    let each = all().map(|it| (labels([("broker", &it.broker), ("cause", &it.cause.name())]), 1.0));
    out.family("corelane_broker_unhealthy", "1 for each broker that is found unhealthy.", each);
    let demoted = sample.node.image().map(|_| all().filter(|it| it.is_enforced()).count() as f64);
    out.single("corelane_demoted_brokers", "The unhealthy brokers that are demoted.", demoted);
}

fn disks(out: &mut Exposition, sample: &Sample) {
    let flag = |holds: bool| f64::from(u8::from(holds));
    let is_stalled = sample.node.quorum.as_ref().map(|it| flag(it.is_metadata_stalled));
    out.single("corelane_metadata_stalled", "1 if the metadata log cannot be written.", is_stalled);
    let each = sample.node.data.iter().take(1).flat_map(|shard| &shard.log_dirs);
    let each = each.map(|it| (labels([("path", &it.path.display())]), flag(it.is_full)));
    out.family("corelane_log_dir_full", "1 if it takes no records for lack of space.", each);
    let wait = sample.node.data.iter().map(|shard| shard.compaction.wait).max();
    let help = "The longest time for which a log has been due for compaction.";
    out.single("corelane_compaction_wait_seconds", help, wait.map(|it| it.as_secs_f64()));
    for (definitions, divisor) in [(&DISK[..], 1.0), (&DISK_MICROS, 1e6)] {
        for (name, help, value) in definitions {
            let each = sample.node.log_dirs().map(|(it, work)| {
                (labels([("path", &it.path.display())]), value(&work) as f64 / divisor)
            });
            out.family(&format!("corelane_log_dir_{name}"), help, each);
        }
    }
}

fn quorum_lag(out: &mut Exposition, sample: &Sample) {
    let Some(raft) = sample.node.quorum.as_ref().and_then(|it| it.raft.as_ref()) else { return };
    let each = raft.progress.iter().filter_map(|replica| {
        let lag = (raft.log_end_offset.0 - replica.log_end_offset?.0).max(0);
        Some((labels([("replica", &replica.id)]), lag as f64))
    });
    out.family("corelane_quorum_replica_lag", "Metadata records behind this leader.", each);
}

fn partitions(out: &mut Exposition, sample: &Sample) {
    let size = sample.node.replicas().size_bytes as f64;
    out.single("corelane_log_size_bytes", "Bytes in all partition logs.", size);
    let led = exported_replicas(sample).into_iter().filter(|it| it.is_leader);
    let led = led.map(|it| (partition_labels(it), it.high_watermark.0 as f64));
    out.family("corelane_partition_high_watermark", "The high watermark, on the leader.", led);
}

fn groups(out: &mut Exposition, sample: &Sample) {
    let groups = exported_groups(sample);
    let members =
        groups.iter().map(|it| (labels([("group", &shown(&it.id))]), f64::from(it.members)));
    out.family("corelane_consumer_group_members", "Members of the group.", members);
    let info = groups.iter().map(|it| {
        (labels([("group", &shown(&it.id)), ("type", &it.kind), ("state", &it.state)]), 1.0)
    });
    out.family("corelane_consumer_group_info", "The group's type and state.", info);
    let groups = groups_with_offsets(sample);
    let committed =
        groups.iter().flat_map(|group| per_offset(group, |it| Some(it.offset.0 as f64)));
    out.family("corelane_consumer_group_committed_offset", "The committed offset.", committed);
    let lag_of = sample.node.consumer_lag(sample.identity.node_id);
    let lags = groups.iter().flat_map(|group| per_offset(group, |it| Some(lag_of(it)? as f64)));
    out.family("corelane_consumer_group_lag", "Records after the committed offset.", lags);
}

/// The groups whose offsets are exported. The limit omits whole groups, so no sum is too low.
fn groups_with_offsets(sample: &Sample) -> Vec<&GroupReport> {
    let mut groups = exported_groups(sample);
    groups.retain(|it| !it.is_share());
    retain_whole(&mut groups, OFFSETS_MAX, |it| it.offsets.len());
    groups
}

/// A series for each position of the group. None at all if a value is unknown, because their sum
/// would be too low.
fn per_offset(
    group: &GroupReport,
    value: impl Fn(&CommittedOffset) -> Option<f64>,
) -> Vec<(Labels, f64)> {
    let id = shown(&group.id);
    let series = group.offsets.iter().filter(|it| it.offset.0 >= 0).map(|it| {
        let labels = labels([("group", &id), ("topic", &it.topic), ("partition", &it.partition)]);
        Some((labels, value(it)?))
    });
    series.collect::<Option<_>>().unwrap_or_default()
}

fn transactions(out: &mut Exposition, sample: &Sample) {
    let (ids, open) =
        (sum(sample, |it| it.transactions.ids), sum(sample, |it| it.transactions.open));
    out.single("corelane_transactional_ids", "Coordinated transactional ids.", ids as f64);
    out.single("corelane_transactions_open", "Transactions not yet completed.", open as f64);
    let oldest = sample.open_transactions().first().map_or(0.0, |(age, _)| age.as_secs_f64());
    out.single("corelane_transaction_oldest_open_seconds", "Age of the oldest, or 0.", oldest);
}

fn share_state(out: &mut Exposition, sample: &Sample) {
    let mut single = |name: &str, help: &str, value: u64| out.single(name, help, value as f64);
    let partitions = sum(sample, |it| it.share_state.partitions);
    single("corelane_share_state_partitions", "Coordinated share partitions.", partitions);
    let writes = sum(sample, |it| it.share_state.writes);
    single("kafka_server_share_coordinator_metrics_write_total", "Share state writes.", writes);
    let written = sum(sample, |it| it.dead_letters.written);
    single("corelane_dead_letters_written_total", "Records in dead-letter topics.", written);
    let failed = sum(sample, |it| it.dead_letters.failed);
    single("corelane_dead_letters_failed_total", "Dead letters that were given up.", failed);
}

fn omitted(
    out: &mut Exposition,
    sample: &Sample,
    shares: super::share::Omitted,
    tiers: super::tiering::Omitted,
) {
    let beyond = |count: usize, limit: usize| count.saturating_sub(limit) as u64;
    let groups = sample.groups();
    let offsets: usize =
        groups.values().filter(|it| !it.is_share()).map(|it| it.offsets.len()).sum();
    let listed: usize = groups_with_offsets(sample).iter().map(|it| it.offsets.len()).sum();
    let partitions = beyond(sample.node.partitions().count(), PARTITIONS_MAX);
    let offsets = beyond(offsets, listed);
    let each = [
        ("topic", omitted_topics(sample)),
        ("partition", partitions),
        ("group", beyond(groups.len(), GROUPS_MAX) + sum(sample, |it| it.groups.omitted)),
        ("offset", offsets + sum(sample, |it| it.groups.offsets_omitted)),
        ("share_partition", shares.stored),
        ("led_share_partition", shares.led),
        ("tiered_topic", tiers.topics),
        ("tiered_partition", tiers.partitions),
        ("client_quota", sum(sample, |it| it.quotas_omitted)),
    ];
    let each = each.map(|(kind, count)| (labels([("kind", &kind)]), count as f64));
    out.family("corelane_metrics_omitted", "Objects beyond the limits on series.", each);
}

/// A shard lists every topic that it hosts until it has [`TOPICS_MAX`]. Several shards can omit the
/// same topic, so the metadata tells how many are missing.
fn omitted_topics(sample: &Sample) -> u64 {
    let (listed, node) = (sample.node.topics(), sample.identity.node_id);
    let image = sample.node.image().filter(|_| listed.len() >= TOPICS_MAX);
    let unlisted = image.iter().flat_map(|it| it.topics().values()).filter(|topic| {
        !listed.contains_key(&*topic.name)
            && topic.partitions.values().any(|it| it.replicas.contains(&node))
    });
    (listed.len().saturating_sub(TOPICS_MAX) + unlisted.count()) as u64
}

fn sum(sample: &Sample, value: fn(&DataReport) -> u64) -> u64 {
    sample.node.data.iter().map(|shard| value(shard)).sum()
}
