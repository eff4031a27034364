//! The requests of a transactional producer, in both protocols.

use base::{Offset, ProducerEpoch, ProducerId};
use bytes::Bytes;
use protocol::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use protocol::offset_fetch_request::OffsetFetchRequestTopic;
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use protocol::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, ErrorCode,
    InitProducerIdRequest, OffsetFetchRequest, ProduceRequest, Records, Str,
    TxnOffsetCommitRequest,
};
use records::{BatchBuilder, Compression, NewRecord};

use crate::cluster::actors::{
    OFFSETS_TOPIC, Partition, Pipeline, STATE_TOPIC, Target, only, partition_of,
};
use crate::cluster::checkers::transactions::{INPUT, Identity, RecordId};
use crate::operations::{decode_response, frame};
use crate::violation::Violation;

const GROUP: &str = "processors";
const ADD_VERSION: i16 = 3;
const INIT_VERSION: i16 = 4;
const OFFSET_FETCH_VERSION: i16 = 7;

/// A well-formed response: its content, or its error code.
pub(crate) type Decoded<T> = Result<Result<T, ErrorCode>, Violation>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// Before KIP-890.
    Legacy,
    /// Adds partitions explicitly, and understands TRANSACTION_ABORTABLE.
    V1,
    /// Adds partitions implicitly, and gets a new epoch from every EndTxn.
    V2,
}

impl Protocol {
    pub(crate) fn produce_version(self) -> i16 {
        match self {
            Self::Legacy => 9,
            Self::V1 => 11,
            Self::V2 => 12,
        }
    }

    /// The version of EndTxn and of TxnOffsetCommit.
    fn commit_version(self) -> i16 {
        match self {
            Self::Legacy => 3,
            Self::V1 => 4,
            Self::V2 => 5,
        }
    }
}

/// What every request of a producer carries.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    pub(crate) transactional_id: Str,
    pub(crate) identity: Identity,
    pub(crate) protocol: Protocol,
}

