//! Queues appended batches and writes them to the segment files.
//!
//! The batches of one turn become one write. Only one write is in flight, so that a write that
//! fails on a full disk can be rolled back together with everything queued after it.

mod preallocation;

use std::collections::VecDeque;
use std::ops::Range;

use base::{Duration, Now, Offset, SpareQueues};
use bytes::Bytes;
use io_api::{FileEffect, FileRef, Tunable};
use records::{Batch, BatchHeader, HEADER_BYTES};

use crate::index::EntryCounts;
use crate::segments::{Savepoint, Segments};
use crate::step::{LogEffects, LogStep, Step};
use crate::tail::{TAIL_BATCH_BYTES_MAX, Tail};

use preallocation::{Preallocation, Speculation};

/// With this many unwritten bytes, a log returns [`crate::AppendError::Busy`].
pub const UNWRITTEN_BYTES_MAX: usize = 64 << 20;
/// The size limit of one write, unless a single batch is larger.
const WRITE_BYTES_MAX: Tunable = Tunable::new("write", 50, 8 << 20);
/// At most `IOV_MAX`.
const WRITE_PARTS_MAX: Tunable = Tunable::new("parts of a write", 2, 1024);

/// A batch in its stored form.
#[derive(Clone, Debug)]
pub struct AppendBatch {
    header: [u8; HEADER_BYTES],
    /// The batch as it was received. Its header may differ.
    received: Bytes,
    is_unchanged: bool,
}

impl AppendBatch {
    /// The records of `batch` under a header with the final offset, epoch, timestamps and CRC
    /// ([`Batch::stamp`]).
    #[inline]
    pub fn stamped(header: [u8; HEADER_BYTES], batch: &Batch) -> Self {
        Self { header, received: batch.bytes().clone(), is_unchanged: false }
    }

    /// A batch of another replica, which is stored as it is.
    #[inline]
    pub fn copied(batch: &Batch) -> Self {
        let header = *batch.bytes().first_chunk().expect("a batch has a header");
        Self { header, received: batch.bytes().clone(), is_unchanged: true }
    }

    pub(crate) fn size(&self) -> usize {
        self.received.len()
    }

    pub(crate) fn bytes(&self) -> BatchBytes<'_> {
        BatchBytes {
            received: &self.received,
            stamped: (!self.is_unchanged).then_some(&self.header),
        }
    }

    /// The header as it is stored.
    #[inline]
    pub fn header(&self) -> BatchHeader {
        BatchHeader::read(&self.header)
    }
}

/// The borrowed bytes of a batch to append.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchBytes<'a> {
    pub(crate) received: &'a Bytes,
    /// Replaces the received header.
    pub(crate) stamped: Option<&'a [u8; HEADER_BYTES]>,
}

impl BatchBytes<'_> {
    /// The bytes after the header.
    pub(crate) fn records(self) -> Bytes {
        self.received.slice(HEADER_BYTES..)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Appender {
    queued: VecDeque<Write>,
    /// Whether the first of them is in flight. Its parts have then left with the effect.
    is_writing: bool,
    unwritten_bytes: usize,
    rollback: Option<Rollback>,
    /// Effects in flight that create a segment's files.
    creating: u32,
    preallocation: Preallocation,
    is_preallocation_disabled: bool,
    speculation: Speculation,
}

/// Consecutive batches of one segment.
#[derive(Debug)]
pub(crate) struct Write {
    pub(crate) start: Savepoint,
    pub(crate) first_offset: Offset,
    next_offset: Offset,
    bytes: u32,
    pub(crate) parts: Vec<Bytes>,
}

/// The truncation that removes a partial write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rollback {
    InFlight,
    /// The disk was too full even for the truncation.
    Postponed,
}

impl Appender {
    /// Forgets all writes, after a failure or a reload.
    pub(crate) fn reset(&mut self) {
        let Self { is_preallocation_disabled, speculation, .. } = *self;
        *self = Self { is_preallocation_disabled, speculation, ..Self::default() };
    }

    #[inline(always)]
    pub(crate) fn borrow_queue(&mut self, spares: &mut SpareQueues<Write>) {
        spares.lend(&mut self.queued);
    }

    #[inline(always)]
    pub(crate) fn return_queue(&mut self, spares: &mut SpareQueues<Write>) {
        spares.reclaim(&mut self.queued);
    }

    pub(crate) fn unwritten_bytes(&self) -> usize {
        self.unwritten_bytes
    }

    #[inline]
    pub(crate) fn accepts_batches(&self) -> bool {
        self.rollback.is_none() && self.unwritten_bytes < UNWRITTEN_BYTES_MAX
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.queued.is_empty() && !self.is_in_flight()
    }

