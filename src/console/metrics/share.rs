//! The metrics of share sessions and share partitions, and the lag of share groups.

use base::{CompactSort as _, Offset, PartitionIndex, SortedMap};
use telemetry::{Idleness, LedSharePartition, SharePartitionsReport};

use super::exposition::{Definition, Exposition, Labels, labels};
use super::{SHARE_PARTITIONS_MAX, most_useful, retain_whole};
use crate::Sample;
use crate::sample::{SharePositions, shown};

const TOTALS: [Definition<SharePartitionsReport>; 7] = [
    ("kafka_server_sharesessioncache_sharesessionscount", "Share sessions.", |it| it.sessions),
    ("kafka_server_sharesessioncache_sharepartitionscount", "Their partitions.", |it| {
        it.session_partitions
    }),
    ("corelane_share_partitions", "Led share partitions in memory.", |it| it.partitions),
    ("corelane_share_records_in_flight", "Their in-flight records.", |it| it.in_flight_records),
    ("corelane_share_fetches_waiting", "Waiting fetches, once per shard.", |it| it.waiting_fetches),
    ("corelane_share_locks_expired_total", "Records whose lock expired.", |it| it.expired_locks),
    ("corelane_share_state_failures_total", "Failed reads and writes of state.", |it| {
        it.state_failures
    }),
];

const LED: [Definition<LedSharePartition>; 2] = [
    ("inflightmessagecount", "In-flight records.", |it| it.in_flight_records),
    ("acquisitionlocktimeout_total", "Records whose lock expired.", |it| it.expired_locks),
];

/// With the code of each type in requests. Kafka does not count gaps.
const ACKNOWLEDGE_TYPES: [(usize, &str); 4] =
    [(1, "Accept"), (2, "Release"), (3, "Reject"), (4, "Renew")];

/// The share partitions that the limits leave without series.
#[derive(Clone, Copy)]
pub(super) struct Omitted {
    pub(super) led: u64,
    pub(super) stored: u64,
}

pub(super) fn write(out: &mut Exposition, sample: &Sample) -> Omitted {
    let shards = || sample.node.data.iter().map(|shard| &shard.share_partitions);
    for (name, help, value) in TOTALS {
        out.single(name, help, shards().map(|it| value(it) as f64).sum::<f64>());
    }
    let each = ACKNOWLEDGE_TYPES.map(|(code, name)| {
        (
            labels([("ackType", &name)]),
            shards().map(|it| it.acknowledgements[code] as f64).sum::<f64>(),
        )
    });
    let name = "kafka_server_sharegroupmetrics_recordacknowledgements_total";
    out.family(name, "Acknowledged records.", each);
    Omitted { led: led(out, sample), stored: lag(out, sample) }
}

/// Returns how many share partitions it omits.
fn led(out: &mut Exposition, sample: &Sample) -> u64 {
    let shards = || sample.node.data.iter();
    // A partition that was loaded again while its shard built the report is listed twice.
    let by_name = shards().flat_map(|shard| &shard.led_share_partitions).filter_map(|it| {
        Some(((&*it.group, sample.node.image()?.topic_name(it.topic)?, it.partition), it))
    });
    let by_name = SortedMap::from_iter(by_name);
    let exported = most_useful(&by_name, SHARE_PARTITIONS_MAX, |(_, it)| {
        (it.expired_locks == 0, it.is_idle())
    });
    for (name, help, value) in LED {
        let each = exported.iter().map(|((id, topic, partition), it)| {
            (series_labels(&shown(id), topic, *partition), value(it) as f64)
        });
        out.family(&format!("kafka_server_sharepartitionmetrics_{name}"), help, each);
    }
    let unlisted: u64 = shards().map(|shard| shard.led_share_partitions_omitted).sum();
    unlisted + (by_name.len() - exported.len()) as u64
}

/// That of each share group. Its members count only if this node also coordinates the group.
fn idleness(sample: &Sample) -> SortedMap<&str, Idleness> {
    let mut groups = SortedMap::new();
    for shard in &sample.node.data {
        let stored = shard.share_offsets.listed.iter().map(|it| (&*it.group, it.idleness));
        let coordinated = shard.groups.listed.iter().map(|it| (&*it.id, it.idleness));
        for (id, idleness) in stored.chain(coordinated) {
            let least = groups.entry(id).or_insert(idleness);
            *least = idleness.min(*least);
        }
    }
    groups
}

/// Returns how many share partitions it omits. The least idle groups are kept longest, among those
/// the ones with a lag, and then the ones with progress.
fn lag(out: &mut Exposition, sample: &Sample) -> u64 {
    let (lag_of, idleness) = (sample.node.lag(sample.identity.node_id), idleness(sample));
    let ranked = sample.share_positions().into_iter().map(|(id, positions)| {
        let known = || positions.iter().filter(|(_, offset)| offset.0 >= 0);
        let lags = known().any(|(&(topic, partition), at)| lag_of(topic, partition, *at) > Some(0));
        ((idleness.get(id), !lags, known().all(|(_, at)| at.0 == 0), id), positions)
    });
    let ranked = SortedMap::from_iter(ranked).into_iter();
    let mut groups = Vec::from_iter(ranked.map(|((.., id), positions)| (id, positions)));
    let omitted = retain_whole(&mut groups, SHARE_PARTITIONS_MAX, |(_, it)| it.len());
    groups.compact_sort_by_key(|(id, _)| *id);
    let progress = groups.iter().flat_map(|it| series(it, |_, _, offset| Some(offset.0 as f64)));
    let help = "The start offset plus the acknowledged or archived records after it.";
    out.family("corelane_share_group_progress_offset", help, progress);
    let lag_of = |topic: &str, partition, offset| Some(lag_of(topic, partition, offset)? as f64);
    let lags = groups.iter().flat_map(|it| series(it, lag_of));
    out.family("corelane_share_group_lag", "Records that are not acknowledged or archived.", lags);
    omitted + sample.node.data.iter().map(|shard| shard.share_offsets.omitted).sum::<u64>()
}

/// A series for each position whose value is known. Other nodes have the rest of the group, so
/// omitting all of them would not keep a sum from being too low.
fn series(
    (id, positions): &(&str, SharePositions<'_>),
    value: impl Fn(&str, PartitionIndex, Offset) -> Option<f64>,
) -> Vec<(Labels, f64)> {
    let id = shown(id);
    let known = positions.iter().filter(|(_, offset)| offset.0 >= 0);
    let series = known.filter_map(|((topic, partition), offset)| {
        Some((series_labels(&id, topic, *partition), value(topic, *partition, *offset)?))
    });
    series.collect()
}

fn series_labels(group: &str, topic: &str, partition: PartitionIndex) -> Labels {
    labels([("group", &group), ("topic", &topic), ("partition", &partition)])
}
