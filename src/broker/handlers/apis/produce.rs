//! Produce: each partition's batch goes to its owner. The response waits for all of them.

use std::cell::OnceCell;
use std::hash::BuildHasher;
use std::sync::Arc;

use acl::Operation::Write;
use acl::Resource::TransactionalId;
use base::{PartitionIndex, Set, TopicId};
use broker_core::refusals::Sequenced;
use broker_core::topics::is_internal;
use intercom::{AppendPartition, Appended, Transaction};
use network::{RequestError, descriptor};
use protocol::produce_response::{
    BatchIndexAndErrorMessage, PartitionProduceResponse, TopicProduceResponse,
};
use protocol::{
    DecodeError, ErrorCode, ProduceRequest, ProduceResponse, Records, RequestFrame, Str,
};
use records::{Batch, BatchHeader, Codec};
use telemetry::TopicCounters;

use super::Api;
use crate::handlers::exchange::Exchange;
use crate::handlers::fan_out::{TopicOutcomes, fan_out_topics};
use crate::handlers::leader_hints;

/// A client with this id may write to internal topics (`AdminUtils.ADMIN_CLIENT_ID`).
const ADMIN_CLIENT_ID: &str = "__admin_client";
/// `acks` of a producer that waits for every in-sync replica.
const ALL_IN_SYNC: i16 = -1;
/// The first version that may carry Zstandard (KIP-110).
const ZSTD_FIRST_VERSION: i16 = 7;
/// The first version whose clients know TRANSACTION_ABORTABLE (KIP-890).
const ABORTABLE_FIRST_VERSION: i16 = 11;
/// The first version that adds its partitions to the transaction (KIP-890).
const TRANSACTION_V2_FIRST_VERSION: i16 = 12;
/// The first version that names topics by id (KIP-516).
const TOPIC_ID_FIRST_VERSION: i16 = 13;

pub const API: Api = Api {
    descriptor: descriptor!(
        ProduceRequest, Partitions, Produce,
        [Write on Topic, Write on TransactionalId], error_response
    ),
    handle,
};

/// A topic's name and id, and its authorization once that has been checked.
type Topic = (Str, TopicId, OnceCell<Result<(), ErrorCode>>);

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let request: ProduceRequest = frame.body()?;
    let (version, acks) = (frame.version, request.acks);
    let refused = refusal_of_request(exchange, &request);
    exchange.set_timeout(request.timeout_ms, acks == ALL_IN_SYNC);
    let may_write_internal = frame.client_id.as_deref() == Some(ADMIN_CLIENT_ID);
    let transaction = request.transactional_id.as_deref().map(|id| {
        Arc::new(Transaction {
            id: Str::from(id),
            is_v2: version >= TRANSACTION_V2_FIRST_VERSION,
            supports_abortable: version >= ABORTABLE_FIRST_VERSION,
        })
    });
    let topics = request.topic_data.into_iter();
    // A slice of the frame would keep the records in memory while the request is parked.
    let topics = topics.map(|topic| {
        ((Str::from(&*topic.name), topic.topic_id, OnceCell::new()), topic.partition_data)
    });
    fan_out_topics(
        exchange,
        topics,
        |exchange, (name, topic_id, authorization), data| {
            let authorize = || exchange.check_topic(Write, name, *topic_id);
            let index = PartitionIndex(data.index);
            let place = match &refused {
                Some(refused) => Err(refused.clone()),
                None if let Err(code) = *authorization.get_or_init(authorize) => Err(refusal(code)),
                None if version >= TOPIC_ID_FIRST_VERSION => {
                    exchange.cx.locate_by_id(*topic_id, index).map_err(refusal)
                }
                None => exchange.cx.locate(name, index).map_err(refusal),
            };
            let destination = (&**name, *topic_id, index);
            let place = keep_order(exchange, destination, data.records.as_ref(), place);
            let part = place.and_then(|(key, owner)| {
                if !may_write_internal
                    && let Some(name) =
                        exchange.cx.topic_name(key.topic).filter(|it| is_internal(it))
                {
                    let message = format!("only the broker writes to the internal topic {name}");
                    return Err(Appended::rejected(
                        ErrorCode::INVALID_TOPIC_EXCEPTION,
                        Some(message),
                    ));
                }
                let records = records_of(data.records, version)?;
                let (needs_all, transaction) = (acks == ALL_IN_SYNC, transaction.clone());
                Ok((owner, AppendPartition { key, records, needs_all, transaction }))
            });
            (data.index, part)
        },
        move |exchange, outcomes| finish(exchange, acks, outcomes),
    );
    Ok(())
}

/// An owner never sees a batch that is refused here, for example before this broker has learnt of a
/// new topic. So the batches behind it must be refused here too.
fn keep_order<T>(
    exchange: &Exchange<'_>,
    partition: (&str, TopicId, PartitionIndex),
    records: Option<&Records>,
    place: Result<T, Appended>,
) -> Result<T, Appended> {
    let (now, mut refusals) = (exchange.cx.now.mono, exchange.caches.refusals.borrow_mut());
    if place.is_ok() && refusals.is_empty() {
        return place;
    }
    let Some(Records::Bytes(bytes)) = records else { return place };
    let Some(batch) = Sequenced::read(bytes) else { return place };
    let at = (exchange.request().socket, Set::<()>::default().hasher().hash_one(partition));
    let place = place.and_then(|place| refusals.check(now, at, batch).map_or(Ok(place), Err));
    match &place {
        Ok(_) => refusals.clear(now, at, batch),
        Err(refusal) => refusals.record(now, at, batch, refusal.error),
    }
    place
}

