//! Decides what a stream downloads from one segment.

use std::collections::VecDeque;
use std::sync::Arc;

use base::Offset;
use io_api::{RemoteIndex, Tunable};

use super::cache::{Block, Content, Priority};
use super::catalog::{Failure, Span};
use super::indexes::position_below;
use super::memory::Turn;
use super::rope::{Piece, Rope};
use super::verifier::Place;

/// The range of download sizes, unless a chunk or a batch is larger.
const BLOCK_BYTES_MIN: usize = 256 << 10;
const BLOCK_BYTES_MAX: Tunable = Tunable::new("remote download", 256, 4 << 20);
/// A window has this many blocks, and the cache at least the square of it.
const BLOCKS_PER_WINDOW: usize = 4;

/// The downloads from one span.
#[derive(Debug)]
pub(super) struct Prefetch {
    pub(super) span: Span,
    /// The first offset that is wanted.
    from: Offset,
    /// Where to start for that offset, once it is known.
    start: Option<Place>,
    index: Option<Arc<Block>>,
    layout: Option<Arc<Block>>,
    /// The alignment of downloads. Until the layout arrives it is that of the previous segment,
    /// because a wrong alignment only costs speed.
    alignment: Option<usize>,
    has_layout: bool,
    /// The position after the last download.
    position: usize,
    pieces: VecDeque<Piece>,
}

impl Prefetch {
    /// If `known` is a position in this segment, the offset index is not downloaded.
    pub(super) fn new(span: Span, from: Offset, known: Option<Place>, last: Option<&Self>) -> Self {
        let start = known.filter(|place| place.segment == span.segment.id);
        let start = start.or((from <= span.segment.start_offset).then(|| place(&span, None)));
        Self {
            span,
            from,
            start,
            index: None,
            layout: None,
            alignment: last.and_then(|it| it.alignment),
            has_layout: false,
            position: start.map_or(0, |place| place.position),
            pieces: VecDeque::new(),
        }
    }

    /// Where the downloads start, once they can.
    pub(super) fn start(&self) -> Option<Place> {
        self.alignment.and(self.start)
    }

    /// The size of the downloads that [`Self::deliver`] has not passed on.
    pub(super) fn pending_bytes(&self) -> usize {
        self.pieces.front().map_or(0, |piece| self.position - piece.range.start)
    }

    pub(super) fn is_complete(&self) -> bool {
        self.start().is_some() && self.position == self.span.size
    }

    /// Loads the layout and the offset index, as far as they are needed.
    pub(super) fn prepare(&mut self, turn: &mut Turn<'_>) -> Result<(), Failure> {
        if !self.has_layout && self.layout.is_none() {
            let priority = self.alignment.map_or(Priority::Demand, |_| Priority::Prefetch);
            self.layout = turn.load(&self.span, Content::Layout, priority);
        }
        if let Some(layout) = self.layout.as_deref().map_or(Ok(None), Block::poll)? {
            (self.alignment, self.has_layout) = (Some(layout.alignment), true);
            self.layout = None;
        }
        if self.start.is_none()
            && let Some(index) = turn.index(&mut self.index, &self.span, RemoteIndex::Offset)?
        {
            // Nothing confirms the offset of the first batch, so it must not be a wanted one.
            let entry = position_below(&index, self.span.segment.start_offset, self.from);
            if entry.is_some_and(|(_, position)| position >= self.span.size) {
                return Err(turn.corrupt(&self.span, "its offset index points beyond its log"));
            }
            self.position = self.start.insert(place(&self.span, entry)).position;
        }
        Ok(())
    }

    /// Downloads at least `missing` further bytes, in one block. False if it has to wait for room.
    pub(super) fn demand(&mut self, turn: &mut Turn<'_>, window: usize, missing: usize) -> bool {
        self.download(turn, window, (missing, usize::MAX), Priority::Demand).is_some()
    }

    /// Downloads ahead, and deducts that from `room`.
    pub(super) fn fill(&mut self, turn: &mut Turn<'_>, window: usize, room: &mut usize) {
        while !self.is_complete()
            && let Some(bytes) = self.download(turn, window, (1, *room), Priority::Prefetch)
        {
            *room = room.saturating_sub(bytes);
        }
    }

    /// Passes on the next download, if it has arrived.
    pub(super) fn deliver(&mut self, to: &mut Rope) -> Result<bool, Failure> {
        let has_arrived = self.pieces.front().map_or(Ok(None), |it| it.block.poll())?.is_some();
        if let Some(Piece { block, range }) = self.pieces.pop_front_if(|_| has_arrived) {
            to.push(&block, range);
        }
        Ok(has_arrived)
    }

    /// Continues at a position that was delivered before.
    pub(super) fn rewind(&mut self, position: usize) {
        assert!(self.pieces.is_empty(), "only a stream without downloads waits for room");
        self.position = position;
    }

    fn download(
        &mut self,
        turn: &mut Turn<'_>,
        window: usize,
        (bytes_min, bytes_max): (usize, usize),
        priority: Priority,
    ) -> Option<usize> {
        let (alignment, from) = (self.start.and(self.alignment)?, self.position);
        let (cache, caller) = (&mut turn.memory.logs, (turn.now, turn.task));
        let size = (window / BLOCKS_PER_WINDOW).max(BLOCK_BYTES_MIN);
        let size = size.min(BLOCK_BYTES_MAX.count(turn.tuning));
        let size = size.min(cache.capacity() / BLOCKS_PER_WINDOW.pow(2));
        let start = from - from % alignment;
        let end = (start + size).max(from + bytes_min).next_multiple_of(alignment);
        let range = start..end.min(self.span.size);
        // Taking a cached block also keeps its room from the waiting tasks.
        if range.len() > bytes_max || (priority == Priority::Prefetch && cache.head().is_some()) {
            return None;
        }
        let block = (cache.find(caller, &self.span, &Content::Log(from..from + bytes_min)))
            .or_else(|| cache.download(caller, &self.span, Content::Log(range), priority))?;
        self.position = block.range.end;
        self.pieces.push_back(Piece { block, range: from..self.position });
        Some(self.position - from)
    }
}

fn place(span: &Span, entry: Option<(Offset, usize)>) -> Place {
    let (indexed, position) = entry.unzip();
    let (segment, offset) = (span.segment.id, span.segment.start_offset);
    Place { segment, position: position.unwrap_or(0), offset, indexed }
}
