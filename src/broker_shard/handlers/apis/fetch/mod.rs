//! Fetch: the owners read their partitions, and the home shard applies `min_bytes` and `max_bytes`
//! to the whole request. `docs/contributing/fetch.md` describes the modes.

mod caller;
mod full;
mod implicit;
mod incremental;
mod repetition;
mod response;
mod streaming;
mod takeover;

use std::mem::take;

use acl::{Access, Operation, Resource};
use base::{Duration, Map, PartitionIndex, ShardId, TopicId};
use broker_codecs::{
    Fetch, FetchKey, FetchPosition, FetchResults, ListedResults, TOPIC_ID_FIRST_VERSION, TopicKey,
};
use broker_replicas::context::Context;
use broker_replicas::mail::LARGE_STEP_ITEMS;
use network::{RequestError, descriptor};
use protocol::{DecodeError, ErrorCode, FetchRequest, FetchResponse, RequestFrame};
use shard_messages::{FetchMode, FetchSource, Fetched, PartitionKey, ReadCause};

use self::caller::{Caller, is_kafka_broker};
use super::{Api, Refusal};
use crate::handlers::audit::Audit;
use crate::handlers::exchange::Exchange;
use crate::handlers::exchange::offload::{free, offload};
use crate::handlers::fetch_sessions::{FINAL_EPOCH, FetchContext, NO_SESSION, Route, SessionError};
use crate::handlers::pending_fetch::{Delivery, StreamedFetch, Wait};
use crate::handlers::stages::next_stage;

/// The first version with sessions and a top-level error (KIP-227).
const SESSIONS_FIRST_VERSION: i16 = 7;

/// `isolation_level` of a consumer that reads only committed records.
const READ_COMMITTED: i8 = 1;

pub const API: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(FetchRequest, Partitions, Fetch, [Read on Topic], error_response)
        .used_by_nodes()
        .decoded_in_place(),
    handle,
};

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let partitions = exchange.caches.spare_fetches.positions.take();
    let mut request = Fetch { partitions, ..Fetch::default() };
    if frame.elements_bound() <= exchange.caches.inline_elements_max {
        request.decode(frame)?;
    } else if !decode_or_offload(exchange, frame, &mut request)? {
        return Ok(());
    }
    let elements = frame.decoded_elements();
    // An incremental fetch must be routed now, to be charged for its session's partitions.
    if elements > LARGE_STEP_ITEMS && request.session_epoch <= 0 {
        let frame = frame.detached();
        let stage = move |exchange: &mut Exchange<'_>| {
            exchange.cx.mail.charge_work(exchange.cx.setup.shard, elements);
            route(exchange, &frame, &mut request);
        };
        next_stage(exchange, elements, stage);
    } else {
        route(exchange, frame, &mut request);
        exchange.caches.spare_fetches.positions.recycle(request.partitions);
    }
    Ok(())
}

/// Returns false if the request has so many partitions that another thread decodes it.
#[inline(never)]
fn decode_or_offload(
    exchange: &mut Exchange<'_>,
    frame: &RequestFrame,
    request: &mut Fetch,
) -> Result<bool, DecodeError> {
    let elements_max = exchange.caches.inline_elements_max;
    if let Some(result) = frame.decode_within(elements_max, |it| request.decode(it)) {
        return result.map(|()| true);
    }
    let (elements, frame, mut request) = (frame.elements_bound(), frame.clone(), Fetch::default());
    let decode = move |_: Access<'_>| {
        request.decode(&frame)?;
        remove_repeats(&mut request.partitions);
        Ok((frame, request))
    };
    offload(exchange, elements, decode, |exchange, result| match result {
        Ok((frame, mut request)) => {
            route(exchange, &frame, &mut request);
            exchange.charge_decoded(frame.decoded_elements());
            free(exchange, request.partitions.len() + request.forgotten.len(), request);
        }
        Err(error) => exchange.close_malformed(error),
    });
    Ok(false)
}

/// An owner reads its partitions in one step, which repeats could make arbitrarily long. As in
/// Kafka, a partition keeps its first place and its last position.
fn remove_repeats(partitions: &mut Vec<(FetchKey, FetchPosition)>) {
    let mut last = Map::from_iter(partitions.iter().cloned());
    partitions.retain_mut(|(key, position)| last.remove(key).map(|it| *position = it).is_some());
}

