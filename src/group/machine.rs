//! The state machine for one partition of `__consumer_offsets`: replay and request dispatch.

use base::{Instant, Random, SortedMap, SortedSet, TimerId, Timers, Token, millis};
use bytes::Bytes;
use coordinator::{CoordinatorError, Marker, Position, Replayed, StateMachine, Turn};
use metadata::Image;
use protocol::offset_delete_response::OffsetDeleteResponseTopic;
use protocol::{ErrorCode, GroupMetadataValue, GroupRecord, OffsetCommitValue, Str};
use telemetry::GroupCounters;

use crate::backlog::{Backlog, Job};
use crate::commit_progress::Commit;
use crate::config::GroupConfig;
use crate::consumer::describe::describe;
use crate::consumer::manager::ConsumerGroups;
use crate::group::{Group, GroupState, Member};
use crate::membership::groups::Context;
use crate::message::{
    GroupCall, GroupReply, GroupRequest, StateRequests, StateResponses, heartbeat, join_error,
    sync_error,
};
use crate::offsets::{OffsetAndMetadata, OffsetKey, Offsets, TopicPartition};
use crate::reason::Reason;
use crate::record::STRING_BYTES_MAX;
use crate::share::jobs::Jobs;
use crate::share::manager::ShareGroups;
use crate::streams::manager::StreamsGroups;
use crate::sweeper::{GROUP_WORK, Sweeper, has_room};
use crate::visible::Visible;

pub(crate) type GroupTurn<'a> = Turn<'a, GroupCoordinator>;

/// The timers of a coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Timer {
    /// The session of a member or pending member has expired.
    Session { group: Str, member: Str },
    /// The initial rebalance delay has passed. It is extended if members joined during it.
    InitialDelay { group: Str, delay_ms: i32, remaining_ms: i32 },
    /// The deadline for members to rejoin.
    JoinTimeout { group: Str },
    /// The deadline for members to send SyncGroup.
    SyncTimeout { group: Str, generation: i32 },
    /// Offsets and groups may have expired.
    Expiry,
}

/// A request that writes and may take several turns.
#[derive(Debug)]
struct Running {
    call: GroupCall,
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
    fn fail(self, turn: &mut GroupTurn<'_>, error: CoordinatorError) {
        turn.respond_now(self.ticket, self.call.failure_response(error));
    }
}

/// All groups and offsets of the partition.
#[derive(Debug)]
pub struct GroupCoordinator {
    pub(crate) config: GroupConfig,
    pub(crate) random: Random,
    /// The classic groups. An id belongs to at most one group of any type.
    pub(crate) groups: SortedMap<Str, Group>,
    pub(crate) consumers: ConsumerGroups,
    pub(crate) shares: ShareGroups,
    pub(crate) share_jobs: Jobs,
    pub(crate) streams: StreamsGroups,
    /// The loaded records of types that Kafka 4.4 does not have. They stay in the log.
    unknown_records: u64,
    pub(crate) offsets: Offsets,
    pub(crate) visible: Visible,
    pub(crate) sweeper: Sweeper,
    running: Option<Running>,
    pub(crate) backlog: Backlog,
    pub(crate) timers: Timers<Timer>,
    /// Without the rebalances that the other group types count themselves.
    pub(crate) counters: GroupCounters,
}

impl GroupCoordinator {
    /// An empty coordinator. `random` generates member ids.
    pub fn new(config: GroupConfig, random: Random) -> Self {
        Self {
            consumers: ConsumerGroups::new(config.consumer.clone()),
            shares: ShareGroups::new(config.share.clone()),
            share_jobs: Jobs::default(),
            streams: StreamsGroups::new(config.streams.clone()),
            config,
            random,
            groups: SortedMap::new(),
            unknown_records: 0,
            offsets: Offsets::default(),
            visible: Visible::default(),
            sweeper: Sweeper::default(),
            running: None,
            backlog: Backlog::default(),
            timers: Timers::default(),
            counters: GroupCounters::default(),
        }
    }

