//! Produce: each partition's batch goes to its owner. The response waits for all of them.

mod wide;

use std::hash::BuildHasher;
use std::sync::Arc;

use acl::Access;
use acl::Operation::Write;
use acl::Resource::TransactionalId;
use base::{PartitionIndex, Set, ShardId, TopicId};
use broker_codecs::{Produce, TOPIC_ID_FIRST_VERSION};
use broker_replicas::rejections::BatchSequence;
use broker_replicas::topics::is_internal;
use bytes::Bytes;
use network::{Counter, RequestError, Sender, TopicAccess, descriptor};
use protocol::{ErrorCode, ProduceRequest, ProduceResponse, RequestFrame};
use records::{Batch, BatchHeader, Codec};
use shard_messages::{
    AppendPartition, AppendRequest, Appended, ProducerOrigin, RequiredAcks, Transaction,
};
use telemetry::TopicCounters;

use super::{Api, Refusal};
use crate::handlers::audit::{self, Audit};
use crate::handlers::exchange::{Continuation, Exchange, ReplyTo};
use crate::handlers::fan_out::time_out;
use crate::handlers::leader_hints;
use crate::handlers::pending_produce::PendingProduce;
use crate::handlers::routes::TopicRoute;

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

pub const API: Api = Api {
    audit: Audit::Logged,
    descriptor: descriptor!(
        ProduceRequest, Partitions, Produce,
        [Write on Topic, Write on TransactionalId], error_response
    ),
    handle,
};

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let mut pending = exchange.caches.spare_produces.take();
    let elements_max = exchange.caches.inline_elements_max;
    let Some(decoded) = frame.decode_within(elements_max, |it| pending.request.decode(it)) else {
        wide::start(exchange, frame);
        return Ok(());
    };
    decoded?;
    count_batches(exchange, &pending.request);
    exchange.set_timeout(pending.request.timeout_ms, pending.request.acks == ALL_IN_SYNC);
    let refused = rejection_of_request(&pending.request, || exchange.access());
    let commits_without_sequence = pending.route(exchange, frame.version, refused);
    exchange.limit_pipelining(commits_without_sequence);
    for (owner, partitions) in pending.appends.take_parts() {
        exchange.send::<PendingProduce>(owner, AppendRequest { partitions });
    }

    pending.advance(exchange);
    Ok(())
}

impl Continuation for PendingProduce {
    type Request = AppendRequest;

    #[inline(always)]
    fn on_reply(
        mut self: Box<Self>,
        exchange: &mut Exchange<'_>,
        from: ShardId,
        mut result: ReplyTo<Self>,
    ) {
        self.appends.on_reply(from, &mut result.partitions);
        exchange.cx.mail.spares.appended.recycle(result.partitions);
        self.advance(exchange);
    }

    fn on_timeout(mut self: Box<Self>, exchange: &mut Exchange<'_>) {
        time_out(exchange, &mut self.appends, || rejection(ErrorCode::REQUEST_TIMED_OUT));
        self.advance(exchange);
    }
}

impl PendingProduce {
    /// Moves each batch from the request to its owner's list, or refuses it. Returns whether a
    /// batch without a sequence number waits for the followers.
    #[inline(always)]
    fn route(
        &mut self,
        exchange: &mut Exchange<'_>,
        version: i16,
        refused: Option<Appended>,
    ) -> bool {
        let Self { request, appends } = self;
        let acks = match request.acks {
            ALL_IN_SYNC => RequiredAcks::All,
            0 => RequiredAcks::None,
            _ => RequiredAcks::Leader,
        };
        let transaction = request.transactional_id.take().map(|id| {
            Arc::new(Transaction {
                id,
                is_v2: version >= TRANSACTION_V2_FIRST_VERSION,
                supports_abortable: version >= ABORTABLE_FIRST_VERSION,
            })
        });
        appends.reserve(request.partitions.len());
        let share = request.partitions.len() / usize::from(exchange.cx.setup.data_shards);
        let (mut partitions, mut lacks_sequence) = (request.partitions.iter_mut(), false);
        for topic in request.topics.iter().filter(|topic| topic.partition_count > 0) {
            let name = topic.name(&request.names);
            let found = match &refused {
                Some(refused) => Err(refused.error),
                None => find_topic(exchange, name, topic.id, version),
            };
            let is_reserved =
                found.is_ok_and(|it| it.is_system && !admit_to_system_topic(exchange, it.id));
            let mut bytes = 0;
            for (index, records) in partitions.by_ref().take(topic.partition_count) {
                let (index, records) = (PartitionIndex(*index), records.take());
                bytes += records.as_ref().map_or(0, |it| it.len() as u64);
                let place = found.and_then(|it| {
                    exchange.caches.routes.get_mut().locate(&exchange.cx, it, index)
                });
                let mut place = place.map_err(|code| refused.clone().unwrap_or(rejection(code)));
                if place.is_err() || !exchange.caches.rejections.is_empty() {
                    place = keep_order(exchange, (name, topic.id, index), records.as_ref(), place);
                }
                let part = place.and_then(|(key, owner)| {
                    if is_reserved {
                        return Err(internal_topic_rejection(exchange, key.topic));
                    }
                    let (records, transaction) =
                        (records_of(records, version)?, transaction.clone());
                    let sequence = base_sequence(&records);
                    lacks_sequence |= sequence.is_none();
                    let origin = (sequence == Some(0)).then(|| origin(exchange));
                    let part = AppendPartition { key, records, acks, transaction, origin };
                    Ok((owner, part))
                });
                appends.add((), part, || exchange.cx.mail.spares.appends.take_for(share));
            }
            if let Ok(topic) = found
                && !is_reserved
            {
                exchange.count_topic(topic.id, TopicAccess::Write, bytes);
            }
        }
        acks == RequiredAcks::All && lacks_sequence
    }

