//! The records of `__transaction_state`, in Kafka 4.4's format.

use std::sync::Arc;

use base::{PartitionIndex, ProducerEpoch, ProducerId, TopicPartition};
use bytes::Bytes;
use coordinator::{KeyValue, ReplayError};
use protocol::transaction_log_value::PartitionsSchema;
use protocol::{Str, TransactionLogKey, TransactionLogValue, TransactionRecord};

use crate::message::{Producer, TransactionVersion};
use crate::state::State;
use crate::transaction::{Transaction, sorted};

/// Encodes the state of `id`, or its tombstone.
pub(crate) fn encode(
    id: &Str,
    transaction: Option<&Transaction>,
    cluster_version: TransactionVersion,
) -> KeyValue {
    let has_tags = cluster_version >= TransactionVersion::V1;
    let key = TransactionLogKey { transactional_id: id.clone(), ..Default::default() };
    let value = transaction.map(|transaction| to_value(transaction, has_tags));
    let (key, value) = TransactionRecord::TransactionLog(key, value)
        .encode(i16::from(has_tags))
        .expect("the lengths of ids and topic names are validated");
    KeyValue { key, value }
}

/// Decodes an id and its state. Returns `None` for a record type of a newer Kafka.
pub(crate) fn decode(
    key: &[u8],
    value: Option<&[u8]>,
) -> Result<Option<(Str, Option<Transaction>)>, ReplayError> {
    let (key, value) = (Bytes::copy_from_slice(key), value.map(Bytes::copy_from_slice));
    let record = TransactionRecord::decode(&key, value.as_ref())?;
    let TransactionRecord::TransactionLog(key, value) = record else { return Ok(None) };
    Ok(Some((key.transactional_id, value.map(from_value).transpose()?)))
}

fn to_value(transaction: &Transaction, has_tags: bool) -> TransactionLogValue {
    let topics = transaction.topics().map(|(topic, partition_ids)| PartitionsSchema {
        topic,
        partition_ids,
        ..Default::default()
    });
    let mut value = TransactionLogValue {
        producer_id: transaction.producer.id.0,
        producer_epoch: transaction.producer.epoch.0,
        transaction_timeout_ms: transaction.timeout_ms,
        transaction_status: transaction.state as i8,
        transaction_partitions: (transaction.state != State::Empty).then(|| topics.collect()),
        transaction_last_update_timestamp_ms: transaction.updated_ms,
        transaction_start_timestamp_ms: transaction.started_ms,
        ..Default::default()
    };
    if has_tags {
        value.previous_producer_id = transaction.previous_id.0;
        value.next_producer_id = transaction.next_id.0;
        value.client_transaction_version = transaction.client_version as i16;
    }
    value
}

fn from_value(value: TransactionLogValue) -> Result<Transaction, ReplayError> {
    let status = value.transaction_status;
    let state = State::from_repr(status)
        .filter(|state| !matches!(state, State::Dead | State::PrepareEpochFence))
        .ok_or(ReplayError::InvalidField { field: "transaction status", value: status.into() })?;
    if value.producer_id < 0 || value.producer_epoch < 0 {
        return Err(ReplayError::Negative("producer id or epoch"));
    }
    let is_active = state == State::Ongoing || state.is_prepared();
    let topics = value.transaction_partitions.filter(|_| is_active).unwrap_or_default();
    let partitions = topics.into_iter().flat_map(|entry| {
        let topic: Arc<str> = Arc::from(&*entry.topic);
        let indexes = entry.partition_ids.into_iter().map(PartitionIndex);
        indexes.map(move |partition| TopicPartition { topic: topic.clone(), partition })
    });
    Ok(Transaction {
        state,
        producer: Producer::new(value.producer_id, value.producer_epoch),
        previous_id: ProducerId(value.previous_producer_id),
        next_id: ProducerId(value.next_producer_id),
        last_epoch: ProducerEpoch::NONE,
        client_version: TransactionVersion::from_level(value.client_transaction_version),
        timeout_ms: value.transaction_timeout_ms,
        started_ms: value.transaction_start_timestamp_ms,
        updated_ms: value.transaction_last_update_timestamp_ms,
        partitions: sorted(partitions.collect()),
    })
}
