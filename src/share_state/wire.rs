//! The five APIs of the share coordinator, for both the sender and the receiver.

use base::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use protocol::{
    DeleteShareGroupStateRequest, ErrorCode, InitializeShareGroupStateRequest,
    ReadShareGroupStateRequest, ReadShareGroupStateSummaryRequest, Str,
    WriteShareGroupStateRequest,
};

use crate::message::{Failure, Operation, Request, Response, ShareKey, State, Write};

/// The response for one partition.
type Row = ((TopicId, PartitionIndex), Response);

/// An API that carries one kind of [`Operation`] for several partitions of one group.
pub trait StateApi: protocol::Request {
    /// Builds a request from operations of this API's kind and of one group.
    fn from_operations(requests: &[&Request]) -> Self;

    /// The operations of a request.
    fn into_operations(self) -> Vec<Request>;

    /// Whether the group id, the list of topics or a list of partitions is empty. Kafka ignores
    /// such a request and sends an empty response.
    fn is_incomplete(&self) -> bool;

    /// Builds a response.
    fn from_rows(rows: Vec<Row>) -> Self::Response;

    /// The results in a response.
    fn into_rows(response: Self::Response) -> Vec<Row>;
}

/// The schemas have the same shape and differ in the fields of a partition. `$data` and `$result`
/// are the partition types of the request and the response.
macro_rules! state_api {
    (
        $api:ident, $requests:ident :: $topic:ident, $responses:ident :: $topic_result:ident,
        encode: $kind:pat => { $($field:ident: $value:expr),* },
        decode: $data:pat => $operation:expr,
        respond: $state:pat => { $($result_field:ident: $result_value:expr),* },
        read: $result:pat => $read:expr $(,)?
    ) => {
        impl StateApi for $api {
            fn from_operations(requests: &[&Request]) -> Self {
                let partition = |request: &&Request| {
                    let $kind = &request.operation else { unreachable!("a batch has one kind") };
                    protocol::$requests::PartitionData {
                        partition: request.key.partition.0,
                        $($field: $value,)*
                        ..Default::default()
                    }
                };
                let topics = requests.chunk_by(|a, b| a.key.topic == b.key.topic).map(|requests| {
                    protocol::$requests::$topic {
                        topic_id: requests[0].key.topic,
                        partitions: requests.iter().map(partition).collect(),
                        ..Default::default()
                    }
                });
                let group_id = requests.first().map(|it| it.key.group.clone()).unwrap_or_default();
                Self { group_id, topics: topics.collect(), ..Default::default() }
            }

            fn into_operations(self) -> Vec<Request> {
                let mut requests = Vec::new();
                for topic in self.topics {
                    requests.extend(topic.partitions.into_iter().map(|data| {
                        let partition = PartitionIndex(data.partition);
                        let group = self.group_id.clone();
                        let key = ShareKey { topic: topic.topic_id, partition, group };
                        let $data = data;
                        Request { key, operation: $operation }
                    }));
                }
                requests
            }

            fn is_incomplete(&self) -> bool {
                self.group_id.is_empty()
                    || self.topics.is_empty()
                    || self.topics.iter().any(|topic| topic.partitions.is_empty())
            }

            fn from_rows(rows: Vec<Row>) -> Self::Response {
                use protocol::$responses::{PartitionResult, $topic_result};
                let row = |((_, index), response): &Row| match response {
                    Ok($state) => PartitionResult {
                        partition: index.0,
                        $($result_field: $result_value,)*
                        ..Default::default()
                    },
                    Err(failure) => PartitionResult {
                        partition: index.0,
                        error_code: failure.code,
                        error_message: Some(failure.message.clone()),
                        ..Default::default()
                    },
                };
                let topics = rows.chunk_by(|a, b| a.0.0 == b.0.0).map(|rows| $topic_result {
                    topic_id: rows[0].0.0,
                    partitions: rows.iter().map(row).collect(),
                    ..Default::default()
                });
                Self::Response { results: topics.collect(), ..Default::default() }
            }

            fn into_rows(response: Self::Response) -> Vec<Row> {
                let mut rows = Vec::new();
                for topic in response.results {
                    rows.extend(topic.partitions.into_iter().map(|result| {
                        let key = (topic.topic_id, PartitionIndex(result.partition));
                        let checked = check(result.error_code, result.error_message.as_deref());
                        let $result = result;
                        (key, checked.map(|()| $read))
                    }));
                }
                rows
            }
        }
    };
}

