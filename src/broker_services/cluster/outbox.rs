//! Queues items by destination and tracks the batches in flight, over the mesh or the network.
//!
//! Nothing lingers: an item is sent at the end of its turn if the destination has capacity. Batches
//! grow while it has none.

use std::collections::VecDeque;

use base::{Duration, Instant, Map, NodeId, PartitionIndex, ShardId, SortedMap, Token};
use broker_replicas::context::Context;
use broker_replicas::inter_broker::{Channel, InterBrokerClient, RequestId};
use config::BrokerConfig;
use io_api::Tunable;
use network::{PeerRequest, PeerResponse};
use shard_messages::{PartitionKey, ReplyReceiver, Request};
use smart_default::SmartDefault;

/// The limit on the items of a request. It keeps a request's memory charge at the receiver below 1
/// MiB.
pub const BATCH_ITEMS_MAX: usize = 256;
const BATCH_ITEMS: Tunable = Tunable::new("items of a request", 1, BATCH_ITEMS_MAX as u32);
/// The limit on the requests in flight to one shard of this node.
pub(crate) const LOCAL_REQUESTS_MAX: Tunable = Tunable::new("local requests", 1, 256);
/// This timeout is longer than the receiver's own deadline, so that a retry rarely overlaps the
/// first attempt.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(35);
/// A relay uses a spare connection once all its requests to a broker are this old. They may be
/// waiting for one slow partition, which must not delay the whole node's other items.
const SPARE_DELAY: Duration = Duration::from_millis(10);

/// Where the leader of a partition is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Destination {
    Shard(ShardId),
    Broker(NodeId),
}

/// What the metadata says about a partition.
pub enum Route {
    Leader(PartitionKey, Destination),
    Leaderless,
    Unknown,
}

impl Route {
    pub fn to(cx: &Context<'_>, topic: &str, partition: PartitionIndex) -> Self {
        let Some(view) = cx.view else { return Self::Leaderless };
        let Some(topic) = cx.topic_by_name(topic) else { return Self::Unknown };
        let Some(state) = topic.partition(partition) else { return Self::Unknown };
        let key = PartitionKey { topic: topic.id, partition };
        let destination = match state.leader {
            NodeId::NONE => None,
            leader if leader == cx.setup.node => view.placement.owner(key).map(Destination::Shard),
            leader => Some(Destination::Broker(leader)),
        };
        destination.map_or(Self::Leaderless, |destination| Self::Leader(key, destination))
    }
}

/// How items become requests.
pub trait Item: Sized {
    const CHANNEL: Channel;
    /// The decoded response of another broker.
    type Response;

    /// The receiver of the reply to a local request that begins with this item.
    fn receiver(&self) -> ReplyReceiver;

    /// How long a request may take.
    fn timeout(_: &BrokerConfig) -> Duration {
        REQUEST_TIMEOUT
    }

    /// Whether this shard sends the whole node's items to a broker.
    fn is_relay(_: &Context<'_>, _: NodeId) -> bool {
        false
    }

    /// Takes the items for one request from a queue: at least the first, and about `items_max`.
    fn take_batch(queue: &mut VecDeque<Self>, _: Destination, items_max: usize) -> Vec<Self> {
        queue.drain(..queue.len().min(items_max)).collect()
    }

    /// Builds the request for a shard. It may reorder the batch, which is then completed in that
    /// order.
    fn local_request(batch: &mut [Self]) -> Request;

    fn remote_request(batch: &mut [Self]) -> PeerRequest;

    fn decode(batch: &[Self], response: &PeerResponse) -> Result<Self::Response, String>;
}

#[derive(Debug)]
struct LocalBatch<T> {
    shard: ShardId,
    items: Vec<T>,
    deadline: Instant,
}

/// The queued and in-flight items of one channel.
#[derive(Debug, SmartDefault)]
pub struct Outbox<T> {
    /// No queue is empty.
    queues: SortedMap<Destination, VecDeque<T>>,
    remote: Map<RequestId, Vec<T>>,
    local: Map<Token, LocalBatch<T>>,
    local_counts: Map<ShardId, usize>,
    next_sequence: u32,
    /// When each broker got its latest request.
    sent_at: Map<NodeId, Instant>,
    /// When the first queue may use a spare connection.
    flush_at: Option<Instant>,
    /// No local batch is overdue before this time.
    #[default(Instant::FAR_FUTURE)]
    check_at: Instant,
    /// Whether an item was queued or capacity was freed since the last flush.
    needs_flush: bool,
}

impl<T: Item> Outbox<T> {
    pub(crate) fn push(&mut self, destination: Destination, item: T) {
        self.queues.entry(destination).or_default().push_back(item);
        self.needs_flush = true;
    }

    pub(crate) fn queue_len(&self, destination: Destination) -> usize {
        self.queues.get(&destination).map_or(0, VecDeque::len)
    }

    /// The number of queued and in-flight items.
    pub(crate) fn len(&self) -> usize {
        let in_flight = self.remote.values().chain(self.local.values().map(|batch| &batch.items));
        in_flight.map(Vec::len).chain(self.queues.values().map(VecDeque::len)).sum()
    }

    /// The first item of each queue.
    pub(crate) fn heads(&self) -> impl Iterator<Item = &T> {
        self.queues.values().filter_map(VecDeque::front)
    }

