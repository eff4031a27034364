//! Divides a shard's part of the cache, whose size [changes](super::budgets) with its readers.
//!
//! | Part | Use |
//! |---|---|
//! | 3/4 | blocks of logs: in flight, ahead of readers, in unsent responses, or unused |
//! | 1/8 | indexes |
//! | 1/8 | the incomplete batches of streams that wait for room |
//!
//! Demands for room are served in order, and each is served in the end. A stream that waits holds
//! no block. Responses pin at most half of the blocks; further ones get copies, which the budget
//! for requests and responses covers. Any other block is consumed or taken from its idle reader.

use std::ops::Range;
use std::sync::{Arc, Weak};

use base::{Instant, Offset, SharedMemory, Token};
use bytes::Bytes;
use io_api::{RemoteIndex, Tuning};

use super::cache::{Block, Cache, Content, Priority, Task};
use super::catalog::{Catalog, Failure, Span};
use super::missing::Missing;
use super::rope::{Piece, Rope};

/// The cost of a segment lookup in the budget of a turn.
const LOOKUP_COST_BYTES: usize = 2048;

#[derive(Debug)]
pub(super) struct Memory {
    pub(super) logs: Cache,
    pub(super) indexes: Cache,
    loans: Vec<Weak<Loan>>,
    lent_bytes_max: usize,
    remainders: Vec<Weak<Block>>,
    remainder_bytes_max: usize,
}

/// Keeps a block alive for responses.
#[derive(Debug)]
struct Loan(Arc<Block>);

struct Lent(Arc<Loan>, Range<usize>);

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        self.0.0.slice(self.1.clone())
    }
}

impl Memory {
    pub(super) fn new(bytes: usize, downloads: &SharedMemory) -> Self {
        let eighth = bytes / 8;
        Self {
            logs: Cache::new(6 * eighth, downloads),
            indexes: Cache::new(eighth, downloads),
            loans: Vec::new(),
            lent_bytes_max: 3 * eighth,
            remainders: Vec::new(),
            remainder_bytes_max: eighth,
        }
    }

    /// Changes the size. Returns the bytes that it needs until its readers have released the
    /// excess.
    pub(super) fn resize(&mut self, bytes: usize) -> usize {
        let eighth = bytes / 8;
        (self.lent_bytes_max, self.remainder_bytes_max) = (3 * eighth, eighth);
        // Unsent responses must not leave the readers without room.
        let loans = self.loans.iter().filter_map(Weak::upgrade);
        let lent: usize = loans.map(|loan| self.logs.cost_of(loan.0.range.len())).sum();
        self.logs.resize((2 * lent).min(self.logs.capacity()).max(6 * eighth));
        self.indexes.resize(eighth);
        let needed = |cache: &Cache| cache.capacity().max(cache.used());
        needed(&self.logs) + needed(&self.indexes) + eighth.max(self.remainder_bytes()) + bytes % 8
    }

    pub(super) fn used(&self) -> usize {
        self.logs.used() + self.indexes.used() + self.remainder_bytes()
    }

    /// The bytes of a piece, for a response.
    pub(super) fn lend(&mut self, Piece { block, range }: Piece) -> Bytes {
        self.loans.retain(|loan| loan.strong_count() > 0);
        let mut lent = self.logs.cost_of(block.range.len());
        for loan in self.loans.iter().filter_map(Weak::upgrade) {
            if Arc::ptr_eq(&loan.0, &block) {
                return Bytes::from_owner(Lent(loan, range));
            }
            lent += self.logs.cost_of(loan.0.range.len());
        }
        if lent > self.lent_bytes_max {
            return Bytes::copy_from_slice(block.slice(range));
        }
        let loan = Arc::new(Loan(block));
        self.loans.push(Arc::downgrade(&loan));
        Bytes::from_owner(Lent(loan, range))
    }

    /// Frees the blocks of a rope within one segment by copying its bytes. Without room for them,
    /// it empties the rope.
    pub(super) fn detach(&mut self, rope: &mut Rope) {
        let (Some(Piece { block, range }), len) = (rope.front(), rope.len()) else { return };
        let is_remainder = |it: &Weak<Block>| it.as_ptr() == Arc::as_ptr(block);
        if range.len() == len && self.remainders.iter().any(is_remainder) {
            return;
        }
        self.remainders.retain(|block| block.strong_count() > 0);
        let mut detached = Rope::default();
        if self.remainder_bytes() + len <= self.remainder_bytes_max {
            let block = Arc::new(Block::detached(block.segment, range.start, rope.copy(len)));
            self.remainders.push(Arc::downgrade(&block));
            detached.push(&block, block.range.clone());
        }
        *rope = detached;
    }

    fn remainder_bytes(&self) -> usize {
        self.remainders.iter().filter_map(Weak::upgrade).map(|block| block.range.len()).sum()
    }
}

/// The context of a running task.
pub(super) struct Turn<'a> {
    pub(super) now: Instant,
    pub(super) task: Task,
    pub(super) log: Token,
    pub(super) catalog: &'a dyn Catalog,
    pub(super) memory: &'a mut Memory,
    pub(super) missing: &'a mut Missing,
    pub(super) tuning: Tuning,
    /// How far a stream may prefetch, in bytes.
    pub(super) share: usize,
    /// The bytes that it may still process. A task that uses them up runs again.
    pub(super) budget: usize,
}

impl Turn<'_> {
    pub(super) fn spend(&mut self, bytes: usize) {
        self.budget = self.budget.saturating_sub(bytes);
    }

    pub(super) fn remote_offsets(&self) -> Range<Offset> {
        self.catalog.remote_offsets(self.log)
    }

    pub(super) fn span(&mut self, offset: Offset) -> Result<Span, Failure> {
        self.spend(LOOKUP_COST_BYTES);
        self.catalog.span(self.log, offset)
    }

    /// Finds or downloads an index or a layout.
    pub(super) fn load(&mut self, span: &Span, it: Content, by: Priority) -> Option<Arc<Block>> {
        let (cache, caller) = (&mut self.memory.indexes, (self.now, self.task));
        cache.find(caller, span, &it).or_else(|| cache.download(caller, span, it, by))
    }

    /// An index, once it has arrived. `slot` holds the download until then.
    pub(super) fn index(
        &mut self,
        slot: &mut Option<Arc<Block>>,
        span: &Span,
        index: RemoteIndex,
    ) -> Result<Option<Bytes>, Failure> {
        let block = slot.take().filter(|block| block.segment == span.segment.id);
        let block = block.or_else(|| self.load(span, Content::Index(index), Priority::Demand));
        let Some(block) = block else { return Ok(None) };
        let bytes = block.poll()?.map(|loaded| loaded.bytes.clone());
        *slot = bytes.is_none().then_some(block);
        Ok(bytes)
    }

    /// Decides how a failure is reported to the task's readers.
    pub(super) fn classify(&mut self, failure: Failure) -> Failure {
        self.missing.classify(self.catalog, self.log, failure)
    }

    /// A failure after which the segment's cached content is not used again.
    pub(super) fn corrupt(&mut self, span: &Span, reason: impl std::fmt::Display) -> Failure {
        self.memory.logs.invalidate(span.segment.id);
        self.memory.indexes.invalidate(span.segment.id);
        Failure::corrupt(&span.segment, reason)
    }
}
