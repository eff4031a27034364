//! Where the error codes are in each API's response (`AbstractResponse.errorCounts`).

use bytes::Bytes;
use protocol::{ApiKey, ErrorCode, Request};

use crate::peer_response::PeerResponse;

/// An API whose errors can be counted.
pub trait ErrorCodes: Request {
    /// Visits every error code of a response, including `NONE`.
    fn visit_error_codes(response: &Self::Response, visit: &mut impl FnMut(ErrorCode));
}

/// A field is an error code, or an array followed by the fields of its elements in braces.
macro_rules! visit_fields {
    ($parent:ident, $visit:ident, $($field:ident $({ $($inner:tt)* })?),*) => {
        $(visit_fields!(@one $parent, $visit, $field $({ $($inner)* })?);)*
    };
    (@one $parent:ident, $visit:ident, $field:ident) => {
        $visit($parent.$field)
    };
    (@one $parent:ident, $visit:ident, $field:ident { $($inner:tt)* }) => {
        for element in &$parent.$field {
            visit_fields!(element, $visit, $($inner)*);
        }
    };
}

macro_rules! error_codes {
    ($($request:ident { $($fields:tt)* })*) => {
        $(impl ErrorCodes for protocol::$request {
            fn visit_error_codes(response: &Self::Response, visit: &mut impl FnMut(ErrorCode)) {
                visit_fields!(response, visit, $($fields)*);
            }
        })*

        const DECODERS: &[(ApiKey, Decoder)] =
            &[$((<protocol::$request as Request>::API_KEY, decode::<protocol::$request>)),*];
    };
}

type Decoder = fn(&PeerResponse, &mut dyn FnMut(ErrorCode));

/// Visits the error codes of a response that exists only in its encoded form.
pub(crate) fn visit_encoded(response: &PeerResponse, visit: &mut dyn FnMut(ErrorCode)) {
    if let Some((_, decode)) = DECODERS.iter().find(|(key, _)| *key == response.api_key) {
        decode(response, visit);
    }
}

/// How often a response has each error. Any thread can count that.
#[derive(Debug, Default)]
pub struct ErrorTally(pub(crate) Vec<(ErrorCode, u64)>);

impl ErrorTally {
    /// The errors of a response.
    pub fn of<R: ErrorCodes>(response: &R::Response) -> Self {
        let mut tally = Self::default();
        R::visit_error_codes(response, &mut |code| tally.add(code));
        tally
    }

    /// The errors of a length-prefixed response, which it decodes.
    pub fn of_frame(api: ApiKey, version: i16, frame: &Bytes) -> Self {
        let mut tally = Self::default();
        if let Ok(response) = PeerResponse::of_frame(api, version, frame) {
            visit_encoded(&response, &mut |code| tally.add(code));
        }
        tally
    }

    fn add(&mut self, code: ErrorCode) {
        match self.0.iter_mut().find(|(other, _)| *other == code) {
            Some((_, times)) => *times += 1,
            None => self.0.extend(code.is_error().then_some((code, 1))),
        }
    }
}

impl FromIterator<ErrorCode> for ErrorTally {
    fn from_iter<I: IntoIterator<Item = ErrorCode>>(codes: I) -> Self {
        let mut tally = Self::default();
        codes.into_iter().for_each(|code| tally.add(code));
        tally
    }
}

fn decode<R: ErrorCodes>(response: &PeerResponse, mut visit: &mut dyn FnMut(ErrorCode)) {
    if let Ok(response) = response.decode::<R>() {
        R::visit_error_codes(&response, &mut visit);
    }
}

