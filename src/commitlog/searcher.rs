//! Lookups that need file reads: the position of an offset, and the record at a timestamp.

mod cache;
mod index_search;
mod offset;
mod timestamp;
mod walk;

use std::collections::VecDeque;
use std::ops::Range;

use base::{Map, Offset, Slab, Token};
use bytes::Bytes;
use io_api::{FileEffect, FileRef, IoError, IoResult, Tunable, Tuning};
use records::{BatchHeader, HEADER_BYTES};

use crate::index::{self, OffsetEntry};
use crate::segments::Segments;
use crate::step::{FoundTimestamp, LogEffects, LogEvent, LogStep, Step, Ticket};

pub use cache::LookupPin;
use cache::PositionCache;
use offset::OffsetSearch;
use timestamp::TimestampSearch;

/// The running searches of one log, of each kind: for offsets, for timestamps, and reads ahead.
const SEARCHES_MAX: Tunable = Tunable::new("searches", 2, 64);
/// The searches for offsets that wait for their turn in one log.
const QUEUED_MAX: Tunable = Tunable::new("queued lookups", 1, 16_384);
/// The latest results of offset searches that a log keeps, beside those that requests have pinned.
const RESULTS_MAX: Tunable = Tunable::new("search results", 8, 128);

/// Why a read has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The log is not open.
    #[error("the log is not open")]
    NotOpen,
    /// The log does not hold the offset (OFFSET_OUT_OF_RANGE), unless [`crate::Log::is_remote`].
    #[error("the offset is outside {log_start_offset}..={end_offset}")]
    OutOfRange {
        /// The local log start offset.
        log_start_offset: Offset,
        /// The written end offset.
        end_offset: Offset,
    },
    /// The file has no valid batch there (CORRUPT_MESSAGE).
    #[error("the segment is corrupt at this offset")]
    Corrupt,
    /// Records are missing, and another replica may still have them.
    #[error("the log waits for the repair of missing segments")]
    AwaitsRepair,
}

/// The first batch that ends at or after an offset.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FoundBatch {
    pub(crate) segment: Offset,
    pub(crate) position: u32,
    /// 0 at the end of the log.
    pub(crate) bytes: u32,
}

#[derive(Debug)]
pub(crate) struct Searcher {
    /// A search is taken out of its slot while it advances. The slots outlive it, so it is boxed.
    searches: Slab<Option<Box<Search>>>,
    /// The searches for offsets, running or queued. All reads of one offset share one.
    lookups: Map<Offset, (Ticket, LookupPin)>,
    /// Those that have not started, in the order of their arrival.
    lookup_queue: VecDeque<Token>,
    reads_ahead: usize,
    /// Searches that must scan the records of a batch. Only the first can have its batch in memory.
    batch_queue: VecDeque<Token>,
    /// The search whose batch is being read. It precedes the queue.
    batch_read: Option<Token>,
    cache: PositionCache,
    /// The segment in which a search has just met an invalid batch.
    corrupt: Option<Offset>,
}

/// A search has at most one read in flight.
#[derive(Debug)]
enum Search {
    /// A search for this offset that is queued, or whose segment the cleaner has replaced.
    Unstarted(Offset),
    Offset(OffsetSearch),
    Timestamp(TimestampSearch),
    /// Reads the header at the end of a slice, since the next fetch will ask for its base offset.
    ReadAhead {
        segment: Offset,
        position: u32,
        last_offset: Offset,
    },
    /// The cleaner has replaced its segment. A timestamp search restarts, and a read ahead ends.
    Invalidated(Option<TimestampSearch>),
}

/// The next step of a search.
enum Next {
    Read {
        file: FileRef,
        position: u64,
        length: u32,
    },
    Located(Result<FoundBatch, ReadError>),
    Timestamp(Option<FoundTimestamp>),
    /// Join the batch queue.
    QueueBatch,
    /// Scan the batch that is in memory.
    ScanBatch,
    SegmentDeleted,
    Corrupt,
}

impl Searcher {
    pub(crate) fn new(tuning: Tuning) -> Self {
        let searches_max = SEARCHES_MAX.count(tuning);
        // A read can need two results at once, and running searches must not displace them.
        let cache = PositionCache::new(RESULTS_MAX.count(tuning).max(2 * searches_max));
        Self {
            searches: Slab::new(3 * searches_max + QUEUED_MAX.count(tuning)),
            lookups: Map::default(),
            lookup_queue: VecDeque::new(),
            reads_ahead: 0,
            batch_queue: VecDeque::new(),
            batch_read: None,
            cache,
            corrupt: None,
        }
    }
}

