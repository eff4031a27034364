//! Tracks which of the node's own calls hold a lock of the file system (decision 0075).
//!
//! | File system | An append waits for | A cached read waits for |
//! |---|---|---|
//! | XFS | a read or sync of the same inode | a write or resize of the same inode |
//! | ext4 and others | the journal commit that any sync starts | nothing |
//!
//! This state only chooses the thread for a call, so a race costs time and nothing else.

use std::fs::File;
use std::io::{self, ErrorKind, IoSlice};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use bytes::{Bytes, BytesMut};
use rustix::io::{ReadWriteFlags, pwritev2};

use super::{IOV_MAX, OpenFile, file_offset, file_system};
use crate::time::monotonic_nanos;

/// The `statfs` type of XFS.
pub(super) const XFS: u32 = 0x5846_5342;
/// A prime far above the number of disk threads, so that a held lock rarely shares its slot.
const SLOTS: usize = 4093;
/// A read spins this long for a write to end. A handover to a disk thread would cost as much.
const SPIN_NANOS_MAX: u64 = 30_000;

/// Counts a node's running calls that may hold a lock while they wait for a disk. It goes by
/// device and inode, because several descriptors and log directories can share a lock.
#[derive(Clone, Debug)]
pub struct LockTable(Arc<[AtomicU32; SLOTS]>);

/// The locks of one open file.
#[derive(Debug)]
pub(super) struct FileLocks {
    pub(super) is_per_inode: bool,
    slot: Option<(LockTable, usize)>,
    /// Odd during a write or resize that excludes reads. A file has one of those at a time.
    changes: AtomicU32,
}

/// A call that appends may have to wait for.
pub(super) struct Held<'a>(&'a AtomicU32);

/// A call that reads may have to wait for.
pub(super) struct Change<'a>(&'a AtomicU32);

impl Default for LockTable {
    fn default() -> Self {
        Self(Arc::new([const { AtomicU32::new(0) }; SLOTS]))
    }
}

impl LockTable {
    /// `fsync` of a directory.
    ///
    /// # Errors
    /// As [`OpenFile::sync`].
    pub fn sync_directory(&self, directory: &File) -> io::Result<()> {
        let mut locks = FileLocks::new(file_system(directory));
        locks.join(self, directory);
        let _held = locks.hold();
        directory.sync_all()
    }
}

impl OpenFile {
    /// Makes this file's calls known to the other files of `table`. It may wait for the disk.
    pub fn track_locks(&mut self, table: &LockTable) {
        if !self.is_remote {
            self.locks.join(table, &self.file);
        }
    }

    /// Whether a write could now wait for another call of the node.
    #[inline]
    pub fn is_write_contended(&self) -> bool {
        self.locks.holders().is_some_and(|it| it.load(Relaxed) > 0)
    }

    /// Whether the contended writes to its file system all wait for the same journal commit.
    pub fn shares_write_lock(&self) -> bool {
        !self.locks.is_per_inode
    }

    /// Whether `sendfile` would wait for a write or resize, even after a short spin.
    #[inline]
    pub fn is_read_contended(&self) -> bool {
        self.locks.await_no_change().is_none()
    }

    /// Writes with `RWF_NOWAIT`, which XFS supports from Linux 6.0 on, and returns the length.
    /// After `None`, [`Self::write`] must repeat the whole write, and reports any error.
    pub fn try_write(&self, parts: &[Bytes], position: u64) -> Option<u64> {
        if !self.locks.is_per_inode || parts.len() > IOV_MAX || file_offset(position).is_err() {
            return None;
        }
        let vectors = Vec::from_iter(parts.iter().map(|part| IoSlice::new(part)));
        let _change = self.locks.begin_change();
        let written = pwritev2(&*self.file, &vectors, position, ReadWriteFlags::NOWAIT).ok()?;
        (written == parts.iter().map(Bytes::len).sum::<usize>()).then_some(written as u64)
    }

    /// Reads with `RWF_NOWAIT`. Fails with `ResourceBusy` if a lock may have caused the refusal.
    #[inline]
    pub(super) fn try_read(
        &self,
        buffer: &mut BytesMut,
        position: u64,
        length: usize,
    ) -> io::Result<usize> {
        self.locks.between_changes(|| self.read_with(libc::RWF_NOWAIT, buffer, position, length))
    }
}

impl FileLocks {
    pub(super) fn new(file_system: Option<u32>) -> Self {
        Self { is_per_inode: file_system == Some(XFS), slot: None, changes: AtomicU32::new(0) }
    }

