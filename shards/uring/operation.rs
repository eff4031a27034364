//! Asynchronous operations and their completions.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, IntoRawFd, OwnedFd, RawFd};
use std::sync::Arc;

use api::Advice;
use base::Token;
use bytes::BytesMut;
use io_uring::{opcode, squeue, types};

use crate::eventfd::EventFd;
use crate::file::OpenFile;
use crate::socket::{Listener, Socket};

/// A write-back starts the range's writes and waits for them.
pub(crate) const WRITE_BACK_FLAGS: u32 = libc::SYNC_FILE_RANGE_WAIT_BEFORE
    | libc::SYNC_FILE_RANGE_WRITE
    | libc::SYNC_FILE_RANGE_WAIT_AFTER;

/// An asynchronous operation. It owns its resources until its last completion, even if cancelled.
#[derive(Debug)]
pub enum Operation {
    /// A multishot poll for input, end of stream or a reset. The result is a mask of `POLL…` bits.
    /// It is edge-triggered: unread input is not reported again. glommio reports it twice more, and
    /// only the last completion has the full mask.
    PollReadable(Arc<Socket>),
    /// A one-shot poll for space in the send buffer, or a failure of the connection.
    AwaitWritable(Arc<Socket>),
    /// A multishot poll for notifications of an eventfd.
    PollEventFd(Arc<EventFd>),
    /// A multishot accept.
    Accept(Arc<Listener>),
    /// Appends up to `length` bytes at `position` to the spare capacity of `buffer`.
    Read {
        /// The file to read.
        file: Arc<OpenFile>,
        /// The destination, returned with the completion.
        buffer: BytesMut,
        /// The first byte.
        position: u64,
        /// The maximum length in bytes.
        length: u32,
    },
    /// `fdatasync`.
    SyncData(Arc<OpenFile>),
    /// `sync_file_range`: writes a range's dirty pages without a journal commit.
    WriteBack {
        /// The file that has the range.
        file: Arc<OpenFile>,
        /// The first byte.
        position: u64,
        /// The length in bytes.
        length: u32,
    },
    /// `fallocate` with `KEEP_SIZE`. It may read block bitmaps, and blocks the file's writers.
    Allocate {
        /// The file that has the range.
        file: Arc<OpenFile>,
        /// The first byte.
        position: u64,
        /// The length in bytes.
        length: u64,
    },
    /// `ftruncate`. Freeing the space can wait for the disk.
    Truncate {
        /// The file to truncate.
        file: Arc<OpenFile>,
        /// The length in bytes.
        length: u64,
    },
    /// Closes a descriptor on another thread, because the last close of an unlinked file frees its
    /// space and can block. Use [`Operation::close`].
    Close(RawFd),
    /// `posix_fadvise`.
    Advise {
        /// The file that has the range.
        file: Arc<OpenFile>,
        /// The first byte.
        position: u64,
        /// The length in bytes; 0 means up to the end of the file.
        length: u64,
        /// The expected access.
        advice: Advice,
    },
}

/// Identifies an operation in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OperationId(pub(crate) Token);

/// A result of an operation. A multishot operation has many.
#[derive(Debug)]
pub struct Completion<U> {
    /// The user data passed to [`crate::Ring::start`].
    pub user: U,
    /// A byte count or a poll mask. A cancelled operation fails with `ECANCELED` or `EINTR`.
    pub result: io::Result<u32>,
    /// The connection that was accepted.
    pub accepted: Option<OwnedFd>,
    /// The buffer of a read, with the data appended.
    pub buffer: Option<BytesMut>,
    /// Whether more completions follow. Otherwise the [`OperationId`] is now invalid.
    pub more: bool,
}

impl<U> Completion<U> {
    /// A successful completion of a multishot operation that stays armed.
    pub(crate) fn repeated(user: U, result: u32) -> Self {
        Self { user, result: Ok(result), accepted: None, buffer: None, more: true }
    }
}

#[derive(Debug)]
pub(crate) struct InFlight<U> {
    pub(crate) operation: Operation,
    pub(crate) user: U,
}

impl Operation {
    /// An operation that takes ownership of a file's descriptor and closes it on another thread.
    pub fn close(file: File) -> Self {
        Self::Close(file.into_raw_fd())
    }

    /// The poll bits of a connection that has failed or is closed in both directions.
    pub const POLL_BROKEN: u32 = (libc::POLLERR | libc::POLLHUP) as u32;
    /// The poll bits of a connection on which the peer will send no more.
    pub const POLL_PEER_CLOSED: u32 = libc::POLLRDHUP as u32 | Self::POLL_BROKEN;

    /// The submission queue entry. It points into `self`, which must not be dropped, nor its buffer
    /// changed, before the last completion.
    pub(crate) fn entry(&mut self) -> squeue::Entry {
        match self {
            Self::PollReadable(socket) => poll(&**socket, libc::POLLIN | libc::POLLRDHUP, true),
            Self::AwaitWritable(socket) => poll(&**socket, libc::POLLOUT, false),
            Self::PollEventFd(eventfd) => poll(&**eventfd, libc::POLLIN, true),
            Self::Accept(listener) => opcode::AcceptMulti::new(fd(&**listener))
                .flags(libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC)
                .build(),
            Self::Read { file, buffer, position, length } => {
                let spare = buffer.spare_capacity_mut();
                let length = u32::try_from(spare.len()).unwrap_or(u32::MAX).min(*length);
                opcode::Read::new(fd(&**file), spare.as_mut_ptr().cast(), length)
                    .offset(*position)
                    .build()
            }
            Self::SyncData(file) => {
                opcode::Fsync::new(fd(&**file)).flags(types::FsyncFlags::DATASYNC).build()
            }
            Self::WriteBack { file, position, length } => {
                opcode::SyncFileRange::new(fd(&**file), *length)
                    .offset(*position)
                    .flags(WRITE_BACK_FLAGS)
                    .build()
            }
            Self::Allocate { file, position, length } => {
                opcode::Fallocate::new(fd(&**file), *length)
                    .offset(*position)
                    .mode(libc::FALLOC_FL_KEEP_SIZE)
                    .build()
            }
            Self::Truncate { file, length } => opcode::Ftruncate::new(fd(&**file), *length).build(),
            Self::Close(descriptor) => {
                opcode::Close::new(types::Fd(*descriptor)).build().flags(squeue::Flags::ASYNC)
            }
            Self::Advise { file, position, length, advice } => {
                let advice = match advice {
                    Advice::WillNeed => libc::POSIX_FADV_WILLNEED,
                    Advice::DontNeed => libc::POSIX_FADV_DONTNEED,
                };
                // The entry has 32 bits for the length, so a longer range is clamped.
                let length = i64::from(u32::try_from(*length).unwrap_or(u32::MAX));
                opcode::Fadvise::new(fd(&**file), length, advice).offset(*position).build()
            }
        }
    }
}

fn fd(source: &impl AsFd) -> types::Fd {
    types::Fd(source.as_fd().as_raw_fd())
}

fn poll(source: &impl AsFd, mask: libc::c_short, is_multishot: bool) -> squeue::Entry {
    opcode::PollAdd::new(fd(source), mask as u32).multi(is_multishot).build()
}
