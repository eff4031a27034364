//! A consumer's membership in its group, through the classic protocol or that of KIP-848.
//!
//! A member has one request in flight. Its stage changes only with a response, so after a lost
//! connection it repeats the request. It commits before it gives up partitions.

use std::mem;
use std::ops::Range;
use std::time::Duration;

use base::{CompactSort, Uuid};
use bytes::Bytes;
use client::requests::version_max;
use client::{Error, GroupMember};
use protocol::consumer_group_heartbeat_request::TopicPartitions;
use protocol::consumer_protocol_assignment::TopicPartition;
use protocol::{
    ApiKey, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
    ConsumerProtocolAssignment, DeleteGroupsRequest, ErrorCode, HeartbeatRequest, JoinGroupRequest,
    JoinGroupResponse, OffsetCommitRequest, OffsetFetchRequest, OffsetFetchResponse, Str,
    SyncGroupRequest, static_str,
};

use crate::consumer::Consumer;
use crate::link::{Link, Pending, RETRY_BACKOFF};
use crate::topics::Topics;
use crate::workload::{GroupProtocol, Workload};

const CLASSIC_ASSIGNOR: &str = "roundrobin";
const SERVER_ASSIGNOR: &str = "uniform";
/// As long as the session timeout.
const REBALANCE_TIMEOUT_MS: i32 = 45_000;
/// The default of Kafka's consumer.
const CLASSIC_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
/// Before the load begins, so that the group forms quickly.
const FORMING_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);
const LEAVE_EPOCH: i32 = -1;

pub(crate) struct Member<'a> {
    workload: &'a Workload,
    topics: &'a Topics,
    scope: Range<i32>,
    pub(crate) identity: GroupMember,
    /// The generation or the member epoch; 0 while it has none.
    epoch: i32,
    stage: Stage,
    /// The offsets of the last OffsetCommit.
    committing: Vec<(i32, i64)>,
    /// The last ConsumerGroupHeartbeat succeeded, so the next may omit the subscription.
    is_synchronized: bool,
    heartbeat_interval: Duration,
    heartbeat_sent_at: Option<Duration>,
    commit_at: Duration,
    retry_at: Duration,
}

enum Stage {
    Joining,
    /// The leader has the assignments of all members.
    Syncing(Vec<(Str, ConsumerProtocolAssignment)>),
    /// Reads the committed offsets of a new assignment.
    Resuming(Vec<i32>),
    Stable,
    Leaving,
    /// Deletes the group, which succeeds for its last member.
    Deleting,
    Gone,
}

impl<'a> Member<'a> {
    /// `index` is unique within the group.
    pub(crate) fn new(
        workload: &'a Workload,
        topics: &'a Topics,
        scope: Range<i32>,
        group: Str,
        index: u32,
    ) -> Self {
        let identity = match workload.group_protocol {
            GroupProtocol::Classic => GroupMember::new(group),
            GroupProtocol::Consumer => {
                GroupMember::with_id(group, format!("member-{index}").into())
            }
        };
        Self {
            workload,
            topics,
            scope,
            identity,
            epoch: 0,
            stage: Stage::Joining,
            committing: Vec::new(),
            is_synchronized: false,
            heartbeat_interval: CLASSIC_HEARTBEAT_INTERVAL,
            heartbeat_sent_at: None,
            commit_at: Duration::ZERO,
            retry_at: Duration::ZERO,
        }
    }

    pub(crate) fn is_stable(&self) -> bool {
        matches!(self.stage, Stage::Stable)
    }

    /// Whether it has the share of the partitions that it gets once all members have joined.
    pub(crate) fn has_its_share(&self, consumer: &Consumer<'_>) -> bool {
        let (partitions, members) = (self.scope.len(), self.workload.consumers as usize);
        let share = partitions / members..=partitions.div_ceil(members);
        self.is_stable() && share.contains(&consumer.assigned().count())
    }

    pub(crate) fn leave(&mut self) {
        (self.stage, self.retry_at) = (Stage::Leaving, Duration::ZERO);
    }