    fn join(&mut self, table: &LockTable, file: &File) {
        self.slot = file.metadata().ok().map(|metadata| {
            let inode = if self.is_per_inode { metadata.ino() } else { 0 };
            (table.clone(), (metadata.dev().rotate_left(32) ^ inode) as usize % SLOTS)
        });
    }

    #[inline]
    fn holders(&self) -> Option<&AtomicU32> {
        self.slot.as_ref().map(|(table, index)| &table.0[*index])
    }

    pub(super) fn hold(&self) -> Option<Held<'_>> {
        self.holders().inspect(|it| _ = it.fetch_add(1, Relaxed)).map(Held)
    }

    pub(super) fn hold_for_read(&self) -> Option<Held<'_>> {
        if self.is_per_inode { self.hold() } else { None }
    }

    #[inline]
    pub(super) fn begin_change(&self) -> Option<Change<'_>> {
        self.is_per_inode.then(|| {
            self.changes.fetch_add(1, Relaxed);
            Change(&self.changes)
        })
    }

    /// The kernel returns `EAGAIN` both for a missing page and for a held lock. Only a refusal that
    /// no change has overlapped is a cache miss.
    #[inline]
    fn between_changes(&self, mut read: impl FnMut() -> io::Result<usize>) -> io::Result<usize> {
        for _ in 0..2 {
            let Some(before) = self.await_no_change() else { break };
            match read() {
                Err(_) if self.changes.load(Relaxed) != before => {}
                result => return result,
            }
        }
        Err(ErrorKind::ResourceBusy.into())
    }

    #[inline]
    fn await_no_change(&self) -> Option<u32> {
        self.ended_changes().or_else(|| self.spin())
    }

    #[inline]
    fn ended_changes(&self) -> Option<u32> {
        Some(self.changes.load(Relaxed)).filter(|it| it.is_multiple_of(2))
    }

    #[cold]
    fn spin(&self) -> Option<u32> {
        let deadline = monotonic_nanos() + SPIN_NANOS_MAX;
        while self.ended_changes().is_none() && monotonic_nanos() < deadline {
            std::hint::spin_loop();
        }
        self.ended_changes()
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl Drop for Change<'_> {
    #[inline]
    fn drop(&mut self) {
        self.0.fetch_add(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Residency;

    const EXT4: u32 = 0xef53;

    /// Two descriptors of one file and one of another, as if they were on `file_system`.
    fn files(file_system: u32) -> [OpenFile; 3] {
        let (directory, table) = (tempfile::tempdir().unwrap(), LockTable::default());
        ["a", "a", "b"].map(|name| {
            let path = directory.path().join(name);
            let mut file = OpenFile::open(&path, true, &Arc::default()).unwrap();
            file.locks = FileLocks::new(Some(file_system));
            file.track_locks(&table);
            file
        })
    }

    #[test]
    fn appends_contend_with_calls_on_their_inode_on_xfs_and_with_every_sync_on_ext4() {
        let inode = [true, true, false];
        for (file_system, by_sync, by_read) in [(XFS, inode, inode), (EXT4, [true; 3], [false; 3])]
        {
            let files = files(file_system);
            let during = |_held| files.each_ref().map(OpenFile::is_write_contended);
            assert_eq!(during(files[0].locks.hold()), by_sync);
            assert_eq!(during(files[0].locks.hold_for_read()), by_read);
            assert_eq!(during(None), [false; 3]);
        }
    }

    #[test]
    fn a_running_write_locks_reads_only_on_xfs() {
        for (file_system, is_locked) in [(XFS, true), (EXT4, false)] {
            let [file, ..] = files(file_system);
            file.write(&["abc".into()], 0).unwrap();
            assert!(!file.is_read_contended());
            let _change = file.locks.begin_change();
            assert_eq!(file.is_read_contended(), is_locked);
            assert_eq!(file.residency(0, 3) == Residency::Locked, is_locked);
        }
    }

    #[test]
    fn a_refused_read_is_a_miss_only_if_no_write_has_overlapped_it() {
        use ErrorKind::{ResourceBusy, WouldBlock};
        for (writes, expected) in [(0, WouldBlock), (1, WouldBlock), (2, ResourceBusy)] {
            let (locks, mut writes) = (FileLocks::new(Some(XFS)), 0..writes);
            let result = locks.between_changes(|| {
                drop(writes.next().map(|_| locks.begin_change()));
                Err(WouldBlock.into())
            });
            assert_eq!(result.unwrap_err().kind(), expected);
        }
    }
}
