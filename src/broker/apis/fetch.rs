//! Fetch: the owners say what they have, this shard spends the request's bytes in its order, and
//! where there is too little it waits for news.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::Part;
use base::{Duration, Instant, LeaderEpoch, NodeId, Offset, PartitionIndex, ShardId, Token};
use intercom::{
    ClientLocation, FetchAsk, FetchPartition, FetchSource, Fetched, Follower, PartitionKey, Reply,
    Request, Watch,
};
use protocol::fetch_response::{
    AbortedTransaction, EpochEndOffset, FetchableTopicResponse, PartitionData,
};
use protocol::{DecodeError, ErrorCode, FetchRequest, FetchResponse, Records, RequestFrame, Str};

use crate::leader_hints;
use crate::sessions::{
    Context, FetchKey, NO_SESSION, Priority, SessionError, Told, TopicKey, Wanted,
};
use crate::shard::{Io, Shard, Waiting};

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
    wanted: Wanted,
    place: Result<(PartitionKey, ShardId), ErrorCode>,
    fetched: Option<Fetched>,
}

impl Entry {
    fn owner(&self) -> Option<ShardId> {
        self.place.as_ref().ok().map(|(_, owner)| *owner)
    }
}

/// A Fetch request under way.
#[derive(Debug)]
struct State {
    context: Context,
    by_id: bool,
    entries: Vec<Entry>,
    bytes_min: u32,
    bytes_max: u32,
    read_committed: bool,
    follower: Option<Follower>,
    source: FetchSource,
    /// When an answer leaves whatever there is.
    until: Instant,
    timed_out: bool,
    /// Owners that were asked and have not answered yet.
    awaited: Vec<ShardId>,
    /// Owners that have told news since they were asked: their watch is spent.
    told: Vec<ShardId>,
}

pub(crate) fn start(
    shard: &mut Shard,
    io: &mut Io<'_>,
    call: Token,
    frame: &RequestFrame,
) -> Result<(), DecodeError> {
    let request: FetchRequest = frame.body()?;
    let by_id = frame.version >= TOPIC_ID_FIRST_VERSION;
    let (changed, forgotten) = (wanted_of(&request, by_id), forgotten_of(&request, by_id));
    let (id, epoch) = (request.session_id, request.session_epoch);
    let opened = shard.sessions.open(id, epoch, by_id, &changed, &forgotten, io.now.mono);
    let context = match opened {
        Ok(context) => context,
        Err(error) => {
            let response = FetchResponse { error_code: code_of(error), ..Default::default() };
            shard.respond::<FetchRequest>(io, call, &response);
            return Ok(());
        }
    };
    let list = match context {
        Context::Incremental { id } => shard.sessions.wanted(id),
        Context::Full | Context::Sessionless => changed,
    };
    let entries = list.into_iter().map(|(key, wanted)| {
        let place = locate(shard, &key);
        Entry { key, wanted, place, fetched: None }
    });
    let entries: Vec<Entry> = entries.collect();
    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    let bytes_max = request.max_bytes.min(shard.layers.current().simple.fetch_max_bytes);
    let state = State {
        context,
        by_id,
        entries,
        bytes_min: u32::try_from(request.min_bytes.min(bytes_max.max(1))).unwrap_or(0),
        bytes_max: u32::try_from(bytes_max).unwrap_or(0),
        read_committed: request.isolation_level == READ_COMMITTED,
        follower: follower_of(shard, &request),
        source: source_of(shard, call, &request, frame.version),
        until: io.now.mono + wait,
        timed_out: wait.is_zero(),
        awaited: Vec::new(),
        told: Vec::new(),
    };
    Box::new(state).ask(shard, io, call, |_| true);
    Ok(())
}

impl Waiting for State {
    fn answered(
        mut self: Box<Self>,
        shard: &mut Shard,
        io: &mut Io<'_>,
        call: Token,
        from: ShardId,
        reply: Reply,
    ) {
        let Reply::Fetch(fetched) = reply else { unreachable!("answered by {reply:?}") };
        self.awaited.retain(|owner| *owner != from);
        // News takes another lane than answers. What overtook the answer is newer.
        if !self.told.contains(&from) {
            self.take(from, fetched);
        }
        self.decide(shard, io, call);
    }

    fn told(
        mut self: Box<Self>,
        shard: &mut Shard,
        io: &mut Io<'_>,
        call: Token,
        from: ShardId,
        fetched: Vec<Fetched>,
    ) {
        self.told.push(from);
        self.take(from, fetched);
        self.decide(shard, io, call);
    }

