//! The producers that have no open transaction and have stopped writing, in a compact form.
//!
//! They are sorted by id and divided into chunks, so no operation moves all of them, as the growth
//! of a hash map would. A snapshot shares the chunks, and a later change copies only its own.

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Offset, ProducerEpoch, ProducerId};

use super::entry::{Entry, ProducerState};

/// The memory of an idle producer of which only the last batch is known.
pub const IDLE_PRODUCER_BYTES: usize = size_of::<IdleEntry>();
const _: () = assert!(IDLE_PRODUCER_BYTES == 56, "the manual states this size");
/// A chunk with more entries is split in half.
const CHUNK_ENTRIES_MAX: usize = 512;
/// A chunk grows by this many entries, because doubling would waste a quarter of the memory.
const GROWTH_ENTRIES: usize = 16;

#[derive(Debug, Default)]
pub(super) struct IdleProducers {
    /// None is empty.
    chunks: VecDeque<Chunk>,
    count: usize,
    bytes: usize,
}

#[derive(Debug)]
pub(super) struct Chunk {
    /// No entry has a lower id, and no entry of an earlier chunk has this id or a higher one.
    pub(super) first: ProducerId,
    pub(super) entries: Arc<Vec<IdleEntry>>,
    pub(super) summary: Summary,
}

/// Lets an expiry check skip a chunk. The times are lower bounds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Summary {
    pub(super) written_ms: i64,
    pub(super) last_timestamp: i64,
    /// How many entries keep more than their last batch.
    pub(super) untrimmed: usize,
}

/// The fields of a snapshot's entry, and those that are only in memory.
#[derive(Clone, Debug)]
pub(super) struct IdleEntry {
    pub(super) id: ProducerId,
    pub(super) last_offset: Offset,
    pub(super) last_timestamp: i64,
    pub(super) written_ms: i64,
    /// The whole entry, if the other fields omit something that a retry could need.
    untrimmed: Option<Box<Entry>>,
    last_sequence: i32,
    offset_delta: i32,
    coordinator_epoch: i32,
    epoch: ProducerEpoch,
    pub(super) is_writer: bool,
}

