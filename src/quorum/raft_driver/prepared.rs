//! Encodes and replays the records of a batch before it is appended, a large one in slices.

use std::vec::IntoIter;

use bytes::Bytes;
use metadata::{Draft, VersionedRecord};

use crate::report::is_unclean_election;

/// A batch that nothing else has seen. Dropping it has no effect.
#[derive(Debug)]
pub(crate) struct PreparedBatch {
    remaining: IntoIter<VersionedRecord>,
    pub(super) values: Vec<Bytes>,
    pub(super) draft: Draft,
    pub(super) unclean_elections: u64,
}

impl PreparedBatch {
    pub(crate) fn new(draft: Draft, records: Vec<VersionedRecord>) -> Self {
        let values = Vec::with_capacity(records.len());
        Self { remaining: records.into_iter(), values, draft, unclean_elections: 0 }
    }

    /// Prepares at most `count` more records. Returns whether none is left.
    pub(crate) fn advance(&mut self, count: usize) -> bool {
        for record in self.remaining.by_ref().take(count) {
            let value = record.encode();
            self.values.push(value.expect("the controller sets only fields of the version"));
            let is_unclean = is_unclean_election(self.draft.image(), &record.record);
            self.unclean_elections += u64::from(is_unclean);
            self.draft.replay(&record.record).expect("the controller proposes valid records");
        }
        self.remaining.len() == 0
    }
}
