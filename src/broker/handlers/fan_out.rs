//! Sends the parts of a request to the shards that own them, and gathers the outcomes.

use std::iter::Map;
use std::vec::IntoIter;

use base::{Duration, ShardId};
use group::GroupReply;
use intercom::{
    AppendPartition, AppendRequest, Appended, CoordinatorRequest, PartitionKey, PartitionOperation,
    Reply, Request,
};

use protocol::ErrorCode;

use crate::handlers::exchange::{Continuation, Exchange};

/// How long owners have, after a timeout, to report the partitions that did succeed.
const EXPIRY_GRACE: Duration = Duration::from_millis(200);

/// The part of a request that concerns one partition.
pub trait Part: Sized + 'static {
    type Outcome: 'static;

    /// The message that carries one owner's parts.
    fn request(parts: Vec<Self>) -> Request;

    /// The outcomes in an owner's reply, in the order of its parts.
    fn outcomes(reply: Reply) -> Vec<Self::Outcome>;

    /// The outcome of a part whose owner did not reply in time.
    fn timed_out() -> Self::Outcome {
        unreachable!("its handler sets no timeout")
    }
}

/// Implements [`Part`] for a pair of `Request` and `Reply` variants.
macro_rules! part {
    ($part:ty => $outcome:ty, $kind:ident) => {
        impl Part for $part {
            type Outcome = $outcome;

            fn request(parts: Vec<Self>) -> Request {
                Request::$kind(parts)
            }

            fn outcomes(reply: Reply) -> Vec<$outcome> {
                let Reply::$kind(outcomes) = reply else { base::unexpected(&reply) };
                outcomes
            }
        }
    };
}

part!(CoordinatorRequest<group::GroupCall> => GroupReply, Group);
part!(CoordinatorRequest<txn::Request> => txn::Response, Transaction);
part!(intercom::RemotePartition => Result<base::Offset, ErrorCode>, EndOffsets);
part!(CoordinatorRequest<share_state::Request> => share_state::Response, ShareState);

/// An operation for the receiver's persister, which finds its coordinator.
impl Part for share_state::Request {
    type Outcome = share_state::Response;

    fn request(parts: Vec<Self>) -> Request {
        Request::SharePersister(parts)
    }

    fn outcomes(reply: Reply) -> Vec<Self::Outcome> {
        CoordinatorRequest::<Self>::outcomes(reply)
    }
}

impl<O: PartitionOperation> Part for (PartitionKey, O) {
    type Outcome = Result<O::Output, ErrorCode>;

    fn request(parts: Vec<Self>) -> Request {
        Request::Partitions(parts.into_iter().map(|(key, it)| (key, it.into())).collect())
    }

    fn outcomes(reply: Reply) -> Vec<Self::Outcome> {
        let Reply::Partitions(results) = reply else { base::unexpected(&reply) };
        results.into_iter().map(|result| result.map(O::output)).collect()
    }

    fn timed_out() -> Self::Outcome {
        Err(ErrorCode::REQUEST_TIMED_OUT)
    }
}

impl Part for AppendPartition {
    type Outcome = Appended;

    fn request(partitions: Vec<Self>) -> Request {
        Request::Append(AppendRequest { partitions })
    }

    fn outcomes(reply: Reply) -> Vec<Appended> {
        let Reply::Append(result) = reply else { base::unexpected(&reply) };
        result.partitions
    }

    fn timed_out() -> Appended {
        Appended::rejected(ErrorCode::REQUEST_TIMED_OUT, None)
    }
}

/// A part with its owner, or its outcome if it failed on the home shard.
pub type Route<P> = Result<(ShardId, P), <P as Part>::Outcome>;

/// Sends labelled parts to their owners. `finish` gets the outcomes in the same order.
pub fn fan_out<L: 'static, P: Part>(
    exchange: &mut Exchange<'_>,
    parts: impl IntoIterator<Item = (L, Route<P>)>,
    finish: impl FnOnce(&mut Exchange<'_>, Outcomes<L, P::Outcome>) + 'static,
) {
    let (mut routed, parts) = (Routed::default(), parts.into_iter());
    routed.slots.reserve_exact(parts.size_hint().0);
    for (label, route) in parts {
        routed.add(label, route);
    }
    routed.send(exchange, finish);
}