/// Known positions.
impl Searcher {
    /// The segment index and file position at which a read from `offset` starts, if known.
    pub(crate) fn position_of(
        &self,
        segments: &Segments,
        offset: Offset,
    ) -> Result<Option<(usize, u32)>, ReadError> {
        let at = segments.index_containing(offset);
        let (base, positions) = (segments[at].base, segments[at].positions());
        if index::fits(base, offset)
            && let Some(position) = positions.position_of(index::relative(base, offset))
            && position < segments.written_bytes(at)
        {
            return Ok(Some((at, position)));
        }
        Ok(self.cached(offset)?.map(|found| (segments.index_from(found.segment), found.position)))
    }

    /// The result of an earlier search for `offset`.
    pub(crate) fn cached(&self, offset: Offset) -> Result<Option<FoundBatch>, ReadError> {
        self.cache.get(offset).transpose()
    }

    /// The result of a search for `timestamp`, if that needs no read.
    pub(crate) fn known_timestamp(
        &self,
        segments: &Segments,
        timestamp: i64,
    ) -> Option<Option<FoundTimestamp>> {
        match self.cache.record_at(timestamp, segments.local_log_start_offset()) {
            None => TimestampSearch::is_futile(segments, timestamp).then_some(None),
            found => Some(found),
        }
    }

    /// The block of this segment's offset index that the last search has read, if any.
    pub(crate) fn cached_index(&self, segment: Offset) -> &[OffsetEntry] {
        self.cache.index_block(segment)
    }

    /// Call it whenever segments are truncated or added between others.
    pub(crate) fn clear_cache(&mut self) {
        self.cache.clear();
    }

    /// The segments below `base` are deleted.
    pub(crate) fn forget_below(&mut self, base: Offset) {
        self.cache.forget(Offset(0)..base);
    }

    /// Frees the memory that a crowd of readers has left behind.
    pub(crate) fn release_unused(&mut self, tuning: Tuning) {
        self.cache.sweep();
        if self.is_idle() && self.searches.slot_count() > SEARCHES_MAX.count(tuning) {
            self.cancel_all(tuning);
        }
    }

    /// The memory of the cached index block.
    #[inline]
    pub(crate) fn index_bytes(&self) -> usize {
        self.cache.index_bytes()
    }

    pub(crate) fn drop_index_block(&mut self) {
        self.cache.drop_index_block();
    }
}

/// Searches.
impl Searcher {
    pub(crate) fn is_idle(&self) -> bool {
        self.searches.is_empty()
    }

    /// Starts or queues a search for an offset, unless it has one. `None` if the queue is full. A
    /// [`LogEvent::Located`] is then certain to follow.
    pub(crate) fn locate(
        &mut self,
        segments: &Segments,
        offset: Offset,
        out: &mut LogEffects,
    ) -> Option<Ticket> {
        if let Some((ticket, _)) = self.lookups.get(&offset) {
            return Some(*ticket);
        }
        let ticket = if self.lookup_queue.is_empty() && self.may_start_lookup(segments) {
            let at = segments.index_containing(offset);
            let search = OffsetSearch::new(segments, &self.cache, at, offset);
            let first_read = search.next_read(segments);
            self.start(Search::Offset(search), first_read, out)
        } else if self.lookup_queue.len() < QUEUED_MAX.count(segments.tuning()) {
            let token = self.insert(Search::Unstarted(offset));
            self.lookup_queue.push_back(token);
            Ticket(token)
        } else {
            return None;
        };
        self.lookups.insert(offset, (ticket, LookupPin::default()));
        Some(ticket)
    }

    /// `None` unless this is a search for an offset that has not ended.
    pub(crate) fn pin(&self, Ticket(token): Ticket) -> Option<LookupPin> {
        let offset = self.searches.get(token)?.as_ref()?.sought_offset()?;
        self.lookups.get(&offset).map(|(_, pin)| pin.clone())
    }

    fn may_start_lookup(&self, segments: &Segments) -> bool {
        self.lookups.len() - self.lookup_queue.len() < SEARCHES_MAX.count(segments.tuning())
    }

