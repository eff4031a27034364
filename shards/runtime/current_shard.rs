//! The shard that a thread runs, for the report of a panic.
//!
//! The thread's name does not identify it, because several shards can have the same CPU.

use std::cell::Cell;

use io_api::ShardId;

thread_local! {
    static CURRENT: Cell<Option<ShardId>> = const { Cell::new(None) };
}

/// The shard that this thread runs, if any.
pub fn current_shard() -> Option<ShardId> {
    CURRENT.get()
}

pub(crate) fn set_current_shard(shard: ShardId) {
    CURRENT.set(Some(shard));
}
