//! The state machine for one partition of `__consumer_offsets`. It routes to the two managers.

use base::{Instant, Random, Token};
use bytes::Bytes;
use coordinator::{
    CoordinatorError, Marker, Position, ReplayError, Replayed, StateMachine, Step, Turn,
};
use metadata::Image;
use protocol::{ErrorCode, GroupRecord, OffsetCommitValue};

use crate::config::GroupConfig;
use crate::consumer::describe::describe;
use crate::manager::GroupManager;
use crate::message::{
    GroupEnvelope, GroupReply, GroupRequest, StateRequests, StateResponses, heartbeat,
};
use crate::offsets::{CommitOptions, OffsetManager};
use crate::record::STRING_BYTES_MAX;
use crate::step_size;
use crate::turn::Machine;

/// All groups and offsets of the partition.
#[derive(Debug)]
pub struct GroupCoordinator {
    pub(crate) groups: GroupManager,
    pub(crate) offsets: OffsetManager,
    /// The loaded records of types that Kafka 4.4 does not have. They stay in the log.
    unknown_records: u64,
}

impl GroupCoordinator {
    /// An empty coordinator. `random` generates member ids.
    pub fn new(config: GroupConfig, random: Random) -> Self {
        let offsets = OffsetManager::new(&config);
        Self { groups: GroupManager::new(config, random), offsets, unknown_records: 0 }
    }

    /// A summary of the loaded records that were skipped, if there are any.
    pub fn skipped_records(&self) -> Option<String> {
        (self.unknown_records > 0)
            .then(|| format!("records of unknown types: {}", self.unknown_records))
    }
}

impl Machine for GroupCoordinator {}

impl StateMachine for GroupCoordinator {
    type Request = GroupEnvelope;
    type Response = GroupReply;
    type Action = StateRequests;
    type Event = StateResponses;
    type Metadata = Image;

    fn replay(&mut self, record: &Replayed<'_>) -> Result<(), ReplayError> {
        let key = Bytes::copy_from_slice(record.key);
        let value = record.value.map(Bytes::copy_from_slice);
        let decoded = GroupRecord::decode(&key, value.as_ref())?;
        self.unknown_records +=
            u64::from(value.is_some() && !matches!(decoded.kind(), 0..=8 | 10..=23));
        let (group, partition, value) = match decoded {
            GroupRecord::OffsetCommit(key, value) => (key.group, (key.topic, key.partition), value),
            GroupRecord::LegacyOffsetCommit(key, value) => {
                let value = value.map(|value| OffsetCommitValue {
                    offset: value.offset,
                    metadata: value.metadata,
                    commit_timestamp: value.commit_timestamp,
                    ..Default::default()
                });
                (key.group, (key.topic, key.partition), value)
            }
            other => {
                self.groups.replay(other, record.timestamp_ms, value.is_none());
                return Ok(());
            }
        };
        self.offsets.replay(&mut self.groups, record, group, partition, value);
        Ok(())
    }

    fn replay_marker(&mut self, marker: Marker, is_committed: bool) {
        self.offsets.replay_marker(marker, is_committed);
    }

    fn on_loaded(&mut self, turn: &mut Turn<'_, Self>) {
        self.offsets.on_loaded(turn);
        self.groups.on_loaded(turn);
    }

    fn on_marker(&mut self, turn: &mut Turn<'_, Self>, marker: Marker) {
        self.offsets.on_marker(turn, marker);
    }

    fn on_event(&mut self, turn: &mut Turn<'_, Self>, event: StateResponses) {
        self.groups.on_state_responses(turn, event);
    }

    fn on_metadata_update(&mut self, turn: &mut Turn<'_, Self>, previous: &Image) {
        self.offsets.on_metadata_update(turn, &self.groups, previous);
        self.groups.on_metadata_update(turn.now.mono, turn.metadata, previous);
    }

    fn on_commit(&mut self, _: &mut Turn<'_, Self>, position: Position) {
        self.offsets.on_commit(position);
        self.groups.on_commit(position);
    }

    fn rollback(&mut self, turn: &mut Turn<'_, Self>, position: Position) {
        self.offsets.rollback(turn, position);
        self.groups.rollback(turn, position);
    }

    fn may_write(envelope: &GroupEnvelope) -> bool {
        !envelope.request.is_read() && !matches!(envelope.request, GroupRequest::Heartbeat(_))
    }

    fn is_busy(&self) -> bool {
        self.offsets.is_busy()
    }

    fn step_size(&self, step: Step<'_, Self>, image: &Image) -> usize {
        let (groups, offsets) = (&self.groups, &self.offsets);
        match step {
            Step::Request(it) => step_size::of_request(groups, offsets, image, &it.request),
            Step::Event(it) => groups.group_size(&it.group),
            Step::Marker(it) => step_size::of_marker(offsets, it.producer_id),
            Step::Timer(now) => groups.timer_size(now),
        }
    }