    /// Sends the next request, if one is due. `link` must have none in flight.
    pub(crate) fn send(
        &mut self,
        now: Duration,
        link: &mut Link,
        consumer: &Consumer<'_>,
        is_forming: bool,
    ) -> Result<(), String> {
        let interval =
            if is_forming { FORMING_HEARTBEAT_INTERVAL } else { self.heartbeat_interval };
        let is_heartbeat_due = self.heartbeat_sent_at.is_none_or(|sent| now >= sent + interval);
        let may_commit = !self.is_stable() || (now >= self.commit_at && !is_heartbeat_due);
        let is_classic = self.workload.group_protocol == GroupProtocol::Classic;
        match &self.stage {
            _ if now < self.retry_at => Ok(()),
            _ if may_commit && !consumer.uncommitted.is_empty() => self.commit(now, link, consumer),
            Stage::Gone => Ok(()),
            Stage::Stable if !is_heartbeat_due => Ok(()),
            Stage::Joining | Stage::Stable | Stage::Leaving if !is_classic => {
                link.call(now, i16::MAX, &self.consumer_heartbeat(consumer))
            }
            Stage::Joining => {
                let topics = self.subscription();
                let request =
                    self.identity.join_request(CLASSIC_ASSIGNOR, topics, REBALANCE_TIMEOUT_MS)?;
                link.call(now, i16::MAX, &request)
            }
            Stage::Syncing(assignments) => {
                let assignor = Some(static_str(CLASSIC_ASSIGNOR));
                let request = self.identity.sync_request(self.epoch, assignor, assignments)?;
                link.call(now, i16::MAX, &request)
            }
            Stage::Resuming(partitions) => {
                let topics = self.nest(partitions.iter().copied(), |name, _, all| (name, all));
                let request = self.identity.offset_fetch_request(topics);
                link.call(now, version_max(ApiKey::OffsetFetch), &request)
            }
            Stage::Stable => link.call(now, i16::MAX, &self.identity.heartbeat_request(self.epoch)),
            Stage::Leaving => {
                link.call(now, version_max(ApiKey::LeaveGroup), &self.identity.leave_request())
            }
            Stage::Deleting => {
                let groups_names = vec![self.identity.group.clone()];
                link.call(
                    now,
                    i16::MAX,
                    &DeleteGroupsRequest { groups_names, ..Default::default() },
                )
            }
        }
    }

    /// Returns a retriable error, and fails on an error that joining again does not resolve.
    pub(crate) fn receive(
        &mut self,
        now: Duration,
        sent: &Pending,
        frame: Bytes,
        consumer: &mut Consumer<'_>,
    ) -> Result<Option<ErrorCode>, String> {
        if matches!(self.stage, Stage::Leaving | Stage::Deleting) {
            self.continue_leaving(sent.api, consumer);
            return Ok(None);
        }
        let code = self.apply(sent, frame, consumer)?;
        match code {
            ErrorCode::NONE => {}
            ErrorCode::STALE_MEMBER_EPOCH => {
                consumer.uncommitted.clear();
                self.heartbeat_sent_at = None;
            }
            _ if code == ErrorCode::FENCED_MEMBER_EPOCH || self.identity.prepare_rejoin(code) => {
                if code != ErrorCode::REBALANCE_IN_PROGRESS || sent.api != ApiKey::Heartbeat {
                    consumer.uncommitted.clear();
                    self.epoch = 0;
                }
                consumer.retain(&[]);
                self.stage = Stage::Joining;
            }
            _ if code.is_retriable() => {
                self.retry_at = now + RETRY_BACKOFF;
                return Ok(Some(code));
            }
            _ => {
                let (group, error) = (&*self.identity.group, Error::kafka(code, None));
                return Err(format!("{} for group {group:?} failed: {error}", sent.api));
            }
        }
        Ok(None)
    }

