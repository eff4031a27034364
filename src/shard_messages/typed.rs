//! Pairs each request with the type of its reply.
//!
//! The queues between shards carry enums. A handler sends a [`TypedRequest`], and receives the
//! content of its reply without matching variants.

use std::any::Any;
use std::sync::Arc;

use acl::{Caller, Grants};
use base::Offset;
use bytes::Bytes;
use group::{
    GroupEnvelope, GroupReply, GroupRequest, OffsetCommit, OffsetTransaction,
    ShareReply as ShareGroupReply, ShareRequest,
};
use protocol::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic;
use protocol::offset_fetch_request::OffsetFetchRequestGroup;
use protocol::*;
use txn::{Request as TxnRequest, Response as TxnReply};

use crate::message::{CheckpointReport, CoordinatorRequest, Reply, Request};
use crate::partition::{
    ActiveProducer, AppendRequest, AppendResult, DeleteRecords, DescribeProducers, EpochEnd,
    FetchParams, Fetched, FindEpochEnd, FoundOffset, ListOffset, LogSize, Operation,
    OperationOutput, RemotePartition, ReplicaMove, VerifyLog, WriteMarker,
};
use crate::placement::PartitionKey;
use crate::quorum::{ProducerIdBlock, QuorumReply, QuorumRequest};
use crate::session::{SessionFetch, SessionReport};
use crate::share::{ShareAction, ShareMember, ShareReply};

/// An enum of requests.
pub trait RequestEnum {
    /// The enum of their replies.
    type Reply;
}

/// A request that travels as a variant of `E`.
pub trait TypedRequest<E: RequestEnum = Request>: 'static {
    /// The content of its reply.
    type Reply: 'static;

    /// Converts it to its variant.
    fn pack(self) -> E;

    /// Extracts the content of its reply.
    ///
    /// # Panics
    /// If the reply belongs to another kind of request.
    fn unpack(reply: E::Reply) -> Self::Reply;
}

/// A row has the two types, the conversion of the request, and the arms that match its replies.
/// The short form is for variants of the same name.
macro_rules! typed {
    ($requests:ident => $replies:ident; $($request:ty => $reply:ty, $how:tt;)*) => {
        impl RequestEnum for $requests {
            type Reply = $replies;
        }
        $(impl TypedRequest<$requests> for $request {
            type Reply = $reply;
            typed!(@ $requests, $replies, $how);
        })*
    };
    (@ $requests:ident, $replies:ident, $name:ident) => {
        typed!(@ $requests, $replies, (it => $requests::$name(it), $replies::$name(it) => it));
    };
    (@ $requests:ident, $replies:ident, ($it:pat => $packed:expr, $($arm:pat => $out:expr),*)) => {
        #[inline(always)]
        fn pack(self) -> $requests {
            let $it = self;
            $packed
        }

        #[inline(always)]
        fn unpack(reply: $replies) -> Self::Reply {
            match reply {
                $($arm => $out,)*
                other => base::unexpected(&other),
            }
        }
    };
}

typed! {
    Request => Reply;
    AppendRequest => AppendResult, Append;
    FetchParams => Vec<Fetched>, Fetch;
    Box<(ShareMember, ShareAction)> => ShareReply, SharePartitions;
    Arc<[ReplicaMove]> => Vec<(usize, ErrorCode)>, MoveReplicas;
    Box<QuorumRequest> => Box<QuorumReply>, Quorum;
    Vec<RemotePartition> => Vec<Result<Offset, ErrorCode>>, EndOffsets;
    Vec<CoordinatorRequest<GroupEnvelope>> => Vec<GroupReply>, Group;
    TxnRequests => Vec<TxnReply>, Transaction;
    Vec<CoordinatorRequest<share_state::Request>> => Vec<share_state::Response>, ShareState;
    Vec<share_state::Request> => Vec<share_state::Response>,
        (it => Request::SharePersister(it), Reply::ShareState(it) => it);
    CheckpointReport => Offset, (it => Request::Checkpoints(it), Reply::Checkpointed(it) => it);
    LogSizes => Vec<LogSize>, (_ => Request::LogSizes, Reply::LogSizes(it) => it);
    RecentTraffic => Vec<telemetry::TrafficSample>,
        (_ => Request::RecentTraffic, Reply::RecentTraffic(it) => it);
    TakeSession => Result<Box<dyn Any + Send>, ErrorCode>,
        (Self { id, epoch } => Request::TakeSession { id, epoch }, Reply::TakenSession(it) => it);
    SessionFetch => SessionReply, (
        it => Request::Session(it),
        Reply::Session(Some(it)) => SessionReply::Report(it),
        Reply::Session(None) => SessionReply::Expired,
        Reply::SessionUpdate(it) => SessionReply::Update(it),
        Reply::SessionChanged(_) => SessionReply::Changed
    );
}

