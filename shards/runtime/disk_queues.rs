//! Limits a core's file operations per disk and machine, and detects slow disks.
//!
//! io_uring serves blocking operations from one queue, so a stalled disk would come to occupy
//! every worker. Each machine gets a few per disk and kind of operation instead, and further
//! operations wait here. The quorum's syncs therefore never queue behind the data shard on its core
//! either. In a pool, each of these queues has its own threads.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use base::{Duration, Instant, SortedMap};
use uring::{DiskQueue, QueueKind, SYNCS_MAX, voluntary_switches};

use crate::context::MachineId;

/// The limit of operations in flight per queue, unless its kind has a limit below.
const IN_FLIGHT_MAX: usize = 4;
/// The limit for reads, which need no worker on most file systems, and for calls that take a path,
/// which share one. It bounds how far opens can exceed the limit of open files.
const READS_MAX: usize = 16;
/// The limit for writes. With a low one, their threads would run out of jobs between turns.
const WRITES_MAX: usize = 4096;
/// How long a disk stays marked as slow.
const SLOW_FOR: Duration = Duration::from_secs(1);
/// For this time after a long write, the following ones are checked for waits.
const SUSPECT_FOR: Duration = Duration::from_millis(500);
/// A longer sync marks the disk as slow even while write-backs complete.
const BUSY_SYNC_MAX: Duration = Duration::from_secs(1);

/// The caller bounds the number of operations.
pub(crate) struct DiskQueues<T> {
    disks: Vec<PathBuf>,
    queues: SortedMap<DiskQueue, Queue<T>>,
    /// By disk. The last entry is for files on no known disk.
    health: Vec<Health>,
}

#[derive(Clone, Copy, Default)]
struct Health {
    slow_until: Instant,
    /// When a write-back last completed, which shows that the device is working.
    written_back_at: Instant,
    /// A long write that waits before this time marks the disk as slow.
    suspect_until: Instant,
}

struct Queue<T> {
    in_flight: usize,
    waiting: VecDeque<T>,
    /// When the queue last completed an operation, or stopped being empty.
    progressed_at: Instant,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self { in_flight: 0, waiting: VecDeque::new(), progressed_at: Instant::ZERO }
    }
}

impl<T> DiskQueues<T> {
    pub(crate) fn new(disks: Vec<PathBuf>) -> Self {
        Self { health: vec![Health::default(); disks.len() + 1], disks, queues: SortedMap::new() }
    }

    /// Finds the disk by path prefix, because `stat` on a stalled file system could block.
    pub(crate) fn queue_of(&self, owner: MachineId, path: &Path, kind: QueueKind) -> DiskQueue {
        let disk = self.disks.iter().position(|disk| path.starts_with(disk));
        DiskQueue { owner, disk, kind }
    }

    pub(crate) fn path_of(&self, disk: usize) -> &Path {
        &self.disks[disk]
    }

    /// Returns the operation if it may start now.
    pub(crate) fn admit(&mut self, key: DiskQueue, operation: T, now: Instant) -> Option<T> {
        let queue = self.queues.entry(key).or_default();
        let in_flight_max = match key.kind {
            QueueKind::Reads | QueueKind::Paths => READS_MAX,
            QueueKind::Writes => WRITES_MAX,
            QueueKind::Syncs => SYNCS_MAX,
            _ => IN_FLIGHT_MAX,
        };
        if queue.in_flight == in_flight_max {
            queue.waiting.push_back(operation);
            return None;
        }
        if queue.in_flight == 0 {
            queue.progressed_at = now;
        }
        queue.in_flight += 1;
        Some(operation)
    }

    /// Records a completion, and returns the waiting operation that may now start.
    pub(crate) fn complete(&mut self, key: DiskQueue, now: Instant) -> Option<T> {
        let queue = self.queues.get_mut(&key).expect("the operation was admitted");
        let next = queue.waiting.pop_front();
        queue.in_flight -= usize::from(next.is_none());
        queue.progressed_at = now;
        if key.kind == QueueKind::WriteBacks {
            let index = self.index_of(key.disk);
            self.health[index].written_back_at = now;
        }
        next
    }

    pub(crate) fn is_slow(&self, disk: Option<usize>, now: Instant) -> bool {
        now < self.health[self.index_of(disk)].slow_until
    }

    fn mark_slow(&mut self, disk: Option<usize>, now: Instant) {
        let index = self.index_of(disk);
        self.health[index].slow_until = now + SLOW_FOR;
    }

    /// Precedes an inline write. Returns the thread's waits so far, if the disk is under suspicion.
    #[inline]
    pub(crate) fn watch_write(&self, disk: Option<usize>, now: Instant) -> Option<u64> {
        (now < self.health[self.index_of(disk)].suspect_until).then(voluntary_switches)
    }

    /// Marks the disk, unless the write may only have been preempted and was not seen to wait.
    /// `switches` is the result of [`Self::watch_write`].
    pub(crate) fn on_long_write(
        &mut self,
        disk: Option<usize>,
        now: Instant,
        may_be_preempted: bool,
        switches: Option<u64>,
    ) {
        if !may_be_preempted || switches.is_some_and(|before| before != voluntary_switches()) {
            return self.mark_slow(disk, now);
        }
        let index = self.index_of(disk);
        self.health[index].suspect_until = now + SUSPECT_FOR;
    }

    /// Marks each disk with a queue that has completed nothing for `limit`. Returns the longest
    /// such wait and its disk.
    pub(crate) fn find_slow(
        &mut self,
        limit: Duration,
        now: Instant,
    ) -> Option<(Duration, Option<usize>)> {
        let busy = self.queues.iter().filter(|(_, queue)| queue.in_flight > 0);
        let slow: Vec<_> = busy
            .filter(|(key, _)| key.kind != QueueKind::Removals)
            .map(|(key, queue)| (now.since(queue.progressed_at), *key))
            .filter(|(waited, key)| {
                *waited >= limit && !self.is_busy_sync(*key, *waited, limit, now)
            })
            .map(|(waited, key)| (waited, key.disk))
            .collect();
        slow.iter().for_each(|(_, disk)| self.mark_slow(*disk, now));
        slow.into_iter().max()
    }

