//! The calls that may wait for a disk. They run on disk threads.
#![allow(clippy::disallowed_methods)] // The driver performs the real I/O.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use io_api::{FileEffect, FileOutcome, FileRef, IoError, IoErrorKind, IoResult, SocketId, Token};
use uring::{JobQueue, OpenFile, io_error};

use super::shortages::despite_shortages;
use super::{Read, SYNC, WRITE};
use crate::disk_queues::QueueKind;
use crate::shared::Shared;

pub(super) type Job = Box<dyn FnOnce(&Shared) -> JobResult + Send>;

/// The result of a job.
pub(super) enum JobResult {
    /// Advice, or closing a replaced file.
    None,
    Outcome(Token, FileOutcome),
    /// The effect continues with this job, in another queue of the same disk.
    Then(QueueKind, Job),
    /// The effect can be performed now.
    Opened(FileEffect<Token>, io::Result<Opened>),
    OpenedToSend(SocketId, FileRef, io::Result<Opened>),
    Prefetched(SocketId, io::Result<BytesMut>),
    /// Some of this range was appended to the buffer. The result counts the bytes.
    Read(Token, Read, Range<u64>, io::Result<usize>, BytesMut),
    Synced(Token, FileRef, IoResult<()>),
    DirectorySynced(Vec<Token>, IoResult<()>),
    WrittenBack(Token, FileRef, IoResult<()>),
    /// A write, allocation or truncation has ended. The result counts the written bytes.
    Modified(Token, FileRef, IoResult<u64>),
    /// Includes the replaced file, which is still open.
    Renamed(Token, IoResult<()>, Option<File>),
}

pub(super) struct Opened {
    pub(super) handle: Arc<OpenFile>,
    /// The file is known to have neither content nor preallocated space.
    pub(super) is_unallocated: bool,
}

/// How to open a file.
pub(super) struct Open {
    pub(super) create: bool,
    pub(super) disk: Option<usize>,
    pub(super) close_queue: JobQueue,
}

impl Open {
    pub(super) fn perform(&self, file: &FileRef, shared: &Shared) -> io::Result<Opened> {
        let (mut is_new, count) = (false, shared.open_files.count());
        let is_write_through = file.is_write_through();
        let handle = file.handle_or_open(|path| {
            let mut open = despite_shortages(shared, || OpenFile::open(path, self.create, count))?;
            open.set_disk(self.disk, self.close_queue.clone());
            open.track_locks(&shared.open_files.locks);
            open.disable_readahead();
            if is_write_through {
                open.set_write_through();
            }
            if file.is_uncached() {
                open.set_uncached();
            }
            is_new = true;
            io::Result::Ok(Arc::new(open) as _)
        })?;
        let handle: Arc<OpenFile> = handle.downcast().expect("only this driver opens files");
        handle.touch(shared.clock().mono().as_nanos());
        if is_new {
            shared.open_files.add(file);
        }
        Ok(Opened { is_unallocated: self.create && handle.is_unallocated(), handle })
    }
}

/// The first job of an effect on a path, the queue for it, and that path.
pub(super) fn on_path(effect: FileEffect<Token>) -> (PathBuf, QueueKind, Job) {
    let (path, job): (PathBuf, Job) = match effect {
        FileEffect::Rename { token, from, to, files } => {
            let path = from.clone();
            let job = move |shared: &Shared| {
                // Holding the replaced file open keeps `rename` from freeing its blocks.
                let replaced = File::open(&to).ok();
                let result = despite_shortages(shared, || rename(&from, &to, &files));
                JobResult::Renamed(token, result.map_err(failed("rename", &from)), replaced)
            };
            (path, Box::new(job))
        }
        FileEffect::Remove { token, path, files } => {
            (path.clone(), remove(token, path, files, |_| false))
        }
        FileEffect::MakeDirectory { token, path } => {
            path_job(token, path, "make directory", uring::make_directory, FileOutcome::Done)
        }
        FileEffect::SetModified { token, path, modified_ms } => {
            let set = move |path: &Path| uring::set_modified(path, modified_ms);
            path_job(token, path, "set the modification time of", set, FileOutcome::Done)
        }
        FileEffect::List { token, directory } => {
            path_job(token, directory, "list", uring::list, FileOutcome::Listed)
        }
        FileEffect::Space { token, path } => {
            let action = "get the disk usage of";
            let (path, job) = path_job(token, path, action, uring::space, FileOutcome::Space);
            return (path, QueueKind::Reads, job);
        }
        other => unreachable!("{other:?} is not a path operation"),
    };
    (path, QueueKind::Paths, job)
}

