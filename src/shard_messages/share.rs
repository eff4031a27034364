//! Requests from the home shard of a share session to the owners of its partitions (KIP-932).

use std::sync::Arc;

use io_api::Part;
use protocol::ErrorCode;
use share_partition::{
    AcknowledgeError, Acknowledgements, AcquiredRecords, AcquisitionBudget, Member,
};

use crate::PartitionKey;

/// One member of a share group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShareMember {
    /// The group id.
    pub group: Arc<str>,
    /// The member id.
    pub id: Member,
}

/// What a member wants from the share partitions of one shard.
#[derive(Debug)]
pub enum ShareAction {
    /// A session has begun. A notification to every data shard.
    OpenSession,
    /// A session has ended. A notification to every data shard.
    CloseSession,
    /// The reply comes when the acknowledgements are durable.
    Acknowledge(Vec<(PartitionKey, Acknowledgements)>),
    /// Takes what is ready now, in the order of the partitions. It never waits.
    Acquire(ShareDemand, AcquisitionBudget),
    /// The reply comes when an `Acquire` would find records or an error, or on `Expire`.
    Watch(ShareDemand),
}

/// One owner's part of a ShareFetch request.
#[derive(Clone, Debug)]
pub struct ShareDemand {
    /// The partitions.
    pub partitions: Vec<PartitionKey>,
    /// Less than this, summed over the partitions, counts as nothing.
    pub bytes_min: u32,
}

/// The reply to a [`ShareAction`].
#[derive(Debug)]
pub enum ShareReply {
    /// The result for each partition.
    Acknowledged(Vec<(PartitionKey, Result<(), AcknowledgeFailure>)>),
    /// The partitions that have records or an error, and what is left of the budget.
    Acquired(Vec<(PartitionKey, Result<ShareRecords, ErrorCode>)>, AcquisitionBudget),
    /// A watch has ended.
    Watched,
}

/// Why a partition's acknowledgements were not confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeFailure {
    /// They do not fit the state of the records.
    Refused(AcknowledgeError),
    /// The partition or the share coordinator is not available to this member.
    Error(ErrorCode),
}

/// The records that a member has acquired from one partition.
#[derive(Debug)]
pub struct ShareRecords {
    /// The locked offsets.
    pub acquired: Vec<AcquiredRecords>,
    /// The complete batches that contain them.
    pub parts: Vec<Part>,
}
