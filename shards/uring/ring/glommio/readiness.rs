//! Waits in glommio for input on a descriptor, without reading it.
//!
//! glommio has no such operation, but a new `TcpStream` polls its descriptor, and so does one whose
//! read would block. This holds for 0.9.0, to which the manifest pins it.

use std::io;
use std::mem;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, IntoRawFd, OwnedFd};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use futures_io::AsyncRead;
use glommio::net::TcpStream;
use rustix::process::{Resource, getrlimit};

/// Duplicates take at most this fraction of the limit of open files.
const DUPLICATES_SHARE: u64 = 4;

/// A one-shot poll. It may fire without input. Dropping it cancels it.
pub(super) struct Readiness {
    /// Owns a duplicate of the descriptor, because glommio closes it.
    stream: TcpStream,
    waker: Waker,
}

impl Readiness {
    pub(super) fn new(fd: OwnedFd, waker: Waker) -> Self {
        // SAFETY: the stream is the only owner of the descriptor.
        let stream = unsafe { TcpStream::from_raw_fd(fd.into_raw_fd()) };
        let mut readiness = Self { stream, waker };
        readiness.register_waker();
        readiness
    }

    /// Polls a duplicate of `fd`, unless descriptors are scarce. The kernel assigns the lowest free
    /// number, so a bound on that number bounds the duplicates of all threads.
    pub(super) fn of_duplicate(fd: BorrowedFd<'_>, waker: Waker) -> Option<Self> {
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let duplicate = fd.try_clone_to_owned().ok()?;
        let number = u64::try_from(duplicate.as_raw_fd()).ok()?;
        (number < limit / DUPLICATES_SHARE).then(|| Self::new(duplicate, waker))
    }

    /// Whether a connection has unread input or has ended. Otherwise the poll is armed.
    pub(super) fn check_or_arm(&mut self) -> io::Result<bool> {
        Ok(self.read_nothing()?.is_ready())
    }

    /// Arms a poll that has fired, on a descriptor that is not a connection.
    pub(super) fn restart(&mut self) {
        // The read fails, which frees the poll. The old stream then owns only the descriptor.
        if self.read_nothing().is_ready() {
            // SAFETY: the previous owner of the descriptor is forgotten below.
            let stream = unsafe { TcpStream::from_raw_fd(self.stream.as_raw_fd()) };
            mem::forget(mem::replace(&mut self.stream, stream));
            self.register_waker();
        }
    }

    fn register_waker(&mut self) {
        assert!(self.read_nothing().is_pending(), "a new glommio stream polls before it reads");
    }

    fn read_nothing(&mut self) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_read(&mut Context::from_waker(&self.waker), &mut [])
    }
}
