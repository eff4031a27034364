//! The share sessions of one member. It accepts, releases, rejects, renews and abandons records.

use std::collections::{BTreeMap, BTreeSet};

use base::TopicId;
use bytes::Bytes;
use protocol::share_acknowledge_request::{self, AcknowledgePartition, AcknowledgeTopic};
use protocol::share_fetch_request::{
    AcknowledgementBatch, FetchPartition, FetchTopic, ForgottenTopic,
};
use protocol::share_fetch_response::PartitionData;
use protocol::{ErrorCode, Records, ShareAcknowledgeRequest, ShareFetchRequest, Str};
use records::Batches;

use super::{Context, ORDERS, group_id};
use crate::cluster::actors::{
    Outcome, Partition, Phase, Pipeline, Progress, Target, leader, retry,
};
use crate::cluster::checkers::ownership::GroupType;
use crate::cluster::checkers::share::{Lock, Position};
use crate::cluster::limits::pick;
use crate::operations::decode_response;
use crate::planted_faults::PlantedFault;
use crate::violation::Violation;

const VERSION: i16 = 2;
const CLOSE_EPOCH: i32 = -1;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;
/// Every member releases the offsets that are multiples of this, until the delivery limit.
const POISON_INTERVAL: i64 = 23;

#[derive(Debug)]
struct Session {
    number: usize,
    epoch: i32,
    partitions: BTreeSet<i32>,
    held: BTreeSet<Position>,
}

/// A request in flight. Its session returns to the consumer only if the broker accepts it.
#[derive(Debug)]
struct Pending {
    node: usize,
    session: Session,
    is_fetch: bool,
    acknowledgements: BTreeMap<Position, i8>,
}

#[derive(Debug, Default)]
pub(super) struct ShareConsumer {
    /// By node.
    sessions: BTreeMap<usize, Session>,
    /// By partition. Cached until an error, so a leader may have been deposed.
    leaders: BTreeMap<i32, usize>,
    pending: Option<Pending>,
}

impl ShareConsumer {
    /// A request to a broker that leads an assigned partition or has an open session.
    pub(super) fn pipeline(
        &mut self,
        cx: &mut Context<'_>,
        member_id: &Str,
        assigned: &[Partition],
    ) -> Option<Pipeline> {
        self.leaders.retain(|index, _| assigned.contains(&(ORDERS, *index)));
        for &partition in assigned {
            if let Some(node) = leader(cx.image, partition) {
                self.leaders.entry(partition.1).or_insert(node);
            }
        }
        let nodes: Vec<_> = self.leaders.values().chain(self.sessions.keys()).copied().collect();
        // A real client polls its brokers concurrently, so an idle one delays no held record.
        let is_due = |session: &Session| cx.phase != Phase::Faults && !session.held.is_empty();
        let due = self.sessions.iter().find(|(_, it)| is_due(it)).map(|(node, _)| *node);
        let node = due.or_else(|| (!nodes.is_empty()).then(|| pick(cx.random, &nodes)))?;
        let led = self.leaders.iter().filter(|(_, leader)| **leader == node);
        let wanted: BTreeSet<_> = led.map(|(index, _)| *index).collect();
        let mut session = self.sessions.remove(&node).unwrap_or_else(|| Session {
            number: cx.ledger.deliveries.add_session(),
            epoch: 0,
            partitions: BTreeSet::new(),
            held: BTreeSet::new(),
        });
        if session.epoch > 0 && (wanted.is_empty() || cx.random.chance(3)) {
            session.epoch = CLOSE_EPOCH;
        }
        let is_fetch =
            session.epoch != CLOSE_EPOCH && (session.held.is_empty() || cx.random.chance(70));
        let acknowledgements = session.process(cx, !is_fetch && session.epoch != CLOSE_EPOCH);
        let pending = self.pending.insert(Pending { node, session, is_fetch, acknowledgements });
        let topic_id = cx.image.topic_id(ORDERS).expect("the topic exists");
        Some(match is_fetch {
            true => pending.fetch(cx, member_id, topic_id, wanted),
            false => pending.acknowledge(member_id, topic_id),
        })
    }