    pub(crate) fn is_in_flight(&self) -> bool {
        self.is_writing || self.rollback.is_some() || self.creating > 0
    }

    /// Whether the segment may be sealed. Its index files are created and filled through different
    /// file references, which are not ordered, so the creation must have finished.
    pub(crate) fn has_finished(&self, segment: Offset) -> bool {
        self.creating == 0 && self.queued.iter().all(|write| write.start.segment != segment)
    }

    /// The index entries of the written batches of the active segment. `None` until its files are
    /// created, for the reason given at [`Self::has_finished`].
    pub(crate) fn written_entries(&self, segments: &Segments) -> Option<EntryCounts> {
        let active = segments.active();
        let entries = match self.queued.front() {
            Some(next) if next.start.segment != active.base => return None,
            Some(next) => next.start.index.entries(),
            None => segments.active_index().entries(),
        };
        (active.has_files && self.creating == 0).then_some(entries)
    }

    /// Whether batches are queued, and no outcome of a write or a rollback will follow.
    #[inline]
    pub(crate) fn is_waiting(&self) -> bool {
        !self.is_writing && self.rollback.is_none() && !self.queued.is_empty()
    }

    /// A segment that starts beyond a gap gets its files once the previous one is sealed.
    pub(crate) fn awaits_seal(&self, segments: &Segments) -> bool {
        self.queued.front().is_some_and(|write| write.start.segment > segments.written_end())
    }