impl IdleProducers {
    pub(super) fn count(&self) -> usize {
        self.count
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn get(&self, id: ProducerId) -> Option<&IdleEntry> {
        let (chunk, at) = self.find(id)?;
        Some(&self.chunks[chunk].entries[at])
    }

    /// In the order of their ids.
    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &IdleEntry> {
        self.chunks.iter().flat_map(|chunk| chunk.entries.iter())
    }

    /// The producers that keep more than their last batch, from the highest id down.
    pub(super) fn untrimmed(&self) -> impl Iterator<Item = (ProducerId, Entry)> {
        let chunks = self.chunks.iter().rev().filter(|chunk| chunk.summary.untrimmed > 0);
        let entries = chunks.flat_map(|chunk| chunk.entries.iter().rev());
        entries.filter_map(|it| Some((it.id, **it.untrimmed.as_ref()?)))
    }

    /// The current entries. Later changes do not affect them.
    pub(super) fn freeze(&self) -> Vec<Arc<Vec<IdleEntry>>> {
        self.chunks.iter().map(|chunk| Arc::clone(&chunk.entries)).collect()
    }

    /// The first chunk that starts at or above `id`, and its index.
    pub(super) fn chunk_from(&self, id: ProducerId) -> Option<(usize, &Chunk)> {
        let index = self.chunks.partition_point(|chunk| chunk.first < id);
        Some((index, self.chunks.get(index)?))
    }

    /// Where the chunk after the one at `index` starts.
    pub(super) fn start_after(&self, index: usize) -> Option<ProducerId> {
        self.chunks.get(index + 1).map(|chunk| chunk.first)
    }

    /// Adds a producer that is absent, and has no open transaction.
    pub(super) fn insert(&mut self, id: ProducerId, entry: &Entry) {
        let entry = IdleEntry::new(id, entry);
        if self.chunks.is_empty() {
            return self.insert_chunk(0, vec![entry]);
        }
        let index = self.index_of(id);
        let upper = self.edit(index, |chunk| {
            let entries = Arc::make_mut(&mut chunk.entries);
            if entries.len() == entries.capacity() {
                entries.reserve_exact(GROWTH_ENTRIES);
            }
            (chunk.first, chunk.summary) = (chunk.first.min(id), chunk.summary.with(&entry));
            entries.insert(entries.partition_point(|it| it.id < id), entry);
            (entries.len() > CHUNK_ENTRIES_MAX).then(|| {
                let upper = entries.split_off(CHUNK_ENTRIES_MAX / 2);
                entries.shrink_to_fit();
                chunk.summary = Summary::of(entries);
                upper
            })
        });
        if let Some(upper) = upper {
            self.insert_chunk(index + 1, upper);
        }
    }

    pub(super) fn remove(&mut self, id: ProducerId) -> Option<Entry> {
        let (index, at) = self.find(id)?;
        Some(self.edit(index, |chunk| {
            let entries = Arc::make_mut(&mut chunk.entries);
            let removed = entries.remove(at);
            if entries.len() < entries.capacity() / 2 {
                entries.shrink_to_fit();
            }
            chunk.summary.untrimmed -= usize::from(removed.untrimmed.is_some());
            removed.entry()
        }))
    }

    /// Changes or removes the entries of the chunk at `index`. Returns the summary of the rest.
    pub(super) fn retain(
        &mut self,
        index: usize,
        keep: impl FnMut(&mut IdleEntry) -> bool,
    ) -> Summary {
        self.edit(index, |chunk| {
            let entries = Arc::make_mut(&mut chunk.entries);
            entries.retain_mut(keep);
            entries.shrink_to_fit();
            chunk.summary = Summary::of(entries);
            chunk.summary
        })
    }

    /// Sets the write time of every entry, in the order of their ids.
    pub(super) fn date(&mut self, mut written_ms: impl FnMut(&ProducerState) -> i64) {
        for index in 0..self.chunks.len() {
            self.retain(index, |entry| {
                entry.written_ms = written_ms(&entry.state());
                true
            });
        }
    }

    fn index_of(&self, id: ProducerId) -> usize {
        self.chunks.partition_point(|chunk| chunk.first <= id).saturating_sub(1)
    }

    fn find(&self, id: ProducerId) -> Option<(usize, usize)> {
        let index = self.index_of(id);
        let at = self.chunks.get(index)?.entries.binary_search_by_key(&id, |it| it.id).ok()?;
        Some((index, at))
    }

    fn insert_chunk(&mut self, index: usize, entries: Vec<IdleEntry>) {
        let (first, summary) = (entries[0].id, Summary::of(&entries));
        let chunk = Chunk { first, entries: Arc::new(entries), summary };
        self.count += chunk.entries.len();
        self.bytes += chunk.bytes();
        self.chunks.insert(index, chunk);
    }

    /// Keeps the totals correct, and removes a chunk that has become empty.
    fn edit<R>(&mut self, index: usize, change: impl FnOnce(&mut Chunk) -> R) -> R {
        let chunk = &mut self.chunks[index];
        self.count -= chunk.entries.len();
        self.bytes -= chunk.bytes();
        let result = change(chunk);
        if chunk.entries.is_empty() {
            self.chunks.remove(index);
        } else {
            self.count += chunk.entries.len();
            self.bytes += chunk.bytes();
        }
        result
    }
}

impl Chunk {
    fn bytes(&self) -> usize {
        size_of::<Self>()
            + self.entries.capacity() * IDLE_PRODUCER_BYTES
            + self.summary.untrimmed * size_of::<Entry>()
    }
}

impl Summary {
    fn of(entries: &[IdleEntry]) -> Self {
        let empty = Self { written_ms: i64::MAX, last_timestamp: i64::MAX, untrimmed: 0 };
        entries.iter().fold(empty, Self::with)
    }

    fn with(self, entry: &IdleEntry) -> Self {
        Self {
            written_ms: self.written_ms.min(entry.written_ms),
            last_timestamp: self.last_timestamp.min(entry.last_timestamp),
            untrimmed: self.untrimmed + usize::from(entry.untrimmed.is_some()),
        }
    }
}

impl IdleEntry {
    fn new(id: ProducerId, entry: &Entry) -> Self {
        let state = entry.state(id);
        debug_assert!(state.transaction_start.is_none(), "an idle producer has no transaction");
        Self {
            id,
            last_offset: state.last_offset,
            last_timestamp: state.last_timestamp,
            written_ms: entry.written_ms,
            untrimmed: (!entry.fits_snapshot()).then(|| Box::new(*entry)),
            last_sequence: state.last_sequence,
            offset_delta: state.offset_delta,
            coordinator_epoch: state.coordinator_epoch,
            epoch: state.producer_epoch,
            is_writer: entry.is_writer,
        }
    }

    pub(super) fn state(&self) -> ProducerState {
        ProducerState {
            producer_id: self.id,
            producer_epoch: self.epoch,
            last_sequence: self.last_sequence,
            last_offset: self.last_offset,
            offset_delta: self.offset_delta,
            last_timestamp: self.last_timestamp,
            coordinator_epoch: self.coordinator_epoch,
            transaction_start: None,
        }
    }

    pub(super) fn entry(&self) -> Entry {
        let untrimmed = self.untrimmed.as_deref().copied();
        let mut entry = untrimmed.unwrap_or_else(|| Entry::of(&self.state()));
        (entry.written_ms, entry.is_writer) = (self.written_ms, self.is_writer);
        entry
    }

    /// Forgets the batches before the last one.
    pub(super) fn trim(&mut self) {
        self.untrimmed = None;
    }
}