    /// Removes items from the front of each queue while they match.
    pub(crate) fn take_queued(&mut self, matches: impl Fn(&T) -> bool) -> Vec<T> {
        let mut taken = Vec::new();
        self.queues.retain(|_, queue| {
            let count = queue.iter().take_while(|item| matches(item)).count();
            taken.extend(queue.drain(..count));
            !queue.is_empty()
        });
        taken
    }

    /// Sends batches to every destination that has capacity.
    pub(crate) fn flush(&mut self, cx: &mut Context<'_>, client: &mut InterBrokerClient) {
        if !std::mem::take(&mut self.needs_flush) {
            return;
        }
        let mut queues = std::mem::take(&mut self.queues);
        queues.retain(|&destination, queue| {
            while !queue.is_empty() && self.has_capacity(cx, client, destination) {
                let batch = T::take_batch(queue, destination, BATCH_ITEMS.count(cx.setup.tuning));
                self.send(cx, client, destination, batch);
            }
            !queue.is_empty()
        });
        self.flush_at = queues.keys().filter_map(|it| self.spare_at(cx, client, *it)).min();
        self.queues = queues;
    }

    /// The items of the mesh request that was replied to.
    pub(crate) fn complete_local(&mut self, id: Token) -> Vec<T> {
        let batch = self.local.remove(&id).expect("a mesh request gets exactly one reply");
        *self.local_counts.entry(batch.shard).or_default() -= 1;
        self.needs_flush = !self.queues.is_empty();
        batch.items
    }

    /// The items of a completed network request, and its response unless it failed.
    pub(crate) fn poll_remote(
        &mut self,
        client: &mut InterBrokerClient,
    ) -> Option<(Vec<T>, Option<T::Response>)> {
        let completion = client.poll(T::CHANNEL)?;
        let items = self.remote.remove(&completion.id).expect("a request completes exactly once");
        self.needs_flush = !self.queues.is_empty();
        let error = match completion.result.map(|response| T::decode(&items, &response)) {
            Ok(Ok(response)) => return Some((items, Some(response))),
            Ok(Err(error)) => error,
            Err(error) => error.to_string(),
        };
        let (broker, channel) = (completion.broker, T::CHANNEL);
        tracing::debug!(%broker, ?channel, %error, "inter-broker request failed");
        Some((items, None))
    }

    #[inline]
    pub(crate) fn next_timer(&self, now: Instant) -> Option<Instant> {
        if self.needs_flush {
            return Some(now);
        }
        Instant::earliest([self.flush_at, (!self.local.is_empty()).then_some(self.check_at)])
    }

    /// Asks shards to reply to overdue requests. The items stay in flight until the reply, so a
    /// retry within the node never overlaps the first attempt.
    pub(crate) fn on_time(&mut self, cx: &mut Context<'_>) {
        self.needs_flush |= self.flush_at.is_some_and(|at| at <= cx.now.mono);
        if cx.now.mono < self.check_at {
            return;
        }
        self.check_at = Instant::FAR_FUTURE;
        for (id, batch) in &mut self.local {
            if batch.deadline <= cx.now.mono {
                batch.deadline = cx.now.mono + T::timeout(&cx.setup.config);
                cx.request(batch.shard, *id, Request::Expire);
            }
            self.check_at = self.check_at.min(batch.deadline);
        }
    }

    fn has_capacity(
        &self,
        cx: &Context<'_>,
        client: &InterBrokerClient,
        destination: Destination,
    ) -> bool {
        match destination {
            Destination::Shard(shard) => {
                self.local_counts.get(&shard) < Some(&LOCAL_REQUESTS_MAX.count(cx.setup.tuning))
            }
            Destination::Broker(broker) => {
                client.has_idle_connection(T::CHANNEL, broker)
                    || self.spare_at(cx, client, destination).is_some_and(|at| at <= cx.now.mono)
            }
        }
    }

    /// From when the next request may use a spare connection, if there is one.
    fn spare_at(
        &self,
        cx: &Context<'_>,
        client: &InterBrokerClient,
        destination: Destination,
    ) -> Option<Instant> {
        let Destination::Broker(broker) = destination else { return None };
        let has_spare =
            T::is_relay(cx, broker) && client.has_spare_connection(cx, T::CHANNEL, broker);
        self.sent_at.get(&broker).filter(|_| has_spare).map(|at| *at + SPARE_DELAY)
    }

    fn send(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        destination: Destination,
        mut items: Vec<T>,
    ) {
        let timeout = T::timeout(&cx.setup.config);
        match destination {
            Destination::Shard(shard) => {
                let id = items[0].receiver().id(self.next_sequence);
                let deadline = cx.now.mono + timeout;
                self.next_sequence = self.next_sequence.wrapping_add(1);
                self.check_at = self.check_at.min(deadline);
                cx.request(shard, id, T::local_request(&mut items));
                *self.local_counts.entry(shard).or_default() += 1;
                self.local.insert(id, LocalBatch { shard, items, deadline });
            }
            Destination::Broker(broker) => {
                let request = T::remote_request(&mut items);
                let id = client.send_boxed(cx, T::CHANNEL, broker, request, timeout);
                self.remote.insert(id, items);
                self.sent_at.insert(broker, cx.now.mono);
            }
        }
    }
}
