//! The requests and responses of the group coordinator.

mod commit;
mod share;

use std::sync::Arc;

use acl::Grants;
use base::{ProducerEpoch, ProducerId};
use coordinator::CoordinatorError;
use protocol::consumer_group_describe_response::DescribedGroup as DescribedConsumerGroup;
use protocol::create_topics_request::CreatableTopic;
use protocol::delete_groups_response::DeletableGroupResult;
use protocol::describe_groups_response::DescribedGroup;
use protocol::leave_group_response::MemberResponse;
use protocol::offset_fetch_request::OffsetFetchRequestGroup;
use protocol::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use protocol::streams_group_describe_response::DescribedGroup as DescribedStreamsGroup;
use protocol::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, DeleteGroupsRequest,
    DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse, ErrorCode,
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse, ListGroupsRequest, ListGroupsResponse, OffsetCommitResponse,
    OffsetDeleteRequest, OffsetDeleteResponse, SyncGroupRequest, SyncGroupResponse,
};
use protocol::{Str, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, static_str};

pub(crate) use self::commit::fail_successes;
pub use self::commit::{CommitSpares, OffsetCommit};
pub use self::share::{ShareReply, ShareRequest, StateRequests, StateResponses};

/// Every step of this size is large, so counting can stop there.
pub(crate) const SIZE_MAX: usize = 65_536;

/// From this version on, LeaveGroup names several members, with one result each.
pub(crate) const LEAVE_VERSION_MEMBERS: i16 = 3;
/// From this version on a member has to join with an id that it was given.
pub(crate) const JOIN_VERSION_ID_REQUIRED: i16 = 4;

/// A request with its client's identity.
#[derive(Clone, Debug)]
pub struct GroupEnvelope {
    /// The client's id, empty if it gave none.
    pub client_id: Str,
    /// The client's address as Java prints it: `/127.0.0.1`.
    pub client_host: Str,
    /// The version of the API.
    pub version: i16,
    /// The size of the frame that the request was decoded from, and whose strings it shares.
    pub frame_bytes: usize,
    /// The request body.
    pub request: GroupRequest,
}

/// The request body.
#[derive(Clone, Debug)]
pub enum GroupRequest {
    /// JoinGroup.
    Join(JoinGroupRequest),
    /// SyncGroup.
    Sync(SyncGroupRequest),
    /// Heartbeat.
    Heartbeat(HeartbeatRequest),
    /// LeaveGroup.
    Leave(LeaveGroupRequest),
    /// OffsetCommit.
    Commit(OffsetCommit),
    /// TxnOffsetCommit, as a commit and its transaction.
    TxnCommit(OffsetCommit, Box<OffsetTransaction>),
    /// One group's part of an OffsetFetch.
    Fetch {
        /// The group and the partitions; all if `topics` is none.
        group: OffsetFetchRequestGroup,
        /// Whether offsets of open transactions make a partition unstable.
        require_stable: bool,
    },
    /// OffsetDelete.
    DeleteOffsets(OffsetDeleteRequest),
    /// ListGroups.
    List(ListGroupsRequest),
    /// DescribeGroups.
    Describe(DescribeGroupsRequest),
    /// DeleteGroups.
    Delete(DeleteGroupsRequest),
    /// StreamsGroupHeartbeat.
    StreamsHeartbeat(Box<StreamsGroupHeartbeatRequest>),
    /// One group's part of a StreamsGroupDescribe.
    StreamsDescribe(Str),
    /// ConsumerGroupHeartbeat, with the permissions that limit what regular expressions match.
    ConsumerHeartbeat(Box<(ConsumerGroupHeartbeatRequest, Grants)>),
    /// One group's part of a ConsumerGroupDescribe.
    ConsumerDescribe(Str),
    /// A request for a share group.
    Share(ShareRequest),
}

/// The transaction in which offsets are committed.
#[derive(Clone, Debug)]
pub struct OffsetTransaction {
    /// The transactional id.
    pub transactional_id: Str,
    /// The producer id.
    pub producer_id: ProducerId,
    /// The producer epoch.
    pub producer_epoch: ProducerEpoch,
    /// Whether the transaction includes the group's partition (KIP-890), with the verification
    /// guard if one is needed. The host sets it.
    pub verification: Result<Option<u64>, ErrorCode>,
}

/// The result of a StreamsGroupHeartbeat.
#[derive(Clone, Debug, PartialEq)]
pub struct StreamsHeartbeatReply {
    /// For the client.
    pub response: StreamsGroupHeartbeatResponse,
    /// The internal topics that the broker should create on behalf of the client.
    pub missing_topics: Option<Arc<[CreatableTopic]>>,
}

