//! The progress of a coordinator's background passes, and the deleted topics that they remove.

use std::sync::Arc;

use base::{Duration, Instant, SortedSet, TopicId};
use coordinator::Position;
use metadata::{Image, TopicChange};
use protocol::Str;

use super::store::{OffsetAndMetadata, OffsetKey, TopicPartition};

/// How long after a rejected append the removal of deleted topics starts again.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// The last group visited and, unless that group is done, its last partition.
pub(super) type Cursor = Option<(Str, Option<TopicPartition>)>;

/// The stages of the removal of deleted topics, in order, each with its last item. Pending offsets
/// come first, because a marker can move one behind the cursor of the next stage.
#[derive(Debug)]
pub(super) enum Stage {
    Pending(Option<OffsetKey>),
    Offsets(Cursor),
    ShareGroups(Option<Str>),
    /// The topics stay hidden until the last slice is committed.
    Committing,
}

#[derive(Debug, Default)]
pub(super) struct DeletedTopics {
    pub(super) ids: SortedSet<TopicId>,
    /// For the offsets that were stored without a topic id.
    names: SortedSet<Arc<str>>,
}

/// The passes in progress.
#[derive(Debug, Default)]
pub(super) struct Sweeper {
    pub(super) removal: Option<(Stage, DeletedTopics)>,
    /// The topics of the next removal.
    pub(super) deleted: DeletedTopics,
    pub(super) expiry: Option<Cursor>,
    pub(super) continue_at: Instant,
    /// The end of the previous slice.
    pub(super) written: Position,
    committed: Position,
}

impl Sweeper {
    /// Starts a pass for expired offsets and groups, unless one is running.
    pub(super) fn start_expiry(&mut self, now: Instant) {
        self.expiry.get_or_insert(None);
        self.continue_at = self.continue_at.max(now);
    }

    pub(super) fn on_metadata_update(&mut self, now: Instant, image: &Image, previous: &Image) {
        for change in image.topics_changed_since(previous) {
            if let TopicChange::Removed(topic) = change {
                self.deleted.ids.insert(topic.id);
                self.deleted.names.insert(Arc::clone(&topic.name));
                self.continue_at = self.continue_at.max(now);
            }
        }
    }

    /// Whether the topic was deleted, and the coordinator may still have state for it.
    pub(super) fn is_deleted(&self, id: TopicId) -> bool {
        self.unswept().any(|it| it.ids.contains(&id))
    }

    /// Whether an offset belongs to such a topic.
    pub(super) fn is_stale(&self, topic: &str, offset: &OffsetAndMetadata) -> bool {
        match offset.topic_id.is_zero() {
            true => self.unswept().any(|it| it.names.contains(topic)),
            false => self.is_deleted(offset.topic_id),
        }
    }

    pub(super) fn on_commit(&mut self, position: Position) {
        self.committed = position;
    }

    /// Tombstones may have been lost. Those of expired offsets wait for the next periodic pass.
    pub(super) fn on_rollback(&mut self, now: Instant, position: Position) {
        if self.written > position {
            (self.written, self.expiry) = (position, None);
            self.continue_at = now + RETRY_BACKOFF;
            if let Some((stage, _)) = &mut self.removal {
                *stage = Stage::Pending(None);
            }
        }
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        let has_work = self.expiry.is_some() || self.unswept().next().is_some();
        (has_work && self.written <= self.committed).then_some(self.continue_at)
    }

    pub(super) fn unswept(&self) -> impl Iterator<Item = &DeletedTopics> {
        let all = self.removal.iter().map(|(_, topics)| topics).chain([&self.deleted]);
        all.filter(|it| !it.ids.is_empty())
    }
}
