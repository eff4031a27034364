//! The FUSE request handler, and the freezing and remounting of its disk.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant, SystemTime};

use fuser::{
    BackgroundSession, Config, Errno, FallocateFlags, FileAttr, FileHandle, FileType, Filesystem,
    FopenFlags, Generation, INodeNo, KernelConfig, LockOwner, MountOption, OpenFlags, Owner,
    RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry,
    ReplyOpen, ReplyStatfs, ReplyWrite, Request, SecurityContext, Session, SetAttr, TimeOrNow,
    WriteFlags,
};

use crate::disk::{Attributes, Disk, NAME_BYTES_MAX};
use crate::pages::PAGE_BYTES;

/// The kernel may cache entries and attributes for long, because all changes pass through it.
const CACHE_TTL: Duration = Duration::from_secs(3600);
/// The kernel splits larger writes, so a power loss can interrupt them.
const WRITE_BYTES_MAX: u32 = 64 << 10;
const FREE_INODES: u64 = 1 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// Executes requests. Holds the number of mutations left before a freeze, if one is scheduled.
    Running(Option<u64>),
    /// Blocks requests.
    Frozen,
    /// Fails requests with EIO.
    PoweredOff,
}

#[derive(Debug)]
struct State {
    disk: Disk,
    mode: Mode,
    /// Counts mounts, to fence requests that arrive through an earlier one.
    generation: u64,
}

#[derive(Debug)]
pub(crate) struct Mounted {
    shared: Arc<Shared>,
    mount_point: PathBuf,
    session: Option<BackgroundSession>,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

impl Mounted {
    pub(crate) fn new(disk: Disk, mount_point: &Path) -> io::Result<Mounted> {
        let state = Mutex::new(State { disk, mode: Mode::Running(None), generation: 0 });
        let shared = Arc::new(Shared { state, changed: Condvar::new() });
        let mut mounted = Mounted { shared, mount_point: mount_point.to_owned(), session: None };
        mounted.mount()?;
        Ok(mounted)
    }

    pub(crate) fn with_disk<R>(&self, change: impl FnOnce(&mut Disk) -> R) -> R {
        change(&mut self.shared.lock().disk)
    }

    /// Blocks all requests after this many more mutations.
    pub(crate) fn freeze_after(&self, mutations: u64) {
        let mode = if mutations == 0 { Mode::Frozen } else { Mode::Running(Some(mutations)) };
        self.shared.lock().mode = mode;
        self.shared.changed.notify_all();
    }

    /// Returns false on timeout.
    pub(crate) fn wait_until_frozen(&self, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        let mut state = self.shared.lock();
        while matches!(state.mode, Mode::Running(_)) {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return false;
            }
            let waited = self.shared.changed.wait_timeout(state, left);
            state = waited.expect("no thread panicked").0;
        }
        true
    }

    /// Fails all blocked and future requests.
    pub(crate) fn power_off(&self) {
        self.shared.lock().mode = Mode::PoweredOff;
        self.shared.changed.notify_all();
    }

    /// Unmounts the disk even if it is in use, applies `change`, and mounts it again.
    pub(crate) fn remount(&mut self, change: impl FnOnce(&mut Disk)) -> io::Result<()> {
        self.power_off();
        self.unmount()?;
        change(&mut self.shared.lock().disk);
        self.mount()
    }

    fn mount(&mut self) -> io::Result<()> {
        let mut config = Config::default();
        config.mount_options = vec![MountOption::FSName("faultfs".into())];
        let handler = FuseHandler::for_new_mount(&self.shared);
        self.session = Some(Session::new(handler, &self.mount_point, &config)?.spawn()?);
        Ok(())
    }

    fn unmount(&mut self) -> io::Result<()> {
        let Some(session) = self.session.take() else { return Ok(()) };
        // A killed process may not have closed its files yet.
        let status = Command::new("umount").arg("--lazy").arg(&self.mount_point).status()?;
        if !status.success() {
            return Err(io::Error::other(format!("umount: {status}")));
        }
        // This reports an error, because the disk is already unmounted.
        drop(session.umount_and_join());
        Ok(())
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread panicked")
    }

