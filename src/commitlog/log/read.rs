//! Reads by offset: from memory or as a slice of a file, at once wherever the way is known.

use std::collections::VecDeque;

use api::{FileRef, FileSlice, Part};
use base::Offset;
use records::BatchHeader;

use super::place::{FoundBatch, Located, ReadError};
use super::search::Flow;
use super::{Log, LogEffects, LogState};
use crate::index;
use crate::step::Ticket;

/// Places that searches found, and that are remembered, at most.
const LOCATED_MAX: usize = 128;
/// A `read_committed` read covers at most one abort marker per this many bytes. An aborted
/// transaction takes more than that in the log, unless it was compacted.
const BYTES_PER_ABORT: usize = 128;
/// So many abort markers are allowed in a read of any size.
const ABORTS_MIN: usize = 16;

/// What is to be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadRequest {
    /// The first offset.
    pub offset: Offset,
    /// Records from here on are not shown: the high watermark or the last stable offset. It is
    /// the base offset of a batch, or the end of the log.
    pub up_to: Offset,
    /// How many bytes, at most.
    pub bytes_max: u32,
    /// Whether the first batch is wanted whatever its size (KIP-74).
    pub at_least_one: bool,
}

/// How a read goes on.
#[derive(Debug)]
pub enum Read {
    /// This is it.
    Plan(ReadPlan),
    /// A place in a file has to be looked up: after [`crate::LogEvent::Located`] with this ticket
    /// the same read will succeed.
    Locating(Ticket),
    /// Too many places are looked up already: try again after any of them.
    Busy,
}

/// What to send.
#[derive(Clone, Debug, Default)]
pub struct ReadPlan {
    /// Batches in order. The first one holds the first offset, or is the first one behind it. The
    /// last one can be cut off, as Kafka's can.
    pub parts: Vec<Part>,
    /// How many bytes they have; 0 when there is nothing to be shown yet.
    pub bytes: u32,
    /// As many of them hold at least the first batch whole.
    pub first_bytes: u32,
    /// No batch of them begins here or above.
    pub below: Offset,
    /// Whether the read stopped at its byte limit, with more to show.
    pub is_limited: bool,
    /// Whether a later segment has more to show. A read never spans two files.
    pub has_later_segment: bool,
}

impl Log {
    /// No record below this offset needs a sync. It is above [`Log::flushed_end_offset`] where a
    /// log was recovered, or restarted at a later offset, and has not been synced since.
    pub fn durable_end_offset(&self) -> Offset {
        let sealing = self.writer.sealing.front().map(|sealing| sealing.base);
        let unsealed = sealing.or_else(|| self.segments.last().map(|active| active.base));
        let sealed_end = unsealed.unwrap_or_default().min(self.written_end_offset());
        self.flushed_end_offset().max(sealed_end)
    }

