//! Members of consumer groups (KIP-848), which revoke and take partitions at once.

use std::collections::BTreeSet;
use std::time::Instant;

use admin_client::Topic;
use base::Uuid;
use bytes::Bytes;
use client::frame::read_response;
use client::succeeded;
use protocol::consumer_group_heartbeat_request::TopicPartitions;
use protocol::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::{ConsumerGroupHeartbeatRequest, OffsetCommitRequest, Str};

use crate::frames::request_frame;
use crate::load::{RequestSource, Transfer};

const HEARTBEAT_VERSION: i16 = 1;
const COMMIT_VERSION: i16 = 10;
const JOIN_EPOCH: i32 = 0;
pub(super) const LEAVE_EPOCH: i32 = -1;
/// The default `max.poll.interval.ms`.
pub(super) const REBALANCE_TIMEOUT_MS: i32 = 300_000;

/// The request that members send.
#[derive(Clone, Copy, Debug)]
pub(super) enum Activity {
    Heartbeat,
    Commit,
    Leave,
}

struct Member {
    group: Str,
    id: Str,
    epoch: i32,
    owned: Vec<TopicPartitions>,
    /// Whether the coordinator has seen `owned`.
    is_acknowledged: bool,
    /// It has acknowledged its even share of the partitions.
    is_settled: bool,
    offset: i64,
}

/// Each connection has one request in flight, and serves its members in turn.
pub(super) struct Members {
    pub(super) activity: Activity,
    members: Vec<Member>,
    topics: Vec<Str>,
    partitions_per_member: usize,
    /// The current member of each connection.
    turns: Vec<usize>,
    unsettled: usize,
    changed_at: Instant,
}

/// The id of a group's member, in the format that clients generate.
pub(super) fn member_id(group: &str, index: usize) -> Str {
    let mut bytes = [0; 16];
    base::Random::new(index as u64).fork(group).fill(&mut bytes);
    Uuid(bytes).to_string().into()
}

impl Members {
    /// `size` members for each group. It must divide the number of partitions.
    pub(super) fn new(groups: &[Str], size: usize, topics: &[Topic], connections: usize) -> Self {
        let member = |group: &Str, index| Member {
            group: group.clone(),
            id: member_id(group, index),
            epoch: JOIN_EPOCH,
            owned: Vec::new(),
            is_acknowledged: false,
            is_settled: false,
            offset: 0,
        };
        let members = groups.iter().flat_map(|group| (0..size).map(move |it| member(group, it)));
        let partitions: i32 = topics.iter().map(|topic| topic.partitions).sum();
        Self {
            activity: Activity::Heartbeat,
            members: members.collect(),
            topics: topics.iter().map(|topic| topic.name.as_str().into()).collect(),
            partitions_per_member: partitions as usize / size,
            turns: (0..connections).collect(),
            unsettled: groups.len() * size,
            changed_at: Instant::now(),
        }
    }

    /// When the last member acknowledged its share. Fails if a partition has two owners.
    pub(super) fn converged_at(&self) -> Result<Option<Instant>, String> {
        if self.unsettled > 0 {
            return Ok(None);
        }
        let mut seen = BTreeSet::new();
        for member in &self.members {
            for topic in &member.owned {
                let mut partitions = topic.partitions.iter();
                if !partitions.all(|index| seen.insert((&member.group, topic.topic_id, index))) {
                    return Err(format!("a partition has two owners in {}", member.group));
                }
            }
        }
        Ok(Some(self.changed_at))
    }

    pub(super) fn count(&self) -> usize {
        self.members.len()
    }

    fn on_heartbeat(&mut self, index: usize, frame: Bytes) -> Result<(), String> {
        let response = read_response::<ConsumerGroupHeartbeatRequest>(frame, HEARTBEAT_VERSION)?.1;
        let member = &mut self.members[index];
        // The coordinator may still be loading.
        if member.epoch == JOIN_EPOCH && response.error_code.is_retriable() {
            return Ok(());
        }
        succeeded("ConsumerGroupHeartbeat", response.error_code)?;
        member.epoch = response.member_epoch;
        member.is_acknowledged = response.assignment.is_none();
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.into_iter().map(|it| TopicPartitions {
                topic_id: it.topic_id,
                partitions: it.partitions,
                ..Default::default()
            });
            member.owned = topics.collect();
        }
        let owned: usize = member.owned.iter().map(|topic| topic.partitions.len()).sum();
        let is_settled = member.is_acknowledged && owned == self.partitions_per_member;
        if member.is_settled != is_settled {
            member.is_settled = is_settled;
            self.unsettled = if is_settled { self.unsettled - 1 } else { self.unsettled + 1 };
            self.changed_at = Instant::now();
        }
        Ok(())
    }
}

impl Member {
    /// Like the Java client, it omits the fields that have not changed.
    fn heartbeat(&self, topics: &[Str], member_epoch: i32) -> Result<Bytes, String> {
        let joins = member_epoch == JOIN_EPOCH;
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            member_epoch,
            rebalance_timeout_ms: if joins { REBALANCE_TIMEOUT_MS } else { -1 },
            subscribed_topic_names: joins.then(|| topics.to_vec()),
            topic_partitions: (!self.is_acknowledged).then(|| self.owned.clone()),
            ..Default::default()
        };
        request_frame(0, HEARTBEAT_VERSION, &request)
    }

    fn commit(&mut self) -> Result<Bytes, String> {
        self.offset += 1;
        let partition = |&partition_index| OffsetCommitRequestPartition {
            partition_index,
            committed_offset: self.offset,
            ..Default::default()
        };
        let topics = self.owned.iter().map(|topic| OffsetCommitRequestTopic {
            topic_id: topic.topic_id,
            partitions: topic.partitions.iter().map(partition).collect(),
            ..Default::default()
        });
        let request = OffsetCommitRequest {
            group_id: self.group.clone(),
            generation_id_or_member_epoch: self.epoch,
            member_id: self.id.clone(),
            topics: topics.collect(),
            ..Default::default()
        };
        request_frame(0, COMMIT_VERSION, &request)
    }
}

impl RequestSource for Members {
    fn next_request(&mut self, connection: usize) -> Result<Bytes, String> {
        let member = &mut self.members[self.turns[connection]];
        match self.activity {
            Activity::Heartbeat => member.heartbeat(&self.topics, member.epoch),
            Activity::Commit => member.commit(),
            Activity::Leave => member.heartbeat(&self.topics, LEAVE_EPOCH),
        }
    }

    fn on_response(&mut self, connection: usize, frame: Bytes) -> Result<Transfer, String> {
        let index = self.turns[connection];
        self.turns[connection] = (index + self.turns.len()) % self.members.len();
        let Activity::Commit = self.activity else {
            return self.on_heartbeat(index, frame).map(|()| Transfer::default());
        };
        let response = read_response::<OffsetCommitRequest>(frame, COMMIT_VERSION)?.1;
        let partitions = || response.topics.iter().flat_map(|topic| &topic.partitions);
        partitions().try_for_each(|it| succeeded("OffsetCommit", it.error_code))?;
        match partitions().count() == self.partitions_per_member {
            true => Ok(Transfer::default()),
            false => Err("an OffsetCommit response omits a partition".to_owned()),
        }
    }

    fn fire_and_forget(&self) -> Option<Transfer> {
        None
    }

    fn receive_buffer_bytes(&self) -> usize {
        4 << 10
    }
}
