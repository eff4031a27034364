//! Getting a node to run: configuration files, `check`, the container entry point and packages.
//!
//! These are Corelane's own commands, so they run against it whatever the test target is.
#![allow(clippy::unwrap_used, reason = "a failed setup step fails the test")]

mod chart;
mod check;
mod cluster_check;
mod container;
mod loopback;
mod package;

use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Command;

use blackbox::Running;

/// What a node logs once it serves clients.
const RUNNING: &str = "the broker is running";

fn deploy(path: &str) -> PathBuf {
    xtask::workspace_root().join("deploy").join(path)
}

/// A command under `deploy/seccomp.json`, without the system calls that start with `denied`.
fn confined(program: impl AsRef<OsStr>, denied: Option<&str>) -> Command {
    let mut command = Command::new("python3");
    command.arg(xtask::workspace_root().join("tests/python/seccomp.py"));
    command.arg(deploy("seccomp.json")).arg(denied.unwrap_or("-")).arg(program);
    command
}

/// Starts a node with its log on standard output, where [`Running::wait_for`] looks.
fn start_node(command: &Command) -> Running {
    let mut shell = Command::new("sh");
    shell.args(["-c", r#"exec "$0" "$@" 2>&1"#]).arg(command.get_program());
    shell.args(command.get_args());
    shell.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    if let Some(directory) = command.get_current_dir() {
        shell.current_dir(directory);
    }
    Running::start(&mut shell)
}
