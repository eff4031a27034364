//! The parts of the binary that every request passes through: the allocator and the runtime's loop.
//!
//! Both are compiled in the crate that instantiates them. This crate does, so that the command line
//! can be built without optimisation (decision 0039).
//!
//! Depends on: `runtime`, `intercom`. Deliberately absent: the machines, so that a change to them
//! does not recompile it.

pub mod allocator;

use intercom::Message;
use runtime::{NodeSpec, RunError};

/// [`runtime::run`] for a node's machines.
///
/// # Errors
/// As [`runtime::run`].
#[inline(never)]
pub fn run(spec: NodeSpec<Message>) -> Result<(), RunError> {
    runtime::run(spec)
}
