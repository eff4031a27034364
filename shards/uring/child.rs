//! Child processes that never outlive their parent, and one that outlives its terminal.

use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::process::{CommandExt, parent_id};
use std::process::{Child, Command};

use rustix::fs::{FileType, Mode, OFlags};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process, set_parent_process_death_signal};

use crate::error::checked;

/// Starts a process that the kernel kills when the calling thread ends, even by SIGKILL.
///
/// # Errors
/// As [`Command::spawn`].
pub fn spawn_dependent(command: &mut Command) -> io::Result<Child> {
    let parent = std::process::id();
    let die_with_parent = move || {
        set_parent_process_death_signal(Some(Signal::KILL))?;
        // SAFETY: no handler is installed. `terminate` must work even if the parent ignores this.
        unsafe { libc::signal(libc::SIGTERM, libc::SIG_DFL) };
        // A parent that died before the call sends no signal.
        if parent_id() == parent { Ok(()) } else { Err(Errno::SRCH.into()) }
    };
    // SAFETY: the closure makes three system calls, and neither allocates nor takes a lock.
    unsafe { command.pre_exec(die_with_parent) }.spawn()
}

/// Sends SIGTERM to a child, and resumes it if it is paused. Does nothing if it has exited.
///
/// # Errors
/// When the kernel refuses the signal.
pub fn terminate(child: &mut Child) -> io::Result<()> {
    if child.try_wait()?.is_some() {
        return Ok(());
    }
    for signal in [Signal::TERM, Signal::CONT] {
        // The child is not reaped yet, so its pid cannot have been reused.
        kill_process(Pid::from_child(child), signal)?;
    }
    Ok(())
}

/// Moves this process into a session of its own, and connects its standard streams to `/dev/null`.
/// Standard error stays if it is a regular file.
///
/// # Errors
/// The process leads a process group, or `/dev/null` cannot be opened.
pub fn leave_terminal() -> io::Result<()> {
    let null = rustix::fs::open("/dev/null", OFlags::RDWR | OFlags::CLOEXEC, Mode::empty())?;
    rustix::process::setsid()?;
    let kind = FileType::from_raw_mode(rustix::fs::fstat(io::stderr())?.st_mode);
    let stderr = (kind != FileType::RegularFile).then_some(libc::STDERR_FILENO);
    for stream in [libc::STDIN_FILENO].into_iter().chain(stderr).chain([libc::STDOUT_FILENO]) {
        // SAFETY: the standard streams have no owner that could close them, and stay open.
        checked(unsafe { libc::dup2(null.as_raw_fd(), stream) } as isize)?;
    }
    Ok(())
}
