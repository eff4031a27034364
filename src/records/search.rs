//! Finds a record in a batch by offset or timestamp.

use base::Offset;

use crate::batch::Batch;
use crate::error::BatchError;
use crate::scan::BatchScanner;

/// An incremental search that buffers no keys or values, so records may have any size.
#[derive(Debug)]
pub struct RecordSearch {
    scanner: BatchScanner,
}

/// The result of one step of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SearchStep {
    /// The budget is used up.
    Paused,
    /// The first matching record.
    Found {
        /// Its offset in the partition.
        offset: Offset,
        /// Milliseconds since 1970, −1 for none.
        timestamp: i64,
    },
    /// No record matches.
    NotFound,
}

impl RecordSearch {
    /// Begins at the first record.
    pub fn new(batch: &Batch) -> Result<Self, BatchError> {
        Ok(Self { scanner: BatchScanner::new(batch)? })
    }

    /// Scans for about `budget` of work. Call it again only after a pause.
    pub fn advance(
        &mut self,
        budget: usize,
        matches: impl Fn(Offset, i64) -> bool,
    ) -> Result<SearchStep, BatchError> {
        let pause_at = self.scanner.pause_after(budget);
        while !self.scanner.is_done() {
            let next = self.scanner.next(pause_at, |_, _| ())?;
            let Some(head) = next else { return Ok(SearchStep::Paused) };
            let offset = self.scanner.context.offset(head.offset_delta);
            let timestamp = self.scanner.context.timestamp(head.timestamp_delta);
            if matches(offset, timestamp) {
                return Ok(SearchStep::Found { offset, timestamp });
            }
        }
        Ok(SearchStep::NotFound)
    }

    /// See [`crate::RecordsCheck::large_window_bytes`].
    pub fn large_window_bytes(&self) -> usize {
        self.scanner.large_window_bytes()
    }

    /// The work since the last call, also after an error.
    pub fn take_work(&mut self) -> usize {
        self.scanner.take_work()
    }

    #[cfg(test)]
    pub(crate) fn plain_bytes(&self) -> u64 {
        self.scanner.position()
    }
}
