//! The metrics of share sessions and share partitions, and the lag of share groups.

use base::{Offset, PartitionIndex};
use telemetry::SharePartitionsReport;

use super::SHARE_PARTITIONS_MAX;
use super::exposition::{Definition, Exposition, Labels, labels};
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

/// With the code of each type in requests. Kafka does not count gaps.
const ACKNOWLEDGE_TYPES: [(usize, &str); 4] =
    [(1, "Accept"), (2, "Release"), (3, "Reject"), (4, "Renew")];

pub(super) fn write(out: &mut Exposition, sample: &Sample) {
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
    lag(out, sample);
}

/// The share partitions that the limits leave without series.
pub(super) fn omitted(sample: &Sample) -> u64 {
    let unlisted: u64 = sample.node.data.iter().map(|shard| shard.share_offsets.omitted).sum();
    unlisted + exported(sample).1
}

fn lag(out: &mut Exposition, sample: &Sample) {
    let (groups, _) = exported(sample);
    let progress = groups.iter().flat_map(|it| series(it, |_, _, offset| Some(offset.0 as f64)));
    let help = "The start offset plus the acknowledged or archived records after it.";
    out.family("corelane_share_group_progress_offset", help, progress);
    let lag_of = sample.node.lag(sample.identity.node_id);
    let lag_of = |topic: &str, partition, offset| Some(lag_of(topic, partition, offset)? as f64);
    let lags = groups.iter().flat_map(|it| series(it, lag_of));
    out.family("corelane_share_group_lag", "Records that are not acknowledged or archived.", lags);
}

/// The groups that fit into the limit, and the number of the others' share partitions.
fn exported(sample: &Sample) -> (Vec<(&str, SharePositions<'_>)>, u64) {
    let (mut groups, mut room, mut omitted) = (Vec::new(), SHARE_PARTITIONS_MAX, 0);
    for (id, positions) in sample.share_positions() {
        if let Some(left) = room.checked_sub(positions.len()) {
            room = left;
            groups.push((id, positions));
        } else {
            omitted += positions.len() as u64;
        }
    }
    (groups, omitted)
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
        let labels = labels([("group", &id), ("topic", topic), ("partition", partition)]);
        Some((labels, value(topic, *partition, *offset)?))
    });
    series.collect()
}
