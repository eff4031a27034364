//! The [summary](crate::LogSummary) that a closed log leaves, and its use at the next start.

use bytes::Bytes;

use super::Log;
use crate::index::IndexPart;
use crate::lifecycle::{LogState, Operation};
use crate::names;
use crate::summary::{END_BYTES_MAX, FileEnd, LogSummary};

impl Log {
    /// What [`crate::Directory::close`] stores for a closed log. It comes from memory, because the
    /// page cache may have lost the files long ago.
    pub fn summary(&self) -> Option<Bytes> {
        if self.state() != LogState::Closed || self.segments.is_empty() {
            return None;
        }
        let (active, end) = (self.segments.active_as_rolled(), self.end_offset());
        let mut index = active.index;
        index.release(index.entries());
        let indexes = index.parts(index.entries()).map(|part| {
            let IndexPart { extension, position, content } = part;
            FileEnd { name: names::segment_name(active.base, extension), position, content }
        });
        let whole = |name, content| FileEnd { name, position: 0, content };
        let epochs = whole(names::LEADER_EPOCH_CHECKPOINT.to_owned(), self.epochs.stored());
        let snapshot = self.producers.format_small_snapshot(END_BYTES_MAX);
        let snapshot = snapshot.map(|it| whole(names::segment_name(end, names::SNAPSHOT), it));
        let ends = indexes.into_iter().chain([epochs]).chain(snapshot).collect();
        let (topic_id, first_timestamp) = (self.topic_id, self.segments.first_timestamp());
        Some(LogSummary { topic_id, first_timestamp, ends }.encode())
    }

    /// Follows [`Log::open`], with the log's entry of [`crate::FoundDirectory::summaries`].
    pub fn use_summary(&mut self, stored: Bytes) {
        if let Some(Operation::Recovering(recovery)) = self.lifecycle.operation_mut() {
            recovery.use_summary(stored);
        }
    }
}
