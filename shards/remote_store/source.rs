//! Reads the local files of a copy while their owner may rename, truncate or delete them.
//!
//! A [`FileRef`] follows renames or is revoked, and readable bytes are never overwritten (decision
//! 0016). So a read is right if, after it, the file is neither revoked nor shorter than the slice.
//! Indexes are found by name, and a new segment can take the names of a deleted one. So a log that
//! is marked as deleted fails too, although it is still readable.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use io_api::{FileRef, FileSlice, Part, RemoteError, RemoteResult};

use crate::backend::{not_found, unavailable};

pub(crate) fn open(part: &Part) -> RemoteResult<Box<dyn Read + '_>> {
    Ok(match part {
        Part::Bytes(bytes) => Box::new(&bytes[..]),
        Part::File(_) if part.is_empty() => Box::new(io::empty()),
        Part::File(slice) => {
            let file = open_current(&slice.file).map_err(|it| error(named(&slice.file, &it)))?;
            Box::new(SliceReader { file, slice, position: slice.position })
        }
    })
}

pub(crate) fn error(cause: io::Error) -> RemoteError {
    let message = format!("cannot read the source: {cause}");
    match cause.kind() {
        ErrorKind::NotFound | ErrorKind::UnexpectedEof => not_found(message),
        _ => unavailable(message),
    }
}

/// After a concurrent rename, the old path may have named another file.
fn open_current(file: &FileRef) -> io::Result<File> {
    loop {
        let path = file.path();
        let opened = File::open(&path);
        if Arc::ptr_eq(&path, &file.path()) {
            return opened;
        }
    }
}

fn named(file: &FileRef, cause: &io::Error) -> io::Error {
    io::Error::new(cause.kind(), format!("{}: {cause}", file.path().display()))
}

struct SliceReader<'a> {
    file: File,
    slice: &'a FileSlice,
    position: u64,
}

impl SliceReader<'_> {
    fn read_checked(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let end = self.slice.position + u64::from(self.slice.length);
        let wanted = buffer.len().min((end - self.position) as usize);
        let length = self.file.read_at(&mut buffer[..wanted], self.position)?;
        let is_deleted = self.slice.file.path().extension().is_some_and(|it| it == "deleted");
        // A read that overlaps a truncation can return zeros.
        if self.file.metadata()?.len() < end || is_deleted || self.slice.file.is_revoked() {
            return Err(io::Error::new(ErrorKind::NotFound, "it was truncated or deleted"));
        }
        self.position += length as u64;
        Ok(length)
    }
}

impl Read for SliceReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.read_checked(buffer).map_err(|cause| named(&self.slice.file, &cause))
    }
}
