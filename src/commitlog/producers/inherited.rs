//! The last batches that producers have sent to earlier leaders (decision 0087).
//!
//! The Java client limits its requests per connection. It can therefore send any number of batches
//! to a new leader, and only then retry one that the previous leader has stored.

use base::{Map, Offset, ProducerEpoch, ProducerId};
use records::BatchHeader;

use super::entry::{EarlierBatch, Span};

/// The batches of 2,000 producers, in about 700 KB.
const BATCHES_MAX: usize = 10_000;
/// More than twice the default of `delivery.timeout.ms`.
const RETENTION_MS: i64 = 300_000;

/// The batches from before this replica's election that newer ones have evicted from the cache.
#[derive(Debug, Default)]
pub(super) struct InheritedBatches {
    /// The log end offset at the election.
    end: Offset,
    elected_ms: i64,
    /// By producer and last sequence.
    batches: Map<(ProducerId, ProducerEpoch, i32), Span>,
}

impl InheritedBatches {
    pub(super) fn on_elected(&mut self, now_ms: i64, end: Offset) {
        self.expire(now_ms);
        (self.end, self.elected_ms) = (end, now_ms);
    }

    /// The batch with `header` has evicted `span`.
    #[inline(always)]
    pub(super) fn on_evicted(&mut self, header: &BatchHeader, span: &Span) {
        if span.last_offset < self.end {
            self.insert(header, *span);
        }
    }

    #[cold]
    fn insert(&mut self, header: &BatchHeader, span: Span) {
        if self.batches.len() < BATCHES_MAX {
            let key = (header.producer_id, header.producer_epoch, span.last_sequence);
            self.batches.insert(key, span);
        }
    }

    #[cold]
    pub(super) fn find(&self, header: &BatchHeader) -> Option<EarlierBatch> {
        let key = (header.producer_id, header.producer_epoch, header.last_sequence());
        self.batches.get(&key).filter(|it| it.matches(header)).map(Span::earlier_batch)
    }

    /// Forgets the batches that end at or above `next`, because they were not written.
    pub(super) fn roll_back(&mut self, next: Offset) {
        self.batches.retain(|_, span| span.last_offset.plus(1) < next);
    }

    pub(super) fn expire(&mut self, now_ms: i64) {
        if now_ms.saturating_sub(self.elected_ms) >= RETENTION_MS {
            *self = Self::default();
        }
    }
}
