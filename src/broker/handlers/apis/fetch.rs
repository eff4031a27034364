//! Fetch: the owners read their partitions, and the home shard applies `min_bytes` and `max_bytes`
//! to the whole request.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::Part;
use base::{Duration, Instant, LeaderEpoch, NodeId, Offset, PartitionIndex, ShardId};
use intercom::{
    ClientLocation, FetchParams, FetchPartition, FetchSource, Fetched, Follower, PartitionKey,
    Reply, Request, Watch,
};
use network::{RequestError, descriptor};
use protocol::fetch_response::{
    AbortedTransaction, EpochEndOffset, FetchableTopicResponse, PartitionData,
};
use protocol::{DecodeError, ErrorCode, FetchRequest, FetchResponse, Records, RequestFrame, Str};

use super::Api;
use crate::handlers::exchange::{Continuation, Exchange};
use crate::handlers::fetch_sessions::{
    FetchContext, FetchKey, FetchPosition, NO_SESSION, Priority, SentOffsets, SessionError,
    TopicKey,
};
use crate::handlers::leader_hints;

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

/// One partition of the request, and where it is.
#[derive(Debug)]
struct Entry {
    key: FetchKey,
    position: FetchPosition,
    route: Result<(PartitionKey, ShardId), ErrorCode>,
    fetched: Option<Fetched>,
}

impl Entry {
    fn owner(&self) -> Option<ShardId> {
        self.route.as_ref().ok().map(|(_, owner)| *owner)
    }
}

#[derive(Debug)]
struct PendingFetch {
    context: FetchContext,
    by_id: bool,
    entries: Vec<Entry>,
    bytes_min: u32,
    bytes_max: u32,
    read_committed: bool,
    follower: Option<Follower>,
    source: FetchSource,
    /// When `max_wait_ms` ends.
    until: Instant,
    timed_out: bool,
    /// Owners whose reply is outstanding.
    awaited: Vec<ShardId>,
    /// Owners that have sent an update, which ends their delayed fetch.
    updated: Vec<ShardId>,
}

pub(super) const API: Api = Api {
    descriptor: descriptor!(FetchRequest, Partitions, Fetch, [Read on Topic], error_response)
        .used_by_nodes(),
    handle,
};

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let request: FetchRequest = frame.body()?;
    let by_id = frame.version >= TOPIC_ID_FIRST_VERSION;
    let (changed, forgotten) = (positions_of(&request, by_id), forgotten_of(&request, by_id));
    let (id, epoch) = (request.session_id, request.session_epoch);
    let opened =
        exchange.caches.sessions.open(id, epoch, by_id, &changed, &forgotten, exchange.cx.now.mono);
    let context = match opened {
        Ok(context) => context,
        Err(error) => {
            exchange.fail(frame, code_of(error), None);
            return Ok(());
        }
    };
    let list = match context {
        FetchContext::Incremental { id } => exchange.caches.sessions.positions(id),
        FetchContext::Full | FetchContext::Sessionless => changed,
    };
    let entries = list.into_iter().map(|(key, position)| {
        let route = locate(exchange, &key);
        Entry { key, position, route, fetched: None }
    });
    let entries: Vec<Entry> = entries.collect();
    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    let bytes_max = request.max_bytes.min(exchange.config().simple.fetch_max_bytes);
    let state = PendingFetch {
        context,
        by_id,
        entries,
        bytes_min: u32::try_from(request.min_bytes.min(bytes_max.max(1))).unwrap_or(0),
        bytes_max: u32::try_from(bytes_max).unwrap_or(0),
        read_committed: request.isolation_level == READ_COMMITTED,
        follower: follower_of(exchange, &request),
        source: source_of(exchange, &request, frame.version),
        until: exchange.cx.now.mono + wait,
        timed_out: wait.is_zero(),
        awaited: Vec::new(),
        updated: Vec::new(),
    };
    Box::new(state).send(exchange, |_| true);
    Ok(())
}

