//! Appends to the `.txnindex` of the active segment.
//!
//! An entry follows the write of its marker, so a rollback never has to remove one. Only a
//! segment checkpoint syncs it: recovery rebuilds later entries, and sealing rewrites the file.

use base::Offset;
use io_api::{FileEffect, FileRef, IoErrorKind, IoResult};

use crate::aborted::{self, Aborted, ENTRY_BYTES};
use crate::names;
use crate::segments::Segments;
use crate::step::{LogEffects, LogStep, Step};

#[derive(Debug, Default)]
pub(crate) struct AbortedWriter {
    in_flight: Option<Operation>,
    /// The last segment whose file was loaded or extended, and its entries.
    indexed: (Offset, usize),
}

#[derive(Debug)]
enum Operation {
    /// Extends a file of `length` bytes to `entries` entries.
    Append { file: FileRef, length: u64, entries: usize },
    /// Removes the partial entry that a failed write may have left.
    Trim,
}

pub(crate) enum AbortedProgress {
    Written,
    Trimming,
    /// The disk was full, and the write must be retried.
    Postponed,
}

impl AbortedWriter {
    /// For a log that was just loaded, whose files have all entries.
    pub(crate) fn new(segments: &Segments, all: &Aborted) -> Self {
        let base = segments.active().base;
        Self { in_flight: None, indexed: (base, all.between(base, segments.end_offset()).len()) }
    }

    pub(crate) fn is_in_flight(&self) -> bool {
        self.in_flight.is_some()
    }

    /// The entries in the file of the active segment, which begins at `base`.
    pub(crate) fn entries_of(&self, base: Offset) -> usize {
        if self.indexed.0 == base { self.indexed.1 } else { 0 }
    }

    /// Writes the entries of the written abort markers that the file lacks.
    pub(crate) fn write(&mut self, segments: &mut Segments, all: &Aborted, out: &mut LogEffects) {
        let base = segments.active().base;
        let indexed = self.entries_of(base);
        let due = all.between(base, segments.written_end());
        if due.len() <= indexed || self.is_in_flight() {
            return;
        }
        let file = segments.file(segments.len() - 1, names::TRANSACTION_INDEX);
        let (token, length) =
            (LogStep(Step::TransactionIndex(base)), (indexed * ENTRY_BYTES) as u64);
        let parts = vec![aborted::format(&due[indexed..])];
        out.push(FileEffect::Write { token, file: file.clone(), position: length, parts });
        segments.active_mut().has_aborted = true;
        self.in_flight = Some(Operation::Append { file, length, entries: due.len() });
    }

    pub(crate) fn on_done(
        &mut self,
        base: Offset,
        result: IoResult<()>,
        out: &mut LogEffects,
    ) -> IoResult<AbortedProgress> {
        match (self.in_flight.take(), result) {
            (_, Err(cause)) if cause.kind != IoErrorKind::NoSpace => Err(cause),
            (Some(Operation::Append { entries, .. }), Ok(())) => {
                self.indexed = (base, entries);
                Ok(AbortedProgress::Written)
            }
            (Some(Operation::Append { file, length, .. }), Err(_)) => {
                let token = LogStep(Step::TransactionIndex(base));
                out.push(FileEffect::Truncate { token, file, length });
                self.in_flight = Some(Operation::Trim);
                Ok(AbortedProgress::Trimming)
            }
            (Some(Operation::Trim) | None, _) => Ok(AbortedProgress::Postponed),
        }
    }
}
