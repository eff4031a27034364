//! Packages of Debian 12, unpacked into a cache instead of installed.

use std::path::PathBuf;
use std::process::Command;

use super::{Architecture, output};
use crate::workspace_root;

pub(super) const RELEASE: &str = "bookworm";

/// The libraries with which a binary of another architecture links and runs.
pub(super) fn libraries(architecture: Architecture) -> Result<PathBuf, String> {
    unpack("libraries", architecture, "libssl-dev libzstd-dev libgcc-s1")
}

/// Returns a directory with the packages and their dependencies. In `selection`, `--only` may
/// follow the packages, with prefixes of those to keep.
pub(super) fn unpack(
    name: &str,
    architecture: Architecture,
    selection: &str,
) -> Result<PathBuf, String> {
    eprintln!("updating Debian's {} packages for `{name}`", architecture.debian_name());
    let mut python = Command::new("python3");
    python.arg(workspace_root().join("tests/harness/python/debian_unpack.py"));
    python.args([name, RELEASE, architecture.debian_name()]).args(selection.split(' '));
    Ok(output(&mut python)?.trim_end().into())
}