    fn start_queued(
        &mut self,
        segments: &Segments,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) {
        while self.may_start_lookup(segments)
            && let Some(token) = self.lookup_queue.pop_front()
        {
            let mut search = self.take(token).expect("a queued search is in its slot");
            let next = search.restart(segments, &self.cache);
            self.step(segments, (token, search), next, out, events);
        }
    }

    /// Whether a further search for a timestamp must wait until one has ended with its event.
    pub(crate) fn has_too_many_timestamp_searches(&self, tuning: Tuning) -> bool {
        self.searches.len() - self.lookups.len() - self.reads_ahead >= SEARCHES_MAX.count(tuning)
    }

    /// Starts a search for a timestamp, or for the largest one, unless there are too many searches.
    pub(crate) fn find_timestamp(
        &mut self,
        segments: &Segments,
        timestamp: Option<i64>,
        out: &mut LogEffects,
    ) -> Option<Ticket> {
        if self.has_too_many_timestamp_searches(segments.tuning()) {
            return None;
        }
        let mut search = TimestampSearch::new(timestamp, segments[0].base);
        let first_read = search.first_read(segments);
        Some(self.start(Search::Timestamp(search), first_read, out))
    }

    /// Whether the largest timestamps of these segments are known. If not, a search loads them,
    /// and the owner ignores its result.
    pub(crate) fn load_timestamps(
        &mut self,
        segments: &Segments,
        indexes: Range<usize>,
        out: &mut LogEffects,
    ) -> bool {
        let Some(at) = indexes.into_iter().find(|at| segments[*at].lacks_timestamp()) else {
            return true;
        };
        if !self.has_too_many_timestamp_searches(segments.tuning()) {
            let (search, first_read) = TimestampSearch::loading(segments, at);
            self.start(Search::Timestamp(search), first_read, out);
        }
        false
    }

    /// The last batch position in `start + 1..=limit` that the cached index block has. Its header
    /// is read ahead for the next fetch.
    pub(crate) fn indexed_boundary(
        &mut self,
        segments: &Segments,
        at: usize,
        (start, limit): (u32, u32),
        out: &mut LogEffects,
    ) -> Option<u32> {
        let segment = &segments[at];
        let entries = self.cache.index_block(segment.base);
        let entry = entries[..entries.partition_point(|entry| entry.position <= limit)].last()?;
        let position = Some(entry.position).filter(|position| *position > start)?;
        if self.reads_ahead < SEARCHES_MAX.count(segments.tuning()) {
            let last_offset = segment.base.plus(i64::from(entry.relative_offset));
            let (file, length) = (segments.log_of(segment), HEADER_BYTES as u32);
            let search = Search::ReadAhead { segment: segment.base, position, last_offset };
            self.start(search, Next::Read { file, position: u64::from(position), length }, out);
            self.reads_ahead += 1;
        }
        Some(position)
    }

    fn insert(&mut self, search: Search) -> Token {
        self.searches.must_insert(Some(Box::new(search)), "each kind of search has its limit")
    }

    fn start(&mut self, search: Search, first: Next, out: &mut LogEffects) -> Ticket {
        let token = self.insert(search);
        let Next::Read { file, position, length } = first else {
            panic!("a written offset has bytes to search: {:?}", self.searches.get(token))
        };
        out.push(FileEffect::Read { token: LogStep(Step::Search(token)), file, position, length });
        Ticket(token)
    }

    /// Fails if a search for an offset has read nothing where its segment has batches.
    pub(crate) fn require_bytes(
        &self,
        segments: &Segments,
        token: Token,
        bytes: Bytes,
    ) -> IoResult<Bytes> {
        if bytes.is_empty()
            && let Some(Search::Offset(it)) = self.searches.get(token).and_then(Option::as_deref)
            && (it.is_walking() && segments.index_of(it.segment()).is_some())
            && let Next::Read { file, position, .. } = it.next_read(segments)
        {
            return Err(IoError::short_read(&file, position));
        }
        Ok(bytes)
    }