typed! {
    Operation => OperationOutput;
    ListOffset => FoundOffset, ListOffset;
    FindEpochEnd => EpochEnd, FindEpochEnd;
    DeleteRecords => Offset, DeleteRecords;
    DescribeProducers => Vec<ActiveProducer>, DescribeProducers;
    WriteMarker => (), WriteMarker;
    VerifyLog => (), VerifyLog;
}

typed! {
    QuorumRequest => QuorumReply;
    (RequestFrame, Caller) => Result<Bytes, String>,
        (it => QuorumRequest::Api(it.0, it.1), QuorumReply::Api(it) => it);
    AllocateProducerIds => Result<ProducerIdBlock, ErrorCode>,
        (_ => QuorumRequest::AllocateProducerIds, QuorumReply::AllocateProducerIds(it) => it);
}

typed! {
    TxnRequest => TxnReply;
    txn::ListFilter => Result<Vec<list_transactions_response::TransactionState>, ErrorCode>, List;
    Vec<Str> => Vec<describe_transactions_response::TransactionState>, Describe;
    txn::AddPartitions => Vec<ErrorCode>,
        (it => TxnRequest::AddPartitions(it), TxnReply::Partitions(it) => it);
    ProducerRequest => ProducerReply, (
        it => it.0,
        TxnReply::Producer(it) => ProducerReply::Done(it),
        TxnReply::NeedsProducerId(it) => ProducerReply::NeedsProducerId(it)
    );
}

typed! {
    GroupRequest => GroupReply;
    JoinGroupRequest => JoinGroupResponse, Join;
    SyncGroupRequest => SyncGroupResponse, Sync;
    HeartbeatRequest => HeartbeatResponse, Heartbeat;
    LeaveGroupRequest => LeaveGroupResponse, Leave;
    OffsetCommit => OffsetCommitResponse, Commit;
    OffsetCommitRequest => OffsetCommitResponse,
        (it => GroupRequest::Commit(it.into()), GroupReply::Commit(it) => it);
    OffsetDeleteRequest => OffsetDeleteResponse, DeleteOffsets;
    ListGroupsRequest => ListGroupsResponse, List;
    DescribeGroupsRequest => DescribeGroupsResponse, Describe;
    DeleteGroupsRequest => DeleteGroupsResponse, Delete;
    Box<StreamsGroupHeartbeatRequest> => Box<group::StreamsHeartbeatReply>, StreamsHeartbeat;
    Box<(ConsumerGroupHeartbeatRequest, Grants)> => ConsumerGroupHeartbeatResponse,
        ConsumerHeartbeat;
    ShareRequest => ShareGroupReply, Share;
    (OffsetCommit, Box<OffsetTransaction>) => OffsetCommitResponse,
        (it => GroupRequest::TxnCommit(it.0, it.1), GroupReply::Commit(it) => it);
    FetchOffsets => offset_fetch_response::OffsetFetchResponseGroup, (
        Self { group, require_stable } => GroupRequest::Fetch { group, require_stable },
        GroupReply::Fetch(it) => it
    );
    DescribeConsumerGroup => consumer_group_describe_response::DescribedGroup,
        (it => GroupRequest::ConsumerDescribe(it.0), GroupReply::ConsumerDescribe(it) => *it);
    DescribeStreamsGroup => streams_group_describe_response::DescribedGroup,
        (it => GroupRequest::StreamsDescribe(it.0), GroupReply::StreamsDescribe(it) => *it);
}

typed! {
    ShareRequest => ShareGroupReply;
    ShareGroupHeartbeatRequest => ShareGroupHeartbeatResponse, Heartbeat;
    AlterShareGroupOffsetsRequest => AlterShareGroupOffsetsResponse, AlterOffsets;
    DeleteShareGroupOffsetsRequest => DeleteShareGroupOffsetsResponse, DeleteOffsets;
    DescribeShareGroup => share_group_describe_response::DescribedGroup,
        (it => ShareRequest::Describe(it.0), ShareGroupReply::Describe(it) => *it);
    ListSharePartitions => Result<Vec<DescribeShareGroupOffsetsRequestTopic>, ErrorCode>,
        (it => ShareRequest::Partitions(it.0), ShareGroupReply::Partitions(it) => it);
}

type TxnRequests = Vec<CoordinatorRequest<TxnRequest>>;

impl<O: TypedRequest<Operation>> TypedRequest for Vec<(PartitionKey, O)> {
    type Reply = Vec<Result<O::Reply, ErrorCode>>;