    /// A summary of the loaded records that were skipped, if there are any.
    pub fn unserved(&self) -> Option<String> {
        (self.unknown_records > 0)
            .then(|| format!("records of unknown types: {}", self.unknown_records))
    }

    /// A group that is known to exist.
    pub(crate) fn group_mut(&mut self, id: &str) -> &mut Group {
        self.groups.get_mut(id).expect("the group exists")
    }

    /// Restarts a member's session timer with the given timeout.
    pub(crate) fn set_session_timer(
        &mut self,
        now: Instant,
        group_id: &Str,
        id: &Str,
        within_ms: i32,
    ) {
        let kind = Timer::Session { group: group_id.clone(), member: id.clone() };
        let timer = self.timers.set(now + millis(within_ms), kind);
        let group = self.groups.get_mut(group_id);
        let member = group.and_then(|group| group.member_mut(id));
        let former = match member {
            Some(member) => member.session_timer.replace(timer),
            None => Some(timer),
        };
        self.cancel(former);
    }

    /// Restarts a member's session timer with its session timeout.
    pub(crate) fn renew_session(&mut self, now: Instant, group_id: &str, id: &str) {
        if let Some((group_id, group)) = self.groups.get_key_value(group_id)
            && let Some((id, member)) = group.members().get_key_value(id)
        {
            self.set_session_timer(now, &group_id.clone(), &id.clone(), member.session_timeout_ms);
        }
    }

    /// Restarts the session timers of all members.
    pub(crate) fn renew_sessions(&mut self, now: Instant, id: &Str) {
        let members: Vec<Str> = self.group_mut(id).members().keys().cloned().collect();
        members.iter().for_each(|member| self.renew_session(now, id, member));
    }

    pub(crate) fn cancel(&mut self, timer: Option<TimerId>) {
        if let Some(timer) = timer {
            self.timers.cancel(timer);
        }
    }

    /// Removes a member or pending member and fails its pending requests.
    pub(crate) fn remove_member(
        &mut self,
        turn: &mut GroupTurn<'_>,
        group_id: &str,
        id: &str,
        error: ErrorCode,
    ) {
        let group = self.group_mut(group_id);
        let pending = group.pending.remove(id);
        let joining = group.take_join(id);
        let member = group.remove(id);
        self.cancel(pending);
        if let Some((ticket, _)) = joining {
            turn.respond_now(ticket, GroupReply::Join(join_error(Str::new(), error)));
        }
        if let Some(member) = member {
            self.cancel(member.session_timer);
            if let Some(ticket) = member.awaiting_sync {
                turn.respond_now(ticket, GroupReply::Sync(sync_error(error)));
            }
        }
    }

    /// Removes a classic group whose tombstone has been written.
    pub(crate) fn drop_group(&mut self, turn: &mut GroupTurn<'_>, id: &Str) {
        if let Some(group) = self.evict(turn, id, ErrorCode::REBALANCE_IN_PROGRESS) {
            self.visible.group_deleted(turn.position(), id.clone(), group);
        }
    }

    /// Takes a group out of memory, cancels its timers and fails its members' pending requests.
    fn evict(&mut self, turn: &mut GroupTurn<'_>, id: &str, error: ErrorCode) -> Option<Group> {
        let mut group = self.groups.remove(id)?;
        for member_id in group.members().keys().cloned().collect::<Vec<_>>() {
            if let Some((ticket, _)) = group.take_join(&member_id) {
                turn.respond_now(ticket, GroupReply::Join(join_error(member_id.clone(), error)));
            }
            let Some(member) = group.member_mut(&member_id) else { continue };
            if let Some(ticket) = member.awaiting_sync.take() {
                turn.respond_now(ticket, GroupReply::Sync(sync_error(error)));
            }
            self.cancel(member.session_timer.take());
        }
        for timer in std::mem::take(&mut group.pending).into_values() {
            self.timers.cancel(timer);
        }
        self.cancel(group.join_timer.take());
        self.cancel(group.sync_timer.take());
        Some(group)
    }

