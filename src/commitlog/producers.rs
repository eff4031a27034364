//! The state of idempotent and transactional producers, which detects duplicate batches
//! (`ProducerStateManager`, KIP-98).
//!
//! Every append updates the state, and the rollback of a failed write reverts it. A producer
//! expires by the time of its last write, where Kafka uses the timestamp of its last record. That
//! time is only in memory, and everything else depends only on the batches.
//!
//! A log can have millions of producers (decision 0095). The active ones are in a hash map, and
//! the others in a compact form. Moving a producer between the two loses nothing.

mod entry;
mod expiry;
mod idle;
mod inherited;
mod snapshot;
mod snapshot_writer;
mod transactions;

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use base::wire::{DecodeError, Reader};
use base::{Map, Offset, ProducerId, SpareQueues};
use bytes::{BufMut, Bytes};
use records::BatchHeader;

use crate::aborted::AbortedTransaction;

use entry::{Before, Entry, UNKNOWN_WRITE_TIME};
use idle::{IdleEntry, IdleProducers};
use inherited::{INHERITED_MAX, InheritedBatches};
use snapshot_writer::Frozen;
use transactions::Transactions;

pub use entry::{EarlierBatch, ProducerError, ProducerState};
pub(crate) use expiry::Expiry;
pub use expiry::{ExpiryProgress, RETRY_WINDOW_MS};
pub use idle::IDLE_PRODUCER_BYTES;
pub use snapshot::{
    BadSnapshot, SNAPSHOT_HEADER_BYTES, count_snapshot, format_snapshot, parse_snapshot,
};
pub(crate) use snapshot::{SnapshotEntry, SnapshotReader, format_with_batches, parse_with_batches};
pub(crate) use snapshot_writer::{SnapshotContent, SnapshotWriter};

/// The largest file with producers that is read in one piece. Kafka cannot load a larger one.
pub(crate) const SNAPSHOT_BYTES_MAX: u32 = i32::MAX as u32;
/// After this many new producers, or a sixteenth of the active ones, those that seem to have
/// stopped become idle. The hash map thus stays small, and known producers never cause that work.
const ADDED_MAX: usize = 128;
/// A producer with several batches then stays active if it has written within this time.
const BUSY_WITHIN_MS: i64 = 1_000;
/// How far a timestamp can be ahead of its write: the default of `message.timestamp.after.max.ms`.
const AHEAD_MS_MAX: i64 = 3_600_000;

/// The producers of one log.
#[derive(Debug, Default)]
#[repr(C)] // The fields that every append uses come first, so that they share cache lines.
pub(crate) struct Producers {
    /// It includes every producer with an open transaction.
    active: Map<ProducerId, Entry>,
    /// The changes of the unwritten batches, in order.
    unwritten: VecDeque<Change>,
    inherited: InheritedBatches,
    /// No producer is in both.
    idle: IdleProducers,
    /// The new producers since some were last made idle.
    added: usize,
    expiry_check: expiry::Check,
    /// How many producers have written more than markers.
    writers: usize,
    transactions: Transactions,
    /// The offset of the newest snapshot.
    snapshot_end: Offset,
}

#[derive(Debug)]
pub(crate) struct Change {
    /// The offset after the batch.
    next: Offset,
    producer_id: ProducerId,
    before: Before,
}

