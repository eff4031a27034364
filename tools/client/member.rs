//! A group member's identity and requests, without I/O. The caller assigns the partitions, and
//! decides when to send and to retry.

use protocol::join_group_request::JoinGroupRequestProtocol;
use protocol::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::offset_fetch_request::OffsetFetchRequestTopic;
use protocol::sync_group_request::SyncGroupRequestAssignment;
use protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, ErrorCode, HeartbeatRequest,
    JoinGroupRequest, LeaveGroupRequest, OffsetCommitRequest, OffsetFetchRequest, Str,
    SyncGroupRequest, static_str,
};

use crate::error::Result;
use crate::groups::encode_embedded;

const PROTOCOL_TYPE: &str = "consumer";
/// The default of Kafka's consumer.
const SESSION_TIMEOUT_MS: i32 = 45_000;

/// A consumer in a group. Its requests suit the versions up to [`crate::requests::version_max`].
#[derive(Debug)]
pub struct GroupMember {
    /// The group id.
    pub group: Str,
    /// The member id. In the classic protocol, it is empty until the coordinator assigns one.
    pub id: Str,
    is_classic: bool,
}

impl GroupMember {
    /// A member that uses the classic protocol and has not joined yet.
    pub fn new(group: Str) -> Self {
        Self { group, id: Str::new(), is_classic: true }
    }

    /// A member that uses the protocol of KIP-848, and so keeps an id of its own choice.
    pub fn with_id(group: Str, id: Str) -> Self {
        Self { group, id, is_classic: false }
    }

    /// Returns whether joining again resolves an error. Forgets an assigned id that has expired.
    pub fn prepare_rejoin(&mut self, code: ErrorCode) -> bool {
        if self.is_classic && code == ErrorCode::UNKNOWN_MEMBER_ID {
            self.id = Str::new();
        }
        matches!(
            code,
            ErrorCode::MEMBER_ID_REQUIRED
                | ErrorCode::REBALANCE_IN_PROGRESS
                | ErrorCode::ILLEGAL_GENERATION
                | ErrorCode::UNKNOWN_MEMBER_ID
        )
    }

    /// Subscribes to these topics. Fails if the subscription cannot be encoded.
    pub fn join_request(
        &self,
        assignor: &'static str,
        topics: Vec<Str>,
        rebalance_timeout_ms: i32,
    ) -> Result<JoinGroupRequest> {
        let subscription = ConsumerProtocolSubscription { topics, ..Default::default() };
        let (name, metadata) = (static_str(assignor), encode_embedded(&subscription)?);
        Ok(JoinGroupRequest {
            group_id: self.group.clone(),
            session_timeout_ms: SESSION_TIMEOUT_MS,
            rebalance_timeout_ms,
            member_id: self.id.clone(),
            protocol_type: static_str(PROTOCOL_TYPE),
            protocols: vec![JoinGroupRequestProtocol { name, metadata, ..Default::default() }],
            ..Default::default()
        })
    }

    /// Only the leader has assignments, by member id. Fails if one cannot be encoded.
    pub fn sync_request(
        &self,
        generation_id: i32,
        assignor: Option<Str>,
        assignments: &[(Str, ConsumerProtocolAssignment)],
    ) -> Result<SyncGroupRequest> {
        let assignments = assignments.iter().map(|(id, assignment)| {
            let (member_id, assignment) = (id.clone(), encode_embedded(assignment)?);
            Ok(SyncGroupRequestAssignment { member_id, assignment, ..Default::default() })
        });
        Ok(SyncGroupRequest {
            group_id: self.group.clone(),
            generation_id,
            member_id: self.id.clone(),
            protocol_type: Some(static_str(PROTOCOL_TYPE)),
            protocol_name: assignor,
            assignments: assignments.collect::<Result<_>>()?,
            ..Default::default()
        })
    }

    /// Renews the session of a classic member.
    pub fn heartbeat_request(&self, generation_id: i32) -> HeartbeatRequest {
        let (group_id, member_id) = (self.group.clone(), self.id.clone());
        HeartbeatRequest { group_id, generation_id, member_id, ..Default::default() }
    }

    /// Ends the session of a classic member.
    pub fn leave_request(&self) -> LeaveGroupRequest {
        let (group_id, member_id) = (self.group.clone(), self.id.clone());
        LeaveGroupRequest { group_id, member_id, ..Default::default() }
    }

    /// Reads the committed offsets of these partition indexes of each topic.
    pub fn offset_fetch_request(&self, topics: Vec<(Str, Vec<i32>)>) -> OffsetFetchRequest {
        let topic = |(name, partition_indexes)| OffsetFetchRequestTopic {
            name,
            partition_indexes,
            ..Default::default()
        };
        let topics = Some(topics.into_iter().map(topic).collect());
        OffsetFetchRequest { group_id: self.group.clone(), topics, ..Default::default() }
    }

    /// Commits pairs of partition index and offset for each topic.
    pub fn commit_request(
        &self,
        generation_id_or_member_epoch: i32,
        topics: impl IntoIterator<Item = (Str, Vec<(i32, i64)>)>,
    ) -> OffsetCommitRequest {
        let partition = |(partition_index, committed_offset)| OffsetCommitRequestPartition {
            partition_index,
            committed_offset,
            ..Default::default()
        };
        let topics = topics.into_iter().map(|(name, offsets)| {
            let partitions = offsets.into_iter().map(partition).collect();
            OffsetCommitRequestTopic { name, partitions, ..Default::default() }
        });
        OffsetCommitRequest {
            group_id: self.group.clone(),
            generation_id_or_member_epoch,
            member_id: self.id.clone(),
            topics: topics.collect(),
            ..Default::default()
        }
    }
}