    fn replay_offset(
        &mut self,
        record: &Replayed<'_>,
        group: Str,
        topic_partition: TopicPartition,
        value: Option<OffsetCommitValue>,
    ) {
        if !record.is_committed {
            self.visible.uncommitted_offset_loaded(group.clone());
        }
        let Some(value) = value else {
            return self.offsets.remove(None, OffsetKey(group, topic_partition));
        };
        if self.find(&group).is_none() {
            self.groups.entry(group.clone()).or_insert_with(|| Group::new(None));
        }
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

    fn replay_group(&mut self, id: Str, value: Option<GroupMetadataValue>) {
        let Some(value) = value else {
            self.groups.remove(&id);
            return;
        };
        let mut group = Group::new(Some(value.current_state_timestamp).filter(|ms| *ms != -1));
        let protocol = value.protocol.clone().unwrap_or_default();
        for member in value.members {
            let rebalance_timeout_ms = match member.rebalance_timeout {
                -1 => member.session_timeout,
                given => given,
            };
            let loaded = Member {
                instance_id: member.group_instance_id,
                client_id: member.client_id,
                client_host: member.client_host,
                rebalance_timeout_ms,
                session_timeout_ms: member.session_timeout,
                protocols: vec![(protocol.clone(), member.subscription)],
                assignment: member.assignment,
                is_new: false,
                awaiting_join: None,
                awaiting_sync: None,
                session_timer: None,
            };
            if group.member(&member.member_id).is_none() {
                group.add(member.member_id, &value.protocol_type, loaded);
            }
        }
        if !group.members().is_empty() {
            group.state = GroupState::Stable;
        }
        group.generation = value.generation;
        group.protocol_type = Some(value.protocol_type).filter(|own| !own.is_empty());
        group.protocol_name = value.protocol;
        group.leader = value.leader;
        group.subscribed = group.read_subscriptions();
        self.groups.insert(id, group);
    }

    /// Validates the group id.
    fn check_group_id(call: &GroupCall) -> Result<(), ErrorCode> {
        let (id, may_be_empty) = match &call.request {
            GroupRequest::Join(request) => (&request.group_id, false),
            GroupRequest::Sync(request) => (&request.group_id, false),
            GroupRequest::Heartbeat(request) => (&request.group_id, false),
            GroupRequest::Leave(request) => (&request.group_id, false),
            GroupRequest::DeleteOffsets(request) => (&request.group_id, false),
            GroupRequest::TxnCommit(request, _) => (&request.group_id, false),
            GroupRequest::Commit(request) => (&request.group_id, true),
            _ => return Ok(()),
        };
        let is_valid = id.len() <= STRING_BYTES_MAX && (may_be_empty || !id.is_empty());
        if is_valid { Ok(()) } else { Err(ErrorCode::INVALID_GROUP_ID) }
    }

    /// Runs one slice of a request. The last one responds.
    fn run_request(&mut self, turn: &mut GroupTurn<'_>, mut running: Running) {
        let response = match (&mut running.progress, &running.call.request) {
            (Progress::Commit(commit), _) => {
                self.run_commit(turn, &running.call, commit).map(GroupReply::Commit)
            }
            (Progress::DeleteOffsets(results), GroupRequest::DeleteOffsets(request)) => {
                self.delete_offsets(turn, request, results).map(GroupReply::DeleteOffsets)
            }
            (Progress::DeleteGroups(next), GroupRequest::Delete(request)) => self
                .empty_groups(turn, request, next)
                .then(|| GroupReply::Delete(self.delete(turn, request, running.ticket))),
            (_, other) => base::unexpected(&other),
        };
        match response {
            Some(response) => self.share_jobs.respond(turn, running.ticket, response),
            None => self.running = Some(Running { continue_at: turn.now.mono, ..running }),
        }
    }

    fn start_request(
        &mut self,
        turn: &mut GroupTurn<'_>,
        call: GroupCall,
        ticket: Token,
        progress: Progress,
    ) {
        self.run_request(turn, Running { call, ticket, progress, continue_at: turn.now.mono });
    }

    /// Handles a request whose group id is valid, or its first slice.
    pub(crate) fn execute(&mut self, turn: &mut GroupTurn<'_>, call: GroupCall, ticket: Token) {
        let (image, version) = (turn.metadata, call.version);
        let response = match &call.request {
            GroupRequest::Join(_) => return self.join(turn, call, ticket),
            GroupRequest::Sync(request) => return self.sync(turn, request, ticket),
            // As in Kafka, the session is renewed at once but the response waits for earlier
            // writes: a coordinator that cannot commit must not tell members that all is well.
            GroupRequest::Heartbeat(request) => match self.heartbeat(turn, request) {
                Ok(()) => GroupReply::Heartbeat(heartbeat(ErrorCode::NONE)),
                Err(error) => return turn.respond_now(ticket, call.refuse(error)),
            },
            GroupRequest::Leave(request) => match self.leave(turn, version, request) {
                Ok(response) => GroupReply::Leave(response),
                Err(error) => call.refuse(error),
            },
            GroupRequest::Commit(_) | GroupRequest::TxnCommit(..) => {
                let progress = Progress::Commit(self.begin_commit(turn, &call));
                return self.start_request(turn, call, ticket, progress);
            }
            GroupRequest::Delete(_) => {
                return self.start_request(turn, call, ticket, Progress::DeleteGroups(0));
            }
            GroupRequest::DeleteOffsets(_) => {
                return self.start_request(turn, call, ticket, Progress::DeleteOffsets(Vec::new()));
            }
            GroupRequest::Fetch { group, .. } if self.visible.is_in_doubt(&group.group_id) => {
                call.failure_response(CoordinatorError::Loading)
            }
            GroupRequest::Fetch { group, .. } if let Err(error) = self.may_fetch(group) => {
                call.refuse(error)
            }
            GroupRequest::Fetch { group, require_stable } => {
                GroupReply::Fetch(self.fetch(image, version, group, *require_stable))
            }
            GroupRequest::List(request) => GroupReply::List(self.list(request)),
            GroupRequest::Describe(request) => {
                GroupReply::Describe(self.describe(version, request))
            }
            GroupRequest::Share(request) => {
                GroupReply::Share(self.handle_share(turn, &call, request, ticket))
            }
            GroupRequest::StreamsHeartbeat(request) => self.streams_heartbeat(turn, &call, request),
            GroupRequest::StreamsDescribe(id) => self.streams_describe(turn, id),
            GroupRequest::ConsumerHeartbeat(heartbeat) => {
                let (request, grants) = &**heartbeat;
                let response = self.consumer_heartbeat(turn, &call, request, grants);
                GroupReply::ConsumerHeartbeat(response.unwrap_or_else(Into::into))
            }
            GroupRequest::ConsumerDescribe(id) => {
                GroupReply::ConsumerDescribe(Box::new(describe(&self.consumers, image, id)))
            }
        };
        if call.request.is_read() {
            turn.charge(response.entries());
            turn.respond_now(ticket, response);
        } else {
            self.share_jobs.respond(turn, ticket, response);
        }
    }

    fn on_timeout(&mut self, turn: &mut GroupTurn<'_>, kind: Timer) {
        match kind {
            Timer::Session { group, member } => self.session_expired(turn, &group, &member),
            Timer::InitialDelay { group, delay_ms, remaining_ms } => {
                self.group_mut(&group).join_timer = None;
                self.initial_delay_over(turn, &group, delay_ms, remaining_ms);
            }
            Timer::JoinTimeout { group } => {
                self.group_mut(&group).join_timer = None;
                self.complete_join(turn, &group);
            }
            Timer::SyncTimeout { group, generation } => {
                self.group_mut(&group).sync_timer = None;
                self.sync_expired(turn, &group, generation);
            }
            Timer::Expiry => {
                self.sweeper.start_expiry(turn.now.mono);
                self.set_expiry(turn.now.mono);
            }
        }
    }

    fn set_expiry(&mut self, now: Instant) {
        let within = millis(self.config.retention_check_interval_ms.max(1));
        self.timers.set(now + within, Timer::Expiry);
    }
}

impl StateMachine for GroupCoordinator {
    type Request = GroupCall;
    type Response = GroupReply;
    type Action = StateRequests;
    type Event = StateResponses;
    type Metadata = Image;

