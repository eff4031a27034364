//! Tiered storage. The sums exist on every broker, so that a first failure is an increase.

use std::cmp::Reverse;
use std::iter::once;
use std::ops::AddAssign;

use base::{Duration, SortedMap};
use telemetry::{
    RemoteCounters, RemoteReads, RemoteSizes, StoreFailure, TieredPartition, TieringReport,
};

use super::exposition::{Definition, Exposition, Labels, labels};
use super::kafka::QUANTILES;
use super::{PARTITIONS_MAX, TOPICS_MAX, most_useful};
use crate::history::{RemoteTime, merged, remote_times};
use crate::{History, Sample};

const MANAGER: &str = "kafka_log_remote_remotelogmanager";
const READERS: &str = "kafka_log_remote_remotestoragethreadpool";

const COUNTERS: [Definition<RemoteCounters>; 10] = [
    ("remotecopyrequests_total", "Attempts to copy a segment.", |it| it.copy_requests),
    ("remotecopyerrors_total", "Failed copies.", |it| it.copy_errors),
    ("remotecopybytes_total", "Bytes of copied segments.", |it| it.copy_bytes),
    ("remotefetchrequests_total", "Remote reads.", |it| it.fetch_requests),
    ("remotefetcherrors_total", "Failed remote reads.", |it| it.fetch_errors),
    ("remotefetchbytes_total", "Bytes of remote reads.", |it| it.fetch_bytes),
    ("remotedeleterequests_total", "Attempts to delete a segment.", |it| it.delete_requests),
    ("remotedeleteerrors_total", "Failed deletions.", |it| it.delete_errors),
    ("buildremotelogauxstaterequests_total", "Rebuilds of followers.", |it| it.rebuild_requests),
    ("buildremotelogauxstateerrors_total", "Failed rebuilds.", |it| it.rebuild_errors),
];

const SIZES: [Definition<RemoteSizes>; 7] = [
    ("remotelogsizebytes", "Remote bytes of led partitions.", |it| it.remote_bytes),
    ("remotelogmetadatacount", "Remote segments of led partitions.", |it| it.remote_segments),
    ("remotecopylagbytes", "Bytes of closed segments to copy.", |it| it.copy_lag_bytes),
    ("remotecopylagsegments", "Closed segments to copy.", |it| it.copy_lag_segments),
    ("remotedeletelagbytes", "Remote bytes to delete.", |it| it.delete_lag_bytes),
    ("remotedeletelagsegments", "Remote segments to delete.", |it| it.delete_lag_segments),
    ("remotelogsizecomputationtime", "Milliseconds to refresh the sizes.", |it| it.computation_ms),
];

const RETENTION: [Definition<TieredPartition>; 2] = [
    ("retentionsizeinpercent", "Both tiers, of retention.bytes.", |it| it.retention_percent),
    ("localretentionsizeinpercent", "The disk, of local.retention.bytes.", |it| {
        it.local_retention_percent
    }),
];

const OFFSETS: [Definition<TieredPartition>; 2] = [
    ("local_start_offset", "The first offset on the leader's disk.", |it| {
        it.local_start_offset.0.unsigned_abs()
    }),
    ("remote_end_offset", "The offset after the last copied one.", |it| {
        it.highest_remote_offset.plus(1).0.unsigned_abs()
    }),
];

const READS: [Definition<RemoteReads>; 7] = [
    ("downloads", "Downloads in progress.", |it| it.downloads),
    ("downloaded_bytes_total", "Downloaded bytes.", |it| it.downloaded_bytes),
    ("cache_bytes", "Cached chunks and indexes.", |it| it.cache_bytes),
    ("cache_limit_bytes", "Their limit.", |it| it.cache_limit_bytes),
    ("cache_hits_total", "Reads that needed no download.", |it| it.cache_hits),
    ("cache_misses_total", "Reads that waited for a download.", |it| it.cache_misses),
    ("fetches_throttled_total", "Reads that the quota left empty.", |it| it.throttled),
];

/// What the limits leave without some of its series.
#[derive(Clone, Copy)]
pub(super) struct Omitted {
    pub(super) topics: u64,
    pub(super) partitions: u64,
}

