//! An epoll instance, with timeouts finer than a millisecond where the kernel has them.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::time::Duration;

use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};

use crate::error::checked;
use crate::ring::Wait;

/// Events taken in one call. The kernel keeps the rest for the next.
const EVENTS_MAX: usize = 1024;
/// A longer wait ends early, so that its milliseconds fit `epoll_pwait`'s argument.
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 60 * 60);

pub(super) struct Poller {
    epoll: OwnedFd,
    events: Box<[Event]>,
    /// Kernels before 5.11 and older seccomp profiles lack `epoll_pwait2`.
    has_pwait2: bool,
}

impl Poller {
    pub(super) fn new() -> io::Result<Self> {
        let empty = Event { flags: EventFlags::empty(), data: EventData::new_u64(0) };
        let events = vec![empty; EVENTS_MAX].into();
        Ok(Self { epoll: epoll::create(CreateFlags::CLOEXEC)?, events, has_pwait2: true })
    }

    pub(super) fn add(&self, fd: BorrowedFd<'_>, flags: EventFlags) -> io::Result<()> {
        Ok(epoll::add(&self.epoll, fd, data(fd), flags)?)
    }

    pub(super) fn modify(&self, fd: BorrowedFd<'_>, flags: EventFlags) -> io::Result<()> {
        Ok(epoll::modify(&self.epoll, fd, data(fd), flags)?)
    }

    pub(super) fn delete(&self, fd: BorrowedFd<'_>) {
        let result = epoll::delete(&self.epoll, fd);
        debug_assert!(result.is_ok(), "only registered descriptors are deleted: {result:?}");
    }

    /// Returns the number of events. A signal ends the wait without any.
    pub(super) fn wait(&mut self, wait: Wait) -> io::Result<usize> {
        let result = match wait {
            Wait::No => self.wait_millis(Some(Duration::ZERO)),
            Wait::AtMost(timeout) => self.wait_at_most(timeout.min(TIMEOUT_MAX)),
            Wait::Forever => self.wait_millis(None),
        };
        match result {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(0),
            result => result,
        }
    }

    /// An event of the last wait.
    #[inline]
    pub(super) fn event(&self, index: usize) -> (RawFd, EventFlags) {
        let Event { flags, data } = self.events[index];
        (data.u64() as RawFd, flags)
    }

    fn wait_at_most(&mut self, timeout: Duration) -> io::Result<usize> {
        if self.has_pwait2 {
            match self.wait_nanos(timeout) {
                Err(error) if error.kind() != io::ErrorKind::Interrupted => self.has_pwait2 = false,
                result => return result,
            }
        }
        self.wait_millis(Some(timeout))
    }

    /// Rounds the timeout up to milliseconds.
    #[inline]
    fn wait_millis(&mut self, timeout: Option<Duration>) -> io::Result<usize> {
        let timeout = timeout.map(Timespec::try_from).transpose().map_err(io::Error::other)?;
        Ok(epoll::wait(&self.epoll, &mut self.events[..], timeout.as_ref())?)
    }

    fn wait_nanos(&mut self, timeout: Duration) -> io::Result<usize> {
        let timeout = [timeout.as_secs(), u64::from(timeout.subsec_nanos())];
        let (events, count) = (self.events.as_mut_ptr(), self.events.len());
        let (epoll, no_mask) = (self.epoll.as_raw_fd(), std::ptr::null::<libc::sigset_t>());
        // SAFETY: `Event` and the array have the layouts of the kernel's `epoll_event` and
        // `__kernel_timespec`. Both outlive the call, which writes at most `count` events.
        let result = unsafe {
            let timeout = timeout.as_ptr();
            libc::syscall(libc::SYS_epoll_pwait2, epoll, events, count, timeout, no_mask, 0_usize)
        };
        checked(result as isize)
    }
}

impl AsFd for Poller {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.epoll.as_fd()
    }
}

fn data(fd: BorrowedFd<'_>) -> EventData {
    EventData::new_u64(fd.as_raw_fd() as u64)
}