    fn replay(&mut self, record: &Replayed<'_>) -> Result<(), String> {
        let key = Bytes::copy_from_slice(record.key);
        let value = record.value.map(Bytes::copy_from_slice);
        let decoded = GroupRecord::decode(&key, value.as_ref());
        let decoded = decoded.map_err(|error| error.to_string())?;
        self.unknown_records +=
            u64::from(value.is_some() && !matches!(decoded.kind(), 0..=8 | 10..=23));
        match decoded {
            GroupRecord::OffsetCommit(key, value) => {
                self.replay_offset(record, key.group, (key.topic, key.partition), value);
            }
            GroupRecord::LegacyOffsetCommit(key, value) => {
                let value = value.map(|value| OffsetCommitValue {
                    offset: value.offset,
                    metadata: value.metadata,
                    commit_timestamp: value.commit_timestamp,
                    ..Default::default()
                });
                self.replay_offset(record, key.group, (key.topic, key.partition), value);
            }
            GroupRecord::GroupMetadata(key, value) => self.replay_group(key.group, value),
            other => {
                let id = self.typed_mut().into_iter().find_map(|it| it.replay(&other));
                if let Some(id) = id.filter(|_| value.is_some()) {
                    // Compaction can leave offsets first, which imply a classic group.
                    self.groups.remove(&id);
                }
            }
        }
        Ok(())
    }

