//! The memory allocator, and when it returns memory to the kernel.

use std::ffi::c_long;

use mimalloc::MiMalloc;
use mimalloc::sys::mi_option_arena_max_object_size;

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// The largest block that is kept for reuse. A replica fetch response of the default size fits.
const REUSED_BLOCK_KIB_MAX: c_long = 12 << 10;

/// Gives each larger block a mapping of its own. Otherwise a large request would leave each buffer
/// that it outgrows resident for seconds, outside the memory budget.
pub fn configure() {
    mimalloc::option_set(mi_option_arena_max_object_size, REUSED_BLOCK_KIB_MAX);
}

/// Returns the calling thread's free memory. mimalloc itself does so only while a thread allocates.
pub fn release() {
    mimalloc::collect(false);
}
