//! Tracks which of the node's own calls hold a lock of the file system (decision 0075).
//!
//! Every call that waits for the disk counts as a conflict for the appends to its inode, through
//! whichever descriptor, unless it is known to be none:
//!
//! | File system | An append need not wait for | It also waits for | A cached read waits for |
//! |---|---|---|---|
//! | XFS | a write-back or eviction | nothing | a write or resize |
//! | ext4 | those, and a buffered read | the journal commit of any sync | nothing |
//! | others | nothing | any sync | a write or resize |
//!
//! This state only chooses the thread for a call, so a race costs time and nothing else.

use std::fs::File;
use std::io::{self, ErrorKind, IoSlice, IoSliceMut};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use bytes::{Bytes, BytesMut};
use rustix::io::{ReadWriteFlags, preadv2, pwritev2};

use super::{IOV_MAX, OpenFile, file_offset, file_system};
use crate::error::retry;
use crate::time::monotonic_nanos;

/// The `statfs` type of XFS.
pub(super) const XFS: u32 = 0x5846_5342;
/// The `statfs` type of ext4.
const EXT4: u32 = 0xef53;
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
    file_system: FileSystem,
    slots: Option<Slots>,
    /// Odd during a write or resize that excludes reads. A file has one of those at a time.
    changes: AtomicU32,
}

/// The file systems whose locks are known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FileSystem {
    Xfs,
    Ext4,
    Other,
}

/// Where the calls that concern a file are counted.
#[derive(Debug)]
struct Slots {
    table: LockTable,
    inode: u16,
    /// The slot of syncs, which on XFS is that of the inode.
    syncs: u16,
}

/// A call that may wait for the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Call {
    Sync,
    /// A read through the page cache, or readahead.
    BufferedRead,
    DirectRead,
    /// A write or resize on a disk thread.
    Modification,
    /// A write-back or an eviction.
    WriteBack,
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
        let _held = locks.hold(Call::Sync);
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

    /// Whether the file is on ext4, where appends wait for the journal commit of any sync.
    pub fn is_on_ext4(&self) -> bool {
        self.locks.file_system == FileSystem::Ext4
    }

    /// Whether a write could now wait for another call of the node.
    #[inline]
    pub fn is_write_contended(&self) -> bool {
        self.locks
            .slots
            .as_ref()
            .is_some_and(|it| (it.holders(it.inode) | it.holders(it.syncs)) > 0)
    }

    /// Whether a contended write waits only for the journal commit, as do those to other files.
    pub fn shares_write_lock(&self) -> bool {
        self.locks
            .slots
            .as_ref()
            .is_some_and(|it| !self.locks.is_xfs() && it.holders(it.inode) == 0)
    }

    /// Whether `sendfile` would wait for a write or resize, even after a short spin.
    #[inline]
    pub fn is_read_contended(&self) -> bool {
        self.locks.await_no_change().is_none()
    }

    /// Writes with `RWF_NOWAIT`, which XFS supports from Linux 6.0 on, and returns the length.
    /// After `None`, [`Self::write`] must repeat the whole write, and reports any error.
    pub fn try_write(&self, parts: &[Bytes], position: u64) -> Option<u64> {
        if !self.locks.is_xfs() || parts.len() > IOV_MAX || file_offset(position).is_err() {
            return None;
        }
        let vectors = Vec::from_iter(parts.iter().map(|part| IoSlice::new(part)));
        let _change = self.locks.begin_change();
        let written = pwritev2(&*self.file, &vectors, position, ReadWriteFlags::NOWAIT).ok()?;
        (written == parts.iter().map(Bytes::len).sum::<usize>()).then_some(written as u64)
    }

    /// Like [`Self::write`], for a write that may wait for the disk.
    ///
    /// # Errors
    /// As [`Self::write`].
    pub fn write_blocking(&self, parts: &[Bytes], position: u64) -> io::Result<u64> {
        let _held = self.locks.hold(Call::Modification);
        self.write(parts, position)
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

    /// [`Self::try_read`] for one byte, which it discards.
    #[inline]
    pub(super) fn try_read_byte(&self, position: u64) -> io::Result<usize> {
        file_offset(position)?;
        self.locks.between_changes(|| {
            let (mut byte, flags) = ([0], ReadWriteFlags::NOWAIT);
            retry(|| preadv2(&*self.file, &mut [IoSliceMut::new(&mut byte)], position, flags))
        })
    }
}

