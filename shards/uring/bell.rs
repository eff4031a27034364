//! A bell: how a thread that has no ring wakes one that sleeps in its ring.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::event::{EventfdFlags, eventfd};

use crate::error::retry;

/// An event counter of the kernel (`eventfd`). A ring watches it; any thread rings it.
#[derive(Debug)]
pub struct Bell(OwnedFd);

impl Bell {
    /// A bell that has not rung.
    ///
    /// # Errors
    /// When the process has as many open files as it may.
    pub fn new() -> io::Result<Self> {
        Ok(Self(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?))
    }

    /// Wakes whoever watches it. A bell that has rung 2⁶⁴ times would ring no more.
    pub fn ring(&self) {
        let result = retry(|| rustix::io::write(&self.0, &1_u64.to_ne_bytes()));
        debug_assert!(result.is_ok(), "eventfd write failed: {result:?}");
    }
}

impl AsFd for Bell {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