    fn timed_out(mut self: Box<Self>, shard: &mut Shard, io: &mut Io<'_>, call: Token) {
        self.timed_out = true;
        // Owners say nothing of what is less than they were asked to wait for. It is answered now,
        // as Kafka's delayed fetch reads again when its time is over; and a follower has to hear of
        // the high watermark and of the log start offset where there are no records either.
        if self.awaited.is_empty() && (self.bytes_min > 1 || self.follower.is_some()) {
            return self.ask(shard, io, call, |_| true);
        }
        self.decide(shard, io, call);
    }
}

impl State {
    /// Asks the owners that are wanted for what they have of their partitions.
    fn ask(
        mut self: Box<Self>,
        shard: &mut Shard,
        io: &mut Io<'_>,
        call: Token,
        wanted: impl Fn(ShardId) -> bool,
    ) {
        let mut by_owner: BTreeMap<ShardId, Vec<FetchPartition>> = BTreeMap::new();
        let mut is_shared = false;
        for entry in &mut self.entries {
            match entry.place {
                Ok((key, owner)) if wanted(owner) => {
                    by_owner.entry(owner).or_default().push(part_of(key, &entry.wanted));
                }
                Ok(_) => is_shared = true,
                Err(code) => entry.fetched = Some(Fetched::refused(code)),
            }
        }
        is_shared |= by_owner.len() > 1;
        let State { bytes_max, bytes_min, read_committed, follower, until, .. } = *self;
        let connection = shard.socket(call).filter(|_| !self.timed_out);
        let watch =
            connection.map(|connection| Watch { call, connection, bytes_min, is_shared, until });
        self.told.retain(|owner| !by_owner.contains_key(owner));
        for (owner, partitions) in by_owner {
            self.awaited.push(owner);
            let source = self.source.clone();
            let ask = FetchAsk { partitions, bytes_max, read_committed, follower, source, watch };
            shard.ask(io, call, owner, Request::Fetch(ask));
        }
        if let Some(follower) = &mut self.follower {
            follower.is_reread = true;
        }
        if self.awaited.is_empty() {
            return (*self).finish(shard, io, call);
        }
        shard.wait(call, self);
    }

    fn take(&mut self, from: ShardId, fetched: Vec<Fetched>) {
        let asked = self.entries.iter_mut().filter(|entry| entry.owner() == Some(from));
        for (entry, fetched) in asked.zip(fetched) {
            entry.fetched = Some(fetched);
        }
    }

    /// When all owners have answered: is it enough, or does the client wait?
    fn decide(self: Box<Self>, shard: &mut Shard, io: &mut Io<'_>, call: Token) {
        if !self.awaited.is_empty() {
            return shard.wait(call, self);
        }
        let fetched = self.entries.iter().filter_map(|entry| entry.fetched.as_ref());
        let bytes: u64 = fetched.map(|fetched| u64::from(fetched.bytes_available)).sum();
        if self.timed_out || bytes >= u64::from(self.bytes_min) {
            return (*self).finish(shard, io, call);
        }
        shard.set_timer(call, self.until);
        if self.told.is_empty() {
            return shard.wait(call, self);
        }
        let told = self.told.clone();
        self.ask(shard, io, call, |owner| told.contains(&owner));
    }

    fn finish(self, shard: &mut Shard, io: &mut Io<'_>, call: Token) {
        let State { context, by_id, mut entries, bytes_max, read_committed, .. } = self;
        spend(&mut entries, bytes_max);
        let priority = self.follower.map_or(Priority::Consumer, |_| Priority::Follower);
        let session_id = session_of(shard, io, &context, by_id, priority, &entries);
        let mut response = FetchResponse { session_id, ..Default::default() };
        let mut gaps = Vec::new();
        for entry in entries {
            let fetched = entry.fetched.expect("every owner has answered");
            let told = told_of(&fetched);
            if let Context::Incremental { id } = context {
                let has_records = fetched.bytes > 0;
                let is_news = shard.sessions.is_news(id, &entry.key, told, has_records);
                if !is_news && fetched.diverging.is_none() && fetched.preferred_replica.is_none() {
                    continue;
                }
            }
            let index = entry.key.partition;
            let data = data_of(index, fetched, read_committed, &mut gaps);
            push(&mut response, &entry.key.topic, data);
        }
        leader_hints::add_to_fetch(shard, call, &mut response);
        shard.respond_with_gaps::<FetchRequest>(io, call, &response, gaps);
    }
}

