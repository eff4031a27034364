//! The disk threads of a node, which all its cores share (decision 0064).
//!
//! Each disk has a pool of its own with a fixed part of the node's threads. If disks could borrow
//! from each other, a stalled one would come to hold them all.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use base::Duration;
use io_api::{DiskSample, IoRates};
use uring::{JobQueue, ThreadPool};

use super::reclaimer::Reclaimer;
use super::throttle::DiskThrottle;
use crate::disk_queues::{Progress, QueueKind};
use crate::settings::Settings;

/// The threads that are divided among the queues of [`Settings::urgent_shard`].
const URGENT_THREADS: usize = 12;
/// However many disks there are, one long call does not hold up its whole queue.
const QUEUE_THREADS_MIN: usize = 2;

type Limits = [usize; QueueKind::ALL.len()];

/// What the cores share for their file operations.
pub(crate) struct Disks {
    /// In the order of [`Settings::disks`]. The last entry is for files on no known disk.
    disks: Vec<Disk>,
    urgent: ThreadPool,
    progress: Arc<Progress>,
}

struct Disk {
    pool: ThreadPool,
    reclaimer: Arc<Reclaimer>,
    throttle: Arc<DiskThrottle>,
    syncs: Arc<Tally>,
    write_backs: Arc<Tally>,
}

/// The number of completed operations, and their total time.
#[derive(Default)]
pub(super) struct Tally {
    count: AtomicU64,
    nanos: AtomicU64,
}

impl Tally {
    pub(super) fn add(&self, time: Duration) {
        self.count.fetch_add(1, Relaxed);
        self.nanos.fetch_add(time.as_nanos() as u64, Relaxed);
    }

    fn read(&self) -> (u64, Duration) {
        (self.count.load(Relaxed), Duration::from_nanos(self.nanos.load(Relaxed)))
    }
}

impl Disks {
    /// Starts one thread per pool. Fails if that is impossible.
    pub(crate) fn start(settings: &Settings, shards: usize) -> io::Result<Self> {
        let start = |limits: Limits| ThreadPool::start("disk-io", &limits, warn_of_threads);
        let disk = |_| {
            let pool = start(disk_limits(settings, shards))?;
            let reclaimer = Arc::new(Reclaimer::new(pool.queue(QueueKind::Reclaims as usize)));
            let throttle = Arc::new(DiskThrottle::new(pool.queue(QueueKind::WriteBacks as usize)));
            Ok(Disk {
                pool,
                reclaimer,
                throttle,
                syncs: Arc::default(),
                write_backs: Arc::default(),
            })
        };
        Ok(Self {
            disks: (0..=settings.disks.len()).map(disk).collect::<io::Result<_>>()?,
            urgent: start(limits(1, URGENT_THREADS))?,
            progress: Arc::new(Progress::new(settings.disks.len())),
        })
    }

    /// The least and the most threads of a node whose shards use only the known disks.
    pub(crate) fn threads(settings: &Settings, shards: usize) -> (usize, usize) {
        let (disks, sum) = (settings.disks.len(), |limits: Limits| limits.iter().sum::<usize>());
        let most = disks * sum(disk_limits(settings, shards)) + 1 + sum(limits(1, URGENT_THREADS));
        (disks + 2, most)
    }

    pub(crate) fn queue(&self, disk: Option<usize>, kind: QueueKind) -> JobQueue {
        self.disk(disk).pool.queue(kind as usize)
    }

    /// The index of each queue in it is its [`QueueKind`].
    pub(super) fn pool(&self, disk: Option<usize>, is_urgent: bool) -> &ThreadPool {
        if is_urgent { &self.urgent } else { &self.disk(disk).pool }
    }

    pub(super) fn reclaimer(&self, disk: Option<usize>) -> Arc<Reclaimer> {
        Arc::clone(&self.disk(disk).reclaimer)
    }

    /// Where operations of this kind are counted, if they are.
    pub(super) fn tally(&self, disk: Option<usize>, kind: QueueKind) -> Option<Arc<Tally>> {
        match kind {
            QueueKind::Syncs => Some(Arc::clone(&self.disk(disk).syncs)),
            QueueKind::WriteBacks => Some(Arc::clone(&self.disk(disk).write_backs)),
            _ => None,
        }
    }

    /// In the order of [`Settings::disks`].
    pub(crate) fn samples(&self) -> impl Iterator<Item = DiskSample> {
        self.disks[..self.disks.len() - 1].iter().map(|disk| DiskSample {
            syncs: disk.syncs.read(),
            write_backs: disk.write_backs.read(),
            pending_removal_bytes: disk.reclaimer.pending_bytes(),
            ..disk.throttle.sample()
        })
    }

    pub(crate) fn limit(&self, rates: &IoRates) {
        for (disk, budget) in self.disks.iter().zip(&rates.budgets) {
            disk.reclaimer.set_budget(budget);
            disk.throttle.set_budget(budget);
        }
        self.disks.iter().zip(&rates.disks).for_each(|(disk, it)| disk.throttle.set_limits(*it));
    }

    pub(super) fn throttle(&self, disk: Option<usize>) -> &Arc<DiskThrottle> {
        &self.disk(disk).throttle
    }

    pub(super) fn progress(&self) -> Arc<Progress> {
        Arc::clone(&self.progress)
    }

    pub(crate) fn pools(&self) -> impl Iterator<Item = &ThreadPool> {
        self.disks.iter().map(|disk| &disk.pool).chain([&self.urgent])
    }

    fn disk(&self, disk: Option<usize>) -> &Disk {
        &self.disks[disk.unwrap_or(self.disks.len() - 1)]
    }
}

fn disk_limits(settings: &Settings, shards: usize) -> Limits {
    limits(shards, settings.disk_threads_max / settings.disks.len().max(1))
}

/// Divides about `threads` among the queues of one pool, in proportion to what they could use.
fn limits(shards: usize, threads: usize) -> Limits {
    let wanted = QueueKind::ALL.map(|kind| {
        let (per_shard, per_disk) = match kind {
            // Concurrent syncs share journal commits and cache flushes.
            QueueKind::Syncs => (16, 32),
            QueueKind::Reads => (16, 24),
            QueueKind::WriteBacks => (4, 24),
            QueueKind::Writes => (4, 16),
            QueueKind::Resizes => (4, 8),
            QueueKind::Paths => (1, 8),
            QueueKind::Removals => (4, 4),
            QueueKind::Closes => (1, 2),
            QueueKind::Reclaims => (1, 1),
        };
        (per_shard * shards.max(1)).min(per_disk)
    });
    let total: usize = wanted.iter().sum();
    wanted.map(|it| (it * threads.min(total) / total).max(it.min(QUEUE_THREADS_MIN)))
}

fn warn_of_threads(error: &io::Error) {
    tracing::warn!(
        %error,
        "cannot start a disk thread, delaying file operations; raise the task limit with `ulimit \
         -u` or TasksMax"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_grow_neither_with_the_shards_nor_in_proportion_to_the_disks() {
        let most = |disks, shards| {
            let settings = Settings { disks: vec!["/d".into(); disks], ..Settings::default() };
            Disks::threads(&settings, shards).1
        };
        assert_eq!([8, 63, 256].map(|shards| most(1, shards)), [137; 3]);
        assert!(most(1, 1) < most(1, 2) && most(1, 2) < 137);
        assert!((2..=7).all(|disks| most(disks, 63) < 190));
        assert_eq!(limits(63, 0), [2, 2, 2, 2, 2, 2, 2, 1, 2]);
    }
}
