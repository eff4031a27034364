//! Termination signals, received through a signalfd.

use std::io;
use std::mem;
use std::os::fd::{FromRawFd, OwnedFd};

use rustix::event::{PollFd, PollFlags, poll};

use crate::error::{checked, retry};
use crate::eventfd::EventFd;

/// Blocks SIGTERM, SIGINT and SIGHUP in the creating thread, and in the threads that it then
/// starts. An ignored SIGHUP or SIGTERM stays ignored. SIGXFSZ is ignored, so that a write beyond
/// `ulimit -f` fails like one to a full disk instead of killing the process.
#[derive(Debug)]
pub struct Signals {
    descriptor: OwnedFd,
    previous_mask: libc::sigset_t,
}

/// Why [`Signals::wait`] returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WakeReason {
    /// A termination signal arrived.
    Signal,
    /// The eventfd was notified.
    Notified,
}

impl Signals {
    /// Blocks the signals and opens a signalfd for them.
    ///
    /// # Errors
    /// The open file limit is reached.
    pub fn block() -> io::Result<Self> {
        // SAFETY: zeroed sets and actions are valid, they outlive the calls, and `fd` is new.
        unsafe {
            let mut blocked: libc::sigset_t = mem::zeroed();
            let mut previous_mask: libc::sigset_t = mem::zeroed();
            libc::sigemptyset(&mut blocked);
            // A shell ignores SIGINT for every background job of a script, which may still send it.
            libc::sigaddset(&mut blocked, libc::SIGINT);
            // The kernel queues a blocked signal even if it is ignored.
            for signal in [libc::SIGHUP, libc::SIGTERM] {
                let mut action: libc::sigaction = mem::zeroed();
                checked(libc::sigaction(signal, std::ptr::null(), &mut action) as isize)?;
                if action.sa_sigaction != libc::SIG_IGN {
                    libc::sigaddset(&mut blocked, signal);
                }
            }
            let code = libc::pthread_sigmask(libc::SIG_BLOCK, &blocked, &mut previous_mask);
            if code != 0 {
                return Err(io::Error::from_raw_os_error(code));
            }
            if libc::signal(libc::SIGXFSZ, libc::SIG_IGN) == libc::SIG_ERR {
                return Err(io::Error::last_os_error());
            }
            let fd = libc::signalfd(-1, &blocked, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK);
            checked(fd as isize)?;
            Ok(Self { descriptor: OwnedFd::from_raw_fd(fd), previous_mask })
        }
    }

    /// Waits for a signal or a notification of `eventfd`.
    ///
    /// # Errors
    /// The kernel is out of memory.
    pub fn wait(&self, eventfd: &EventFd) -> io::Result<WakeReason> {
        let mut polled =
            [PollFd::new(&self.descriptor, PollFlags::IN), PollFd::new(eventfd, PollFlags::IN)];
        retry(|| poll(&mut polled, None))?;
        if polled[0].revents().is_empty() {
            return Ok(WakeReason::Notified);
        }
        let mut info = [0_u8; mem::size_of::<libc::signalfd_siginfo>()];
        retry(|| rustix::io::read(&self.descriptor, &mut info))?;
        Ok(WakeReason::Signal)
    }
}

/// Starts a detached thread that blocks the termination signals. A thread that took one would kill
/// the process without a graceful shutdown.
///
/// # Errors
/// The open file limit or the task limit is reached.
pub fn spawn_thread(name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<()> {
    // The thread inherits the mask.
    let _blocked = Signals::block()?;
    std::thread::Builder::new().name(name.to_owned()).spawn(run).map(drop)
}

/// Lets the process continue when its terminal hangs up. Must precede [`Signals::block`].
pub fn ignore_hangups() {
    // SAFETY: no handler is installed. The call fails only for an invalid signal.
    unsafe { libc::signal(libc::SIGHUP, libc::SIG_IGN) };
}

impl Drop for Signals {
    fn drop(&mut self) {
        // SAFETY: the set was filled in by the kernel and outlives the call.
        let code = unsafe {
            libc::pthread_sigmask(libc::SIG_SETMASK, &self.previous_mask, std::ptr::null_mut())
        };
        debug_assert_eq!(code, 0, "cannot restore the signal mask");
    }
}
