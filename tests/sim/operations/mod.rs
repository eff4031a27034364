//! The operations of a single node's clients, one per file. `sample` draws a request that is valid
//! for the history, `build` encodes its frame, and `classify` checks the response and records it.

mod api_versions;
mod clients;
mod create_topic;
mod delete_records;
mod delete_topic;
mod fetch;
mod fetch_session;
pub(crate) mod idempotent;
mod list_offsets;
mod membership;
mod metadata;
mod move_replica;
mod offset_commit;
mod offset_fetch;
pub(crate) mod produce;

use std::ops::RangeInclusive;

use base::Random;
use base::wire::{Message, Reader};
use bytes::Bytes;
use protocol::{ErrorCode, Request, ResponseHeader};

pub(crate) use api_versions::ApiVersions;
pub(crate) use clients::ClientPlan;
pub(crate) use clients::{NODE, Operations};
pub(crate) use create_topic::CreateTopic;
pub(crate) use delete_records::DeleteRecords;
pub(crate) use delete_topic::DeleteTopic;
pub(crate) use fetch::{Fetch, Positions};
pub(crate) use fetch_session::{FetchSession, Session};
pub(crate) use idempotent::{IdempotentProduce, InitProducerId};
pub(crate) use list_offsets::ListOffsets;
pub(crate) use membership::Membership;
pub(crate) use metadata::Metadata;
pub(crate) use move_replica::MoveReplica;
pub(crate) use offset_commit::OffsetCommit;
pub(crate) use offset_fetch::OffsetFetch;
pub(crate) use produce::Produce;

use crate::history::{History, TopicHistory};
use crate::ids::TopicPartition;
use crate::member::{Member, Stage};
use crate::producers::Producer;
use crate::violation::{Violation, ensure};

/// A client's state between requests.
#[derive(Clone, Debug)]
pub(crate) struct ClientState {
    pub(crate) positions: Positions,
    pub(crate) producer: Producer,
    pub(crate) session: Option<Session>,
    pub(crate) session_in_flight: bool,
    pub(crate) member: Option<Member>,
}

impl ClientState {
    pub(crate) fn new(number: usize, group: Option<usize>) -> Self {
        Self {
            positions: Positions::new(),
            producer: Producer::new(number),
            session: None,
            session_in_flight: false,
            member: group.map(Member::new),
        }
    }

    pub(crate) fn on_disconnect(&mut self) {
        if std::mem::take(&mut self.session_in_flight) {
            // The broker's session epoch is now unknown.
            self.session = None;
        }
        if let Some(member) = &mut self.member {
            member.on_disconnect();
        }
    }
}

const SESSIONS_PER_THOUSAND: u64 = 150;
const TOPIC_DELETIONS_PER_THOUSAND: u64 = 10;
const RECORD_DELETIONS_PER_THOUSAND: u64 = 20;
const MOVES_PER_THOUSAND: u64 = 20;

/// A request, with the state needed to check its response.
#[derive(Clone, Debug)]
pub(crate) enum Operation {
    ApiVersions(ApiVersions),
    CreateTopic(CreateTopic),
    DeleteRecords(DeleteRecords),
    DeleteTopic(DeleteTopic),
    Produce(Produce),
    InitProducerId(InitProducerId),
    IdempotentProduce(IdempotentProduce),
    Fetch(Fetch),
    FetchSession(FetchSession),
    Membership(Membership),
    OffsetCommit(OffsetCommit),
    OffsetFetch(OffsetFetch),
    ListOffsets(ListOffsets),
    Metadata(Metadata),
    MoveReplica(MoveReplica),
}

impl Operation {
    /// Draws a client's next operation.
    pub(crate) fn sample(
        random: &mut Random,
        history: &mut History,
        state: &mut ClientState,
        connection: u64,
    ) -> Self {
        if let Some(member) = &state.member {
            return Self::of_member(random, history, member);
        }
        if history.topics.iter().any(|topic| !topic.exists) && random.chance(30) {
            return Self::CreateTopic(CreateTopic::sample(random, history));
        }
        if history.existing().is_empty() {
            return Self::Metadata(Metadata::sample(random, history));
        }
        if history.has_all_apis
            && random.below(1_000) < TOPIC_DELETIONS_PER_THOUSAND
            && let Some(delete) = DeleteTopic::sample(random, history)
        {
            return Self::DeleteTopic(delete);
        }
        if history.has_all_apis && random.below(1_000) < RECORD_DELETIONS_PER_THOUSAND {
            return Self::DeleteRecords(DeleteRecords::sample(random, history));
        }
        if history.has_second_directory && random.below(1_000) < MOVES_PER_THOUSAND {
            return Self::MoveReplica(MoveReplica::sample(random, history));
        }
        if history.has_all_apis
            && !state.session_in_flight
            && random.below(1_000) < SESSIONS_PER_THOUSAND
            && let Some(fetch) = FetchSession::sample(random, history, state, connection)
        {
            return Self::FetchSession(fetch);
        }
        match random.below(100) {
            0..50 => Self::Produce(Produce::sample(random, history, connection)),
            50..85 => Self::Fetch(Fetch::sample(random, history, &state.positions)),
            85..92 => Self::ListOffsets(ListOffsets::sample(random, history)),
            92..97 => Self::Metadata(Metadata::sample(random, history)),
            _ => Self::ApiVersions(ApiVersions::sample(random)),
        }
    }