impl Continuation for PendingFetch {
    fn on_reply(mut self: Box<Self>, exchange: &mut Exchange<'_>, from: ShardId, reply: Reply) {
        let Reply::Fetch(fetched) = reply else { unreachable!("unexpected {reply:?}") };
        self.awaited.retain(|owner| *owner != from);
        // Updates and replies use different lanes. An update that overtook the reply is newer.
        if !self.updated.contains(&from) {
            self.take(from, fetched);
        }
        self.complete_or_wait(exchange);
    }

    fn on_update(
        mut self: Box<Self>,
        exchange: &mut Exchange<'_>,
        from: ShardId,
        fetched: Vec<Fetched>,
    ) {
        self.updated.push(from);
        self.take(from, fetched);
        self.complete_or_wait(exchange);
    }

    fn on_timeout(mut self: Box<Self>, exchange: &mut Exchange<'_>) {
        self.timed_out = true;
        // Read again: owners send no update for less than `min_bytes`, and a follower needs the
        // high watermark and log start offset even without records.
        if self.awaited.is_empty() && (self.bytes_min > 1 || self.follower.is_some()) {
            return self.send(exchange, |_| true);
        }
        self.complete_or_wait(exchange);
    }
}

impl PendingFetch {
    /// Sends each selected owner its partitions.
    fn send(
        mut self: Box<Self>,
        exchange: &mut Exchange<'_>,
        is_selected: impl Fn(ShardId) -> bool,
    ) {
        let mut by_owner: BTreeMap<ShardId, Vec<FetchPartition>> = BTreeMap::new();
        let mut is_shared = false;
        for entry in &mut self.entries {
            match entry.route {
                Ok((key, owner)) if is_selected(owner) => {
                    by_owner.entry(owner).or_default().push(part_of(key, &entry.position));
                }
                Ok(_) => is_shared = true,
                Err(code) => entry.fetched = Some(Fetched::rejected(code)),
            }
        }
        is_shared |= by_owner.len() > 1;
        let PendingFetch { bytes_max, bytes_min, read_committed, follower, until, .. } = *self;
        let connection = (!self.timed_out).then(|| exchange.request().socket);
        let watch = connection.map(|connection| Watch {
            request: exchange.id(),
            connection,
            bytes_min,
            is_shared,
            until,
        });
        self.updated.retain(|owner| !by_owner.contains_key(owner));
        for (owner, partitions) in by_owner {
            self.awaited.push(owner);
            let source = self.source.clone();
            let params =
                FetchParams { partitions, bytes_max, read_committed, follower, source, watch };
            exchange.send(owner, Request::Fetch(params));
        }
        if let Some(follower) = &mut self.follower {
            follower.is_reread = true;
        }
        if self.awaited.is_empty() {
            return (*self).finish(exchange);
        }
        exchange.wait(self);
    }

    fn take(&mut self, from: ShardId, fetched: Vec<Fetched>) {
        let entries = self.entries.iter_mut().filter(|entry| entry.owner() == Some(from));
        for (entry, fetched) in entries.zip(fetched) {
            entry.fetched = Some(fetched);
        }
    }

    fn complete_or_wait(self: Box<Self>, exchange: &mut Exchange<'_>) {
        if !self.awaited.is_empty() {
            return exchange.wait(self);
        }
        let fetched = self.entries.iter().filter_map(|entry| entry.fetched.as_ref());
        let bytes: u64 = fetched.map(|fetched| u64::from(fetched.bytes_available)).sum();
        if self.timed_out || bytes >= u64::from(self.bytes_min) {
            return (*self).finish(exchange);
        }
        exchange.set_timer(self.until);
        if self.updated.is_empty() {
            return exchange.wait(self);
        }
        let updated = self.updated.clone();
        self.send(exchange, |owner| updated.contains(&owner));
    }