    pub(super) fn on_response(&mut self, cx: &mut Context<'_>, bytes: &Bytes) -> Outcome {
        let mut pending = self.pending.take().expect("a request is in flight");
        let (error, results, fetched): (_, BTreeMap<_, _>, Vec<_>) = if pending.is_fetch {
            let response = decode_response::<ShareFetchRequest>(bytes, VERSION)?;
            let all: Vec<_> = response.responses.into_iter().flat_map(|it| it.partitions).collect();
            let results = all.iter().map(|it| (it.partition_index, it.acknowledge_error_code));
            (response.error_code, results.collect(), all)
        } else {
            let response = decode_response::<ShareAcknowledgeRequest>(bytes, VERSION)?;
            let all = response.responses.iter().flat_map(|it| &it.partitions);
            let results = all.map(|it| (it.partition_index, it.error_code));
            (response.error_code, results.collect(), Vec::new())
        };
        if error != ErrorCode::NONE {
            pending.on_failure(cx);
            return retry(error);
        }
        cx.ledger.deliveries.on_session_used(cx.sent_at(), pending.session.number)?;
        pending.on_acknowledged(cx, &results)?;
        let mut progress = Progress::Continue;
        for data in &fetched {
            pending.session.on_fetched(cx, data)?;
            if data.error_code != ErrorCode::NONE {
                self.leaders.remove(&data.partition_index);
                progress = retry(data.error_code)?;
            }
        }
        if pending.session.epoch != CLOSE_EPOCH {
            pending.session.epoch += 1;
            self.sessions.insert(pending.node, pending.session);
        }
        Ok(progress)
    }

    pub(super) fn on_timeout(&mut self, cx: &mut Context<'_>) {
        let pending = self.pending.take().expect("a request is in flight");
        self.leaders.clear();
        if cx.exchange.is_some() {
            pending.on_failure(cx);
            for &partition in pending.session.partitions.iter().filter(|_| pending.is_fetch) {
                cx.ledger.deliveries.on_fetch_lost(cx.now, partition);
            }
        }
    }
}

impl Session {
    /// Decides on the held records. An abandoned one stays locked until its lock expires.
    fn process(&mut self, cx: &mut Context<'_>, may_renew: bool) -> BTreeMap<Position, i8> {
        let is_erratic = cx.phase == Phase::Faults && cx.random.chance(40);
        let mut acknowledgements = BTreeMap::new();
        for position in std::mem::take(&mut self.held) {
            let kind = match if is_erratic { cx.random.below(10) } else { u64::MAX } {
                0 => continue,
                1 | 2 if may_renew => RENEW,
                _ if position.1 % POISON_INTERVAL == 0 => RELEASE,
                3 | 4 => RELEASE,
                5 => REJECT,
                _ => ACCEPT,
            };
            cx.ledger.deliveries.on_unlocked(position, self.number);
            acknowledgements.insert(position, kind);
        }
        acknowledgements
    }

    fn on_fetched(&mut self, cx: &mut Context<'_>, data: &PartitionData) -> Result<(), Violation> {
        let (values, lock) = (values(data), self.lock(cx, data.partition_index));
        for acquired in &data.acquired_records {
            for offset in acquired.first_offset..=acquired.last_offset {
                let position = (data.partition_index, offset);
                let missing = || Violation(format!("wrong record: {position:?} has no data"));
                let value = *values.get(&offset).ok_or_else(missing)?;
                let count = acquired.delivery_count;
                cx.ledger.deliveries.on_delivered(cx.now, (position, value), count, lock)?;
                self.held.insert(position);
            }
        }
        Ok(())
    }

    fn lock(&self, cx: &Context<'_>, partition: i32) -> Lock {
        let factor = if cx.planted == Some(PlantedFault::LockExpiresEarly) { 10 } else { 1 };
        Lock {
            session: self.number,
            requested_at: cx.sent_at(),
            leader_epoch: cx.responder_epoch((ORDERS, partition)),
            duration: cx.ledger.settings.lock_duration * factor,
        }
    }
}

impl Pending {
    fn fetch(
        &mut self,
        cx: &mut Context<'_>,
        member_id: &Str,
        topic_id: TopicId,
        wanted: BTreeSet<i32>,
    ) -> Pipeline {
        let mut batches = self.batches();
        for &added in wanted.difference(&self.session.partitions) {
            batches.entry(added).or_default();
        }
        let known: BTreeSet<_> = batches.keys().chain(&self.session.partitions).copied().collect();
        let partitions = known.difference(&wanted).copied().collect();
        let forgotten = ForgottenTopic { topic_id, partitions, ..Default::default() };
        self.session.partitions = wanted;
        let partitions = batches.into_iter().map(|(partition_index, acknowledgement_batches)| {
            FetchPartition { partition_index, acknowledgement_batches, ..Default::default() }
        });
        let topic = FetchTopic { topic_id, partitions: partitions.collect(), ..Default::default() };
        let request = ShareFetchRequest {
            group_id: Some(group_id(GroupType::Share).into()),
            member_id: Some(member_id.clone()),
            share_session_epoch: self.session.epoch,
            max_wait_ms: pick(cx.random, &[0, 100, 300]),
            min_bytes: 1,
            max_bytes: pick(cx.random, &[300, 1 << 20, 1 << 20]),
            max_records: pick(cx.random, &[3, 50, 500]),
            batch_size: pick(cx.random, &[5, 500]),
            share_acquire_mode: pick(cx.random, &[0, 1]),
            topics: Vec::from_iter((!topic.partitions.is_empty()).then_some(topic)),
            forgotten_topics_data: Vec::from_iter(
                (!forgotten.partitions.is_empty()).then_some(forgotten),
            ),
            ..Default::default()
        };
        Pipeline::new(Target::Node(self.node), VERSION, &request)
    }

