//! File references, file effects and their results.

use std::any::Any;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;

/// A driver's open file. Its type depends on the driver.
type Handle = Arc<dyn Any + Send + Sync>;

/// A shared reference to a file, which the driver opens on first use and closes when idle.
///
/// Machines never open or close files, so 100,000 partitions do not need 300,000 descriptors.
/// Clones share the open handle and follow renames, even on another core inside a [`FileSlice`].
/// Two references are equal only if one is a clone of the other.
#[derive(Clone, derive_more::Debug)]
#[debug("FileRef({})", self.path().display())]
pub struct FileRef(Arc<FileNode>);

#[allow(clippy::disallowed_types)] // Cores share the slot, but write to it only rarely.
struct FileNode {
    slot: std::sync::Mutex<Slot>,
    has_failed_send: AtomicBool,
}

struct Slot {
    path: Arc<Path>,
    handle: Option<Handle>,
    is_revoked: bool,
    is_write_through: bool,
    is_uncached: bool,
}

impl FileRef {
    /// Names the file at `path`. Nothing is opened or created yet.
    #[allow(clippy::disallowed_types)] // See `FileNode`.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        let path = Arc::from(path.into());
        let slot = Slot {
            path,
            handle: None,
            is_revoked: false,
            is_write_through: false,
            is_uncached: false,
        };
        Self(Arc::new(FileNode {
            slot: std::sync::Mutex::new(slot),
            has_failed_send: false.into(),
        }))
    }

    /// Names a file that is only written, with a `Sync` after each `Write` for which requests wait.
    /// A driver may bypass the page cache, and make the data durable with the `Write`.
    pub fn write_through(path: impl Into<PathBuf>) -> Self {
        let file = Self::new(path);
        file.with(|slot| slot.is_write_through = true);
        file
    }

    /// For drivers: whether it was created by [`Self::write_through`].
    pub fn is_write_through(&self) -> bool {
        self.with(|slot| slot.is_write_through)
    }

    /// Names a file that is only read, and from the disk itself. After a failed sync, the page
    /// cache can hold clean pages that the disk lacks. Dirty pages are written first.
    pub fn uncached(path: impl Into<PathBuf>) -> Self {
        let file = Self::new(path);
        file.with(|slot| slot.is_uncached = true);
        file
    }

    /// For drivers: whether it was created by [`Self::uncached`].
    pub fn is_uncached(&self) -> bool {
        self.with(|slot| slot.is_uncached)
    }

    /// The file's current path.
    pub fn path(&self) -> Arc<Path> {
        self.with(|slot| Arc::clone(&slot.path))
    }

    /// Declares that the path may name another file from now on, so that no driver opens it to send
    /// a slice. Call it before requesting the effect that reuses the path.
    pub fn revoke(&self) {
        self.with(|slot| slot.is_revoked = true);
    }

    /// For drivers: whether [`Self::revoke`] was called. Check after opening: the owner may race.
    pub fn is_revoked(&self) -> bool {
        self.with(|slot| slot.is_revoked)
    }

    /// For drivers: a slice could not be sent, because the file is missing, short or unreadable.
    pub fn mark_failed_send(&self) {
        self.0.has_failed_send.store(true, Ordering::Relaxed);
    }

    /// Whether that has happened since the last call. The file's owner sees no other sign of it.
    #[inline]
    pub fn take_failed_send(&self) -> bool {
        let flag = &self.0.has_failed_send;
        flag.load(Ordering::Relaxed) && flag.swap(false, Ordering::Relaxed)
    }

    /// For drivers: the file has been moved to `path`.
    pub fn set_path(&self, path: impl Into<PathBuf>) {
        let path = Arc::from(path.into());
        self.with(|slot| slot.path = path);
    }

    /// For drivers: the open handle, if there is one.
    #[inline]
    pub fn handle(&self) -> Option<Handle> {
        self.with(|slot| slot.handle.clone())
    }

    /// For drivers: returns the open handle, calling `open` if there is none.
    ///
    /// `open` may wait for a disk, so it runs without the lock. It is repeated if the file was
    /// renamed meanwhile, since the old path may already have named another file.
    ///
    /// # Errors
    /// The error of `open`.
    pub fn handle_or_open<E>(
        &self,
        mut open: impl FnMut(&Path) -> Result<Handle, E>,
    ) -> Result<Handle, E> {
        loop {
            let path = match self.with(|slot| slot.handle.clone().ok_or_else(|| slot.path.clone()))
            {
                Ok(handle) => return Ok(handle),
                Err(path) => path,
            };
            let opened = open(&path);
            let is_current = self.with(|slot| {
                let is_current = Arc::ptr_eq(&slot.path, &path) && slot.handle.is_none();
                if is_current {
                    slot.handle = opened.as_ref().ok().cloned();
                }
                is_current
            });
            if is_current {
                return opened;
            }
        }
    }

    /// For drivers: forgets the handle, which is closed when the last use of it ends.
    pub fn close(&self) {
        let handle = self.with(|slot| slot.handle.take());
        drop(handle);
    }

    /// For drivers: an id that clones share, and that is unique among live references.
    pub fn identity(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }

    /// For drivers: a reference that does not keep the file open.
    pub fn downgrade(&self) -> WeakFileRef {
        WeakFileRef(Arc::downgrade(&self.0))
    }

    #[inline]
    fn with<R>(&self, f: impl FnOnce(&mut Slot) -> R) -> R {
        f(&mut self.0.slot.lock().expect("the FileRef lock is not poisoned"))
    }
}