    /// Queues a batch of `bytes` for the end of the active segment.
    #[inline(always)]
    pub(crate) fn push(
        &mut self,
        segments: &Segments,
        tail: &mut Tail,
        (batch, header): (BatchBytes<'_>, &BatchHeader),
        bytes: u32,
    ) {
        let segment = segments.active().base;
        let has_unissued = self.queued.len() > usize::from(self.is_writing);
        let fits = has_unissued
            && self.queued.back().is_some_and(|write| {
                write.start.segment == segment
                    && write.bytes.saturating_add(bytes) <= WRITE_BYTES_MAX.get(segments.tuning())
                    && write.parts.len() + 2 <= WRITE_PARTS_MAX.count(segments.tuning())
            });
        let (first_offset, next_offset) = (header.base_offset, header.next_offset());
        let write = if fits {
            self.queued.back_mut().expect("a write is queued")
        } else {
            let (parts, start) = (Vec::with_capacity(2), segments.savepoint());
            self.queued.push_back_mut(Write { start, first_offset, next_offset, bytes: 0, parts })
        };
        if bytes as usize <= TAIL_BATCH_BYTES_MAX.count(segments.tuning())
            && (batch.stamped.is_some() || tail.has_reader())
        {
            let whole = tail.copy(batch.received, batch.stamped);
            tail.push(first_offset, next_offset, whole.clone(), segments.tuning());
            write.parts.push(whole);
        } else if let Some(stamped) = batch.stamped {
            tail.clear();
            write.parts.push(Bytes::copy_from_slice(stamped));
            write.parts.push(batch.records());
        } else {
            tail.clear();
            write.parts.push(batch.received.clone());
        }
        write.bytes += bytes;
        write.next_offset = next_offset;
        self.unwritten_bytes += bytes as usize;
    }

    pub(crate) fn next_write(&self) -> Option<&Write> {
        self.queued.get(usize::from(self.is_writing))
    }

    /// Issues the oldest queued write. It must be [waiting](Self::is_waiting), but not for a seal.
    #[inline(always)]
    pub(crate) fn write(
        &mut self,
        now: Now,
        segments: &mut Segments,
        segment_bytes: u32,
        out: &mut LogEffects,
    ) {
        let Some(write) = self.queued.front_mut() else { return };
        let index = match write.start.segment == segments.active().base {
            true => segments.len() - 1,
            false => segments.index_from(write.start.segment),
        };
        let (file, position) = (segments.log_of(&segments[index]), u64::from(write.start.position));
        debug_assert!(
            write.start.position == segments.written_bytes(index),
            "a write starts where the written bytes of its segment end"
        );
        if !segments[index].has_files {
            self.creating += create_files(segments, index, out);
        }
        self.preallocation.record_write(now.mono, write.bytes);
        let end = position + u64::from(write.bytes);
        if !self.is_preallocation_disabled
            && segments.is_active(index)
            && let Some(reserved) = self.preallocation.reserve(end, segment_bytes)
        {
            allocate(&file, position..reserved, false, out);
        } else if self.speculation == Speculation::Prevented
            && segments.is_active(index)
            && let Some((reserved, trims)) =
                self.preallocation.reserve_small(end, segments.tuning())
        {
            allocate(&file, position..reserved, trims, out);
        }
        let parts = std::mem::take(&mut write.parts);
        out.push(FileEffect::Write { token: LogStep(Step::Write), file, position, parts });
        self.is_writing = true;
    }

    /// Completes the write in flight, and returns the new written end offset.
    #[inline(always)]
    pub(crate) fn on_written(&mut self, segments: &mut Segments) -> Option<Offset> {
        let Write { start, next_offset, bytes, .. } = self.take_in_flight()?;
        base::rewind(&mut self.queued);
        segments.set_written(next_offset, start.segment, start.position + bytes);
        self.unwritten_bytes -= bytes as usize;
        debug_assert!(
            self.queued.is_empty() == (self.unwritten_bytes == 0),
            "the unwritten bytes are those of the queued writes"
        );
        Some(next_offset)
    }

    /// Discards the queue, and returns the write that has failed.
    pub(crate) fn on_write_failed(&mut self) -> Option<Write> {
        let write = self.take_in_flight()?;
        self.queued.clear();
        self.unwritten_bytes = 0;
        self.preallocation = Preallocation::default();
        self.preallocation.set_refused(true);
        Some(write)
    }

    #[inline(always)]
    fn take_in_flight(&mut self) -> Option<Write> {
        if std::mem::take(&mut self.is_writing) { self.queued.pop_front() } else { None }
    }

    /// Removes the bytes that a failed write has left after the end of the active segment.
    pub(crate) fn start_rollback(&mut self, segments: &Segments, out: &mut LogEffects) {
        self.rollback = Some(Rollback::InFlight);
        trim_active(segments, Step::Rollback, out);
    }

    pub(crate) fn on_rolled_back(&mut self) {
        self.rollback = None;
        self.preallocation.set_refused(false);
    }

    pub(crate) fn postpone_rollback(&mut self) {
        self.rollback = Some(Rollback::Postponed);
    }

    pub(crate) fn retry_rollback(&mut self, segments: &Segments, out: &mut LogEffects) {
        if self.rollback == Some(Rollback::Postponed) {
            self.start_rollback(segments, out);
        }
    }

    pub(crate) fn cancel_postponed_rollback(&mut self) {
        self.rollback.take_if(|rollback| *rollback == Rollback::Postponed);
    }

    pub(crate) fn create_files(
        &mut self,
        segments: &mut Segments,
        index: usize,
        out: &mut LogEffects,
    ) {
        self.creating += create_files(segments, index, out);
    }

    pub(crate) fn on_file_created(&mut self) {
        self.creating = self.creating.saturating_sub(1);
    }

    pub(crate) fn on_roll(&mut self) {
        self.preallocation.on_roll();
    }

    /// A crash leaves the active segment's preallocated space, which its length does not show.
    pub(crate) fn assume_preallocated(&mut self) {
        self.preallocation.assume_allocated();
    }

    pub(crate) fn set_may_preallocate(&mut self, may_preallocate: bool) {
        self.is_preallocation_disabled = !may_preallocate;
        if !may_preallocate && self.speculation == Speculation::Allowed {
            self.speculation = Speculation::Prevented;
            self.preallocation.assume_speculation();
        }
    }

    pub(crate) fn expect_speculation(&mut self) {
        self.speculation = Speculation::Allowed;
    }

    /// Preallocation is only an optimization: the write reports a full disk by itself.
    pub(crate) fn on_allocated(&mut self, has_succeeded: bool) {
        if !has_succeeded {
            self.preallocation.set_refused(true);
        }
    }

    pub(crate) fn release_preallocated(
        &mut self,
        now: Now,
        idle_for: Duration,
        segments: &Segments,
        out: &mut LogEffects,
    ) {
        if self.is_idle() && self.preallocation.release(now.mono, idle_for) {
            trim_active(segments, Step::Allocate, out);
        }
    }
}

/// Returns the number of effects.
#[cold]
fn create_files(segments: &mut Segments, index: usize, out: &mut LogEffects) -> u32 {
    let (segment, directory) = segments.edit(index);
    segment.create_files(directory, LogStep(Step::CreateSegment), out)
}

/// Reserves a range that begins at the end of the file. With `trims`, nothing beyond it stays.
#[cold]
fn allocate(file: &FileRef, range: Range<u64>, trims: bool, out: &mut LogEffects) {
    let (token, position) = (LogStep(Step::Allocate), range.start);
    out.extend(trims.then(|| FileEffect::Truncate { token, file: file.clone(), length: position }));
    let length = range.end - position;
    out.push(FileEffect::Allocate { token, file: file.clone(), position, length });
}

fn trim_active(segments: &Segments, step: Step, out: &mut LogEffects) {
    let (file, length) = (segments.log_of(segments.active()), u64::from(segments.active().bytes));
    out.push(FileEffect::Truncate { token: LogStep(step), file, length });
}
