//! Keeps a node within its open file limit, by closing the least recently used data files.
//!
//! The list is the node's, so a busy shard gets the descriptors that idle ones leave, and it does
//! not matter which core has opened a file. Only disk threads use the list.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use base::{CompactSort, Locked};
use io_api::{FileRef, WeakFileRef};
use uring::{JobQueue, LockTable, OpenCount, OpenFile, deferring_closes};

/// Data files may use this fraction of the open file limit.
const OPEN_FILES_SHARE: usize = 2;
/// Data files and connections leave this fraction of it for all other descriptors.
const SPARE_SHARE: usize = 16;
/// They also leave this many for each thread.
const THREAD_DESCRIPTORS: usize = 4;
/// An eviction closes this fraction of the open files.
const EVICTED_DIVISOR: usize = 4;

/// The open data files of a node, and the number of its connections.
pub(crate) struct OpenFiles {
    pub(crate) locks: LockTable,
    count: OpenCount,
    count_max: usize,
    /// The connections of all cores, inbound and outbound.
    sockets: AtomicUsize,
    /// The limit on files and connections together.
    descriptors_max: usize,
    /// The files that were opened and not evicted.
    opened: Locked<Vec<WeakFileRef>>,
    is_evicting: AtomicBool,
    /// Runs the evictions that make room for connections.
    evictions: JobQueue,
    is_eviction_queued: AtomicBool,
}

impl OpenFiles {
    /// `limit` is the soft `RLIMIT_NOFILE`.
    pub(crate) fn new(limit: usize, threads: usize, evictions: JobQueue) -> Self {
        let spare = limit / SPARE_SHARE + THREAD_DESCRIPTORS * threads;
        Self {
            locks: LockTable::default(),
            count: OpenCount::default(),
            count_max: limit / OPEN_FILES_SHARE,
            sockets: AtomicUsize::new(0),
            descriptors_max: limit.saturating_sub(spare),
            opened: Locked::default(),
            is_evicting: AtomicBool::new(false),
            evictions,
            is_eviction_queued: AtomicBool::new(false),
        }
    }

    pub(crate) fn count(&self) -> &OpenCount {
        &self.count
    }

    /// Whether less than half of the data files' share is in use.
    #[inline]
    pub(crate) fn are_plentiful(&self) -> bool {
        self.count.load(Relaxed) < self.count_max / 2
    }

    /// Counts a connection. Data files make room for it, because they can be opened again.
    pub(crate) fn add_socket(self: &Arc<Self>) {
        self.sockets.fetch_add(1, Relaxed);
        if self.crowd_sockets() && !self.is_eviction_queued.swap(true, Relaxed) {
            let this = Arc::clone(self);
            self.evictions.submit(Box::new(move || {
                this.is_eviction_queued.store(false, Relaxed);
                if this.crowd_sockets() {
                    this.evict();
                }
            }));
        }
    }

    pub(crate) fn remove_socket(&self) {
        self.sockets.fetch_sub(1, Relaxed);
    }

    /// Adds a file that was just opened, and closes others if there are too many.
    pub(crate) fn add(&self, file: &FileRef) {
        if self.count.load(Relaxed) > self.count_max || self.crowd_sockets() {
            self.evict();
        }
        self.opened.with(|opened| {
            if opened.len() == opened.capacity() {
                // Each checkpoint leaves an entry, which would otherwise stay until an eviction.
                deferring_closes(|| opened.retain(|weak| weak.upgrade().is_some()));
                opened.reserve(opened.len());
            }
            opened.push(file.downgrade());
        });
    }

    /// Closes the least recently used files, unless another thread is selecting some. A file in use
    /// stays open until that use ends.
    pub(crate) fn evict(&self) {
        if !self.is_evicting.swap(true, Relaxed) {
            // A close that waits for a stalled disk would stop the evictions of all disks.
            deferring_closes(|| self.close_least_recently_used());
            self.is_evicting.store(false, Relaxed);
        }
    }

    fn close_least_recently_used(&self) {
        let with_time = |weak: WeakFileRef| {
            let file = weak.upgrade()?;
            let used_at = file.handle()?.downcast::<OpenFile>().ok()?.used_at();
            Some((used_at, file))
        };
        let opened = self.opened.with(std::mem::take);
        let mut open: Vec<(u64, FileRef)> = opened.into_iter().filter_map(with_time).collect();
        open.compact_sort_by_key(|(used_at, _)| *used_at);
        let kept = open.split_off(open.len().div_ceil(EVICTED_DIVISOR));
        let kept: Vec<WeakFileRef> = kept.iter().map(|(_, file)| file.downgrade()).collect();
        self.opened.with(|opened| opened.extend(kept));
        for (_, file) in open {
            file.close();
        }
    }

    fn crowd_sockets(&self) -> bool {
        self.count.load(Relaxed) + self.sockets.load(Relaxed) > self.descriptors_max
    }
}
