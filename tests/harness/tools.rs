//! Programs that Debian lacks, installed from conda-forge into `target/tools`.
//!
//! The installer is conda's own Python library, so a machine needs only Python.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::cache;
use crate::child::Child;
use crate::workspace::workspace_root;

const TIMEOUT: Duration = Duration::from_secs(600);
const INSTALLER_PACKAGE: &str = "py-rattler==0.30.0";

/// A program at a pinned version.
#[derive(Debug)]
pub struct Tool {
    name: &'static str,
    package: &'static str,
    version: &'static str,
    /// The arguments with which the program prints its version.
    query: &'static [&'static str],
}

impl Tool {
    /// Runs the tests.
    pub const NEXTEST: Self = Self::new("cargo-nextest", "0.9.132");
    /// Checks the licences and sources of the dependencies.
    pub const DENY: Self = Self::new("cargo-deny", "0.19.0");
    /// Lints the workflow of GitHub Actions.
    pub const ACTIONLINT: Self = Self::new("actionlint", "1.7.12");
    /// The S3 server. The rclone of Debian 12 and 13 has no `serve s3`.
    pub const RCLONE: Self = Self::new("rclone", "1.73.3");
    /// Renders the chart.
    pub const HELM: Self = Self {
        package: "kubernetes-helm",
        query: &["version", "--short"],
        ..Self::new("helm", "4.2.0")
    };

    const fn new(name: &'static str, version: &'static str) -> Self {
        Self { name, package: name, version, query: &["--version"] }
    }

    /// The program on `PATH` if it has the pinned version, or else a copy that is installed once.
    ///
    /// # Errors
    /// The installation fails. The message says what to put on `PATH` instead.
    #[allow(clippy::print_stderr, reason = "a download is announced before it starts")]
    pub fn path(&self) -> Result<PathBuf, String> {
        let Self { name, package, version, query } = self;
        let reported = Child::run(Command::new(name).args(*query), TIMEOUT);
        if reported.is_ok_and(|output| reports_version(&output.stdout, version)) {
            return Ok(name.into());
        }
        let (package, prefix) = (format!("{package}={version}"), directory().join(name));
        let installed = cache::build_once(&prefix, &package, |partial| {
            eprintln!("installing {name} {version} from conda-forge into target/tools");
            install(&package, partial)
        });
        installed.map(|()| prefix.join("bin").join(name)).map_err(|error| {
            format!("cannot install {name}; try again, or put version {version} on PATH: {error}")
        })
    }
}

fn directory() -> PathBuf {
    workspace_root().join("target/tools")
}

/// Whether `text` starts like `1.7.12`, `cargo-deny 0.19.0` or `rclone v1.73.3-DEV`.
fn reports_version(text: &str, version: &str) -> bool {
    let mut words = text.split_whitespace().take(2);
    words.any(|word| word.trim_start_matches('v').split(['-', '+']).next() == Some(version))
}

fn install(package: &str, prefix: &Path) -> Result<(), String> {
    let installer = directory().join("installer");
    // The interpreter of an environment still works after the environment is renamed.
    cache::build_once(&installer, INSTALLER_PACKAGE, |partial| {
        Child::run(Command::new("python3").args(["-m", "venv"]).arg(partial), TIMEOUT)?;
        let mut pip = Command::new(partial.join("bin/python"));
        Child::run(pip.args(["-m", "pip", "install", "--quiet", INSTALLER_PACKAGE]), TIMEOUT)?;
        Ok(())
    })?;
    let mut python = Command::new(installer.join("bin/python"));
    python
        .arg(workspace_root().join("tests/harness/python/conda_install.py"))
        .arg(package)
        .arg(prefix);
    Child::run(&mut python, TIMEOUT).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_pinned_version_is_accepted() {
        for (text, expected) in [
            ("rclone v1.73.3\n- os/type: linux", true),
            ("rclone v1.73.3-DEV", true),
            ("cargo-deny 1.73.3 (abc 2026-01-01)", true),
            ("1.73.3\ninstalled by building from source", true),
            ("v1.73.3+conda-forge+g3e5ed4b", true),
            ("rclone v1.73.30", false),
            ("rclone v1.60.1-DEV", false),
            ("", false),
        ] {
            assert_eq!(reports_version(text, "1.73.3"), expected, "{text}");
        }
    }
}