    fn replay_marker(&mut self, marker: Marker, is_committed: bool) {
        let Marker { producer_id, is_commit, .. } = marker;
        let keys = self.offsets.end_transaction(None, producer_id, is_commit, usize::MAX);
        if !is_committed {
            keys.into_iter().for_each(|key| self.visible.uncommitted_offset_loaded(key.0));
        }
    }

    fn on_loaded(&mut self, turn: &mut GroupTurn<'_>) {
        self.visible.loaded(turn.position());
        self.typed_mut().into_iter().for_each(|it| it.on_loaded(turn.now, turn.metadata));
        let ids: Vec<Str> = self.groups.keys().cloned().collect();
        for id in ids {
            self.renew_sessions(turn.now.mono, &id);
            if self.group_mut(&id).members().len() > self.config.group_size_max {
                self.prepare_rebalance(turn, &id, Reason::new("group exceeds group.max.size"));
            }
        }
        self.set_expiry(turn.now.mono);
    }

    fn on_marker(&mut self, turn: &mut GroupTurn<'_>, marker: Marker) {
        self.submit(turn, Job::End(marker));
    }

    fn on_event(&mut self, turn: &mut GroupTurn<'_>, event: StateResponses) {
        self.on_state_responses(turn, event);
    }

    fn on_metadata_update(&mut self, turn: &mut GroupTurn<'_>, previous: &Image) {
        if !self.offsets.is_empty() || self.is_busy() || !self.shares.latest().is_empty() {
            self.sweeper.on_metadata_update(turn.now.mono, turn.metadata, previous);
        }
        for groups in self.typed_mut() {
            groups.on_metadata_update(turn.now.mono, turn.metadata, previous);
        }
    }

    fn on_commit(&mut self, _: &mut GroupTurn<'_>, position: Position) {
        self.visible.commit(position);
        self.sweeper.on_commit(position);
        self.backlog.on_commit(position);
        self.offsets.commit(position);
        self.typed_mut().into_iter().for_each(|it| it.on_commit(position));
    }