    /// Takes the outcome of a search's read. With `is_abandoned` the search ends.
    pub(crate) fn on_read(
        &mut self,
        segments: &mut Segments,
        (token, result): (Token, IoResult<Bytes>),
        is_abandoned: bool,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) -> IoResult<()> {
        self.batch_read.take_if(|read| *read == token);
        let Some(mut search) = self.take(token) else { return Ok(()) };
        let at = search.segment().and_then(|base| segments.index_of(base));
        let next = match (&mut search, at) {
            _ if is_abandoned => Next::SegmentDeleted,
            (Search::Unstarted(_) | Search::Invalidated(_), _) | (_, None) => {
                search.restart(segments, &self.cache)
            }
            (Search::Offset(it), Some(at)) => it.on_read(segments, &mut self.cache, at, &result?),
            (Search::Timestamp(it), Some(at)) => it.on_read(segments, at, &result?),
            (&mut Search::ReadAhead { segment, position, last_offset }, _) => {
                // No request waits for it. A later read reports a corrupt batch.
                let header = BatchHeader::stored(&result?);
                if let Some(header) = header.filter(|it| it.last_offset() == last_offset)
                    && let Some(Ok(bytes)) = header.batch_bytes().map(u32::try_from)
                {
                    let found = FoundBatch { segment, position, bytes };
                    self.cache.insert(header.base_offset, Ok(found), None);
                }
                self.remove(token, &search);
                return Ok(());
            }
        };
        match next {
            Next::QueueBatch => self.batch_queue.push_back(token),
            Next::ScanBatch => self.batch_queue.push_front(token),
            _ => {}
        }
        self.step(segments, (token, search), next, out, events);
        self.start_queued(segments, out, events);
        Ok(())
    }

    /// Whether a search ignores its read, whose file a full disk may have refused to create.
    pub(crate) fn ignores_read(&self, token: Token) -> bool {
        let search = self.searches.get(token).and_then(Option::as_deref);
        matches!(search, Some(Search::Timestamp(it)) if it.is_starting())
    }

    pub(crate) fn segment_of(&self, token: Token) -> Option<Offset> {
        self.searches.get(token)?.as_ref()?.segment()
    }

    pub(crate) fn take_corrupt(&mut self) -> Option<Offset> {
        self.corrupt.take()
    }

    pub(crate) fn queued_batches(&self) -> usize {
        self.batch_queue.len() + usize::from(self.batch_read.is_some())
    }

    pub(crate) fn is_reading_batch(&self) -> bool {
        self.batch_read.is_some()
    }

    pub(crate) fn holds_batch(&self) -> bool {
        let first =
            self.batch_queue.front().and_then(|token| self.searches.get(*token)?.as_deref());
        self.is_reading_batch()
            || matches!(first, Some(Search::Timestamp(search)) if search.holds_batch())
    }

    pub(crate) fn large_window_bytes(&self) -> usize {
        match self.batch_queue.front().and_then(|token| self.searches.get(*token)?.as_deref()) {
            Some(Search::Timestamp(search)) => search.large_window_bytes(),
            _ => 0,
        }
    }

    /// See [`crate::Log::scan_batches`].
    pub(crate) fn scan_batches(
        &mut self,
        segments: &Segments,
        budget: &mut usize,
        is_shared: bool,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) {
        while *budget > 0
            && self.batch_read.is_none()
            && let Some(&token) = self.batch_queue.front()
        {
            let mut search = self.take(token).expect("a queued search is in its slot");
            let next = match &mut search {
                Search::Timestamp(search) => match segments.index_of(search.segment()) {
                    Some(at) if search.holds_batch() => search.scan_batch(segments, at, budget),
                    Some(at) => {
                        self.batch_read = Some(token);
                        search.read_batch(segments, at)
                    }
                    None => search.restart_at(segments, segments[0].base),
                },
                Search::Invalidated(Some(_)) => search.restart(segments, &self.cache),
                other => base::unexpected(&other),
            };
            let is_paused = matches!(next, Next::ScanBatch);
            self.batch_queue.pop_front_if(|_| !is_paused);
            self.step(segments, (token, search), next, out, events);
            if is_shared && !is_paused {
                return;
            }
        }
    }

    fn take(&mut self, token: Token) -> Option<Search> {
        self.searches.get_mut(token).and_then(Option::take).map(|search| *search)
    }

    /// Returns the pin of a search for an offset.
    fn remove(&mut self, token: Token, search: &Search) -> Option<LookupPin> {
        self.searches.remove(token);
        if matches!(search, Search::ReadAhead { .. } | Search::Invalidated(None)) {
            self.reads_ahead -= 1;
        }
        self.lookups.remove(&search.sought_offset()?).map(|(_, pin)| pin)
    }

