//! Runs the programs of a development command.

use std::process::Command;

/// Runs `command` with this program's output streams. An error message calls it `what`.
pub(crate) fn succeed(command: &mut Command, what: &str) -> Result<(), String> {
    let status = command.status().map_err(|error| format!("starting `{what}`: {error}"))?;
    if status.success() { Ok(()) } else { Err(format!("`{what}` failed ({status})")) }
}