error_codes! {
    ProduceRequest { responses { partition_responses { error_code } } }
    FetchRequest { error_code, responses { partitions { error_code } } }
    ShareFetchRequest {
        error_code, responses { partitions { error_code, acknowledge_error_code } }
    }
    ShareAcknowledgeRequest { error_code, responses { partitions { error_code } } }
    ListOffsetsRequest { topics { partitions { error_code } } }
    MetadataRequest { error_code, topics { error_code, partitions { error_code } } }
    OffsetCommitRequest { topics { partitions { error_code } } }
    OffsetFetchRequest {
        error_code,
        topics { partitions { error_code } },
        groups { error_code, topics { partitions { error_code } } }
    }
    FindCoordinatorRequest { error_code, coordinators { error_code } }
    JoinGroupRequest { error_code }
    HeartbeatRequest { error_code }
    LeaveGroupRequest { error_code, members { error_code } }
    SyncGroupRequest { error_code }
    DescribeGroupsRequest { groups { error_code } }
    ListGroupsRequest { error_code }
    SaslHandshakeRequest { error_code }
    ApiVersionsRequest { error_code }
    CreateTopicsRequest { topics { error_code, topic_config_error_code } }
    DeleteTopicsRequest { responses { error_code } }
    DeleteRecordsRequest { topics { partitions { error_code } } }
    InitProducerIdRequest { error_code }
    OffsetForLeaderEpochRequest { topics { partitions { error_code } } }
    AddPartitionsToTxnRequest {
        error_code,
        results_by_transaction { topic_results { results_by_partition { partition_error_code } } },
        results_by_topic_v3_and_below { results_by_partition { partition_error_code } }
    }
    AddOffsetsToTxnRequest { error_code }
    EndTxnRequest { error_code }
    WriteTxnMarkersRequest { markers { topics { partitions { error_code } } } }
    TxnOffsetCommitRequest { topics { partitions { error_code } } }
    DescribeAclsRequest { error_code }
    CreateAclsRequest { results { error_code } }
    DeleteAclsRequest { filter_results { error_code, matching_acls { error_code } } }
    DescribeConfigsRequest { results { error_code } }
    AlterConfigsRequest { responses { error_code } }
    AlterReplicaLogDirsRequest { results { partitions { error_code } } }
    DescribeLogDirsRequest { error_code, results { error_code } }
    SaslAuthenticateRequest { error_code }
    CreatePartitionsRequest { results { error_code } }
    CreateDelegationTokenRequest { error_code }
    RenewDelegationTokenRequest { error_code }
    ExpireDelegationTokenRequest { error_code }
    DescribeDelegationTokenRequest { error_code }
    DeleteGroupsRequest { results { error_code } }
    ElectLeadersRequest { error_code, replica_election_results { partition_result { error_code } } }
    IncrementalAlterConfigsRequest { responses { error_code } }
    AlterPartitionReassignmentsRequest { error_code, responses { partitions { error_code } } }
    ListPartitionReassignmentsRequest { error_code }
    OffsetDeleteRequest { error_code, topics { partitions { error_code } } }
    DescribeClientQuotasRequest { error_code }
    AlterClientQuotasRequest { entries { error_code } }
    DescribeUserScramCredentialsRequest { error_code, results { error_code } }
    AlterUserScramCredentialsRequest { results { error_code } }
    VoteRequest { error_code, topics { partitions { error_code } } }
    BeginQuorumEpochRequest { error_code, topics { partitions { error_code } } }
    EndQuorumEpochRequest { error_code, topics { partitions { error_code } } }
    DescribeQuorumRequest { error_code, topics { partitions { error_code } } }
    AlterPartitionRequest { error_code, topics { partitions { error_code } } }
    UpdateFeaturesRequest { error_code, results { error_code } }
    EnvelopeRequest { error_code }
    FetchSnapshotRequest { error_code, topics { partitions { error_code } } }
    DescribeClusterRequest { error_code }
    DescribeProducersRequest { topics { partitions { error_code } } }
    BrokerRegistrationRequest { error_code }
    BrokerHeartbeatRequest { error_code }
    UnregisterBrokerRequest { error_code }
    DescribeTransactionsRequest { transaction_states { error_code } }
    ListTransactionsRequest { error_code }
    AllocateProducerIdsRequest { error_code }
    ConsumerGroupHeartbeatRequest { error_code }
    ConsumerGroupDescribeRequest { groups { error_code } }
    ShareGroupHeartbeatRequest { error_code }
    ShareGroupDescribeRequest { groups { error_code } }
    DescribeShareGroupOffsetsRequest { groups { error_code, topics { partitions { error_code } } } }
    AlterShareGroupOffsetsRequest { error_code, responses { partitions { error_code } } }
    DeleteShareGroupOffsetsRequest { error_code, responses { error_code } }
    ControllerRegistrationRequest { error_code }
    StreamsGroupHeartbeatRequest { error_code }
    StreamsGroupDescribeRequest { groups { error_code } }
    AssignReplicasToDirsRequest { error_code, directories { topics { partitions { error_code } } } }
    ListConfigResourcesRequest { error_code }
    DescribeTopicPartitionsRequest { topics { error_code, partitions { error_code } } }
    AddRaftVoterRequest { error_code }
    RemoveRaftVoterRequest { error_code }
    UpdateRaftVoterRequest { error_code }
    InitializeShareGroupStateRequest { results { partitions { error_code } } }
    ReadShareGroupStateRequest { results { partitions { error_code } } }
    WriteShareGroupStateRequest { results { partitions { error_code } } }
    DeleteShareGroupStateRequest { results { partitions { error_code } } }
    ReadShareGroupStateSummaryRequest { results { partitions { error_code } } }
    UnregisterControllerRequest { error_code }
}
