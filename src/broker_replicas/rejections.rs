//! Keeps the batches of an idempotent producer in order after one of them was rejected
//! (decision 0008).
//!
//! A producer pipelines its batches, and two things can go wrong with those after a rejected one.
//! A log that does not know the producer accepts any sequence, and the client then takes the
//! rejected batch for delivered. A log that knows it returns OUT_OF_ORDER_SEQUENCE_NUMBER, and
//! librdkafka then bumps its epoch, which duplicates the batches in flight to other partitions. So
//! these batches get a retriable error instead, until the producer resends the rejected one.
//!
//! The rejection may also be that of a previous leader, which this broker cannot know. So after a
//! change of leader, a batch that leaves a gap gets one retriable error too.

use std::hash::Hash;

use base::{Duration, Instant, Map, ProducerEpoch, ProducerId};
use bytes::Bytes;
use protocol::ErrorCode;
use records::{BatchHeader, increment_sequence};
use shard_messages::Appended;
use smart_default::SmartDefault;

/// Remembered rejections per table. Beyond the limit, a rejection blocks a range of producer ids in
/// its scope for [`BLOCK_TIME`].
const REJECTIONS_MAX: usize = 1 << 16;
/// How long a rejection blocks every later sequence. It cannot block them for good, because the
/// producer may have continued on another broker. The direct successor is blocked for longer.
const BLOCK_TIME: Duration = Duration::from_secs(5);
/// How long a rejection is kept: longer than a batch stays in flight by default.
const RETENTION: Duration = Duration::from_secs(120);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

/// The producer and the sequence range of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchSequence {
    producer_id: ProducerId,
    epoch: ProducerEpoch,
    first: i32,
    /// The first sequence of the batch after it.
    next: i32,
}

impl BatchSequence {
    /// Reads an unvalidated batch. `None` unless its producer is idempotent.
    pub fn read(records: &Bytes) -> Option<Self> {
        Self::of(&BatchHeader::read(records.first_chunk()?))
    }

    pub(crate) fn of(header: &BatchHeader) -> Option<Self> {
        let is_valid = header.base_sequence >= 0 && header.last_offset_delta >= 0;
        (header.has_producer_id() && is_valid).then(|| Self {
            producer_id: header.producer_id,
            epoch: header.producer_epoch,
            first: header.base_sequence,
            next: increment_sequence(header.last_sequence(), 1),
        })
    }
}

/// The latest rejection of each producer and partition. The scope `S` is where ranges of ids are
/// blocked in a full table: a connection on the shard that serves it, or a partition on the
/// shard that owns it. `P` identifies the partition if `S` does not.
#[derive(Debug, SmartDefault)]
pub struct Rejections<S, P = ()> {
    entries: Map<(S, P, ProducerId), Rejection>,
    /// The rejections that did not fit, by scope and by whether their sequence was 0.
    overflowed: Map<(S, bool), Overflow>,
    #[default(REJECTIONS_MAX)]
    limit: usize,
    next_expiry: Instant,
}

#[derive(Clone, Copy, Debug)]
struct Rejection {
    epoch: ProducerEpoch,
    /// The sequence that the producer must resend, and when that was rejected.
    first: i32,
    rejected_at: Instant,
    /// The sequence after the batch that was rejected last.
    next: i32,
    is_retriable: bool,
    /// Whether the batch at `first` has had its one retry for a gap.
    had_gap: bool,
    /// Whether the producer is expected to resend that batch to another broker.
    is_redirected: bool,
}

/// Blocks a range of ids. Ids are allocated in rising order, so new producers spare the old ones.
#[derive(Clone, Copy, Debug)]
struct Overflow {
    lowest: ProducerId,
    highest: ProducerId,
    until: Instant,
}

