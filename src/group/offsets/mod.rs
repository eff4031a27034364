//! Committed offsets: their requests, their expiry, and their removal with a group or topic.

mod accepted;
mod commit;
mod deletion;
mod expiry;
mod fetch;
pub(crate) mod record;
pub(crate) mod store;
mod sweep;
mod sweeper;

use base::{Duration, Instant, SortedSet, Spares, Token, millis};
use coordinator::{CoordinatorError, Marker, Position, Replayed, Turn};
use metadata::Image;
use protocol::{OffsetCommitValue, Str};
use telemetry::GroupCounters;

use self::accepted::AcceptedOffset;
pub(crate) use self::commit::CommitOptions;
use self::deletion::OffsetsToDelete;
use self::store::{OffsetAndMetadata, OffsetKey, Offsets, TopicPartition};
use self::sweeper::Sweeper;
use crate::config::GroupConfig;
use crate::manager::GroupManager;
use crate::message::{GroupEnvelope, GroupReply, GroupRequest};
use crate::turn::{GROUP_WORK, Machine, OFFSET_WORK};

/// A DeleteGroups or OffsetDelete. It takes several turns, so that the log can keep up with it.
#[derive(Debug)]
struct Deletion {
    envelope: GroupEnvelope,
    ticket: Token,
    /// The index of the next group of a DeleteGroups.
    next_group: usize,
    offsets: OffsetsToDelete,
    continue_at: Instant,
}

impl Deletion {
    fn fail(self, turn: &mut Turn<'_, impl Machine>, error: CoordinatorError) {
        turn.respond_now(self.ticket, self.envelope.failure_response(error));
    }
}

/// The offsets of all groups (Kafka's `OffsetMetadataManager`).
#[derive(Debug, Default)]
pub(crate) struct OffsetManager {
    metadata_units_max: usize,
    retention_ms: i64,
    expiry_interval: Duration,
    next_expiry: Option<Instant>,
    offsets: Offsets,
    /// Groups with offsets loaded from above the high watermark. The previous leader may have
    /// acknowledged them, so neither they nor the values before them can be served yet.
    in_doubt: SortedSet<Str>,
    /// The end of the loaded log.
    loaded: Position,
    deletion: Option<Deletion>,
    spare_offsets: Spares<AcceptedOffset>,
    spare_records: Spares<u8>,
    sweeper: Sweeper,
    counters: GroupCounters,
}

impl OffsetManager {
    pub(crate) fn new(config: &GroupConfig) -> Self {
        Self {
            metadata_units_max: config.offset_metadata_units_max,
            retention_ms: config.offsets_retention_ms,
            expiry_interval: millis(config.retention_check_interval_ms.max(1)),
            ..Self::default()
        }
    }

    pub(crate) fn store(&self) -> &Offsets {
        &self.offsets
    }

    pub(crate) fn counters(&self) -> GroupCounters {
        self.counters
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.deletion.is_some()
    }

    /// Runs the first slice of a DeleteGroups or an OffsetDelete.
    pub(crate) fn delete(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        groups: &mut GroupManager,
        mut envelope: GroupEnvelope,
        ticket: Token,
    ) {
        let offsets = match &mut envelope.request {
            GroupRequest::DeleteOffsets(it) => OffsetsToDelete::new(std::mem::take(&mut it.topics)),
            _ => OffsetsToDelete::default(),
        };
        let continue_at = turn.now.mono;
        let deletion = Deletion { envelope, ticket, next_group: 0, offsets, continue_at };
        self.run_deletion(turn, groups, deletion);
    }

    pub(crate) fn replay(
        &mut self,
        groups: &mut GroupManager,
        record: &Replayed<'_>,
        group: Str,
        topic_partition: TopicPartition,
        value: Option<OffsetCommitValue>,
    ) {
        if !record.is_committed {
            self.in_doubt.insert(group.clone());
        }
        let Some(value) = value else {
            return self.offsets.remove(None, OffsetKey(group, topic_partition));
        };
        groups.replay_offset(&group);
        let committed = OffsetAndMetadata {
            offset: value.offset,
            leader_epoch: value.leader_epoch,
            metadata: value.metadata,
            commit_timestamp_ms: value.commit_timestamp,
            expire_timestamp_ms: Some(value.expire_timestamp).filter(|ms| *ms != -1),
            topic_id: value.topic_id,
        };
        self.offsets.put(None, OffsetKey(group, topic_partition), committed, record.transaction);
    }