    fn finish(self, exchange: &mut Exchange<'_>) {
        let PendingFetch { context, by_id, mut entries, bytes_max, read_committed, .. } = self;
        apply_max_bytes(&mut entries, bytes_max);
        let priority = self.follower.map_or(Priority::Consumer, |_| Priority::Follower);
        let session_id = session_of(exchange, &context, by_id, priority, &entries);
        let mut response = FetchResponse { session_id, ..Default::default() };
        let mut gaps = Vec::new();
        for entry in entries {
            let fetched = entry.fetched.expect("every owner has replied");
            let offsets = offsets_of(&fetched);
            if let FetchContext::Incremental { id } = context {
                let has_records = fetched.bytes > 0;
                let must_include =
                    exchange.caches.sessions.must_include(id, &entry.key, offsets, has_records);
                if !must_include
                    && fetched.diverging.is_none()
                    && fetched.preferred_replica.is_none()
                {
                    continue;
                }
            }
            let index = entry.key.partition;
            let data = data_of(index, fetched, read_committed, &mut gaps);
            push(&mut response, &entry.key.topic, data);
        }
        leader_hints::add_to_fetch(exchange, &mut response);
        exchange.respond_with_gaps::<FetchRequest>(&response, gaps);
    }
}

/// Applies the limit in request order. The first partition with records keeps its first batch
/// whatever its size (KIP-74).
fn apply_max_bytes(entries: &mut [Entry], bytes_max: u32) {
    let (mut left, mut is_first) = (bytes_max, true);
    for fetched in entries.iter_mut().filter_map(|entry| entry.fetched.as_mut()) {
        if !is_first {
            fetched.truncate(left);
        }
        is_first &= fetched.bytes == 0;
        left = left.saturating_sub(fetched.bytes);
    }
}

fn session_of(
    exchange: &mut Exchange<'_>,
    context: &FetchContext,
    by_id: bool,
    priority: Priority,
    entries: &[Entry],
) -> i32 {
    match context {
        FetchContext::Sessionless => NO_SESSION,
        FetchContext::Incremental { id } => *id,
        FetchContext::Full => {
            let partitions = entries.iter().map(|entry| {
                let offsets = entry.fetched.as_ref().and_then(offsets_of);
                (entry.key.clone(), entry.position, offsets)
            });
            exchange.caches.sessions.create(
                by_id,
                priority,
                partitions.collect(),
                exchange.cx.now.mono,
            )
        }
    }
}

fn offsets_of(fetched: &Fetched) -> Option<SentOffsets> {
    (!fetched.error.is_error()).then_some(SentOffsets {
        high_watermark: fetched.high_watermark.0,
        log_start_offset: fetched.log_start_offset.0,
    })
}

fn data_of(
    partition_index: i32,
    fetched: Fetched,
    read_committed: bool,
    gaps: &mut Vec<Vec<Part>>,
) -> PartitionData {
    let records = if fetched.bytes == 0 {
        Records::Bytes(bytes::Bytes::new())
    } else {
        let slot = u32::try_from(gaps.len()).expect("a request has fewer partitions");
        gaps.push(fetched.parts);
        Records::Elsewhere { length: fetched.bytes, slot }
    };
    let aborted = fetched.aborted.into_iter().map(|(producer_id, first_offset)| {
        let (producer_id, first_offset) = (producer_id.0, first_offset.0);
        AbortedTransaction { producer_id, first_offset, ..Default::default() }
    });
    let diverging = fetched.diverging.map(|(epoch, end_offset)| {
        let (epoch, end_offset) = (epoch.0, end_offset.0);
        EpochEndOffset { epoch, end_offset, ..Default::default() }
    });
    PartitionData {
        partition_index,
        error_code: fetched.error,
        high_watermark: fetched.high_watermark.0,
        last_stable_offset: fetched.last_stable_offset.0,
        log_start_offset: fetched.log_start_offset.0,
        aborted_transactions: read_committed.then(|| aborted.collect()),
        preferred_read_replica: fetched.preferred_replica.unwrap_or(NodeId::NONE).0,
        records: Some(records),
        diverging_epoch: diverging.unwrap_or_default(),
        ..Default::default()
    }
}

