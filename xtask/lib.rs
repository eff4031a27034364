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

pub use harness::{cargo, in_workspace, workspace_root};