pub(super) fn write(out: &mut Exposition, sample: &Sample, history: &History) -> Omitted {
    let shards = || sample.node.data.iter().filter_map(|shard| shard.tiering.as_ref());
    let sum = |value: &dyn Fn(&TieringReport) -> u64| shards().map(value).sum::<u64>() as f64;
    let name_of = |id| Some(&**sample.node.image()?.topic_name(id)?);
    let counters = shards().flat_map(|it| &it.topics).map(|(id, it)| (name_of(*id), *it));
    let without_counters = by_topic(out, &COUNTERS, counters, |it| {
        let errors = it.copy_errors + it.fetch_errors + it.delete_errors + it.rebuild_errors;
        (errors == 0, magnitude(it.copy_bytes + it.fetch_bytes))
    });
    let partitions = || shards().flat_map(|it| &it.partitions);
    let sizes = partitions().map(|it| (Some(&*it.name.topic), it.sizes));
    let omitted = Omitted {
        topics: by_topic(out, &SIZES, sizes, size_rank).max(without_counters),
        partitions: by_partition(out, partitions()),
    };
    let mut lags = SortedMap::from([("copying", 0)]);
    for (cause, it) in partitions().filter_map(|it| Some((it.cause()?, it))) {
        *lags.entry(cause).or_default() += it.sizes.copy_lag_bytes;
    }
    let lags = lags.iter().map(|(cause, bytes)| (labels([("cause", cause)]), *bytes as f64));
    out.family("corelane_remote_copy_lag_bytes", "Bytes to copy, by the cause.", lags);
    let failures = StoreFailure::ALL.map(|kind| {
        (labels([("error", &kind.name())]), sum(&|it| it.store.failures[kind as usize]))
    });
    out.family("corelane_remote_store_errors_total", "Failed store operations.", failures);
    let waiting = sum(&|it| it.reads.waiting);
    let name = format!("{READERS}_remotelogreadertaskqueuesize");
    out.single(&name, "Reads that wait for a download.", waiting);
    idle_shares(out, &Vec::from_iter(shards()));
    if shards().next().is_some() {
        read_times(out, sample, history);
        throttle_times(out, sample, history);
    }

    let missing = partitions().map(|it| it.sizes.missing_offsets).sum::<u64>() as f64;
    let other_histories = partitions().map(|it| it.sizes.orphaned_bytes).sum::<u64>() as f64;
    let orphaned = other_histories + sum(&|it| it.orphaned_bytes);
    let throttled = sum(&|it| it.copy_throttled.as_millis() as u64) / 1e3;
    let others = [
        ("missing_offsets", "Remote offsets without a recorded segment.", missing),
        ("orphaned_bytes", "Remote segments that no topic reads, and that are kept.", orphaned),
        ("unserved_topics", "Tiered topics, if this broker has no store.", unserved(sample)),
        ("store_operations_total", "Store operations.", sum(&|it| it.store.operations)),
        ("swept_segments_total", "Deleted orphans.", sum(&|it| it.swept_segments)),
        ("copy_throttled_seconds_total", "Time that copies waited for the quota.", throttled),
    ];
    let reads = READS.map(|(name, help, value)| (name, help, sum(&|it| value(&it.reads))));
    for (name, help, value) in others.into_iter().chain(reads) {
        out.single(&format!("corelane_remote_{name}"), help, value);
    }
    omitted
}

/// Those whose copies are delayed are kept longest. Returns how many partitions it omits.
fn by_partition<'a>(out: &mut Exposition, all: impl Iterator<Item = &'a TieredPartition>) -> u64 {
    let led = SortedMap::from_iter(all.map(|it| (&it.name, it)));
    let exported =
        most_useful(&led, PARTITIONS_MAX, |(_, it)| (it.delay.is_none(), size_rank(&it.sizes)));
    let offsets = OFFSETS.map(|it| ("corelane_partition", it));
    for (prefix, (name, help, value)) in
        offsets.into_iter().chain(RETENTION.map(|it| (MANAGER, it)))
    {
        let each = exported.iter().map(|(id, it)| {
            (labels([("topic", &id.topic), ("partition", &id.partition)]), value(it) as f64)
        });
        out.family(&format!("{prefix}_{name}"), help, each);
    }
    (led.len() - exported.len()) as u64
}

