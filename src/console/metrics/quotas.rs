//! Kafka's metrics of client quotas (`ClientQuotaManager`).

use telemetry::QuotaReport;

use super::exposition::{Exposition, Labels, labels};
use crate::Sample;
use crate::sample::shown;

/// The quota, Kafka's type, the name of its usage, and the factor for that metric's unit.
const QUOTAS: [(&str, &str, &str, f64); 3] = [
    ("producer_byte_rate", "produce", "byte_rate", 1.0),
    ("consumer_byte_rate", "fetch", "byte_rate", 1.0),
    ("request_percentage", "request", "request_time", 100.0),
];

pub(super) fn write(out: &mut Exposition, sample: &Sample) {
    let shards = || sample.node.data.iter();
    let all = || shards().flat_map(|shard| &shard.quotas);
    for (index, (quota, kind, usage, factor)) in QUOTAS.into_iter().enumerate() {
        let (prefix, own) =
            (format!("kafka_server_{kind}"), || all().filter(|it| it.quota == quota));
        let each = own().map(|it| (entity(it), it.rate * factor));
        out.family(&format!("{prefix}_{usage}"), &format!("The recent use of {quota}."), each);
        let each = own().map(|it| (entity(it), it.throttle_time.as_secs_f64() * 1e3));
        out.family(&format!("{prefix}_throttle_time"), "The mean of recent delays, in ms.", each);
        let delayed = shards().map(|it| it.server.throttled_connections[index] as f64);
        let help = "Connections that the quota is delaying.";
        out.single(&format!("{prefix}_queue_size"), help, delayed.reduce(|sum, it| sum + it));
    }
    let each =
        all().map(|it| ([labels([("quota", &it.quota)]), entity(it)].concat(), it.rate / it.limit));
    out.family("corelane_client_quota_used_ratio", "The recent use, divided by the quota.", each);
}

fn entity(report: &QuotaReport) -> Labels {
    labels([("user", &shown(&report.user)), ("client_id", &shown(&report.client_id))])
}