fn push(response: &mut FetchResponse, topic: &TopicKey, data: PartitionData) {
    let (name, topic_id) = match topic {
        TopicKey::Name(name) => (Str::from(name.as_ref()), base::Uuid::ZERO),
        TopicKey::Id(id) => (Str::default(), *id),
    };
    if let Some(last) = response.responses.last_mut()
        && last.topic == name
        && last.topic_id == topic_id
    {
        return last.partitions.push(data);
    }
    response.responses.push(FetchableTopicResponse {
        topic: name,
        topic_id,
        partitions: vec![data],
        ..Default::default()
    });
}

fn locate(exchange: &Exchange<'_>, key: &FetchKey) -> Result<(PartitionKey, ShardId), ErrorCode> {
    let index = PartitionIndex(key.partition);
    match &key.topic {
        TopicKey::Name(name) => exchange.cx.locate(name, index),
        TopicKey::Id(id) => exchange.cx.locate_by_id(*id, index),
    }
}

fn part_of(key: PartitionKey, position: &FetchPosition) -> FetchPartition {
    FetchPartition {
        key,
        offset: Offset(position.offset),
        bytes_max: u32::try_from(position.max_bytes).unwrap_or(0),
        leader_epoch: LeaderEpoch(position.leader_epoch),
        last_epoch: LeaderEpoch(position.last_fetched_epoch),
        log_start: Offset(position.log_start_offset),
        high_watermark: Offset(position.high_watermark),
    }
}

/// The replica that sent the request, if any. Version 15 moved its id to `replica_state`.
fn follower_of(exchange: &Exchange<'_>, request: &FetchRequest) -> Option<Follower> {
    let state = &request.replica_state;
    let id = request.replica_id.max(state.replica_id);
    let (node, broker_epoch) = (NodeId(id), state.replica_epoch);
    // It costs a round trip for each move of the high watermark, which only follower reads justify.
    let awaits_high_watermark = exchange.cx.setup.config.selects_replicas_by_rack;
    (id >= 0).then_some(Follower { node, broker_epoch, is_reread: false, awaits_high_watermark })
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

fn positions_of(request: &FetchRequest, by_id: bool) -> Vec<(FetchKey, FetchPosition)> {
    let mut positions = Vec::new();
    for topic in &request.topics {
        let name = topic_key(&topic.topic, topic.topic_id, by_id);
        for part in &topic.partitions {
            let key = FetchKey { topic: name.clone(), partition: part.partition };
            let position = FetchPosition {
                offset: part.fetch_offset,
                max_bytes: part.partition_max_bytes,
                leader_epoch: part.current_leader_epoch,
                last_fetched_epoch: part.last_fetched_epoch,
                log_start_offset: part.log_start_offset,
                high_watermark: part.high_watermark,
            };
            positions.push((key, position));
        }
    }
    positions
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

fn code_of(error: SessionError) -> ErrorCode {
    match error {
        SessionError::NotFound => ErrorCode::FETCH_SESSION_ID_NOT_FOUND,
        SessionError::InvalidEpoch => ErrorCode::INVALID_FETCH_SESSION_EPOCH,
        SessionError::TopicIdMismatch => ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR,
    }
}

fn error_response(request: FetchRequest, error: &RequestError) -> FetchResponse {
    let mut response = FetchResponse::default();
    if error.version >= SESSIONS_FIRST_VERSION {
        response.error_code = error.code;
        return response;
    }
    for (key, _) in positions_of(&request, false) {
        let data = data_of(key.partition, Fetched::rejected(error.code), false, &mut Vec::new());
        push(&mut response, &key.topic, data);
    }
    response
}
