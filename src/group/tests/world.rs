//! Test harness: a coordinator with an in-memory log and a fake clock.

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Instant, LeaderEpoch, Now, Offset, Random, SortedMap, Token, Uuid};
use bytes::Bytes;
use coordinator::{Coordinator, Output};
use metadata::Image;
use protocol::join_group_request::JoinGroupRequestProtocol;
use protocol::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::sync_group_request::SyncGroupRequestAssignment;
use protocol::{
    ConsumerProtocolSubscription, ErrorCode, GroupRecord, JoinGroupRequest, JoinGroupResponse,
    Message, OffsetCommitRequest, PartitionRecord, Str, SyncGroupRequest, SyncGroupResponse,
    TopicRecord,
};

use crate::{
    GroupConfig, GroupCoordinator, GroupEnvelope, GroupReply, GroupRequest, StateRequests,
};

pub(crate) const TOPIC: &str = "t";
pub(crate) const TOPIC_ID: Uuid = Uuid([7; 16]);

#[derive(Debug)]
pub(crate) struct World {
    pub(crate) coordinator: Coordinator<GroupCoordinator>,
    pub(crate) config: GroupConfig,
    pub(crate) image: Image,
    pub(crate) now_ms: i64,
    pub(crate) log: Vec<u8>,
    pub(crate) end: i64,
    pub(crate) responses: SortedMap<u64, GroupReply>,
    /// The pending requests to the share coordinator.
    pub(crate) actions: VecDeque<StateRequests>,
    /// While set, appends do not advance the high watermark.
    pub(crate) is_replication_paused: bool,
    /// The error with which appends fail.
    pub(crate) append_error: Option<ErrorCode>,
    /// How often the coordinator has needed a helper thread.
    pub(crate) large_steps: usize,
    tickets: u64,
}

impl World {
    pub(crate) fn new(config: GroupConfig) -> Self {
        let mut image = Image::default();
        let topic = TopicRecord { name: TOPIC.into(), topic_id: TOPIC_ID, ..Default::default() };
        image.replay(&topic.into()).expect("a valid topic");
        for partition_id in 0..2 {
            let partition = PartitionRecord {
                partition_id,
                topic_id: TOPIC_ID,
                replicas: vec![1],
                isr: vec![1],
                leader: 1,
                directories: vec![Uuid([9; 16])],
                ..Default::default()
            };
            image.replay(&partition.into()).expect("a valid partition");
        }
        let mut world = Self {
            coordinator: loading(&config, &image, 1),
            config,
            image,
            now_ms: 1_000_000,
            log: Vec::new(),
            end: 0,
            responses: SortedMap::new(),
            actions: VecDeque::new(),
            is_replication_paused: false,
            append_error: None,
            large_steps: 0,
            tickets: 0,
        };
        world.coordinator.finish_loading(world.now());
        world
    }

    pub(crate) fn now(&self) -> Now {
        let nanos = u64::try_from(self.now_ms).expect("after 1970") * 1_000_000;
        Now { mono: Instant::from_nanos(nanos), wall_ms: self.now_ms }
    }

    /// Loads the log into a new coordinator, with a new seed so that member ids do not repeat.
    pub(crate) fn reloaded(&self) -> Coordinator<GroupCoordinator> {
        let mut coordinator = loading(&self.config, &self.image, 1 + self.tickets);
        coordinator.on_high_watermark(self.now(), Offset(self.end));
        let next = coordinator.load(self.log.clone().into()).expect("our own log");
        assert_eq!(next, Offset(self.end));
        coordinator.finish_loading(self.now());
        coordinator
    }

    pub(crate) fn restart(&mut self) {
        self.coordinator.unload(self.now());
        self.pump();
        self.actions.clear();
        self.coordinator = self.reloaded();
    }

    pub(crate) fn send(&mut self, version: i16, request: GroupRequest) -> u64 {
        self.tickets += 1;
        let envelope = GroupEnvelope {
            client_id: "client".into(),
            client_host: "/127.0.0.1".into(),
            version,
            frame_bytes: 0,
            request,
        };
        let ticket = Token::from_bits(self.tickets);
        self.coordinator.handle(self.now(), envelope, ticket);
        self.pump();
        self.tickets
    }

    pub(crate) fn sent(&self) -> u64 {
        self.tickets
    }

    /// Appends the pending batches, and collects the responses and actions.
    pub(crate) fn pump(&mut self) {
        loop {
            let mut batches = Vec::new();
            self.coordinator.flush(self.now(), |append| {
                batches.push(append.batch.clone());
                Ok(())
            });
            match self.append_error {
                _ if batches.is_empty() && self.coordinator.has_large_steps() => {
                    self.large_steps += 1;
                    self.coordinator.run_large_steps(self.now());
                }
                _ if batches.is_empty() => break,
                Some(error) => self.coordinator.on_appended(self.now(), Err(error.0)),
                None => batches.iter().for_each(|batch| self.append(batch)),
            }
        }
        while let Some(output) = self.coordinator.next_output() {
            match output {
                Output::Response { ticket, response } => {
                    let former = self.responses.insert(ticket.to_bits(), response);
                    assert!(former.is_none(), "a ticket gets one response");
                }
                Output::Action(requests) => self.actions.push_back(requests),
            }
        }
    }

