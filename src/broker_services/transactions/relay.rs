//! Passes a node's items for one broker to one of its shards, the *relay*, which batches them on
//! its connections and returns each with its result (decision 0090).

use std::any::Any;

use base::{Duration, Instant, NodeId, ShardId, SortedMap, Token};
use broker_replicas::context::Context;
use broker_replicas::inter_broker::Channel;
use io_api::Tunable;
use protocol::ErrorCode;
use shard_messages::Request;

use crate::cluster::Destination;

/// A shard uses its own connections while a relay has this many of its items, or has returned none
/// for this long. The relay's core may be stalled, or its requests may wait for a slow partition.
pub(super) const RELAYED_MAX: Tunable = Tunable::new("relayed items", 1, 1_024);
pub(super) const SILENCE_MAX: Duration = Duration::from_millis(500);

/// The shard that sends a channel's requests to `broker`.
pub(super) fn relay_of(cx: &Context<'_>, channel: Channel, broker: NodeId) -> ShardId {
    let shards = u32::from(cx.setup.data_shards);
    let offset = if channel == Channel::Markers { 0 } else { shards / 2 };
    ShardId((broker.0.cast_unsigned().wrapping_add(offset) % shards) as u16)
}

/// What one shard sends another in a turn.
#[derive(Debug)]
pub(super) struct Parcel<T> {
    /// The sender's items, to be sent.
    pub(super) items: Vec<T>,
    /// The receiver's items, after one attempt.
    pub(super) results: Vec<(T, ErrorCode)>,
}

/// One channel's exchange with the other shards.
#[derive(Debug)]
pub(super) struct Relays<T> {
    unsent: SortedMap<ShardId, Parcel<T>>,
    /// How many of this shard's items each relay has, and since when it has returned none.
    relayed: SortedMap<ShardId, (usize, Instant)>,
}

impl<T> Default for Relays<T> {
    fn default() -> Self {
        Self { unsent: SortedMap::new(), relayed: SortedMap::new() }
    }
}

impl<T: Send + 'static> Relays<T> {
    /// Passes an item to its relay, or returns it if this shard has to send it.
    pub(super) fn offer(
        &mut self,
        cx: &Context<'_>,
        (channel, destination): (Channel, Destination),
        item: T,
    ) -> Option<T> {
        let Destination::Broker(broker) = destination else { return Some(item) };
        let (relay, now) = (relay_of(cx, channel, broker), cx.now.mono);
        if relay == cx.setup.shard {
            return Some(item);
        }
        let (count, silent_since) = self.relayed.entry(relay).or_insert((0, now));
        if *count >= RELAYED_MAX.count(cx.setup.tuning) || now >= *silent_since + SILENCE_MAX {
            return Some(item);
        }
        *count += 1;
        self.parcel(relay).items.push(item);
        None
    }

    /// Returns an item to the shard that it came from.
    pub(super) fn complete(&mut self, shard: ShardId, item: T, code: ErrorCode) {
        self.parcel(shard).results.push((item, code));
    }

    pub(super) fn receive(
        &mut self,
        now: Instant,
        from: ShardId,
        parcel: Box<dyn Any + Send>,
    ) -> Parcel<T> {
        let parcel: Parcel<T> = *parcel.downcast().expect("the same channel has sent it");
        if !parcel.results.is_empty() {
            let (count, _) = self.relayed.remove(&from).expect("the items were relayed");
            if count > parcel.results.len() {
                self.relayed.insert(from, (count - parcel.results.len(), now));
            }
        }
        parcel
    }

    pub(super) fn flush(&mut self, cx: &mut Context<'_>, wrap: fn(Box<dyn Any + Send>) -> Request) {
        if self.has_unsent() {
            for (shard, parcel) in std::mem::take(&mut self.unsent) {
                cx.request(shard, Token::NONE, wrap(Box::new(parcel)));
            }
        }
    }

    #[inline]
    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// How many of this shard's items are with relays.
    pub(super) fn len(&self) -> usize {
        self.relayed.values().map(|(count, _)| count).sum()
    }

    fn parcel(&mut self, to: ShardId) -> &mut Parcel<T> {
        self.unsent.entry(to).or_insert_with(|| Parcel { items: Vec::new(), results: Vec::new() })
    }
}