/// An entry in a driver's list of open files. Dropping the last [`FileRef`] still closes the file.
#[derive(Clone, derive_more::Debug)]
#[debug("WeakFileRef({:?})", self.upgrade())]
pub struct WeakFileRef(std::sync::Weak<FileNode>);

impl WeakFileRef {
    /// The file, if a [`FileRef`] to it still exists.
    pub fn upgrade(&self) -> Option<FileRef> {
        self.0.upgrade().map(FileRef)
    }
}

impl PartialEq for FileRef {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for FileRef {}

/// A range of a file that is to be sent.
///
/// Its bytes are read as late as when the peer receives them, so the owner of the file must never
/// overwrite them, not even after a truncation. The connection fails if the file is too short when
/// the slice is sent, or is removed or revoked when the driver has to open it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileSlice {
    /// The file.
    pub file: FileRef,
    /// The first byte of the range.
    pub position: u64,
    /// The length in bytes. The range must lie within the file.
    pub length: u32,
}

/// A file or directory operation. Each, except `Advise`, has exactly one [`FileOutcome`].
///
/// The token `T` correlates an effect with its outcome. A component uses a token type of its own,
/// which the machine converts to a [`base::Token`] with [`FileEffect::map`]. Components therefore
/// need no slab, and cannot receive each other's outcomes.
///
/// Effects on one file apply in order, except that a `Sync` may also cover later writes. A machine
/// must await their outcomes before it renames or removes a file whose content matters.
#[derive(Clone, Debug)]
pub enum FileEffect<T> {
    /// Reads up to `length` bytes; fewer only where the file ends. → [`FileOutcome::Read`]
    ///
    /// A machine that could discard data after a short read checks it with [`crate::ExpectedRead`].
    Read {
        /// Returned with the outcome.
        token: T,
        /// The file to read. A missing file is `NotFound`.
        file: FileRef,
        /// The first byte.
        position: u64,
        /// At most this many bytes.
        length: u32,
    },
    /// Writes `parts` contiguously at `position`, creating the file if needed. An error may leave a
    /// partial write. → [`FileOutcome::Done`]
    Write {
        /// Returned with the outcome.
        token: T,
        /// The file to write.
        file: FileRef,
        /// The file offset of the first byte.
        position: u64,
        /// The bytes.
        parts: Vec<Bytes>,
    },
    /// Makes everything written to the file durable. → `Done`
    Sync {
        /// Returned with the outcome.
        token: T,
        /// The file to sync.
        file: FileRef,
    },
    /// Writes a range's dirty pages to the disk (`sync_file_range`), without making them durable.
    /// This limits dirty memory without a journal commit, which would block writes. A partial last
    /// page is skipped, so that the next append does not wait for it. An error is as fatal as that
    /// of a `Sync`, and also fails a concurrent `Sync` of the file that finished first. → `Done`
    WriteBack {
        /// Returned with the outcome.
        token: T,
        /// The file that has the range.
        file: FileRef,
        /// The first byte.
        position: u64,
        /// The length in bytes.
        length: u32,
    },
    /// Makes creations, renames and removals in a directory durable. → `Done`
    SyncDirectory {
        /// Returned with the outcome.
        token: T,
        /// The directory to sync.
        directory: PathBuf,
    },
    /// Preallocates a range without changing the file's length (`FALLOC_FL_KEEP_SIZE`). Succeeds
    /// without effect on a file system that lacks support. → `Done`
    Allocate {
        /// Returned with the outcome.
        token: T,
        /// The file, which is created if needed.
        file: FileRef,
        /// The first byte.
        position: u64,
        /// The length in bytes.
        length: u64,
    },
    /// Sets the length of a file and frees the space beyond it. → `Done`
    Truncate {
        /// Returned with the outcome.
        token: T,
        /// The file, which is created if needed.
        file: FileRef,
        /// The new length.
        length: u64,
    },
    /// Renames a file or directory, replacing an existing file. → `Done`
    Rename {
        /// Returned with the outcome.
        token: T,
        /// The old path.
        from: PathBuf,
        /// The new path.
        to: PathBuf,
        /// The references at or below `from`. The driver updates their paths.
        files: Vec<FileRef>,
    },
    /// Removes a file, or a directory recursively. A missing path is a success. → `Done`
    Remove {
        /// Returned with the outcome.
        token: T,
        /// The file or directory.
        path: PathBuf,
        /// The references at or below `path`. They are closed first, because the last close of an
        /// unlinked file blocks while its space is freed, for about 100 ms per gigabyte.
        files: Vec<FileRef>,
    },
    /// Like `Remove`, but the driver may free space gradually. Large files can still exist after
    /// the outcome, and remain if the node stops or their directory is renamed first. → `Done`
    Discard {
        /// Returned with the outcome.
        token: T,
        /// A file, or a directory of files.
        path: PathBuf,
        /// As for `Remove`.
        files: Vec<FileRef>,
    },
    /// Creates a directory and its parents. An existing directory is a success. → `Done`
    MakeDirectory {
        /// Returned with the outcome.
        token: T,
        /// The directory to create.
        path: PathBuf,
    },
    /// Sets the modification time of a file that has no write in flight. Succeeds without effect
    /// on a file system that does not allow it. → `Done`
    SetModified {
        /// Returned with the outcome.
        token: T,
        /// The file.
        path: PathBuf,
        /// Milliseconds since the Unix epoch.
        modified_ms: i64,
    },
    /// Lists a directory, in order of name. → [`FileOutcome::Listed`]
    List {
        /// Returned with the outcome.
        token: T,
        /// The directory to list.
        directory: PathBuf,
    },
    /// Queries a file system's size and free space (`statvfs`). → [`FileOutcome::Space`]
    Space {
        /// Returned with the outcome.
        token: T,
        /// Any path on the file system.
        path: PathBuf,
    },
    /// A page cache hint (`posix_fadvise`). It has no outcome.
    Advise {
        /// The file that has the range.
        file: FileRef,
        /// The first byte.
        position: u64,
        /// The length in bytes; 0 means up to the end of the file.
        length: u64,
        /// The expected access.
        advice: Advice,
    },
}

