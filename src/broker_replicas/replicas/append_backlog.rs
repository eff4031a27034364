//! Spreads the batches of large Produce requests over turns.
//!
//! Each partition keeps its order: a later batch waits behind those of its partition that are here.
//! To everything else, a waiting batch is one that has not arrived yet.

use std::collections::VecDeque;

use base::Map;
use io_api::{Tunable, Tuning};
use records::BatchHeader;
use shard_messages::{AppendPartition, PartitionKey};

use super::append::ClientBatch;

/// The `weight` that one turn appends for large requests.
pub const APPENDS_PER_TURN: Tunable = Tunable::new("appends", 1, 256);
/// Checking and writing this many bytes takes as long as a further write.
const BYTES_PER_APPEND: usize = 8 << 10;
/// Checking a record takes as long as this many bytes.
const BYTES_PER_RECORD: usize = 20;

/// The cost of a batch, in appends of small batches.
#[inline]
pub(super) fn weight(part: &AppendPartition) -> usize {
    let count = part.records.first_chunk().map_or(0, |it| BatchHeader::read(it).record_count);
    let bytes = part.records.len() + count.cast_unsigned() as usize * BYTES_PER_RECORD;
    1 + bytes / BYTES_PER_APPEND
}

/// The home shards' memory budgets bound it: records stay charged until they are written.
#[derive(Debug, Default)]
pub(super) struct AppendBacklog {
    batches: VecDeque<ClientBatch>,
    /// How many of them each partition has.
    counts: Map<PartitionKey, usize>,
    /// The weight that small requests have added in this turn. It extends the slice, or a steady
    /// stream of them could outrun the backlog.
    extra: usize,
}

impl AppendBacklog {
    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    pub(super) fn contains(&self, key: PartitionKey) -> bool {
        self.counts.contains_key(&key)
    }

    /// Returns the batch if it need not wait. `request_weight` is that of its whole request.
    #[inline]
    pub(super) fn admit(
        &mut self,
        batch: ClientBatch,
        request_weight: usize,
        tuning: Tuning,
    ) -> Option<ClientBatch> {
        let is_small = request_weight <= APPENDS_PER_TURN.count(tuning);
        if is_small && (self.is_empty() || !self.counts.contains_key(&batch.part.key)) {
            return Some(batch);
        }
        self.extra += if is_small { weight(&batch.part) } else { 0 };
        self.push(batch);
        None
    }

    /// The weight to [`Self::pop`] in this turn.
    pub(super) fn take_slice_weight(&mut self, tuning: Tuning) -> usize {
        APPENDS_PER_TURN.count(tuning) + std::mem::take(&mut self.extra)
    }

    pub(super) fn pop(&mut self) -> Option<ClientBatch> {
        let batch = self.batches.pop_front()?;
        let count = self.counts.get_mut(&batch.part.key).expect("every batch is counted");
        *count -= 1;
        if *count == 0 {
            self.counts.remove(&batch.part.key);
        }
        if self.is_empty() {
            // Releases the memory.
            *self = Self::default();
        }
        Some(batch)
    }

    #[cold]
    fn push(&mut self, batch: ClientBatch) {
        *self.counts.entry(batch.part.key).or_default() += 1;
        self.batches.push_back(batch);
    }
}