    /// A sync takes long on a disk that is merely busy, where write-backs keep completing.
    fn is_busy_sync(
        &self,
        key: DiskQueue,
        waited: Duration,
        limit: Duration,
        now: Instant,
    ) -> bool {
        let written_back_at = self.health[self.index_of(key.disk)].written_back_at;
        key.kind == QueueKind::Syncs && waited < BUSY_SYNC_MAX && now < written_back_at + limit
    }

    fn index_of(&self, disk: Option<usize>) -> usize {
        disk.unwrap_or(self.disks.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Instant = Instant::ZERO;

    #[test]
    fn a_stalled_disk_delays_only_its_own_queue() {
        use QueueKind::{Reads, Syncs, Writes};
        let mut queues = DiskQueues::new(vec!["/a".into(), "/ab".into()]);
        let stalled = queues.queue_of(0, Path::new("/a/t-0/0.log"), Syncs);
        let started = (0..SYNCS_MAX + 2).filter_map(|id| queues.admit(stalled, id, NOW));
        assert!(started.eq(0..SYNCS_MAX));
        for (owner, path, kind) in
            [(0, "/ab/t-1", Syncs), (1, "/a/m", Syncs), (0, "/a/t", Reads), (0, "/a/t", Writes)]
        {
            let queue = queues.queue_of(owner, Path::new(path), kind);
            assert_eq!(queues.admit(queue, 9, NOW), Some(9), "{path}");
        }
        let next = [(); 3].map(|()| queues.complete(stalled, NOW));
        assert_eq!(next, [Some(SYNCS_MAX), Some(SYNCS_MAX + 1), None]);
        assert_eq!([6, 7].map(|id| queues.admit(stalled, id, NOW)), [Some(6), None]);
    }

    #[test]
    fn the_writes_of_many_logs_start_in_one_turn() {
        let mut queues = DiskQueues::new(Vec::new());
        let writes = queues.queue_of(0, Path::new("/a/t"), QueueKind::Writes);
        assert!((0..600).all(|id| queues.admit(writes, id, NOW).is_some()));
    }

    #[test]
    fn a_disk_is_slow_while_a_queue_makes_no_progress_and_a_second_longer() {
        let (at, limit) = (|ms| NOW + Duration::from_millis(ms), Duration::from_millis(100));
        let mut queues = DiskQueues::new(vec!["/a".into(), "/b".into()]);
        let queue = queues.queue_of(0, Path::new("/b/t"), QueueKind::Syncs);
        assert_eq!([0, 1].map(|id| queues.admit(queue, id, at(500))), [Some(0), Some(1)]);
        assert_eq!(queues.find_slow(limit, at(599)), None);
        queues.complete(queue, at(599));
        assert_eq!(queues.find_slow(limit, at(698)), None);
        assert_eq!(queues.find_slow(limit, at(699)), Some((limit, Some(1))));
        let slow = [Some(0), Some(1), None].map(|disk| queues.is_slow(disk, at(699)));
        assert_eq!(slow, [false, true, false]);
        queues.complete(queue, at(700));
        assert_eq!(queues.find_slow(limit, at(1000)), None);
        assert_eq!([1698, 1699].map(|ms| queues.is_slow(Some(1), at(ms))), [true, false]);
    }

    #[test]
    fn long_sync_does_not_mark_a_disk_slow_while_write_backs_complete() {
        let (at, limit) = (|ms| NOW + Duration::from_millis(ms), Duration::from_millis(100));
        let mut queues = DiskQueues::new(vec!["/a".into()]);
        let [syncs, write_backs] = [QueueKind::Syncs, QueueKind::WriteBacks]
            .map(|kind| queues.queue_of(0, Path::new("/a/t"), kind));
        assert!([syncs, write_backs].iter().all(|it| queues.admit(*it, (), at(0)).is_some()));
        queues.complete(write_backs, at(90));
        assert_eq!(queues.find_slow(limit, at(189)), None);
        assert_eq!(queues.find_slow(limit, at(190)), Some((Duration::from_millis(190), Some(0))));
        assert!(queues.admit(write_backs, (), at(990)).is_some());
        queues.complete(write_backs, at(990));
        assert_eq!(queues.find_slow(limit, at(999)), None);
        assert_eq!(queues.find_slow(limit, at(1_000)), Some((BUSY_SYNC_MAX, Some(0))));
    }

    #[test]
    fn on_a_contended_cpu_only_a_second_long_write_that_waits_marks_a_disk() {
        // The time of the second write, whether it waits, and whether it may have been preempted.
        let is_marked = |ms, waits: bool, may_be_preempted| {
            let (mut queues, disk) = (DiskQueues::<()>::new(vec!["/a".into()]), Some(0));
            let now = NOW + Duration::from_millis(ms);
            queues.on_long_write(disk, NOW, true, queues.watch_write(disk, NOW));
            assert!(!queues.is_slow(disk, NOW) && queues.watch_write(None, NOW).is_none());
            let switches = queues.watch_write(disk, now).map(|it| it.wrapping_sub(waits.into()));
            queues.on_long_write(disk, now, may_be_preempted, switches);
            queues.is_slow(disk, now)
        };
        assert!(is_marked(499, true, true));
        assert!(!is_marked(499, false, true));
        assert!(!is_marked(500, true, true));
        assert!(is_marked(500, false, false));
    }
}
