//! Open files: reads, writes and page cache residency checks.

mod locks;
mod page_counts;
mod readahead;

use std::cell::Cell;
use std::fs::{File, OpenOptions};
use std::io::ErrorKind::{ResourceBusy, Unsupported};
use std::io::{self, IoSlice};
use std::mem::ManuallyDrop;
use std::num::NonZeroU64;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};

use bytes::{Bytes, BytesMut};
use rustix::fs::{Advice, FallocateFlags, OFlags};
use rustix::fs::{fadvise, fallocate, fcntl_setfl, fdatasync, fstatfs};

pub use self::locks::LockTable;
use self::locks::{Call, FileLocks};
use self::page_counts::{OVERLAYFS, PageCounts};
pub use self::readahead::REQUEST_BYTES;
use crate::error::{checked, is_shortage, retry};
use crate::pool::JobQueue;

/// Linux's `IOV_MAX`. An array of this many `iovec`s takes 16 KB of stack.
const IOV_MAX: usize = 1024;
/// Writes of up to this many parts use a short array, to avoid initialising those 16 KB.
const IOV_SHORT: usize = 32;
/// A page of the page cache, in bytes: 4 KiB on x86-64, up to 64 KiB on other architectures.
pub(crate) static PAGE_BYTES: LazyLock<u64> = LazyLock::new(|| {
    // SAFETY: the call takes and returns a number.
    u64::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).expect("Linux has a page size")
});

/// The distance between probes for pages whose read is still in flight. Readahead completes in
/// units of at least this size.
const PROBE_STRIDE_BYTES: u64 = 64 << 10;

/// The buffer alignment that `O_DIRECT` requires.
const DIRECT_ALIGNMENT: usize = 4096;

/// How often a read may return nothing within its file. One such result can be a race with a write.
const EMPTY_READS_MAX: usize = 3;

/// The `statfs` types of FUSE, NFS, SMB (three versions), Ceph and 9P. A write or `fstat` there can
/// wait for a server.
const REMOTE_FILE_SYSTEMS: [u32; 7] =
    [0x6573_5546, 0x6969, 0x517b, 0xff53_4d42, 0xfe53_4d42, 0x00c3_6400, 0x0102_1997];

thread_local! {
    static DEFERS_CLOSES: Cell<bool> = const { Cell::new(false) };
}

/// Counts the files that are open, over all threads of a node.
pub type OpenCount = Arc<AtomicUsize>;

/// An open file. It is closed when the last use of it ends.
#[derive(Debug)]
pub struct OpenFile {
    file: ManuallyDrop<File>,
    writable: bool,
    is_remote: bool,
    is_on_overlayfs: bool,
    is_write_through: bool,
    is_uncached: bool,
    locks: FileLocks,
    disk: Option<usize>,
    /// The queue that closes the file, unless a thread of the same pool drops it.
    close_queue: Option<JobQueue>,
    /// The time of the last write, on the clock of `used_at`; 0 if there was none.
    written_at: AtomicU64,
    /// The time of the last use, on the driver's clock.
    used_at: AtomicU64,
    count: OpenCount,
}

/// Whether a range of a file is in the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Residency {
    /// Every page is cached, so sending the range does not wait for the disk.
    Resident,
    /// At least one page must be read first.
    Cold,
    /// A write or resize holds a lock that a read would wait for.
    Locked,
    /// The kernel cannot report it on this file system.
    Unknown,
}

