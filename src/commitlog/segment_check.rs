//! Reads one segment to find out whether it is intact.
//!
//! A check holds up no operation of its log. Its result is ignored if the segment has changed.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use base::{LeaderEpoch, Locked, Offset};
use bytes::Bytes;
use io_api::{FileRef, FileSlice, IoErrorKind, IoResult, Tuning, UploadCheck};

use crate::index::OFFSET_ENTRY_BYTES;
use crate::names;
use crate::scan::Scanner;
use crate::segments::Segments;

/// Why a segment is checked. The more urgent reasons are ordered first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CheckReason {
    /// A file was not found. One byte is read through the log's own reference to the `.log`.
    Presence,
    /// A reader has failed. The check reads what that has read, through the page cache.
    Suspicion,
    /// The log has opened with the trace of a later segment. The check is that of `End`.
    Trace,
    /// The log has opened. Only the last batch headers are read, to find a gap after them.
    End,
    /// An operator has asked for it.
    Request,
    /// Recovery has skipped bytes of the segment, or an earlier run has found it corrupt.
    Unverified,
    /// It is the segment's turn in the background scrub.
    Scrub,
}

impl CheckReason {
    /// Whether the check reads only the last batch headers.
    pub(crate) fn reads_only_end(self) -> bool {
        matches!(self, Self::Trace | Self::End)
    }

    /// Whether the check reads the disk itself, and leaves the page cache alone.
    pub(crate) fn is_uncached(self) -> bool {
        matches!(self, Self::Request | Self::Unverified | Self::Scrub)
    }
}

/// The check of one segment, with one read in flight. [`crate::Log::finish_check`] ends it.
#[derive(Debug)]
pub struct SegmentCheck {
    pub(crate) reason: CheckReason,
    /// The log's own reference, which identifies the segment.
    pub(crate) original: FileRef,
    /// Mostly a new reference, because an open descriptor would hide the removal of the file.
    pub(crate) file: FileRef,
    pub(crate) offsets: Range<Offset>,
    pub(crate) bytes: u32,
    /// The offset after the last valid batch.
    pub(crate) reached: Offset,
    pub(crate) fault: Option<Fault>,
    /// What `reached` was before that batch.
    previous: Offset,
    epoch_max: LeaderEpoch,
    /// The index entry from which the scan starts, until it is read.
    last_entry: Option<FileSlice>,
    scanner: Scanner,
    tuning: Tuning,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    NotFound,
    Invalid,
    Unreadable(String),
}

/// A check that an upload feeds from its own reads. Only that thread takes the lock.
#[derive(Debug)]
struct SharedCheck(Locked<SegmentCheck>);

impl UploadCheck for SharedCheck {
    fn accepts(&self, bytes: &[u8]) -> bool {
        bytes.is_empty() || self.0.with(|check| check.scan(bytes))
    }
}

impl SegmentCheck {
    pub(crate) fn new(
        segments: &Segments,
        index: usize,
        reason: CheckReason,
        epoch_max: LeaderEpoch,
    ) -> Self {
        let (segment, bytes) = (&segments[index], segments.written_bytes(index));
        let (original, tuning) = (segments.log_of(segment), segments.tuning());
        let last_entry = segment.offset_entries.checked_sub(1).map(|entry| FileSlice {
            file: segments.file(index, names::INDEX),
            position: u64::from(entry) * OFFSET_ENTRY_BYTES as u64,
            length: OFFSET_ENTRY_BYTES as u32,
        });
        Self {
            reason,
            file: match reason {
                CheckReason::Presence => original.clone(),
                _ if reason.is_uncached() => FileRef::uncached(&*original.path()),
                _ => FileRef::new(&*original.path()),
            },
            original,
            offsets: segment.base..segments.end_of(index),
            bytes,
            reached: segment.base,
            fault: None,
            previous: segment.base,
            epoch_max,
            last_entry: last_entry.filter(|_| reason.reads_only_end() && bytes > 0),
            scanner: Scanner::checking(0, bytes.into(), tuning),
            tuning,
        }
    }

    pub(crate) fn for_upload(self) -> Arc<dyn UploadCheck> {
        Arc::new(SharedCheck(Locked::new(self)))
    }

    /// Whether it has found nothing wrong so far.
    pub fn is_clean(&self) -> bool {
        self.fault.is_none()
    }

    /// The base offset of the segment.
    pub fn base(&self) -> Offset {
        self.offsets.start
    }

    /// Why it runs.
    pub fn reason(&self) -> CheckReason {
        self.reason
    }

    /// What to read for [`Self::on_read`], or `None` if the check is complete.
    pub fn next_read(&self) -> Option<FileSlice> {
        let (position, length) = self.scanner.next_read().filter(|_| self.fault.is_none())?;
        let length = if self.reason == CheckReason::Presence { 1 } else { length };
        self.last_entry.clone().or(Some(FileSlice { file: self.file.clone(), position, length }))
    }

    /// Takes the outcome of that read.
    pub fn on_read(&mut self, result: IoResult<Bytes>) {
        if self.last_entry.take().is_some() {
            let position = result.ok().and_then(|it| it.last_chunk().copied());
            let start = position.map(u32::from_be_bytes).filter(|it| *it < self.bytes).unwrap_or(0);
            self.scanner = Scanner::headers(start.into(), self.bytes.into(), self.tuning);
            return;
        }
        self.fault = match result {
            Ok(_) if self.reason == CheckReason::Presence => {
                self.scanner = Scanner::checking(0, 0, self.tuning);
                None
            }
            Ok(bytes) => (!self.scan(&bytes)).then_some(Fault::Invalid),
            Err(cause) if cause.kind == IoErrorKind::NotFound => Some(Fault::NotFound),
            Err(cause) => Some(Fault::Unreadable(cause.to_string())),
        };
    }

    /// Returns whether the bytes are valid. The CRC covers neither the offset nor the epoch.
    fn scan(&mut self, bytes: &[u8]) -> bool {
        let walked = self.scanner.feed(bytes, |_, header, _| {
            if header.base_offset < self.reached {
                // Either of the two batches can have the wrong offset.
                self.reached = self.previous;
                return ControlFlow::Break(());
            }
            if header.next_offset() > self.offsets.end || header.leader_epoch > self.epoch_max {
                return ControlFlow::Break(());
            }
            self.previous = std::mem::replace(&mut self.reached, header.next_offset());
            ControlFlow::Continue(())
        });
        !bytes.is_empty()
            && walked == Ok(ControlFlow::Continue(()))
            && (self.scanner.next_read().is_some() || self.scanner.finish().is_ok())
    }
}