    fn handle(&mut self, turn: &mut Turn<'_, Self>, envelope: GroupEnvelope, ticket: Token) {
        if let Err(error) = check_group_id(&envelope) {
            return turn.respond_now(ticket, envelope.error_reply(error));
        }
        let (groups, image, version) = (&mut self.groups, turn.metadata, envelope.version);
        let response = match &envelope.request {
            GroupRequest::Join(request) => return groups.join(turn, &envelope, request, ticket),
            GroupRequest::Sync(request) => return groups.sync(turn, request, ticket),
            // As in Kafka, the session is renewed at once but the response waits for earlier
            // writes: a coordinator that cannot commit must not report success to members.
            GroupRequest::Heartbeat(request) => match groups.heartbeat(turn, request) {
                Ok(()) => GroupReply::Heartbeat(heartbeat(ErrorCode::NONE)),
                Err(error) => return turn.respond_now(ticket, envelope.error_reply(error)),
            },
            GroupRequest::Leave(request) => match groups.leave(turn, version, request) {
                Ok(response) => GroupReply::Leave(response),
                Err(error) => envelope.error_reply(error),
            },
            GroupRequest::Commit(_) | GroupRequest::TxnCommit(..) => {
                let (commit, options) = match envelope.request {
                    GroupRequest::TxnCommit(commit, transaction) => {
                        (commit, CommitOptions::transactional(version, &transaction))
                    }
                    GroupRequest::Commit(commit) => (commit, CommitOptions::plain(version)),
                    other => base::unexpected(&other),
                };
                let response = self.offsets.commit(turn, groups, commit, options);
                return turn.respond(ticket, GroupReply::Commit(response));
            }
            GroupRequest::Fetch { group, require_stable } => {
                self.offsets.fetch(image, groups, &envelope, group, *require_stable)
            }
            GroupRequest::Delete(_) | GroupRequest::DeleteOffsets(_) => {
                return self.offsets.delete(turn, groups, envelope, ticket);
            }
            GroupRequest::List(request) => GroupReply::List(groups.list(request)),
            GroupRequest::Describe(request) => {
                GroupReply::Describe(groups.describe(version, request))
            }
            GroupRequest::Share(request) => {
                GroupReply::Share(groups.handle_share(turn, &envelope, request, ticket))
            }
            GroupRequest::StreamsHeartbeat(request) => {
                groups.streams_heartbeat(turn, &envelope, request)
            }
            GroupRequest::StreamsDescribe(id) => groups.streams_describe(turn, id),
            GroupRequest::ConsumerHeartbeat(heartbeat) => {
                let (request, grants) = &**heartbeat;
                let response = groups.consumer_heartbeat(turn, &envelope, request, grants);
                GroupReply::ConsumerHeartbeat(response.unwrap_or_else(Into::into))
            }
            GroupRequest::ConsumerDescribe(id) => {
                GroupReply::ConsumerDescribe(Box::new(describe(groups.consumers(), image, id)))
            }
        };
        if envelope.request.is_read() {
            turn.charge(response.entries());
            turn.respond_now(ticket, response);
        } else {
            groups.respond(turn, ticket, response);
        }
    }

    fn next_timer(&self) -> Option<Instant> {
        Instant::earliest([self.groups.next_timer(), self.offsets.next_timer()])
    }

    fn on_timer(&mut self, turn: &mut Turn<'_, Self>) {
        self.groups.run_classic_timers(turn);
        self.offsets.on_timer(turn, &mut self.groups);
        self.groups.run_typed_timers(turn);
    }

    fn on_unload(&mut self, turn: &mut Turn<'_, Self>) {
        self.offsets.on_unload(turn);
        self.groups.on_unload(turn);
    }

    fn error_response(envelope: &GroupEnvelope, failure: CoordinatorError) -> GroupReply {
        envelope.failure_response(failure)
    }

    fn fail_response(response: GroupReply, failure: CoordinatorError) -> GroupReply {
        response.into_error(failure)
    }
}

fn check_group_id(envelope: &GroupEnvelope) -> Result<(), ErrorCode> {
    let (id, may_be_empty) = match &envelope.request {
        GroupRequest::Join(request) => (&request.group_id, false),
        GroupRequest::Sync(request) => (&request.group_id, false),
        GroupRequest::Heartbeat(request) => (&request.group_id, false),
        GroupRequest::Leave(request) => (&request.group_id, false),
        GroupRequest::DeleteOffsets(request) => (&request.group_id, false),
        GroupRequest::TxnCommit(commit, _) => (&commit.request.group_id, false),
        GroupRequest::Commit(commit) => (&commit.request.group_id, true),
        _ => return Ok(()),
    };
    let is_valid = id.len() <= STRING_BYTES_MAX && (may_be_empty || !id.is_empty());
    if is_valid { Ok(()) } else { Err(ErrorCode::INVALID_GROUP_ID) }
}
