//! Asks the transaction coordinator to verify or add a partition before a transaction's first write
//! to it (KIP-890, `AddPartitionsToTxnManager`).
//!
//! Every verification gets exactly one result and is never retried here: the coordinator's error
//! code, COORDINATOR_NOT_AVAILABLE if it was not attempted, or NETWORK_EXCEPTION without a
//! response.

use std::any::Any;
use std::collections::VecDeque;

use base::{
    CompactSort, Duration, Instant, NodeId, PartitionIndex, ShardId, SortedMap, Token,
    TopicPartition,
};
use broker_replicas::context::Context;
use broker_replicas::inter_broker::{Channel, InterBrokerClient};
use broker_replicas::replicas::Verification;
use io_api::Tunable;
use network::{PeerRequest, PeerResponse};
use protocol::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use protocol::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ErrorCode};
use shard_messages::typed::TypedRequest;
use shard_messages::{CoordinatorRequest, PartitionKey, ReplyReceiver, Request};
use txn::{AddPartitions, Producer, TRANSACTION_STATE_TOPIC, TransactionVersion};

use super::relay::{Relays, relay_of};
use crate::cluster::{Destination, Item, Outbox, Route};

/// Unsent verifications are limited per destination, so that an unresponsive broker does not affect
/// others.
const QUEUE_LEN_MAX: Tunable = Tunable::new("queued verifications", 2, 1 << 17);
/// How long a verification may wait to be sent.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
/// A transactional id counts as one more item of its batch for each this many bytes.
const ID_BYTES_PER_ITEM: usize = 64;

/// The component that waits for a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    Produce,
    OffsetCommit,
}

/// The verifications of this shard's leaders and group coordinators, and those that it relays.
#[derive(Debug, Default)]
pub struct VerificationChannel {
    outbox: Outbox<Pending>,
    relays: Relays<(Origin, Verification)>,
    results: VecDeque<(Origin, Token, ErrorCode)>,
}

#[derive(Debug)]
struct Pending {
    /// The shard that waits for the result, if that is another one.
    relayed_for: Option<ShardId>,
    origin: Origin,
    request: Verification,
    coordinator: PartitionKey,
    send_by: Instant,
}

impl VerificationChannel {
    pub fn submit(&mut self, cx: &Context<'_>, origin: Origin, request: Verification) {
        self.route(cx, None, (origin, request), cx.now.mono + QUEUE_TIMEOUT);
    }

    /// Takes the content of [`Request::RelayVerifications`].
    pub fn on_relayed(&mut self, cx: &Context<'_>, from: ShardId, parcel: Box<dyn Any + Send>) {
        let parcel = self.relays.receive(cx.now.mono, from, parcel);
        for item in parcel.items {
            self.route(cx, Some(from), item, cx.now.mono + QUEUE_TIMEOUT);
        }
        for ((origin, request), code) in parcel.results {
            self.deliver(None, origin, &request, code);
        }
    }

    /// Takes a result, with the id of its [`Verification`].
    pub fn next_result(&mut self) -> Option<(Origin, Token, ErrorCode)> {
        self.results.pop_front()
    }

    /// The number of verifications that are queued or in flight.
    pub fn pending(&self) -> usize {
        self.outbox.len() + self.relays.len()
    }

    /// Sends the queued verifications.
    pub fn flush(&mut self, cx: &mut Context<'_>, client: &mut InterBrokerClient) {
        self.outbox.flush(cx, client);
        self.relays.flush(cx, Request::RelayVerifications);
    }

    /// Takes the reply of a shard of this node.
    pub fn on_reply(&mut self, id: Token, responses: Vec<txn::Response>) {
        let mut codes = responses.into_iter().flat_map(AddPartitions::unpack);
        let batch = self.outbox.complete_local(id);
        for duplicates in by_transaction(&batch).flat_map(by_partition) {
            let code = codes.next().expect("every partition has a result");
            duplicates.iter().for_each(|pending| self.complete(pending, code));
        }
    }