fn route(exchange: &mut Exchange<'_>, frame: &RequestFrame, request: &mut Fetch) {
    let by_id = frame.version >= TOPIC_ID_FIRST_VERSION;
    let caller = Caller::of(exchange, request);
    let quota_bytes_max = match caller {
        Some(Caller::Follower(_) | Caller::StreamingFollower { .. } | Caller::Repair) => u32::MAX,
        Some(Caller::Consumer) | None => {
            let bytes_max = exchange.start_consumer_fetch(request.max_wait_ms);
            exchange.count_rack(request.rack_id.as_deref());
            bytes_max
        }
    };
    let Some(caller) = caller else {
        let results = reject_all(request, ErrorCode::TOPIC_AUTHORIZATION_FAILED);
        return response::send_any(exchange, results, false);
    };
    if let Caller::Follower(follower) = caller
        && request.received.is_none()
        && is_kafka_broker(exchange, follower)
    {
        exchange.cx.setup.shared.kafka_followers.on_fetch(exchange.cx.now.mono);
    }
    let received = caller.responses_received();
    let split = received
        .filter(|_| !request.forgotten.is_empty())
        .map(|_| streaming::split_forgotten(request));
    let (restarted, forgotten) =
        split.as_ref().map_or((&[][..], &request.forgotten), |it| (&it.0, &it.1));
    let changed = &request.partitions;
    let (id, epoch) = (request.session_id, request.session_epoch);
    let now = exchange.cx.now.mono;
    let opened = exchange.caches.sessions.open(id, epoch, by_id, changed, forgotten, now);
    exchange.caches.sessions.close_subscriptions(&mut exchange.cx);
    let bytes_max = request.max_bytes.min(exchange.config().simple.fetch_max_bytes);
    let mode = FetchMode {
        bytes_max: u32::try_from(bytes_max).unwrap_or(0).min(quota_bytes_max),
        read_committed: request.isolation_level == READ_COMMITTED,
        follower: caller.follower(),
        source: caller.source(exchange, request, frame.version),
    };
    let mut until = now + Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    // A follower that streams adds a partition without waiting for a response.
    if matches!(caller, Caller::Follower(_)) && epoch != FINAL_EPOCH {
        until = exchange.caches.replica_polls.add(now, exchange.id(), until);
    }
    let bytes_min = u32::try_from(request.min_bytes).unwrap_or(0).min(mode.bytes_max.max(1));
    let wait = Wait { bytes_min: if until > now { bytes_min } else { 0 }, until };
    let cause = ReadCause::Arrival;
    match opened {
        Ok(FetchContext::Incremental { id }) => {
            let session = exchange.caches.sessions.get(id).expect("the session was just opened");
            restarted.iter().for_each(|key| session.restart(key));
            let stream = received.map(|it| StreamedFetch::new(now, wait, it));
            let delivery = stream.map_or(Delivery::Incremental, Delivery::Streamed);
            incremental::start(exchange, id, delivery, mode, wait, cause);
        }
        Ok(FetchContext::Sessionless)
            if let Some((id, listed)) = open_implicit(exchange, &mode, request) =>
        {
            incremental::start(exchange, id, Delivery::Implicit(listed), mode, wait, cause);
        }
        Ok(it) => full::start(exchange, it, take(&mut request.partitions), mode, wait, cause),
        Err(SessionError::NotFound) => takeover::start(exchange, frame, id, epoch),
        Err(error) => exchange.fail(frame, error.code(), None),
    }
}

/// The id of the connection's implicit session, and its response if all partitions are idle.
fn open_implicit(
    exchange: &mut Exchange<'_>,
    mode: &FetchMode,
    request: &mut Fetch,
) -> Option<(i32, Box<ListedResults>)> {
    if !repetition::applies(exchange, mode, request.partitions.len()) {
        return None;
    }
    let (connection, mut states) = (exchange.request().socket, Vec::new());
    let id = exchange.caches.sessions.open_implicit(connection, &request.partitions, &mut states);
    exchange.caches.sessions.close_subscriptions(&mut exchange.cx);
    let (id, listed) = (id?, take(&mut request.partitions));
    let read_committed = mode.read_committed;
    Some((id, Box::new(ListedResults { read_committed, listed, states, changed: Vec::new() })))
}

/// Authorizes a consumer and finds the owner. A follower is authorized for the whole request.
fn locate(exchange: &Exchange<'_>, mode: &FetchMode, key: &FetchKey) -> Route {
    locate_as(&exchange.cx, exchange.has_authorizer().then(|| exchange.access()), mode, key)
}

/// `access` is set if there is an authorizer.
fn locate_as(
    cx: &Context<'_>,
    access: Option<Access<'_>>,
    mode: &FetchMode,
    key: &FetchKey,
) -> Route {
    let index = PartitionIndex(key.partition);
    authorize(cx, access, mode, &key.topic)?;
    match &key.topic {
        TopicKey::Name(name) => cx.locate(name, index),
        TopicKey::Id(id) => match cx.locate_by_id(*id, index) {
            Err(code) if mode.follower.is_some() => last_owner(cx, *id, index).ok_or(code),
            route => route,
        },
    }
}

/// A leader that a reassignment has removed still serves its followers while it drains.
#[cold]
fn last_owner(
    cx: &Context<'_>,
    topic: TopicId,
    partition: PartitionIndex,
) -> Option<(PartitionKey, ShardId)> {
    let key = PartitionKey { topic, partition };
    Some((key, cx.view?.placement.owner(key)?))
}

#[inline]
fn authorize(
    cx: &Context<'_>,
    access: Option<Access<'_>>,
    mode: &FetchMode,
    topic: &TopicKey,
) -> Result<(), ErrorCode> {
    let Some(access) = access.filter(|_| mode.follower.is_none()) else { return Ok(()) };
    if mode.source == FetchSource::Repair {
        return Ok(());
    }
    let name = match topic {
        TopicKey::Name(name) => name,
        TopicKey::Id(id) => cx.topic_name(*id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?,
    };
    access.check(Operation::Read, Resource::Topic, name)
}

fn error_response(request: FetchRequest, error: &RequestError) -> FetchResponse {
    if error.version >= SESSIONS_FIRST_VERSION {
        return FetchResponse { error_code: error.code, ..Default::default() };
    }
    reject_all(&Fetch::of(&request, error.version), error.code).to_response().0
}

fn reject_all(request: &Fetch, code: ErrorCode) -> FetchResults {
    let rejected = request.partitions.iter().map(|(key, _)| (key.clone(), Fetched::rejected(code)));
    FetchResults { session_id: NO_SESSION, read_committed: false, partitions: rejected.collect() }
}