impl FileLocks {
    pub(super) fn new(file_system: Option<u32>) -> Self {
        let file_system = match file_system {
            Some(XFS) => FileSystem::Xfs,
            Some(EXT4) => FileSystem::Ext4,
            _ => FileSystem::Other,
        };
        Self { file_system, slots: None, changes: AtomicU32::new(0) }
    }

    pub(super) fn is_xfs(&self) -> bool {
        self.file_system == FileSystem::Xfs
    }

    fn join(&mut self, table: &LockTable, file: &File) {
        self.slots = file.metadata().ok().map(|metadata| {
            let slot =
                |inode: u64| ((metadata.dev().rotate_left(32) ^ inode) as usize % SLOTS) as u16;
            let inode = slot(metadata.ino());
            Slots {
                table: table.clone(),
                inode,
                syncs: if self.is_xfs() { inode } else { slot(0) },
            }
        });
    }

    /// Counts a call until the result is dropped.
    pub(super) fn hold(&self, call: Call) -> Option<Held<'_>> {
        let slots = self.slots.as_ref()?;
        let slot = match (call, self.file_system) {
            (Call::WriteBack, FileSystem::Xfs | FileSystem::Ext4)
            | (Call::BufferedRead, FileSystem::Ext4) => return None,
            (Call::Sync, _) => slots.syncs,
            _ => slots.inode,
        };
        let holders = &slots.table.0[usize::from(slot)];
        holders.fetch_add(1, Relaxed);
        Some(Held(holders))
    }

    #[inline]
    pub(super) fn begin_change(&self) -> Option<Change<'_>> {
        (self.file_system != FileSystem::Ext4).then(|| {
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

impl Slots {
    #[inline]
    fn holders(&self, slot: u16) -> u32 {
        self.table.0[usize::from(slot)].load(Relaxed)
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

    const BTRFS: u32 = 0x9123_683e;

    /// Two descriptors of one file and one of another, as if they were on `file_system`.
    fn files(file_system: u32) -> [OpenFile; 3] {
        let (directory, table) = (tempfile::tempdir().unwrap(), LockTable::default());
        let open = |name: usize| {
            let path = directory.path().join(name.to_string());
            let mut file = OpenFile::open(&path, true, &Arc::default()).unwrap();
            file.locks = FileLocks::new(Some(file_system));
            file.track_locks(&table);
            file
        };
        // One inode in thousands shares its slot with another, or with the syncs of its disk.
        let slots = |file: &OpenFile| file.locks.slots.as_ref().map(|it| [it.inode, it.syncs]);
        let mut candidates = (0..).map(|it| [it, it, it + 1].map(open));
        let are_apart = |[first, _, other]: &[OpenFile; 3]| {
            let (first, other) = (slots(first).unwrap(), slots(other).unwrap());
            !other.contains(&first[0]) && !first.contains(&other[0])
        };
        candidates.find(are_apart).unwrap()
    }

    #[test]
    fn appends_contend_with_every_call_on_their_inode_unless_it_is_known_to_take_no_lock() {
        use Call::{BufferedRead, DirectRead, Modification, Sync, WriteBack};
        let (none, inode, all) = ([false; 3], [true, true, false], [true; 3]);
        for (file_system, expected) in [
            (XFS, [inode, inode, inode, inode, none]),
            (EXT4, [all, none, inode, inode, none]),
            (BTRFS, [all, inode, inode, inode, inode]),
        ] {
            let files = files(file_system);
            let during = |_held| files.each_ref().map(OpenFile::is_write_contended);
            let calls = [Sync, BufferedRead, DirectRead, Modification, WriteBack];
            assert_eq!(
                calls.map(|it| during(files[0].locks.hold(it))),
                expected,
                "{file_system:x}"
            );
            assert_eq!(during(None), none);
        }
    }

    #[test]
    fn a_write_that_waits_for_its_inode_is_not_batched_with_those_to_other_files() {
        let files = files(EXT4);
        let _held = [Call::Sync, Call::DirectRead].map(|call| files[0].locks.hold(call));
        assert_eq!(files.each_ref().map(OpenFile::shares_write_lock), [false, false, true]);
    }

    #[test]
    fn a_running_write_locks_reads_except_on_ext4() {
        for (file_system, is_locked) in [(XFS, true), (EXT4, false), (BTRFS, true)] {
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
