//! The shard whose code a thread is running, for the report of a panic.
//!
//! The thread's name does not identify it: a core can host several shards.

use std::cell::Cell;

use io_api::ShardId;

thread_local! {
    static CURRENT: Cell<Option<ShardId>> = const { Cell::new(None) };
}

/// The shard whose state machine this thread is running, or `None` in the runtime's own code and
/// on other threads.
pub fn current_shard() -> Option<ShardId> {
    CURRENT.get()
}

/// Calls into the state machine of `shard`.
#[inline]
pub(crate) fn as_shard<T>(shard: ShardId, call: impl FnOnce() -> T) -> T {
    // `LocalKey::set` would take the path that initialises the key.
    CURRENT.with(|current| current.set(Some(shard)));
    let result = call();
    CURRENT.with(|current| current.set(None));
    result
}
