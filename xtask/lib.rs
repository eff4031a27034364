//! The project's own commands: what `cargo xtask` runs, as functions.
//!
//! Depends on: nothing of this workspace but `schema` and `harness`, so that it builds and checks
//! a broken tree.
//! Deliberately absent: anything that a running broker needs.
#![allow(
    clippy::disallowed_methods,
    reason = "these commands read files, wait for processes and look at the clock: it is their job"
)]
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "they talk to a person")]

pub mod config_keys;
pub mod dist;
pub mod prerequisites;
pub mod schemas;
pub mod sim;
pub mod test;
pub mod tidy;
pub mod tree;

use std::env;
use std::path::PathBuf;
use std::process::Command;

pub use harness::kafka;

/// The folder of the workspace: where `Cargo.toml`, `xtask/` and `target/` are.
pub fn workspace_root() -> PathBuf {
    let xtask = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    xtask.parent().expect("xtask lies inside the workspace").to_path_buf()
}

/// The cargo that runs this program, so that a pinned toolchain stays the same, in the workspace.
///
/// `cargo run` describes this package in the environment. Some build scripts rerun when those
/// variables change, so with them a direct build and this one would invalidate each other.
pub fn cargo() -> Command {
    let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command.current_dir(workspace_root());
    command
}
