//! Encodes and replays the records of a large batch in slices, before the batch is appended.

use std::vec::IntoIter;

use bytes::Bytes;
use metadata::{Image, VersionedRecord};

use crate::report::is_unclean_election;

/// A batch that nothing else has seen. Dropping it has no effect.
#[derive(Debug)]
pub(crate) struct PreparedBatch {
    remaining: IntoIter<VersionedRecord>,
    pub(super) values: Vec<Bytes>,
    /// The applied image with the records so far.
    pub(super) image: Image,
    pub(super) unclean_elections: u64,
}

impl PreparedBatch {
    pub(crate) fn new(applied: &Image, records: Vec<VersionedRecord>) -> Self {
        let (values, image) = (Vec::with_capacity(records.len()), applied.clone());
        Self { remaining: records.into_iter(), values, image, unclean_elections: 0 }
    }

    /// Prepares at most `count` more records. Returns whether none is left.
    pub(crate) fn advance(&mut self, count: usize) -> bool {
        for record in self.remaining.by_ref().take(count) {
            self.values.push(encode(&record));
            self.unclean_elections += u64::from(is_unclean_election(&self.image, &record.record));
            self.image.replay(&record.record).expect("the controller proposes valid records");
        }
        self.remaining.len() == 0
    }
}

pub(super) fn encode(record: &VersionedRecord) -> Bytes {
    record.encode().expect("the controller sets only fields of the record's version")
}
