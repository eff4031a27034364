//! A shard's traffic during the last minutes, for the charts of any node's console (decision 0072).

use std::collections::VecDeque;

use crate::data::TopicCounters;
use crate::summable::summable;

/// Samples are taken at the multiples of this time since 1970, so that shards and brokers agree.
pub const TRAFFIC_INTERVAL_MS: i64 = 2_000;
/// Five minutes.
const INTERVALS_MAX: i64 = 150;

summable! {
    /// Some of the [`TopicCounters`], over all topics.
    TrafficCounters {
        /// Records appended as the leader.
        records_in,
        /// Bytes appended as the leader.
        bytes_in,
        /// Bytes of records sent to consumers.
        bytes_out,
        /// Bytes of records sent to followers.
        replication_bytes_out,
        /// Partitions of Produce requests that got an error.
        produce_errors,
    }
}

/// The cumulative counters at a time in milliseconds since 1970.
pub type TrafficSample = (i64, TrafficCounters);

/// Interpolates the samples from the totals of a shard's reports.
#[derive(Debug, Default)]
pub struct TrafficHistory {
    latest: Option<TrafficSample>,
    samples: VecDeque<TrafficSample>,
}

impl TrafficHistory {
    /// Starts again if the clock has gone back, or has advanced by more than the history.
    pub fn record(&mut self, now_ms: i64, total: TopicCounters) {
        let now = TrafficCounters {
            records_in: total.messages_in,
            bytes_in: total.bytes_in,
            bytes_out: total.bytes_out,
            replication_bytes_out: total.replication_bytes_out,
            produce_errors: total.failed_produce_requests,
        };
        let Some((before_ms, before)) = self.latest.replace((now_ms, now)) else {
            // The counters began at zero, so the traffic of the first interval is known too.
            let start_ms = now_ms - now_ms.rem_euclid(TRAFFIC_INTERVAL_MS);
            return self.samples.push_back((start_ms, TrafficCounters::default()));
        };
        if !(0..=INTERVALS_MAX * TRAFFIC_INTERVAL_MS).contains(&now_ms.saturating_sub(before_ms)) {
            return self.samples.clear();
        }
        let [first, last] = [before_ms, now_ms].map(|ms| ms.div_euclid(TRAFFIC_INTERVAL_MS));
        for time_ms in (first + 1..=last).map(|index| index * TRAFFIC_INTERVAL_MS) {
            let share = (time_ms - before_ms) as f64 / (now_ms - before_ms) as f64;
            let at = |from: u64, to: u64| from + (to.saturating_sub(from) as f64 * share) as u64;
            if self.samples.len() > INTERVALS_MAX as usize {
                self.samples.pop_front();
            }
            let counters = TrafficCounters {
                records_in: at(before.records_in, now.records_in),
                bytes_in: at(before.bytes_in, now.bytes_in),
                bytes_out: at(before.bytes_out, now.bytes_out),
                replication_bytes_out: at(before.replication_bytes_out, now.replication_bytes_out),
                produce_errors: at(before.produce_errors, now.produce_errors),
            };
            self.samples.push_back((time_ms, counters));
        }
    }

    /// One for each interval, oldest first.
    pub fn samples(&self) -> Vec<TrafficSample> {
        self.samples.iter().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_aligned_bounded_and_dropped_when_the_clock_jumps() {
        let mut history = TrafficHistory::default();
        let mut record = |ms: i64| {
            history.record(ms, TopicCounters { bytes_in: ms as u64 * 3, ..Default::default() });
            Vec::from_iter(history.samples().into_iter().map(|(ms, it)| (ms, it.bytes_in)))
        };
        assert_eq!(record(1_000), [(0, 0)]);
        assert_eq!(record(3_000), [(0, 0), (2_000, 6_000)]);
        assert_eq!(record(7_000)[1..], [(2_000, 6_000), (4_000, 12_000), (6_000, 18_000)]);
        let full = record(307_000);
        assert_eq!((full.len(), full[0].0), (151, 6_000));
        assert_eq!(record(306_000), []);
        assert_eq!(record(900_000), []);
    }
}