    /// Applies a successful response. Returns the error code.
    fn apply(
        &mut self,
        sent: &Pending,
        frame: Bytes,
        consumer: &mut Consumer<'_>,
    ) -> Result<ErrorCode, String> {
        match sent.api {
            ApiKey::JoinGroup => Ok(self.on_join(sent.decode::<JoinGroupRequest>(frame)?)),
            ApiKey::SyncGroup => {
                let response = sent.decode::<SyncGroupRequest>(frame)?;
                if !response.error_code.is_error() {
                    let own: ConsumerProtocolAssignment =
                        client::decode_embedded(&response.assignment)?;
                    let topics = own.assigned_partitions.iter();
                    let topics = topics.map(|it| (&*it.topic, Uuid::default(), &it.partitions[..]));
                    self.stage = Stage::Resuming(self.numbers(topics));
                }
                Ok(response.error_code)
            }
            ApiKey::OffsetFetch => {
                Ok(self.on_offsets(&sent.decode::<OffsetFetchRequest>(frame)?, consumer))
            }
            ApiKey::OffsetCommit => {
                let response = sent.decode::<OffsetCommitRequest>(frame)?;
                let partitions = response.topics.iter().flat_map(|it| &it.partitions);
                if let Some(code) = partitions.map(|it| it.error_code).find(|it| it.is_error()) {
                    return Ok(code);
                }
                self.end_commit(consumer);
                let interval = Duration::from_millis(self.workload.commit_interval_ms.into());
                self.commit_at = sent.sent_at + interval;
                Ok(ErrorCode::NONE)
            }
            ApiKey::Heartbeat => {
                self.heartbeat_sent_at = Some(sent.sent_at);
                Ok(sent.decode::<HeartbeatRequest>(frame)?.error_code)
            }
            _ => {
                let response = sent.decode::<ConsumerGroupHeartbeatRequest>(frame)?;
                if !response.error_code.is_error() {
                    self.heartbeat_sent_at = Some(sent.sent_at);
                    self.on_consumer_heartbeat(&response, consumer);
                }
                Ok(response.error_code)
            }
        }
    }

    /// Each step has one attempt. The session timeout removes a member that fails to leave.
    fn continue_leaving(&mut self, api: ApiKey, consumer: &mut Consumer<'_>) {
        match api {
            ApiKey::OffsetCommit => self.end_commit(consumer),
            // It was sent before the decision to leave.
            ApiKey::ConsumerGroupHeartbeat if self.epoch != LEAVE_EPOCH => {}
            ApiKey::LeaveGroup | ApiKey::ConsumerGroupHeartbeat => self.stage = Stage::Deleting,
            ApiKey::DeleteGroups => self.stage = Stage::Gone,
            _ => {}
        }
    }

    fn commit(
        &mut self,
        now: Duration,
        link: &mut Link,
        consumer: &Consumer<'_>,
    ) -> Result<(), String> {
        self.committing = consumer.uncommitted.iter().map(|(id, offset)| (*id, *offset)).collect();
        let topics = self.topics.nest(
            self.committing.iter().copied(),
            |index, offset| (index, offset),
            |topic, offsets| (topic.name.clone(), offsets),
        );
        let request = self.identity.commit_request(self.epoch, topics);
        link.call(now, version_max(ApiKey::OffsetCommit), &request)
    }

    fn end_commit(&mut self, consumer: &mut Consumer<'_>) {
        for (partition, offset) in mem::take(&mut self.committing) {
            if consumer.uncommitted.get(&partition) == Some(&offset) {
                consumer.uncommitted.remove(&partition);
            }
        }
    }

    /// Only the leader learns the members. They all have its subscription.
    fn on_join(&mut self, response: JoinGroupResponse) -> ErrorCode {
        if !response.member_id.is_empty() {
            self.identity.id = response.member_id;
        }
        if response.error_code.is_error() {
            return response.error_code;
        }
        let mut members = Vec::from_iter(response.members.into_iter().map(|it| it.member_id));
        members.compact_sort();
        let mut assignments = Vec::new();
        for (rank, member_id) in members.iter().cloned().enumerate() {
            let own = self.scope.clone().skip(rank).step_by(members.len());
            let assigned_partitions = self.nest(own, |topic, _, partitions| TopicPartition {
                topic,
                partitions,
                ..Default::default()
            });
            let own = ConsumerProtocolAssignment { assigned_partitions, ..Default::default() };
            assignments.push((member_id, own));
        }
        (self.epoch, self.stage) = (response.generation_id, Stage::Syncing(assignments));
        ErrorCode::NONE
    }