/// A response, filled in for the request's version.
#[derive(Clone, Debug, PartialEq)]
pub enum GroupReply {
    /// To [`GroupRequest::Join`].
    Join(JoinGroupResponse),
    /// To [`GroupRequest::Sync`].
    Sync(SyncGroupResponse),
    /// To [`GroupRequest::Heartbeat`].
    Heartbeat(HeartbeatResponse),
    /// To [`GroupRequest::Leave`].
    Leave(LeaveGroupResponse),
    /// To [`GroupRequest::Commit`] and [`GroupRequest::TxnCommit`].
    Commit(OffsetCommitResponse),
    /// To [`GroupRequest::Fetch`].
    Fetch(OffsetFetchResponseGroup),
    /// To [`GroupRequest::DeleteOffsets`].
    DeleteOffsets(OffsetDeleteResponse),
    /// To [`GroupRequest::List`].
    List(ListGroupsResponse),
    /// To [`GroupRequest::Describe`].
    Describe(DescribeGroupsResponse),
    /// To [`GroupRequest::Delete`].
    Delete(DeleteGroupsResponse),
    /// To [`GroupRequest::StreamsHeartbeat`].
    StreamsHeartbeat(Box<StreamsHeartbeatReply>),
    /// To [`GroupRequest::StreamsDescribe`].
    StreamsDescribe(Box<DescribedStreamsGroup>),
    /// To [`GroupRequest::ConsumerHeartbeat`].
    ConsumerHeartbeat(ConsumerGroupHeartbeatResponse),
    /// To [`GroupRequest::ConsumerDescribe`].
    ConsumerDescribe(Box<DescribedConsumerGroup>),
    /// To [`GroupRequest::Share`].
    Share(ShareReply),
}

impl GroupRequest {
    /// Whether it is served from committed state, without waiting for any write.
    pub(crate) fn is_read(&self) -> bool {
        if let Self::Share(request) = self {
            return request.is_read();
        }
        matches!(
            self,
            Self::Fetch { .. }
                | Self::List(_)
                | Self::Describe(_)
                | Self::ConsumerDescribe(_)
                | Self::StreamsDescribe(_)
        )
    }
}

impl GroupEnvelope {
    /// The response that fails the whole request with `error`.
    pub fn error_reply(&self, error: ErrorCode) -> GroupReply {
        match &self.request {
            GroupRequest::Join(request) => {
                GroupReply::Join(join_error(request.member_id.clone(), error))
            }
            GroupRequest::Share(request) => GroupReply::Share(request.error_reply(error)),
            GroupRequest::Sync(_) => GroupReply::Sync(sync_error(error)),
            GroupRequest::Heartbeat(_) => GroupReply::Heartbeat(heartbeat(error)),
            GroupRequest::Leave(request) => {
                GroupReply::Leave(leave_error(request, self.version, error))
            }
            GroupRequest::Commit(commit) | GroupRequest::TxnCommit(commit, _) => {
                GroupReply::Commit(commit.error_response(error))
            }
            GroupRequest::Fetch { group, .. } => {
                GroupReply::Fetch(fetch_error(group, self.version, error))
            }
            GroupRequest::DeleteOffsets(_) => GroupReply::DeleteOffsets(OffsetDeleteResponse {
                error_code: error,
                ..Default::default()
            }),
            GroupRequest::List(_) => {
                GroupReply::List(ListGroupsResponse { error_code: error, ..Default::default() })
            }
            GroupRequest::Describe(request) => {
                let describe = |group_id: &Str| DescribedGroup {
                    group_id: group_id.clone(),
                    error_code: error,
                    ..Default::default()
                };
                let groups = request.groups.iter().map(describe).collect();
                GroupReply::Describe(DescribeGroupsResponse { groups, ..Default::default() })
            }
            GroupRequest::ConsumerHeartbeat(_) => consumer_heartbeat_error(error),
            GroupRequest::ConsumerDescribe(id) => {
                GroupReply::ConsumerDescribe(Box::new(DescribedConsumerGroup {
                    group_id: id.clone(),
                    error_code: error,
                    ..Default::default()
                }))
            }
            GroupRequest::StreamsHeartbeat(_) => streams_heartbeat_error(error, None),
            GroupRequest::StreamsDescribe(id) => streams_describe_error(id, error),
            GroupRequest::Delete(request) => {
                let results = request.groups_names.iter();
                let results = results.map(|group| deleted(group, error)).collect();
                GroupReply::Delete(DeleteGroupsResponse { results, ..Default::default() })
            }
        }
    }