impl OpenFile {
    /// Opens `path` for reading and writing. Without `create`, it falls back to read-only access.
    ///
    /// # Errors
    /// The file is missing, permission is denied, or the open file limit is reached.
    pub fn open(path: &Path, create: bool, count: &OpenCount) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(create).truncate(false);
        let (file, writable) = match options.open(path) {
            Ok(file) => (file, true),
            Err(error) if !create && is_read_only(&error) => (File::open(path)?, false),
            Err(error) => return Err(error),
        };
        count.fetch_add(1, Ordering::Relaxed);
        let (used_at, count) = (AtomicU64::new(0), Arc::clone(count));
        let file_system = file_system(&file);
        let is_remote = file_system.is_none_or(|it| REMOTE_FILE_SYSTEMS.contains(&it));
        // Otherwise the first read after each write updates the inode, which can wait for the
        // journal. Only the file's owner may turn that off.
        let _ = fcntl_setfl(&file, OFlags::NOATIME);
        let (file, written_at) = (ManuallyDrop::new(file), AtomicU64::new(0));
        Ok(Self {
            file,
            writable,
            is_remote,
            is_on_overlayfs: file_system == Some(OVERLAYFS),
            is_write_through: false,
            is_uncached: false,
            locks: FileLocks::new(file_system),
            disk: None,
            close_queue: None,
            written_at,
            used_at,
            count,
        })
    }

    /// Records the caller's index of the file's disk, and the queue that closes the file. Closing
    /// can block: it may flush the file, or free the space of an unlinked one.
    pub fn set_disk(&mut self, disk: Option<usize>, close_queue: JobQueue) {
        (self.disk, self.close_queue) = (disk, Some(close_queue));
    }

    /// Whether its file system may wait for a server even if the file is cached.
    pub fn is_remote(&self) -> bool {
        self.is_remote
    }

    /// Records a write at `now`, and returns the time of the previous one.
    #[inline]
    pub fn touch_written(&self, now: u64) -> Option<u64> {
        let before = self.written_at.load(Ordering::Relaxed);
        self.written_at.store(now, Ordering::Relaxed);
        (before > 0).then_some(before)
    }

    /// Whether a write at `position` would first read the start of its page from the disk.
    pub fn needs_read_before_write(&self, position: u64) -> bool {
        if page_start(position) == position {
            return false;
        }
        // No read is in flight for a page that still has the previous append, so it needs no probe.
        let counts = self.page_counts(position - 1, 1).ok();
        counts.is_none_or(|it| it.dirty == 0)
            && self.probe(position - 1, 1, counts) != Residency::Resident
    }

    /// The disk index from [`Self::set_disk`].
    pub fn disk(&self) -> Option<usize> {
        self.disk
    }

    /// Disables kernel readahead. It allocates megabytes synchronously inside a read or `sendfile`,
    /// which can stall a core for over 10 ms.
    pub fn disable_readahead(&self) {
        // A failure affects only latency.
        let _ = fadvise(&*self.file, 0, None, Advice::Random);
    }

    /// Records a use at `now`, so that the least recently used files can be closed.
    #[inline]
    pub fn touch(&self, now: u64) {
        self.used_at.store(now, Ordering::Relaxed);
    }

    /// The time of the last [`Self::touch`].
    pub fn used_at(&self) -> u64 {
        self.used_at.load(Ordering::Relaxed)
    }

    /// The file's length in bytes.
    ///
    /// # Errors
    /// `fstat` fails.
    pub fn length(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    /// Whether it is known to have neither content nor preallocated space.
    pub fn is_unallocated(&self) -> bool {
        self.file.metadata().is_ok_and(|it| it.len() == 0 && it.blocks() == 0)
    }

    /// Appends up to `length` cached bytes at `position` to the spare capacity of `buffer`. Returns
    /// 0 only at the end of the file, but any other count says nothing about that end.
    ///
    /// # Errors
    /// `WouldBlock` if the data is not cached, the file is locked, memory is short, or the file
    /// system lacks `RWF_NOWAIT`.
    pub fn read_cached(
        &self,
        buffer: &mut BytesMut,
        position: u64,
        length: usize,
    ) -> io::Result<usize> {
        if self.is_uncached {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.check_cached(position, self.try_read(buffer, position, length))
    }

    fn check_cached(&self, position: u64, result: io::Result<usize>) -> io::Result<usize> {
        match result {
            // Linux 5.9 and 5.10 can return 0 for a page that needs readahead.
            Ok(0) if self.is_remote || !self.length().is_ok_and(|end| end <= position) => {
                Err(io::ErrorKind::WouldBlock.into())
            }
            Err(error)
                if matches!(error.kind(), Unsupported | ResourceBusy) || is_shortage(&error) =>
            {
                Err(io::ErrorKind::WouldBlock.into())
            }
            result => result,
        }
    }

    /// Like [`Self::read_cached`], but waits for the disk.
    ///
    /// # Errors
    /// The file system's error, or `UnexpectedEof` if it returns nothing before the file's end.
    pub fn read(&self, buffer: &mut BytesMut, position: u64, length: usize) -> io::Result<usize> {
        let length = length.min(buffer.capacity() - buffer.len());
        if length == 0 {
            return Ok(0);
        }
        if let Some(count) = self.read_beside_appends(buffer, position, length) {
            return Ok(count);
        }
        let call = if self.is_uncached { Call::DirectRead } else { Call::BufferedRead };
        let _held = self.locks.hold(call);
        self.repeat_if_empty(position, || match self.is_uncached {
            true => self.read_direct(buffer, position, length),
            false => self.read_with(0, buffer, position, length),
        })
    }

    fn repeat_if_empty(
        &self,
        position: u64,
        mut read: impl FnMut() -> io::Result<usize>,
    ) -> io::Result<usize> {
        for _ in 0..EMPTY_READS_MAX {
            let count = read()?;
            if count > 0 || self.length()? <= position {
                return Ok(count);
            }
        }
        let message = format!("the read ended at byte {position}, before the end of the file");
        Err(io::Error::new(io::ErrorKind::UnexpectedEof, message))
    }

    /// Makes reads bypass the page cache, or else evicts the file. No write may follow.
    pub fn set_uncached(&mut self) {
        self.is_uncached = true;
        if fcntl_setfl(&*self.file, OFlags::DIRECT).is_err() {
            self.evict();
        }
    }

    fn read_direct(
        &self,
        buffer: &mut BytesMut,
        position: u64,
        length: usize,
    ) -> io::Result<usize> {
        let skipped = position as usize % DIRECT_ALIGNMENT;
        let span = (skipped + length).next_multiple_of(DIRECT_ALIGNMENT);
        let mut blocks = BytesMut::with_capacity(span + DIRECT_ALIGNMENT);
        let padding = blocks.as_ptr().addr().wrapping_neg() % DIRECT_ALIGNMENT;
        blocks.resize(padding, 0);
        match self.read_with(0, &mut blocks, position - skipped as u64, span) {
            // The disk rejects the alignment.
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
                fcntl_setfl(&*self.file, OFlags::empty())?;
                self.evict();
                self.read_with(0, buffer, position, length)
            }
            result => {
                let count = result?.saturating_sub(skipped).min(length);
                let start = blocks.len().min(padding + skipped);
                buffer.extend_from_slice(&blocks[start..][..count]);
                Ok(count)
            }
        }
    }

    /// Drops the clean pages, which after a failed sync include those that the disk has refused.
    fn evict(&self) {
        self.advise(0, 0, io_api::Advice::DontNeed);
    }

    /// Fails with `Unsupported` if the file system lacks one of the flags.
    fn read_with(
        &self,
        flags: libc::c_int,
        buffer: &mut BytesMut,
        position: u64,
        length: usize,
    ) -> io::Result<usize> {
        let offset = file_offset(position)?;
        let spare = buffer.spare_capacity_mut();
        let vector =
            libc::iovec { iov_base: spare.as_mut_ptr().cast(), iov_len: spare.len().min(length) };
        let read = retry(|| {
            // SAFETY: the kernel writes at most `iov_len` bytes into memory that is ours alone.
            checked(unsafe { libc::preadv2(self.file.as_raw_fd(), &vector, 1, offset, flags) })
        })?;
        // SAFETY: the kernel has initialised `read` bytes of the spare capacity.
        unsafe { buffer.set_len(buffer.len() + read) };
        Ok(read)
    }

    /// Writes all `parts` contiguously at `position`.
    ///
    /// # Errors
    /// The file system's error. The write may be partial.
    pub fn write(&self, parts: &[Bytes], position: u64) -> io::Result<u64> {
        self.check_writable()?;
        let _change = self.locks.begin_change();
        if let [part] = parts {
            // `pwrite` saves the copy of an `iovec`. A short write is repeated in full below.
            file_offset(position)?;
            if retry(|| rustix::io::pwrite(&*self.file, part, position))? == part.len() {
                return Ok(part.len() as u64);
            }
        }
        if parts.len() <= IOV_SHORT {
            self.write_vectored::<IOV_SHORT>(parts, position)
        } else {
            self.write_vectored::<IOV_MAX>(parts, position)
        }
    }

    /// Bypasses the page cache if the file system is local and permits it. Afterwards the file must
    /// not be read, and must be written with [`Self::write_direct`].
    pub fn set_write_through(&mut self) {
        self.is_write_through = true;
        if !self.is_remote {
            // A failure affects only speed.
            let _ = fcntl_setfl(&*self.file, OFlags::DIRECT);
        }
    }

    /// Whether [`Self::set_write_through`] was called.
    pub fn is_write_through(&self) -> bool {
        self.is_write_through
    }

    /// Like [`Self::write`]. The file returns to the page cache if its disk rejects the alignment.
    ///
    /// # Errors
    /// As [`Self::write`].
    pub fn write_direct(&self, parts: &[Bytes], position: u64) -> io::Result<u64> {
        let length: usize = parts.iter().map(Bytes::len).sum();
        let mut buffer: Vec<u8> = Vec::with_capacity(length + DIRECT_ALIGNMENT);
        let padding = buffer.as_ptr().addr().wrapping_neg() % DIRECT_ALIGNMENT;
        buffer.resize(padding, 0);
        parts.iter().for_each(|part| buffer.extend_from_slice(part));
        match self.write_blocking(&[Bytes::from(buffer).slice(padding..)], position) {
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
                fcntl_setfl(&*self.file, OFlags::empty())?;
                self.write_blocking(parts, position)
            }
            result => result,
        }
    }

    /// Writes all `parts`, at most `N` per system call.
    #[inline(never)]
    fn write_vectored<const N: usize>(&self, parts: &[Bytes], position: u64) -> io::Result<u64> {
        let mut vectors = [IoSlice::new(&[]); N];
        let mut written = 0;
        for parts in parts.chunks(N) {
            for (vector, part) in vectors.iter_mut().zip(parts) {
                *vector = IoSlice::new(part);
            }
            let mut rest = &mut vectors[..parts.len()];
            // Skips leading empty parts.
            IoSlice::advance_slices(&mut rest, 0);
            while !rest.is_empty() {
                let offset = position + written;
                file_offset(offset)?;
                let taken = retry(|| rustix::io::pwritev(&*self.file, rest, offset))?;
                if taken == 0 {
                    return Err(io::ErrorKind::WriteZero.into());
                }
                IoSlice::advance_slices(&mut rest, taken);
                written += taken as u64;
            }
        }
        Ok(written)
    }

    /// Preallocates a range without changing the length, if the file system supports that.
    ///
    /// # Errors
    /// The file system's error, typically `ENOSPC`.
    pub fn allocate(&self, position: u64, length: u64) -> io::Result<()> {
        self.check_writable()?;
        file_offset(position.max(length))?;
        let _held = self.locks.hold(Call::Modification);
        let _change = self.locks.begin_change();
        match retry(|| fallocate(&*self.file, FallocateFlags::KEEP_SIZE, position, length)) {
            Err(error) if error.kind() != Unsupported => Err(error),
            _ => Ok(()),
        }
    }

    /// Sets the length, and frees the space beyond it.
    ///
    /// # Errors
    /// The file system's error.
    pub fn truncate(&self, length: u64) -> io::Result<()> {
        self.check_writable()?;
        file_offset(length)?;
        let _held = self.locks.hold(Call::Modification);
        let _change = self.locks.begin_change();
        self.file.set_len(length)
    }

    /// `fdatasync`.
    ///
    /// # Errors
    /// The file system's error. The kernel reports it only once, so the call must not be repeated.
    pub fn sync(&self) -> io::Result<()> {
        let _held = self.locks.hold(Call::Sync);
        retry(|| fdatasync(&*self.file))
    }

    /// `sync_file_range`: writes a range's dirty pages and waits, without a journal commit.
    ///
    /// # Errors
    /// As [`Self::sync`].
    pub fn write_back(&self, position: u64, length: u32) -> io::Result<()> {
        const FLAGS: u32 = libc::SYNC_FILE_RANGE_WAIT_BEFORE
            | libc::SYNC_FILE_RANGE_WRITE
            | libc::SYNC_FILE_RANGE_WAIT_AFTER;
        let (fd, offset) = (self.file.as_raw_fd(), file_offset(position)?);
        let _held = self.locks.hold(Call::WriteBack);
        let call = || {
            // SAFETY: the call takes only numbers, and the file stays open during it.
            checked(unsafe { libc::sync_file_range(fd, offset, length.into(), FLAGS) } as isize)
        };
        retry(call).map(drop)
    }

    /// `posix_fadvise`, which can block. A `length` of 0 means up to the end of the file.
    pub fn advise(&self, position: u64, length: u64, advice: io_api::Advice) {
        match advice {
            io_api::Advice::WillNeed => {
                let end = NonZeroU64::new(length).map_or(u64::MAX, |it| it.get() + position);
                self.start_reading(position..end.min(self.length().unwrap_or(0)));
            }
            // A failure affects only latency.
            io_api::Advice::DontNeed => {
                let _held = self.locks.hold(Call::WriteBack);
                _ = fadvise(&*self.file, position, NonZeroU64::new(length), Advice::DontNeed);
            }
        }
    }

    /// Whether a range is in the page cache, so that `sendfile` will not wait for the disk.
    pub fn residency(&self, position: u64, length: u64) -> Residency {
        self.probe(position, length, self.page_counts(position, length).ok())
    }

    /// Older kernels and some seccomp profiles lack `cachestat`, and so have no `counts`.
    fn probe(&self, position: u64, length: u64, counts: Option<PageCounts>) -> Residency {
        let end = position + length.max(1);
        let pages = pages_spanned(position..end, *PAGE_BYTES);
        let cached = counts.map(|it| it.cached >= pages);
        if cached == Some(false) {
            return Residency::Cold;
        }
        // `cachestat` also counts pages whose read is in flight, so probe with `RWF_NOWAIT`.
        let probe = |at| {
            match self.try_read_byte(at) {
                // Without `RWF_NOWAIT`, rely on `cachestat` alone.
                Err(error) if error.kind() == Unsupported => {
                    cached.is_none().then_some(Residency::Unknown)
                }
                Err(error) if error.kind() == ResourceBusy => Some(Residency::Locked),
                result => self.check_cached(at, result).is_err().then_some(Residency::Cold),
            }
        };
        let between = (position..end).step_by(PROBE_STRIDE_BYTES as usize).skip(1).map(|at| at - 1);
        let mut probes =
            [position].into_iter().chain(between).chain((length > 1).then_some(end - 1));
        probes.find_map(probe).unwrap_or(Residency::Resident)
    }

    /// Checks that the file is open for writing.
    ///
    /// # Errors
    /// `EACCES` if it is read-only.
    pub fn check_writable(&self) -> io::Result<()> {
        if self.writable { Ok(()) } else { Err(io::Error::from_raw_os_error(libc::EACCES)) }
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        self.count.fetch_sub(1, Ordering::Relaxed);
        // SAFETY: the field is not used again.
        let file = unsafe { ManuallyDrop::take(&mut self.file) };
        match &self.close_queue {
            Some(close_queue) if DEFERS_CLOSES.get() || !close_queue.is_own_thread() => {
                close_queue.submit(Box::new(move || drop(file)))
            }
            _ => drop(file),
        }
    }
}

