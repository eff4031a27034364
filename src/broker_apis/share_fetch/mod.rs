//! ShareFetch and ShareAcknowledge (KIP-932): their checks and their share session.

mod delivery;
mod response;

use std::sync::Arc;

use acl::Operation;
use base::{Instant, PartitionIndex, ShardId, SortedMap, TopicId};
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::offload::free;
use broker_shard::handlers::exchange::{Continuation, Exchange};
use broker_shard::handlers::share_sessions::{FINAL_EPOCH, INITIAL_EPOCH};
use delivery::{Delivery, Wait};
use network::descriptor;
use protocol::{
    ErrorCode, RequestFrame, ShareAcknowledgeRequest, ShareFetchRequest, ShareFetchResponse, Str,
};
use response::Response;
use shard_messages::typed::NoRequest;
use shard_messages::{AcknowledgeFailure, PartitionKey, ShareMember};
use share_partition::{AcknowledgeError, Acknowledgements, AcquisitionBudget};
use telemetry::TopicCounters;

use super::share_groups::check_group;

/// In UTF-16 units: the length of a UUID as text.
const MEMBER_ID_LENGTH_MAX: usize = 36;
/// A session with more unknown or unauthorized partitions gets their errors and is then closed.
const UNUSABLE_PARTITIONS_MAX: usize = 4096;
/// How many more partitions than the cluster and its session have a request may name. One step
/// routes all of them.
const EXCESS_PARTITIONS_MAX: usize = 2 * UNUSABLE_PARTITIONS_MAX;
/// `ShareAcquireMode` values (KIP-1206).
const BATCH_OPTIMIZED: i8 = 0;
const RECORD_LIMIT: i8 = 1;

pub(super) const FETCH: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        ShareFetchRequest, Partitions, Fetch, [Read on Group, Read on Topic], with_message
    ),
    handle: handle_fetch,
};

/// It has the class of ShareFetch, which keeps its connection on the shard of its session.
pub(super) const ACKNOWLEDGE: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        ShareAcknowledgeRequest, Partitions, Fetch, [Read on Group, Read on Topic],
        with_message
    ),
    handle: handle_acknowledge,
};

/// The acknowledgements of a request, by partition.
type Acknowledged = SortedMap<PartitionKey, Result<Acknowledgements, AcknowledgeError>>;

/// Collects the acknowledgement batches of either request.
macro_rules! acknowledgements_of {
    ($request:ident) => {{
        let mut all = Acknowledged::new();
        for topic in &$request.topics {
            for partition in &topic.partitions {
                for batch in &partition.acknowledgement_batches {
                    let key = key_of(topic.topic_id, partition.partition_index);
                    let entry = all.entry(key).or_insert_with(|| Ok(Acknowledgements::default()));
                    let offsets = (batch.first_offset, batch.last_offset);
                    if let Ok(list) = entry
                        && let Err(error) =
                            list.push(offsets, &batch.acknowledge_types, $request.is_renew_ack)
                    {
                        *entry = Err(error);
                    }
                }
            }
        }
        all
    }};
}

fn handle_fetch(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: ShareFetchRequest = frame.body()?;
    let until = exchange.cx.now.mono + base::millis(request.max_wait_ms);
    let result = fetch(exchange, &request, until);
    free(exchange, frame.decoded_elements(), request);
    match result {
        Err(Refusal::Failed(ErrorCode::SHARE_SESSION_LIMIT_REACHED, _)) => {
            exchange.set_timer(until);
            exchange.wait(Box::new(SessionLimitReached));
            Ok(())
        }
        result => result,
    }
}

