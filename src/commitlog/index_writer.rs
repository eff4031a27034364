//! Appends to the `.index` and `.timeindex` of the active segment (decision 0063).
//!
//! An entry follows the write of its batch, so a rollback never has to remove one. Only a
//! segment checkpoint syncs it: recovery rebuilds later entries, and sealing completes the files.

use std::path::Path;

use base::Offset;
use io_api::{FileEffect, FileRef, IoErrorKind, IoResult, Tunable};

use crate::index::{EntryCounts, IndexPart, SegmentIndex};
use crate::names;
use crate::segments::Segments;
use crate::step::{LogEffects, LogStep, Step};

/// The offset entries that collect in memory. By default they cover at least 1 MiB of batches.
const BUFFERED_ENTRIES: Tunable = Tunable::new("buffered index entries", 2, 256);

#[derive(Debug, Default)]
pub(crate) struct IndexWriter {
    in_flight: Option<(Offset, IndexWrite)>,
    /// The segment whose files are known to end with their entries. Those of a segment that was
    /// loaded can have padding, or the entries of batches that a crash or a truncation has removed.
    trimmed: Option<Offset>,
    /// After a full disk has refused a write: the segment, and its offset entries at that time.
    refused: Option<(Offset, u32)>,
}

/// The effects in flight that extend both files of a segment.
#[derive(Debug)]
pub(crate) struct IndexWrite {
    entries: EntryCounts,
    outstanding: usize,
    is_refused: bool,
}

/// What an [`IndexWrite`] does with each file after its entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Keep,
    Trim,
    TrimAndSync,
}

/// The result of an [`IndexWrite`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum IndexProgress {
    Pending,
    /// The files have this many entries.
    Written(EntryCounts),
    /// The disk is full. The entries stay in memory.
    Refused(EntryCounts),
}

impl IndexWriter {
    /// The segment whose files are being written.
    pub(crate) fn segment(&self) -> Option<Offset> {
        self.in_flight.as_ref().map(|(base, _)| *base)
    }

    /// Whether [`Self::write`] may have anything to do.
    #[inline]
    pub(crate) fn may_be_due(segments: &Segments) -> bool {
        let index = segments.active_index();
        index.entries().offsets >= index.stored().offsets + BUFFERED_ENTRIES.get(segments.tuning())
    }

    /// Writes the first `entries` of the active segment, if enough of them are in memory.
    pub(crate) fn write(
        &mut self,
        segments: &Segments,
        entries: EntryCounts,
        out: &mut LogEffects,
    ) {
        let (base, index) = (segments.active().base, segments.active_index());
        let refused = self.refused.filter(|(segment, _)| *segment == base);
        let from = index.stored().offsets.max(refused.map_or(0, |(_, entries)| entries));
        let is_due = entries.offsets >= from + BUFFERED_ENTRIES.get(segments.tuning());
        if is_due && self.in_flight.is_none() {
            let (files, token) = ((segments.directory(), base), LogStep(Step::Index));
            let ending = if self.trimmed == Some(base) { Ending::Keep } else { Ending::Trim };
            let write = IndexWrite::start(files, index, entries, ending, token, out);
            self.in_flight = Some((base, write));
        }
    }

    pub(crate) fn on_done(
        &mut self,
        segments: &mut Segments,
        result: IoResult<()>,
    ) -> IoResult<()> {
        let Some((base, write)) = &mut self.in_flight else { return Ok(()) };
        let base = *base;
        match write.on_done(result)? {
            IndexProgress::Pending => return Ok(()),
            IndexProgress::Written(entries) => {
                (self.trimmed, self.refused) = (Some(base), None);
                // If the segment was rolled meanwhile, its seal writes the entries again.
                if base == segments.active().base {
                    segments.release_index(entries);
                }
            }
            IndexProgress::Refused(entries) => {
                (self.trimmed, self.refused) = (None, Some((base, entries.offsets)));
            }
        }
        self.in_flight = None;
        Ok(())
    }
}

impl IndexWrite {
    /// Writes the first `entries`. With [`Ending::Keep`], some must be in memory.
    pub(crate) fn start<T: Copy>(
        (directory, base): (&Path, Offset),
        index: &SegmentIndex,
        entries: EntryCounts,
        ending: Ending,
        token: T,
        out: &mut Vec<FileEffect<T>>,
    ) -> Self {
        let before = out.len();
        for IndexPart { extension, position, content } in index.parts(entries) {
            let file = FileRef::new(names::segment_file(directory, base, extension));
            let length = position + content.len() as u64;
            if !content.is_empty() {
                let (file, parts) = (file.clone(), vec![content]);
                out.push(FileEffect::Write { token, file, position, parts });
            }
            if ending != Ending::Keep {
                out.push(FileEffect::Truncate { token, file: file.clone(), length });
            }
            if ending == Ending::TrimAndSync {
                out.push(FileEffect::Sync { token, file });
            }
        }
        assert!(out.len() > before, "an index write has entries");
        Self { entries, outstanding: out.len() - before, is_refused: false }
    }

    /// Takes the outcome of one of its effects.
    pub(crate) fn on_done(&mut self, result: IoResult<()>) -> IoResult<IndexProgress> {
        match result {
            Err(cause) if cause.kind == IoErrorKind::NoSpace => self.is_refused = true,
            // A file that a full disk has refused to create is missing when its sync runs.
            Err(cause) if cause.kind == IoErrorKind::NotFound && self.is_refused => {}
            result => result?,
        }
        self.outstanding -= 1;
        Ok(match (self.outstanding, self.is_refused) {
            (0, false) => IndexProgress::Written(self.entries),
            (0, true) => IndexProgress::Refused(self.entries),
            _ => IndexProgress::Pending,
        })
    }
}
