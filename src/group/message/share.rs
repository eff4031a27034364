//! The requests and responses for share groups, and those to and from the share coordinator.

use protocol::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic;
use protocol::share_group_describe_response::DescribedGroup;
use protocol::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, ErrorCode, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse, Str,
};

/// A request for one share group.
#[derive(Clone, Debug)]
pub enum ShareRequest {
    /// ShareGroupHeartbeat.
    Heartbeat(ShareGroupHeartbeatRequest),
    /// One group's part of a ShareGroupDescribe.
    Describe(Str),
    /// Asks for the group's initialized partitions.
    Partitions(Str),
    /// AlterShareGroupOffsets.
    AlterOffsets(AlterShareGroupOffsetsRequest),
    /// DeleteShareGroupOffsets.
    DeleteOffsets(DeleteShareGroupOffsetsRequest),
}

/// The response to the [`ShareRequest`] of the same name.
#[derive(Clone, Debug, PartialEq)]
pub enum ShareReply {
    /// To ShareGroupHeartbeat.
    Heartbeat(ShareGroupHeartbeatResponse),
    /// To ShareGroupDescribe.
    Describe(Box<DescribedGroup>),
    /// The initialized partitions.
    Partitions(Result<Vec<DescribeShareGroupOffsetsRequestTopic>, ErrorCode>),
    /// To AlterShareGroupOffsets.
    AlterOffsets(AlterShareGroupOffsetsResponse),
    /// To DeleteShareGroupOffsets.
    DeleteOffsets(DeleteShareGroupOffsetsResponse),
}

/// Operations for the share coordinator. The host delivers one [`StateResponses`] for them.
#[derive(Debug)]
pub struct StateRequests {
    /// The group.
    pub group: Str,
    /// Never empty.
    pub requests: Vec<share_state::Request>,
}

/// The results of [`StateRequests`].
#[derive(Debug)]
pub struct StateResponses {
    /// The group.
    pub group: Str,
    /// One for each request, in order.
    pub responses: Vec<share_state::Response>,
}

impl ShareRequest {
    pub(super) fn is_read(&self) -> bool {
        matches!(self, Self::Describe(_) | Self::Partitions(_))
    }

    pub(crate) fn error_reply(&self, error_code: ErrorCode) -> ShareReply {
        let reply = match self {
            Self::Heartbeat(_) => ShareReply::Heartbeat(Default::default()),
            Self::Describe(id) => ShareReply::Describe(Box::new(DescribedGroup {
                group_id: id.clone(),
                ..Default::default()
            })),
            Self::Partitions(_) => ShareReply::Partitions(Err(error_code)),
            Self::AlterOffsets(_) => ShareReply::AlterOffsets(Default::default()),
            Self::DeleteOffsets(_) => ShareReply::DeleteOffsets(Default::default()),
        };
        reply.into_error(error_code)
    }
}

impl ShareReply {
    pub(super) fn into_error(self, error_code: ErrorCode) -> Self {
        match self {
            Self::Heartbeat(_) => {
                Self::Heartbeat(ShareGroupHeartbeatResponse { error_code, ..Default::default() })
            }
            Self::Describe(group) => {
                Self::Describe(Box::new(DescribedGroup { error_code, ..*group }))
            }
            Self::Partitions(_) => Self::Partitions(Err(error_code)),
            Self::AlterOffsets(_) => Self::AlterOffsets(AlterShareGroupOffsetsResponse {
                error_code,
                ..Default::default()
            }),
            Self::DeleteOffsets(_) => Self::DeleteOffsets(DeleteShareGroupOffsetsResponse {
                error_code,
                ..Default::default()
            }),
        }
    }
}
