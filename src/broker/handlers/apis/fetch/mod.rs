//! Fetch: the owners read their partitions, and the home shard applies `min_bytes` and `max_bytes`
//! to the whole request.

mod full;
mod incremental;
mod response;
mod takeover;

use std::sync::Arc;

use acl::{Operation, Resource};
use base::{Duration, Instant, NodeId, PartitionIndex};
use broker_core::mail::LARGE_STEP_ITEMS;
use intercom::{ClientLocation, FetchMode, FetchSource, Fetched, Follower};
use network::{RequestError, descriptor};
use protocol::{DecodeError, ErrorCode, FetchRequest, FetchResponse, RequestFrame, Str};
use response::Response;

use super::Api;
use crate::handlers::exchange::Exchange;
use crate::handlers::fetch_sessions::{
    FINAL_EPOCH, FetchContext, FetchKey, FetchPosition, NO_SESSION, Route, SessionError, TopicKey,
};
use crate::handlers::stages::next_stage;

/// The first version with sessions and a top-level error (KIP-227).
const SESSIONS_FIRST_VERSION: i16 = 7;
/// The first version that names topics by id (KIP-516).
const TOPIC_ID_FIRST_VERSION: i16 = 13;
/// The first version whose consumers may read from followers (KIP-392).
const FOLLOWER_READS_FIRST_VERSION: i16 = 11;
/// `replica_id` of a tool that reads any replica (`FetchRequest.DEBUGGING_CONSUMER_ID`).
const DEBUGGING_CONSUMER: i32 = -2;
/// `isolation_level` of a consumer that reads only what was committed.
const READ_COMMITTED: i8 = 1;

/// How long a request waits for data.
#[derive(Clone, Copy, Debug)]
struct Wait {
    /// 0 once it has stopped waiting.
    bytes_min: u32,
    /// When `max_wait_ms` ends.
    until: Instant,
}

pub const API: Api = Api {
    descriptor: descriptor!(FetchRequest, Partitions, Fetch, [Read on Topic], error_response)
        .used_by_nodes(),
    handle,
};

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let request: FetchRequest = frame.body()?;
    let elements = frame.decoded_elements();
    // An incremental fetch must be routed now, to be charged for its session's partitions.
    if elements > LARGE_STEP_ITEMS && request.session_epoch <= 0 {
        let frame = frame.clone();
        let stage = move |exchange: &mut Exchange<'_>| {
            exchange.cx.mail.count_step(exchange.cx.setup.shard, elements);
            route(exchange, &frame, &request);
        };
        next_stage(exchange, elements, Box::new(stage));
    } else {
        route(exchange, frame, &request);
    }
    Ok(())
}

fn route(exchange: &mut Exchange<'_>, frame: &RequestFrame, request: &FetchRequest) {
    let by_id = frame.version >= TOPIC_ID_FIRST_VERSION;
    let follower = follower_of(exchange, request);
    let is_replica =
        follower.is_some() && exchange.access().allows_cluster(Operation::ClusterAction);
    let quota_bytes_max = if is_replica { u32::MAX } else { exchange.consumer_bytes_max() };
    if follower.is_some() && !is_replica {
        return reject_all(request, by_id, ErrorCode::TOPIC_AUTHORIZATION_FAILED)
            .send(exchange, false);
    }
    let (changed, forgotten) = (positions_of(request, by_id), forgotten_of(request, by_id));
    let (id, epoch) = (request.session_id, request.session_epoch);
    let now = exchange.cx.now.mono;
    let opened = exchange.caches.sessions.open(id, epoch, by_id, changed, &forgotten, now);
    exchange.caches.sessions.close_subscriptions(&mut exchange.cx);
    let bytes_max = request.max_bytes.min(exchange.config().simple.fetch_max_bytes);
    let mode = FetchMode {
        bytes_max: u32::try_from(bytes_max).unwrap_or(0).min(quota_bytes_max),
        read_committed: request.isolation_level == READ_COMMITTED,
        follower,
        source: source_of(exchange, request, frame.version),
    };
    let mut until = now + Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    if mode.follower.is_some() && epoch != FINAL_EPOCH {
        until = exchange.caches.replica_polls.add(now, exchange.id(), until);
    }
    let bytes_min = u32::try_from(request.min_bytes).unwrap_or(0).min(mode.bytes_max.max(1));
    let wait = Wait { bytes_min: if until > now { bytes_min } else { 0 }, until };
    match opened {
        Ok(FetchContext::Incremental { id }) => incremental::start(exchange, id, mode, wait),
        Ok(context) => full::start(exchange, context, request, mode, wait),
        Err(SessionError::NotFound) => takeover::start(exchange, frame, id, epoch),
        Err(error) => exchange.fail(frame, error.code(), None),
    }
}