    fn advance(mut self: Box<Self>, exchange: &mut Exchange<'_>) {
        if !self.appends.is_complete() {
            return exchange.wait(self);
        }
        if exchange.cx.setup.report_interval.is_some() {
            self.count_traffic(exchange);
        }
        self.respond(exchange);
        self.request.reset();
        self.appends.reset();
        exchange.caches.spare_produces.recycle(self);
    }

    fn count_traffic(&self, exchange: &mut Exchange<'_>) {
        let mut results = self.appends.outcomes();
        for topic in &self.request.topics {
            let own = results.by_ref().take(topic.partition_count);
            let counters = TopicCounters {
                produce_requests: topic.partition_count as u64,
                failed_produce_requests: own.filter(|it| it.error.is_error()).count() as u64,
                ..Default::default()
            };
            exchange.count_traffic(topic.name(&self.request.names), topic.id, counters);
        }
    }

    fn respond(&self, exchange: &mut Exchange<'_>) {
        let Self { request, appends } = self;
        if request.acks == 0 {
            return match appends.outcomes().all(is_written) {
                true => exchange.complete_without_response(),
                // Only a closed connection makes this client refresh its metadata.
                false => {
                    appends.outcomes().for_each(|it| exchange.count_error_codes(&[it.error]));
                    // The response is not sent, but its refusals must be noted.
                    let response = &mut request.response(&mut appends.outcomes());
                    leader_hints::add_to_produce(exchange, response);
                    exchange.close(None);
                }
            };
        }
        let is_sent = exchange.try_respond(|header, encoder, parts| {
            request.encode_response(appends.outcomes(), header, encoder, parts)
        });
        if !is_sent {
            let mut response = request.response(&mut appends.outcomes());
            leader_hints::add_to_produce(exchange, &mut response);
            exchange.respond::<ProduceRequest>(response);
        }
    }
}

/// Records that timed out waiting for the disk are still written.
fn is_written(outcome: &Appended) -> bool {
    matches!(outcome.error, ErrorCode::NONE | ErrorCode::REQUEST_TIMED_OUT)
}

/// Whether a client may write to a topic with the cluster's own state. That is audited, because
/// such a record can delete remote segments, or change a group's offsets.
#[cold]
fn admit_to_system_topic(exchange: &mut Exchange<'_>, id: TopicId) -> bool {
    let Some(name) = exchange.cx.topic_name(id).map(|it| it.to_string()) else { return false };
    let is_admin = exchange.request().client.id.as_deref() == Some(ADMIN_CLIENT_ID);
    let is_admitted = !is_internal(&name) || is_admin;
    // Kafka's brokers write the metadata of their remote segments as clients.
    if is_admitted && exchange.sender() != Sender::Broker && audit::is_notable(exchange, id) {
        audit::log_possible(exchange, [format!("write records to {name}")]);
    }
    is_admitted
}

