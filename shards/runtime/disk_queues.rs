//! Shares a ring's workers between disks and machines.
//!
//! io_uring serves blocking operations from one queue, so a stalled disk would come to occupy
//! every worker. Each machine gets a few per disk instead, and further operations wait here. The
//! quorum's syncs therefore never queue behind the data shard on its core either. On epoll,
//! each of these queues has its own threads.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use base::SortedMap;
use uring::DiskQueue;

use crate::purpose::Seat;

/// Syncs, write-backs and other changes in flight, per machine and disk.
const CHANGES_MAX: usize = 4;
/// The same for reads, which need no worker on most file systems.
const READS_MAX: usize = 16;

/// The caller bounds the number of operations.
pub(crate) struct DiskQueues<T> {
    disks: Vec<PathBuf>,
    /// The number of operations in flight, and those that wait.
    queues: SortedMap<DiskQueue, (usize, VecDeque<T>)>,
}

impl<T> DiskQueues<T> {
    pub(crate) fn new(disks: Vec<PathBuf>) -> Self {
        Self { disks, queues: SortedMap::new() }
    }

    /// Goes by the path, because asking a stalled file system for its device could block.
    pub(crate) fn disk_of(&self, path: &Path) -> Option<usize> {
        self.disks.iter().position(|disk| path.starts_with(disk))
    }

    pub(crate) fn queue_of(&self, seat: Seat, path: &Path, is_read: bool) -> DiskQueue {
        DiskQueue { owner: seat, disk: self.disk_of(path), is_read }
    }

    /// Returns the operation if it may start now.
    pub(crate) fn admit(&mut self, queue: DiskQueue, operation: T) -> Option<T> {
        let (in_flight, waiting) = self.queues.entry(queue).or_default();
        if *in_flight == if queue.is_read { READS_MAX } else { CHANGES_MAX } {
            waiting.push_back(operation);
            return None;
        }
        *in_flight += 1;
        Some(operation)
    }

    /// An operation has completed. Returns the one that takes its place.
    pub(crate) fn complete(&mut self, queue: DiskQueue) -> Option<T> {
        let (in_flight, waiting) = self.queues.get_mut(&queue).expect("it was admitted");
        let next = waiting.pop_front();
        *in_flight -= usize::from(next.is_none());
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_disk_delays_only_its_own_queue() {
        let mut queues = DiskQueues::new(vec!["/a".into(), "/ab".into()]);
        let stalled = queues.queue_of(0, Path::new("/a/t-0/0.log"), false);
        let started: Vec<_> = (0..6).filter_map(|id| queues.admit(stalled, id)).collect();
        assert_eq!(started, [0, 1, 2, 3]);
        for (seat, path, is_read) in [(0, "/ab/t-1", false), (1, "/a/m", false), (0, "/a/t", true)]
        {
            let queue = queues.queue_of(seat, Path::new(path), is_read);
            assert_eq!(queues.admit(queue, 9), Some(9), "{path}");
        }
        assert_eq!([(); 3].map(|()| queues.complete(stalled)), [Some(4), Some(5), None]);
        assert_eq!([6, 7].map(|id| queues.admit(stalled, id)), [Some(6), None]);
    }
}
