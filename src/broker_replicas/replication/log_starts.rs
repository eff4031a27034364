//! Polls the leaders' log start offsets for followers that do not fetch because their disk is full.
//! Without it, DeleteRecords and the leader's retention would not free that disk.
//!
//! A Fetch would not do: at the log end it would bring the replica back into the ISR.

use base::{
    Duration, Instant, LeaderEpoch, Map, NodeId, Offset, PartitionIndex, SortedMap, millis,
};
use protocol::{ListOffsetsRequest, ListOffsetsResponse};
use shard_messages::PartitionKey;

use super::wire::{EARLIEST_TIMESTAMP, list_offsets_request};
use crate::context::Context;
use crate::inter_broker::{Channel, Completion, InterBrokerClient};
use crate::replicas::ReplicaManager;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Partitions in one request. Successive requests take turns.
const PARTITIONS_MAX: usize = 10_000;

type Polled = SortedMap<PartitionKey, LeaderEpoch>;

/// Keeps at most one ListOffsets request per leader in flight.
#[derive(Debug, Default)]
pub struct LogStartPoller {
    in_flight: Map<NodeId, Polled>,
    /// `None` while no log directory is full.
    poll_at: Option<Instant>,
    rounds: usize,
}

impl LogStartPoller {
    pub fn set_enabled(&mut self, now: Instant, is_enabled: bool) {
        self.poll_at = is_enabled.then(|| self.poll_at.unwrap_or(now + POLL_INTERVAL));
    }

    pub fn next_timer(&self) -> Option<Instant> {
        self.poll_at
    }

    pub fn send_requests(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        replicas: &ReplicaManager,
    ) {
        let Some(image) = cx.image.filter(|_| self.poll_at.is_some_and(|at| at <= cx.now.mono))
        else {
            return;
        };
        self.poll_at = Some(cx.now.mono + POLL_INTERVAL);
        self.rounds += 1;
        let mut by_leader: SortedMap<NodeId, Vec<_>> = SortedMap::new();
        for key in replicas.suspended_followers() {
            if let Some(state) = image.partition(key.topic, key.partition)
                && state.leader != NodeId::NONE
                && !self.in_flight.contains_key(&state.leader)
            {
                by_leader.entry(state.leader).or_default().push((key, state.leader_epoch));
            }
        }
        let timeout = millis(cx.setup.config.simple.replica_socket_timeout_ms);
        for (leader, partitions) in by_leader {
            let turn = self.rounds % partitions.len().div_ceil(PARTITIONS_MAX);
            let polled = partitions.into_iter().skip(turn * PARTITIONS_MAX).take(PARTITIONS_MAX);
            let polled: Polled = polled.collect();
            let lookups = polled.iter().map(|(key, epoch)| {
                let topic = cx.topic_name(key.topic).unwrap_or_default();
                (topic, key.partition, *epoch, EARLIEST_TIMESTAMP)
            });
            let request = list_offsets_request(cx.setup.node, lookups);
            client.send(cx, Channel::LogStarts, leader, request, timeout);
            self.in_flight.insert(leader, polled);
        }
    }

    pub fn process_responses(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        replicas: &mut ReplicaManager,
    ) {
        while let Some(Completion { broker, result, .. }) = client.poll(Channel::LogStarts) {
            let Some(polled) = self.in_flight.remove(&broker) else { continue };
            // The next round repeats a request that has failed.
            let Ok(Ok(response)) = result.map(|it| it.decode::<ListOffsetsRequest>()) else {
                continue;
            };
            for (key, start) in offsets(cx, &response) {
                if let Some(leader_epoch) = polled.get(&key) {
                    replicas.follow_log_start(cx, key, *leader_epoch, start);
                }
            }
        }
    }
}

fn offsets(cx: &Context<'_>, response: &ListOffsetsResponse) -> Vec<(PartitionKey, Offset)> {
    let mut offsets = Vec::new();
    for topic in &response.topics {
        let Some(id) = cx.image.and_then(|image| image.topic_id(&topic.name)) else { continue };
        for row in topic.partitions.iter().filter(|row| !row.error_code.is_error()) {
            let key = PartitionKey { topic: id, partition: PartitionIndex(row.partition_index) };
            offsets.push((key, Offset(row.offset)));
        }
    }
    offsets
}
