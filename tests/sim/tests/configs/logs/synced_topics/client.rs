//! A transactional producer of version 2, and a `read_committed` consumer.

use base::{Offset, ProducerEpoch, ProducerId};
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::offset_fetch_request::OffsetFetchRequestTopic;
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use protocol::{
    EndTxnRequest, ErrorCode, FetchRequest, InitProducerIdRequest, OffsetFetchRequest,
    ProduceRequest, Records, Request, TxnOffsetCommitRequest,
};
use records::{BatchBuilder, Compression, NewRecord};
use sim::scripted::{Cluster, batches};

pub(super) const OFFSETS_TOPIC: &str = "__consumer_offsets";
pub(super) const STATE_TOPIC: &str = "__transaction_state";
pub(super) const TIMEOUT_MS: u64 = 20_000;
/// The transactional id and the group id.
const ID: &str = "application";

pub(super) struct Producer {
    id: i64,
    epoch: i16,
}

impl Producer {
    pub(super) fn start(cluster: &mut Cluster) -> Self {
        let request = InitProducerIdRequest {
            transactional_id: Some(ID.into()),
            transaction_timeout_ms: TIMEOUT_MS as i32,
            ..Default::default()
        };
        let response = call(cluster, STATE_TOPIC, 4, &request, |it| it.error_code);
        Self { id: response.producer_id, epoch: response.producer_epoch }
    }

    /// Writes the transaction's only record in this topic.
    pub(super) fn send(&self, cluster: &mut Cluster, topic: &str, value: &str) {
        let mut batch = BatchBuilder::new(Offset(0), Compression::None)
            .producer(ProducerId(self.id), ProducerEpoch(self.epoch), 0)
            .transactional();
        let (timestamp, value) = (cluster.wall_ms(0), Some(value.as_bytes()));
        batch.append(&NewRecord { timestamp, value, ..NewRecord::default() });
        let records = Some(Records::Bytes(batch.build().bytes().clone()));
        let partition_data = vec![PartitionProduceData { records, ..Default::default() }];
        let data = TopicProduceData { name: topic.into(), partition_data, ..Default::default() };
        let request = ProduceRequest {
            transactional_id: Some(ID.into()),
            acks: -1,
            timeout_ms: 30_000,
            topic_data: vec![data],
            ..Default::default()
        };
        call(cluster, topic, 12, &request, |it| it.responses[0].partition_responses[0].error_code);
    }

    pub(super) fn send_offset(&self, cluster: &mut Cluster, topic: &str, committed_offset: i64) {
        let partitions =
            vec![TxnOffsetCommitRequestPartition { committed_offset, ..Default::default() }];
        let topic =
            TxnOffsetCommitRequestTopic { name: topic.into(), partitions, ..Default::default() };
        let request = TxnOffsetCommitRequest {
            transactional_id: ID.into(),
            group_id: ID.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            topics: vec![topic],
            ..Default::default()
        };
        call(cluster, OFFSETS_TOPIC, 5, &request, |it| it.topics[0].partitions[0].error_code);
    }

    pub(super) fn commit(&mut self, cluster: &mut Cluster) {
        let request = EndTxnRequest {
            transactional_id: ID.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed: true,
            ..Default::default()
        };
        self.epoch = call(cluster, STATE_TOPIC, 5, &request, |it| it.error_code).producer_epoch;
    }

    /// Commits the same record to each topic.
    pub(super) fn transact(&mut self, cluster: &mut Cluster, topics: &[&str], value: &str) {
        topics.iter().for_each(|topic| self.send(cluster, topic, value));
        self.commit(cluster);
    }
}

/// The group's stable offset, or 0.
pub(super) fn committed_offset(cluster: &mut Cluster, topic: &str) -> i64 {
    let (name, partition_indexes) = (topic.into(), vec![0]);
    let request = OffsetFetchRequest {
        group_id: ID.into(),
        topics: Some(vec![OffsetFetchRequestTopic {
            name,
            partition_indexes,
            ..Default::default()
        }]),
        require_stable: true,
        ..Default::default()
    };
    let response = call(cluster, OFFSETS_TOPIC, 7, &request, |it| match it.error_code {
        ErrorCode::NONE => it.topics[0].partitions[0].error_code,
        error => error,
    });
    response.topics[0].partitions[0].committed_offset.max(0)
}

/// What a `read_committed` consumer gets, once the pending markers are written.
pub(super) fn committed_values(cluster: &mut Cluster, topic: &str) -> Vec<String> {
    cluster.run_ms(1_000);
    let partitions = vec![FetchPartition { partition_max_bytes: i32::MAX, ..Default::default() }];
    let topics = vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }];
    let request = FetchRequest { topics, isolation_level: 1, ..Default::default() };
    let response =
        call(cluster, topic, 12, &request, |it| it.responses[0].partitions[0].error_code);
    let partition = &response.responses[0].partitions[0];
    let (mut values, mut is_aborted) = (Vec::new(), false);
    for batch in batches(partition) {
        let (header, mut aborted) =
            (batch.header(), partition.aborted_transactions.iter().flatten());
        is_aborted |= aborted.any(|it| it.first_offset == header.base_offset.0);
        if header.is_control() {
            is_aborted = false;
        } else if !(is_aborted && header.is_transactional()) {
            let mut records = batch.records(usize::MAX).expect("a valid batch");
            let value = records.next_record().ok().flatten().and_then(|it| it.value);
            values.push(String::from_utf8_lossy(value.expect("a value")).into_owned());
        }
    }
    values
}

/// Repeats a request to the leader of a topic while its error is retriable.
#[track_caller]
fn call<R: Request>(
    cluster: &mut Cluster,
    topic: &str,
    version: i16,
    request: &R,
    error_of: impl Fn(&R::Response) -> ErrorCode,
) -> R::Response {
    let start = cluster.now();
    loop {
        let response = cluster.call_version(cluster.leader(topic, 0), version, request);
        let error = error_of(&response);
        if error == ErrorCode::NONE {
            return response;
        }
        assert!(error.is_retriable() && cluster.ms_since(start) < 10_000, "{}: {error}", R::NAME);
        cluster.run_ms(50);
    }
}
