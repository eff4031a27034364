//! Spreads a node's uploads over time, so that they do not saturate its disks and network.
//!
//! The rate doubles for as long as uploads continue. An occasional segment is copied gently, and a
//! backlog is limited only by `upload.rate.limit.bytes.per.second`.

use std::time::{Duration, Instant};

const INITIAL_BYTES_PER_SECOND: f64 = (128 << 20) as f64;
const DOUBLING_TIME: Duration = Duration::from_secs(5);
/// After a pause of this length, the rate is the initial one again.
const IDLE_TIME: Duration = Duration::from_secs(1);

pub(crate) struct Pacer {
    rate_max: f64,
    busy_since: Instant,
    /// When the bytes reserved so far have had their time.
    free_at: Instant,
}

impl Pacer {
    pub(crate) fn new(now: Instant, rate_max: Option<u64>) -> Self {
        Self { rate_max: rate_max.unwrap_or(u64::MAX) as f64, busy_since: now, free_at: now }
    }

    /// How long to wait before reading `bytes`.
    pub(crate) fn reserve(&mut self, now: Instant, bytes: usize) -> Duration {
        if now >= self.free_at + IDLE_TIME {
            self.busy_since = now;
        }
        let start = self.free_at.max(now);
        let doublings = (start - self.busy_since).div_duration_f64(DOUBLING_TIME);
        let rate = (INITIAL_BYTES_PER_SECOND * doublings.exp2()).min(self.rate_max);
        self.free_at = start + Duration::from_secs_f64(bytes as f64 / rate);
        start - now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The whole seconds that each of a series of 1 GiB segments takes.
    fn seconds(rate_max: Option<u64>, pause: Duration) -> [u64; 4] {
        let mut now = Instant::now();
        let mut pacer = Pacer::new(now, rate_max);
        std::array::from_fn(|_| {
            now += pause;
            let start = now;
            (0..1024).for_each(|_| now += pacer.reserve(now, 1 << 20));
            (now - start).as_secs_f64().round() as u64
        })
    }

    #[test]
    fn the_rate_grows_with_a_backlog_up_to_the_limit() {
        assert_eq!(seconds(None, 2 * IDLE_TIME), [5; 4]);
        assert_eq!(seconds(None, Duration::ZERO), [5, 3, 2, 2]);
        assert_eq!(seconds(Some(16 << 20), Duration::ZERO), [64; 4]);
    }
}
