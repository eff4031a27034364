//! Detects a connection that leads to the wrong node.
//!
//! A host name can point to another node for a while, for example after a pod's address is reused.
//! That node responds promptly, so no timeout ends the connection. Only a new connection resolves
//! the name again.

use base::{Duration, Instant};
use protocol::{ApiKey, DecodeError, ErrorCode, Reader};

use super::PeerResponse;
use crate::error_codes::visit_encoded;

/// How often a response of a healthy connection is inspected, which may decode it a second time.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The right node rejects requests too, but only until a metadata change has reached both sides.
const REJECTED_DURATION_MIN: Duration = Duration::from_secs(2);
const REJECTED_RESPONSES_MIN: u32 = 3;
/// The first version of Fetch that names topics by their ids.
const FETCH_TOPIC_ID_VERSION: i16 = 13;
/// The errors of a node for requests that were meant for another one.
const WRONG_NODE_ERRORS: [ErrorCode; 10] = [
    ErrorCode::FENCED_LEADER_EPOCH,
    ErrorCode::INCONSISTENT_CLUSTER_ID,
    ErrorCode::INVALID_VOTER_KEY,
    ErrorCode::NOT_CONTROLLER,
    ErrorCode::NOT_COORDINATOR,
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::STALE_BROKER_EPOCH,
    ErrorCode::UNKNOWN_LEADER_EPOCH,
    ErrorCode::UNKNOWN_TOPIC_ID,
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
];

/// The recent responses of one connection.
#[derive(Debug, Default)]
pub(super) struct Misdirection {
    sample_at: Instant,
    /// The start and length of the current run of rejections.
    rejections: Option<(Instant, u32)>,
    is_detected: bool,
}

impl Misdirection {
    /// Returns the response's error code once, when the connection should be replaced.
    pub(super) fn inspect(&mut self, now: Instant, response: &PeerResponse) -> Option<ErrorCode> {
        if self.is_detected || now < self.sample_at {
            return None;
        }
        let Some(error) = rejection(response) else {
            (self.sample_at, self.rejections) = (now + SAMPLE_INTERVAL, None);
            return None;
        };
        let (since, count) = self.rejections.get_or_insert((now, 0));
        *count += 1;
        self.is_detected =
            *count >= REJECTED_RESPONSES_MIN && now.since(*since) >= REJECTED_DURATION_MIN;
        self.is_detected.then_some(error)
    }

    pub(super) fn is_detected(&self) -> bool {
        self.is_detected
    }
}

/// The error of a response in which nothing has succeeded, if the wrong node would return it.
fn rejection(response: &PeerResponse) -> Option<ErrorCode> {
    if response.api_key == ApiKey::Fetch
        && response.version >= FETCH_TOPIC_ID_VERSION
        && is_first_partition_served(response.body().clone()).unwrap_or(false)
    {
        return None;
    }
    let (mut error, mut successes) = (None, 0);
    visit_encoded(response, &mut |code| {
        successes += usize::from(code == ErrorCode::NONE);
        error = error.or(WRONG_NODE_ERRORS.contains(&code).then_some(code));
    });
    // The top-level code is NONE even if every partition has failed.
    error.filter(|_| successes <= 1)
}

/// Decides the usual Fetch response without decoding its thousands of partitions.
fn is_first_partition_served(mut body: Reader) -> Result<bool, DecodeError> {
    let (_throttle_time_ms, error, _session_id) = (body.i32()?, body.i16()?, body.i32()?);
    let (topics, _topic_id) = (body.array(true, "responses")?, body.uuid()?);
    let (partitions, _index) = (body.array(true, "partitions")?, body.i32()?);
    Ok(topics > 0 && partitions > 0 && [error, body.i16()?] == [ErrorCode::NONE.0; 2])
}

#[cfg(test)]
mod tests {
    use protocol::fetch_response::{FetchableTopicResponse, PartitionData};
    use protocol::{FetchResponse, Message};

    use super::*;

    #[test]
    fn a_fetch_is_rejected_only_if_no_partition_is_served() {
        let (none, wrong) = (ErrorCode::NONE, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        for (codes, expected) in
            [([none, wrong], None), ([wrong, none], None), ([wrong, wrong], Some(wrong))]
        {
            let partition = |error_code| PartitionData { error_code, ..Default::default() };
            let partitions = codes.map(partition).into();
            let responses = vec![FetchableTopicResponse { partitions, ..Default::default() }];
            let response = FetchResponse { responses, ..Default::default() };
            for version in FETCH_TOPIC_ID_VERSION..=*FetchResponse::VERSIONS.end() {
                let body = Reader::new(response.to_bytes(version).unwrap());
                assert_eq!(is_first_partition_served(body.clone()).unwrap(), codes[0] == none);
                assert_eq!(rejection(&PeerResponse::new(ApiKey::Fetch, version, body)), expected);
            }
        }
    }
}
