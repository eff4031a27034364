//! What the owner of a batch shares with the shard that validates it.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock, Weak};

use base::{Duration, Instant, Loan, Now, ShardId};
use bytes::Bytes;
use io_api::Tunable;
use records::{Batch, MaxTimestamp};

use crate::logs::PartitionConfig;

/// The work that a shard does on delegated batches per turn.
pub(crate) const SLICE: Tunable = Tunable::new("delegated slice", 20, 128 << 10);
/// The owner takes a batch back if its worker has made no progress for this long.
pub(crate) const SILENCE_MAX: Duration = Duration::from_millis(10);

/// The owner cancels a job by dropping it.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) records: Bytes,
    pub(super) config: Arc<PartitionConfig>,
    /// The time against which the records' timestamps are checked.
    pub(super) created: Now,
    pub(super) worker: ShardId,
    /// Set once by the worker. `None` if the batch is invalid, or the node lacks memory for it.
    pub(super) outcome: OnceLock<Option<Accepted>>,
    progress_at_nanos: AtomicU64,
}

/// A valid batch, ready to be appended.
#[derive(Debug)]
pub(super) struct Accepted {
    pub(super) batch: Batch,
    pub(super) max_timestamp: MaxTimestamp,
    pub(super) work: usize,
    /// The memory of a rebuilt batch.
    pub(super) _memory: Option<Loan>,
}

/// The worker's handle, which keeps no records in memory.
#[derive(Debug)]
pub(super) struct Assignment {
    pub(super) job: Weak<Job>,
    pub(super) owner: ShardId,
    pub(super) _slot: Loan,
}

impl Job {
    pub(super) fn new(
        created: Now,
        records: Bytes,
        config: Arc<PartitionConfig>,
        worker: ShardId,
    ) -> Self {
        let progress_at_nanos = created.mono.as_nanos().into();
        Self { records, config, created, worker, outcome: OnceLock::new(), progress_at_nanos }
    }

    pub(super) fn on_progress(&self, now: Instant) {
        self.progress_at_nanos.store(now.as_nanos(), Relaxed);
    }

    pub(super) fn deadline(&self) -> Instant {
        Instant::from_nanos(self.progress_at_nanos.load(Relaxed)) + SILENCE_MAX
    }
}