/// Authorizes a consumer and finds the owner. A follower is authorized for the whole request.
fn locate(exchange: &Exchange<'_>, mode: &FetchMode, key: &FetchKey) -> Route {
    let (cx, access, index) = (&exchange.cx, exchange.access(), PartitionIndex(key.partition));
    if access.is_enforced() && mode.follower.is_none() {
        let name = match &key.topic {
            TopicKey::Name(name) => name,
            TopicKey::Id(id) => cx.topic_name(*id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?,
        };
        access.check(Operation::Read, Resource::Topic, name)?;
    }
    match &key.topic {
        TopicKey::Name(name) => cx.locate(name, index),
        TopicKey::Id(id) => cx.locate_by_id(*id, index),
    }
}

/// The replica that sent the request, if any. Version 15 moved its id to `replica_state`.
fn follower_of(exchange: &Exchange<'_>, request: &FetchRequest) -> Option<Follower> {
    let state = &request.replica_state;
    let id = request.replica_id.max(state.replica_id);
    let (node, broker_epoch) = (NodeId(id), state.replica_epoch);
    // It costs a round trip for each move of the high watermark, which only follower reads justify.
    let awaits_high_watermark = exchange.cx.setup.config.selects_replicas_by_rack;
    (id >= 0).then_some(Follower { node, broker_epoch, awaits_high_watermark })
}

fn source_of(exchange: &Exchange<'_>, request: &FetchRequest, version: i16) -> FetchSource {
    let is_old = version < FOLLOWER_READS_FIRST_VERSION && request.replica_id != DEBUGGING_CONSUMER;
    if is_old || follower_of(exchange, request).is_some() {
        FetchSource::Leader
    } else if request.rack_id.is_empty() || !exchange.cx.setup.config.selects_replicas_by_rack {
        FetchSource::AnyReplica
    } else {
        // A copy, so that a parked fetch does not keep the request's frame.
        let (rack, listener) = (Str::from(&*request.rack_id), exchange.listener().into());
        FetchSource::Nearest(Arc::new(ClientLocation { rack, listener }))
    }
}

fn topic_key(name: &Str, id: base::Uuid, by_id: bool) -> TopicKey {
    if by_id { TopicKey::Id(id) } else { TopicKey::Name(Arc::from(&**name)) }
}

fn positions_of(
    request: &FetchRequest,
    by_id: bool,
) -> impl Iterator<Item = (FetchKey, FetchPosition)> {
    request.topics.iter().flat_map(move |topic| {
        let name = topic_key(&topic.topic, topic.topic_id, by_id);
        topic.partitions.iter().map(move |part| {
            let key = FetchKey { topic: name.clone(), partition: part.partition };
            let position = FetchPosition {
                offset: part.fetch_offset,
                max_bytes: part.partition_max_bytes,
                leader_epoch: part.current_leader_epoch,
                last_fetched_epoch: part.last_fetched_epoch,
                log_start_offset: part.log_start_offset,
                high_watermark: part.high_watermark,
            };
            (key, position)
        })
    })
}

fn forgotten_of(request: &FetchRequest, by_id: bool) -> Vec<FetchKey> {
    let mut forgotten = Vec::new();
    for topic in &request.forgotten_topics_data {
        let name = topic_key(&topic.topic, topic.topic_id, by_id);
        for partition in &topic.partitions {
            forgotten.push(FetchKey { topic: name.clone(), partition: *partition });
        }
    }
    forgotten
}

fn error_response(request: FetchRequest, error: &RequestError) -> FetchResponse {
    if error.version >= SESSIONS_FIRST_VERSION {
        return FetchResponse { error_code: error.code, ..Default::default() };
    }
    reject_all(&request, false, error.code).into_body()
}

fn reject_all(request: &FetchRequest, by_id: bool, code: ErrorCode) -> Response {
    let mut response = Response::new(NO_SESSION, false);
    for (key, _) in positions_of(request, by_id) {
        response.add(&key, Fetched::rejected(code));
    }
    response
}
