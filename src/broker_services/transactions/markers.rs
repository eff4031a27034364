//! Writes the markers of prepared transactions (`TransactionMarkerChannelManager`).
//!
//! | Result for a partition | Action |
//! |---|---|
//! | written, or the partition no longer exists | done; the last one completes the transaction |
//! | TRANSACTION_COORDINATOR_FENCED, INVALID_PRODUCER_EPOCH | abandon the transaction |
//! | no leader, no response, any other error | retry after a backoff or new metadata |
//!
//! The outcome of a prepared transaction is already durable, so a marker is never dropped for
//! lack of room or time. The backlog is bounded by one transaction per transactional id.

use std::any::Any;
use std::collections::VecDeque;
use std::sync::Arc;

use base::{CompactSort, Duration, Instant, Map, NodeId, ShardId, Timers, Token, TopicPartition};
use broker_replicas::context::Context;
use broker_replicas::inter_broker::{Channel, InterBrokerClient};
use io_api::Tunable;
use network::{PeerRequest, PeerResponse};
use protocol::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use protocol::{ErrorCode, WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use shard_messages::{OperationOutput, PartitionKey, ReplyReceiver, Request, WriteMarker};
use txn::{MarkersWritten, WriteMarkers};

use super::relay::{Relays, relay_of};
use crate::cluster::{Destination, Item, Outbox, Route};

/// The first retry delay. It doubles with each failure.
const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// How long a marker fails before a warning is logged, and the least time between such warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// How many markers of a transaction are routed when it ends, and of the remainders in each turn.
/// It equals what a shard writes per turn from its backlog. New arrivals would be written on top.
const ROUTES_PER_TURN: Tunable = Tunable::new("marker routes", 1, 256);

/// The marker writes of this shard's transaction coordinators, and those that it relays.
#[derive(Debug, Default)]
pub struct MarkerChannel {
    transactions: Map<u64, Transaction>,
    next_transaction: u64,
    unrouted: VecDeque<Marker>,
    outbox: Outbox<RoutedMarker>,
    relays: Relays<Marker>,
    retries: Timers<Marker>,
    /// Whether markers of abandoned transactions may still be queued.
    has_abandoned: bool,
    completed: VecDeque<(PartitionKey, MarkersWritten)>,
    warned_at: Instant,
}

#[derive(Debug)]
struct Transaction {
    /// The coordinator's partition of `__transaction_state`.
    source: PartitionKey,
    unwritten: usize,
    started_at: Instant,
}

/// The marker of one transaction for one partition.
#[derive(Debug)]
struct Marker {
    /// The shard of its coordinator, if that is another one.
    relayed_for: Option<ShardId>,
    transaction: u64,
    action: Arc<WriteMarkers>,
    /// The index into the action's partitions.
    index: usize,
    backoff: Duration,
}

#[derive(Debug)]
struct RoutedMarker {
    key: PartitionKey,
    marker: Marker,
}

impl MarkerChannel {
    /// Starts writing the markers for the coordinator on partition `source`.
    pub fn write(&mut self, cx: &Context<'_>, source: PartitionKey, action: WriteMarkers) {
        let (transaction, unwritten) = (self.next_transaction, action.partitions.len());
        assert!(unwritten > 0, "the coordinator completes an empty transaction itself");
        self.next_transaction += 1;
        let started_at = cx.now.mono;
        self.transactions.insert(transaction, Transaction { source, unwritten, started_at });
        let action = Arc::new(action);
        for index in 0..unwritten {
            let action = Arc::clone(&action);
            let marker =
                Marker { relayed_for: None, transaction, action, index, backoff: BACKOFF_MIN };
            if index < ROUTES_PER_TURN.count(cx.setup.tuning) {
                self.route(cx, marker);
            } else {
                self.unrouted.push_back(marker);
            }
        }
    }

    /// Abandons the transactions of an unloaded coordinator. Its successor finishes them.
    pub fn cancel(&mut self, source: PartitionKey) {
        self.transactions.retain(|_, transaction| transaction.source != source);
        self.completed.retain(|(key, _)| *key != source);
        self.has_abandoned = true;
    }

    /// Takes a transaction whose markers are all replicated, with its coordinator's partition.
    pub fn next_completed(&mut self) -> Option<(PartitionKey, MarkersWritten)> {
        self.completed.pop_front()
    }

    /// The number of markers that are queued, in flight or waiting for a retry.
    pub fn pending(&self) -> usize {
        self.unrouted.len() + self.outbox.len() + self.relays.len() + self.retries.len()
    }

    /// Sends the queued markers.
    pub fn flush(&mut self, cx: &mut Context<'_>, client: &mut InterBrokerClient) {
        if std::mem::take(&mut self.has_abandoned) {
            self.reroute_queued(cx);
        }
        for _ in 0..ROUTES_PER_TURN.count(cx.setup.tuning) {
            let Some(marker) = self.unrouted.pop_front() else { break };
            self.route(cx, marker);
        }
        self.outbox.flush(cx, client);
        self.relays.flush(cx, Request::RelayMarkers);
    }

    /// Takes the content of [`Request::RelayMarkers`].
    pub fn on_relayed(&mut self, cx: &Context<'_>, from: ShardId, parcel: Box<dyn Any + Send>) {
        let parcel = self.relays.receive(cx.now.mono, from, parcel);
        for marker in parcel.items {
            self.route(cx, Marker { relayed_for: Some(from), ..marker });
        }
        for (marker, code) in parcel.results {
            self.on_result(cx.now.mono, marker, code);
        }
    }

    /// Takes the reply of a shard of this node.
    pub fn on_reply(
        &mut self,
        now: Instant,
        id: Token,
        results: Vec<Result<OperationOutput, ErrorCode>>,
    ) {
        let batch = self.outbox.complete_local(id);
        assert_eq!(batch.len(), results.len(), "every marker has a result");
        for (routed, result) in batch.into_iter().zip(results) {
            self.on_result(now, routed.marker, result.err().unwrap_or(ErrorCode::NONE));
        }
    }

    /// Takes the responses of other brokers.
    pub fn process_responses(&mut self, now: Instant, client: &mut InterBrokerClient) {
        while let Some((batch, response)) = self.outbox.poll_remote(client) {
            let response = response.unwrap_or_default();
            let codes = error_codes(&response);
            for RoutedMarker { marker, .. } in batch {
                let TopicPartition { topic, partition } = marker.partition();
                let code = codes.get(&(marker.action.producer.id.0, topic, partition.0)).copied();
                self.on_result(now, marker, code.unwrap_or(ErrorCode::NETWORK_EXCEPTION));
            }
        }
    }

    /// Leaders may have changed: routes every marker that is not in flight again.
    pub fn on_metadata(&mut self, cx: &Context<'_>) {
        self.reroute_queued(cx);
        let mut retries = std::mem::take(&mut self.retries);
        while let Some(marker) = retries.expired(Instant::FAR_FUTURE) {
            // A new leader may learn of its role a moment later than this broker.
            self.route(cx, Marker { backoff: BACKOFF_MIN, ..marker });
        }
    }

    #[inline]
    pub fn next_timer(&self, now: Instant) -> Option<Instant> {
        if !self.completed.is_empty() || !self.unrouted.is_empty() || self.relays.has_unsent() {
            return Some(now);
        }
        Instant::earliest([self.retries.next_at(), self.outbox.next_timer(now)])
    }

    pub fn on_time(&mut self, cx: &mut Context<'_>) {
        self.outbox.on_time(cx);
        while let Some(marker) = self.retries.expired(cx.now.mono) {
            self.route(cx, marker);
        }
    }

    fn reroute_queued(&mut self, cx: &Context<'_>) {
        for routed in self.outbox.take_queued(|_| true) {
            self.route(cx, routed.marker);
        }
    }

    fn route(&mut self, cx: &Context<'_>, marker: Marker) {
        if marker.relayed_for.is_some() {
            return self.route_relayed(cx, marker);
        }
        if !self.transactions.contains_key(&marker.transaction) {
            return;
        }
        let (now, name) = (cx.now.mono, marker.partition());
        match Route::to(cx, &name.topic, name.partition) {
            Route::Leader(key, leader) => {
                if let Some(marker) = self.relays.offer(cx, (Channel::Markers, leader), marker) {
                    self.outbox.push(leader, RoutedMarker { key, marker });
                }
            }
            Route::Leaderless => self.on_result(now, marker, ErrorCode::LEADER_NOT_AVAILABLE),
            Route::Unknown => self.on_result(now, marker, ErrorCode::NONE),
        }
    }

    /// This shard's metadata may be older, so only the coordinator's can show a topic as deleted.
    fn route_relayed(&mut self, cx: &Context<'_>, marker: Marker) {
        let name = marker.partition();
        match Route::to(cx, &name.topic, name.partition) {
            Route::Leader(key, leader @ Destination::Broker(broker))
                if relay_of(cx, Channel::Markers, broker) == cx.setup.shard =>
            {
                self.outbox.push(leader, RoutedMarker { key, marker });
            }
            _ => self.on_result(cx.now.mono, marker, ErrorCode::NOT_LEADER_OR_FOLLOWER),
        }
    }

    fn on_result(&mut self, now: Instant, mut marker: Marker, error: ErrorCode) {
        if let Some(shard) = marker.relayed_for.take() {
            return self.relays.complete(shard, marker, error);
        }
        let Some(transaction) = self.transactions.get_mut(&marker.transaction) else { return };
        let (transactional_id, partition) = (&*marker.action.transactional_id, marker.partition());
        match error {
            ErrorCode::NONE => {
                transaction.unwritten -= 1;
                if transaction.unwritten == 0 {
                    self.completed.push_back((transaction.source, marker.action.written()));
                    self.transactions.remove(&marker.transaction);
                }
            }
            ErrorCode::TRANSACTION_COORDINATOR_FENCED | ErrorCode::INVALID_PRODUCER_EPOCH => {
                tracing::warn!(
                    ?transactional_id, %partition, ?error,
                    "transaction marker was fenced; leaving the transaction to the next coordinator"
                );
                self.transactions.remove(&marker.transaction);
                self.has_abandoned = true;
            }
            _ => {
                if now >= transaction.started_at.max(self.warned_at) + WARNING_INTERVAL {
                    self.warned_at = now;
                    tracing::warn!(
                        ?transactional_id, %partition, ?error, pending = self.transactions.len(),
                        "cannot write transaction marker; retrying"
                    );
                }
                let backoff = (marker.backoff * 2).min(BACKOFF_MAX);
                self.retries.set(now + marker.backoff, Marker { backoff, ..marker });
            }
        }
    }
}

impl Marker {
    /// Identifies its transaction within the node.
    fn owner(&self) -> (Option<ShardId>, u64) {
        (self.relayed_for, self.transaction)
    }

    fn partition(&self) -> &TopicPartition {
        &self.action.partitions[self.index]
    }
}

impl Item for RoutedMarker {
    const CHANNEL: Channel = Channel::Markers;
    type Response = WriteTxnMarkersResponse;

    fn receiver(&self) -> ReplyReceiver {
        ReplyReceiver::Markers
    }

    fn is_relay(cx: &Context<'_>, broker: NodeId) -> bool {
        relay_of(cx, Self::CHANNEL, broker) == cx.setup.shard
    }

    /// Results are keyed by producer id, and a relay may still have an unloaded coordinator's
    /// markers. So a batch has one transaction for each producer.
    fn take_batch(queue: &mut VecDeque<Self>, _: Destination, items_max: usize) -> Vec<Self> {
        let mut owners = Map::default();
        let fits = |Self { marker, .. }: &&Self| {
            *owners.entry(marker.action.producer.id.0).or_insert(marker.owner()) == marker.owner()
        };
        let count = queue.iter().take(items_max).take_while(fits).count();
        queue.drain(..count).collect()
    }

    fn local_request(batch: &mut [Self]) -> Request {
        let operations = batch.iter().map(|Self { key, marker: Marker { action, .. } }| {
            let marker = WriteMarker {
                producer_id: action.producer.id,
                producer_epoch: action.producer.epoch,
                coordinator_epoch: action.coordinator_epoch.0,
                is_commit: action.commit,
                transaction_version: action.transaction_version as i8,
            };
            (*key, marker.into())
        });
        Request::Partitions(operations.collect())
    }

    fn remote_request(batch: &mut [Self]) -> PeerRequest {
        batch.compact_sort_by_key(|it| (it.marker.owner(), it.marker.index));
        let transactions = batch.chunk_by(|a, b| a.marker.owner() == b.marker.owner());
        let markers = transactions.map(|markers| {
            let topics = markers.chunk_by(|a, b| a.key.topic == b.key.topic);
            let topics = topics.map(|markers| WritableTxnMarkerTopic {
                name: (*markers[0].marker.partition().topic).into(),
                partition_indexes: markers.iter().map(|it| it.key.partition.0).collect(),
                ..Default::default()
            });
            let action = &markers[0].marker.action;
            WritableTxnMarker {
                producer_id: action.producer.id.0,
                producer_epoch: action.producer.epoch.0,
                transaction_result: action.commit,
                coordinator_epoch: action.coordinator_epoch.0,
                transaction_version: action.transaction_version as i8,
                topics: topics.collect(),
                ..Default::default()
            }
        });
        let markers = markers.collect();
        PeerRequest::new(WriteTxnMarkersRequest { markers, ..Default::default() })
    }

    fn decode(_: &[Self], response: &PeerResponse) -> Result<Self::Response, String> {
        response.decode::<WriteTxnMarkersRequest>().map_err(|error| error.to_string())
    }
}

/// The results by producer id, topic and partition.
fn error_codes(response: &WriteTxnMarkersResponse) -> Map<(i64, &str, i32), ErrorCode> {
    let mut codes = Map::default();
    for marker in &response.markers {
        for topic in &marker.topics {
            for it in &topic.partitions {
                codes.insert((marker.producer_id, &*topic.name, it.partition_index), it.error_code);
            }
        }
    }
    codes
}

#[cfg(test)]
mod tests;