fn fetch(
    exchange: &mut Exchange<'_>,
    request: &ShareFetchRequest,
    until: Instant,
) -> Result<(), Refusal> {
    let quota_bytes_max = exchange.start_consumer_fetch(request.max_wait_ms).max(1);
    exchange.count_rack(None);
    let member = member_of(exchange, &request.group_id, &request.member_id)?;
    let forgotten = request.forgotten_topics_data.iter().map(|it| it.partitions.len());
    check_size(exchange, &member, request.topics.iter().map(|it| it.partitions.len()))?;
    check_size(exchange, &member, forgotten)?;
    let (epoch, acknowledged) = (request.share_session_epoch, acknowledgements_of!(request));
    check_fetch(request, !acknowledged.is_empty())?;
    let listed = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|it| key_of(topic.topic_id, it.partition_index))
    });
    let forgotten = request
        .forgotten_topics_data
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|index| key_of(topic.topic_id, *index)));
    let (connection, sessions) = (exchange.request().socket, &mut exchange.caches.share_sessions);
    match epoch {
        INITIAL_EPOCH => sessions.open(&mut exchange.cx, &member, connection)?,
        _ => sessions.resume(&member, epoch)?,
    }
    let partitions = match epoch {
        FINAL_EPOCH => Vec::new(),
        _ => sessions.update(&mut exchange.cx, &member, listed.clone(), forgotten)?,
    };
    let routes = Vec::from_iter(partitions.into_iter().map(|key| (key, locate(exchange, key))));
    let errors = routes.iter().filter_map(|(_, route)| route.err());
    let unusable = errors.filter(|code| *code != ErrorCode::NOT_LEADER_OR_FOLLOWER).count();
    let closes_session = epoch == FINAL_EPOCH || unusable > UNUSABLE_PARTITIONS_MAX;
    let count = |value: i32| u32::try_from(value).unwrap_or(0);
    let bytes = count(request.max_bytes.min(exchange.config().simple.fetch_max_bytes));
    let budget = AcquisitionBudget {
        records: if bytes == 0 || closes_session { 0 } else { count(request.max_records) },
        bytes: bytes.min(quota_bytes_max),
        batch_size: count(request.batch_size),
        is_record_limit: request.share_acquire_mode == RECORD_LIMIT,
        has_records: false,
    };
    let wait = Wait { bytes_min: count(request.min_bytes).min(budget.bytes), until };
    let mut delivery = Delivery::new(member, Response::to_fetch(listed), closes_session);
    acknowledge(exchange, &mut delivery, acknowledged);
    if !request.is_renew_ack {
        exchange.count_partitions(routes.len());
        let counters = TopicCounters { share_fetch_requests: 1, ..Default::default() };
        exchange.count_per_topic(routes.iter().map(|(key, _)| key.topic), counters);
        delivery.fetch(exchange.cx.now.mono, routes.into_iter(), budget, wait);
    }
    delivery.start(exchange);
    Ok(())
}

/// `sizes` has the number of partitions of each topic in a request.
fn check_size(
    exchange: &Exchange<'_>,
    member: &ShareMember,
    sizes: impl Iterator<Item = usize>,
) -> Result<(), ErrorCode> {
    // A member acknowledges and forgets the partitions of a topic after its deletion.
    let allowed = EXCESS_PARTITIONS_MAX + exchange.caches.share_sessions.partitions_of(member);
    let excess = sizes.sum::<usize>().saturating_sub(allowed);
    let topics = exchange.cx.image.into_iter().flat_map(|it| it.topics().values());
    match excess == 0 || excess <= topics.map(|it| it.partitions.len()).sum() {
        true => Ok(()),
        false => Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED),
    }
}

fn check_fetch(request: &ShareFetchRequest, has_acknowledgements: bool) -> Result<(), Refusal> {
    let limits = [request.max_bytes, request.min_bytes, request.max_records, request.max_wait_ms];
    let message = if request.is_renew_ack && limits != [0; 4] {
        "A request that renews locks needs MaxBytes, MinBytes, MaxRecords and MaxWaitMs of 0."
    } else if request.share_session_epoch == INITIAL_EPOCH && has_acknowledgements {
        "The first request of a share session cannot acknowledge records."
    } else if !matches!(request.share_acquire_mode, BATCH_OPTIMIZED | RECORD_LIMIT) {
        "The share acquire mode is unknown."
    } else {
        return Ok(());
    };
    Err(Refusal::new(ErrorCode::INVALID_REQUEST, message))
}

