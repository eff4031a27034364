//! Finds the batches that a `read_committed` consumer skips.

use std::cmp::Reverse;

use base::{CompactSort, SortedSet};
use protocol::fetch_response::AbortedTransaction;
use records::{Batch, EndTransaction};

/// The aborted transactions of one partition in one Fetch response.
#[derive(Debug)]
pub struct AbortFilter<'a> {
    /// The next one is last.
    upcoming: Vec<&'a AbortedTransaction>,
    producers: SortedSet<i64>,
}

impl<'a> AbortFilter<'a> {
    /// Takes the response's list, in any order.
    pub fn new(aborted: &'a [AbortedTransaction]) -> Self {
        let mut upcoming = Vec::from_iter(aborted);
        upcoming.compact_sort_by_key(|it| Reverse(it.first_offset));
        Self { upcoming, producers: SortedSet::new() }
    }

    /// Whether the batch has aborted records. Call it for every batch in order, markers included.
    pub fn is_aborted(&mut self, batch: &Batch) -> bool {
        let (header, last) = (batch.header(), batch.header().last_offset().0);
        while let Some(started) = self.upcoming.pop_if(|it| it.first_offset <= last) {
            self.producers.insert(started.producer_id);
        }
        if !header.is_control() {
            return header.is_transactional() && self.producers.contains(&header.producer_id.0);
        }
        if EndTransaction::read(header, batch.record_bytes()).is_some_and(|it| !it.is_commit) {
            self.producers.remove(&header.producer_id.0);
        }
        false
    }
}
