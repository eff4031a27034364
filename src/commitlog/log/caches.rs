//! Keeps the caches of a log within its allowance.

use base::SharedMemory;

use super::Log;
use crate::cache_allowance::CacheAllowance;

impl Log {
    /// From now on the log borrows the memory of its caches, beyond a few kilobytes. While it gets
    /// none, recent batches are sent from the file, and older ones need lookups in the index.
    pub fn share_cache_memory(&mut self, memory: &SharedMemory) {
        self.cache_allowance = CacheAllowance::new(Some(memory), self.segments.tuning());
    }

    /// Returns the memory that the caches do not use. That is all of it if no records were read
    /// since the last call.
    pub fn release_unused_caches(&mut self) {
        if !self.cache_allowance.take_was_read() && self.lifecycle.is_idle() {
            self.trim_caches();
            self.searcher.clear_cache();
        }
        self.cache_allowance.shrink_to(self.cache_bytes());
    }

    /// Closes the files of old segments that are not being read, and frees their references and the
    /// results of old lookups.
    pub fn release_old_files(&mut self) {
        self.searcher.release_unused(self.segments.tuning());
        // During a swap or a rename, only its reference knows the path of a file.
        if self.lifecycle.is_idle() && self.cleaner.is_idle() {
            self.segments.release_old_logs(self.sealer.sealed_end(&self.segments));
        }
    }

    /// Follows everything that adds to a cache.
    #[inline(always)]
    pub(super) fn limit_caches(&mut self) {
        if !self.cache_allowance.covers(self.cache_bytes()) {
            self.trim_caches();
        }
    }

    #[inline(always)]
    pub(crate) fn cache_bytes(&self) -> usize {
        self.appended_cache_bytes() + self.searcher.index_bytes()
    }

    /// The memory of the caches that appends fill.
    #[inline(always)]
    pub(super) fn appended_cache_bytes(&self) -> usize {
        self.tail.memory_bytes() + self.segments.position_bytes()
    }

    /// Keeps the positions of the newest batches, and the results that reads may be waiting for.
    #[inline(never)]
    pub(super) fn trim_caches(&mut self) {
        self.tail.clear();
        self.segments.drop_old_positions();
        self.searcher.drop_index_block();
    }
}