impl<S: Copy + Eq + Hash, P: Copy + Eq + Hash> Rejections<S, P> {
    /// Whether nothing can be blocked. It keeps lookups off the fast path.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.overflowed.is_empty()
    }

    /// Remembers that a batch was rejected or rolled back.
    pub fn record(&mut self, now: Instant, at: (S, P), batch: BatchSequence, error: ErrorCode) {
        self.expire(now);
        let key = (at.0, at.1, batch.producer_id);
        let has_room = self.entries.len() < self.limit;
        let BatchSequence { epoch, first, next, .. } = batch;
        let new = Rejection {
            epoch,
            first,
            rejected_at: now,
            next,
            is_retriable: error.is_retriable(),
            had_gap: false,
            is_redirected: false,
        };
        match self.entries.get_mut(&key) {
            // A fenced producer must not displace its successor.
            Some(old) if old.epoch > epoch => {}
            Some(old) if old.blocks(now, batch) => old.next = next,
            Some(old) => *old = Rejection { had_gap: old.had_gap && old.is_of(batch), ..new },
            None if has_room => drop(self.entries.insert(key, new)),
            None => self.overflow(now, at.0, batch),
        }
    }

    /// Remembers that a connection's batch was rejected because this broker has no replica.
    ///
    /// The producer continues elsewhere, and may return with any later sequence. So only the batch
    /// directly behind it is blocked, and the log finds other gaps. A producer's first batch blocks
    /// all later ones, because no log knows that producer yet.
    pub fn record_redirect(&mut self, now: Instant, at: (S, P), batch: BatchSequence) {
        self.record(now, at, batch, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        if let Some(entry) = self.entries.get_mut(&(at.0, at.1, batch.producer_id)) {
            entry.is_redirected |= entry.is_of(batch) && batch.first != 0;
        }
    }

    fn overflow(&mut self, now: Instant, scope: S, batch: BatchSequence) {
        let (id, is_first) = (batch.producer_id, batch.first == 0);
        let new = Overflow { lowest: id, highest: id, until: now + BLOCK_TIME };
        let block = self.overflowed.entry((scope, is_first)).or_insert(new);
        if block.until <= now {
            *block = new;
        }
        (block.lowest, block.highest) = (block.lowest.min(id), block.highest.max(id));
        // A block rejects no first batch, so it cannot renew itself in this way.
        if is_first {
            block.until = new.until;
        }
    }

    fn has_overflowed(&self, now: Instant, scope: S, id: ProducerId) -> bool {
        let mut blocks =
            [true, false].into_iter().filter_map(|it| self.overflowed.get(&(scope, it)));
        blocks.any(|it| now < it.until && (it.lowest..=it.highest).contains(&id))
    }

    /// The result of a batch that would overtake a rejected one.
    pub fn check(&self, now: Instant, at: (S, P), batch: BatchSequence) -> Option<Appended> {
        let is_retriable = match self.entries.get(&(at.0, at.1, batch.producer_id)) {
            Some(it) if it.blocks(now, batch) || it.precedes(batch) => it.is_retriable,
            _ if batch.first != 0 && self.has_overflowed(now, at.0, batch.producer_id) => true,
            _ => return None,
        };
        let error = match is_retriable {
            // Every client retries this code, and without a new epoch.
            true => ErrorCode::NOT_ENOUGH_REPLICAS,
            false => ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
        };
        let message = "an earlier batch of this producer was rejected".to_owned();
        Some(Appended::rejected(error, Some(message)))
    }

    /// The result of a batch that skips sequences after `last`, if the producer may still resend
    /// those. One that resends this batch instead has shown that it will not.
    pub(crate) fn check_gap(
        &mut self,
        now: Instant,
        at: (S, P),
        batch: BatchSequence,
        last: i32,
    ) -> Option<Appended> {
        if !is_later(batch.first, last) {
            return None;
        }
        self.record(now, at, batch, ErrorCode::NOT_ENOUGH_REPLICAS);
        let entry = self.entries.get_mut(&(at.0, at.1, batch.producer_id))?;
        (entry.is_of(batch) && !std::mem::replace(&mut entry.had_gap, true)).then(|| {
            let message =
                "an earlier batch of this producer has not reached this leader".to_owned();
            Appended::rejected(ErrorCode::NOT_ENOUGH_REPLICAS, Some(message))
        })
    }

    /// A batch was accepted, so its producer is in order again.
    pub fn clear(&mut self, now: Instant, at: (S, P), batch: BatchSequence) {
        self.entries.remove(&(at.0, at.1, batch.producer_id));
        self.expire(now);
    }

    /// Removes the entries of one scope.
    pub(crate) fn split_off(&mut self, scope: S) -> Self {
        let mut own = Self::default();
        own.entries.extend(self.entries.extract_if(|key, _| key.0 == scope));
        own.overflowed.extend(self.overflowed.extract_if(|key, _| key.0 == scope));
        own
    }

    /// Adds the result of [`Self::split_off`].
    pub(crate) fn merge(&mut self, other: Self) {
        self.entries.extend(other.entries);
        self.overflowed.extend(other.overflowed);
    }

    fn expire(&mut self, now: Instant) {
        if self.next_expiry <= now {
            self.next_expiry = now + EXPIRY_INTERVAL;
            // The last quarter takes the rejections until the next expiry.
            let has_room = self.entries.len() < self.limit - self.limit / 4;
            let kept_for = if has_room { RETENTION } else { BLOCK_TIME };
            self.entries.retain(|_, it| now < it.rejected_at + kept_for);
            self.overflowed.retain(|_, it| now < it.until);
        }
    }
}