impl<T> FileEffect<T> {
    /// Converts the effect's token. `convert` is not called for `Advise`, which has none.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> FileEffect<U> {
        match self {
            Self::Read { token, file, position, length } => {
                FileEffect::Read { token: convert(token), file, position, length }
            }
            Self::Write { token, file, position, parts } => {
                FileEffect::Write { token: convert(token), file, position, parts }
            }
            Self::Sync { token, file } => FileEffect::Sync { token: convert(token), file },
            Self::WriteBack { token, file, position, length } => {
                FileEffect::WriteBack { token: convert(token), file, position, length }
            }
            Self::SyncDirectory { token, directory } => {
                FileEffect::SyncDirectory { token: convert(token), directory }
            }
            Self::Allocate { token, file, position, length } => {
                FileEffect::Allocate { token: convert(token), file, position, length }
            }
            Self::Truncate { token, file, length } => {
                FileEffect::Truncate { token: convert(token), file, length }
            }
            Self::Rename { token, from, to, files } => {
                FileEffect::Rename { token: convert(token), from, to, files }
            }
            Self::Remove { token, path, files } => {
                FileEffect::Remove { token: convert(token), path, files }
            }
            Self::Discard { token, path, files } => {
                FileEffect::Discard { token: convert(token), path, files }
            }
            Self::MakeDirectory { token, path } => {
                FileEffect::MakeDirectory { token: convert(token), path }
            }
            Self::SetModified { token, path, modified_ms } => {
                FileEffect::SetModified { token: convert(token), path, modified_ms }
            }
            Self::List { token, directory } => {
                FileEffect::List { token: convert(token), directory }
            }
            Self::Space { token, path } => FileEffect::Space { token: convert(token), path },
            Self::Advise { file, position, length, advice } => {
                FileEffect::Advise { file, position, length, advice }
            }
        }
    }
}

/// The result of a [`FileEffect`].
#[derive(Debug)]
pub enum FileOutcome {
    /// The result of an effect that returns no data.
    Done(IoResult<()>),
    /// The bytes of a `Read`.
    Read(IoResult<Bytes>),
    /// The entries of a `List`.
    Listed(IoResult<Vec<DirectoryEntry>>),
    /// The result of a `Space`.
    Space(IoResult<Space>),
}

