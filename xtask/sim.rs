//! `cargo xtask sim`: builds the simulator with its optimised profile and runs it.

/// Runs the simulator with these arguments. Returns its exit code.
///
/// # Errors
/// If cargo cannot be started or was ended by a signal.
pub fn run(arguments: &[String]) -> Result<u8, String> {
    let mut command = crate::cargo();
    command.args(["run", "--quiet", "--profile", "sim", "--package", "sim", "--"]);
    command.args(arguments);
    let status = command.status().map_err(|error| format!("starting cargo: {error}"))?;
    let code = status.code().ok_or_else(|| format!("the simulator was killed: {status}"))?;
    Ok(u8::try_from(code).unwrap_or(u8::MAX))
}
