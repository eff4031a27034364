//! The broker's recent traffic, which a tagged field requests instead of the directories.

use base::{ShardId, SortedMap};
use broker_shard::handlers::exchange::{Continuation, Exchange};
use cluster_state::{Traffic, TrafficRates};
use protocol::extensions::TRAFFIC_TAG;
use protocol::{DescribeLogDirsRequest, DescribeLogDirsResponse, UnknownTags};
use shard_messages::typed::RecentTraffic;
use telemetry::{TRAFFIC_INTERVAL_MS, TrafficCounters, TrafficSample};

#[derive(Debug, Default)]
struct DescribeTraffic {
    /// By time, the number of shards that have a sample, and the sum of those.
    sums: SortedMap<i64, (usize, TrafficCounters)>,
    replies: usize,
}

pub(super) fn handle(exchange: &mut Exchange<'_>) {
    // Without an admin listener nothing is counted.
    if exchange.cx.setup.report_interval.is_none() {
        return exchange.respond::<DescribeLogDirsRequest>(DescribeLogDirsResponse::default());
    }
    exchange.wait(Box::<DescribeTraffic>::default());
    for to in (0..exchange.cx.setup.data_shards).map(ShardId) {
        exchange.send::<DescribeTraffic>(to, RecentTraffic);
    }
}

impl Continuation for DescribeTraffic {
    type Request = RecentTraffic;

    fn on_reply(
        mut self: Box<Self>,
        exchange: &mut Exchange<'_>,
        _: ShardId,
        samples: Vec<TrafficSample>,
    ) {
        for (time_ms, counters) in samples {
            let (shards, sum) = self.sums.entry(time_ms).or_default();
            *shards += 1;
            *sum += counters;
        }
        self.replies += 1;
        if self.replies < usize::from(exchange.cx.setup.data_shards) {
            return exchange.wait(self);
        }
        let complete = || self.sums.iter().filter(|(_, (shards, _))| *shards == self.replies);
        let points = complete().zip(complete().skip(1));
        let points = points.map(|((_, from), (time_ms, to))| (*time_ms, rates(from.1, to.1)));
        let traffic = Traffic { points: points.collect() };
        let field = traffic.encode(exchange.cx.now.wall_ms, TRAFFIC_INTERVAL_MS);
        let unknown_tags = UnknownTags(vec![(TRAFFIC_TAG, field.into())]);
        let response = DescribeLogDirsResponse { unknown_tags, ..Default::default() };
        exchange.respond::<DescribeLogDirsRequest>(response);
    }
}

fn rates(from: TrafficCounters, to: TrafficCounters) -> TrafficRates {
    let rate =
        |from: u64, to: u64| to.saturating_sub(from) as f64 * 1e3 / TRAFFIC_INTERVAL_MS as f64;
    TrafficRates {
        records_in: rate(from.records_in, to.records_in),
        bytes_in: rate(from.bytes_in, to.bytes_in),
        bytes_out: rate(from.bytes_out, to.bytes_out),
        replication_bytes_out: rate(from.replication_bytes_out, to.replication_bytes_out),
        produce_errors: rate(from.produce_errors, to.produce_errors),
    }
}
