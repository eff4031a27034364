//! Frees large blocks of memory on a thread of their own.
//!
//! The kernel takes about 60 µs per megabyte to unmap a block. Without this, the shard that drops
//! the last batch of a request of 100 MB would stop for 6 ms.

use std::alloc::{GlobalAlloc, Layout};
use std::io;
use std::sync::OnceLock;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

/// Unmapping a smaller block takes less than a millisecond.
const BLOCK_BYTES_MIN: usize = 16 << 20;
/// No budget counts the waiting blocks. Beyond this many, a thread frees its block itself.
const WAITING_MAX: usize = 2;

/// Wraps an allocator whose blocks any thread may free.
#[derive(Debug)]
pub struct LargeBlocks<A> {
    inner: A,
    queue: OnceLock<SyncSender<Block>>,
}

/// A block that its owner has given up.
struct Block(*mut u8, Layout);

// SAFETY: nothing else refers to the block, and `GlobalAlloc` lets any thread free it.
unsafe impl Send for Block {}

impl<A: GlobalAlloc + Sync> LargeBlocks<A> {
    /// It behaves like `inner` until [`Self::start_thread`].
    pub const fn new(inner: A) -> Self {
        Self { inner, queue: OnceLock::new() }
    }

    /// Starts the thread, which also calls `purge` once per `interval`. That of a further call ends
    /// at once.
    ///
    /// # Errors
    /// As [`crate::spawn_thread`].
    pub fn start_thread(&'static self, interval: Duration, purge: fn()) -> io::Result<()> {
        let (queue, blocks) = sync_channel(WAITING_MAX);
        crate::spawn_thread("unmap", move || {
            let mut purged_at = Instant::now();
            loop {
                match blocks.recv_timeout(interval.saturating_sub(purged_at.elapsed())) {
                    // SAFETY: `dealloc` has received these arguments, and has not freed the block.
                    Ok(Block(pointer, layout)) => unsafe { self.inner.dealloc(pointer, layout) },
                    Err(RecvTimeoutError::Timeout) => {}
                    Err(RecvTimeoutError::Disconnected) => return,
                }
                if purged_at.elapsed() >= interval {
                    purge();
                    purged_at = Instant::now();
                }
            }
        })?;
        let _ = self.queue.set(queue);
        Ok(())
    }

    /// Returns whether the thread has taken the block.
    #[cold]
    fn hand_over(&self, block: Block) -> bool {
        self.queue.get().is_some_and(|queue| queue.try_send(block).is_ok())
    }
}

// SAFETY: each call reaches `inner` with the caller's arguments, and each block is freed once. The
// channel has no large block of its own, so `dealloc` does not enter it twice.
unsafe impl<A: GlobalAlloc + Sync> GlobalAlloc for LargeBlocks<A> {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller keeps the same contract.
        unsafe { self.inner.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller keeps the same contract.
        unsafe { self.inner.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        // SAFETY: the caller keeps the same contract.
        unsafe { self.inner.realloc(pointer, layout, bytes) }
    }

    // Inlining would repeat the comparison wherever a vector is dropped.
    #[inline(never)]
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        if layout.size() < BLOCK_BYTES_MIN || !self.hand_over(Block(pointer, layout)) {
            // SAFETY: the caller keeps the same contract, and the thread does not have the block.
            unsafe { self.inner.dealloc(pointer, layout) };
        }
    }
}

#[cfg(test)]
mod tests {
    use std::alloc::System;
    use std::sync::Barrier;
    use std::sync::mpsc::{Sender, channel};

    use super::*;

    /// Reports whether the thread frees each block, and then lets it wait at the barrier.
    struct Observed(Sender<bool>, Barrier);

    // SAFETY: each call reaches `System`.
    unsafe impl GlobalAlloc for Observed {
        unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
            // SAFETY: the caller keeps the same contract.
            unsafe { System.alloc(layout) }
        }

        unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
            // SAFETY: the caller keeps the same contract.
            unsafe { System.dealloc(pointer, layout) };
            let is_deferred = std::thread::current().name() == Some("unmap");
            self.0.send(is_deferred).unwrap();
            if is_deferred {
                self.1.wait();
            }
        }
    }

    #[test]
    fn the_thread_frees_large_blocks_unless_its_queue_is_full() {
        let (sender, freed) = channel();
        let allocator = &*Box::leak(Box::new(LargeBlocks::new(Observed(sender, Barrier::new(2)))));
        let free = |bytes| {
            let layout = Layout::array::<u8>(bytes).unwrap();
            // SAFETY: the layout is not empty, and the block is not used.
            unsafe { allocator.dealloc(allocator.alloc(layout), layout) };
        };
        let is_deferred = || freed.recv_timeout(Duration::from_secs(30)).unwrap();
        free(BLOCK_BYTES_MIN);
        allocator.start_thread(Duration::from_secs(1), || {}).unwrap();
        free(BLOCK_BYTES_MIN - 1);
        free(BLOCK_BYTES_MIN);
        assert_eq!([(); 3].map(|()| is_deferred()), [false, false, true]);
        (0..10 * WAITING_MAX).for_each(|_| free(BLOCK_BYTES_MIN));
        assert_eq!(Vec::from_iter(freed.try_iter()), [false; 9 * WAITING_MAX]);
        for _ in 0..WAITING_MAX {
            allocator.inner.1.wait();
            assert!(is_deferred());
        }
    }
}
