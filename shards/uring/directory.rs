//! Directories, locks and the size of a file system: calls that may wait for the disk.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::mem;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::time::UNIX_EPOCH;

use io_api::{DirectoryEntry, Space};
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_OMIT};
use rustix::io::Errno;

use crate::error::checked;

/// The entries of a directory, sorted by name. Invalid UTF-8, which no Kafka file name has, is
/// replaced.
///
/// # Errors
/// The path is missing, is not a directory, or is not readable.
pub fn list(directory: &Path) -> io::Result<Vec<DirectoryEntry>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        // Only a link needs its whole path resolved.
        let is_link = entry.file_type().is_ok_and(|kind| kind.is_symlink());
        let metadata = match if is_link { fs::metadata(entry.path()) } else { entry.metadata() } {
            Ok(metadata) => metadata,
            // The entry was removed meanwhile, or is a dangling symlink.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        let modified = metadata.modified()?;
        let modified_ms = match modified.duration_since(UNIX_EPOCH) {
            Ok(after) => i64::try_from(after.as_millis()).unwrap_or(i64::MAX),
            Err(before) => i64::try_from(before.duration().as_millis()).map_or(i64::MIN, |n| -n),
        };
        entries.push(DirectoryEntry {
            name: entry.file_name().to_string_lossy().into_owned(),
            is_directory: metadata.is_dir(),
            length: if metadata.is_dir() { 0 } else { metadata.len() },
            modified_ms,
        });
    }
    entries.sort_by(|left, right| left.name.cmp(&right.name));
    Ok(entries)
}

/// The raw file names in a directory, unsorted.
///
/// # Errors
/// As [`list`].
pub fn list_names(directory: &Path) -> io::Result<Vec<OsString>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name())).collect()
}

/// Removes a file, or a directory with its content, without following links. A missing one is a
/// success. The space of a file that is not open is free when this returns.
///
/// # Errors
/// Not permitted, or too many open files.
pub fn remove(path: &Path) -> io::Result<()> {
    let result = match rustix::fs::unlink(path).map_err(io::Error::from) {
        Err(error) if error.kind() == io::ErrorKind::IsADirectory => fs::remove_dir_all(path),
        result => result,
    };
    result
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Creates a directory and its parents. An existing directory is a success.
///
/// # Errors
/// Permission is denied, the disk is full, or the path is a file.
pub fn make_directory(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)
}

/// Sets a file's modification time. A file system that does not allow that, such as a network share
/// that gives all files to another user, leaves it unchanged.
///
/// # Errors
/// There is no such file, or the disk has failed.
pub fn set_modified(path: &Path, modified_ms: i64) -> io::Result<()> {
    let (tv_sec, ms) = (modified_ms.div_euclid(1000), modified_ms.rem_euclid(1000));
    let times = Timestamps {
        last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
        last_modification: Timespec { tv_sec, tv_nsec: ms * 1_000_000 },
    };
    match rustix::fs::utimensat(CWD, path, &times, AtFlags::empty()) {
        Err(Errno::PERM | Errno::ACCESS | Errno::NOSYS | Errno::OPNOTSUPP | Errno::INVAL) => Ok(()),
        result => Ok(result?),
    }
}

/// The size of the file system that `path` is on.
///
/// # Errors
/// There is no such path.
pub fn space(path: &Path) -> io::Result<Space> {
    let stats = rustix::fs::statvfs(path)?;
    let block_bytes = stats.f_frsize;
    Ok(Space {
        total_bytes: stats.f_blocks.saturating_mul(block_bytes),
        usable_bytes: stats.f_bavail.saturating_mul(block_bytes),
    })
}