    /// Classic membership is not rolled back, because members have seen it. A group that lost its
    /// assignment rebalances, which writes a new record.
    fn rollback(&mut self, turn: &mut GroupTurn<'_>, position: Position) {
        self.backlog.on_rollback(position);
        self.offsets.rollback(position);
        self.sweeper.on_rollback(turn.now.mono, position);
        if let Some(running) = self.running.take() {
            running.fail(turn, CoordinatorError::TimedOut);
        }
        self.share_jobs.rollback(turn, position);
        self.typed_mut().into_iter().for_each(|it| it.rollback(turn.now, turn.metadata, position));
        let mut restored = SortedSet::new();
        while let Some((id, previous)) = self.visible.undo_after(position) {
            self.evict(turn, &id, ErrorCode::NOT_COORDINATOR);
            self.groups.extend(previous.map(|group| (id.clone(), group)));
            restored.insert(id);
        }
        for id in restored {
            let Some(state) = self.groups.get(&id).map(|group| group.state) else { continue };
            self.renew_sessions(turn.now.mono, &id);
            if !matches!(state, GroupState::Empty | GroupState::Stable) {
                self.prepare_rebalance(turn, &id, Reason::new("conversion could not be written"));
            }
        }
        let unassigned = self.groups.iter().filter(|(_, group)| group.assigned_at > position);
        for id in unassigned.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            let group = self.group_mut(&id);
            group.assigned_at = position;
            if group.state == GroupState::Stable {
                self.prepare_rebalance(turn, &id, Reason::new("assignment could not be written"));
            }
        }
    }

    fn may_write(call: &GroupCall) -> bool {
        !call.request.is_read() && !matches!(call.request, GroupRequest::Heartbeat(_))
    }

    fn is_busy(&self) -> bool {
        self.running.is_some() || !self.backlog.is_empty()
    }

    fn handle(&mut self, turn: &mut GroupTurn<'_>, call: GroupCall, ticket: Token) {
        if let Err(error) = Self::check_group_id(&call) {
            return turn.respond_now(ticket, call.refuse(error));
        }
        if matches!(call.request, GroupRequest::Fetch { .. }) && self.backlog.has_changes() {
            return self.submit(turn, Job::Fetch(Box::new(call), ticket));
        }
        self.execute(turn, call, ticket);
    }

    fn next_timer(&self) -> Option<Instant> {
        let typed = Instant::earliest(self.typed().map(|it| it.next_timer()));
        let running = self.running.as_ref().map(|it| it.continue_at);
        let sliced = self.backlog.next_timer().or(running).or(self.sweeper.next_timer());
        Instant::earliest([typed, self.timers.next_at(), self.share_jobs.next_timer(), sliced])
    }

    fn on_timer(&mut self, turn: &mut GroupTurn<'_>) {
        while has_room(turn)
            && let Some(kind) = self.timers.expired(turn.now.mono)
        {
            turn.charge(GROUP_WORK);
            self.on_timeout(turn, kind);
        }
        if !self.backlog.is_empty() {
            self.run_backlog(turn);
        } else if let Some(running) = self.running.take() {
            self.run_request(turn, running);
        }
        // A pass must not see a part of a change, or delete a group that a request is deleting.
        if !self.is_busy() {
            self.sweep(turn);
        }
        self.run_typed_timers(turn);
        self.share_jobs.on_timer(turn);
    }

    fn on_unload(&mut self, turn: &mut GroupTurn<'_>) {
        self.share_jobs.on_unload(turn);
        self.backlog.on_unload(turn);
        if let Some(running) = self.running.take() {
            running.fail(turn, CoordinatorError::NotCoordinator);
        }
        while let Some(id) = self.groups.keys().next().cloned() {
            self.evict(turn, &id, ErrorCode::NOT_COORDINATOR);
            tracing::debug!(group = ?id, "unloaded group");
        }
    }

    fn error_response(call: &GroupCall, failure: CoordinatorError) -> GroupReply {
        call.failure_response(failure)
    }

    fn fail_response(response: GroupReply, failure: CoordinatorError) -> GroupReply {
        response.into_error(failure)
    }
}

pub(crate) fn context<'a>(turn: &GroupTurn<'a>, id: &'a Str) -> Context<'a> {
    Context { now: turn.now, image: turn.metadata, id }
}