    fn pack(self) -> Request {
        Request::Partitions(self.into_iter().map(|(key, it)| (key, it.pack())).collect())
    }

    fn unpack(reply: Reply) -> Self::Reply {
        let Reply::Partitions(results) = reply else { base::unexpected(&reply) };
        results.into_iter().map(|result| result.map(O::unpack)).collect()
    }
}

/// For a sender that converts the operations and their outputs itself.
impl TypedRequest<Operation> for Operation {
    type Reply = OperationOutput;

    fn pack(self) -> Operation {
        self
    }

    fn unpack(output: OperationOutput) -> OperationOutput {
        output
    }
}

impl<Q: TypedRequest<TxnRequest>> TypedRequest for Vec<CoordinatorRequest<Q>> {
    type Reply = Vec<Q::Reply>;

    fn pack(self) -> Request {
        let parts = self
            .into_iter()
            .map(|it| CoordinatorRequest { key: it.key, request: it.request.pack() });
        Request::Transaction(parts.collect())
    }

    fn unpack(reply: Reply) -> Self::Reply {
        TxnRequests::unpack(reply).into_iter().map(Q::unpack).collect()
    }
}

/// A request to the quorum shard.
#[derive(Debug)]
pub struct ToQuorum<Q>(pub Q);

impl<Q: TypedRequest<QuorumRequest>> TypedRequest for ToQuorum<Q> {
    type Reply = Q::Reply;

    fn pack(self) -> Request {
        Request::Quorum(Box::new(self.0.pack()))
    }

    fn unpack(reply: Reply) -> Q::Reply {
        Q::unpack(*<Box<QuorumRequest>>::unpack(reply))
    }
}

/// A request to the coordinator of a share group.
#[derive(Debug)]
pub struct ToShareGroup<Q>(pub Q);

impl<Q: TypedRequest<ShareRequest>> TypedRequest<GroupRequest> for ToShareGroup<Q> {
    type Reply = Q::Reply;

    fn pack(self) -> GroupRequest {
        GroupRequest::Share(self.0.pack())
    }

    fn unpack(reply: GroupReply) -> Q::Reply {
        Q::unpack(ShareRequest::unpack(reply))
    }
}

/// The request type of a handler that sends none.
#[derive(Debug)]
pub enum NoRequest {}

impl TypedRequest for NoRequest {
    type Reply = ();

    fn pack(self) -> Request {
        match self {}
    }

    fn unpack(_: Reply) {}
}

/// See [`Request::LogSizes`].
#[derive(Debug)]
pub struct LogSizes;

/// See [`Request::RecentTraffic`].
#[derive(Debug)]
pub struct RecentTraffic;

/// See [`Request::TakeSession`].
#[derive(Debug)]
pub struct TakeSession {
    /// The session id.
    pub id: i32,
    /// The epoch of the client's request.
    pub epoch: i32,
}

/// A message from an owner to a pending incremental fetch.
#[derive(Debug)]
pub enum SessionReply {
    /// The reply to a [`SessionFetch`].
    Report(SessionReport),
    /// The request has expired, or a later one has replaced it.
    Expired,
    /// Partitions have changed since the last report.
    Update(SessionReport),
    /// The last report is obsolete, and only a new request yields another.
    Changed,
}

/// See [`QuorumRequest::AllocateProducerIds`].
#[derive(Debug)]
pub struct AllocateProducerIds;

/// An InitProducerId or EndTxn.
#[derive(Debug)]
pub struct ProducerRequest(pub TxnRequest);

/// The reply to a [`ProducerRequest`].
#[derive(Debug)]
pub enum ProducerReply {
    /// The producer id and epoch for the next transaction.
    Done(Result<txn::Producer, ErrorCode>),
    /// The request has to be resent with an unused producer id.
    NeedsProducerId(Box<TxnRequest>),
}

/// One group's part of an OffsetFetch.
#[derive(Debug)]
pub struct FetchOffsets {
    /// The group and its partitions.
    pub group: OffsetFetchRequestGroup,
    /// Whether offsets of open transactions make a partition unstable.
    pub require_stable: bool,
}

/// Describes the consumer group with this id.
#[derive(Debug)]
pub struct DescribeConsumerGroup(pub Str);

/// Describes the streams group with this id.
#[derive(Debug)]
pub struct DescribeStreamsGroup(pub Str);

/// Describes the share group with this id.
#[derive(Debug)]
pub struct DescribeShareGroup(pub Str);

/// Lists the initialized partitions of the share group with this id.
#[derive(Debug)]
pub struct ListSharePartitions(pub Str);