    /// Admits a request of this mount generation. Blocks while the disk is frozen.
    fn enter(&self, mount: u64, is_mutation: bool) -> Result<MutexGuard<'_, State>, Errno> {
        let mut state = self.lock();
        let is_counted = is_mutation && state.generation == mount;
        if is_counted && let Mode::Running(Some(left)) = &mut state.mode {
            match left.checked_sub(1) {
                Some(fewer) => *left = fewer,
                None => {
                    state.mode = Mode::Frozen;
                    self.changed.notify_all();
                }
            }
        }
        loop {
            match state.mode {
                _ if state.generation != mount => return Err(Errno::EIO),
                Mode::Running(_) => return Ok(state),
                Mode::PoweredOff => return Err(Errno::EIO),
                Mode::Frozen => state = self.changed.wait(state).expect("no thread panicked"),
            }
        }
    }
}

type Entry = (INodeNo, FileType, OsString);

#[derive(Debug)]
struct FuseHandler {
    shared: Arc<Shared>,
    mount: u64,
    /// The last directory handle, and each open directory's entries at the time of `opendir`.
    listings: Mutex<(u64, BTreeMap<u64, Vec<Entry>>)>,
}

impl FuseHandler {
    /// Fences the earlier mounts, on which the kernel may still hold a killed process's requests.
    fn for_new_mount(shared: &Arc<Shared>) -> FuseHandler {
        let mut state = shared.lock();
        state.generation += 1;
        state.mode = Mode::Running(None);
        FuseHandler {
            shared: Arc::clone(shared),
            mount: state.generation,
            listings: Mutex::default(),
        }
    }

    fn read_disk<R>(&self, read: impl FnOnce(&Disk) -> Result<R, Errno>) -> Result<R, Errno> {
        read(&self.shared.enter(self.mount, false)?.disk)
    }

    fn change<R>(&self, change: impl FnOnce(&mut Disk) -> Result<R, Errno>) -> Result<R, Errno> {
        change(&mut self.shared.enter(self.mount, true)?.disk)
    }

    /// For open and release, which do not count as mutations.
    fn track_handle<R>(
        &self,
        handle: impl FnOnce(&mut Disk) -> Result<R, Errno>,
    ) -> Result<R, Errno> {
        handle(&mut self.shared.enter(self.mount, false)?.disk)
    }

    fn list(&self, inode: INodeNo) -> Result<FileHandle, Errno> {
        let (parent, found) =
            self.read_disk(|disk| Ok((disk.parent(inode.0)?, disk.list(inode.0)?)))?;
        let mut entries = vec![(inode, FileType::Directory, ".".into())];
        entries.push((INodeNo(parent), FileType::Directory, "..".into()));
        entries.extend(found.into_iter().map(|(name, inode, is_directory)| {
            let kind = if is_directory { FileType::Directory } else { FileType::RegularFile };
            (INodeNo(inode), kind, name)
        }));
        let mut listings = self.listings.lock().expect("no thread panicked");
        listings.0 += 1;
        let handle = listings.0;
        listings.1.insert(handle, entries);
        Ok(FileHandle(handle))
    }

    fn create(
        &self,
        parent: INodeNo,
        name: &OsStr,
        mode: fuser::Mode,
        is_directory: bool,
    ) -> Result<FileAttr, Errno> {
        self.change(|disk| {
            let inode = disk.create(parent.0, name, permissions(mode), is_directory)?;
            if !is_directory {
                disk.open(inode)?;
            }
            Ok(file_attr(disk.attributes(inode)?))
        })
    }
}

fn permissions(mode: fuser::Mode) -> u16 {
    mode.bits() & 0o7777
}