    pub(crate) fn replay_marker(&mut self, marker: Marker, is_committed: bool) {
        let Marker { producer_id, is_commit, .. } = marker;
        let keys = self.offsets.end_transaction(None, producer_id, is_commit);
        if !is_committed {
            self.in_doubt.extend(keys.into_iter().map(|key| key.0));
        }
    }

    pub(crate) fn on_loaded(&mut self, turn: &Turn<'_, impl Machine>) {
        self.loaded = turn.position();
        self.next_expiry = Some(turn.now.mono + self.expiry_interval);
    }

    pub(crate) fn on_marker(&mut self, turn: &mut Turn<'_, impl Machine>, marker: Marker) {
        let Marker { producer_id, is_commit, .. } = marker;
        let keys = self.offsets.end_transaction(Some(turn.position()), producer_id, is_commit);
        turn.charge(keys.len() * OFFSET_WORK);
    }

    pub(crate) fn on_metadata_update(
        &mut self,
        turn: &Turn<'_, impl Machine>,
        groups: &GroupManager,
        previous: &Image,
    ) {
        if !self.offsets.is_empty() || self.is_busy() || !groups.shares().latest().is_empty() {
            self.sweeper.on_metadata_update(turn.now.mono, turn.metadata, previous);
        }
    }

    pub(crate) fn on_commit(&mut self, position: Position) {
        if position >= self.loaded {
            self.in_doubt.clear();
        }
        self.sweeper.on_commit(position);
        self.offsets.commit(position);
    }

    pub(crate) fn rollback(&mut self, turn: &mut Turn<'_, impl Machine>, position: Position) {
        self.offsets.rollback(position);
        self.sweeper.on_rollback(turn.now.mono, position);
        if let Some(deletion) = self.deletion.take() {
            deletion.fail(turn, CoordinatorError::TimedOut);
        }
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        let sliced = self.deletion.as_ref().map(|it| it.continue_at).or(self.sweeper.next_timer());
        Instant::earliest([self.next_expiry, sliced])
    }

    pub(crate) fn on_timer(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        groups: &mut GroupManager,
    ) {
        if self.next_expiry.is_some_and(|at| at <= turn.now.mono) {
            turn.charge(GROUP_WORK);
            self.sweeper.start_expiry(turn.now.mono);
            self.next_expiry = Some(turn.now.mono + self.expiry_interval);
        }
        if let Some(deletion) = self.deletion.take() {
            self.run_deletion(turn, groups, deletion);
        }
        // A pass must not delete a group that a request is deleting.
        if !self.is_busy() {
            self.sweep(turn, groups);
        }
    }

    pub(crate) fn on_unload(&mut self, turn: &mut Turn<'_, impl Machine>) {
        if let Some(deletion) = self.deletion.take() {
            deletion.fail(turn, CoordinatorError::NotCoordinator);
        }
    }

    /// Runs one slice. The last one responds.
    fn run_deletion(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        groups: &mut GroupManager,
        mut deletion: Deletion,
    ) {
        let Deletion { envelope, ticket, next_group, offsets, .. } = &mut deletion;
        let response = match &envelope.request {
            GroupRequest::DeleteOffsets(request) => self
                .delete_offsets(turn, groups, &request.group_id, offsets)
                .map(GroupReply::DeleteOffsets),
            GroupRequest::Delete(request) => self
                .empty_groups(turn, groups, request, next_group)
                .then(|| GroupReply::Delete(self.delete_groups(turn, groups, request, *ticket))),
            other => base::unexpected(&other),
        };
        match response {
            Some(response) => groups.respond(turn, deletion.ticket, response),
            None => self.deletion = Some(Deletion { continue_at: turn.now.mono, ..deletion }),
        }
    }
}
