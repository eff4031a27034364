//! Keeps the write cache of a controller's metadata disk short.
//!
//! A sync ends with a flush of the device's whole cache, so a vote waits for all the records that
//! were written back since the previous sync. Syncing a file that never changes flushes that cache
//! without writing dirty pages or committing a journal.

use std::path::Path;

use api::FileRef;

use crate::setup::Setup;

/// The bytes that a shard appends or writes back between two flushes.
const FLUSH_INTERVAL_BYTES: u64 = 16 << 20;

#[derive(Debug)]
pub(super) struct CacheFlush {
    directory: u16,
    file: FileRef,
    /// The directory's traffic when the last flush started.
    flushed_bytes: u64,
    is_in_flight: bool,
}

impl CacheFlush {
    /// `None` unless the node is a controller whose metadata log is in a log directory.
    pub(super) fn of(setup: &Setup) -> Option<Self> {
        let path = Path::new(&setup.config.metadata_log_dir);
        let (directory, _) = (0..).zip(&*setup.log_directories).find(|(_, it)| it.path == path)?;
        setup.config.roles.controller.then(|| Self::new(directory, path))
    }

    pub(super) fn new(directory: u16, path: &Path) -> Self {
        let file = FileRef::new(path.join("meta.properties"));
        Self { directory, file, flushed_bytes: 0, is_in_flight: false }
    }

    pub(super) fn directory(&self) -> u16 {
        self.directory
    }

    /// The file to sync, if a flush is due. `traffic_bytes` is the directory's running total.
    pub(super) fn poll(&mut self, traffic_bytes: u64) -> Option<FileRef> {
        if self.is_in_flight || traffic_bytes - self.flushed_bytes < FLUSH_INTERVAL_BYTES {
            return None;
        }
        (self.flushed_bytes, self.is_in_flight) = (traffic_bytes, true);
        Some(self.file.clone())
    }

    pub(super) fn on_flushed(&mut self) {
        self.is_in_flight = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flushes_follow_the_traffic_one_at_a_time() {
        let mut flush = CacheFlush::new(0, Path::new("/data"));
        assert_eq!([15, 16, 99].map(|mib| flush.poll(mib << 20).is_some()), [false, true, false]);
        flush.on_flushed();
        assert!(flush.poll(99 << 20).is_some());
        flush.on_flushed();
        assert!(flush.poll(99 << 20).is_none());
    }
}
