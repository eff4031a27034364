//! The error codes of typed responses, and calls that expect none.

use std::fmt::Debug;

use client::Client;
use protocol::{ErrorCode, Request};

use crate::await_that;

/// A response whose error codes are listed in this file.
pub trait ErrorCodes: Debug {
    /// The error codes other than NONE, at every level of the response.
    fn errors(&self) -> Vec<ErrorCode>;
}

/// Sends a request in this version and returns the errors of its response.
#[track_caller]
pub fn errors<R>(client: &mut Client, version: i16, request: &R) -> Vec<ErrorCode>
where
    R: Request<Response: ErrorCodes>,
{
    client.call_at(version, request).expect("a response").errors()
}

/// Sends a request in this version and asserts that its response has no error.
#[track_caller]
pub fn call_ok<R>(client: &mut Client, version: i16, request: &R) -> R::Response
where
    R: Request<Response: ErrorCodes>,
{
    let response = client.call_at(version, request).expect("a response");
    assert!(response.errors().is_empty(), "{response:?}");
    response
}

/// Repeats a request until its response has no error, as while a topic or a coordinator loads.
#[track_caller]
pub fn await_ok<R>(client: &mut Client, version: i16, request: &R) -> R::Response
where
    R: Request<Response: ErrorCodes>,
{
    let mut last = None;
    await_that(&format!("{} succeeds", R::API_KEY), || {
        last.insert(client.call_at(version, request).expect("a response")).errors().is_empty()
    });
    last.expect("the loop ran")
}

/// Pushes the listed error codes of a structure. Braces descend into the elements of an array.
macro_rules! collect {
    ($codes:ident, $of:expr, { $($field:ident $({ $($fields:tt)* })?),* }) => {
        $(collect!($codes, $of, $field $({ $($fields)* })?);)*
    };
    ($codes:ident, $of:expr, $array:ident $fields:tt) => {
        for element in &$of.$array {
            collect!($codes, element, $fields);
        }
    };
    ($codes:ident, $of:expr, $code:ident) => {
        $codes.extend(Some($of.$code).filter(|code| code.is_error()))
    };
}

macro_rules! error_codes {
    ($($response:ident $fields:tt)*) => {$(
        impl ErrorCodes for protocol::$response {
            fn errors(&self) -> Vec<ErrorCode> {
                let mut codes = Vec::new();
                collect!(codes, self, $fields);
                codes
            }
        }
    )*};
}

error_codes! {
    ConsumerGroupDescribeResponse { groups { error_code } }
    ConsumerGroupHeartbeatResponse { error_code }
    CreateAclsResponse { results { error_code } }
    CreateTopicsResponse { topics { error_code, topic_config_error_code } }
    DeleteAclsResponse { filter_results { error_code, matching_acls { error_code } } }
    DeleteRecordsResponse { topics { partitions { error_code } } }
    DescribeAclsResponse { error_code }
    DescribeConfigsResponse { results { error_code } }
    DescribeGroupsResponse { groups { error_code } }
    DescribeShareGroupOffsetsResponse {
        groups { error_code, topics { partitions { error_code } } }
    }
    DescribeTransactionsResponse { transaction_states { error_code } }
    DescribeUserScramCredentialsResponse { error_code, results { error_code } }
    EndTxnResponse { error_code }
    FetchResponse { error_code, responses { partitions { error_code } } }
    FindCoordinatorResponse { error_code, coordinators { error_code } }
    HeartbeatResponse { error_code }
    IncrementalAlterConfigsResponse { responses { error_code } }
    InitProducerIdResponse { error_code }
    JoinGroupResponse { error_code }
    ListOffsetsResponse { topics { partitions { error_code } } }
    MetadataResponse { error_code, topics { error_code, partitions { error_code } } }
    OffsetCommitResponse { topics { partitions { error_code } } }
    OffsetFetchResponse {
        error_code,
        topics { partitions { error_code } },
        groups { error_code, topics { partitions { error_code } } }
    }
    ProduceResponse { responses { partition_responses { error_code } } }
    SaslAuthenticateResponse { error_code }
    SaslHandshakeResponse { error_code }
    ShareAcknowledgeResponse { error_code, responses { partitions { error_code } } }
    ShareFetchResponse {
        error_code, responses { partitions { error_code, acknowledge_error_code } }
    }
    ShareGroupDescribeResponse { groups { error_code } }
    ShareGroupHeartbeatResponse { error_code }
    StreamsGroupDescribeResponse { groups { error_code } }
    StreamsGroupHeartbeatResponse { error_code }
    SyncGroupResponse { error_code }
    TxnOffsetCommitResponse { topics { partitions { error_code } } }
}
