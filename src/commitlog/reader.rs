//! Plans reads by offset, from the tail cache or as a slice of a segment file.

use base::Offset;
use io_api::{FileSlice, Part};
use records::BatchHeader;

use crate::index::{self, OffsetEntry};
use crate::searcher::{ReadError, Searcher};
use crate::segments::Segments;
use crate::step::{LogEffects, Ticket};

/// The range and size limit of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadRequest {
    /// The first offset.
    pub offset: Offset,
    /// The exclusive end: the high watermark or the last stable offset. It is the base offset of a
    /// batch, or the end of the log.
    pub up_to: Offset,
    /// The size limit.
    pub bytes_max: u32,
    /// Whether the first batch is returned even if it exceeds the limit (KIP-74).
    pub at_least_one: bool,
}

/// The result of a read.
#[derive(Debug)]
pub enum Read {
    /// The bytes to send.
    Plan(ReadPlan),
    /// A file position is being looked up. Retry after [`crate::LogEvent::Located`] with this
    /// ticket. Hold [`crate::Log::pin_lookup`] until the read succeeds, or retry after each one.
    Locating(Ticket),
    /// The queue of lookups is full, or the log is being renamed. Retry after any lookup, or then.
    Busy,
}

/// The bytes that answer a read.
#[derive(Clone, Debug, Default)]
pub struct ReadPlan {
    /// Batches in order, from the first that ends at or after the offset. As in Kafka, the last one
    /// can be partial.
    pub parts: Vec<Part>,
    /// Their size; 0 if no record is visible yet.
    pub bytes: u32,
    /// The length of a prefix that contains the whole first batch.
    pub first_bytes: u32,
    /// Every batch starts below this offset.
    pub below: Offset,
    /// Whether the last batch is complete, and the next read continues at `below`.
    pub is_below_exact: bool,
    /// Whether the size limit has excluded visible records.
    pub is_limited: bool,
    /// Whether a later segment has visible records. A read never spans two files.
    pub has_later_segment: bool,
}

impl ReadPlan {
    /// The plan for batches from the tail cache.
    pub(crate) fn cached(request: &ReadRequest, parts: Vec<Part>) -> Self {
        let bytes = parts.iter().map(|batch| batch.len() as u32).sum();
        let first_bytes = parts.first().map_or(0, |batch| batch.len() as u32);
        let last =
            if let Some(Part::Bytes(batch)) = parts.last() { batch.first_chunk() } else { None };
        let next = last.map(|header| BatchHeader::read(header).next_offset());
        let is_limited = next.map_or(!request.at_least_one, |next| next < request.up_to);

        let below = next.unwrap_or(request.offset);
        let (is_below_exact, has_later_segment) = (true, false);
        Self { parts, bytes, first_bytes, below, is_below_exact, is_limited, has_later_segment }
    }
}

/// Plans one read from a segment file.
pub(crate) struct Reader<'a> {
    pub(crate) segments: &'a Segments,
    pub(crate) searcher: &'a mut Searcher,
    /// A lookup opens index files by path, so none starts while the directory is renamed.
    pub(crate) may_locate: bool,
}

impl Reader<'_> {
    /// The request's range must be written and not empty.
    pub(crate) fn read(
        &mut self,
        request: &ReadRequest,
        out: &mut LogEffects,
    ) -> Result<Read, ReadError> {
        let (segments, &ReadRequest { offset, up_to, bytes_max, .. }) = (self.segments, request);
        if segments.is_empty_from(segments.index_containing(offset)) {
            return Ok(Read::Plan(ReadPlan::default()));
        }
        let Some((at, start)) = self.searcher.position_of(segments, offset)? else {
            return Ok(self.locate(offset, out));
        };
        let Some(limit) = self.limit(at, up_to)? else { return Ok(self.locate(up_to, out)) };
        if limit <= start {
            return Ok(Read::Plan(ReadPlan::default()));
        }
        let segment = &segments[at];
        let first_bytes = self.searcher.cached(offset)?.map(|it| it.bytes).filter(|it| *it > 0);
        let known_end = match limit - start <= bytes_max {
            true => Some(limit),
            false => segment.boundary_up_to(start, bytes_max),
        };
        let end = if let Some(end) = known_end {
            end
        } else {
            match first_bytes {
                Some(bytes) if bytes <= bytes_max => {
                    let end = start.saturating_add(bytes_max).min(limit);
                    self.searcher.indexed_boundary(segments, at, (start, end), out).unwrap_or(end)
                }
                Some(bytes) if request.at_least_one => start + bytes,
                Some(_) => start,
                None => return Ok(self.locate(offset, out)),
            }
        };
        let length = end.min(limit) - start;
        let has_later_segment = segments.get(at + 1).is_some_and(|next| next.base < up_to);
        let empty = ReadPlan { is_limited: end < limit, has_later_segment, ..ReadPlan::default() };
        if length == 0 {
            return Ok(Read::Plan(empty));
        }
        // The end of the first batch is not worth a lookup: the next known position bounds it.
        let next_known = || segment.positions().first_after(start).map(|it| it.position - start);
        let first_bytes = first_bytes.or_else(next_known).unwrap_or(length).min(length);
        let below = self.offset_bound(at, start + length).map_or(up_to, |it| it.min(up_to));
        let (file, position) = (segments.log_of(segment), u64::from(start));
        let parts = vec![Part::File(FileSlice { file, position, length })];
        let is_below_exact = known_end.is_some() || end >= limit;
        Ok(Read::Plan(ReadPlan {
            parts,
            bytes: length,
            first_bytes,
            below,
            is_below_exact,
            ..empty
        }))
    }

    /// The position in the segment at index `at` that excludes `up_to` and later offsets, if known.
    fn limit(&self, at: usize, up_to: Offset) -> Result<Option<u32>, ReadError> {
        let (segments, base) = (self.segments, self.segments[at].base);
        if segments.get(at + 1).is_some_and(|next| next.base <= up_to)
            || up_to >= segments.written_end()
            || segments.is_empty_from(segments.index_containing(up_to))
        {
            return Ok(Some(segments.written_bytes(at)));
        }
        if up_to <= base {
            return Ok(Some(0));
        }
        if index::fits(base, up_to)
            && let Some(position) =
                segments[at].positions().position_of(index::relative(base, up_to))
        {
            return Ok(Some(position));
        }
        let Some(found) = self.searcher.cached(up_to)? else { return Ok(None) };
        Ok(Some(if found.segment == base { found.position } else { segments.written_bytes(at) }))
    }

    /// The lowest offset that is known to be above every batch that starts before `position` in the
    /// segment at index `at`.
    fn offset_bound(&self, at: usize, position: u32) -> Option<Offset> {
        let segment = &self.segments[at];
        let next = self.segments.get(at + 1).map(|next| next.base);
        let first_from = |entries: &[OffsetEntry]| {
            let entry = entries.get(entries.partition_point(|entry| entry.position < position));
            entry.map(|it| it.relative_offset)
        };
        let relative = [
            first_from(self.searcher.cached_index(segment.base)),
            first_from(if next.is_none() { self.segments.active_index().offsets() } else { &[] }),
            segment.positions().first_after(position - 1).map(|it| it.relative_offset),
        ];
        relative.into_iter().flatten().min().map(|it| segment.base.plus(i64::from(it))).or(next)
    }

    fn locate(&mut self, offset: Offset, out: &mut LogEffects) -> Read {
        let ticket = self.may_locate.then(|| self.searcher.locate(self.segments, offset, out));
        ticket.flatten().map_or(Read::Busy, Read::Locating)
    }
}