    fn consumer_heartbeat(&mut self, consumer: &Consumer<'_>) -> ConsumerGroupHeartbeatRequest {
        if matches!(self.stage, Stage::Leaving) {
            self.epoch = LEAVE_EPOCH;
        }
        let owned = self.nest(consumer.assigned(), |_, topic_id, partitions| TopicPartitions {
            topic_id,
            partitions,
            ..Default::default()
        });
        let is_full = !mem::take(&mut self.is_synchronized) || self.epoch == 0;
        ConsumerGroupHeartbeatRequest {
            group_id: self.identity.group.clone(),
            member_id: self.identity.id.clone(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: if is_full { REBALANCE_TIMEOUT_MS } else { -1 },
            subscribed_topic_names: is_full.then(|| self.subscription()),
            server_assignor: is_full.then(|| static_str(SERVER_ASSIGNOR)),
            topic_partitions: Some(owned),
            ..Default::default()
        }
    }

    fn on_consumer_heartbeat(
        &mut self,
        response: &ConsumerGroupHeartbeatResponse,
        consumer: &mut Consumer<'_>,
    ) {
        (self.epoch, self.stage, self.is_synchronized) =
            (response.member_epoch, Stage::Stable, true);
        self.heartbeat_interval =
            Duration::from_millis(response.heartbeat_interval_ms.max(1) as u64);
        if let Some(assignment) = &response.assignment {
            let topics = assignment.topic_partitions.iter();
            let assigned = self.numbers(topics.map(|it| ("", it.topic_id, &it.partitions[..])));
            if !consumer.assigned().eq(assigned.iter().copied()) {
                consumer.retain(&assigned);
                self.stage = Stage::Resuming(assigned);
            }
        }
    }

    fn on_offsets(
        &mut self,
        response: &OffsetFetchResponse,
        consumer: &mut Consumer<'_>,
    ) -> ErrorCode {
        let partitions = response.topics.iter().flat_map(|it| &it.partitions);
        let mut codes = partitions.map(|it| it.error_code).chain([response.error_code]);
        if let Some(code) = codes.find(|it| it.is_error()) {
            return code;
        }
        let topics = self.topics;
        consumer.assign(response.topics.iter().flat_map(|result| {
            let topic = topics.find(&result.name, Uuid::default());
            let partitions = result.partitions.iter();
            partitions.filter_map(move |it| {
                Some((topic?.number(it.partition_index)?, it.committed_offset))
            })
        }));
        // The next heartbeat acknowledges the assignment.
        (self.stage, self.heartbeat_sent_at) = (Stage::Stable, None);
        ErrorCode::NONE
    }

    fn subscription(&self) -> Vec<Str> {
        self.topics.in_scope(&self.scope).iter().map(|topic| topic.name.clone()).collect()
    }

    /// Calls `topic` with the name, id and partition indexes of each topic.
    fn nest<T>(
        &self,
        partitions: impl Iterator<Item = i32>,
        topic: impl Fn(Str, Uuid, Vec<i32>) -> T,
    ) -> Vec<T> {
        let items = partitions.map(|partition| (partition, ()));
        self.topics.nest(items, |index, ()| index, |it, all| topic(it.name.clone(), it.id, all))
    }

    /// The inverse of [`Self::nest`], in ascending order.
    fn numbers<'b>(&self, topics: impl Iterator<Item = (&'b str, Uuid, &'b [i32])>) -> Vec<i32> {
        let mut numbers = Vec::new();
        for (name, id, indexes) in topics {
            let topic = self.topics.find(name, id);
            numbers.extend(indexes.iter().filter_map(|index| topic?.number(*index)));
        }
        numbers.compact_sort();
        numbers
    }
}