    fn acknowledge(&self, member_id: &Str, topic_id: TopicId) -> Pipeline {
        let convert =
            |batch: AcknowledgementBatch| share_acknowledge_request::AcknowledgementBatch {
                first_offset: batch.first_offset,
                last_offset: batch.last_offset,
                acknowledge_types: batch.acknowledge_types,
                ..Default::default()
            };
        let partitions = self.batches().into_iter().map(|(partition_index, batches)| {
            let acknowledgement_batches = batches.into_iter().map(convert).collect();
            AcknowledgePartition { partition_index, acknowledgement_batches, ..Default::default() }
        });
        let partitions = partitions.collect();
        let topic = AcknowledgeTopic { topic_id, partitions, ..Default::default() };
        let request = ShareAcknowledgeRequest {
            group_id: Some(group_id(GroupType::Share).into()),
            member_id: Some(member_id.clone()),
            share_session_epoch: self.session.epoch,
            is_renew_ack: self.acknowledgements.values().any(|kind| *kind == RENEW),
            topics: Vec::from_iter((!topic.partitions.is_empty()).then_some(topic)),
            ..Default::default()
        };
        Pipeline::new(Target::Node(self.node), VERSION, &request)
    }

    /// By partition, one batch for each run of offsets. A uniform batch has a single type.
    fn batches(&self) -> BTreeMap<i32, Vec<AcknowledgementBatch>> {
        let all: Vec<_> = self.acknowledgements.iter().map(|(at, kind)| (*at, *kind)).collect();
        let mut batches: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for run in all.chunk_by(|(left, _), (right, _)| (left.0, left.1 + 1) == *right) {
            let ((partition, first_offset), first_kind) = run[0];
            let length = if run.iter().all(|it| it.1 == first_kind) { 1 } else { run.len() };
            batches.entry(partition).or_default().push(AcknowledgementBatch {
                first_offset,
                last_offset: first_offset + run.len() as i64 - 1,
                acknowledge_types: run[..length].iter().map(|(_, kind)| *kind).collect(),
                ..Default::default()
            });
        }
        batches
    }

    fn on_acknowledged(
        &mut self,
        cx: &mut Context<'_>,
        results: &BTreeMap<i32, ErrorCode>,
    ) -> Result<(), Violation> {
        for (&position, &kind) in &self.acknowledgements {
            let missing = || Violation(format!("no result for acknowledging {position:?}"));
            let error = *results.get(&position.0).ok_or_else(missing)?;
            // The latter means that a new leader has not delivered this far.
            if [ErrorCode::INVALID_RECORD_STATE, ErrorCode::INVALID_REQUEST].contains(&error) {
                continue;
            }
            let confirmed_at = (error == ErrorCode::NONE).then_some(cx.now);
            if confirmed_at.is_none() {
                retry(error)?;
            }
            if is_final(kind) || cx.planted == Some(PlantedFault::AcknowledgementIsLost) {
                cx.ledger.deliveries.on_finished(position, kind == ACCEPT, confirmed_at);
            } else if kind == RENEW && confirmed_at.is_some() {
                let lock = self.session.lock(cx, position.0);
                cx.ledger.deliveries.on_locked(cx.now, position, lock);
                self.session.held.insert(position);
            }
        }
        Ok(())
    }

    /// The acknowledgements may or may not have taken effect.
    fn on_failure(&self, cx: &mut Context<'_>) {
        for (&position, &kind) in self.acknowledgements.iter().filter(|(_, kind)| is_final(**kind))
        {
            cx.ledger.deliveries.on_finished(position, kind == ACCEPT, None);
        }
    }
}

fn is_final(kind: i8) -> bool {
    kind == ACCEPT || kind == REJECT
}

/// The values of the intact records in a response, by offset.
fn values(data: &PartitionData) -> BTreeMap<i64, u64> {
    let mut values = BTreeMap::new();
    let Some(Records::Bytes(bytes)) = &data.records else { return values };
    let batches = Batches::new(bytes.clone()).map_while(Result::ok);
    for batch in batches.filter(|batch| batch.check_crc().is_ok()) {
        let Ok(mut reader) = batch.records(usize::MAX) else { continue };
        while let Ok(Some(record)) = reader.next_record() {
            let value = record.value.and_then(|value| value.try_into().ok());
            values.extend(value.map(|value| (record.offset.0, u64::from_be_bytes(value))));
        }
    }
    values
}