/// All owners have replied.
fn finish(exchange: &mut Exchange<'_>, acks: i16, outcomes: TopicOutcomes<Topic, Appended>) {
    let mut failed = false;
    let responses = outcomes.into_topics(
        |index, appended| {
            // Records that timed out waiting for the disk are still written.
            failed |= appended.error.is_error() && appended.error != ErrorCode::REQUEST_TIMED_OUT;
            row(index, appended)
        },
        |(name, topic_id, _), partition_responses| TopicProduceResponse {
            name,
            topic_id,
            partition_responses,
            ..Default::default()
        },
    );
    for topic in &responses {
        let rows = &topic.partition_responses;
        let failures = rows.iter().filter(|row| row.error_code.is_error());
        let counters = TopicCounters {
            produce_requests: rows.len() as u64,
            failed_produce_requests: failures.count() as u64,
            ..Default::default()
        };
        exchange.count_traffic(&topic.name, topic.topic_id, counters);
    }
    if acks != 0 {
        let mut response = ProduceResponse { responses, ..Default::default() };
        if failed {
            leader_hints::add_to_produce(exchange, &mut response);
        }
        return exchange.respond::<ProduceRequest>(&response);
    }
    if failed {
        // With `acks=0`, only a closed connection makes the client refresh its metadata.
        return exchange.close(None);
    }
    exchange.complete_without_response();
}

fn row(index: i32, appended: Appended) -> PartitionProduceResponse {
    let errors = appended.record_errors.into_iter();
    let record_errors = errors.map(|(batch_index, message)| BatchIndexAndErrorMessage {
        batch_index,
        batch_index_error_message: Some(message.into()),
        ..Default::default()
    });
    PartitionProduceResponse {
        index,
        error_code: appended.error,
        base_offset: appended.base_offset.0,
        log_append_time_ms: appended.log_append_time_ms,
        log_start_offset: appended.log_start_offset.0,
        record_errors: record_errors.collect(),
        error_message: appended.message.map(Into::into),
        ..Default::default()
    }
}

fn refusal(code: ErrorCode) -> Appended {
    Appended::rejected(code, None)
}

/// Why the request as a whole is refused, if it is.
fn refusal_of_request(exchange: &Exchange<'_>, request: &ProduceRequest) -> Option<Appended> {
    if !(-1..=1).contains(&request.acks) {
        return Some(Appended::rejected(ErrorCode::INVALID_REQUIRED_ACKS, None));
    }
    let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let mut producers = partitions
        .filter_map(|partition| transactional_header(partition.records.as_ref()?))
        .map(|header| (header.producer_id, header.producer_epoch));
    let first = producers.next()?;
    let (code, message) = if request.transactional_id.is_none() {
        (ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED, "the transactional id is missing")
    } else if !exchange.access().allows(Write, TransactionalId, request.transactional_id.as_ref()?)
    {
        (TransactionalId.error(), "the client has no Write permission on the transactional id")
    } else if producers.any(|producer| producer != first) {
        (ErrorCode::INVALID_PRODUCER_ID_MAPPING, "the batches differ in producer id or epoch")
    } else {
        return None;
    };
    Some(Appended::rejected(code, Some(message.to_owned())))
}

fn transactional_header(records: &Records) -> Option<BatchHeader> {
    let Records::Bytes(bytes) = records else { return None };
    bytes.first_chunk().map(BatchHeader::read).filter(|header| header.is_transactional())
}

fn records_of(records: Option<Records>, version: i16) -> Result<bytes::Bytes, Appended> {
    let Some(Records::Bytes(bytes)) = records else {
        let message = "the request has no records for this partition".to_owned();
        return Err(Appended::rejected(ErrorCode::INVALID_RECORD, Some(message)));
    };
    if version < ZSTD_FIRST_VERSION
        && let Ok(Some(batch)) = Batch::read(&bytes)
        && batch.header().codec() == Ok(Codec::Zstd)
    {
        return Err(Appended::rejected(ErrorCode::UNSUPPORTED_COMPRESSION_TYPE, None));
    }
    Ok(bytes)
}

fn error_response(request: ProduceRequest, error: &RequestError) -> ProduceResponse {
    let failed = Appended::rejected(error.code, error.message.as_deref().map(str::to_owned));
    let responses = request.topic_data.into_iter().map(|topic| {
        let rows = topic.partition_data.iter().map(|it| row(it.index, failed.clone()));
        TopicProduceResponse {
            name: topic.name,
            topic_id: topic.topic_id,
            partition_responses: rows.collect(),
            ..Default::default()
        }
    });
    ProduceResponse { responses: responses.collect(), ..Default::default() }
}
