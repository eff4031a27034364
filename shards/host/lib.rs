//! The binary's allocator, and the runtime's event loop instantiated for a node's message type.
//!
//! Every request passes through both. Compiling them here lets the command line be built without
//! optimisation (decision 0039). Depends on: `runtime`, `shard_messages`, `uring`. Deliberately
//! absent: the state machines, so that a change to them does not recompile this crate.

pub mod allocator;

use runtime::NodeSpec;
use shard_messages::Message;

/// [`runtime::run`] for a node's machines.
///
/// # Errors
/// As [`runtime::run`], or the allocator's thread cannot start.
#[inline(never)]
pub fn run(spec: NodeSpec<Message>) -> Result<(), String> {
    allocator::start_thread()?;
    runtime::run(spec)
}