/// An exclusive advisory file lock, released on drop.
#[derive(Debug)]
pub struct FileLock(#[expect(dead_code, reason = "held open, never read")] File);

impl FileLock {
    /// Locks a file, creating it if needed. Returns `None` if it is already locked.
    ///
    /// This is an open file description lock. It conflicts with Kafka's `FileChannel.tryLock`, but
    /// unlike a POSIX lock it survives the closing of other descriptors of the file.
    ///
    /// # Errors
    /// The file cannot be opened or created, or its file system has no locks.
    pub fn take(path: &Path) -> io::Result<Option<Self>> {
        let mut options = OpenOptions::new();
        let file = options.read(true).write(true).create(true).truncate(false).open(path)?;
        // SAFETY: `flock` has only integer fields. A zero start and length mean the whole file.
        let mut lock: libc::flock = unsafe { mem::zeroed() };
        lock.l_type = libc::F_WRLCK as libc::c_short;
        lock.l_whence = libc::SEEK_SET as libc::c_short;
        // SAFETY: the command takes a `flock`, which outlives the call.
        let result = unsafe { libc::fcntl(file.as_raw_fd(), libc::F_OFD_SETLK, &lock) };
        match checked(result as isize) {
            Ok(_) => Ok(Some(Self(file))),
            Err(error) if is_conflict(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

fn is_conflict(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EAGAIN | libc::EACCES))
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn listing_is_sorted_and_marks_directories() {
        let directory = tempfile::tempdir().expect("a directory");
        let root = directory.path();
        make_directory(&root.join("b/c")).expect("makes");
        make_directory(&root.join("b/c")).expect("is there already");
        fs::write(root.join("a"), b"12345").expect("writes");
        fs::write(root.join("c"), b"").expect("writes");
        let entries = list(root).expect("lists");
        let seen: Vec<_> =
            entries.iter().map(|e| (e.name.as_str(), e.is_directory, e.length)).collect();
        assert_eq!(seen, [("a", false, 5), ("b", true, 0), ("c", false, 0)]);
        assert!(entries.iter().all(|entry| entry.modified_ms > 1_600_000_000_000));
        let mut names = list_names(root).expect("lists");
        names.sort();
        assert_eq!(names, ["a", "b", "c"]);
        for name in ["a", "b", "missing"] {
            remove(&root.join(name)).expect("removes");
        }
        assert_eq!(list(root).expect("lists"), entries[2..]);
        assert_eq!(list(&root.join("d")).expect_err("not there").kind(), io::ErrorKind::NotFound);
    }

    /// The cases must not run concurrently: a fork in one briefly inherits the other's lock.
    #[test]
    fn a_lock_excludes_others_until_it_is_dropped() {
        within_this_process();
        between_processes();
    }

    fn within_this_process() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join(".lock");
        let first = FileLock::take(&path).expect("opens").expect("free");
        assert!(FileLock::take(&path).expect("opens").is_none());
        // Closing another descriptor of the file must not release the lock.
        drop(File::open(&path).expect("opens"));
        assert!(FileLock::take(&path).expect("opens").is_none());
        drop(first);
        assert!(FileLock::take(&path).expect("opens").is_some());
    }

    #[test]
    fn a_file_system_has_a_size() {
        let usage = space(Path::new("/")).expect("statvfs succeeds");
        assert!(usage.total_bytes >= usage.usable_bytes && usage.total_bytes > 0);
        assert!(space(Path::new("/no/such/place")).is_err());
    }

    fn between_processes() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join(".lock");
        // A POSIX record lock, as Java takes it.
        let script = "import fcntl, sys\n\
            f = open(sys.argv[1], 'a+')\n\
            try:\n    fcntl.lockf(f, fcntl.LOCK_EX | fcntl.LOCK_NB)\n\
            except OSError:\n    sys.exit(3)\n\
            print('locked', flush=True)\n\
            sys.stdin.read()\n";
        let other = || {
            let mut command = Command::new("python3");
            command.args(["-c", script]).arg(&path);
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("python3 runs")
        };
        let mut holder = other();
        let mut line = String::new();
        let stdout = holder.stdout.take().expect("piped");
        BufReader::new(stdout).read_line(&mut line).expect("reads");
        assert_eq!(line, "locked\n");
        assert!(FileLock::take(&path).expect("opens").is_none(), "another process holds it");
        drop(holder.stdin.take());
        assert!(holder.wait().expect("ends").success());
        let lock = FileLock::take(&path).expect("opens").expect("is free now");
        assert_eq!(other().wait().expect("ends").code(), Some(3));
        drop(lock);
        let mut after = other();
        drop(after.stdin.take());
        assert!(after.wait().expect("ends").success());
    }
}
