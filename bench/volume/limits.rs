//! When a volume completes a request. The limits are a fifth of those of a default AWS gp3 volume,
//! so that the disks of three nodes saturate before two cores do.

use std::time::Duration;

const BYTES_PER_SECOND: u32 = 25_000_000;
const OPERATIONS_PER_SECOND: u32 = 600;
/// A larger request counts as several operations.
const OPERATION_BYTES_MAX: u32 = 256 << 10;
const LATENCY: Duration = Duration::from_millis(1);
/// An idle volume saves up the allowance of this much time.
const BURST: Duration = Duration::from_millis(50);

/// Two token buckets that reads and writes share. Each is the time at which it is full again.
#[derive(Debug, Default)]
pub(super) struct Limits {
    bytes: Duration,
    operations: Duration,
}

impl Limits {
    /// The completion time of a request that arrives at `now`. Requests complete in order.
    pub(super) fn admit(&mut self, now: Duration, bytes: u32) -> Duration {
        let take = |full_at: &mut Duration, tokens: u32, per_second: u32| {
            *full_at = now.max(*full_at) + Duration::from_secs(tokens.into()) / per_second;
        };
        take(&mut self.bytes, bytes, BYTES_PER_SECOND);
        take(&mut self.operations, bytes.div_ceil(OPERATION_BYTES_MAX), OPERATIONS_PER_SECOND);
        self.bytes.max(self.operations).saturating_sub(BURST).max(now) + LATENCY
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tighter_limit_delays_requests_beyond_a_short_burst() {
        let cases: [(_, &[_], _); 6] = [
            ("one request", &[(1, 4_096)], 1.0),
            ("a burst", &[(30, 4_096)], 1.0),
            ("operations", &[(630, 4_096)], 1_001.0),
            ("bandwidth", &[(105, 250_000)], 1_001.0),
            ("full operations", &[(600, 512), (30, 256 << 10)], 1_001.0),
            ("split operations", &[(600, 512), (30, 257 << 10)], 1_051.0),
        ];
        let (mut limits, mut now) = (Limits::default(), Duration::ZERO);
        for (name, requests, expected_ms) in cases {
            now += Duration::from_secs(60);
            let sizes = requests.iter().flat_map(|&(count, bytes)| vec![bytes; count]);
            let ends = Vec::from_iter(sizes.map(|bytes| limits.admit(now, bytes) - now));
            assert!(ends.is_sorted(), "{name}");
            assert_eq!((ends.last().unwrap().as_secs_f64() * 1e3).round(), expected_ms, "{name}");
        }
    }
}