    /// Issues the next read of a search, or reports its result.
    fn step(
        &mut self,
        segments: &Segments,
        (token, search): (Token, Search),
        next: Next,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) {
        let ticket = Ticket(token);
        if matches!(next, Next::Corrupt) {
            self.corrupt = search.segment();
        }
        if let (Next::Timestamp(Some(found)), Search::Timestamp(search)) = (&next, &search)
            && let Some(wanted) = search.timestamp()
        {
            self.cache.set_record(wanted, *found, segments.local_log_start_offset());
        }
        let (event, result) = match (next, &search) {
            (next @ (Next::Read { .. } | Next::QueueBatch | Next::ScanBatch), _) => {
                if let Next::Read { file, position, length } = next {
                    let token = LogStep(Step::Search(token));
                    out.push(FileEffect::Read { token, file, position, length });
                }
                *self.searches.get_mut(token).expect("the search has a slot") =
                    Some(Box::new(search));
                return;
            }
            (Next::Located(result), _) => (LogEvent::Located { ticket }, Some(result)),
            (Next::Corrupt, Search::Offset(_)) => {
                (LogEvent::Located { ticket }, Some(Err(ReadError::Corrupt)))
            }
            (Next::Timestamp(found), _) => (LogEvent::TimestampFound { ticket, found }, None),
            (Next::Corrupt, _) => (LogEvent::SearchFailed { ticket, is_corrupt: true }, None),
            (Next::SegmentDeleted, Search::Timestamp(_) | Search::Invalidated(Some(_))) => {
                (LogEvent::SearchFailed { ticket, is_corrupt: false }, None)
            }
            (Next::SegmentDeleted, _) => (LogEvent::Located { ticket }, None),
        };
        let pin = self.remove(token, &search);
        if let Some((offset, result)) = search.sought_offset().zip(result) {
            self.cache.insert(offset, result, pin);
        }
        events.push(event);
    }

    /// The cleaner has replaced the segments from `first` to `last`.
    pub(crate) fn invalidate(&mut self, segments: &Segments, first: Offset, last: Offset) {
        for search in self.searches.iter_mut().filter_map(|(_, slot)| slot.as_deref_mut()) {
            if search.segment().is_some_and(|base| (first..=last).contains(&base)) {
                *search = match search {
                    Search::Offset(it) => Search::Unstarted(it.offset()),
                    Search::Timestamp(it) => {
                        Search::Invalidated(Some(it.restarted_at(segments[0].base)))
                    }
                    _ => Search::Invalidated(None),
                };
            }
        }
        self.cache.forget(first..segments.end_of(segments.index_containing(last)));
    }

    /// Ends every search without an event.
    pub(crate) fn cancel_all(&mut self, tuning: Tuning) {
        self.cache = std::mem::replace(self, Self::new(tuning)).cache;
    }

    /// Ends the searches that have no read in flight, without an event.
    pub(crate) fn cancel_queued(&mut self) {
        let queues = [&mut self.batch_queue, &mut self.lookup_queue].map(std::mem::take);
        for token in queues.into_iter().flatten() {
            let search = self.take(token).expect("a queued search is in its slot");
            self.remove(token, &search);
        }
    }
}

impl Search {
    fn segment(&self) -> Option<Offset> {
        match self {
            Self::Offset(search) => Some(search.segment()),
            Self::Timestamp(search) => Some(search.segment()),
            Self::ReadAhead { segment, .. } => Some(*segment),
            Self::Unstarted(_) | Self::Invalidated(_) => None,
        }
    }

    fn sought_offset(&self) -> Option<Offset> {
        match self {
            Self::Unstarted(offset) => Some(*offset),
            Self::Offset(search) => Some(search.offset()),
            _ => None,
        }
    }

    /// Starts from the log's current segments, because it was queued or has lost its segment.
    fn restart(&mut self, segments: &Segments, cache: &PositionCache) -> Next {
        if let Self::Invalidated(search) = self
            && let Some(search) = search.take()
        {
            *self = Self::Timestamp(search);
        }
        if let Self::Timestamp(search) = self {
            return search.restart_at(segments, segments[0].base);
        }
        let stored = segments[0].base..segments.written_end();
        let Some(offset) = self.sought_offset().filter(|it| stored.contains(it)) else {
            return Next::SegmentDeleted;
        };
        let at = segments.index_containing(offset);
        if segments.is_empty_from(at) {
            return Next::SegmentDeleted;
        }
        let search = OffsetSearch::new(segments, cache, at, offset);
        let first_read = search.next_read(segments);
        *self = Self::Offset(search);
        first_read
    }
}
