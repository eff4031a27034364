//! Runs downloads, and caches their results within a memory limit.
//!
//! A block counts from the start of its download until it is evicted, and it is evicted only when
//! nothing else refers to it: no stream, and no response on any shard.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use base::{Duration, Instant, Loan, Offset, Set, SharedMemory, Slab, Token, Uuid};
use bytes::Bytes;
use io_api::{RemoteEffect, RemoteErrorKind, RemoteIndex, RemoteOperation, RemoteOutcome};
use io_api::{RemoteResult, RemoteSegment};

use super::catalog::{Failure, Span};
use super::indexes::{ABORT_ENTRY_BYTES, OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES, check_aborts};

/// A block counts as at least this fraction of the capacity, which keeps linear scans short.
const BLOCKS_MAX: usize = 1024;
/// How long an unused block is kept.
const RETENTION: Duration = Duration::from_secs(60);
/// The pause before a download is offered again to a store whose queue was full.
const BUSY_BACKOFF: Duration = Duration::from_millis(10);
/// Kafka's default `index.interval.bytes`, for estimating the size of an index.
const INDEX_INTERVAL_BYTES: usize = 4096;

/// A cursor or a search, which can wait for a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Task {
    Cursor(Token),
    Search(Token),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Content {
    /// The unit in which the log is best read.
    Layout,
    Index(RemoteIndex),
    Log(Range<usize>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Priority {
    /// The download queues if there is no room.
    Demand,
    /// The download is skipped if there is no room.
    Prefetch,
}

/// A download, finished or not.
#[derive(Debug)]
pub(super) struct Block {
    pub(super) segment: Uuid,
    /// The positions in the log. Empty for other content.
    pub(super) range: Range<usize>,
    result: OnceLock<Result<Loaded, Failure>>,
}

#[derive(Debug, Default)]
pub(super) struct Loaded {
    pub(super) bytes: Bytes,
    /// The alignment of reads, if the content is a [`Content::Layout`].
    pub(super) alignment: usize,
}

impl Block {
    /// A block outside the cache.
    pub(super) fn detached(segment: Uuid, position: usize, bytes: Bytes) -> Self {
        let range = position..position + bytes.len();
        Self { segment, range, result: Ok(Loaded { bytes, alignment: 0 }).into() }
    }

    pub(super) fn poll(&self) -> Result<Option<&Loaded>, Failure> {
        self.result.get().map(|result| result.as_ref().map_err(Failure::clone)).transpose()
    }

    /// The log's bytes at these positions.
    pub(super) fn slice(&self, range: Range<usize>) -> &[u8] {
        let Some(Ok(loaded)) = self.result.get() else { unreachable!("the block has arrived") };
        &loaded.bytes[range.start - self.range.start..range.end - self.range.start]
    }
}

#[derive(Debug)]
pub(super) struct Cache {
    capacity: usize,
    used: usize,
    entries: Slab<Entry>,
    /// Its downloads in flight, and those of the node.
    downloads: Loan,
    all_downloads: SharedMemory,
    /// Downloads to start, and those that the store had no room for.
    unsent: VecDeque<Token>,
    send_at: Instant,
    /// Transaction indexes, with the bytes that are checked.
    unchecked: VecDeque<(Token, Bytes, usize)>,
    /// The tasks whose demands found no room, oldest first.
    queue: VecDeque<Task>,
    queued: Set<Task>,
    /// The task that was taken from the head of the queue, until it has made its demand.
    admitted: Option<Task>,
    woken: VecDeque<Task>,
}

#[derive(Debug)]
struct Entry {
    block: Arc<Block>,
    segment: Arc<RemoteSegment>,
    /// The segment's offsets, or those of them that the check of an index has not passed.
    offsets: Range<Offset>,
    content: Content,
    /// The block's actual or estimated size, and the bytes that it is charged.
    size: usize,
    cost: usize,
    created_at: Instant,
    used_at: Instant,
    /// It has failed or is suspect, so no further task gets it.
    is_stale: bool,
    waiters: Vec<Task>,
}

impl Entry {
    fn is_unused(&self) -> bool {
        Arc::strong_count(&self.block) == 1 && self.block.result.get().is_some()
    }

    fn covers(&self, segment: Uuid, content: &Content) -> bool {
        let is_covered = match (&self.content, content) {
            (Content::Log(has), Content::Log(it)) => has.start <= it.start && it.end <= has.end,
            (has, wanted) => has == wanted,
        };
        is_covered && !self.is_stale && self.block.segment == segment
    }
}

/// The methods that tasks call.
impl Cache {
    pub(super) fn new(capacity: usize, downloads: &SharedMemory) -> Self {
        Self {
            capacity,
            used: 0,
            entries: Slab::new(BLOCKS_MAX + 1),
            downloads: downloads.charge(0),
            all_downloads: downloads.clone(),
            unsent: VecDeque::new(),
            send_at: Instant::ZERO,
            unchecked: VecDeque::new(),
            queue: VecDeque::new(),
            queued: Set::default(),
            admitted: None,
            woken: VecDeque::new(),
        }
    }

    /// A block that includes `content`. The task is woken when it arrives.
    pub(super) fn find(
        &mut self,
        (now, task): (Instant, Task),
        span: &Span,
        content: &Content,
    ) -> Option<Arc<Block>> {
        let (_, entry) =
            self.entries.iter_mut().find(|it| it.1.covers(span.segment.id, content))?;
        entry.used_at = now;
        if entry.block.result.get().is_none() && !entry.waiters.contains(&task) {
            entry.waiters.push(task);
        }
        Some(Arc::clone(&entry.block))
    }

    /// Starts a download if there is room.
    pub(super) fn download(
        &mut self,
        (now, task): (Instant, Task),
        span: &Span,
        content: Content,
        priority: Priority,
    ) -> Option<Arc<Block>> {
        let entries = span.size / INDEX_INTERVAL_BYTES;
        let (range, size) = match &content {
            Content::Layout => (0..0, 0),
            Content::Index(RemoteIndex::Time) => (0..0, entries * TIME_ENTRY_BYTES),
            Content::Index(_) => (0..0, entries * OFFSET_ENTRY_BYTES),
            Content::Log(range) => (range.clone(), range.len()),
        };
        let cost = self.cost_of(size);
        if !self.admit(task, cost, priority) {
            return None;
        }
        self.used += cost;
        self.evict_excess();
        let block = Arc::new(Block { segment: span.segment.id, range, result: OnceLock::new() });
        let entry = Entry {
            block: Arc::clone(&block),
            segment: Arc::clone(&span.segment),
            offsets: span.segment.start_offset..span.segment_end,
            content,
            size,
            cost,
            created_at: now,
            used_at: now,
            is_stale: false,
            waiters: vec![task],
        };
        self.unsent.push_back(self.entries.must_insert(entry, "a block has a minimum cost"));
        self.downloads.resize(self.downloads() + 1);
        Some(block)
    }

    /// Makes later tasks download the segment again, because the transfer may have damaged it, or
    /// an operator may repair it.
    pub(super) fn invalidate(&mut self, segment: Uuid) {
        for (_, entry) in self.entries.iter_mut().filter(|it| it.1.block.segment == segment) {
            (entry.is_stale, entry.used_at) = (true, Instant::ZERO);
        }
    }

    pub(super) fn cost_of(&self, size: usize) -> usize {
        size.max(self.capacity.div_ceil(BLOCKS_MAX))
    }

    fn admit(&mut self, task: Task, cost: usize, priority: Priority) -> bool {
        let downloads_max = self.all_downloads.limit();
        if priority == Priority::Prefetch {
            // A quarter of the node's downloads is left to readers that wait.
            return self.queue.is_empty()
                && self.all_downloads.used() < downloads_max / 4 * 3
                && self.referenced() + cost <= self.capacity / 8 * 7;
        }
        let is_head = self.admitted.take_if(|it| *it == task).is_some();
        // A block of over half the capacity could otherwise wait forever.
        let is_admitted = (is_head || self.queue.is_empty())
            && self.downloads() < downloads_max
            && self.referenced() + cost.min(self.capacity / 2) <= self.capacity;
        if !is_admitted && self.queued.insert(task) {
            self.queue.insert(if is_head { 0 } else { self.queue.len() }, task);
        }
        is_admitted
    }

    fn referenced(&self) -> usize {
        self.entries.iter().filter(|(_, it)| !it.is_unused()).map(|(_, it)| it.cost).sum()
    }

    fn evict_excess(&mut self) {
        while self.used > self.capacity {
            let unused = self.entries.iter().filter(|(_, it)| it.is_unused());
            let Some((oldest, _)) = unused.min_by_key(|(_, it)| it.used_at) else { break };
            self.evict(oldest);
        }
    }

    fn evict(&mut self, token: Token) {
        self.used -= self.entries.remove(token).expect("the block is cached").cost;
    }
}

/// The methods that the event loop calls.
impl Cache {
    pub(super) fn capacity(&self) -> usize {
        self.capacity
    }

    pub(super) fn used(&self) -> usize {
        self.used
    }

    pub(super) fn downloads(&self) -> usize {
        self.downloads.amount()
    }

    /// Blocks that are still referred to can exceed a lower capacity.
    pub(super) fn resize(&mut self, capacity: usize) {
        if std::mem::replace(&mut self.capacity, capacity) != capacity {
            let cost_min = self.cost_of(0);
            self.used = 0;
            for (_, entry) in self.entries.iter_mut() {
                entry.cost = entry.size.max(cost_min);
                self.used += entry.cost;
            }
        }
        self.evict_excess();
    }

    /// The task that has waited longest for room.
    pub(super) fn head(&self) -> Option<Task> {
        self.queue.front().copied()
    }

    /// Whether tasks wait for memory, and not only for the end of other downloads.
    pub(super) fn lacks_room(&self) -> bool {
        !self.queue.is_empty() && self.referenced() > self.capacity / 2
    }

    /// Lets the head of the queue make one demand. It returns to the head if that finds no room.
    pub(super) fn admit_head(&mut self) -> Option<Task> {
        self.admitted = self.queue.pop_front();
        self.admitted.inspect(|task| _ = self.queued.remove(task))
    }

    pub(super) fn next_woken(&mut self) -> Option<Task> {
        self.woken.pop_front()
    }

    pub(super) fn next_timer(&self, now: Instant) -> Option<Instant> {
        let has_work = !self.woken.is_empty() || !self.unchecked.is_empty();
        has_work.then_some(now).or(self.unsent.front().map(|_| self.send_at.max(now)))
    }

    pub(super) fn next_effect(&mut self, now: Instant) -> Option<RemoteEffect> {
        let token = self.unsent.pop_front_if(|_| self.send_at <= now)?;
        let entry = self.entries.get(token).expect("a download has an entry");
        let operation = match &entry.content {
            Content::Layout => RemoteOperation::Open,
            Content::Index(index) => RemoteOperation::ReadIndex(*index),
            Content::Log(range) => RemoteOperation::Read {
                position: range.start as u64,
                length: u32::try_from(range.len()).expect("a segment is below 4 GB"),
            },
        };
        Some(RemoteEffect { token, segment: (*entry.segment).clone(), operation })
    }

    /// How long a download has been running.
    pub(super) fn age(&self, now: Instant, id: Token) -> Duration {
        now.since(self.entries.get(id).expect("a download has an entry").created_at)
    }

    pub(super) fn on_result(
        &mut self,
        now: Instant,
        id: Token,
        result: RemoteResult<RemoteOutcome>,
    ) {
        let entry = self.entries.get(id).expect("a download has an entry");
        let is_wanted = Arc::strong_count(&entry.block) > 1;
        match result {
            Err(error) if error.kind == RemoteErrorKind::Busy && is_wanted => {
                self.send_at = now + BUSY_BACKOFF;
                self.unsent.push_back(id);
            }
            Err(error) => self.complete(id, Err(Failure::of_store(now, &entry.segment, &error))),
            Ok(RemoteOutcome::Opened { chunk_size, is_plain, .. }) => {
                let alignment = if is_plain { 1 } else { chunk_size as usize };
                self.complete(id, Ok(Loaded { alignment, ..Loaded::default() }));
            }
            Ok(RemoteOutcome::Read(bytes)) => self.on_read(id, bytes),
            Ok(other) => base::unexpected(&other),
        }
    }

    /// Checks a slice of the transaction indexes that have arrived.
    pub(super) fn check_indexes(&mut self, budget: &mut usize) {
        while let Some((id, bytes, from)) = self.unchecked.pop_front_if(|_| *budget > 0) {
            let entry = self.entries.get_mut(id).expect("a download has an entry");
            let to = bytes.len().min(from + budget.next_multiple_of(ABORT_ENTRY_BYTES));
            *budget = budget.saturating_sub(to - from);
            if !check_aborts(&bytes[from..to], &mut entry.offsets) {
                let failure = Failure::corrupt(&entry.segment, "invalid transaction index entry");
                self.complete(id, Err(failure));
            } else if to < bytes.len() {
                self.unchecked.push_front((id, bytes, to));
            } else {
                self.complete(id, Ok(Loaded { bytes, alignment: 0 }));
            }
        }
    }

    pub(super) fn expire(&mut self, now: Instant) {
        let is_expired = |it: &Entry| it.is_stale || it.used_at + RETENTION <= now;
        let expired = self.entries.iter().filter(|(_, it)| is_expired(it) && it.is_unused());
        Vec::from_iter(expired.map(|(id, _)| id)).into_iter().for_each(|id| self.evict(id));
    }

    fn on_read(&mut self, id: Token, bytes: Bytes) {
        let (cost, len) = (self.cost_of(bytes.len()), bytes.len());
        let entry = self.entries.get_mut(id).expect("a download has an entry");
        self.used = self.used + cost - std::mem::replace(&mut entry.cost, cost);
        entry.size = len;
        let (name, is_whole) = match entry.content {
            Content::Index(RemoteIndex::Offset) => ("offset index", len % OFFSET_ENTRY_BYTES == 0),
            Content::Index(RemoteIndex::Time) => ("time index", len % TIME_ENTRY_BYTES == 0),
            Content::Index(_) => ("transaction index", len % ABORT_ENTRY_BYTES == 0),
            _ => ("log", len == entry.block.range.len()),
        };
        if !is_whole {
            let failure = Failure::corrupt(&entry.segment, format!("its {name} is truncated"));
            self.complete(id, Err(failure));
        } else if entry.content == Content::Index(RemoteIndex::Transaction) {
            self.unchecked.push_back((id, bytes, 0));
        } else {
            self.complete(id, Ok(Loaded { bytes, alignment: 0 }));
        }
        self.evict_excess();
    }

    fn complete(&mut self, id: Token, result: Result<Loaded, Failure>) {
        let entry = self.entries.get_mut(id).expect("a download has an entry");
        let has_failed = result.is_err();
        entry.block.result.set(result).expect("a download completes once");
        self.woken.extend(std::mem::take(&mut entry.waiters));
        self.downloads.resize(self.downloads() - 1);
        if has_failed {
            self.evict(id);
        }
    }
}
