//! Answers the reads of a recovery from the log's summary. Everything else runs as without one.

use base::Now;
use bytes::Bytes;
use io_api::{DirectoryEntry, FileEffect, FileOutcome, IoResult};

use super::{Out, Progress, Recovery};
use crate::summary::LogSummary;

/// A summary can be read only together with the listing of the log's directory.
#[derive(Debug, Default)]
pub(super) struct FoundSummary {
    stored: Option<Bytes>,
    valid: Option<LogSummary>,
}

impl FoundSummary {
    /// A second listing follows changes of the files, so it ends the use of the summary.
    pub(super) fn on_listing(&mut self, entries: &[DirectoryEntry]) {
        self.valid = self.stored.take().and_then(|stored| LogSummary::parse(&stored, entries));
    }

    pub(super) fn get(&self) -> Option<&LogSummary> {
        self.valid.as_ref()
    }
}

impl Recovery {
    pub(crate) fn use_summary(&mut self, stored: Bytes) {
        self.summary.stored = self.found.clean_shutdown.then_some(stored);
    }

    /// Takes an outcome, and continues for as long as the next effect is a read that the summary
    /// can answer.
    pub(super) fn advance_with_summary(
        &mut self,
        now: Now,
        mut outcome: FileOutcome,
        out: &mut Out,
    ) -> IoResult<Progress> {
        let before = out.len();
        loop {
            let progress = self.advance(now, outcome, out)?;
            let bytes = match (&mut self.summary.valid, &out[before..]) {
                (Some(summary), [FileEffect::Read { file, position, length, .. }]) => {
                    summary.take(&file.path(), *position, *length)
                }
                _ => None,
            };
            let Some(bytes) = bytes else { return Ok(progress) };
            out.truncate(before);
            outcome = FileOutcome::Read(Ok(bytes));
        }
    }
}
