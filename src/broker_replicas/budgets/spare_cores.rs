//! How much room each data shard has for validating the batches of others (decision 0091).

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};

use base::{Duration, Instant, ShardId, SharedMemory};

/// Delegated batches that one shard holds. A stuck shard returns no slot, and so gets no more.
pub(crate) const JOBS_MAX: usize = 8;
/// A shard publishes its load only while it runs, so an older value means that it sleeps.
const LOAD_LIFETIME: Duration = io_api::BUSY_SAMPLE_INTERVAL.saturating_mul(3);

#[derive(Debug)]
pub(crate) struct SpareCores {
    cores: Box<[Core]>,
    /// The workers that one owner uses at a time. More would only compete for the same cores.
    pub(crate) workers_max: usize,
    /// The memory for rebuilt batches that wait for their owners. They can be far larger than the
    /// requests, which are all that the request budget covers.
    pub(crate) rebuilt: SharedMemory,
}

/// The load is only a hint, so its two fields need not change together.
#[derive(Debug)]
struct Core {
    load_bits: AtomicU32,
    expires_at_nanos: AtomicU64,
    slots: SharedMemory,
}

impl SpareCores {
    pub(crate) fn new(data_shards: u16, data_cores: usize, rebuilt_bytes_max: usize) -> Self {
        let core = |_| Core {
            load_bits: 0.into(),
            expires_at_nanos: 0.into(),
            slots: SharedMemory::new(JOBS_MAX),
        };
        let rebuilt = SharedMemory::new(rebuilt_bytes_max);
        let workers_max = data_cores.saturating_sub(1);
        Self { cores: (0..data_shards).map(core).collect(), workers_max, rebuilt }
    }

    /// `load` is the share of a core that the shard's own partitions and connections need.
    pub(crate) fn publish(&self, now: Instant, shard: ShardId, load: f32) {
        let core = &self.cores[usize::from(shard.0)];
        core.load_bits.store(load.to_bits(), Relaxed);
        core.expires_at_nanos.store((now + LOAD_LIFETIME).as_nanos(), Relaxed);
    }

    pub(crate) fn loads(&self, now: Instant) -> impl Iterator<Item = (ShardId, f32)> {
        (0..).map(ShardId).zip(&self.cores).map(move |(shard, core)| {
            let is_current = now.as_nanos() < core.expires_at_nanos.load(Relaxed);
            (shard, if is_current { f32::from_bits(core.load_bits.load(Relaxed)) } else { 0.0 })
        })
    }

    /// One is lent for each batch that the shard has been sent and has not finished.
    pub(crate) fn slots(&self, shard: ShardId) -> &SharedMemory {
        &self.cores[usize::from(shard.0)].slots
    }
}