fn file_attr(attributes: Attributes) -> FileAttr {
    let Attributes { inode, is_directory, length, space_bytes, permissions, modified } = attributes;
    FileAttr {
        ino: INodeNo(inode),
        size: length,
        blocks: space_bytes / 512,
        atime: modified,
        mtime: modified,
        ctime: modified,
        crtime: modified,
        kind: if is_directory { FileType::Directory } else { FileType::RegularFile },
        perm: permissions,
        nlink: 1,
        // Root of the user namespace, which mounted the disk.
        uid: 0,
        gid: 0,
        rdev: 0,
        blksize: PAGE_BYTES as u32,
        flags: 0,
    }
}

/// Replies with the error, or evaluates the success expression.
macro_rules! respond {
    ($reply:ident, $result:expr, |$value:pat_param| $success:expr) => {
        match $result {
            Ok($value) => $success,
            Err(error) => $reply.error(error),
        }
    };
}

impl Filesystem for FuseHandler {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        let unsupported = |nearest| io::Error::other(format!("writes of {nearest} bytes only"));
        config.set_max_write(WRITE_BYTES_MAX).map(drop).map_err(unsupported)
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let found = self.read_disk(|disk| disk.attributes(disk.lookup(parent.0, name)?));
        respond!(reply, found, |found| reply.entry(&CACHE_TTL, &file_attr(found), Generation(0)));
    }

    fn getattr(&self, _: &Request, inode: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let found = self.read_disk(|disk| disk.attributes(inode.0));
        respond!(reply, found, |found| reply.attr(&CACHE_TTL, &file_attr(found)));
    }

    fn setattr(
        &self,
        _: &Request,
        inode: INodeNo,
        changes: SetAttr,
        _: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        let changed = self.change(|disk| {
            if let Some(mode) = changes.mode {
                disk.set_permissions(inode.0, permissions(mode))?;
            }
            if let Some(size) = changes.size {
                disk.set_length(inode.0, size)?;
            }
            match changes.mtime {
                Some(TimeOrNow::SpecificTime(timeout)) => disk.set_modified(inode.0, timeout)?,
                Some(TimeOrNow::Now) => disk.set_modified(inode.0, SystemTime::now())?,
                None => {}
            }
            disk.attributes(inode.0)
        });
        respond!(reply, changed, |found| reply.attr(&CACHE_TTL, &file_attr(found)));
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: fuser::Mode,
        umask: fuser::Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let created = self.create(parent, name, mode & !umask, true);
        respond!(reply, created, |created| reply.entry(&CACHE_TTL, &created, Generation(0)));
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: fuser::Mode,
        umask: fuser::Mode,
        _: OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let created = self.create(parent, name, mode & !umask, false);
        respond!(reply, created, |created| {
            let flags = FopenFlags::FOPEN_KEEP_CACHE;
            reply.created(&CACHE_TTL, &created, Generation(0), FileHandle(0), flags)
        });
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let removed = self.change(|disk| disk.remove(parent.0, name, false));
        respond!(reply, removed, |()| reply.ok());
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let removed = self.change(|disk| disk.remove(parent.0, name, true));
        respond!(reply, removed, |()| reply.ok());
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        if flags.intersects(!RenameFlags::RENAME_NOREPLACE) {
            return reply.error(Errno::EINVAL);
        }
        let may_replace = flags.is_empty();
        let renamed = self
            .change(|disk| disk.rename((parent.0, name), (new_parent.0, new_name), may_replace));
        respond!(reply, renamed, |()| reply.ok());
    }

    fn open(&self, _: &Request, inode: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        let opened = self.track_handle(|disk| disk.open(inode.0));
        respond!(reply, opened, |()| { reply.opened(FileHandle(0), FopenFlags::FOPEN_KEEP_CACHE) });
    }

    fn read(
        &self,
        _: &Request,
        inode: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let bytes = self.read_disk(|disk| disk.read(inode.0, offset, u64::from(size)));
        respond!(reply, bytes, |bytes| reply.data(&bytes));
    }

    fn write(
        &self,
        _: &Request,
        inode: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let written = self.change(|disk| disk.write(inode.0, offset, data));
        respond!(reply, written, |()| reply.written(data.len() as u32));
    }

    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.ok();
    }

    fn release(
        &self,
        _: &Request,
        inode: INodeNo,
        _: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        let closed = self.track_handle(|disk| disk.close(inode.0));
        respond!(reply, closed, |()| reply.ok());
    }

    fn fsync(&self, _: &Request, inode: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        let synced = self.change(|disk| disk.sync(inode.0));
        respond!(reply, synced, |()| reply.ok());
    }

    fn fsyncdir(&self, _: &Request, inode: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        let synced = self.change(|disk| disk.sync(inode.0));
        respond!(reply, synced, |()| reply.ok());
    }

    fn opendir(&self, _: &Request, inode: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        let listed = self.list(inode);
        respond!(reply, listed, |handle| reply.opened(handle, FopenFlags::empty()));
    }

    fn readdir(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        let listings = self.listings.lock().expect("no thread panicked");
        let Some(entries) = listings.1.get(&handle.0) else { return reply.error(Errno::EBADF) };
        for (index, (inode, kind, name)) in (1..).zip(entries).skip(offset as usize) {
            if reply.add(*inode, index, *kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn releasedir(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        reply: ReplyEmpty,
    ) {
        self.listings.lock().expect("no thread panicked").1.remove(&handle.0);
        reply.ok();
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let space = self.read_disk(|disk| Ok(disk.space()));
        respond!(reply, space, |(total, free)| {
            let (total, free) = (total / PAGE_BYTES, free / PAGE_BYTES);
            let (page, name) = (PAGE_BYTES as u32, NAME_BYTES_MAX as u32);
            reply.statfs(total, free, free, FREE_INODES, FREE_INODES, page, name, page)
        });
    }

    fn fallocate(
        &self,
        _: &Request,
        inode: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u64,
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        if !mode.difference(FallocateFlags::FALLOC_FL_KEEP_SIZE).is_empty() {
            return reply.error(Errno::EOPNOTSUPP);
        }
        let extends = mode.is_empty();
        let allocated = self.change(|disk| disk.allocate(inode.0, offset, length, extends));
        respond!(reply, allocated, |()| reply.ok());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_of_an_earlier_mount_are_fenced() {
        let state = State { disk: Disk::new(1 << 20), mode: Mode::Running(None), generation: 0 };
        let shared = Arc::new(Shared { state: Mutex::new(state), changed: Condvar::new() });
        let create = |handler: &FuseHandler, name: &str| {
            let mode = fuser::Mode::from_bits_truncate(0o644);
            handler.create(INodeNo::ROOT, OsStr::new(name), mode, false).map(|_| ())
        };
        let earlier = FuseHandler::for_new_mount(&shared);
        assert!(create(&earlier, "before").is_ok());
        shared.lock().mode = Mode::PoweredOff;
        assert!(create(&earlier, "power-off").is_err());
        let later = FuseHandler::for_new_mount(&shared);
        shared.lock().mode = Mode::Running(Some(1));
        assert!(create(&earlier, "late").is_err());
        assert!(later.read_disk(|disk| disk.lookup(1, OsStr::new("late"))).is_err());
        assert!(create(&later, "after").is_ok(), "a fenced request is not counted");
        // A remount fails the requests that a freeze has blocked.
        let waiting =
            FuseHandler { shared: Arc::clone(&shared), mount: 2, listings: Mutex::default() };
        shared.lock().mode = Mode::Frozen;
        let blocked = std::thread::spawn(move || create(&waiting, "frozen").is_err());
        let _newest = FuseHandler::for_new_mount(&shared);
        shared.changed.notify_all();
        assert!(blocked.join().expect("no panic"));
    }
}
