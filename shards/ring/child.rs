//! Child processes that never outlive their parent.

use std::io;
use std::os::unix::process::{CommandExt, parent_id};
use std::process::{Child, Command};

use crate::error::checked;

/// Starts a process that the kernel kills when the calling thread ends, even by SIGKILL.
///
/// # Errors
/// As [`Command::spawn`].
pub fn spawn_dependent(command: &mut Command) -> io::Result<Child> {
    let parent = std::process::id();
    let die_with_parent = move || {
        // SAFETY: this option takes a signal number and touches no memory.
        let code = unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as libc::c_ulong) };
        checked(code as isize)?;
        // A parent that died before the call sends no signal.
        if parent_id() == parent { Ok(()) } else { Err(io::Error::from_raw_os_error(libc::ESRCH)) }
    };
    // SAFETY: the closure makes two system calls, and neither allocates nor takes a lock.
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
    for signal in [libc::SIGTERM, libc::SIGCONT] {
        // SAFETY: the call touches no memory. The child is not reaped, so the pid is still its own.
        checked(unsafe { libc::kill(child.id().cast_signed(), signal) } as isize)?;
    }
    Ok(())
}