    /// Takes the responses of other brokers.
    pub fn process_responses(&mut self, client: &mut InterBrokerClient) {
        while let Some((batch, response)) = self.outbox.poll_remote(client) {
            let response = response.unwrap_or_default();
            let codes = error_codes(&response);
            for pending in &batch {
                let Verification { transactional_id, partition, .. } = &pending.request;
                let key = (&**transactional_id, &*partition.topic, partition.partition.0);
                let code = match response.error_code {
                    ErrorCode::NONE => *codes.get(&key).unwrap_or(&ErrorCode::NETWORK_EXCEPTION),
                    error => error,
                };
                self.complete(pending, code);
            }
        }
    }

    /// Coordinators may have moved: routes the unsent verifications again.
    pub fn on_metadata(&mut self, cx: &Context<'_>) {
        let mut queued = self.outbox.take_queued(|_| true);
        queued.compact_sort_by_key(|pending| pending.send_by);
        for Pending { relayed_for, origin, request, send_by, .. } in queued {
            self.route(cx, relayed_for, (origin, request), send_by);
        }
    }

    #[inline]
    pub fn next_timer(&self, now: Instant) -> Option<Instant> {
        if !self.results.is_empty() || self.relays.has_unsent() {
            return Some(now);
        }
        let queued = self.outbox.heads().map(|pending| pending.send_by).min();
        Instant::earliest([queued, self.outbox.next_timer(now)])
    }

    pub fn on_time(&mut self, cx: &mut Context<'_>) {
        self.outbox.on_time(cx);
        for pending in self.outbox.take_queued(|pending| pending.send_by <= cx.now.mono) {
            self.complete(&pending, ErrorCode::COORDINATOR_NOT_AVAILABLE);
        }
    }

    /// A verification is relayed only once, because shards may disagree about its coordinator.
    fn route(
        &mut self,
        cx: &Context<'_>,
        relayed_for: Option<ShardId>,
        (origin, request): (Origin, Verification),
        send_by: Instant,
    ) {
        match coordinator_of(cx, &request.transactional_id) {
            Route::Leader(coordinator, to)
                if self.outbox.queue_len(to) < QUEUE_LEN_MAX.count(cx.setup.tuning) =>
            {
                let kept = match relayed_for {
                    Some(_) => Some((origin, request)),
                    None => self.relays.offer(cx, (Channel::Verification, to), (origin, request)),
                };
                if let Some((origin, request)) = kept {
                    let pending = Pending { relayed_for, origin, request, coordinator, send_by };
                    self.outbox.push(to, pending);
                }
            }
            _ => self.deliver(relayed_for, origin, &request, ErrorCode::COORDINATOR_NOT_AVAILABLE),
        }
    }

    fn complete(&mut self, pending: &Pending, code: ErrorCode) {
        let code = match code {
            // Another partition of the batch failed. A producer would treat this code as fatal.
            ErrorCode::OPERATION_NOT_ATTEMPTED => ErrorCode::COORDINATOR_NOT_AVAILABLE,
            code => code,
        };
        self.deliver(pending.relayed_for, pending.origin, &pending.request, code);
    }

    fn deliver(
        &mut self,
        to: Option<ShardId>,
        origin: Origin,
        request: &Verification,
        code: ErrorCode,
    ) {
        match to {
            Some(shard) => self.relays.complete(shard, (origin, request.clone()), code),
            None => self.results.push_back((origin, request.id, code)),
        }
    }
}

impl Item for Pending {
    const CHANNEL: Channel = Channel::Verification;
    type Response = AddPartitionsToTxnResponse;

    fn receiver(&self) -> ReplyReceiver {
        ReplyReceiver::Verification
    }

    fn is_relay(cx: &Context<'_>, broker: NodeId) -> bool {
        relay_of(cx, Self::CHANNEL, broker) == cx.setup.shard
    }

