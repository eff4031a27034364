//! Limits a core's file operations per disk, and detects slow disks.
//!
//! The cores share the threads of a disk. Each may have a few operations of each kind
//! there, and further ones wait here, so that a core with thousands does not delay the others.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base::{Duration, Instant, SortedMap};
use io_api::DiskStall;

/// The limit of operations in flight per queue, unless its kind has a limit below.
const IN_FLIGHT_MAX: usize = 4;
/// The limit for syncs. Concurrent ones share journal commits and cache flushes.
const SYNCS_MAX: usize = 16;
/// The limit for reads, and for calls that take a path.
const READS_MAX: usize = 16;
/// The limit for writes. With a low one, their threads would run out of jobs between turns.
const WRITES_MAX: usize = 4096;
/// The limit of waiting operations per queue. Each machine keeps far below it.
const WAITING_MAX: usize = 1 << 20;
/// Connections add none beyond this. On a stalled disk, each closed one leaves its read behind.
const WAITING_FOR_CONNECTIONS_MAX: usize = 1 << 16;
/// How long a disk stays marked as slow.
const SLOW_FOR: Duration = Duration::from_secs(1);

/// Identifies one of a core's queues of file operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DiskQueue {
    /// None for files on no known disk.
    pub(crate) disk: Option<usize>,
    pub(crate) kind: QueueKind,
}

/// File operations that must not wait behind those of another kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum QueueKind {
    /// Syncs of files and directories.
    Syncs,
    /// Reads, advice and queries for the free space.
    Reads,
    Writes,
    /// Allocations and truncations, for which appends wait.
    Resizes,
    WriteBacks,
    /// Calls that resolve or change a path. Those of one machine run one at a time, in order.
    Paths,
    /// Removals, whose duration grows with the size of the files.
    Removals,
    /// The gradual removal of discarded files, one at a time.
    Reclaims,
    Closes,
}

impl QueueKind {
    /// In the order of their numbers.
    pub(crate) const ALL: [Self; 9] = {
        use QueueKind::{Closes, Paths, Reads, Reclaims, Removals};
        use QueueKind::{Resizes, Syncs, WriteBacks, Writes};
        [Syncs, Reads, Writes, Resizes, WriteBacks, Paths, Removals, Reclaims, Closes]
    };
}

/// When any core last completed an operation, by disk and kind. A core whose operations only wait
/// behind those of others must not take the disk for a stalled one.
pub(crate) struct Progress(Vec<[AtomicU64; QueueKind::ALL.len()]>);

impl Progress {
    pub(crate) fn new(disks: usize) -> Self {
        Self((0..=disks).map(|_| Default::default()).collect())
    }

    fn slot(&self, disk: Option<usize>, kind: QueueKind) -> &AtomicU64 {
        &self.0[disk.unwrap_or(self.0.len() - 1)][kind as usize]
    }

    fn at(&self, disk: Option<usize>, kind: QueueKind) -> Instant {
        Instant::from_nanos(self.slot(disk, kind).load(Ordering::Relaxed))
    }
}

/// The queues of one core.
pub(crate) struct DiskQueues<T> {
    disks: Vec<PathBuf>,
    queues: SortedMap<DiskQueue, Queue<T>>,
    /// By disk. The last entry is for files on no known disk.
    slow_until: Vec<Instant>,
    progress: Arc<Progress>,
}

struct Queue<T> {
    in_flight: usize,
    waiting: VecDeque<T>,
    /// When the queue stopped being empty.
    busy_since: Instant,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self { in_flight: 0, waiting: VecDeque::new(), busy_since: Instant::ZERO }
    }
}

impl<T> DiskQueues<T> {
    pub(crate) fn new(disks: Vec<PathBuf>, progress: Arc<Progress>) -> Self {
        let slow_until = vec![Instant::ZERO; disks.len() + 1];
        Self { disks, queues: SortedMap::new(), slow_until, progress }
    }

    /// Finds the disk by path prefix, because `stat` on a stalled file system could block.
    pub(crate) fn disk_of(&self, path: &Path) -> Option<usize> {
        self.disks.iter().position(|disk| path.starts_with(disk))
    }

    pub(crate) fn queue_of(&self, path: &Path, kind: QueueKind) -> DiskQueue {
        DiskQueue { disk: self.disk_of(path), kind }
    }

    pub(crate) fn path_of(&self, disk: usize) -> &Path {
        &self.disks[disk]
    }