impl AsFd for OpenFile {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

/// Runs `work`, and leaves every file that it drops to its close queue, so that it never waits.
pub fn deferring_closes<R>(work: impl FnOnce() -> R) -> R {
    let before = DEFERS_CLOSES.replace(true);
    let result = work();
    DEFERS_CLOSES.set(before);
    result
}

/// The start of the page that holds a position.
pub fn page_start(position: u64) -> u64 {
    position - position % *PAGE_BYTES
}

/// Converts a position to an `off_t`, or fails with `EFBIG`.
pub(crate) fn file_offset(position: u64) -> io::Result<i64> {
    i64::try_from(position).map_err(|_| io::Error::from_raw_os_error(libc::EFBIG))
}

/// The `statfs` type.
fn file_system(file: &File) -> Option<u32> {
    fstatfs(file).ok().map(|it| it.f_type as u32)
}

fn pages_spanned(range: std::ops::Range<u64>, page_bytes: u64) -> u64 {
    range.end.div_ceil(page_bytes) - range.start / page_bytes
}

fn is_read_only(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EACCES | libc::EROFS | libc::EPERM))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(path: &Path, create: bool) -> io::Result<OpenFile> {
        OpenFile::open(path, create, &OpenCount::default())
    }

    #[test]
    fn many_small_parts_are_written_whole_and_read_back_from_the_cache() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = open(&directory.path().join("f"), true).expect("opens");
        let parts: Vec<Bytes> =
            (0..3_000_u32).map(|n| Bytes::from(vec![n as u8; (n % 5) as usize])).collect();
        let expected: Vec<u8> = parts.iter().flatten().copied().collect();
        assert_eq!(file.write(&parts, 10).expect("writes"), expected.len() as u64);
        let mut buffer = BytesMut::with_capacity(expected.len() + 100);
        assert_eq!(file.read_cached(&mut buffer, 10, usize::MAX).expect("cached"), expected.len());
        assert_eq!(buffer, expected);
        let end = 10 + expected.len() as u64;
        assert_eq!(file.read_cached(&mut buffer, end, 5).expect("the end"), 0);
        assert_eq!(file.length().expect("a length"), end);
    }

    #[test]
    fn an_empty_read_is_the_end_only_where_the_size_agrees() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = open(&directory.path().join("f"), true).expect("opens");
        file.write(&[Bytes::from_static(b"abc")], 0).expect("writes");
        let kind = |result: io::Result<usize>| result.map_err(|error| error.kind());
        assert_eq!(kind(file.check_cached(2, Ok(0))), Err(io::ErrorKind::WouldBlock));
        assert_eq!(kind(file.check_cached(3, Ok(0))), Ok(0));
        assert_eq!(kind(file.repeat_if_empty(2, || Ok(0))), Err(io::ErrorKind::UnexpectedEof));
        assert_eq!(kind(file.repeat_if_empty(3, || Ok(0))), Ok(0));
        let mut counts = 0..;
        assert_eq!(kind(file.repeat_if_empty(2, || Ok(counts.next().unwrap_or(0)))), Ok(1));
    }

    #[test]
    fn an_uncached_file_returns_unsynced_bytes_at_any_alignment() {
        let program = std::env::current_exe().expect("a path");
        let build_dir = program.parent().expect("a parent directory");
        let directory = tempfile::tempdir_in(build_dir).expect("a directory");
        let path = directory.path().join("f");
        let content = Vec::from_iter((0..10_000).map(|n| (n % 251) as u8));
        std::fs::write(&path, &content).expect("writes");
        let mut file = open(&path, false).expect("opens");
        file.set_uncached();
        for (start, length) in [(0, 4_096), (7, 5_000), (9_000, 5_000), (10_000, 1), (10_001, 1)] {
            let mut buffer = BytesMut::with_capacity(length);
            assert!(file.read_cached(&mut buffer, start as u64, length).is_err());
            file.read(&mut buffer, start as u64, length).expect("reads");
            assert!(buffer.iter().eq(content.iter().skip(start).take(length)), "at {start}");
        }
    }

    #[test]
    fn page_counts_use_the_system_page_size() {
        assert_eq!(pages_spanned(4_095..65_537, 4 << 10), 17);
        assert_eq!(pages_spanned(4_095..65_537, 64 << 10), 2);
        let getconf = std::process::Command::new("getconf").arg("PAGESIZE").output().expect("runs");
        assert_eq!(String::from_utf8_lossy(&getconf.stdout).trim(), PAGE_BYTES.to_string());
    }

    #[test]
    fn allocation_keeps_the_length_and_truncation_sets_it() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("f");
        let file = open(&path, true).expect("opens");
        file.write(&[Bytes::from_static(b"abc")], 0).expect("writes");
        file.allocate(0, 1 << 20).expect("allocates");
        assert_eq!(file.length().expect("a length"), 3);
        use std::os::unix::fs::MetadataExt;
        assert!(std::fs::metadata(&path).expect("the file exists").blocks() * 512 >= 1 << 20);
        file.truncate(2).expect("truncates");
        assert_eq!(std::fs::read(&path).expect("reads"), b"ab");
        assert!(std::fs::metadata(&path).expect("the file exists").blocks() * 512 < 1 << 20);
        assert!(file.truncate(u64::MAX).is_err());
    }

    #[test]
    fn a_file_dropped_from_the_page_cache_is_cold_and_warm_again_once_read() {
        // The default temporary directory may be a tmpfs, whose pages cannot be evicted.
        let program = std::env::current_exe().expect("a path");
        let build_dir = program.parent().expect("a parent directory");
        let directory = tempfile::tempdir_in(build_dir).expect("a directory");
        let path = directory.path().join("f");
        let file = open(&path, true).expect("opens");
        file.write(&[Bytes::from(vec![1; 1 << 20])], 0).expect("writes");
        assert_eq!(file.residency(0, 1 << 20), Residency::Resident);
        file.file.sync_all().expect("synced");
        fadvise(&*file.file, 0, None, Advice::DontNeed).expect("evicts");
        assert_eq!(file.residency(5_000, 1 << 19), Residency::Cold);
        // Eviction may miss single pages. A probe also starts a read, which a fast disk may finish
        // before the kernel checks again.
        file.disable_readahead();
        let would_block = |at: u64| {
            let read = file.read_cached(&mut BytesMut::with_capacity(1), at, 1);
            read.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
        };
        let mut pages = (0..1 << 20).step_by(*PAGE_BYTES as usize);
        assert!(pages.any(|at| file.residency(at, 1) == Residency::Cold && would_block(at)));
        std::fs::read(&path).expect("reads");
        assert_eq!(file.residency(5_000, 1 << 19), Residency::Resident);
    }

    #[test]
    fn an_append_probes_a_clean_page_once_and_a_dirty_one_never() {
        let program = std::env::current_exe().expect("a path");
        let directory = tempfile::tempdir_in(program.parent().expect("a parent")).expect("created");
        let file = open(&directory.path().join("f"), true).expect("opens");
        // A kernel may lack these counters.
        let Ok(counters) = File::open("/proc/thread-self/io") else { return };
        let reads = || -> u64 {
            let mut text = [0; 512];
            std::os::unix::fs::FileExt::read_at(&counters, &mut text, 0).expect("reads");
            let text = String::from_utf8_lossy(&text);
            text.lines().find_map(|it| it.strip_prefix("syscr: ")?.parse().ok()).expect("a count")
        };
        let check = || {
            let before = reads();
            (file.needs_read_before_write(3), reads() - before - 1)
        };
        file.write(&[Bytes::from_static(b"abc")], 0).expect("writes");
        let after_write = check();
        // The kernel may write the page back at any time.
        if file.page_counts(0, 1).is_ok_and(|it| it.dirty == 1) {
            assert_eq!(after_write, (false, 0));
        }
        file.file.sync_all().expect("synced");
        assert!(check().1 <= 1);
        file.evict();
        if file.page_counts(0, 1).is_ok_and(|it| it.cached == 0) {
            assert_eq!(check(), (true, 0));
        }
    }

    #[test]
    fn disabled_readahead_caches_no_extra_pages() {
        const HALF: u64 = 512 << 10;
        let program = std::env::current_exe().expect("a path");
        let build_dir = program.parent().expect("a parent directory");
        let directory = tempfile::tempdir_in(build_dir).expect("a directory");
        let file = open(&directory.path().join("f"), true).expect("opens");
        file.write(&[Bytes::from(vec![1; 2 * HALF as usize])], 0).expect("writes");
        file.file.sync_all().expect("synced");
        fadvise(&*file.file, 0, None, Advice::DontNeed).expect("evicts");
        file.disable_readahead();
        // Older kernels lack `cachestat`. Eviction may have missed single pages.
        let Ok(before) = file.page_counts(HALF, HALF) else { return };
        let mut page = vec![0; *PAGE_BYTES as usize];
        for position in (0..HALF).step_by(*PAGE_BYTES as usize) {
            std::os::unix::fs::FileExt::read_exact_at(&*file.file, &mut page, position)
                .expect("reads");
        }
        assert!(file.page_counts(HALF, HALF).expect("cachestat works").cached <= before.cached);
    }

    #[test]
    fn open_count_tracks_only_successful_opens() {
        let directory = tempfile::tempdir().expect("a directory");
        let count = OpenCount::default();
        let missing = OpenFile::open(&directory.path().join("no"), false, &count);
        assert_eq!(missing.expect_err("missing").kind(), io::ErrorKind::NotFound);
        let file = OpenFile::open(&directory.path().join("yes"), true, &count).expect("opens");
        assert_eq!(count.load(Ordering::Relaxed), 1);
        drop(file);
        assert_eq!(count.load(Ordering::Relaxed), 0);
    }
}
