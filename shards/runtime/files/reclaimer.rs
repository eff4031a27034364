//! Removes discarded files within the budget of their log directory (decision 0113).
//!
//! Freeing gigabytes at once keeps a disk busy with discards, and a core with the page cache. A
//! file keeps its name until its turn, so that a killed process has little to free before it exits.
#![allow(clippy::disallowed_methods)] // The driver performs the real I/O.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use base::{Duration, Instant};
use io_api::{DiskAccount, DiskBudget, WorkClass};
use uring::{JobQueue, UnlinkedFile};

use super::shortages::despite_shortages;
use crate::shared::Shared;

/// How often a pause checks whether it must end.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A smaller file is removed at once, and so is any file beyond the limit of the queue.
const FILE_BYTES_MIN: u64 = 1 << 20;
const FILES_MAX: usize = 1 << 16;

/// The discarded files of one disk.
pub(super) struct Reclaimer {
    jobs: JobQueue,
    files: AtomicUsize,
    bytes: AtomicU64,
    /// There is no limit until the scheduler has passed its budget.
    account: OnceLock<DiskAccount>,
}

impl Reclaimer {
    /// `jobs` runs one job at a time.
    pub(super) fn new(jobs: JobQueue) -> Self {
        Self { jobs, files: 0.into(), bytes: 0.into(), account: OnceLock::new() }
    }

    pub(super) fn pending_bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    pub(super) fn set_budget(&self, budget: &DiskBudget) {
        self.account.get_or_init(|| budget.account(WorkClass::Removals));
    }

    /// Queues a file or directory, or returns false if the caller must remove it. It may wait for
    /// the disk.
    pub(super) fn accept(self: &Arc<Self>, path: &Path, shared: &Arc<Shared>) -> bool {
        let Ok(metadata) = fs::symlink_metadata(path) else { return false };
        let is_directory = metadata.is_dir();
        let mut files =
            if is_directory { entries(path) } else { vec![(path.to_owned(), metadata)] };
        files.retain(|(_, metadata)| metadata.is_file() && metadata.len() >= FILE_BYTES_MIN);
        if files.is_empty() || self.files.load(Relaxed) >= FILES_MAX {
            return false;
        }
        self.files.fetch_add(files.len(), Relaxed);
        self.bytes.fetch_add(files.iter().map(|(_, metadata)| metadata.len()).sum(), Relaxed);
        let (this, path, shared) = (Arc::clone(self), path.to_owned(), Arc::clone(shared));
        self.jobs.submit(Box::new(move || {
            for (path, metadata) in files {
                let mut left = metadata.len();
                log_failure(&path, this.free(&path, &metadata, &mut left, &shared));
                this.bytes.fetch_sub(left, Relaxed);
                this.files.fetch_sub(1, Relaxed);
            }
            if is_directory && !is_shutting_down(&shared) {
                log_failure(&path, despite_shortages(&shared, || uring::remove(&path)));
            }
        }));
        true
    }

    fn free(
        &self,
        path: &Path,
        metadata: &Metadata,
        left: &mut u64,
        shared: &Shared,
    ) -> io::Result<()> {
        let identity = |it: &Metadata| (it.ino(), it.len(), it.mtime(), it.mtime_nsec());
        // Another file may have taken the name.
        if is_shutting_down(shared) || identity(&fs::symlink_metadata(path)?) != identity(metadata)
        {
            return Ok(());
        }
        let Some(mut file) = UnlinkedFile::unlink(path)? else { return Ok(()) };
        while *left > 0 && !is_shutting_down(shared) {
            let started = shared.clock().mono();
            let freed = file.free_piece()?.min(*left);
            *left -= freed;
            self.bytes.fetch_sub(freed, Relaxed);
            if freed == 0 {
                break;
            }
            self.pause(started, freed, shared);
        }
        Ok(())
    }

    /// Waits until the `freed` bytes are paid for at the current rate.
    fn pause(&self, started: Instant, freed: u64, shared: &Shared) {
        let Some(account) = self.account.get() else { return };
        account.charge(started, freed as usize);
        while let left = account.delay(shared.clock().mono())
            && !left.is_zero()
            && !is_shutting_down(shared)
        {
            uring::pause(left.min(CHECK_INTERVAL));
        }
    }
}

fn entries(directory: &Path) -> Vec<(PathBuf, Metadata)> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| Some((entry.path(), entry.metadata().ok()?))).collect()
}

fn log_failure(path: &Path, result: io::Result<()>) {
    if let Some(error) = result.err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
        let path = path.display();
        tracing::warn!(%path, %error, "cannot remove deleted files; the next start tries again");
    }
}

fn is_shutting_down(shared: &Shared) -> bool {
    shared.is_stopping() || shared.is_terminated()
}
