//! Finds the node that `corelane cluster safe-stop --pid` names.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use clap::Parser;
use commands::LocalNode;

use crate::cli::{Cli, Command};
use crate::{configuration, container, local_node};

/// Loads the configuration as the process did, from its command line.
#[allow(clippy::disallowed_methods, reason = "no machine runs in this process")]
pub(crate) fn node_of_process(pid: u32) -> Result<LocalNode, String> {
    let line = std::fs::read(format!("/proc/{pid}/cmdline"))
        .map_err(|error| format!("cannot read the command line of process {pid}: {error}"))?;
    let words = line.strip_suffix(&[0]).unwrap_or(&line).split(|byte| *byte == 0);
    // The node has logged the warnings.
    let config = match Cli::try_parse_from(words.map(OsStr::from_bytes)).map(|it| it.command) {
        Ok(Command::Start(it)) => configuration::load(&it.file, &it.settings, &mut drop)?,
        Ok(Command::Container(it)) => container::config(&it)?,
        _ => return Err(format!("process {pid} is not `corelane start` or `corelane container`")),
    };
    local_node::of(&config)
}
