//! Waits for a partition's previous transaction coordinator to resign.
//!
//! Under transaction version 2, partition leaders open a transaction at the new coordinator while
//! the producer still sends EndTxn to the previous one. A Kafka broker that has not yet applied the
//! leader change then finds no open transaction, and fails the producer with a fatal error. So the
//! new coordinator holds its requests until the previous one responds with NOT_COORDINATOR.

use base::{CompactSort, Duration, Instant, NodeId, PartitionIndex, SortedMap, SortedSet};
use broker_replicas::context::Context;
use broker_replicas::inter_broker::{Channel, InterBrokerClient, RequestId};
use metadata::Image;
use protocol::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use protocol::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ErrorCode, Str};
use shard_messages::PartitionKey;
use txn::{Producer, TRANSACTION_STATE_TOPIC};

use crate::cluster::BATCH_ITEMS_MAX;

/// The longest that a slow broker can delay its successor.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);
const PROBE_BACKOFF: Duration = Duration::from_millis(10);

/// The errors with which a broker responds to a probe while it has, or is loading, the partition's
/// state.
const STILL_COORDINATOR: [ErrorCode; 2] =
    [ErrorCode::INVALID_PRODUCER_ID_MAPPING, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS];

/// The partitions of `__transaction_state` that this shard is taking over from a running broker.
#[derive(Debug, Default)]
pub struct Handovers {
    pending: SortedMap<PartitionKey, Handover>,
}

#[derive(Debug)]
struct Handover {
    previous: NodeId,
    /// A transactional id that maps to the partition.
    probe_id: Str,
    probe: Probe,
    deadline: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Probe {
    Due(Instant),
    InFlight(RequestId),
    /// The partition has moved on, and its next coordinator may be probing this broker.
    Needless,
}

struct Completed {
    in_time: Vec<(PartitionKey, Handover)>,
    timed_out: Vec<(PartitionKey, Handover)>,
}

impl Handovers {
    /// Starts the handovers that the new image calls for, and returns their partitions.
    /// [`Self::poll`] returns each of them once.
    pub fn on_metadata(&mut self, cx: &Context<'_>, old: &Image) -> Vec<PartitionKey> {
        let Some(view) = cx.view else { return Vec::new() };
        let Some(topic) = view.image.topic_by_name(TRANSACTION_STATE_TOPIC) else {
            return Vec::new();
        };
        let (node, now) = (cx.setup.node, cx.now.mono);
        for (key, handover) in &mut self.pending {
            let leader = topic.partition(key.partition).map(|it| it.leader);
            if leader != Some(node) {
                handover.probe = Probe::Needless;
            }
        }
        let is_running = |id: &NodeId| view.image.broker(*id).is_some_and(|it| !it.fenced);
        let count = cx.partition_count(TRANSACTION_STATE_TOPIC);
        let started = (0..count).map(PartitionIndex).filter_map(|partition| {
            let key = PartitionKey { topic: topic.id, partition };
            topic.partition(partition).filter(|it| it.leader == node)?;
            let previous = old.partition(topic.id, partition)?.leader;
            let previous = Some(previous).filter(|id| *id != node).filter(is_running)?;
            view.placement.owner(key).filter(|shard| *shard == cx.setup.shard)?;
            let (probe, deadline) = (Probe::Due(now), now + HANDOVER_TIMEOUT);
            let probe_id = probe_id(partition, count)?;
            self.pending.insert(key, Handover { previous, probe_id, probe, deadline });
            Some(key)
        });
        started.collect()
    }

    /// Takes the responses, sends the probes that are due, and returns the completed handovers.
    pub fn poll(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
    ) -> Vec<PartitionKey> {
        if self.pending.is_empty() && !client.has_completions() {
            return Vec::new();
        }
        let Completed { in_time: mut completed, timed_out } =
            self.take_completed(cx.now.mono, client);
        for (key, handover) in timed_out {
            let (partition, broker) = (key.partition.0, handover.previous);
            tracing::warn!(partition, %broker, "previous transaction coordinator has not resigned");
            completed.push((key, handover));
        }
        for (_, Handover { previous, .. }) in &completed {
            if self.pending.values().all(|other| other.previous != *previous) {
                client.disconnect(cx, Channel::Handover, *previous);
            }
        }
        self.send_probes(cx, client);
        completed.into_iter().map(|(key, _)| key).collect()
    }

