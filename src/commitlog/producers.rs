//! The state of idempotent and transactional producers, which detects duplicate batches
//! (`ProducerStateManager`, KIP-98).
//!
//! Every append updates the state, and the rollback of a failed write reverts it. A producer
//! expires by the time of its last write, where Kafka uses the timestamp of its last record. That
//! time is only in memory, and everything else depends only on the batches.

mod entry;
mod inherited;
mod snapshot;
mod transactions;

use std::collections::VecDeque;

use base::wire::{DecodeError, Reader};
use base::{Map, Offset, ProducerId};
use bytes::{BufMut, Bytes};
use records::BatchHeader;

use crate::aborted::AbortedTransaction;

use entry::{Before, Entry, UNKNOWN_WRITE_TIME};
use inherited::InheritedBatches;
use transactions::Transactions;

pub use entry::{EarlierBatch, ProducerError, ProducerState};
pub use snapshot::{BadSnapshot, format_snapshot, parse_snapshot};

/// The largest snapshot that is loaded, in bytes: more than a million producers.
pub(crate) const SNAPSHOT_BYTES_MAX: u32 = 64 << 20;
/// The most producers that a leader may admit. Its replicas evict none of these.
pub const PRODUCERS_MAX: usize = 500_000;
/// Replicated and replayed batches cannot be refused, and a replica may expire producers later than
/// its leader. At this many it evicts those that expire first, but no open transaction.
const ENTRIES_MAX: usize = 800_000;
/// How many are evicted at once. More than [`PRODUCERS_MAX`] stay, so the leader has expired these.
const EVICTED_AT_ONCE: usize = ENTRIES_MAX / 8;
const _: () = assert!(ENTRIES_MAX - EVICTED_AT_ONCE > PRODUCERS_MAX);
/// Markers cannot be refused either. If more producers than this have written nothing else, only
/// those are evicted, because the leader may not have expired any of the others.
const MARKER_ONLY_MAX: usize = ENTRIES_MAX - EVICTED_AT_ONCE - PRODUCERS_MAX;
const _: () = assert!(MARKER_ONLY_MAX >= 2 * EVICTED_AT_ONCE);
/// How many producers outlast an expiry check although their last timestamp has expired. A new
/// replica or a replay makes all producers of a log look active, and they must not fill it.
const BACKDATED_MAX: usize = 1_000;
/// How far a timestamp can be ahead of its write: the default of `message.timestamp.after.max.ms`.
const AHEAD_MS_MAX: i64 = 3_600_000;

/// The producers of one log.
#[derive(Debug, Default)]
pub(crate) struct Producers {
    entries: Map<ProducerId, Entry>,
    /// How many entries have written more than markers.
    writers: usize,
    transactions: Transactions,
    inherited: InheritedBatches,
    /// The changes of the unwritten batches, in order.
    unwritten: VecDeque<Change>,
    /// The offset of the newest snapshot.
    snapshot_end: Offset,
}

#[derive(Debug)]
struct Change {
    /// The offset after the batch.
    next: Offset,
    producer_id: ProducerId,
    before: Before,
}

/// The content of a `.snapshot` file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Snapshot {
    /// The snapshot reflects every batch below this offset.
    pub(crate) offset: Offset,
    /// The offset of the previous snapshot.
    pub(crate) before: Offset,
    pub(crate) content: Bytes,
}

impl Producers {
    /// No producers, in a log that begins at `start`.
    pub(crate) fn empty(start: Offset) -> Self {
        Self { snapshot_end: start, ..Self::default() }
    }

    /// Loads the snapshot at `offset`. Most producers expire only after
    /// [`Self::estimate_write_times`].
    pub(crate) fn from_snapshot(
        offset: Offset,
        states: Vec<ProducerState>,
        now_ms: i64,
        expiration_ms: i64,
    ) -> Self {
        let mut producers = Self { snapshot_end: offset, ..Self::default() };
        for state in states {
            producers.entries.insert(state.producer_id, Entry::of(&state));
        }
        producers.restore_transactions();
        producers.expire(now_ms, expiration_ms);
        producers.make_room();
        producers
    }