impl Session {
    /// With an identity, this is a re-initialisation (KIP-360).
    pub(crate) fn init(&self, transaction_timeout_ms: i32) -> Pipeline {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.transactional_id.clone()),
            transaction_timeout_ms,
            producer_id: self.identity.id,
            producer_epoch: self.identity.epoch,
            ..Default::default()
        };
        Pipeline::new(self.coordinator(), INIT_VERSION, &request)
    }

    pub(crate) fn decode_init(&self, bytes: &Bytes) -> Decoded<Identity> {
        let response = decode_response::<InitProducerIdRequest>(bytes, INIT_VERSION)?;
        decoded(
            response.error_code,
            Identity { id: response.producer_id, epoch: response.producer_epoch },
        )
    }

    pub(crate) fn add_partition(&self, (topic, index): Partition) -> Pipeline {
        let topic = AddPartitionsToTxnTopic {
            name: topic.into(),
            partitions: vec![index],
            ..Default::default()
        };
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.transactional_id.clone(),
            v3_and_below_producer_id: self.identity.id,
            v3_and_below_producer_epoch: self.identity.epoch,
            v3_and_below_topics: vec![topic],
            ..Default::default()
        };
        Pipeline::new(self.coordinator(), ADD_VERSION, &request)
    }

    pub(crate) fn decode_add_partition(&self, bytes: &Bytes) -> Decoded<()> {
        let response = decode_response::<AddPartitionsToTxnRequest>(bytes, ADD_VERSION)?;
        let topic = only(&response.results_by_topic_v3_and_below)?;
        decoded(only(&topic.results_by_partition)?.partition_error_code, ())
    }

    /// One pipelined request per record.
    pub(super) fn produce(
        &self,
        partition: Partition,
        first_sequence: i32,
        records: &[RecordId],
    ) -> Pipeline {
        let frames = records.iter().zip(first_sequence..).map(|(record, sequence)| {
            // Another shard may validate a compressed batch, while a marker arrives.
            let compression = if record % 2 == 1 { Compression::Snappy } else { Compression::None };
            let mut batch = BatchBuilder::new(Offset(0), compression)
                .producer(
                    ProducerId(self.identity.id),
                    ProducerEpoch(self.identity.epoch),
                    sequence,
                )
                .transactional();
            batch.append(&NewRecord {
                timestamp: 1_767_225_600_000,
                key: None,
                value: Some(&record.to_be_bytes()),
                headers: &[],
            });
            let records = Some(Records::Bytes(batch.build().bytes().clone()));
            let partition_data =
                vec![PartitionProduceData { index: partition.1, records, ..Default::default() }];
            let topic =
                TopicProduceData { name: partition.0.into(), partition_data, ..Default::default() };
            let request = ProduceRequest {
                transactional_id: Some(self.transactional_id.clone()),
                acks: -1,
                timeout_ms: 3_000,
                topic_data: vec![topic],
                ..Default::default()
            };
            frame(sequence, self.protocol.produce_version(), &request)
        });
        Pipeline { target: Target::Leader(partition), frames: frames.collect() }
    }

    /// Returns the record's offset.
    pub(super) fn decode_produce(&self, bytes: &Bytes) -> Decoded<i64> {
        let response = decode_response::<ProduceRequest>(bytes, self.protocol.produce_version())?;
        let partition = only(&only(&response.responses)?.partition_responses)?;
        decoded(partition.error_code, partition.base_offset)
    }

    pub(super) fn add_offsets(&self) -> Pipeline {
        let request = AddOffsetsToTxnRequest {
            transactional_id: self.transactional_id.clone(),
            producer_id: self.identity.id,
            producer_epoch: self.identity.epoch,
            group_id: GROUP.into(),
            ..Default::default()
        };
        Pipeline::new(self.coordinator(), ADD_VERSION, &request)
    }

    pub(super) fn decode_add_offsets(&self, bytes: &Bytes) -> Decoded<()> {
        decoded(decode_response::<AddOffsetsToTxnRequest>(bytes, ADD_VERSION)?.error_code, ())
    }

    pub(super) fn commit_offset(&self, partition_index: i32, committed_offset: i64) -> Pipeline {
        let partitions = vec![TxnOffsetCommitRequestPartition {
            partition_index,
            committed_offset,
            ..Default::default()
        }];
        let topic =
            TxnOffsetCommitRequestTopic { name: INPUT.into(), partitions, ..Default::default() };
        let request = TxnOffsetCommitRequest {
            transactional_id: self.transactional_id.clone(),
            group_id: GROUP.into(),
            producer_id: self.identity.id,
            producer_epoch: self.identity.epoch,
            topics: vec![topic],
            ..Default::default()
        };
        Pipeline::new(
            Target::Leader(partition_of(OFFSETS_TOPIC, GROUP)),
            self.protocol.commit_version(),
            &request,
        )
    }

    pub(super) fn decode_commit_offset(&self, bytes: &Bytes) -> Decoded<()> {
        let response =
            decode_response::<TxnOffsetCommitRequest>(bytes, self.protocol.commit_version())?;
        decoded(only(&only(&response.topics)?.partitions)?.error_code, ())
    }

    pub(crate) fn end(&self, committed: bool) -> Pipeline {
        let request = EndTxnRequest {
            transactional_id: self.transactional_id.clone(),
            producer_id: self.identity.id,
            producer_epoch: self.identity.epoch,
            committed,
            ..Default::default()
        };
        Pipeline::new(self.coordinator(), self.protocol.commit_version(), &request)
    }

    /// Returns the identity for the next transaction.
    pub(crate) fn decode_end(&self, bytes: &Bytes) -> Decoded<Identity> {
        let response = decode_response::<EndTxnRequest>(bytes, self.protocol.commit_version())?;
        let bumped = Identity { id: response.producer_id, epoch: response.producer_epoch };
        decoded(
            response.error_code,
            if self.protocol == Protocol::V2 { bumped } else { self.identity },
        )
    }

    fn coordinator(&self) -> Target {
        Target::Leader(partition_of(STATE_TOPIC, &self.transactional_id))
    }
}

/// Fetches the stable offset of an input partition from the current coordinator. A deposed one may
/// return a stale offset, as in Kafka.
pub(super) fn fetch_offset(input: i32) -> Pipeline {
    let topic = OffsetFetchRequestTopic {
        name: INPUT.into(),
        partition_indexes: vec![input],
        ..Default::default()
    };
    let request = OffsetFetchRequest {
        group_id: GROUP.into(),
        topics: Some(vec![topic]),
        require_stable: true,
        ..Default::default()
    };
    Pipeline::new(
        Target::CurrentLeader(partition_of(OFFSETS_TOPIC, GROUP)),
        OFFSET_FETCH_VERSION,
        &request,
    )
}

/// Returns 0 if no offset is committed.
pub(super) fn decode_offset(bytes: &Bytes) -> Decoded<i64> {
    let response = decode_response::<OffsetFetchRequest>(bytes, OFFSET_FETCH_VERSION)?;
    if response.error_code != ErrorCode::NONE {
        return Ok(Err(response.error_code));
    }
    let partition = only(&only(&response.topics)?.partitions)?;
    decoded(partition.error_code, partition.committed_offset.max(0))
}

fn decoded<T>(code: ErrorCode, content: T) -> Decoded<T> {
    Ok(if code == ErrorCode::NONE { Ok(content) } else { Err(code) })
}