    /// Reads from an offset on. What was written lately, and what follows an earlier read, is
    /// found without an effect.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn read(&mut self, request: ReadRequest, out: &mut LogEffects) -> Result<Read, ReadError> {
        if !matches!(self.state, LogState::Open | LogState::Closing) {
            return Err(ReadError::NotOpen);
        }
        let (log_start_offset, end_offset) = (self.log_start_offset, self.written_end_offset());
        let offset = request.offset;
        if offset < log_start_offset || offset > end_offset {
            return Err(ReadError::OutOfRange { log_start_offset, end_offset });
        }
        let up_to = request.up_to.min(end_offset);
        let nothing = request.bytes_max == 0 && !request.at_least_one;
        if offset >= up_to || nothing {
            return Ok(Read::Plan(ReadPlan::default()));
        }
        let bytes_max = request.bytes_max as usize;
        if let Some(found) = self.tail.read(offset, up_to, bytes_max, request.at_least_one) {
            let bytes = found.iter().map(|part| part.len() as u32).sum();
            let first_bytes = found.first().map_or(0, |part| part.len() as u32);
            let last = found.last().and_then(|batch| batch.first_chunk());
            let next = last.map(|header| BatchHeader::read(header).next_offset());
            let is_limited = next.map_or(!request.at_least_one, |next| next < up_to);
            let parts = found.into_iter().map(Part::Bytes).collect();
            let (below, has_later_segment) = (next.unwrap_or(offset), false);
            let plan = ReadPlan { parts, bytes, first_bytes, below, is_limited, has_later_segment };
            return Ok(Read::Plan(plan));
        }
        self.read_file(request, up_to, out)
    }

    /// Like [`Self::read`], but keeps [`Self::aborted_transactions`] up to [`ReadPlan::below`] in
    /// proportion to the bytes that are read. That may take a lookup, and may shorten the read.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn read_committed(
        &mut self,
        request: ReadRequest,
        out: &mut LogEffects,
    ) -> Result<Read, ReadError> {
        let full = match self.read(request, out)? {
            Read::Plan(plan) => plan,
            pending => return Ok(pending),
        };
        let allowed = ABORTS_MIN.max(full.bytes as usize / BYTES_PER_ABORT);
        let Some(excess) = self.aborted.between(request.offset, full.below).get(allowed) else {
            return Ok(Read::Plan(full));
        };
        Ok(match self.read(ReadRequest { up_to: excess.last_offset, ..request }, out)? {
            Read::Plan(plan) => Read::Plan(ReadPlan {
                is_limited: full.is_limited || plan.bytes < full.bytes,
                has_later_segment: full.has_later_segment,
                ..plan
            }),
            pending => pending,
        })
    }

    /// Whether slices of this file can still be read.
    pub fn has_file(&self, file: &FileRef) -> bool {
        self.segments.iter().rev().any(|segment| segment.log == *file)
    }

    /// Whether `offset` is still where an earlier read has found it.
    pub fn is_in_file(&self, offset: Offset, file: &FileRef) -> bool {
        self.segments.get(self.segment_of(offset)).is_some_and(|segment| segment.log == *file)
    }

    fn read_file(
        &mut self,
        request: ReadRequest,
        up_to: Offset,
        out: &mut LogEffects,
    ) -> Result<Read, ReadError> {
        if self.is_empty_from(self.segment_of(request.offset)) {
            return Ok(Read::Plan(ReadPlan::default()));
        }
        let Some((place, start)) = self.start_of(request.offset)? else {
            return Ok(self.locate(request.offset, out));
        };
        let Some(limit) = self.limit_of(place, up_to)? else {
            return Ok(self.locate(up_to, out));
        };
        if limit <= start {
            return Ok(Read::Plan(ReadPlan::default()));
        }
        let segment = &self.segments[place];
        let bytes_max = request.bytes_max;
        let first_bytes =
            self.located_at(request.offset)?.map(|found| found.bytes).filter(|it| *it > 0);
        let end = if limit - start <= bytes_max {
            limit
        } else if let Some(cut) = segment.cut_up_to(start, bytes_max) {
            cut
        } else if let Some(bytes) = first_bytes {
            match bytes {
                bytes if bytes <= bytes_max => {
                    let up_to = start.saturating_add(bytes_max).min(limit);
                    self.cut_by_index(place, start, up_to, out).unwrap_or(up_to)
                }
                bytes if request.at_least_one => start + bytes,
                _ => start,
            }
        } else {
            return Ok(self.locate(request.offset, out));
        };
        let segment = &self.segments[place];
        let length = end.min(limit) - start;
        let has_later_segment = self.segments.get(place + 1).is_some_and(|next| next.base < up_to);
        let empty = ReadPlan { is_limited: end < limit, has_later_segment, ..ReadPlan::default() };
        if length == 0 {
            return Ok(Read::Plan(empty));
        }
        // Where the first batch ends is not looked up for this: the next known boundary will do.
        let boundary = || segment.marks.first_behind(start).map(|mark| mark.position - start);
        let first_bytes = first_bytes.or_else(boundary).unwrap_or(length).min(length);
        let below = self.offset_bound(place, start + length).map_or(up_to, |it| it.min(up_to));
        let (file, position) = (segment.log.clone(), u64::from(start));
        let parts = vec![Part::File(FileSlice { file, position, length })];
        Ok(Read::Plan(ReadPlan { parts, bytes: length, first_bytes, below, ..empty }))
    }

    /// The lowest offset that is known to be above every batch that starts before `position` in the
    /// segment at `place`.
    fn offset_bound(&self, place: usize, position: u32) -> Option<Offset> {
        let segment = &self.segments[place];
        let next = self.segments.get(place + 1).map(|next| next.base);
        let entries = match next {
            None => self.writer.index.offsets(),
            Some(_) => self.window.as_ref().map_or(&[][..], |it| it.entries_of(segment.base)),
        };
        let entry = entries.get(entries.partition_point(|entry| entry.position < position));
        let mark = segment.marks.first_behind(position - 1);
        let relative = [entry.map(|it| it.relative_offset), mark.map(|it| it.relative_offset)];
        relative.into_iter().flatten().min().map(|it| segment.base.plus(i64::from(it))).or(next)
    }

    /// The segment and position at which reading from `offset` begins, if they are known.
    pub(super) fn start_of(&self, offset: Offset) -> Result<Option<(usize, u32)>, ReadError> {
        let place = self.segment_of(offset);
        let segment = &self.segments[place];
        if index::fits(segment.base, offset)
            && let Some(position) = segment.marks.position_of(index::relative(segment.base, offset))
            && position < self.written_bytes_of(place)
        {
            return Ok(Some((place, position)));
        }
        let found = self.located_at(offset)?;
        Ok(found.map(|found| (self.place_of(found.segment), found.position)))
    }

    /// Where reading of the segment at `place` has to end, so that nothing from `up_to` on is
    /// shown, if that is known.
    fn limit_of(&self, place: usize, up_to: Offset) -> Result<Option<u32>, ReadError> {
        let segment = &self.segments[place];
        let reaches_next = self.segments.get(place + 1).is_some_and(|next| next.base <= up_to);
        if reaches_next || up_to >= self.written_end_offset() {
            return Ok(Some(self.written_bytes_of(place)));
        }
        if self.is_empty_from(self.segment_of(up_to)) {
            return Ok(Some(self.written_bytes_of(place)));
        }
        if up_to <= segment.base {
            return Ok(Some(0));
        }
        if index::fits(segment.base, up_to)
            && let Some(position) = segment.marks.position_of(index::relative(segment.base, up_to))
        {
            return Ok(Some(position));
        }
        let Some(found) = self.located_at(up_to)? else { return Ok(None) };
        let ends_here = found.segment == segment.base;
        Ok(Some(if ends_here { found.position } else { self.written_bytes_of(place) }))
    }

    /// The index of the last segment that begins at or before `offset`.
    pub(super) fn segment_of(&self, offset: Offset) -> usize {
        let behind = self.segments.partition_point(|segment| segment.base <= offset);
        behind.saturating_sub(1)
    }

    fn located_at(&self, offset: Offset) -> Result<Option<FoundBatch>, ReadError> {
        let located = self.located.iter().find(|located| located.offset == offset);
        located.map(|located| located.place).transpose()
    }

    /// Looks up where reading from `offset` begins; one search serves all who ask for it.
    fn locate(&mut self, offset: Offset, out: &mut LogEffects) -> Read {
        let same = self
            .flows
            .iter()
            .find(|(_, flow)| flow.as_ref().and_then(Flow::locates) == Some(offset));
        if let Some((token, _)) = same {
            return Read::Locating(Ticket(token));
        }
        self.begin_locate(offset, out).map_or(Read::Busy, Read::Locating)
    }

    /// Remembers what a search found.
    pub(super) fn remember(&mut self, located: Located) {
        self.located.retain(|other| other.offset != located.offset);
        if self.located.len() >= LOCATED_MAX {
            self.located.pop_front();
        }
        self.located.push_back(located);
    }

    /// Forgets the places: files were cut or went.
    pub(super) fn forget_places(&mut self) {
        self.located = VecDeque::new();
        self.window = None;
    }
}