    #[inline]
    pub fn next_timer(&self) -> Option<Instant> {
        let next = |handover: &Handover| match handover.probe {
            Probe::Due(at) => at.min(handover.deadline),
            Probe::InFlight(_) => handover.deadline,
            Probe::Needless => Instant::ZERO,
        };
        self.pending.values().map(next).min()
    }

    /// A broker that cannot be reached does not delay its successor.
    fn take_completed(&mut self, now: Instant, client: &mut InterBrokerClient) -> Completed {
        let needless = self.pending.remove_if(|_, it| it.probe == Probe::Needless);
        let mut in_time: Vec<_> = needless.collect();
        // Deadlines come first: a probe that times out in the same turn is not a response.
        let timed_out = self.pending.remove_if(|_, it| it.deadline <= now).collect();
        while let Some(completion) = client.poll(Channel::Handover) {
            let response = completion.result.ok();
            let response = response.and_then(|it| it.decode::<AddPartitionsToTxnRequest>().ok());
            let active: SortedSet<&Str> = response.iter().flat_map(still_coordinated).collect();
            in_time.extend(self.pending.remove_if(|_, handover| {
                let is_answered = handover.probe == Probe::InFlight(completion.id);
                if is_answered {
                    handover.probe = Probe::Due(now + PROBE_BACKOFF);
                }
                is_answered && !active.contains(&handover.probe_id)
            }));
        }
        Completed { in_time, timed_out }
    }

    fn send_probes(&mut self, cx: &mut Context<'_>, client: &mut InterBrokerClient) {
        let is_due = |it: &Handover| matches!(it.probe, Probe::Due(at) if at <= cx.now.mono);
        let mut due: Vec<_> = self.pending.iter_mut().filter(|(_, it)| is_due(it)).collect();
        due.compact_sort_by_key(|(_, handover)| handover.previous);
        let by_broker = due.chunk_by_mut(|(_, a), (_, b)| a.previous == b.previous);
        for batch in by_broker.flat_map(|all| all.chunks_mut(BATCH_ITEMS_MAX)) {
            let transactions = batch.iter().map(|(key, it)| probe(key.partition, it)).collect();
            let request = AddPartitionsToTxnRequest { transactions, ..Default::default() };
            let broker = batch[0].1.previous;
            let id = client.send(cx, Channel::Handover, broker, request, HANDOVER_TIMEOUT);
            batch.iter_mut().for_each(|(_, handover)| handover.probe = Probe::InFlight(id));
        }
    }
}

/// The hash of a one-character id is its code point.
fn probe_id(partition: PartitionIndex, partitions: i32) -> Option<Str> {
    let code_point = u16::try_from(partitions.checked_add(partition.0)?).ok()?;
    Some(char::from_u32(code_point.into())?.to_string().into())
}

/// A verification without a producer. It changes nothing and needs only ClusterAction.
fn probe(partition: PartitionIndex, handover: &Handover) -> AddPartitionsToTxnTransaction {
    let (name, partitions) = (TRANSACTION_STATE_TOPIC.into(), vec![partition.0]);
    AddPartitionsToTxnTransaction {
        transactional_id: handover.probe_id.clone(),
        producer_id: Producer::NONE.id.0,
        producer_epoch: Producer::NONE.epoch.0,
        verify_only: true,
        topics: vec![AddPartitionsToTxnTopic { name, partitions, ..Default::default() }],
        ..Default::default()
    }
}

fn still_coordinated(response: &AddPartitionsToTxnResponse) -> impl Iterator<Item = &Str> {
    let active = response.results_by_transaction.iter().filter(|transaction| {
        let mut results = transaction.topic_results.iter().flat_map(|it| &it.results_by_partition);
        results.any(|it| STILL_COORDINATOR.contains(&it.partition_error_code))
    });
    active.map(|transaction| &transaction.transactional_id)
}

#[cfg(test)]
mod tests;
