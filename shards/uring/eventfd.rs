//! An eventfd, with which any thread can wake one that sleeps in its ring.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::event::{EventfdFlags, eventfd};

use crate::error::retry;

/// A non-blocking `eventfd`. A ring polls it, and any thread may notify it.
#[derive(Debug)]
pub struct EventFd(OwnedFd);

impl EventFd {
    /// Creates an eventfd with a count of zero.
    ///
    /// # Errors
    /// The open file limit is reached.
    pub fn new() -> io::Result<Self> {
        Ok(Self(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?))
    }

    /// Wakes the polling thread. The counter is never read: it cannot reach 2⁶⁴ in practice.
    pub fn notify(&self) {
        let result = retry(|| rustix::io::write(&self.0, &1_u64.to_ne_bytes()));
        debug_assert!(result.is_ok(), "eventfd write failed: {result:?}");
    }
}

impl AsFd for EventFd {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