/// The content of a `.snapshot` file.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    /// The snapshot reflects every batch below this offset.
    pub(crate) offset: Offset,
    /// The offset of the previous snapshot.
    pub(crate) before: Offset,
    pub(crate) content: SnapshotContent,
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
        bytes: &Bytes,
        now_ms: i64,
        expiration_ms: i64,
    ) -> Result<Self, BadSnapshot> {
        let ((states, earlier), mut producers) = (parse_with_batches(bytes)?, Self::empty(offset));
        states.into_iter().for_each(|state| producers.load(SnapshotEntry::Producer(state)));
        earlier.into_iter().for_each(|batch| producers.load(SnapshotEntry::EarlierBatch(batch)));
        producers.finish_loading(now_ms, expiration_ms);
        Ok(producers)
    }

    /// Adds an entry of a snapshot. [`Self::finish_loading`] must follow the last one.
    pub(crate) fn load(&mut self, entry: SnapshotEntry) {
        match entry {
            SnapshotEntry::Producer(state) => self.put(state.producer_id, &Entry::of(&state)),
            SnapshotEntry::EarlierBatch(batch) => self.inherited.load(&batch),
        }
    }

    pub(crate) fn finish_loading(&mut self, now_ms: i64, expiration_ms: i64) {
        self.restore_transactions();
        self.expire(now_ms, expiration_ms);
    }

    /// The form in a segment checkpoint. Unlike a snapshot, it has every cached batch, and the
    /// transactions whose markers are not replicated.
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        self.transactions.encode_ended(bytes);
        bytes.put_u32(self.count() as u32);
        for (id, entry) in self.entries() {
            bytes.put_i64(id.0);
            entry.encode(bytes);
        }
        self.inherited.encode(bytes);
    }

    /// Reads the state inside the segment at `base`.
    pub(crate) fn decode(reader: &mut Reader, base: Offset) -> Result<Self, DecodeError> {
        let transactions = Transactions::decode_ended(reader)?;
        let mut producers = Self { transactions, ..Self::empty(base) };
        for _ in 0..reader.u32()? {
            producers.put(ProducerId(reader.i64()?), &Entry::decode(reader)?);
        }
        producers.inherited = InheritedBatches::decode(reader)?;
        producers.restore_transactions();
        Ok(producers)
    }

    fn restore_transactions(&mut self) {
        for (id, entry) in &self.active {
            if let Some(begun) = entry.transaction_start() {
                self.transactions.restore(begun, *id);
            }
        }
    }

    #[inline]
    pub(crate) fn count(&self) -> usize {
        self.active.len() + self.idle.count()
    }

    /// An estimate of their memory.
    pub(crate) fn bytes(&self) -> usize {
        self.active.capacity() / 7 * 8 * size_of::<(ProducerId, Entry)>()
            + self.idle.bytes()
            + self.inherited.bytes()
    }

    #[inline]
    pub(crate) fn writer_count(&self) -> usize {
        self.writers
    }

    pub(crate) fn is_writer(&self, id: ProducerId) -> bool {
        self.get(id).is_some_and(|entry| entry.is_writer)
    }

    /// Validates a client's batch. Returns the earlier batch if it is a duplicate.
    pub(crate) fn check(
        &self,
        header: &BatchHeader,
    ) -> Result<Option<EarlierBatch>, ProducerError> {
        if !header.has_producer_id() {
            return Ok(None);
        }
        let checked = match self.active.get(&header.producer_id) {
            Some(entry) => entry.check(header),
            None => self.check_inactive(header),
        };
        match checked {
            Err(error @ ProducerError::OutOfOrderSequence { .. }) => {
                self.inherited.find(header).map(Some).ok_or(error)
            }
            checked => checked,
        }
    }

    #[cold]
    #[inline(never)]
    fn check_inactive(&self, header: &BatchHeader) -> Result<Option<EarlierBatch>, ProducerError> {
        self.idle.get(header.producer_id).map_or(Ok(None), |it| it.entry().check(header))
    }

    /// Keeps the batches within `offsets` that were known before a truncation. The reload may have
    /// started from a snapshot that lacks them.
    pub(crate) fn inherit(&mut self, previous: &Self, offsets: Range<Offset>) {
        self.inherited.merge(&previous.inherited, offsets.clone());
        for batch in previous.cached_batches().filter(|it| offsets.contains(&it.last_offset)) {
            if self.get(batch.producer_id).is_some_and(|it| it.starts_after(batch.last_offset)) {
                self.inherited.load(&batch);
            }
        }
    }

    /// The cached batches that a producer's entry in a snapshot omits.
    fn cached_batches(&self) -> impl Iterator<Item = ProducerState> {
        let active = self.active.iter().map(|(id, entry)| (*id, *entry));
        active.chain(self.idle.untrimmed()).flat_map(|(id, entry)| entry.earlier_states(id))
    }

    /// When the producer of the oldest open transaction last wrote.
    pub(crate) fn oldest_transaction_written_ms(&self) -> Option<i64> {
        Some(self.active.get(&self.transactions.oldest_open()?)?.written_ms)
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
        let written_ms = |state: &ProducerState, known: Option<(ProducerState, i64)>| match known {
            Some((known, written_ms)) if known == *state => written_ms,
            // The kernel dated the file, so its clock may have been behind the cluster's.
            _ if state.last_timestamp.saturating_sub(log_modified_ms) > AHEAD_MS_MAX => {
                state.last_timestamp.min(now_ms)
            }
            // A marker may follow the last record. It has the time of a broker.
            _ => modified_ms(state.last_offset).max(state.last_timestamp.min(log_modified_ms)),
        };
        for (id, entry) in &mut self.active {
            let known = previous.get(*id).map(|it| (it.state(*id), it.written_ms));
            entry.written_ms = written_ms(&entry.state(*id), known);
        }
        // Both are sorted, which saves millions of searches.
        let mut earlier = previous.idle.iter().peekable();
        self.idle.date(|state| {
            let id = state.producer_id;
            while earlier.next_if(|it| it.id < id).is_some() {}
            let idle = earlier.next_if(|it| it.id == id).map(|it| (it.state(), it.written_ms));
            let active = || previous.active.get(&id).map(|it| (it.state(id), it.written_ms));
            written_ms(state, idle.or_else(active))
        });
    }

    /// Keeps the cached batches of `replayed` for the producers on which both states agree. A
    /// snapshot restores only the last one to the cache.
    pub(crate) fn keep_batches_of(&mut self, replayed: &Self) {
        self.inherited.continue_from(&replayed.inherited, self.snapshot_end);
        for (id, entry) in replayed.entries().filter(|(_, entry)| entry.exceeds_snapshot()) {
            if self.state(id) == Some(entry.state(id)) {
                self.put(id, &entry);
            }
        }
    }

    /// Whether any transaction is open, or may have an unreplicated marker.
    pub(crate) fn has_transactions(&self) -> bool {
        !self.transactions.is_empty()
    }

    /// Whether a transaction that began below `offset` is open.
    pub(crate) fn has_open_below(&self, offset: Offset) -> bool {
        self.active.values().filter_map(Entry::transaction_start).any(|start| start < offset)
    }

    /// Closes the transactions that are not open in `replayed`, the state of the whole log.
    /// Compaction has removed their batches and markers.
    pub(crate) fn close_transactions_absent_from(&mut self, replayed: &Self) {
        for (id, entry) in &mut self.active {
            if replayed.transaction_start(*id).is_none()
                && let Some(start) = entry.close_transaction()
            {
                self.transactions.forget(start, *id);
            }
        }
    }

    /// Applies an unwritten batch. Returns the transaction that it aborts.
    #[inline(always)]
    pub(crate) fn append(
        &mut self,
        now_ms: i64,
        header: &BatchHeader,
        records: &Bytes,
    ) -> Option<AbortedTransaction> {
        let (before, aborted) = self.apply(now_ms, header, records)?;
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
        base::rewind(&mut self.unwritten);
    }

    #[inline(always)]
    pub(crate) fn borrow_queue(&mut self, spares: &mut SpareQueues<Change>) {
        spares.lend(&mut self.unwritten);
    }

    #[inline(always)]
    pub(crate) fn return_queue(&mut self, spares: &mut SpareQueues<Change>) {
        spares.reclaim(&mut self.unwritten);
    }

    /// Reverts the changes of all unwritten batches.
    pub(crate) fn roll_back(&mut self) {
        if let Some(first) = self.unwritten.front() {
            self.inherited.roll_back(first.next);
        }
        while let Some(Change { next, producer_id, before }) = self.unwritten.pop_back() {
            self.activate(producer_id);
            let begins = self.transaction_start(producer_id);
            self.writers -= usize::from(self.is_writer(producer_id));
            match before {
                Before::Absent => {
                    self.active.remove(&producer_id);
                }
                Before::Entry(entry) => {
                    self.active.insert(producer_id, *entry);
                }
                Before::Batch { dropped, last_timestamp } => {
                    if let Some(entry) = self.active.get_mut(&producer_id) {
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

    pub(crate) fn state(&self, id: ProducerId) -> Option<ProducerState> {
        self.get(id).map(|entry| entry.state(id))
    }

    /// The active producers, and then the idle ones from the highest id down.
    pub(crate) fn states(&self) -> impl Iterator<Item = ProducerState> {
        self.active_states().chain(self.idle.iter().rev().map(IdleEntry::state))
    }

    /// The content of a snapshot, even if none is due.
    pub(crate) fn format_snapshot(&self) -> Bytes {
        format_with_batches(self.states().collect(), &self.earlier_batches())
    }

    /// The content of a snapshot, unless the producers alone exceed `bytes_max`.
    pub(crate) fn format_small_snapshot(&self, bytes_max: usize) -> Option<Bytes> {
        (self.count() * snapshot::ENTRY_BYTES <= bytes_max).then(|| self.format_snapshot())
    }

    /// The batches that producers may still retry, besides their last ones. If there are too many,
    /// the latest writers have priority, and the idle ones have the least.
    fn earlier_batches(&self) -> Vec<ProducerState> {
        let active = self.active.iter().filter(|(_, entry)| !entry.fits_snapshot());
        let mut active = Vec::from_iter(active.map(|(id, it)| Reverse((it.last_offset(), *id))));
        if active.len() > INHERITED_MAX {
            active.select_nth_unstable(INHERITED_MAX);
            active.truncate(INHERITED_MAX);
        }
        active.sort_unstable();
        let active = active.iter().flat_map(|Reverse((_, id))| self.active[id].earlier_states(*id));
        let idle = self.idle.untrimmed().flat_map(|(id, entry)| entry.earlier_states(id));
        let known = active.chain(self.inherited.states()).chain(idle);
        let mut earlier = Vec::from_iter(known.take(INHERITED_MAX));
        earlier.sort_unstable_by_key(|batch| batch.last_offset);
        earlier.dedup();
        earlier
    }

    /// The snapshot to write at the log end `offset`, unless there is one already.
    pub(crate) fn snapshot(&mut self, offset: Offset) -> Option<Snapshot> {
        if offset <= self.snapshot_end {
            return None;
        }
        debug_assert_eq!(
            self.active.values().filter_map(Entry::transaction_start).count(),
            self.transactions.open_count(),
            "a snapshot has the producer of every open transaction"
        );
        let content = match self.count() {
            0..=snapshot::SLICE_ENTRIES => SnapshotContent::Formatted(self.format_snapshot()),
            count => {
                let (active, idle) = (self.active_states().collect(), self.idle.freeze());
                let earlier = self.earlier_batches();
                SnapshotContent::Frozen(Arc::new(Frozen { count, active, idle, earlier }))
            }
        };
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
        self.active.get(&producer_id).and_then(Entry::transaction_start)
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
        let known = self.active.get_mut(&header.producer_id);
        let (entry, is_known) = match known {
            Some(entry) => (entry, true),
            None => self.add(written_ms, header.producer_id),
        };
        let begun = entry.transaction_start();
        let before = entry.append(header, records);
        entry.written_ms = written_ms;
        let begins = entry.transaction_start();
        if matches!(&before, Before::Entry(old) if old.is_writer != entry.is_writer) {
            self.writers += 1;
        }
        let evicted = match &before {
            Before::Batch { dropped, .. } => dropped.as_ref(),
            Before::Absent | Before::Entry(_) => None,
        };
        self.inherited.on_batch(written_ms, header, evicted);
        let before = if is_known { before } else { Before::Absent };
        let aborted = (begun != begins)
            .then(|| self.transactions.change(header, records, begun, begins))
            .flatten();
        Some((before, aborted))
    }

    /// Makes a producer active, and returns whether it was known.
    #[cold]
    #[inline(never)]
    fn add(&mut self, now_ms: i64, id: ProducerId) -> (&mut Entry, bool) {
        let is_known = self.activate(id);
        self.added += usize::from(!is_known);
        if !is_known && self.added >= ADDED_MAX.max(self.active.len() / 16) {
            let count_max = 4 * std::mem::take(&mut self.added);
            self.demote(count_max, |entry| {
                entry.fits_snapshot()
                    || entry.written_ms == UNKNOWN_WRITE_TIME
                    || now_ms.saturating_sub(entry.written_ms) >= BUSY_WITHIN_MS
            });
        }
        (self.active.entry(id).or_default(), is_known)
    }

    /// Returns whether the producer was idle.
    fn activate(&mut self, id: ProducerId) -> bool {
        let Some(entry) = self.idle.remove(id) else { return false };
        self.active.insert(id, entry);
        true
    }

    /// Makes up to `count_max` producers without an open transaction idle, and returns how many.
    fn demote(&mut self, count_max: usize, has_stopped: impl Fn(&Entry) -> bool) -> usize {
        let stopped =
            self.active.extract_if(|_, it| it.transaction_start().is_none() && has_stopped(it));
        let mut stopped: Vec<_> = stopped.take(count_max).collect();
        stopped.sort_unstable_by_key(|(id, _)| *id);
        stopped.iter().for_each(|(id, entry)| self.idle.insert(*id, entry));
        stopped.len()
    }

    /// Adds or replaces a producer, without changing the transactions.
    fn put(&mut self, id: ProducerId, entry: &Entry) {
        let old = self.active.remove(&id).or_else(|| self.idle.remove(id));
        self.writers += usize::from(entry.is_writer);
        self.writers -= usize::from(old.is_some_and(|it| it.is_writer));
        if entry.transaction_start().is_some() || self.active.len() < ADDED_MAX {
            self.active.insert(id, *entry);
        } else {
            self.idle.insert(id, entry);
        }
    }

    fn get(&self, id: ProducerId) -> Option<Entry> {
        self.active.get(&id).copied().or_else(|| self.idle.get(id).map(IdleEntry::entry))
    }

    fn entries(&self) -> impl Iterator<Item = (ProducerId, Entry)> {
        let active = self.active.iter().map(|(id, entry)| (*id, *entry));
        active.chain(self.idle.iter().map(|it| (it.id, it.entry())))
    }

    fn active_states(&self) -> impl Iterator<Item = ProducerState> {
        self.active.iter().map(|(id, entry)| entry.state(*id))
    }
}

#[cfg(test)]
mod crowd_tests;
#[cfg(test)]
mod tests;