state_api!(
    InitializeShareGroupStateRequest,
    initialize_share_group_state_request::InitializeStateData,
    initialize_share_group_state_response::InitializeStateResult,
    encode: Operation::Initialize { state_epoch, start_offset } => {
        state_epoch: *state_epoch,
        start_offset: start_offset.0
    },
    decode: data => Operation::Initialize {
        state_epoch: data.state_epoch,
        start_offset: Offset(data.start_offset),
    },
    respond: _ => {},
    read: _ => State::default(),
);

state_api!(
    ReadShareGroupStateRequest,
    read_share_group_state_request::ReadStateData,
    read_share_group_state_response::ReadStateResult,
    encode: Operation::Read { leader_epoch } => { leader_epoch: leader_epoch.0 },
    decode: data => Operation::Read { leader_epoch: LeaderEpoch(data.leader_epoch) },
    respond: state => {
        state_epoch: state.state_epoch,
        start_offset: state.start_offset.0,
        state_batches: state.batches.iter().map(Into::into).collect()
    },
    read: result => State {
        state_epoch: result.state_epoch,
        start_offset: Offset(result.start_offset),
        batches: result.state_batches.into_iter().map(Into::into).collect(),
        ..State::default()
    },
);

state_api!(
    WriteShareGroupStateRequest,
    write_share_group_state_request::WriteStateData,
    write_share_group_state_response::WriteStateResult,
    encode: Operation::Write(write) => {
        state_epoch: write.state_epoch,
        leader_epoch: write.leader_epoch.0,
        start_offset: write.start_offset.0,
        delivery_complete_count: write.delivery_complete_count,
        state_batches: write.batches.iter().map(Into::into).collect()
    },
    decode: data => Operation::Write(Write {
        state_epoch: data.state_epoch,
        leader_epoch: LeaderEpoch(data.leader_epoch),
        start_offset: Offset(data.start_offset),
        delivery_complete_count: data.delivery_complete_count,
        batches: data.state_batches.into_iter().map(Into::into).collect(),
    }),
    respond: _ => {},
    read: _ => State::default(),
);

state_api!(
    DeleteShareGroupStateRequest,
    delete_share_group_state_request::DeleteStateData,
    delete_share_group_state_response::DeleteStateResult,
    encode: Operation::Delete => {},
    decode: _ => Operation::Delete,
    respond: _ => {},
    read: _ => State::default(),
);

state_api!(
    ReadShareGroupStateSummaryRequest,
    read_share_group_state_summary_request::ReadStateSummaryData,
    read_share_group_state_summary_response::ReadStateSummaryResult,
    encode: Operation::Summary => {},
    decode: _ => Operation::Summary,
    respond: state => {
        state_epoch: state.state_epoch,
        leader_epoch: state.leader_epoch.0,
        start_offset: state.start_offset.0,
        delivery_complete_count: state.delivery_complete_count
    },
    read: result => State {
        state_epoch: result.state_epoch,
        leader_epoch: LeaderEpoch(result.leader_epoch),
        start_offset: Offset(result.start_offset),
        delivery_complete_count: result.delivery_complete_count,
        batches: Vec::new(),
    },
);

fn check(code: ErrorCode, message: Option<&str>) -> Result<(), Failure> {
    match (code, message) {
        (ErrorCode::NONE, _) => Ok(()),
        (_, Some(message)) => Err(Failure { code, message: Str::from(message) }),
        (_, None) => Err(code.into()),
    }
}