fn handle_acknowledge(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: ShareAcknowledgeRequest = frame.body()?;
    let result = start_acknowledge(exchange, &request);
    free(exchange, frame.decoded_elements(), request);
    result
}

fn start_acknowledge(
    exchange: &mut Exchange<'_>,
    request: &ShareAcknowledgeRequest,
) -> Result<(), Refusal> {
    let epoch = request.share_session_epoch;
    exchange.start_consumer_fetch(0);
    let member = member_of(exchange, &request.group_id, &request.member_id)?;
    check_size(exchange, &member, request.topics.iter().map(|it| it.partitions.len()))?;
    exchange.caches.share_sessions.resume(&member, epoch)?;
    let mut acknowledged = acknowledgements_of!(request);
    for topic in &request.topics {
        for it in &topic.partitions {
            let entry = acknowledged.entry(key_of(topic.topic_id, it.partition_index));
            entry.or_insert_with(|| Ok(Acknowledgements::default()));
        }
    }
    let response = Response::to_acknowledge();
    let mut delivery = Delivery::new(member, response, epoch == FINAL_EPOCH);
    acknowledge(exchange, &mut delivery, acknowledged);
    delivery.start(exchange);
    Ok(())
}

fn member_of(
    exchange: &Exchange<'_>,
    group: &Option<Str>,
    id: &Option<Str>,
) -> Result<ShareMember, Refusal> {
    let invalid = |message| Refusal::new(ErrorCode::INVALID_REQUEST, message);
    let group = group.as_deref().ok_or_else(|| invalid("The group id is missing."))?;
    check_group(exchange, Operation::Read, group)?;
    let is_valid = |id: &&str| (1..=MEMBER_ID_LENGTH_MAX).contains(&id.encode_utf16().count());
    let id = id.as_deref().filter(is_valid);
    let id = id.ok_or_else(|| invalid("The member id needs 1 to 36 characters."))?;
    Ok(ShareMember { group: Arc::from(group), id: Arc::from(id) })
}

fn acknowledge(exchange: &mut Exchange<'_>, delivery: &mut Delivery, acknowledged: Acknowledged) {
    let counters = TopicCounters { share_acknowledgement_requests: 1, ..Default::default() };
    exchange.count_per_topic(acknowledged.keys().map(|key| key.topic), counters);
    for (key, acknowledgements) in acknowledged {
        let route = match (locate(exchange, key), acknowledgements) {
            (Ok(owner), Ok(acknowledgements)) => Ok((owner, acknowledgements)),
            (Err(code @ ErrorCode::UNKNOWN_TOPIC_ID), _) | (Err(code), Ok(_)) => {
                Err(AcknowledgeFailure::Error(code))
            }
            (_, Err(error)) => Err(AcknowledgeFailure::Refused(error)),
        };
        delivery.acknowledge(key, route);
    }
}

/// Authorizes the member and finds the owner.
fn locate(exchange: &Exchange<'_>, key: PartitionKey) -> Result<ShardId, ErrorCode> {
    let name = exchange.cx.topic_name(key.topic).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
    exchange.check_topic(Operation::Read, name, key.topic)?;
    exchange.cx.locate_by_id(key.topic, key.partition).map(|(_, owner)| owner)
}

fn key_of(topic: TopicId, index: i32) -> PartitionKey {
    PartitionKey { topic, partition: PartitionIndex(index) }
}

/// Responds after `MaxWaitMs`, because consumers retry without a pause.
#[derive(Debug)]
struct SessionLimitReached;

impl Continuation for SessionLimitReached {
    type Request = NoRequest;

    fn on_timeout(self: Box<Self>, exchange: &mut Exchange<'_>) {
        exchange.respond::<ShareFetchRequest>(ShareFetchResponse {
            error_code: ErrorCode::SHARE_SESSION_LIMIT_REACHED,
            error_message: Some("The broker has no room for this share session.".into()),
            ..Default::default()
        });
    }
}