fn count_batches(exchange: &mut Exchange<'_>, request: &Produce) {
    let Some(counts) = exchange.client_counts() else { return };
    for header in request.partitions.iter().filter_map(|(_, it)| it.as_ref()?.first_chunk()) {
        counts[Counter::Batches] += 1;
        counts[Counter::Records] +=
            u64::try_from(BatchHeader::read(header).record_count).unwrap_or(0);
    }
}

/// Authorizes the client first, so that it does not learn whether a denied name exists.
fn find_topic(
    exchange: &mut Exchange<'_>,
    name: &str,
    id: TopicId,
    version: i16,
) -> Result<TopicRoute, ErrorCode> {
    exchange.check_topic(Write, name, id)?;
    match version {
        TOPIC_ID_FIRST_VERSION.. => exchange.caches.routes.get_mut().by_id(&exchange.cx, id),
        _ => exchange.caches.routes.get_mut().by_name(&exchange.cx, name),
    }
}

/// `None` unless the batch is from an idempotent producer.
#[inline(always)]
fn base_sequence(records: &[u8]) -> Option<i32> {
    let header = BatchHeader::read(records.first_chunk()?);
    header.has_producer_id().then_some(header.base_sequence)
}

#[cold]
fn origin(exchange: &Exchange<'_>) -> Box<ProducerOrigin> {
    let client = &exchange.request().client;
    Box::new(ProducerOrigin {
        principal: client.principal.clone(),
        client_id: client.id.clone().unwrap_or_default(),
        host: client.address.ip().to_canonical(),
    })
}

#[cold]
fn internal_topic_rejection(exchange: &Exchange<'_>, topic: TopicId) -> Appended {
    let name = exchange.cx.topic_name(topic).unwrap_or_default();
    let message = format!("only the broker writes to the internal topic {name}");
    Appended::rejected(ErrorCode::INVALID_TOPIC_EXCEPTION, Some(message))
}

/// An owner never sees a batch that is refused here, for example before this broker has learnt of a
/// new topic. So the batches behind it must be refused here too.
#[cold]
fn keep_order<T>(
    exchange: &mut Exchange<'_>,
    partition: (&str, TopicId, PartitionIndex),
    records: Option<&Bytes>,
    place: Result<T, Appended>,
) -> Result<T, Appended> {
    let Some(batch) = records.and_then(BatchSequence::read) else { return place };
    let at = (exchange.request().socket, Set::<()>::default().hasher().hash_one(partition));
    let (now, rejections) = (exchange.cx.now.mono, &mut exchange.caches.rejections);
    let place = place.and_then(|place| rejections.check(now, at, batch).map_or(Ok(place), Err));
    match &place {
        Ok(_) => rejections.clear(now, at, batch),
        Err(rejection) if rejection.error == ErrorCode::NOT_LEADER_OR_FOLLOWER => {
            rejections.record_redirect(now, at, batch);
        }
        Err(rejection) => rejections.record(now, at, batch, rejection.error),
    }
    place
}

fn rejection(code: ErrorCode) -> Appended {
    Appended::rejected(code, None)
}

/// Why the request as a whole is refused, if it is.
#[inline]
fn rejection_of_request<'a>(
    request: &Produce,
    access: impl FnOnce() -> Access<'a>,
) -> Option<Appended> {
    if !(-1..=1).contains(&request.acks) {
        return Some(Appended::rejected(ErrorCode::INVALID_REQUIRED_ACKS, None));
    }
    let mut producers = request
        .partitions
        .iter()
        .filter_map(|(_, records)| transactional_header(records.as_ref()?))
        .map(|header| (header.producer_id, header.producer_epoch));
    let first = producers.next()?;
    let (code, message) = if request.transactional_id.is_none() {
        (ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED, "the transactional id is missing")
    } else if !access().allows(Write, TransactionalId, request.transactional_id.as_ref()?) {
        (TransactionalId.error(), "the client has no Write permission on the transactional id")
    } else if producers.any(|producer| producer != first) {
        (ErrorCode::INVALID_PRODUCER_ID_MAPPING, "the batches differ in producer id or epoch")
    } else {
        return None;
    };
    Some(Appended::rejected(code, Some(message.to_owned())))
}

fn transactional_header(bytes: &Bytes) -> Option<BatchHeader> {
    bytes.first_chunk().map(BatchHeader::read).filter(|header| header.is_transactional())
}

fn records_of(records: Option<Bytes>, version: i16) -> Result<Bytes, Appended> {
    let Some(bytes) = records else {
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
    Produce::from(request).response(&mut std::iter::repeat(&failed))
}
