//! Whether Kafka brokers replicate from this node, which then pipelines no Produce requests
//! (decision 0087).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base::{Duration, Instant};

/// Twice the default of `replica.lag.time.max.ms`, for which a silent follower stays in the ISR.
const PRESENCE: Duration = Duration::from_secs(60);
/// Every shard reads the value for each request, so it changes only this often.
const RESOLUTION: Duration = Duration::from_secs(1);

/// The time until which there are such followers, in nanoseconds. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct KafkaFollowers(Arc<AtomicU64>);

impl KafkaFollowers {
    /// One of them has fetched.
    pub fn on_fetch(&self, now: Instant) {
        if !self.exist(now + PRESENCE) {
            self.0.fetch_max((now + PRESENCE + RESOLUTION).as_nanos(), Ordering::Relaxed);
        }
    }

    #[inline]
    pub fn exist(&self, now: Instant) -> bool {
        now.as_nanos() < self.0.load(Ordering::Relaxed)
    }
}
