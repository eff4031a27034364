//! The metrics of share sessions and share partitions.

use telemetry::SharePartitionsReport;

use super::exposition::{Definition, Exposition, labels};
use crate::Sample;

const TOTALS: [Definition<SharePartitionsReport>; 6] = [
    ("kafka_server_sharesessioncache_sharesessionscount", "Share sessions.", |it| it.sessions),
    ("kafka_server_sharesessioncache_sharepartitionscount", "Their partitions.", |it| {
        it.session_partitions
    }),
    ("corelane_share_partitions", "Led share partitions in memory.", |it| it.partitions),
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
}
