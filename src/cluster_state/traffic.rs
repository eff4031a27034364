//! The traffic of brokers during the last minutes (decision 0072).

use std::fmt::Write;

use base::SortedMap;

/// How long the points of a broker that no longer reports them are kept.
const HISTORY_MS: i64 = 300_000;
/// A broker whose last point is further behind the others does not delay the total.
const DELAY_MS_MAX: i64 = 6_000;

/// The traffic of one broker, or of the cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Traffic {
    /// By the end of their interval, in milliseconds since 1970.
    pub points: SortedMap<i64, TrafficRates>,
}

/// Means per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct TrafficRates {
    /// Records from producers.
    pub records_in: f64,
    /// Their bytes.
    pub bytes_in: f64,
    /// Bytes sent to consumers.
    pub bytes_out: f64,
    /// Bytes sent to followers.
    pub replication_bytes_out: f64,
    /// Partitions of Produce requests that got an error.
    pub produce_errors: f64,
}

impl Traffic {
    /// A line with the broker's time and the interval, and one for each point. Later versions may
    /// add numbers to a line.
    pub fn encode(&self, now_ms: i64, interval_ms: i64) -> String {
        let mut text = format!("{now_ms} {interval_ms}");
        for (time_ms, rates) in self.points.iter() {
            let [a, b, c, d, e] = rates.to_array();
            write!(text, "\n{time_ms} {a} {b} {c} {d} {e}").expect("a string accepts any text");
        }
        text
    }

    /// Moves the points to the reader's clock, by whole intervals. None if the field is malformed.
    pub fn decode(field: &[u8], now_ms: i64) -> Option<Self> {
        let mut lines = str::from_utf8(field).ok()?.lines().map(|line| line.split(' '));
        let mut head = lines.next()?.map(|it| it.parse::<i64>().ok());
        let (skew_ms, interval_ms) = (now_ms.checked_sub(head.next()??)?, head.next()??);
        let shift_ms = skew_ms - skew_ms.checked_rem(interval_ms)?;
        let points = lines.map(|mut words| {
            let time_ms = words.next()?.parse::<i64>().ok()?.checked_add(shift_ms)?;
            let mut rate = || words.next()?.parse::<f64>().ok();
            Some((time_ms, TrafficRates::from_array([rate()?, rate()?, rate()?, rate()?, rate()?])))
        });
        Some(Self { points: points.collect::<Option<_>>()? })
    }

    /// The times of its first and last points.
    pub fn span(&self) -> Option<(i64, i64)> {
        Some((*self.points.first_key_value()?.0, *self.points.last_key_value()?.0))
    }

    /// The sum over the brokers. It ends at the last time that all current ones have reported, so
    /// that it does not seem to fall at its end.
    pub fn total(brokers: &SortedMap<i32, Self>) -> Self {
        let ends = || brokers.values().filter_map(|it| Some(it.span()?.1));
        let newest = ends().max().unwrap_or(0);
        let end = ends().filter(|it| newest.saturating_sub(*it) <= DELAY_MS_MAX).min().unwrap_or(0);
        let mut total = Self::default();
        let points = brokers.values().flat_map(|it| it.points.iter());
        for (time_ms, rates) in points.filter(|(time_ms, _)| **time_ms <= end) {
            let sum = total.points.entry(*time_ms).or_default();
            let (before, added) = (sum.to_array(), rates.to_array());
            *sum = TrafficRates::from_array(std::array::from_fn(|it| before[it] + added[it]));
        }
        total
    }

    /// Keeps the points of brokers that have stopped or restarted, so that the past stays complete.
    pub(crate) fn keep_past(
        brokers: &mut SortedMap<i32, Self>,
        earlier: &SortedMap<i32, Self>,
        now_ms: i64,
    ) {
        for (broker, before) in earlier.iter() {
            let first_ms = brokers.get(broker).and_then(Self::span).map(|it| it.0);
            let lost = now_ms - HISTORY_MS..first_ms.unwrap_or(i64::MAX);
            for (time_ms, rates) in before.points.iter().filter(|it| lost.contains(it.0)) {
                brokers.entry(*broker).or_default().points.insert(*time_ms, *rates);
            }
        }
    }
}

impl TrafficRates {
    fn to_array(self) -> [f64; 5] {
        let Self { records_in, bytes_in, bytes_out, replication_bytes_out, produce_errors } = self;
        [records_in, bytes_in, bytes_out, replication_bytes_out, produce_errors]
    }

    fn from_array(rates: [f64; 5]) -> Self {
        let [records_in, bytes_in, bytes_out, replication_bytes_out, produce_errors] = rates;
        Self { records_in, bytes_in, bytes_out, replication_bytes_out, produce_errors }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn traffic(seconds: std::ops::RangeInclusive<i64>) -> Traffic {
        let rates = TrafficRates::from_array([1.0, 2.5, 3.0, 4.0, 5.0]);
        Traffic { points: seconds.step_by(2).map(|it| (it * 1000, rates)).collect() }
    }

    #[test]
    fn points_move_to_the_clock_of_their_reader() {
        let field = traffic(10..=14).encode(15_000, 2_000);
        assert_eq!(Traffic::decode(field.as_bytes(), 16_900), Some(traffic(10..=14)));
        assert_eq!(Traffic::decode(field.as_bytes(), 75_500), Some(traffic(70..=74)));
        for malformed in ["", "1 0", "1 2\n3 4", "1 2\nx 1 1 1 1 1"] {
            assert_eq!(Traffic::decode(malformed.as_bytes(), 0), None, "{malformed}");
        }
    }

    #[test]
    fn the_total_keeps_the_past_of_a_dead_broker_and_waits_for_a_late_one() {
        let mut brokers = [(1, traffic(2..=14)), (2, traffic(2..=12))].into();
        Traffic::keep_past(&mut brokers, &[(3, traffic(0..=4))].into(), 301_000);
        let total = Traffic::total(&brokers);
        let records = Vec::from_iter(total.points.values().map(|it| it.records_in as u64));
        assert_eq!((total.span(), records), (Some((2_000, 12_000)), vec![3, 3, 2, 2, 2, 2]));
    }

    #[test]
    fn traffic_matches_its_stored_bytes() {
        let stored = "15000 2000\n12000 0 0 0 0 0\n14000 1 2.5 3 4 5";
        let rates = TrafficRates {
            records_in: 1.0,
            bytes_in: 2.5,
            bytes_out: 3.0,
            replication_bytes_out: 4.0,
            produce_errors: 5.0,
        };
        let points = SortedMap::from_iter([(12_000, TrafficRates::default()), (14_000, rates)]);
        let traffic = Traffic { points };
        assert_eq!(traffic.encode(15_000, 2_000), stored);
        assert_eq!(Traffic::decode(stored.as_bytes(), 15_000), Some(traffic));
    }
}