/// [`fan_out`] for partitions that are grouped by topic. `route_partition` returns a partition's
/// index and route.
pub fn fan_out_topics<N: 'static, Q, P: Part>(
    exchange: &mut Exchange<'_>,
    topics: impl IntoIterator<Item = (N, Vec<Q>)>,
    route_partition: impl Fn(&Exchange<'_>, &N, Q) -> (i32, Route<P>),
    finish: impl FnOnce(&mut Exchange<'_>, TopicOutcomes<N, P::Outcome>) + 'static,
) {
    let mut routed = Routed::default();
    let mut names = Vec::new();
    for (name, partitions) in topics {
        routed.slots.reserve(partitions.len());
        let count = partitions.len();
        for partition in partitions {
            let (index, route) = route_partition(exchange, &name, partition);
            routed.add(index, route);
        }
        names.push((name, count));
    }
    routed.send(exchange, move |exchange, outcomes| {
        finish(exchange, TopicOutcomes { names, outcomes });
    });
}

/// Labelled outcomes, in request order.
pub(super) type Outcomes<L, T> = Map<IntoIter<(L, Slot<T>)>, fn((L, Slot<T>)) -> (L, T)>;

/// Outcomes grouped by topic, in request order.
pub struct TopicOutcomes<N, T> {
    /// The topics, and how many partitions each has.
    names: Vec<(N, usize)>,
    /// The partitions of all topics, by index.
    outcomes: Outcomes<i32, T>,
}

impl<N, T> TopicOutcomes<N, T> {
    /// Builds the topics of the response.
    pub fn into_topics<R, Topic>(
        mut self,
        mut row: impl FnMut(i32, T) -> R,
        topic: impl Fn(N, Vec<R>) -> Topic,
    ) -> Vec<Topic> {
        let topics = self.names.into_iter().map(|(name, count)| {
            let outcomes = self.outcomes.by_ref().take(count);
            topic(name, outcomes.map(|(index, outcome)| row(index, outcome)).collect())
        });
        topics.collect()
    }
}

/// The state of one part.
pub enum Slot<T> {
    Sent(ShardId),
    Done(T),
}

/// The parts of a request, grouped by owner.
struct Routed<L, P: Part> {
    slots: Vec<(L, Slot<P::Outcome>)>,
    /// Sorted by owner.
    by_owner: Vec<(ShardId, Vec<P>)>,
}

impl<L, P: Part> Default for Routed<L, P> {
    fn default() -> Self {
        Self { slots: Vec::new(), by_owner: Vec::new() }
    }
}

impl<L: 'static, P: Part> Routed<L, P> {
    /// Adds the next part of the request.
    fn add(&mut self, label: L, route: Route<P>) {
        let slot = match route {
            Ok((owner, part)) => {
                match self.by_owner.binary_search_by_key(&owner, |(owner, _)| *owner) {
                    Ok(index) => self.by_owner[index].1.push(part),
                    Err(index) => self.by_owner.insert(index, (owner, vec![part])),
                }
                Slot::Sent(owner)
            }
            Err(outcome) => Slot::Done(outcome),
        };
        self.slots.push((label, slot));
    }

    fn send(
        self,
        exchange: &mut Exchange<'_>,
        finish: impl FnOnce(&mut Exchange<'_>, Outcomes<L, P::Outcome>) + 'static,
    ) {
        let owners_left = self.by_owner.len();
        for (owner, parts) in self.by_owner {
            exchange.send(owner, P::request(parts));
        }
        // This shard's own parts are handled later in this step, so they wait too.
        let replies = Replies::<L, P> { slots: self.slots, owners_left };
        Box::new(FanOut { replies, finish }).advance(exchange);
    }
}

/// The outcomes so far.
struct Replies<L, P: Part> {
    slots: Vec<(L, Slot<P::Outcome>)>,
    owners_left: usize,
}

impl<L, P: Part> Replies<L, P> {
    /// Records one owner's outcomes.
    ///
    /// # Panics
    /// If their number differs from that of its parts.
    fn take(&mut self, from: ShardId, outcomes: Vec<P::Outcome>) {
        let is_from_sender =
            |slot: &Slot<P::Outcome>| matches!(slot, Slot::Sent(owner) if *owner == from);
        let mut open = self.slots.iter_mut().filter(|(_, slot)| is_from_sender(slot));
        for outcome in outcomes {
            let (_, slot) = open.next().expect("an owner returned too many outcomes");
            *slot = Slot::Done(outcome);
        }
        assert!(open.next().is_none(), "an owner returned too few outcomes");
        self.owners_left -= 1;
    }

    /// All outcomes.
    ///
    /// # Panics
    /// If one is missing.
    fn into_outcomes(self) -> Outcomes<L, P::Outcome> {
        self.slots.into_iter().map(|(label, slot)| match slot {
            Slot::Done(outcome) => (label, outcome),
            Slot::Sent(owner) => unreachable!("{owner} has not replied yet"),
        })
    }
}

/// A request that waits for the owners of its parts.
struct FanOut<L, P: Part, F> {
    replies: Replies<L, P>,
    finish: F,
}

impl<L, P, F> Continuation for FanOut<L, P, F>
where
    L: 'static,
    P: Part,
    F: FnOnce(&mut Exchange<'_>, Outcomes<L, P::Outcome>) + 'static,
{
    fn on_reply(mut self: Box<Self>, exchange: &mut Exchange<'_>, from: ShardId, reply: Reply) {
        self.replies.take(from, P::outcomes(reply));
        self.advance(exchange);
    }

    fn on_timeout(mut self: Box<Self>, exchange: &mut Exchange<'_>) {
        if exchange.expire() {
            exchange.set_timer(exchange.cx.now.mono + EXPIRY_GRACE);
            return exchange.wait(self);
        }
        for (_, slot) in &mut self.replies.slots {
            if matches!(slot, Slot::Sent(_)) {
                *slot = Slot::Done(P::timed_out());
            }
        }
        self.replies.owners_left = 0;
        self.advance(exchange);
    }
}

impl<L, P, F> FanOut<L, P, F>
where
    L: 'static,
    P: Part,
    F: FnOnce(&mut Exchange<'_>, Outcomes<L, P::Outcome>) + 'static,
{
    fn advance(self: Box<Self>, exchange: &mut Exchange<'_>) {
        if self.replies.owners_left == 0 {
            let Self { replies, finish } = *self;
            finish(exchange, replies.into_outcomes());
        } else {
            exchange.wait(self);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::{Offset, PartitionIndex, TopicId};
    use intercom::DeleteRecords;

    type DeletePartition = (PartitionKey, DeleteRecords);

    fn part(offset: i64) -> DeletePartition {
        let key = PartitionKey { topic: TopicId::ZERO, partition: PartitionIndex(0) };
        (key, DeleteRecords { before: Offset(offset) })
    }

    fn deleted(part: &DeletePartition) -> Result<Offset, ErrorCode> {
        Ok(part.1.before)
    }

    #[test]
    fn outcomes_come_in_the_order_and_shape_of_the_request() {
        let mut routed = Routed::<i32, DeletePartition>::default();
        for (index, owner) in [1, 0, 1].into_iter().enumerate() {
            routed.add(index as i32, Ok((ShardId(owner), part(index as i64 * 10))));
        }
        let error = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        routed.add(7, Err(Err(error)));
        let owners_left = routed.by_owner.len();
        let mut replies = Replies::<i32, DeletePartition> { slots: routed.slots, owners_left };
        for (owner, parts) in routed.by_owner.into_iter().rev() {
            replies.take(owner, parts.iter().map(deleted).collect());
        }
        assert_eq!(replies.owners_left, 0);
        let names = vec![("a", 2), ("b", 0), ("c", 2)];
        let outcomes = TopicOutcomes { names, outcomes: replies.into_outcomes() };
        let rows = outcomes.into_topics(
            |index, deleted| (index, deleted.map_or(-1, |offset| offset.0)),
            |name, rows| (name, rows),
        );
        let expected = [("a", vec![(0, 0), (1, 10)]), ("b", vec![]), ("c", vec![(2, 20), (7, -1)])];
        assert_eq!(rows, expected);
    }

    #[test]
    #[should_panic(expected = "too few outcomes")]
    fn an_owner_that_leaves_something_out_is_a_bug() {
        let slots = vec![((), Slot::Sent(ShardId(0))), ((), Slot::Sent(ShardId(0)))];
        let mut replies = Replies::<(), DeletePartition> { slots, owners_left: 1 };
        replies.take(ShardId(0), vec![deleted(&part(1))]);
    }
}
