//! The development commands of `cargo xtask`: tests, lints, packaging and code generation.
//!
//! In the workspace it depends only on `schema` and `harness`, so it builds when the broker does
//! not.
#![allow(
    clippy::disallowed_methods,
    reason = "development commands use files, processes and clocks"
)]
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "command-line output")]

pub mod campaign;
pub mod config_keys;
pub mod dist;
pub mod prerequisites;
mod process;
pub mod schemas;
pub mod sim;
pub mod test;
pub mod tidy;
pub mod tree;

pub use harness::{cargo, in_workspace, workspace_root};
