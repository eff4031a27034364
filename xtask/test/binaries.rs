//! The workspace's test binaries, from one build.
//!
//! Cargo resolves features per package selection, so each `cargo test -p …` would compile the
//! shared dependencies again.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

/// An executable that Cargo built.
#[derive(Debug)]
pub(super) struct Binary {
    /// The package's directory.
    pub(super) directory: PathBuf,
    /// The Cargo target's name.
    pub(super) name: String,
    pub(super) path: PathBuf,
    pub(super) is_test: bool,
}

impl Binary {
    /// A command that runs in the package's directory, as under `cargo test`.
    pub(super) fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        command.current_dir(&self.directory).stdin(Stdio::null());
        command
    }

    /// Runs the tests that `arguments` select. Selecting none is an error.
    pub(super) fn run(&self, arguments: &[&str], broker: Option<&Path>) -> Result<(), String> {
        let what = format!("{} {}", self.name, arguments.join(" "));
        let listed = self.command().args(arguments).arg("--list").output();
        let listed = listed.map_err(|error| format!("starting `{what}`: {error}"))?;
        if !String::from_utf8_lossy(&listed.stdout).lines().any(|line| line.ends_with(": test")) {
            return Err(format!("`{what}` selects no test"));
        }
        let mut command = self.command();
        command.args(arguments).envs(broker.map(|path| ("CORELANE_BIN", path)));
        super::succeed(&mut command, &what)
    }
}

/// Builds all programs and tests in the dev profile.
pub(super) fn build(root: &Path) -> Result<Vec<Binary>, String> {
    let mut command = super::cargo_command(root, &["build", "--workspace", "--bins", "--tests"]);
    command.arg("--message-format=json-render-diagnostics").stderr(Stdio::inherit());
    let output = command.output().map_err(|error| format!("starting cargo: {error}"))?;
    if !output.status.success() {
        return Err(format!("building the tests failed ({})", output.status));
    }
    let messages = String::from_utf8_lossy(&output.stdout);
    let mut binaries: Vec<Binary> = messages.lines().filter_map(parse).collect();
    binaries.sort_by_key(|binary| (binary.directory.clone(), binary.name.clone()));
    if !binaries.iter().any(|binary| binary.is_test) {
        return Err("cargo reported no test binary".to_owned());
    }
    Ok(binaries)
}

fn parse(line: &str) -> Option<Binary> {
    let message: Value = serde_json::from_str(line).ok()?;
    Some(Binary {
        path: message["executable"].as_str()?.into(),
        directory: Path::new(message["manifest_path"].as_str()?).parent()?.to_owned(),
        name: message["target"]["name"].as_str()?.to_owned(),
        is_test: message["profile"]["test"].as_bool()?,
    })
}
