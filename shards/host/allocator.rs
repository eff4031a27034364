//! The memory allocator, and when it returns memory to the kernel.

use std::ffi::c_long;
use std::sync::Once;
use std::time::Duration;

use mimalloc::sys::{
    mi_option_arena_is_numa_local, mi_option_arena_max_object_size, mi_option_purge_delay,
};
use mimalloc::{Arena, MiMalloc, ReserveOptions};
use uring::LargeBlocks;

#[global_allocator]
static ALLOCATOR: LargeBlocks<MiMalloc> = LargeBlocks::new(MiMalloc);

/// The largest block that is kept for reuse. A replica fetch response of the default size fits.
const REUSED_BLOCK_KIB_MAX: c_long = 12 << 10;

/// How often a node returns the arenas' free pages to the kernel.
const PURGE_INTERVAL: Duration = Duration::from_secs(4);
/// If that has not happened for four times this long, any thread that allocates does it.
const PURGE_DELAY_MS: c_long = 60_000;

/// The address space of a NUMA node's arena. Once that is full, its threads use any other.
const LOCAL_ARENA_BYTES: usize = 4 << 30;
/// Blocks that together exceed the first arena, which has 1 GiB.
const FILLER_BYTES: usize = 2 << 20;
const FILLERS_MAX: usize = 1024;

/// Gives each larger block a mapping of its own. Otherwise a large request would leave each buffer
/// that it outgrows resident for seconds, outside the memory budget.
pub fn configure() {
    mimalloc::option_set(mi_option_arena_max_object_size, REUSED_BLOCK_KIB_MAX);
}

/// Starts the thread that returns such blocks and the arenas' free pages to the kernel. mimalloc
/// would leave the pages to the next thread that allocates, which can stop a shard for 40 ms.
///
/// # Errors
/// The thread cannot start.
pub fn start_thread() -> Result<(), String> {
    let started = ALLOCATOR.start_thread(PURGE_INTERVAL, || mimalloc::collect(true));
    started.map_err(|error| format!("cannot start the thread that frees memory: {error}"))?;
    mimalloc::option_set(mi_option_purge_delay, PURGE_DELAY_MS);
    Ok(())
}

/// Reserves address space for the threads that start on the caller's NUMA node. The kernel places a
/// page where it is first used, but without this a thread would reuse what another node has freed.
pub fn reserve_local_arena() -> Option<Arena> {
    static FILL_FIRST_ARENA: Once = Once::new();
    mimalloc::option_set_enabled(mi_option_arena_is_numa_local, true);
    let options = ReserveOptions { commit: true, ..ReserveOptions::default() };
    let arena = Arena::reserve_from_os(LOCAL_ARENA_BYTES, options)?;
    // The first arena exists before `main`, belongs to no node and is preferred by all threads.
    // Blocks that are never touched take its remaining addresses, but hardly any memory.
    FILL_FIRST_ARENA.call_once(|| {
        let blocks = (0..FILLERS_MAX).map(|_| Vec::<u8>::with_capacity(FILLER_BYTES));
        blocks.take_while(|block| !arena.contains(block.as_ptr())).for_each(std::mem::forget);
    });
    Some(arena)
}

/// Returns the calling thread's free pages to the arenas. mimalloc itself does so only while the
/// thread allocates.
pub fn release() {
    mimalloc::collect(false);
}