    /// The response to a request that the runtime did not pass to the state machine.
    pub(crate) fn failure_response(&self, failure: CoordinatorError) -> GroupReply {
        let is_heartbeat = matches!(self.request, GroupRequest::Heartbeat(_));
        match failure {
            // A heartbeat succeeds during a load, so that the member does not rejoin.
            CoordinatorError::Loading if is_heartbeat => self.error_reply(ErrorCode::NONE),
            failure => self.error_reply(error_code(failure)),
        }
    }
}

/// The sum, or a partial sum of at least [`SIZE_MAX`].
pub(crate) fn total(sizes: impl Iterator<Item = usize>) -> usize {
    let mut sum = 0;
    for size in sizes {
        sum += size;
        if sum >= SIZE_MAX {
            break;
        }
    }
    sum
}

impl GroupReply {
    /// The groups, members, topics and offsets that a response lists: a measure of its work.
    pub fn entries(&self) -> usize {
        match self {
            Self::Commit(all) => total(all.topics.iter().map(|it| 1 + it.partitions.len())),
            Self::DeleteOffsets(all) => total(all.topics.iter().map(|it| 1 + it.partitions.len())),
            Self::Leave(all) => all.members.len(),
            Self::Fetch(group) => group.topics.iter().map(|it| 1 + it.partitions.len()).sum(),
            Self::List(list) => list.groups.len(),
            Self::Describe(all) => all.groups.iter().map(|it| 4 + it.members.len()).sum(),
            Self::ConsumerDescribe(group) => {
                group.members.iter().map(|it| 4 + 4 * it.assignment.topic_partitions.len()).sum()
            }
            Self::StreamsDescribe(group) => {
                let each = group.members.iter();
                each.map(|it| 4 + 4 * it.assignment.active_tasks.len() + it.task_offsets.len())
                    .sum()
            }
            Self::Share(ShareReply::Describe(group)) => {
                group.members.iter().map(|it| 4 + 4 * it.assignment.topic_partitions.len()).sum()
            }
            Self::Share(ShareReply::Partitions(Ok(topics))) => {
                topics.iter().map(|it| 1 + it.partitions.len()).sum()
            }
            _ => 0,
        }
    }

    /// Replaces every success in the response with an error.
    pub(crate) fn into_error(self, failure: CoordinatorError) -> GroupReply {
        let error = error_code(failure);
        let is_rejected = match failure {
            CoordinatorError::AppendFailed(code) => !ErrorCode(code).is_retriable(),
            _ => false,
        };
        match self {
            GroupReply::Join(_) => GroupReply::Join(join_error(Str::new(), error)),
            GroupReply::Share(reply) => GroupReply::Share(reply.into_error(error)),
            GroupReply::Sync(_) => GroupReply::Sync(sync_error(error)),
            // A heartbeat may have waited behind another client's rejected batch.
            GroupReply::Heartbeat(_) if is_rejected => self,
            GroupReply::Heartbeat(_) => GroupReply::Heartbeat(heartbeat(error)),
            GroupReply::ConsumerHeartbeat(_) => consumer_heartbeat_error(error),
            GroupReply::StreamsHeartbeat(_) => streams_heartbeat_error(error, None),
            GroupReply::Leave(_) => {
                GroupReply::Leave(LeaveGroupResponse { error_code: error, ..Default::default() })
            }
            GroupReply::Commit(mut response) => {
                fail_successes(&mut response.topics, error);
                GroupReply::Commit(response)
            }
            GroupReply::DeleteOffsets(_) => GroupReply::DeleteOffsets(OffsetDeleteResponse {
                error_code: error,
                ..Default::default()
            }),
            GroupReply::Fetch(_)
            | GroupReply::List(_)
            | GroupReply::StreamsDescribe(_)
            | GroupReply::Describe(_)
            | GroupReply::ConsumerDescribe(_) => {
                unreachable!("a read is never deferred")
            }
            GroupReply::Delete(mut response) => {
                for result in &mut response.results {
                    if !result.error_code.is_error() {
                        result.error_code = error;
                    }
                }
                GroupReply::Delete(response)
            }
        }
    }
}