    /// Results are keyed by transactional id, so a batch has one producer and mode for each id.
    fn take_batch(queue: &mut VecDeque<Self>, _: Destination, items_max: usize) -> Vec<Self> {
        let (mut sessions, mut weight) = (SortedMap::default(), 0);
        let fits = |Pending { request, .. }: &&Self| {
            let session = (request.producer_id, request.producer_epoch, request.verify_only);
            weight += 1 + request.transactional_id.len() / ID_BYTES_PER_ITEM;
            weight <= items_max
                && *sessions.entry(request.transactional_id.clone()).or_insert(session) == session
        };
        let count = queue.iter().take_while(fits).count().max(1);
        queue.drain(..count).collect()
    }

    fn local_request(batch: &mut [Self]) -> Request {
        let parts = merge(batch).map(|(key, add)| CoordinatorRequest {
            key,
            request: txn::Request::AddPartitions(add),
        });
        Request::Transaction(parts.collect())
    }

    fn remote_request(batch: &mut [Self]) -> PeerRequest {
        let topic = |partitions: &[TopicPartition]| AddPartitionsToTxnTopic {
            name: (*partitions[0].topic).into(),
            partitions: partitions.iter().map(|it| it.partition.0).collect(),
            ..Default::default()
        };
        let transactions = merge(batch).map(|(_, add)| AddPartitionsToTxnTransaction {
            transactional_id: add.transactional_id,
            producer_id: add.producer.id.0,
            producer_epoch: add.producer.epoch.0,
            verify_only: add.verify_only,
            topics: add.partitions.chunk_by(|a, b| a.topic == b.topic).map(topic).collect(),
            ..Default::default()
        });
        let transactions = transactions.collect();
        PeerRequest::new(AddPartitionsToTxnRequest { transactions, ..Default::default() })
    }

    fn decode(_: &[Self], response: &PeerResponse) -> Result<Self::Response, String> {
        response.decode::<AddPartitionsToTxnRequest>().map_err(|error| error.to_string())
    }
}

fn coordinator_of(cx: &Context<'_>, transactional_id: &str) -> Route {
    let partitions = cx.partition_count(TRANSACTION_STATE_TOPIC);
    if partitions == 0 {
        return Route::Unknown;
    }
    let index = group::coordinator_partition(transactional_id, partitions);
    Route::to(cx, TRANSACTION_STATE_TOPIC, PartitionIndex(index))
}

/// Sorts a batch and makes one request per transaction, which costs the coordinator one record.
fn merge(batch: &mut [Pending]) -> impl Iterator<Item = (PartitionKey, AddPartitions)> {
    batch.compact_sort_by(|Pending { request: a, .. }, Pending { request: b, .. }| {
        (&*a.transactional_id, &a.partition).cmp(&(&*b.transactional_id, &b.partition))
    });
    by_transaction(batch).map(|all| {
        let Pending { request, coordinator, .. } = &all[0];
        let add = AddPartitions {
            transactional_id: request.transactional_id.clone(),
            producer: Producer { id: request.producer_id, epoch: request.producer_epoch },
            partitions: by_partition(all).map(|it| it[0].request.partition.clone()).collect(),
            verify_only: request.verify_only,
            client_version: TransactionVersion::V2,
        };
        (*coordinator, add)
    })
}

fn by_transaction(batch: &[Pending]) -> impl Iterator<Item = &[Pending]> {
    batch.chunk_by(|a, b| a.request.transactional_id == b.request.transactional_id)
}

fn by_partition(transaction: &[Pending]) -> impl Iterator<Item = &[Pending]> {
    transaction.chunk_by(|a, b| a.request.partition == b.request.partition)
}

/// The results by transactional id, topic and partition.
fn error_codes(response: &AddPartitionsToTxnResponse) -> SortedMap<(&str, &str, i32), ErrorCode> {
    let mut codes = SortedMap::default();
    for transaction in &response.results_by_transaction {
        for topic in &transaction.topic_results {
            for result in &topic.results_by_partition {
                let key = (&*transaction.transactional_id, &*topic.name, result.partition_index);
                codes.insert(key, result.partition_error_code);
            }
        }
    }
    codes
}

#[cfg(test)]
mod tests;
