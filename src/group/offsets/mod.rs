//! Committed offsets: their requests, their expiry, and their removal with a group or topic.

pub(crate) mod backlog;
mod commit;
mod commit_progress;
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
use protocol::offset_delete_response::OffsetDeleteResponseTopic;
use protocol::{OffsetCommitValue, Str};
use telemetry::GroupCounters;

use self::backlog::{Backlog, Job, OFFSET_WORK, OFFSETS_PER_SLICE};
use self::commit_progress::{AcceptedOffset, Commit};
use self::store::{OffsetAndMetadata, OffsetKey, Offsets, TopicPartition};
use self::sweeper::Sweeper;
use crate::config::GroupConfig;
use crate::manager::GroupManager;
use crate::message::{GroupEnvelope, GroupReply, GroupRequest};
use crate::turn::{GROUP_WORK, Machine};

/// A request that writes and may take several turns.
#[derive(Debug)]
struct Running {
    envelope: GroupEnvelope,
    ticket: Token,
    progress: Progress,
    continue_at: Instant,
}

#[derive(Debug)]
enum Progress {
    Commit(Commit),
    /// The index of the next group.
    DeleteGroups(usize),
    /// The results so far.
    DeleteOffsets(Vec<OffsetDeleteResponseTopic>),
}

impl Running {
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
    running: Option<Running>,
    backlog: Backlog,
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
        self.running.is_some() || !self.backlog.is_empty()
    }

    /// The requests that later slices answer.
    pub(crate) fn unfinished(&self) -> impl Iterator<Item = &GroupRequest> {
        let fetches = self.backlog.jobs.iter().filter_map(|(_, job)| match job {
            Job::Fetch(envelope, _) => Some(&envelope.request),
            _ => None,
        });
        let fetches = fetches.take(OFFSETS_PER_SLICE.default_count());
        fetches.chain(self.running.as_ref().map(|it| &it.envelope.request))
    }

    /// Handles a request that reads, writes or deletes offsets, or its first slice.
    pub(crate) fn handle(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        groups: &mut GroupManager,
        envelope: GroupEnvelope,
        ticket: Token,
    ) {
        let progress = match &envelope.request {
            GroupRequest::Fetch { .. } if self.backlog.has_changes() => {
                return self.submit(turn, groups, Job::Fetch(Box::new(envelope), ticket));
            }
            GroupRequest::Fetch { .. } => {
                return self.handle_fetch(turn, groups, &envelope, ticket);
            }
            GroupRequest::Delete(_) => Progress::DeleteGroups(0),
            GroupRequest::DeleteOffsets(_) => Progress::DeleteOffsets(Vec::new()),
            _ => Progress::Commit(self.begin_commit(turn, groups, &envelope)),
        };
        let continue_at = turn.now.mono;
        self.run_request(turn, groups, Running { envelope, ticket, progress, continue_at });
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
        let keys = self.offsets.end_transaction(None, producer_id, is_commit, usize::MAX);
        if !is_committed {
            self.in_doubt.extend(keys.into_iter().map(|key| key.0));
        }
    }

    pub(crate) fn on_loaded(&mut self, turn: &Turn<'_, impl Machine>) {
        self.loaded = turn.position();
        self.next_expiry = Some(turn.now.mono + self.expiry_interval);
    }

    pub(crate) fn on_marker(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        groups: &GroupManager,
        marker: Marker,
    ) {
        self.submit(turn, groups, Job::End(marker));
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
        self.backlog.on_commit(position);
        self.offsets.commit(position);
    }

    pub(crate) fn rollback(&mut self, turn: &mut Turn<'_, impl Machine>, position: Position) {
        self.backlog.on_rollback(position);
        self.offsets.rollback(position);
        self.sweeper.on_rollback(turn.now.mono, position);
        if let Some(running) = self.running.take() {
            running.fail(turn, CoordinatorError::TimedOut);
        }
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        let running = self.running.as_ref().map(|it| it.continue_at);
        let sliced = self.backlog.next_timer().or(running).or(self.sweeper.next_timer());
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
        if !self.backlog.is_empty() {
            self.run_backlog(turn, groups);
        } else if let Some(running) = self.running.take() {
            self.run_request(turn, groups, running);
        }
        // A pass must not see a part of a change, or delete a group that a request is deleting.
        if !self.is_busy() {
            self.sweep(turn, groups);
        }
    }

    pub(crate) fn on_unload(&mut self, turn: &mut Turn<'_, impl Machine>) {
        self.backlog.on_unload(turn);
        if let Some(running) = self.running.take() {
            running.fail(turn, CoordinatorError::NotCoordinator);
        }
    }

    /// Runs one slice of a request. The last one responds.
    fn run_request(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        groups: &mut GroupManager,
        mut running: Running,
    ) {
        let response = match (&mut running.progress, &mut running.envelope.request) {
            (
                Progress::Commit(commit),
                GroupRequest::Commit(request) | GroupRequest::TxnCommit(request, _),
            ) => self.run_commit(turn, groups, request, commit).map(GroupReply::Commit),
            (Progress::DeleteOffsets(results), GroupRequest::DeleteOffsets(request)) => {
                self.delete_offsets(turn, groups, request, results).map(GroupReply::DeleteOffsets)
            }
            (Progress::DeleteGroups(next), GroupRequest::Delete(request)) => {
                self.empty_groups(turn, groups, request, next).then(|| {
                    GroupReply::Delete(self.delete_groups(turn, groups, request, running.ticket))
                })
            }
            (_, other) => base::unexpected(&other),
        };
        match response {
            Some(response) => groups.respond(turn, running.ticket, response),
            None => self.running = Some(Running { continue_at: turn.now.mono, ..running }),
        }
    }

    /// Runs the job's first slice at once, unless earlier jobs wait.
    fn submit(&mut self, turn: &mut Turn<'_, impl Machine>, groups: &GroupManager, job: Job) {
        self.backlog.jobs.push_back((turn.position(), job));
        if self.backlog.jobs.len() == 1 {
            self.run_backlog(turn, groups);
        }
    }

    /// Runs one slice of the backlog.
    fn run_backlog(&mut self, turn: &mut Turn<'_, impl Machine>, groups: &GroupManager) {
        self.backlog.continue_at = turn.now.mono;
        let end = turn.work() + turn.size(OFFSETS_PER_SLICE) * OFFSET_WORK;
        while let room @ 1.. = end.saturating_sub(turn.work()) / OFFSET_WORK
            && let Some((position, job)) = self.backlog.jobs.front_mut()
        {
            // A committed write cannot be rolled back, so it needs no undo log.
            let at = Some(*position).filter(|it| *it > self.backlog.committed);
            let (count, is_done) = match job {
                Job::Store { group, transaction, offsets } => {
                    let count = offsets.len().min(room);
                    for AcceptedOffset { partition, value, .. } in offsets.drain(..count) {
                        let key = OffsetKey(group.clone(), partition);
                        self.offsets.put(at, key, value, *transaction);
                    }
                    (count, offsets.is_empty())
                }
                Job::End(Marker { producer_id, is_commit, .. }) => {
                    let keys = self.offsets.end_transaction(at, *producer_id, *is_commit, room);
                    (keys.len(), keys.len() < room)
                }
                Job::Fetch(..) => (1, true),
            };
            turn.charge(count * OFFSET_WORK);
            match self.backlog.jobs.pop_front_if(|_| is_done) {
                Some((_, Job::Store { offsets, .. })) => self.spare_offsets.recycle(offsets.into()),
                Some((_, Job::Fetch(envelope, ticket))) => {
                    self.handle_fetch(turn, groups, &envelope, ticket);
                }
                Some((_, Job::End(_))) | None => {}
            }
        }
    }
}