    /// Draws a group member's next operation.
    fn of_member(random: &mut Random, history: &mut History, member: &Member) -> Self {
        match &member.stage {
            Stage::FindingCoordinator => Membership::find(random, history, member.group).into(),
            Stage::Joining => Membership::join(random, history, member).into(),
            Stage::Syncing(plan) => Membership::sync(random, history, member, plan).into(),
            Stage::Stable => match random.below(100) {
                0..2 => Membership::leave(random, history, member).into(),
                2..20 => {
                    let tps = history.groups[member.group].tps.clone();
                    Self::OffsetFetch(OffsetFetch::new(random, history, member.group, &tps))
                }
                20..50 if !member.assigned.is_empty() => {
                    Self::OffsetCommit(OffsetCommit::sample(random, history, member))
                }
                _ => Membership::heartbeat(random, history, member).into(),
            },
        }
    }

    pub(crate) fn build(&self, correlation_id: i32) -> Bytes {
        match self {
            Self::ApiVersions(operation) => operation.build(correlation_id),
            Self::CreateTopic(operation) => operation.build(correlation_id),
            Self::DeleteRecords(operation) => operation.build(correlation_id),
            Self::DeleteTopic(operation) => operation.build(correlation_id),
            Self::Produce(operation) => operation.build(correlation_id),
            Self::InitProducerId(operation) => operation.build(correlation_id),
            Self::IdempotentProduce(operation) => operation.build(correlation_id),
            Self::Fetch(operation) => operation.build(correlation_id),
            Self::FetchSession(operation) => operation.build(correlation_id),
            Self::Membership(operation) => operation.build(correlation_id),
            Self::OffsetCommit(operation) => operation.build(correlation_id),
            Self::OffsetFetch(operation) => operation.build(correlation_id),
            Self::ListOffsets(operation) => operation.build(correlation_id),
            Self::Metadata(operation) => operation.build(correlation_id),
            Self::MoveReplica(operation) => operation.build(correlation_id),
        }
    }

    /// False for Produce with `acks=0`.
    pub(crate) fn has_response(&self) -> bool {
        !matches!(self, Self::Produce(produce) if !produce.has_response())
    }

    /// Checks a response frame without its length prefix, and records it in the history.
    pub(crate) fn classify(
        &self,
        frame: &Bytes,
        history: &mut History,
        state: &mut ClientState,
    ) -> Result<(), Violation> {
        let member = state.member.as_mut();
        match self {
            Self::ApiVersions(operation) => operation.classify(frame),
            Self::CreateTopic(operation) => operation.classify(frame, history),
            Self::DeleteRecords(operation) => operation.classify(frame, history),
            Self::DeleteTopic(operation) => operation.classify(frame, history),
            Self::Produce(operation) => operation.classify(frame, history),
            Self::InitProducerId(operation) => {
                operation.classify(frame, history, &mut state.producer)
            }
            Self::IdempotentProduce(operation) => {
                operation.classify(frame, history, &mut state.producer)
            }
            Self::Fetch(operation) => operation.classify(frame, history, &mut state.positions),
            Self::FetchSession(operation) => operation.classify(frame, history, state),
            Self::Membership(operation) => operation.classify(frame, history, member),
            Self::OffsetCommit(operation) => operation.classify(frame, history, member),
            Self::OffsetFetch(operation) => operation.classify(frame, history),
            Self::ListOffsets(operation) => operation.classify(frame, history),
            Self::Metadata(operation) => operation.classify(frame, history),
            Self::MoveReplica(operation) => operation.classify(frame, history),
        }
    }
}

/// Encodes a request with its header and length prefix.
pub(crate) fn frame<R: Request>(correlation_id: i32, version: i16, request: &R) -> Bytes {
    protocol::encode_request(correlation_id, Some("sim".into()), version, request)
        .expect("the request is valid in this version")
        .into_bytes()
}