    /// Fails if too many operations wait for a connection to add one.
    pub(crate) fn check_room(&self, key: DiskQueue) -> io::Result<()> {
        let waiting = self.queues.get(&key).map_or(0, |queue| queue.waiting.len());
        if waiting >= WAITING_FOR_CONNECTIONS_MAX {
            return Err(io::Error::other("too many operations wait for the disk"));
        }
        Ok(())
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
            assert!(queue.waiting.len() < WAITING_MAX, "{key:?} is full");
            queue.waiting.push_back(operation);
            return None;
        }
        if queue.in_flight == 0 {
            queue.busy_since = now;
        }
        queue.in_flight += 1;
        Some(operation)
    }

    /// Like [`Self::admit`], but an operation that has to wait is the next to start.
    pub(crate) fn admit_first(&mut self, key: DiskQueue, operation: T, now: Instant) -> Option<T> {
        let admitted = self.admit(key, operation, now);
        if admitted.is_none() {
            self.queues.entry(key).or_default().waiting.rotate_right(1);
        }
        admitted
    }

    /// Records a completion, and returns the waiting operation that may now start.
    pub(crate) fn complete(&mut self, key: DiskQueue, now: Instant) -> Option<T> {
        let queue = self.queues.get_mut(&key).expect("the operation was admitted");
        let next = queue.waiting.pop_front();
        queue.in_flight -= usize::from(next.is_none());
        self.progress.slot(key.disk, key.kind).fetch_max(now.as_nanos(), Ordering::Relaxed);
        next
    }

    pub(crate) fn is_slow(&self, disk: Option<usize>, now: Instant) -> bool {
        now < self.slow_until[self.index_of(disk)]
    }

    pub(crate) fn mark_slow(&mut self, disk: Option<usize>, now: Instant) {
        let index = self.index_of(disk);
        self.slow_until[index] = now + SLOW_FOR;
    }

    /// Marks each disk with a queue of whose kind no core has completed anything for `limit`.
    /// Returns the longest such wait and its disk.
    pub(crate) fn find_slow(
        &mut self,
        limit: Duration,
        now: Instant,
    ) -> Option<(Duration, Option<usize>)> {
        let slow = Vec::from_iter(self.stuck(limit, now).map(|(waited, key)| (waited, key.disk)));
        slow.iter().for_each(|(_, disk)| self.mark_slow(*disk, now));
        slow.into_iter().max()
    }

    /// The queues for which [`Self::find_slow`] marks a disk, each with its wait.
    pub(crate) fn stuck(
        &self,
        limit: Duration,
        now: Instant,
    ) -> impl Iterator<Item = (Duration, DiskQueue)> {
        let busy = self.queues.iter().filter(|(_, queue)| queue.in_flight > 0);
        busy.filter(|(key, _)| key.kind != QueueKind::Removals)
            .map(move |(key, queue)| {
                (now.since(queue.busy_since.max(self.progress.at(key.disk, key.kind))), *key)
            })
            .filter(move |(waited, _)| *waited >= limit)
    }

    /// The longest waits of [`Self::stuck`] for one disk.
    pub(crate) fn stall(&self, disk: usize, now: Instant) -> DiskStall {
        let (disk, mut stall) = (Some(disk), DiskStall::default());
        let [synced_at, written_back_at] =
            [QueueKind::Syncs, QueueKind::WriteBacks].map(|kind| self.progress.at(disk, kind));
        let unflushed = now.since(synced_at.max(written_back_at));
        for (waited, key) in self.stuck(Duration::ZERO, now).filter(|(_, key)| key.disk == disk) {
            match key.kind {
                QueueKind::Reads => stall.reads = stall.reads.max(waited),
                QueueKind::Removals | QueueKind::Reclaims | QueueKind::Closes => {}
                _ => stall.writes = stall.writes.max(waited.min(unflushed)),
            }
        }
        stall
    }

    fn index_of(&self, disk: Option<usize>) -> usize {
        disk.unwrap_or(self.disks.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Instant = Instant::ZERO;

    fn queues_of<T>(disks: &[&str]) -> DiskQueues<T> {
        DiskQueues::new(disks.iter().map(Into::into).collect(), Progress::new(disks.len()).into())
    }

    #[test]
    fn an_urgent_sync_overtakes_those_that_wait() {
        let mut queues = DiskQueues::new(Vec::new(), Arc::new(Progress::new(0)));
        let key = DiskQueue { disk: None, kind: QueueKind::Syncs };
        (0..100).for_each(|number| _ = queues.admit(key, number, Instant::ZERO));
        assert_eq!(queues.admit_first(key, 100, Instant::ZERO), None);
        let started = [(); 3].map(|()| queues.complete(key, Instant::ZERO));
        assert_eq!(started, [100, SYNCS_MAX, SYNCS_MAX + 1].map(Some));
    }

    #[test]
    fn waiting_behind_the_operations_of_another_core_does_not_mark_a_disk() {
        let (at, limit) = (|ms| NOW + Duration::from_millis(ms), Duration::from_millis(100));
        let mut waiting = queues_of(&["/a"]);
        let mut other = DiskQueues::new(vec!["/a".into()], Arc::clone(&waiting.progress));
        let queue = waiting.queue_of(Path::new("/a/t"), QueueKind::Paths);
        assert!(waiting.admit(queue, (), at(0)).and(other.admit(queue, (), at(0))).is_some());
        other.complete(queue, at(450));
        assert_eq!(waiting.find_slow(limit, at(549)), None);
        assert_eq!(waiting.find_slow(limit, at(550)), Some((limit, Some(0))));
    }

    #[test]
    fn a_stalled_disk_delays_only_its_own_queue() {
        use QueueKind::{Reads, Syncs, Writes};
        let mut queues = queues_of(&["/a", "/ab"]);
        let stalled = queues.queue_of(Path::new("/a/t-0/0.log"), Syncs);
        let started = (0..SYNCS_MAX + 2).filter_map(|id| queues.admit(stalled, id, NOW));
        assert!(started.eq(0..SYNCS_MAX));
        for (path, kind) in [("/ab/t-1", Syncs), ("/a/t", Reads), ("/a/t", Writes)] {
            let queue = queues.queue_of(Path::new(path), kind);
            assert_eq!(queues.admit(queue, 9, NOW), Some(9), "{path}");
        }
        let next = [(); 3].map(|()| queues.complete(stalled, NOW));
        assert_eq!(next, [Some(SYNCS_MAX), Some(SYNCS_MAX + 1), None]);
        assert_eq!([6, 7].map(|id| queues.admit(stalled, id, NOW)), [Some(6), None]);
    }

    #[test]
    fn a_write_back_that_completes_ends_the_stall_of_a_sync_but_not_that_of_a_read() {
        let (ms, mut queues) = (Duration::from_millis, queues_of(&["/a", "/b"]));
        let [read, sync, write_back] = [QueueKind::Reads, QueueKind::Syncs, QueueKind::WriteBacks]
            .map(|kind| queues.queue_of(Path::new("/b/t"), kind));
        assert!([read, sync, write_back].iter().all(|it| queues.admit(*it, (), NOW).is_some()));
        assert_eq!(queues.stall(1, NOW + ms(700)), DiskStall { reads: ms(700), writes: ms(700) });
        queues.complete(write_back, NOW + ms(800));
        assert_eq!(queues.stall(1, NOW + ms(900)), DiskStall { reads: ms(900), writes: ms(100) });
        assert_eq!(queues.stall(0, NOW + ms(900)), DiskStall::default());
    }

    #[test]
    fn connections_cannot_fill_the_queue_of_a_stalled_disk() {
        let mut queues = queues_of(&["/a"]);
        let reads = queues.queue_of(Path::new("/a/t"), QueueKind::Reads);
        let add = || queues.check_room(reads).ok().map(|()| queues.admit(reads, (), NOW));
        assert_eq!(std::iter::from_fn(add).count(), READS_MAX + WAITING_FOR_CONNECTIONS_MAX);
        queues.complete(reads, NOW);
        assert!(queues.check_room(reads).is_ok());
    }

    #[test]
    fn the_writes_of_many_logs_start_in_one_turn() {
        let mut queues = queues_of(&[]);
        let writes = queues.queue_of(Path::new("/a/t"), QueueKind::Writes);
        assert!((0..600).all(|id| queues.admit(writes, id, NOW).is_some()));
    }

    #[test]
    fn a_disk_is_slow_while_a_queue_makes_no_progress_and_a_second_longer() {
        let (at, limit) = (|ms| NOW + Duration::from_millis(ms), Duration::from_millis(100));
        let mut queues = queues_of(&["/a", "/b"]);
        let queue = queues.queue_of(Path::new("/b/t"), QueueKind::Syncs);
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
}
