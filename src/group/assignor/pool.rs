//! The partitions of the topics that have the same subscribers.

use std::collections::VecDeque;

use base::{SortedMap, TopicId};

/// A topic id and a partition index.
pub(crate) type Partition = (TopicId, i32);

/// Any subscriber can take any partition of the pool. Members are identified by index.
#[derive(Debug, Default)]
pub(super) struct Pool {
    /// Sorted.
    pub(super) subscribers: Vec<usize>,
    pub(super) held: SortedMap<usize, Vec<Partition>>,
    pub(super) free: VecDeque<Partition>,
}

impl Pool {
    /// Hands the free partitions out in contiguous ranges, the longer ones first.
    pub(super) fn split_into_ranges(&mut self) {
        for (rank, member) in self.subscribers.iter().enumerate().take(self.free.len()) {
            let length = self.free.len().div_ceil(self.subscribers.len() - rank);
            self.held.entry(*member).or_default().extend(self.free.drain(..length));
        }
    }
}
