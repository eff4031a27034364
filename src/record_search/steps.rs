//! The requests and results of the console's search for records (decision 0072).

use std::sync::Arc;

use base::{SortedMap, TopicId};
use cluster_state::RecordPreview;

use crate::filter::Filter;

/// One bounded step of a search.
#[derive(Clone, Debug)]
pub enum SearchRequest {
    /// The first step.
    Start(Arc<SearchQuery>),
    /// The step after the one that returned this cursor.
    Continue(u64),
}

/// The parameters of a search.
#[derive(Debug, Default)]
pub struct SearchQuery {
    /// The records to return.
    pub filter: Filter,
    /// Empty for all partitions.
    pub partitions: Vec<i32>,
    /// Whether it reads the records that arrive after its first step, instead of the earlier ones.
    pub is_tail: bool,
}

impl SearchQuery {
    /// Whether it returns every match, oldest first. Otherwise a step keeps only its newest.
    pub fn is_exhaustive(&self) -> bool {
        !self.is_tail && !self.filter.is_empty()
    }
}

/// A topic at the time of a step.
#[derive(Debug)]
pub struct SearchedTopic {
    /// The name.
    pub name: Arc<str>,
    /// Distinguishes it from a deleted topic of that name.
    pub id: TopicId,
    /// By partition index. None if the partition is offline.
    pub leaders: SortedMap<i32, Option<i32>>,
}

/// The result of one step.
#[derive(Debug, Default)]
pub struct SearchPage {
    /// By timestamp.
    pub records: Vec<FoundRecord>,
    /// None once every partition is finished.
    pub cursor: Option<u64>,
    /// The offsets by which the step has advanced.
    pub searched_offsets: u64,
    /// The size of the batches that it has fetched.
    pub fetched_bytes: u64,
    /// The offsets up to the ends of the unfinished partitions, as far as those are known.
    pub remaining_offsets: u64,
    /// The unfinished partitions that have not failed in this step.
    pub pending_partitions: usize,
    /// The partitions whose rest is left unread, because they are past the end time.
    pub partitions_past_end: usize,
    /// The records that were left out in favour of newer ones.
    pub omitted_records: u64,
    /// The offsets that were deleted before the search reached them.
    pub deleted_offsets: u64,
    /// The partitions that could not be read, by reason. The next step tries them again.
    pub failures: SortedMap<String, Vec<i32>>,
}

/// A record that matches, or a placeholder for records that cannot be read.
#[derive(Debug)]
pub struct FoundRecord {
    /// The partition index.
    pub partition: i32,
    /// Whether it is at or above the last stable offset.
    pub is_unstable: bool,
    /// The record.
    pub preview: RecordPreview,
}