/// The largest backlog comes first, and then the largest size.
fn size_rank(sizes: &RemoteSizes) -> impl Ord + use<> {
    (magnitude(sizes.copy_lag_bytes + sizes.delete_lag_bytes), magnitude(sizes.remote_bytes))
}

/// Ranks large numbers first, and keeps similar ones from taking turns.
fn magnitude(bytes: u64) -> Reverse<Option<u32>> {
    Reverse(bytes.checked_ilog10())
}

fn idle_shares(out: &mut Exposition, shards: &[&TieringReport]) {
    let idle = |busy: fn(&TieringReport) -> u64, threads: fn(&TieringReport) -> u64| {
        let (busy, threads) =
            (shards.iter().map(|it| busy(it)).sum::<u64>(), threads(shards.first()?));
        Some(threads.saturating_sub(busy) as f64 / threads.max(1) as f64)
    };
    out.single(
        &format!("{READERS}_remotelogreaderavgidlepercent"),
        "Idle share of the threads for downloads, from 0 to 1.",
        idle(|it| it.reads.downloads, |it| it.reader_threads),
    );
    out.single(
        &format!("{MANAGER}_remotelogmanagertasksavgidlepercent"),
        "Idle share of the threads for copies, from 0 to 1.",
        idle(|it| it.copies, |it| it.copier_threads),
    );
}

fn read_times(out: &mut Exposition, sample: &Sample, history: &History) {
    let name = format!("{MANAGER}_remotelogreaderfetchrateandtimems");
    let all = merged(remote_times(sample), |it| &it.downloads);
    let recent = history.recent_remote(sample, |it| &it.downloads);
    let quantiles = QUANTILES.map(|(label, quantile)| {
        let time = recent.as_ref().map_or(Duration::ZERO, |it| it.quantile(quantile));
        (labels([("quantile", &label)]), time.as_micros() as f64 / 1e3)
    });
    out.family(&name, "Milliseconds of a download, over the last 30 to 60 s.", quantiles);
    out.single(&(name + "_count"), "Downloads.", all.map_or(0, |it| it.count()) as f64);
}

fn throttle_times(out: &mut Exposition, sample: &Sample, history: &History) {
    let quotas: [(_, RemoteTime); 2] =
        [("copy", |it| &it.copy_throttle), ("fetch", |it| &it.fetch_throttle)];
    for (quota, kind) in quotas {
        let recent = history.recent_remote(sample, kind);
        let times = recent.map(|it| [it.sum().div_f64(it.count() as f64), it.quantile(1.0)]);
        for (statistic, time) in ["avg", "max"].into_iter().zip(times.unwrap_or_default()) {
            out.single(
                &format!("kafka_server_remotelogmanager_remote_{quota}_throttle_time_{statistic}"),
                "Milliseconds until the exceeded quota had room, over the last 30 to 60 s.",
                time.as_micros() as f64 / 1e3,
            );
        }
    }
}

fn unserved(sample: &Sample) -> f64 {
    let has_no_store = sample.node.data.iter().any(|shard| shard.tiering.is_none());
    let image = sample.node.image().filter(|_| has_no_store);
    image.map_or(0, |it| it.topics().values().filter(|topic| it.is_tiered(&topic.name)).count())
        as f64
}

/// As in Kafka, the series without a label is the sum. It includes deleted topics. Returns how many
/// topics it omits.
fn by_topic<'a, T: AddAssign + Copy + Default, R: Ord>(
    out: &mut Exposition,
    definitions: &[Definition<T>],
    parts: impl Iterator<Item = (Option<&'a str>, T)>,
    rank: impl Fn(&T) -> R,
) -> u64 {
    let (mut all, mut topics) = (T::default(), SortedMap::<&str, T>::new());
    for (topic, part) in parts {
        all += part;
        if let Some(topic) = topic {
            *topics.entry(topic).or_default() += part;
        }
    }
    let exported = most_useful(&topics, TOPICS_MAX, |(_, it)| rank(it));
    for (name, help, value) in definitions {
        let each =
            exported.iter().map(|(topic, it)| (labels([("topic", topic)]), value(it) as f64));
        let series = once((Labels::new(), value(&all) as f64)).chain(each);
        out.family(&format!("kafka_server_brokertopicmetrics_{name}"), help, series);
    }
    (topics.len() - exported.len()) as u64
}
