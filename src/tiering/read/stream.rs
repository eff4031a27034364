//! The verified batches of a log from an offset on, across its remote segments.

use std::collections::VecDeque;

use base::Offset;
use io_api::{RemoteIndex, Tunable};

use super::cache::{Content, Priority};
use super::catalog::Failure;
use super::memory::Turn;
use super::prefetch::Prefetch;
use super::verified::Verified;
use super::verifier::{Place, Step, Verifier};

/// A window grows by this multiple of the consumed bytes, so that a short read downloads little.
const WINDOW_GROWTH: usize = 4;
/// Enough for 2 GB/s from a store that takes 50 ms.
const WINDOW_BYTES_MAX: usize = 96 << 20;
/// The limit on the segments in a window.
const SEGMENTS_MAX: Tunable = Tunable::new("remote window segments", 1, 64);

/// How far a stream works ahead.
#[derive(Clone, Copy, Debug)]
pub(super) struct Goal {
    /// It opens no segment for this offset or a higher one.
    pub(super) until: Offset,
    /// It pauses with this many verified bytes.
    pub(super) bytes: usize,
    /// Whether transaction indexes are prefetched too.
    pub(super) needs_aborts: bool,
}

#[derive(Debug, Default)]
pub(super) struct Stream {
    verified: Verified,
    /// Every batch below this offset is verified or consumed.
    end: Offset,
    /// The base offset of the first transactional batch that it has verified.
    first_transactional: Option<Offset>,
    /// The verifier of the first segment.
    verifier: Option<Verifier>,
    segments: VecDeque<Prefetch>,
    /// The position of `end` in its segment, after [`Self::release`].
    known: Option<Place>,
    /// The next segment has failed. It is tried again when the stream gets there.
    is_blocked: bool,
    /// The bytes that it would hold if the cache had room.
    window: usize,
}

impl Stream {
    pub(super) fn new(offset: Offset, window: usize) -> Self {
        Self { end: offset, window, ..Self::default() }
    }

    pub(super) fn verified(&self) -> &Verified {
        &self.verified
    }

    pub(super) fn end(&self) -> Offset {
        self.end
    }

    pub(super) fn first_transactional(&self) -> Option<Offset> {
        self.first_transactional
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.verified.len()
            + self.verifier.as_ref().map_or(0, |it| it.input.len())
            + self.segments.iter().map(Prefetch::pending_bytes).sum::<usize>()
    }

    /// Drops the batches below `offset`. Returns whether it has left a block.
    pub(super) fn consume(&mut self, offset: Offset) -> bool {
        let in_block = self.verified.rope().front().map_or(usize::MAX, |it| it.range.len());
        let bytes = self.verified.consume(offset);
        self.window = grown(self.window, bytes);
        bytes >= in_block
    }

    /// Releases all its blocks, and will continue at `offset`, which it has reached.
    pub(super) fn release(&mut self, offset: Offset, window: usize) {
        self.verified.consume(offset);
        let first = self.verified.rope().front().zip(self.verified.first());
        let first = first.map(|(piece, (header, _))| Place {
            segment: piece.block.segment,
            position: piece.range.start,
            offset: header.base_offset,
            indexed: None,
        });
        let known = first.or(self.verifier.as_ref().map(Verifier::place)).or(self.known);
        *self = Self { known, ..Self::new(offset, window) };
    }

    /// After a failure the verified batches remain, and the next call continues after them.
    pub(super) fn advance(&mut self, turn: &mut Turn<'_>, goal: Goal) -> Result<(), Failure> {
        let result = self.verify(turn, goal);
        if result.is_ok() {
            self.prefetch(turn, goal);
        } else {
            self.segments.clear();
            (self.verifier, self.known, self.window) = (None, None, 0);
        }
        result
    }

    fn verify(&mut self, turn: &mut Turn<'_>, goal: Goal) -> Result<(), Failure> {
        self.segments.front_mut().map_or(Ok(()), |first| first.prepare(turn))?;
        while self.verified.len() < goal.bytes && turn.budget > 0 {
            let Some(first) = self.segments.front_mut() else {
                if self.end >= goal.until {
                    break;
                }
                self.open(turn, self.end, goal)?;
                continue;
            };
            let Some(start) = first.start() else { break };
            let verifier = self.verifier.get_or_insert_with(|| Verifier::new(start));
            let step = verifier.step(&first.span, &mut turn.budget).map_err(|fault| {
                let Place { position, indexed, .. } = verifier.place();
                let source = indexed.map_or("", |_| ", which the offset index names,");
                turn.corrupt(&first.span, format!("the batch at byte {position}{source} {fault}"))
            })?;
            match step {
                Step::Batch(header, size) if header.next_offset() <= self.end => {
                    self.window = grown(self.window, size);
                    verifier.advance(&header, size);
                }
                Step::Batch(header, size) => {
                    self.end = header.next_offset();
                    self.verified.push(&verifier.input, size, self.end);
                    if header.is_transactional() {
                        self.first_transactional.get_or_insert(header.base_offset);
                    }
                    verifier.advance(&header, size);
                }
                Step::Missing(_) if first.deliver(&mut verifier.input)? => {}
                Step::Missing(bytes) if first.pending_bytes() == 0 && self.verified.len() == 0 => {
                    if !first.demand(turn, self.window.min(turn.share), bytes) {
                        turn.memory.detach(&mut verifier.input);
                        first.rewind(verifier.place().position + verifier.input.len());
                        break;
                    }
                }
                Step::Missing(_) | Step::Paused => break,
                Step::End => {
                    (self.end, self.verifier) = (first.span.end, None);
                    self.segments.pop_front();
                    self.segments.front_mut().map_or(Ok(()), |next| next.prepare(turn))?;
                }
            }
        }
        Ok(())
    }

    fn prefetch(&mut self, turn: &mut Turn<'_>, goal: Goal) {
        let mut later = self.segments.iter_mut().skip(1);
        if let Some(failed) = later.position(|it| it.prepare(turn).is_err()) {
            self.segments.truncate(failed + 1);
            self.is_blocked = true;
        }
        let window = self.window.min(turn.share);
        let mut room = window.saturating_sub(self.held_bytes());
        while let Some(last) = self.segments.back_mut() {
            last.fill(turn, window, &mut room);
            let (next, is_complete) = (last.span.end, last.is_complete());
            let is_full = room == 0 || self.segments.len() >= SEGMENTS_MAX.count(turn.tuning);
            if !is_complete || is_full || self.is_blocked || next >= goal.until {
                break;
            }
            self.is_blocked = self.open(turn, next, goal).is_err();
        }
    }

    fn open(&mut self, turn: &mut Turn<'_>, offset: Offset, goal: Goal) -> Result<(), Failure> {
        let span = turn.span(offset)?;
        if goal.needs_aborts && span.has_aborts {
            turn.load(&span, Content::Index(RemoteIndex::Transaction), Priority::Prefetch);
        }
        let mut segment = Prefetch::new(span, offset, self.known.take(), self.segments.back());
        segment.prepare(turn)?;
        self.segments.push_back(segment);
        self.is_blocked = false;
        Ok(())
    }
}

fn grown(window: usize, consumed: usize) -> usize {
    (window + WINDOW_GROWTH * consumed).min(WINDOW_BYTES_MAX)
}
