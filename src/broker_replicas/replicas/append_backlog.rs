//! Spreads the batches of large Produce requests over turns.
//!
//! Each partition keeps its order: a later batch waits behind those of its partition that are here.
//! To everything else, a waiting batch is one that has not arrived yet.

use std::collections::VecDeque;

use base::Map;
use io_api::{Tunable, Tuning};
use shard_messages::PartitionKey;

use super::append::ClientBatch;

/// Batches that one turn appends for large requests. Each costs a write.
pub const APPENDS_PER_TURN: Tunable = Tunable::new("appends", 1, 256);

/// The home shards' memory budgets bound it: records stay charged until they are written.
#[derive(Debug, Default)]
pub(super) struct AppendBacklog {
    batches: VecDeque<ClientBatch>,
    /// How many of them each partition has.
    counts: Map<PartitionKey, usize>,
    /// Batches of small requests that this turn has added. They extend its slice, or a steady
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

    /// Returns the batch if it need not wait. Its request has `request_len` batches.
    #[inline]
    pub(super) fn admit(
        &mut self,
        batch: ClientBatch,
        request_len: usize,
        tuning: Tuning,
    ) -> Option<ClientBatch> {
        let is_small = request_len <= APPENDS_PER_TURN.count(tuning);
        if is_small && (self.is_empty() || !self.counts.contains_key(&batch.part.key)) {
            return Some(batch);
        }
        self.extra += usize::from(is_small);
        self.push(batch);
        None
    }

    /// How many batches to [`Self::pop`] in this turn.
    pub(super) fn take_slice_len(&mut self, tuning: Tuning) -> usize {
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