    /// The form in a segment checkpoint. Unlike a snapshot, it has every cached batch, and the
    /// transactions whose markers are not replicated.
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        self.transactions.encode_ended(bytes);
        bytes.put_u32(self.entries.len() as u32);
        for (id, entry) in &self.entries {
            bytes.put_i64(id.0);
            entry.encode(bytes);
        }
    }

    /// Reads the state inside the segment at `base`.
    pub(crate) fn decode(reader: &mut Reader, base: Offset) -> Result<Self, DecodeError> {
        let transactions = Transactions::decode_ended(reader)?;
        let mut producers = Self { transactions, ..Self::empty(base) };
        for _ in 0..reader.u32()? {
            producers.entries.insert(ProducerId(reader.i64()?), Entry::decode(reader)?);
        }
        producers.restore_transactions();
        producers.recount_writers();
        Ok(producers)
    }

    fn restore_transactions(&mut self) {
        for (id, entry) in &self.entries {
            if let Some(begun) = entry.transaction_start() {
                self.transactions.restore(begun, *id);
            }
        }
    }

    #[inline]
    pub(crate) fn count(&self) -> usize {
        self.entries.len()
    }

    #[inline]
    pub(crate) fn writer_count(&self) -> usize {
        self.writers
    }

    pub(crate) fn is_writer(&self, id: ProducerId) -> bool {
        self.entries.get(&id).is_some_and(|entry| entry.is_writer)
    }

    fn recount_writers(&mut self) {
        self.writers = self.entries.values().filter(|entry| entry.is_writer).count();
    }

    /// Validates a client's batch. Returns the earlier batch if it is a duplicate.
    pub(crate) fn check(
        &self,
        header: &BatchHeader,
    ) -> Result<Option<EarlierBatch>, ProducerError> {
        if !header.has_producer_id() {
            return Ok(None);
        }
        match self.entries.get(&header.producer_id) {
            Some(entry) => match entry.check(header) {
                Err(error @ ProducerError::OutOfOrderSequence { .. }) => {
                    self.inherited.find(header).map(Some).ok_or(error)
                }
                checked => checked,
            },
            None => Ok(None),
        }
    }

    /// This replica has become the leader of a log that ends at `end`.
    pub(crate) fn on_elected(&mut self, now_ms: i64, end: Offset) {
        self.inherited.on_elected(now_ms, end);
    }

    /// When the producer of the oldest open transaction last wrote.
    pub(crate) fn oldest_transaction_written_ms(&self) -> Option<i64> {
        Some(self.entries.get(&self.transactions.oldest_open()?)?.written_ms)
    }

    /// Dates the producers of a recovered log. `modified_ms` is an upper bound of the time at which
    /// an offset was written. `previous` is the state before a truncation.
    pub(crate) fn estimate_write_times(
        &mut self,
        now_ms: i64,
        previous: &Self,
        modified_ms: impl Fn(Offset) -> i64,
    ) {
        let log_modified_ms = modified_ms(Offset(i64::MAX));
        for (id, entry) in &mut self.entries {
            let state = entry.state(*id);
            entry.written_ms = match previous.entries.get(id) {
                Some(known) if known.state(*id) == state => known.written_ms,
                // The kernel dated the file, so its clock may have been behind the cluster's.
                _ if state.last_timestamp.saturating_sub(log_modified_ms) > AHEAD_MS_MAX => {
                    state.last_timestamp.min(now_ms)
                }
                // A marker may follow the last record. It has the time of a broker.
                _ => modified_ms(state.last_offset).max(state.last_timestamp.min(log_modified_ms)),
            };
        }
    }

    /// Keeps the cached batches of `replayed` for the producers on which both states agree. A
    /// snapshot has only the last one.
    pub(crate) fn keep_batches_of(&mut self, replayed: &Self) {
        for (id, entry) in &mut self.entries {
            if let Some(other) = replayed.entries.get(id)
                && other.state(*id) == entry.state(*id)
            {
                *entry = *other;
            }
        }
        self.recount_writers();
    }

    /// Whether a transaction that began below `offset` is open.
    pub(crate) fn has_open_below(&self, offset: Offset) -> bool {
        self.entries.values().filter_map(Entry::transaction_start).any(|start| start < offset)
    }

    /// Closes the transactions that are not open in `replayed`, the state of the whole log.
    /// Compaction has removed their batches and markers.
    pub(crate) fn close_transactions_absent_from(&mut self, replayed: &Self) {
        for (id, entry) in &mut self.entries {
            if replayed.transaction_start(*id).is_none()
                && let Some(start) = entry.close_transaction()
            {
                self.transactions.forget(start, *id);
            }
        }
    }

    /// Applies an unwritten batch. Returns the transaction that it aborts.
    pub(crate) fn append(
        &mut self,
        now_ms: i64,
        header: &BatchHeader,
        records: &Bytes,
    ) -> Option<AbortedTransaction> {
        let (before, aborted) = self.apply(now_ms, header, records)?;
        if let Before::Batch { dropped: Some(span), .. } = &before {
            self.inherited.on_evicted(header, span);
        }
        let (next, producer_id) = (header.next_offset(), header.producer_id);
        self.unwritten.push_back(Change { next, producer_id, before });
        aborted
    }

    /// Applies a stored batch. Only a control batch needs `records`. Returns the transaction that
    /// it aborts.
    pub(crate) fn replay(
        &mut self,
        header: &BatchHeader,
        records: &Bytes,
    ) -> Option<AbortedTransaction> {
        self.apply(UNKNOWN_WRITE_TIME, header, records)?.1
    }

    /// The batches below `end` are written, and can no longer be rolled back.
    #[inline(always)]
    pub(crate) fn written(&mut self, end: Offset) {
        while self.unwritten.pop_front_if(|change| change.next <= end).is_some() {}
    }

    /// Reverts the changes of all unwritten batches.
    pub(crate) fn roll_back(&mut self) {
        if let Some(first) = self.unwritten.front() {
            self.inherited.roll_back(first.next);
        }
        while let Some(Change { next, producer_id, before }) = self.unwritten.pop_back() {
            let begins = self.transaction_start(producer_id);
            self.writers -= usize::from(self.is_writer(producer_id));
            match before {
                Before::Absent => {
                    self.entries.remove(&producer_id);
                }
                Before::Entry(entry) => {
                    self.entries.insert(producer_id, *entry);
                }
                Before::Batch { dropped, last_timestamp } => {
                    if let Some(entry) = self.entries.get_mut(&producer_id) {
                        entry.roll_back(dropped, last_timestamp);
                    }
                }
            }
            self.writers += usize::from(self.is_writer(producer_id));
            let begun = self.transaction_start(producer_id);
            if begun != begins {
                let last_offset = Offset(next.0 - 1);
                self.transactions.roll_back(producer_id, last_offset, begun, begins);
            }
        }
    }

    /// The start of the first transaction that is open, or has its marker at or above `up_to`.
    #[inline]
    pub(crate) fn first_unstable(&mut self, up_to: Offset) -> Option<Offset> {
        self.transactions.first_unstable(up_to)
    }

    /// Removes the producers that have not written for `expiration_ms`, and the earliest ones
    /// beyond [`BACKDATED_MAX`], unless their transaction is open.
    pub(crate) fn expire(&mut self, now_ms: i64, expiration_ms: i64) {
        self.inherited.expire(now_ms);
        self.entries.retain(|_, entry| !entry.is_expired(now_ms, expiration_ms));
        if self.entries.len() > BACKDATED_MAX {
            let backdated = self
                .entries
                .iter()
                .filter_map(|(id, entry)| Some((entry.backdated_at(now_ms, expiration_ms)?, *id)));
            let mut backdated: Vec<(Offset, ProducerId)> = backdated.collect();
            if let Some(excess) = backdated.len().checked_sub(BACKDATED_MAX) {
                for (_, id) in backdated.select_nth_unstable(excess).0 {
                    self.entries.remove(id);
                }
            }
        }
        self.recount_writers();
        self.entries.shrink_to(self.entries.len() * 2);
    }

    pub(crate) fn state(&self, id: ProducerId) -> Option<ProducerState> {
        self.entries.get(&id).map(|entry| entry.state(id))
    }

    /// The producers, in no particular order.
    pub(crate) fn states(&self) -> impl Iterator<Item = ProducerState> {
        self.entries.iter().map(|(id, entry)| entry.state(*id))
    }

    /// The snapshot to write at the log end `offset`, unless there is one already.
    pub(crate) fn snapshot(&mut self, offset: Offset) -> Option<Snapshot> {
        if offset <= self.snapshot_end {
            return None;
        }
        debug_assert_eq!(
            self.entries.values().filter_map(Entry::transaction_start).count(),
            self.transactions.open_count(),
            "a snapshot has the producer of every open transaction"
        );
        let content = format_snapshot(self.states().collect());
        let before = std::mem::replace(&mut self.snapshot_end, offset);
        Some(Snapshot { offset, before, content })
    }

    pub(crate) fn snapshot_end(&self) -> Offset {
        self.snapshot_end
    }

    /// Corrects the offset of the newest snapshot, after a rollback or a replica move.
    pub(crate) fn set_snapshot_end(&mut self, offset: Offset) {
        self.snapshot_end = offset;
    }

    fn transaction_start(&self, producer_id: ProducerId) -> Option<Offset> {
        self.entries.get(&producer_id).and_then(Entry::transaction_start)
    }

    #[inline(always)]
    fn apply(
        &mut self,
        written_ms: i64,
        header: &BatchHeader,
        records: &Bytes,
    ) -> Option<(Before, Option<AbortedTransaction>)> {
        if !header.has_producer_id() {
            return None;
        }
        let known = self.entries.get_mut(&header.producer_id);
        let is_known = known.is_some();
        let entry = match known {
            Some(entry) => entry,
            None => self.add(header.producer_id),
        };
        let begun = entry.transaction_start();
        let before = entry.append(header, records);
        entry.written_ms = written_ms;
        let begins = entry.transaction_start();
        if matches!(&before, Before::Entry(old) if old.is_writer != entry.is_writer) {
            self.writers += 1;
        }
        let before = if is_known { before } else { Before::Absent };
        let aborted = (begun != begins)
            .then(|| self.transactions.change(header, records, begun, begins))
            .flatten();
        Some((before, aborted))
    }

    #[cold]
    fn add(&mut self, id: ProducerId) -> &mut Entry {
        self.make_room();
        self.entries.entry(id).or_default()
    }

    /// Makes room for one more producer.
    fn make_room(&mut self) {
        if self.entries.len() < ENTRIES_MAX {
            return;
        }
        let spares_writers = self.entries.len() - self.writers > MARKER_ONLY_MAX;
        let candidates = self.entries.iter().filter(|it| !(spares_writers && it.1.is_writer));
        let idle = candidates.filter_map(|(id, entry)| Some((entry.idle_since()?, *id)));
        let mut idle: Vec<(i64, ProducerId)> = idle.collect();
        let count = (self.entries.len() - ENTRIES_MAX + EVICTED_AT_ONCE).min(idle.len());
        let Some(last) = count.checked_sub(1) else { return };
        let (_, &mut (last_timestamp, _), _) = idle.select_nth_unstable(last);
        for (_, id) in &idle[..count] {
            self.entries.remove(id);
        }
        self.recount_writers();
        tracing::warn!(count, last_timestamp, "too many producers; evicted the oldest");
    }
}

#[cfg(test)]
mod tests;