/// A job that makes one call on a path, and that path. `action` describes the call in an error.
fn path_job<T: 'static>(
    token: Token,
    path: PathBuf,
    action: &'static str,
    call: impl Fn(&Path) -> io::Result<T> + Send + 'static,
    outcome: fn(IoResult<T>) -> FileOutcome,
) -> (PathBuf, Job) {
    let first = path.clone();
    let job = move |shared: &Shared| {
        let result = despite_shortages(shared, || call(&path));
        JobResult::Outcome(token, outcome(result.map_err(failed(action, &path))))
    };
    (first, Box::new(job))
}

/// The first job of a removal. It leaves the file alone if `defer` takes it over.
pub(super) fn remove(
    token: Token,
    path: PathBuf,
    files: Vec<FileRef>,
    defer: impl FnOnce(&Path) -> bool + Send + 'static,
) -> Job {
    let remove = move |shared: &Shared| {
        files.iter().for_each(FileRef::close);
        let result = match defer(&path) {
            true => Ok(()),
            false => despite_shortages(shared, || uring::remove(&path)),
        };
        JobResult::Outcome(token, FileOutcome::Done(result.map_err(failed("remove", &path))))
    };
    // A removal must follow earlier opens and renames, but is too slow for their serial queue.
    Box::new(move |_| JobResult::Then(QueueKind::Removals, Box::new(remove)))
}

/// Writes and syncs a [`FileRef::write_through`] file, which saves a second handover to a thread.
pub(super) fn write_through(
    token: Token,
    (file, open): (FileRef, Arc<OpenFile>),
    position: u64,
    parts: Vec<Bytes>,
) -> Job {
    Box::new(move |shared| {
        let path = file.path();
        let written = despite_shortages(shared, || open.write_direct(&parts, position));
        let result = written.map_err(failed(WRITE, &path)).and_then(|bytes| {
            open.sync().map(|()| bytes).map_err(|error| sync_error(SYNC, &path, &error))
        });
        JobResult::Modified(token, file, result)
    })
}

/// A failed sync or write-back. Its pages are no longer dirty, even if only space or memory was
/// missing, so neither the driver nor a machine may retry it.
pub(super) fn sync_error(action: &'static str, path: &Path, error: &io::Error) -> IoError {
    IoError { kind: IoErrorKind::Other, ..io_error(action, path.display(), error) }
}

fn failed(action: &'static str, path: &Path) -> impl Fn(io::Error) -> IoError {
    move |error| io_error(action, path.display(), &error)
}

/// Opens the directory in order with renames, and then syncs it in the sync queue.
pub(super) fn sync_directory(tokens: Vec<Token>, directory: PathBuf, shared: &Shared) -> JobResult {
    let done = move |result| JobResult::DirectorySynced(tokens, result);
    match despite_shortages(shared, || File::open(&directory)) {
        Ok(open) => {
            let sync = move |shared: &Shared| {
                let result = shared.open_files.locks.sync_directory(&open);
                done(result.map_err(|error| sync_error("sync", &directory, &error)))
            };
            JobResult::Then(QueueKind::Syncs, Box::new(sync))
        }
        Err(error) => done(Err(failed("sync", &directory)(error))),
    }
}

fn rename(from: &Path, to: &Path, files: &[FileRef]) -> io::Result<()> {
    std::fs::rename(from, to)?;
    for file in files {
        let path = file.path();
        let Ok(below) = path.strip_prefix(from) else {
            debug_assert!(false, "{path:?} is not under {from:?}");
            continue;
        };
        // Joining an empty path would add a slash.
        let moved = if below.as_os_str().is_empty() { to.to_owned() } else { to.join(below) };
        file.set_path(moved);
    }
    Ok(())
}
