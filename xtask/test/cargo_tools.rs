//! The Cargo subcommands that the tests need, at pinned versions in `target/tools`.

use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Stdio};

use super::succeed;

/// A Cargo subcommand.
#[derive(Debug)]
pub(super) struct Tool {
    subcommand: &'static str,
    version: &'static str,
}

pub(super) const NEXTEST: Tool = Tool { subcommand: "nextest", version: "0.9.132" };
pub(super) const DENY: Tool = Tool { subcommand: "deny", version: "0.19.0" };

impl Tool {
    /// The command `cargo SUBCOMMAND`. The tool is installed unless `PATH` has this version.
    pub(super) fn command(&self, root: &Path) -> Result<Command, String> {
        let name = format!("cargo-{}", self.subcommand);
        let prefix = root.join("target/tools").join(&name);
        let mut program = prefix.join("bin").join(&name);
        if self.has_version(&name) {
            program = name.into();
        } else if !self.has_version(&program) {
            self.install(&name, &prefix)?;
        }
        let mut command = crate::in_workspace(Command::new(program));
        command.arg(self.subcommand).stdin(Stdio::null());
        Ok(command)
    }

    fn has_version(&self, program: impl AsRef<OsStr>) -> bool {
        let output = Command::new(program).arg("--version").output();
        output.is_ok_and(|output| {
            String::from_utf8_lossy(&output.stdout).split_whitespace().nth(1) == Some(self.version)
        })
    }

    /// Prefers conda-forge's build, because compiling a tool takes minutes.
    fn install(&self, name: &str, prefix: &Path) -> Result<(), String> {
        let version = self.version;
        let mut micromamba = Command::new("micromamba");
        micromamba.args(["create", "--yes", "--quiet", "--override-channels"]);
        micromamba.args(["--channel", "conda-forge", "--prefix"]).arg(prefix);
        micromamba.arg(format!("{name}={version}")).stdin(Stdio::null());
        if micromamba.status().is_ok_and(|status| status.success()) {
            return Ok(());
        }
        println!("compiling {name} {version} into {}; this happens once", prefix.display());
        let mut cargo = crate::cargo();
        cargo.args(["install", "--locked", "--debug", "--force", name, "--version", version]);
        cargo.env("CARGO_PROFILE_DEV_DEBUG", "0").arg("--root").arg(prefix);
        succeed(&mut cargo, &format!("cargo install {name}"))
    }
}
