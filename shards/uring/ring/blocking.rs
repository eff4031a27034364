//! File operations as blocking system calls.

use std::io;
use std::num::NonZeroU64;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};

use api::Advice;
use bytes::BytesMut;
use rustix::fs;

use crate::error::{checked, retry};
use crate::file::{OpenFile, file_offset};
use crate::operation::{Completion, Operation, WRITE_BACK_FLAGS};

/// The result of an operation, and the buffer if it was a read.
pub(super) struct Outcome {
    pub(super) result: io::Result<u32>,
    pub(super) buffer: Option<BytesMut>,
}

impl Outcome {
    pub(super) fn into_completion<U>(self, user: U) -> Completion<U> {
        Completion { user, result: self.result, accepted: None, buffer: self.buffer, more: false }
    }
}

impl From<io::Result<u32>> for Outcome {
    fn from(result: io::Result<u32>) -> Self {
        Self { result, buffer: None }
    }
}

/// Also drops the operation's file, because closing a deleted one can wait for the disk.
pub(super) fn perform(operation: Operation) -> Outcome {
    let result = match operation {
        Operation::Read { file, mut buffer, position, length } => {
            let result = file.read(&mut buffer, position, length as usize);
            return Outcome { result: result.map(|read| read as u32), buffer: Some(buffer) };
        }
        Operation::SyncData(file) => retry(|| fs::fdatasync(&*file)),
        Operation::WriteBack { file, position, length } => write_back(&file, position, length),
        Operation::Allocate { file, position, length } => file.allocate(position, length),
        Operation::Truncate { file, length } => file.truncate(length),
        Operation::Close(descriptor) => {
            // SAFETY: `Operation::close` took the descriptor from its only owner.
            drop(unsafe { OwnedFd::from_raw_fd(descriptor) });
            Ok(())
        }
        Operation::Advise { file, position, length, advice } => {
            let advice = match advice {
                Advice::WillNeed => fs::Advice::WillNeed,
                Advice::DontNeed => fs::Advice::DontNeed,
            };
            retry(|| fs::fadvise(&*file, position, NonZeroU64::new(length), advice))
        }
        Operation::PollReadable(_)
        | Operation::AwaitWritable(_)
        | Operation::PollEventFd(_)
        | Operation::Accept(_) => unreachable!("{operation:?} is not a file operation"),
    };
    result.map(|()| 0).into()
}

fn write_back(file: &OpenFile, position: u64, length: u32) -> io::Result<()> {
    let (fd, offset) = (file.as_fd().as_raw_fd(), file_offset(position)?);
    let call = || {
        // SAFETY: the call takes only numbers, and the file stays open during it.
        let result = unsafe { libc::sync_file_range(fd, offset, length.into(), WRITE_BACK_FLAGS) };
        checked(result as isize)
    };
    retry(call).map(drop)
}
