//! A store in a directory that all brokers mount. A key is a path below it.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use io_api::{RemoteError, RemoteResult};
use rustix::buffer::spare_capacity;
use rustix::fs::{Access, OFlags, access, fcntl_setfl};

use crate::backend::{Backend, Content, DOCUMENT_BYTES_MAX, denied, not_found, unavailable};
use crate::options::Options;

/// The suffix of a file that is being written.
const PARTIAL: &str = ".partial";
/// The size of a write. A copy has one in flight, so a write to a log waits for little.
const BLOCK_BYTES: usize = 1 << 20;
/// The buffer alignment that `O_DIRECT` requires.
const ALIGNMENT: usize = 4096;
/// Limits dirty pages where direct writes are not supported.
const UNSYNCED_BYTES_MAX: u64 = 8 << 20;
/// A deletion on any broker can remove an empty directory that a copy has just created.
const CREATE_ATTEMPTS: usize = 5;

pub(crate) struct Directory {
    root: PathBuf,
}

impl Directory {
    /// The root is never created: if it is missing, its file system may not be mounted.
    pub(crate) fn open(options: &Options) -> Result<Self, String> {
        let Some(root) = options.get("storage.root") else {
            let class = options.name("storage.backend.class");
            let text = format!("must be a directory that all brokers share, or set {class}");
            return Err(options.error("storage.root", text));
        };
        let directory = Self { root: root.into() };
        directory.require_root().map_err(|error| options.error("storage.root", error))?;
        Ok(directory)
    }

    fn require_root(&self) -> RemoteResult<()> {
        let missing = || unavailable(format!("{} is not a directory", self.root.display()));
        self.root.is_dir().then_some(()).ok_or_else(missing)
    }

    fn error(&self, error: io::Error) -> RemoteError {
        match error.kind() {
            ErrorKind::NotFound => self.require_root().err().unwrap_or_else(|| not_found(error)),
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => denied(error),
            _ => unavailable(error),
        }
    }

    fn unless_missing<T>(&self, result: io::Result<T>) -> RemoteResult<Option<T>> {
        match result {
            Err(error) if error.kind() == ErrorKind::NotFound => self.require_root().map(|()| None),
            result => result.map(Some).map_err(|error| self.error(error)),
        }
    }

    /// The directories between the root and an object, from the top.
    fn parents(&self, key: &str) -> Vec<PathBuf> {
        key.match_indices('/').map(|(at, _)| self.root.join(&key[..at])).collect()
    }

    fn create(&self, key: &str) -> io::Result<File> {
        let attempt = || {
            for parent in self.parents(key) {
                match fs::create_dir(parent) {
                    Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
                    _ => {}
                }
            }
            File::create(self.root.join(key))
        };
        (1..CREATE_ATTEMPTS).fold(attempt(), |result, _| result.or_else(|_| attempt()))
    }

    /// Full blocks bypass the page cache, where they would cost CPU and displace the logs.
    fn write(&self, file: &File, content: &mut dyn Content) -> RemoteResult<()> {
        let length = (content.size_max() + 1).min(BLOCK_BYTES as u64) as usize;
        let mut memory = vec![0; length + ALIGNMENT];
        let start = memory.as_ptr().addr().wrapping_neg() % ALIGNMENT;
        let buffer = &mut memory[start..start + length];
        let mut is_direct = length == BLOCK_BYTES && fcntl_setfl(file, OFlags::DIRECT).is_ok();
        let mut position = 0;
        loop {
            let filled = content.fill(buffer)?;
            let block = &buffer[..filled];
            is_direct = is_direct && filled == length && file.write_all_at(block, position).is_ok();
            if !is_direct {
                write_cached(file, block, position).map_err(|error| self.error(error))?;
            }
            if filled < length {
                return file.sync_all().map_err(|error| self.error(error));
            }
            position += filled as u64;
        }
    }

    fn publish(&self, partial: &Path, key: &str) -> io::Result<()> {
        fs::rename(partial, self.root.join(key))?;
        self.parents(key).iter().chain([&self.root]).try_for_each(|it| sync_directory(it))
    }
}

impl Backend for Directory {
    fn location(&self) -> String {
        self.root.join("").display().to_string()
    }

    fn put(&self, key: &str, content: &mut dyn Content) -> RemoteResult<()> {
        let partial = format!("{key}{PARTIAL}");
        let file = self.create(&partial).map_err(|error| self.error(error))?;
        let partial = self.root.join(partial);
        self.write(&file, content)
            .and_then(|()| self.publish(&partial, key).map_err(|error| self.error(error)))
            .inspect_err(|_| drop(fs::remove_file(&partial)))
    }

    fn get(&self, key: &str, range: Option<Range<u64>>) -> RemoteResult<Bytes> {
        let range = range.unwrap_or(0..DOCUMENT_BYTES_MAX);
        read(&self.root.join(key), range).map_err(|error| self.error(error))
    }

    fn delete(&self, key: &str) -> RemoteResult<()> {
        for suffix in [PARTIAL, ""] {
            self.unless_missing(fs::remove_file(self.root.join(format!("{key}{suffix}"))))?;
        }
        let mut parents = self.parents(key);
        self.unless_missing(sync_directory(parents.last().unwrap_or(&self.root)))?;
        while parents.pop().is_some_and(|parent| fs::remove_dir(parent).is_ok()) {}
        Ok(())
    }

    fn list(&self, prefix: &str, enough: usize) -> RemoteResult<Vec<String>> {
        let (directory, start) = prefix.rsplit_once('/').unwrap_or(("", prefix));
        let entries = self.unless_missing(fs::read_dir(self.root.join(directory)))?;
        let name = |entry: fs::DirEntry| {
            let slash = if entry.path().is_dir() { "/" } else { "" };
            Some(format!("{}{slash}", entry.file_name().to_str()?.strip_prefix(start)?))
        };
        let names = entries.into_iter().flatten().filter_map(|it| it.map(name).transpose());
        names.take(enough).collect::<io::Result<_>>().map_err(|error| self.error(error))
    }

    fn probe(&self, _prefix: &str) -> RemoteResult<bool> {
        let needed = Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK;
        access(&self.root, needed).map(|()| true).map_err(|error| self.error(error.into()))
    }
}

fn write_cached(file: &File, block: &[u8], position: u64) -> io::Result<()> {
    fcntl_setfl(file, OFlags::empty())?;
    if position > 0 && position.is_multiple_of(UNSYNCED_BYTES_MAX) {
        file.sync_data()?;
    }
    file.write_all_at(block, position)
}

fn read(path: &Path, range: Range<u64>) -> io::Result<Bytes> {
    let file = File::open(path)?;
    let length = range.end.min(file.metadata()?.len()).saturating_sub(range.start) as usize;
    let mut bytes = Vec::with_capacity(length);
    while bytes.len() < length {
        let position = range.start + bytes.len() as u64;
        if rustix::io::pread(&file, spare_capacity(&mut bytes), position)? == 0 {
            break;
        }
    }
    bytes.truncate(length);
    Ok(bytes.into())
}

fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}