impl Rejection {
    /// Whether the batch comes later than one to resend here, and [`BLOCK_TIME`] has not elapsed.
    fn blocks(&self, now: Instant, batch: BatchSequence) -> bool {
        self.epoch == batch.epoch
            && !self.is_redirected
            && is_later(batch.first, self.first)
            && now < self.rejected_at + BLOCK_TIME
    }

    fn is_of(&self, batch: BatchSequence) -> bool {
        (self.epoch, self.first) == (batch.epoch, batch.first)
    }

    /// Whether the batch directly follows the one that was rejected last.
    fn precedes(&self, batch: BatchSequence) -> bool {
        self.epoch == batch.epoch && self.next == batch.first
    }
}

/// Sequences wrap at 2^31.
fn is_later(sequence: i32, other: i32) -> bool {
    (1..1 << 30).contains(&(sequence.wrapping_sub(other) & i32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: ErrorCode = ErrorCode::KAFKA_STORAGE_ERROR;
    const RETRY: Option<ErrorCode> = Some(ErrorCode::NOT_ENOUGH_REPLICAS);

    fn batch(producer: i64, epoch: i16, first: i32) -> BatchSequence {
        let (producer_id, epoch) = (ProducerId(producer), ProducerEpoch(epoch));
        BatchSequence { producer_id, epoch, first, next: increment_sequence(first, 2) }
    }

    /// Checks a batch in scope 0, and records the result as the append path does.
    fn send(table: &mut Rejections<u8>, now: Instant, batch: BatchSequence) -> Option<ErrorCode> {
        let error = table.check(now, (0, ()), batch).map(|it| it.error);
        match error {
            Some(error) => table.record(now, (0, ()), batch, error),
            None => table.clear(now, (0, ()), batch),
        }
        error
    }

    #[test]
    fn later_batches_wait_until_the_rejected_one_is_resent() {
        for first in [0, 40, i32::MAX - 2] {
            let (mut table, now) = (Rejections::default(), Instant::ZERO);
            let nth = |n: i32| batch(1, 0, increment_sequence(first, 2 * n));
            table.record(now, (0, ()), nth(0), FULL);
            assert_eq!(send(&mut table, now, batch(2, 0, first + 2)), None, "another producer");
            assert!(table.check(now, (1, ()), nth(1)).is_none(), "another partition");
            let results = [1, 3, 1, 0, 1].map(|n| send(&mut table, now, nth(n)));
            assert_eq!(results, [RETRY, RETRY, RETRY, None, None], "from {first}");
            assert!(table.is_empty());
        }
    }

    #[test]
    fn a_gap_gets_one_retry_even_after_another_rejection() {
        let (mut table, now, late) = (Rejections::default(), Instant::ZERO, batch(1, 0, 8));
        table.record(now, (0, ()), late, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        assert_eq!(table.check_gap(now, (0, ()), late, 3).map(|it| it.error), RETRY);
        table.record(now, (0, ()), late, ErrorCode::NOT_ENOUGH_REPLICAS);
        assert!(table.check_gap(now, (0, ()), late, 3).is_none());
    }

    #[test]
    fn a_permanent_rejection_leaves_a_gap_until_the_next_epoch() {
        let (mut table, now) = (Rejections::default(), Instant::ZERO);
        table.record(now, (0, ()), batch(1, 3, 0), ErrorCode::MESSAGE_TOO_LARGE);
        table.record(now, (0, ()), batch(1, 2, 8), FULL);
        let results =
            [(3, 2), (4, 0)].map(|(epoch, it)| send(&mut table, now, batch(1, epoch, it)));
        assert_eq!(results, [Some(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER), None]);
    }

    #[test]
    fn a_stale_rejection_stops_blocking_without_reordering_a_pipeline() {
        let mut table = Rejections::default();
        table.record(Instant::ZERO, (0, ()), batch(1, 0, 0), FULL);
        assert_eq!(send(&mut table, Instant::ZERO, batch(1, 0, 100)), RETRY);
        let later = Instant::ZERO + BLOCK_TIME;
        let results = [102, 104, 100, 102].map(|it| send(&mut table, later, batch(1, 0, it)));
        assert_eq!(results, [RETRY, RETRY, None, None]);

        table.record(later, (0, ()), batch(1, 0, 104), FULL);
        assert_eq!(send(&mut table, later + RETENTION, batch(2, 0, 0)), None);
        assert!(table.is_empty());
    }

    #[test]
    fn a_producer_that_has_continued_elsewhere_may_return_at_once() {
        // The redirected sequence, those that arrive next, and their results.
        let cases = [
            (10, [50, 52, 54, 56], [None; 4]),
            (10, [12, 14, 12, 14], [RETRY, RETRY, None, None]),
            (10, [12, 14, 10, 12], [RETRY, RETRY, None, None]),
            (0, [4, 4, 0, 2], [RETRY, RETRY, None, None]),
        ];
        for (redirected, sequences, expected) in cases {
            let (mut table, now) = (Rejections::default(), Instant::ZERO);
            table.record_redirect(now, (0, ()), batch(1, 0, redirected));
            let results = sequences.map(|it| send(&mut table, now, batch(1, 0, it)));
            assert_eq!(results, expected, "{sequences:?} after {redirected}");
        }
    }

    #[test]
    fn a_steady_flood_does_not_fill_the_table() {
        let mut table = Rejections { limit: 95, ..Rejections::default() };
        for id in 0..300 {
            table.record(Instant::ZERO + base::millis(100 * id), (0, ()), batch(id, 0, 0), FULL);
            assert!(table.overflowed.is_empty());
        }
    }

    #[test]
    fn new_producers_beyond_the_limit_do_not_block_an_old_one() {
        let (mut table, now) = (Rejections { limit: 0, ..Rejections::default() }, Instant::ZERO);
        table.record(now, (0, ()), batch(1, 0, 6), FULL);
        for id in [8, 7, 9] {
            table.record(now + BLOCK_TIME / 2, (0, ()), batch(id, 0, 0), FULL);
        }
        assert_eq!(send(&mut table, now + BLOCK_TIME / 2, batch(1, 0, 8)), RETRY);
        let results = [7, 8, 9, 1].map(|id| send(&mut table, now + BLOCK_TIME, batch(id, 0, 6)));
        assert_eq!(results, [RETRY, RETRY, RETRY, None]);
    }

    #[test]
    fn each_first_batch_beyond_the_limit_renews_the_block() {
        let (mut table, now) = (Rejections { limit: 0, ..Rejections::default() }, Instant::ZERO);
        table.record(now, (0, ()), batch(1, 0, 0), FULL);
        table.record(now + BLOCK_TIME / 2, (0, ()), batch(2, 0, 0), FULL);
        assert_eq!(send(&mut table, now + BLOCK_TIME, batch(2, 0, 2)), RETRY);
        assert_eq!(send(&mut table, now + BLOCK_TIME * 3 / 2, batch(1, 0, 6)), None);
    }

    #[test]
    fn a_rejection_beyond_the_limit_blocks_its_scope_for_a_while() {
        let (mut table, now) = (Rejections { limit: 1, ..Rejections::default() }, Instant::ZERO);
        table.record(now, (1, ()), batch(1, 0, 0), FULL);
        table.record(now, (0, ()), batch(2, 0, 0), FULL);
        assert_eq!(table.entries.len(), 1);
        assert_eq!([2, 0].map(|it| send(&mut table, now, batch(2, 0, it))), [RETRY, None]);
        assert!(table.check(now, (2, ()), batch(2, 0, 2)).is_none());
        assert_eq!(send(&mut table, now + BLOCK_TIME, batch(3, 0, 6)), None);
        assert!(table.is_empty());
    }
}