impl FileOutcome {
    /// The outcome of an effect that returns no data.
    ///
    /// # Panics
    /// If it belongs to another effect.
    pub fn done(self) -> IoResult<()> {
        match self {
            Self::Done(result) => result,
            other => panic!("expected a plain outcome, got {other:?}"),
        }
    }

    /// The outcome of a `Read`.
    ///
    /// # Panics
    /// If it belongs to another effect.
    pub fn read(self) -> IoResult<Bytes> {
        match self {
            Self::Read(result) => result,
            other => panic!("expected the outcome of a read, got {other:?}"),
        }
    }

    /// The outcome of a `Space`.
    ///
    /// # Panics
    /// If it belongs to another effect.
    pub fn space(self) -> IoResult<Space> {
        match self {
            Self::Space(result) => result,
            other => panic!("expected the size of a file system, got {other:?}"),
        }
    }

    /// The outcome of a `List`.
    ///
    /// # Panics
    /// If it belongs to another effect.
    pub fn listed(self) -> IoResult<Vec<DirectoryEntry>> {
        match self {
            Self::Listed(result) => result,
            other => panic!("expected the outcome of a list, got {other:?}"),
        }
    }
}

/// One entry of a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryEntry {
    /// The file name, without the directory.
    pub name: String,
    /// Whether the entry is a directory.
    pub is_directory: bool,
    /// The length in bytes, 0 for a directory.
    pub length: u64,
    /// The modification time, in milliseconds since the Unix epoch.
    pub modified_ms: i64,
}

/// The size of a file system, or of the memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// The capacity in bytes.
    pub total_bytes: u64,
    /// Bytes that an unprivileged process can still write.
    pub usable_bytes: u64,
}

/// The expected access to a range of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Advice {
    /// The range will be read soon (`POSIX_FADV_WILLNEED`).
    WillNeed,
    /// The range's pages can be evicted (`POSIX_FADV_DONTNEED`).
    DontNeed,
}

/// The result of a file or socket operation.
pub type IoResult<T> = Result<T, IoError>;

/// A failed file or socket operation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot {action} {subject}: {cause}")]
pub struct IoError {
    /// The category of the cause.
    pub kind: IoErrorKind,
    /// The operation, as a verb phrase ("write to").
    pub action: &'static str,
    /// The path or address.
    pub subject: String,
    /// The operating system's error message.
    pub cause: String,
}

/// The causes that a machine treats in different ways.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IoErrorKind {
    /// There is no such file or directory, or no host of that name.
    NotFound,
    /// `ENOSPC`, `EDQUOT` or `EFBIG`.
    NoSpace,
    /// `EACCES`, `EPERM` or `EROFS`.
    Permission,
    /// `EADDRINUSE`.
    AddressInUse,
    /// `ECONNREFUSED`.
    Refused,
    /// The peer reset the connection, timed out or is unreachable.
    Connection,
    /// `EMFILE` or `ENFILE`.
    TooManyFiles,
    /// Everything else; for a file, the directory can no longer be trusted.
    Other,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clones_share_the_handle_and_follow_a_rename() {
        let file = FileRef::new("a/0.log");
        let clone = file.clone();
        let opened = file.handle_or_open(|_| Ok::<Handle, ()>(Arc::new(7_u32))).expect("opens");
        let again = clone.handle_or_open(|_| Err("opened twice")).expect("is open already");
        assert!(Arc::ptr_eq(&opened, &again));
        clone.set_path("a/0.log.deleted");
        assert_eq!(file.path().to_str(), Some("a/0.log.deleted"));
        file.close();
        assert!(clone.handle().is_none());
        assert_ne!(file, FileRef::new("a/0.log.deleted"));
        let weak = file.downgrade();
        assert_eq!(weak.upgrade(), Some(clone.clone()));
        drop((file, clone));
        assert_eq!(weak.upgrade(), None);
    }

    #[test]
    fn a_file_that_is_renamed_while_it_opens_is_opened_again() {
        let file = FileRef::new("old");
        let opened = file.handle_or_open(|path| {
            if path == Path::new("old") {
                file.set_path("new");
            }
            Ok::<Handle, ()>(Arc::new(path.to_owned()))
        });
        assert_eq!(opened.expect("opens").downcast_ref(), Some(&PathBuf::from("new")));
    }

    #[test]
    fn map_converts_only_the_token() {
        let effect = FileEffect::Truncate { token: 1_u8, file: FileRef::new("f"), length: 9 };
        match effect.map(|token| u64::from(token) + 1) {
            FileEffect::Truncate { token: 2, length: 9, .. } => {}
            other => panic!("became {other:?}"),
        }
    }
}
