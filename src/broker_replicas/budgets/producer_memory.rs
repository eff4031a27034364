//! The memory for the producer state of all logs (decision 0095).
//!
//! While it is exceeded, the shards expire producers early. They advance together, in steps from
//! the node's oldest producer, so that no shard removes recent ones while another has old ones.

use base::{Locked, ShardId, SharedMemory};
use commitlog::RETRY_WINDOW_MS;

/// A step covers this fraction of the time in which producers could be expired.
const STEP_DIVISOR: i64 = 16;
const STEP_MS_MIN: i64 = 10_000;

#[derive(Debug)]
pub(crate) struct ProducerMemory {
    /// Each shard charges what it has last measured. Nobody waits for it.
    pub(crate) bytes: SharedMemory,
    state: Locked<State>,
}

#[derive(Debug, Default)]
struct State {
    /// For each shard, a time before which none of its idle producers has last written.
    oldest_ms: Vec<i64>,
    expired_early: u64,
}

impl ProducerMemory {
    pub(crate) fn new(bytes_max: usize, shards: u16) -> Self {
        let state = Locked::<State>::default();
        state.with(|it| it.oldest_ms = vec![i64::MIN; usize::from(shards)]);
        Self { bytes: SharedMemory::new(bytes_max), state }
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        self.bytes.used() > self.bytes.limit()
    }

    /// The next step: producers that last wrote before this time may expire early.
    pub(crate) fn early_before_ms(&self, now_ms: i64) -> i64 {
        let oldest_ms = self.state.with(|it| it.oldest_ms.iter().copied().min()).unwrap_or(now_ms);
        let range_ms = now_ms.saturating_sub(RETRY_WINDOW_MS).saturating_sub(oldest_ms);
        oldest_ms.saturating_add(STEP_MS_MIN.max(range_ms / STEP_DIVISOR))
    }

    /// A shard has checked all its logs.
    pub(crate) fn on_checked(&self, shard: ShardId, oldest_ms: i64, expired_early: usize) {
        self.state.with(|state| {
            if let Some(slot) = state.oldest_ms.get_mut(usize::from(shard.0)) {
                *slot = oldest_ms;
            }
            state.expired_early += expired_early as u64;
        });
    }

    /// How many producers have expired early since the start.
    pub(crate) fn expired_early(&self) -> u64 {
        self.state.with(|it| it.expired_early)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_starts_at_the_oldest_producer_of_all_shards() {
        let (memory, now_ms) = (ProducerMemory::new(0, 2), RETRY_WINDOW_MS + 1_600_000);
        memory.on_checked(ShardId(0), 800_000, 0);
        assert!(memory.early_before_ms(now_ms) < 0, "the other shard may have older ones");
        for (oldest_ms, expected) in [(0, 100_000), (1_000_000, 850_000)] {
            memory.on_checked(ShardId(1), oldest_ms, 3);
            assert_eq!(memory.early_before_ms(now_ms), expected);
        }
        assert_eq!(memory.expired_early(), 6);
    }
}