    /// Deletes the topic from the metadata without running a timer.
    pub(crate) fn publish_topic_deletion(&mut self) {
        let record = protocol::RemoveTopicRecord { topic_id: TOPIC_ID, ..Default::default() };
        self.image.replay(&record.into()).unwrap();
        self.coordinator.update_metadata(self.now(), Arc::new(self.image.clone()));
    }

    pub(crate) fn delete_topic(&mut self) {
        self.publish_topic_deletion();
        self.pump();
        self.advance_ms(0);
    }

    fn append(&mut self, batch: &Bytes) {
        let batch = records::Batch::read(batch).unwrap().expect("a complete batch");
        let header = batch.stamp(&records::Stamp {
            base_offset: Offset(self.end),
            leader_epoch: LeaderEpoch(0),
            max_timestamp: records::MaxTimestamp::Keep,
        });
        self.log.extend_from_slice(&header);
        self.log.extend_from_slice(&batch.record_bytes());
        self.end += i64::from(batch.header().record_count);
        self.coordinator.on_appended(self.now(), Ok(Offset(self.end - 1)));
        if !self.is_replication_paused {
            self.coordinator.on_high_watermark(self.now(), Offset(self.end));
        }
    }

    pub(crate) fn commit_all(&mut self) {
        self.is_replication_paused = false;
        self.coordinator.on_high_watermark(self.now(), Offset(self.end));
        self.pump();
    }

    /// Advances the clock and runs the timers that come due.
    pub(crate) fn advance_ms(&mut self, ms: i64) {
        let until = self.now_ms + ms;
        while let Some(at) = self.coordinator.next_timer() {
            let at_ms = i64::try_from(at.as_nanos().div_ceil(1_000_000)).expect("fits in i64");
            if at_ms > until {
                break;
            }
            self.now_ms = self.now_ms.max(at_ms);
            self.coordinator.on_timer(self.now());
            self.pump();
        }
        self.now_ms = until;
    }

    pub(crate) fn response(&mut self, ticket: u64) -> GroupReply {
        self.responses.remove(&ticket).expect("a response")
    }

    pub(crate) fn round_trip(&mut self, version: i16, request: GroupRequest) -> GroupReply {
        let ticket = self.send(version, request);
        self.response(ticket)
    }

    pub(crate) fn joined(&mut self, ticket: u64) -> JoinGroupResponse {
        match self.response(ticket) {
            GroupReply::Join(response) => response,
            other => panic!("{other:?} is not a JoinGroup response"),
        }
    }

    pub(crate) fn synced(&mut self, ticket: u64) -> SyncGroupResponse {
        match self.response(ticket) {
            GroupReply::Sync(response) => response,
            other => panic!("{other:?} is not a SyncGroup response"),
        }
    }

    /// Obtains a member id (KIP-394) and joins with it. Returns it and the JoinGroup's ticket.
    pub(crate) fn join_new_member(&mut self, group: &str) -> (Str, u64) {
        let ticket = self.send(9, join(group, "", None));
        let response = self.joined(ticket);
        assert_eq!(response.error_code, ErrorCode::MEMBER_ID_REQUIRED);
        let id = response.member_id;
        let ticket = self.send(9, join(group, &id, None));
        (id, ticket)
    }

    /// Creates a Stable group with one member, and returns the member id.
    pub(crate) fn stable_group(&mut self, group: &str) -> Str {
        let (id, ticket) = self.join_new_member(group);
        self.advance_ms(10_000);
        let response = self.joined(ticket);
        assert_eq!((response.error_code, &response.leader), (ErrorCode::NONE, &id));
        let ticket = self.send(5, sync(group, &id, response.generation_id, &[(&id, "all")]));
        assert_eq!(self.synced(ticket).assignment, "all");
        id
    }

    /// Every record of the log with its type and value version.
    pub(crate) fn records(&self) -> Vec<(i16, Option<i16>, GroupRecord)> {
        records_in(&self.log)
    }
}

pub(crate) fn loading(
    config: &GroupConfig,
    image: &Image,
    seed: u64,
) -> Coordinator<GroupCoordinator> {
    let machine = GroupCoordinator::new(config.clone(), Random::new(seed));
    Coordinator::new(machine, config.write, LeaderEpoch(0), Arc::new(image.clone()))
}

