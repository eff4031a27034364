//! `--detach`. The command runs in a child process from the start, so that it plans, asks and reads
//! its files only once. The child leaves the terminal when its moves have begun, and the parent
//! then exits.

use std::env;
use std::io::Read;
use std::process::{Command, Stdio};

use client::Result;
use rustix::process::{Pid, getpid, getsid};

use crate::error::fatal;
use crate::report::Report;
use crate::terminal;

/// Set in the child.
const VARIABLE: &str = "CORELANE_DETACHING";

/// Runs this command in a child until that detaches or exits. `None` in the child itself.
pub(crate) fn run_detached() -> Option<Result<Report>> {
    env::var_os(VARIABLE).is_none().then(run_child)
}

/// Does nothing without `--detach`, or a second time.
pub(crate) fn leave_terminal() -> Result<()> {
    if env::var_os(VARIABLE).is_some() && !is_detached() {
        uring::leave_terminal().map_err(|error| fatal(format!("cannot detach: {error}")))?;
    }
    Ok(())
}

pub(super) fn is_detached() -> bool {
    env::var_os(VARIABLE).is_some() && getsid(None) == Ok(getpid())
}

fn run_child() -> Result<Report> {
    let failed = |error| fatal(format!("cannot run the background process: {error}"));
    let mut command = Command::new(env::current_exe().map_err(failed)?);
    command.args(env::args_os().skip(1)).env(VARIABLE, "1").stdout(Stdio::piped());
    let (mut child, mut output) = (command.spawn().map_err(failed)?, Vec::new());
    child.stdout.take().expect("it is piped").read_to_end(&mut output).map_err(failed)?;
    let (pid, mut report) = (Pid::from_child(&child), Report::default());
    if getsid(Some(pid)) == Ok(pid) {
        terminal::note(
            "The moves continue in the background. `cluster reassign status` shows them, and \
             `cluster rebalance --cancel` reverts them.",
        );
        report.field("pid", child.id());
    } else {
        terminal::print(&output)?;
        let code = child.wait().map_err(failed)?.code();
        report.exit_status = code.and_then(|it| it.try_into().ok()).unwrap_or(1);
    }
    Ok(report)
}
