//! The last batches that producers have sent to earlier leaders (decision 0087).
//!
//! The Java client limits its requests per connection. It can therefore send any number of batches
//! to a new leader, and only then retry one that an earlier leader has stored.

use std::collections::VecDeque;
use std::ops::Range;

use base::wire::{DecodeError, Reader};
use base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use bytes::BufMut;
use records::BatchHeader;

use super::entry::{EarlierBatch, ProducerState, Span, UNKNOWN_WRITE_TIME};
use super::snapshot::{put_entry, read_entry};

/// The batches of 2,000 producers, in 480 KB.
pub(super) const INHERITED_MAX: usize = 10_000;
/// More than twice the default of `delivery.timeout.ms`.
const RETENTION_MS: i64 = 300_000;
/// In a checkpoint, no batch has followed the snapshot that the log was loaded from.
const UNKNOWN_EPOCH: i32 = i32::MIN;

/// The batches from before the latest leader epoch that are no longer in their producer's cache.
#[derive(Debug, Default)]
pub(super) struct InheritedBatches {
    /// The leader epoch of the latest batch with a producer id, and the offset of its first one.
    epoch: Option<LeaderEpoch>,
    epoch_start: Offset,
    /// In the order of their insertion. Only a batch that is out of sequence is searched for.
    batches: VecDeque<Inherited>,
}

#[derive(Clone, Copy, Debug)]
struct Inherited {
    id: ProducerId,
    epoch: ProducerEpoch,
    span: Span,
    since_ms: i64,
}

impl InheritedBatches {
    /// The batch with `header` was appended, and may have evicted one of its producer's.
    #[inline(always)]
    pub(super) fn on_batch(&mut self, now_ms: i64, header: &BatchHeader, evicted: Option<&Span>) {
        if self.epoch != Some(header.leader_epoch) {
            (self.epoch, self.epoch_start) = (Some(header.leader_epoch), header.base_offset);
        }
        if let Some(&span) = evicted.filter(|span| span.last_offset < self.epoch_start) {
            let (id, epoch) = (header.producer_id, header.producer_epoch);
            self.insert(Inherited { id, epoch, span, since_ms: now_ms });
        }
    }

    /// Adds a batch from a snapshot.
    pub(super) fn load(&mut self, batch: &ProducerState) {
        let (id, epoch, span) = (batch.producer_id, batch.producer_epoch, Span::of(batch));
        self.insert(Inherited { id, epoch, span, since_ms: UNKNOWN_WRITE_TIME });
    }

    /// Adds the batches of `other` that lie within `offsets`, before its own.
    pub(super) fn merge(&mut self, other: &Self, offsets: Range<Offset>) {
        let own = std::mem::take(&mut self.batches);
        let mut known = base::Set::default();
        for batch in other.batches.iter().chain(&own) {
            if offsets.contains(&batch.span.last_offset) && known.insert(batch.span.last_offset) {
                self.insert(*batch);
            }
        }
    }

    /// A snapshot at `end` replaces a replayed state, which knows the current leader epoch.
    pub(super) fn continue_from(&mut self, replayed: &Self, end: Offset) {
        self.merge(replayed, Offset(0)..end);
        (self.epoch, self.epoch_start) = (replayed.epoch, replayed.epoch_start);
    }

    #[cold]
    fn insert(&mut self, batch: Inherited) {
        if self.batches.len() == INHERITED_MAX {
            self.batches.pop_front();
        }
        self.batches.push_back(batch);
    }

    #[cold]
    pub(super) fn find(&self, header: &BatchHeader) -> Option<EarlierBatch> {
        let producer = (header.producer_id, header.producer_epoch);
        let is_match = |it: &&Inherited| (it.id, it.epoch) == producer && it.span.matches(header);
        self.batches.iter().find(is_match).map(|it| it.span.earlier_batch())
    }

    /// The batches in the form of a snapshot's entries, newest first.
    pub(super) fn states(&self) -> impl DoubleEndedIterator<Item = ProducerState> {
        self.batches.iter().rev().map(|it| it.span.state(it.id, it.epoch))
    }

    /// The last part of a segment checkpoint.
    pub(super) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_i32(self.epoch.map_or(UNKNOWN_EPOCH, |epoch| epoch.0));
        bytes.put_i64(self.epoch_start.0);
        self.states().rev().for_each(|batch| put_entry(bytes, &batch));
    }

    /// A checkpoint of release 0.4.0 lacks this part.
    pub(super) fn decode(reader: &mut Reader) -> Result<Self, DecodeError> {
        let mut inherited = Self::default();
        if reader.remaining() > 0 {
            inherited.epoch =
                Some(reader.i32()?).filter(|it| *it != UNKNOWN_EPOCH).map(LeaderEpoch);
            inherited.epoch_start = Offset(reader.i64()?);
        }
        while reader.remaining() > 0 {
            inherited.load(&read_entry(reader)?);
        }
        Ok(inherited)
    }

    pub(super) fn bytes(&self) -> usize {
        self.batches.capacity() * size_of::<Inherited>()
    }

    /// Forgets the batches that end at or above `next`, because they were not written.
    pub(super) fn roll_back(&mut self, next: Offset) {
        self.batches.retain(|it| it.span.last_offset.plus(1) < next);
    }

    /// The retention of a batch that was loaded or replayed starts at its first check.
    pub(super) fn expire(&mut self, now_ms: i64) {
        self.batches.retain_mut(|batch| {
            batch.since_ms = batch.since_ms.min(now_ms);
            now_ms.saturating_sub(batch.since_ms) < RETENTION_MS
        });
        self.batches.shrink_to_fit();
    }
}