pub(crate) fn records_in(log: &[u8]) -> Vec<(i16, Option<i16>, GroupRecord)> {
    let mut all = Vec::new();
    for batch in records::Batches::new(Bytes::copy_from_slice(log)) {
        let mut reader = batch.unwrap().records(1 << 20).unwrap();
        while let Some(record) = reader.next_record().unwrap() {
            let key = Bytes::copy_from_slice(record.key.unwrap());
            let value = record.value.map(Bytes::copy_from_slice);
            let version = value.as_ref().map(|value| i16::from_be_bytes([value[0], value[1]]));
            let record = GroupRecord::decode(&key, value.as_ref()).unwrap();
            all.push((record.kind(), version, record));
        }
    }
    all
}

pub(crate) fn subscription(topics: &[&str]) -> Bytes {
    let subscription = ConsumerProtocolSubscription {
        topics: topics.iter().map(|topic| Str::from(*topic)).collect(),
        ..Default::default()
    };
    subscription.to_bytes_after(&[0, 0], 0).unwrap()
}

pub(crate) fn join_request(group: &str, member: &str, instance: Option<&str>) -> JoinGroupRequest {
    JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 20_000,
        member_id: member.into(),
        group_instance_id: instance.map(Str::from),
        protocol_type: "consumer".into(),
        protocols: protocols(&["range", "sticky"]),
        ..Default::default()
    }
}

pub(crate) fn protocols(names: &[&str]) -> Vec<JoinGroupRequestProtocol> {
    let protocol = |name: &&str| JoinGroupRequestProtocol {
        name: Str::from(*name),
        metadata: subscription(&[TOPIC]),
        ..Default::default()
    };
    names.iter().map(protocol).collect()
}

pub(crate) fn join(group: &str, member: &str, instance: Option<&str>) -> GroupRequest {
    GroupRequest::Join(join_request(group, member, instance))
}

pub(crate) fn sync(
    group: &str,
    member: &str,
    generation_id: i32,
    assignments: &[(&str, &str)],
) -> GroupRequest {
    let assignment = |(member, assignment): &(&str, &str)| SyncGroupRequestAssignment {
        member_id: Str::from(*member),
        assignment: Bytes::copy_from_slice(assignment.as_bytes()),
        ..Default::default()
    };
    GroupRequest::Sync(SyncGroupRequest {
        group_id: group.into(),
        generation_id,
        member_id: member.into(),
        assignments: assignments.iter().map(assignment).collect(),
        ..Default::default()
    })
}

pub(crate) fn commit_request(
    group: &str,
    member: &str,
    generation: i32,
    offsets: &[(&str, i32, i64)],
) -> OffsetCommitRequest {
    let topic = |(topic, partition, offset): &(&str, i32, i64)| OffsetCommitRequestTopic {
        name: Str::from(*topic),
        topic_id: if *topic == TOPIC { TOPIC_ID } else { Uuid([1; 16]) },
        partitions: vec![OffsetCommitRequestPartition {
            partition_index: *partition,
            committed_offset: *offset,
            committed_metadata: Some("m".into()),
            ..Default::default()
        }],
        ..Default::default()
    };
    OffsetCommitRequest {
        group_id: group.into(),
        member_id: member.into(),
        generation_id_or_member_epoch: generation,
        topics: offsets.iter().map(topic).collect(),
        ..Default::default()
    }
}

pub(crate) fn commit(
    group: &str,
    member: &str,
    generation: i32,
    offsets: &[(&str, i32, i64)],
) -> GroupRequest {
    GroupRequest::Commit(commit_request(group, member, generation, offsets).into())
}

/// The state of a group that must survive a restart, as text.
pub(crate) fn durable_state(
    coordinator: &Coordinator<GroupCoordinator>,
    group: &str,
) -> Option<String> {
    let groups = coordinator.machine();
    let offsets: Vec<_> = groups
        .offsets
        .store()
        .of(group)
        .into_iter()
        .flatten()
        .map(|(topic_partition, it)| {
            (topic_partition, it.offset, &it.metadata, it.commit_timestamp_ms)
        })
        .collect();
    let group = groups.groups.classic().latest().get(group)?;
    let protocol = group.protocol_name.clone().unwrap_or_default();
    let members: Vec<_> = group
        .members()
        .iter()
        .map(|(id, it)| {
            let timeouts = (it.session_timeout_ms, it.rebalance_timeout_ms);
            (id, &it.instance_id, timeouts, it.metadata(&protocol), it.assignment.clone())
        })
        .collect();
    Some(format!(
        "{:?} {} {:?} {:?} {:?} {:?} {members:?} {offsets:?}",
        group.state,
        group.generation,
        group.protocol_type,
        group.protocol_name,
        group.leader,
        group.subscribed.as_ref().map(|it| Vec::from_iter(it.keys()))
    ))
}