/// Translates a runtime error for the client (Kafka's `CoordinatorOperationExceptionHelper`).
fn error_code(failure: CoordinatorError) -> ErrorCode {
    let code = match failure {
        CoordinatorError::Loading => return ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        CoordinatorError::NotCoordinator => return ErrorCode::NOT_COORDINATOR,
        CoordinatorError::TimedOut => return ErrorCode::COORDINATOR_NOT_AVAILABLE,
        CoordinatorError::AppendFailed(code) => ErrorCode(code),
    };
    match code {
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        | ErrorCode::NOT_ENOUGH_REPLICAS
        | ErrorCode::REQUEST_TIMED_OUT => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::KAFKA_STORAGE_ERROR => {
            ErrorCode::NOT_COORDINATOR
        }
        ErrorCode::MESSAGE_TOO_LARGE
        | ErrorCode::RECORD_LIST_TOO_LARGE
        | ErrorCode::INVALID_FETCH_SIZE => ErrorCode::UNKNOWN_SERVER_ERROR,
        // A marker revoked the verification guard. The retry is verified again.
        ErrorCode::INVALID_TXN_STATE => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        other => other,
    }
}

/// A JoinGroup error response.
pub(crate) fn join_error(member_id: Str, error: ErrorCode) -> JoinGroupResponse {
    JoinGroupResponse { member_id, error_code: error, ..Default::default() }
}

/// Before version 7 the name may not be null.
pub(crate) fn protocol_name_for(version: i16, name: Option<Str>) -> Option<Str> {
    if version < 7 { Some(name.unwrap_or_default()) } else { name }
}

/// A SyncGroup error response.
pub(crate) fn sync_error(error: ErrorCode) -> SyncGroupResponse {
    SyncGroupResponse { error_code: error, ..Default::default() }
}

pub(crate) fn heartbeat(error: ErrorCode) -> HeartbeatResponse {
    HeartbeatResponse { error_code: error, ..Default::default() }
}

/// From version 3 on, UNKNOWN_MEMBER_ID is reported per member.
fn leave_error(request: &LeaveGroupRequest, version: i16, error: ErrorCode) -> LeaveGroupResponse {
    if error != ErrorCode::UNKNOWN_MEMBER_ID || version < LEAVE_VERSION_MEMBERS {
        return LeaveGroupResponse { error_code: error, ..Default::default() };
    }
    let members = request.members.iter().map(|member| MemberResponse {
        member_id: member.member_id.clone(),
        group_instance_id: member.group_instance_id.clone(),
        error_code: error,
        ..Default::default()
    });
    LeaveGroupResponse { members: members.collect(), ..Default::default() }
}

/// Versions before 2 have no top-level error, so every partition carries it.
fn fetch_error(
    group: &OffsetFetchRequestGroup,
    version: i16,
    error: ErrorCode,
) -> OffsetFetchResponseGroup {
    let group_id = group.group_id.clone();
    if version >= 2 {
        return OffsetFetchResponseGroup { group_id, error_code: error, ..Default::default() };
    }
    let topics = group.topics.iter().flatten().map(|topic| OffsetFetchResponseTopics {
        name: topic.name.clone(),
        partitions: topic
            .partition_indexes
            .iter()
            .map(|partition| no_offset(*partition, error))
            .collect(),
        ..Default::default()
    });
    OffsetFetchResponseGroup { group_id, topics: topics.collect(), ..Default::default() }
}

/// A partition without an offset.
pub(crate) fn no_offset(partition: i32, error: ErrorCode) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index: partition,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(static_str("")),
        error_code: error,
        ..Default::default()
    }
}

pub(crate) fn deleted(group: &Str, error: ErrorCode) -> DeletableGroupResult {
    DeletableGroupResult { group_id: group.clone(), error_code: error, ..Default::default() }
}

fn consumer_heartbeat_error(error_code: ErrorCode) -> GroupReply {
    let response = ConsumerGroupHeartbeatResponse { error_code, ..Default::default() };
    GroupReply::ConsumerHeartbeat(response)
}

pub(crate) fn streams_heartbeat_error(
    error_code: ErrorCode,
    error_message: Option<Str>,
) -> GroupReply {
    let response =
        StreamsGroupHeartbeatResponse { error_code, error_message, ..Default::default() };
    GroupReply::StreamsHeartbeat(Box::new(StreamsHeartbeatReply { response, missing_topics: None }))
}

fn streams_describe_error(id: &Str, error_code: ErrorCode) -> GroupReply {
    let group = DescribedStreamsGroup { group_id: id.clone(), error_code, ..Default::default() };
    GroupReply::StreamsDescribe(Box::new(group))
}

/// Copies a string, so that it does not keep the request's frame alive.
pub(crate) fn own(text: &Str) -> Str {
    Str::from(&**text)
}
