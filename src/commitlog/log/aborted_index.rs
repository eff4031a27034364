//! Appends to the `.txnindex` of the active segment.
//!
//! An entry follows the write of its marker, so a rollback never has to remove one. It is not
//! synced: recovery rebuilds the file, and sealing rewrites it.

use api::{FileEffect, FileRef, IoErrorKind, IoResult};
use base::{Now, Offset};

use super::{Log, LogEffects, LogState, RETRY_AFTER};
use crate::aborted::{self, ENTRY_BYTES};
use crate::names;
use crate::step::{LogEvent, LogStep, Step};

/// The operation in progress on a `.txnindex`.
#[derive(Debug)]
pub(super) enum AbortedWrite {
    /// Entries are written behind the `length` bytes that the file had.
    Appending { file: FileRef, length: u64, entries: usize },
    /// A failed write may have left part of an entry, which is being removed.
    Trimming,
}

impl Log {
    /// Writes the entries of the written abort markers that the file lacks.
    pub(super) fn write_aborted(&mut self, out: &mut LogEffects) {
        let is_busy = self.writer.aborted_write.is_some() || self.renaming.is_some();
        if is_busy || self.state != LogState::Open {
            return;
        }
        let segment = self.segments.last_mut().expect("an open log has a segment");
        let all = self.aborted.between(segment.base, self.writer.written_end);
        let Some(new) = all.get(segment.aborted_entries..).filter(|new| !new.is_empty()) else {
            return;
        };
        let path = names::segment_file(&self.directory, segment.base, names::TRANSACTION_INDEX);
        let (file, length) = (FileRef::new(path), (segment.aborted_entries * ENTRY_BYTES) as u64);
        let (token, parts) = (LogStep(Step::Aborted(segment.base)), vec![aborted::format(new)]);
        out.push(FileEffect::Write { token, file: file.clone(), position: length, parts });
        segment.has_aborted = true;
        let entries = all.len();
        self.writer.aborted_write = Some(AbortedWrite::Appending { file, length, entries });
    }

    pub(super) fn on_aborted_written(
        &mut self,
        now: Now,
        base: Offset,
        result: IoResult<()>,
        out: &mut LogEffects,
        events: &mut Vec<LogEvent>,
    ) {
        match (self.writer.aborted_write.take(), result) {
            (Some(AbortedWrite::Appending { entries, .. }), Ok(())) => {
                // It cannot be sealed, and so not deleted, while this write is in progress.
                let place = self.place_of(base);
                self.segments[place].aborted_entries = entries;
                self.write_aborted(out);
            }
            (Some(AbortedWrite::Appending { file, length, .. }), Err(cause))
                if cause.kind == IoErrorKind::NoSpace =>
            {
                let token = LogStep(Step::Aborted(base));
                out.push(FileEffect::Truncate { token, file, length });
                self.writer.aborted_write = Some(AbortedWrite::Trimming);
            }
            (_, Err(cause)) if cause.kind != IoErrorKind::NoSpace => {
                return self.fail(cause, events);
            }
            _ if self.state == LogState::Open => self.retry_at = Some(now.mono + RETRY_AFTER),
            _ => {}
        }
        self.seal_next(out);
    }
}