/// Decodes a response frame, and rejects trailing bytes.
pub(crate) fn decode_response<R: Request>(
    frame: &Bytes,
    version: i16,
) -> Result<R::Response, Violation> {
    let mut reader = Reader::new(frame.clone());
    ResponseHeader::decode(&mut reader, R::API_KEY.response_header_version(version))
        .map_err(|error| malformed(R::NAME, &error))?;
    let response =
        R::Response::decode(&mut reader, version).map_err(|error| malformed(R::NAME, &error))?;
    ensure(reader.remaining() == 0, || {
        format!("the response to {} has {} trailing bytes", R::NAME, reader.remaining())
    })?;
    Ok(response)
}

fn malformed(api: &str, error: &base::wire::DecodeError) -> Violation {
    Violation(format!("malformed response to {api}: {error}"))
}

fn version(random: &mut Random, versions: RangeInclusive<i16>) -> i16 {
    let count = (versions.end() - versions.start() + 1) as u64;
    versions.start() + random.below(count) as i16
}

/// Allows retriable errors until the faults are over.
fn tolerate(history: &mut History, api: &str, code: ErrorCode) -> Result<(), Violation> {
    history.errors += 1;
    history.last_error = format!("{api} failed with {} ({})", code.name(), code.0);
    let is_transient = code.is_retriable() || code == ErrorCode::KAFKA_STORAGE_ERROR;
    ensure(is_transient && !history.faults_ended, || history.last_error.clone())
}

/// Draws up to `count_max` distinct partitions, and how a request may identify their topics. A
/// recreated topic needs its id, because a shard with a stale image resolves the name to the old
/// one.
fn sample_partitions(
    random: &mut Random,
    history: &History,
    count_max: u64,
) -> (Vec<TopicPartition>, Naming) {
    let mut chosen = sample_matching(random, history, count_max, |topic| {
        topic.incarnation == 0 || topic.id.is_some()
    });
    let has_id = |tp: &TopicPartition| history.topics[tp.0].id.is_some();
    let by_name = chosen.iter().all(|tp| history.topics[tp.0].incarnation == 0);
    if !by_name {
        chosen.retain(has_id);
    }
    let naming = match (by_name, chosen.iter().all(has_id)) {
        (true, true) => Naming::Both,
        (true, false) => Naming::ByName,
        (false, _) => Naming::ById,
    };
    (chosen, naming)
}

fn sample_matching(
    random: &mut Random,
    history: &History,
    count_max: u64,
    is_eligible: impl Fn(&TopicHistory) -> bool,
) -> Vec<TopicPartition> {
    let topics = history.existing().into_iter();
    let topics = topics.filter(|&topic| is_eligible(&history.topics[topic]));
    let mut all: Vec<TopicPartition> = topics
        .flat_map(|topic| {
            (0..history.topics[topic].partitions.len()).map(move |partition| (topic, partition))
        })
        .collect();
    let count = (1 + random.below(count_max)).min(all.len() as u64);
    let mut chosen: Vec<TopicPartition> =
        (0..count).map(|_| all.swap_remove(random.below(all.len() as u64) as usize)).collect();
    chosen.sort_unstable();
    chosen
}

/// How a request may name its topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Naming {
    ByName,
    ById,
    Both,
}

impl Naming {
    /// Draws a version of a request that names topics by name up to `last_by_name`, by id from the
    /// next one on.
    fn version(self, random: &mut Random, all: RangeInclusive<i16>, last_by_name: i16) -> i16 {
        let first_by_id = last_by_name + 1;
        match self {
            Self::ByName => version(random, *all.start()..=last_by_name),
            Self::ById => version(random, first_by_id..=*all.end()),
            Self::Both => version(random, all),
        }
    }
}

/// Removes the entry of the request that a partition's `result` belongs to.
fn take_requested<T>(
    remaining: &mut Vec<T>,
    result: &impl std::fmt::Debug,
    is_match: impl Fn(&T) -> bool,
) -> Result<T, Violation> {
    match remaining.iter().position(is_match) {
        Some(index) => Ok(remaining.swap_remove(index)),
        None => Err(Violation(format!("{result:?} was not requested"))),
    }
}

/// Groups partitions by their topic, in order.
fn by_topic<T>(partitions: Vec<(TopicPartition, T)>) -> Vec<(usize, Vec<(usize, T)>)> {
    let mut topics: Vec<(usize, Vec<(usize, T)>)> = Vec::new();
    for ((topic, partition), value) in partitions {
        match topics.last_mut() {
            Some((last, list)) if *last == topic => list.push((partition, value)),
            _ => topics.push((topic, vec![(partition, value)])),
        }
    }
    topics
}