/// Spends the request's bytes in its order. The first partition that has records keeps a first
/// batch however large it is; a later one keeps what fits.
fn spend(entries: &mut [Entry], bytes_max: u32) {
    let (mut left, mut is_first) = (bytes_max, true);
    for fetched in entries.iter_mut().filter_map(|entry| entry.fetched.as_mut()) {
        if !is_first {
            fetched.cut_to(left);
        }
        is_first &= fetched.bytes == 0;
        left = left.saturating_sub(fetched.bytes);
    }
}

fn session_of(
    shard: &mut Shard,
    io: &Io<'_>,
    context: &Context,
    by_id: bool,
    priority: Priority,
    entries: &[Entry],
) -> i32 {
    match context {
        Context::Sessionless => NO_SESSION,
        Context::Incremental { id } => *id,
        Context::Full => {
            let partitions = entries.iter().map(|entry| {
                let told = entry.fetched.as_ref().and_then(told_of);
                (entry.key.clone(), entry.wanted, told)
            });
            shard.sessions.create(by_id, priority, partitions.collect(), io.now.mono)
        }
    }
}

fn told_of(fetched: &Fetched) -> Option<Told> {
    (!fetched.error.is_error()).then_some(Told {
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

fn locate(shard: &Shard, key: &FetchKey) -> Result<(PartitionKey, ShardId), ErrorCode> {
    let index = PartitionIndex(key.partition);
    match &key.topic {
        TopicKey::Name(name) => shard.locate(name, index),
        TopicKey::Id(id) => shard.locate_by_id(*id, index),
    }
}

fn part_of(key: PartitionKey, wanted: &Wanted) -> FetchPartition {
    FetchPartition {
        key,
        offset: Offset(wanted.offset),
        bytes_max: u32::try_from(wanted.max_bytes).unwrap_or(0),
        leader_epoch: LeaderEpoch(wanted.leader_epoch),
        last_epoch: LeaderEpoch(wanted.last_fetched_epoch),
        log_start: Offset(wanted.log_start_offset),
        high_watermark: Offset(wanted.high_watermark),
    }
}

/// The broker that fetches as a replica, if one does: another field says it since version 15.
fn follower_of(shard: &Shard, request: &FetchRequest) -> Option<Follower> {
    let state = &request.replica_state;
    let id = request.replica_id.max(state.replica_id);
    let (node, broker_epoch) = (NodeId(id), state.replica_epoch);
    // It costs a round trip for each move of the high watermark, which only follower reads justify.
    let awaits_high_watermark = shard.setup.config.selects_replicas_by_rack;
    (id >= 0).then_some(Follower { node, broker_epoch, is_reread: false, awaits_high_watermark })
}

fn source_of(shard: &Shard, call: Token, request: &FetchRequest, version: i16) -> FetchSource {
    let is_old = version < FOLLOWER_READS_FIRST_VERSION && request.replica_id != DEBUGGING_CONSUMER;
    if is_old || follower_of(shard, request).is_some() {
        FetchSource::Leader
    } else if request.rack_id.is_empty() || !shard.setup.config.selects_replicas_by_rack {
        FetchSource::AnyReplica
    } else {
        // A copy, so that a parked fetch does not keep the request's frame.
        let (rack, listener) = (Str::from(&*request.rack_id), shard.listener_of(call).into());
        FetchSource::Nearest(Arc::new(ClientLocation { rack, listener }))
    }
}

fn topic_key(name: &Str, id: base::Uuid, by_id: bool) -> TopicKey {
    if by_id { TopicKey::Id(id) } else { TopicKey::Name(Arc::from(&**name)) }
}

fn wanted_of(request: &FetchRequest, by_id: bool) -> Vec<(FetchKey, Wanted)> {
    let mut wanted = Vec::new();
    for topic in &request.topics {
        let name = topic_key(&topic.topic, topic.topic_id, by_id);
        for part in &topic.partitions {
            let key = FetchKey { topic: name.clone(), partition: part.partition };
            let what = Wanted {
                offset: part.fetch_offset,
                max_bytes: part.partition_max_bytes,
                leader_epoch: part.current_leader_epoch,
                last_fetched_epoch: part.last_fetched_epoch,
                log_start_offset: part.log_start_offset,
                high_watermark: part.high_watermark,
            };
            wanted.push((key, what));
        }
    }
    wanted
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
