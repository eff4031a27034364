//! Sends the parts of a request to the shards that own them, and gathers the outcomes.

use acl::Access;
use base::{Duration, PartitionIndex, ShardId};
use protocol::{ErrorCode, Request};
use shard_messages::typed::TypedRequest;
use shard_messages::{CoordinatorRequest, Operation, OperationOutput, PartitionKey};

use crate::handlers::exchange::offload::{compute, is_large, offload};
use crate::handlers::exchange::{Continuation, Exchange};
use crate::handlers::gather::{Gather, Outcomes};
use crate::handlers::routes;

/// How long owners have, after a timeout, to report the partitions that did succeed.
const EXPIRY_GRACE: Duration = Duration::from_millis(200);

/// An owner gets further parts only after it has replied to this many, because it accepts and
/// returns a message in one step. It is far more than a shard has replicas, so it takes repeats.
const PARTS_PER_MESSAGE: usize = 65_536;

/// The part of a request that concerns one partition.
pub trait Part: Sized + 'static {
    type Outcome: 'static;
    /// The request that carries one owner's parts. Its reply has their outcomes in order.
    type Batch: From<Vec<Self>> + TypedRequest<Reply = Vec<Self::Outcome>>;

    /// The outcome of a part whose owner did not reply in time.
    fn timed_out() -> Self::Outcome {
        unreachable!("its handler sets no timeout")
    }
}

impl<Q: 'static, T: 'static> Part for CoordinatorRequest<Q>
where
    Vec<Self>: TypedRequest<Reply = Vec<T>>,
{
    type Outcome = T;
    type Batch = Vec<Self>;
}

impl Part for shard_messages::RemotePartition {
    type Outcome = Result<base::Offset, ErrorCode>;
    type Batch = Vec<Self>;
}

/// An operation for the receiver's persister, which finds its coordinator.
impl Part for share_state::Request {
    type Outcome = share_state::Response;
    type Batch = Vec<Self>;
}

impl<O: TypedRequest<Operation>> Part for (PartitionKey, O) {
    type Outcome = Result<O::Reply, ErrorCode>;
    type Batch = Vec<Self>;

    fn timed_out() -> Self::Outcome {
        Err(ErrorCode::REQUEST_TIMED_OUT)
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
    let (mut routed, parts) = (Gather::default(), parts.into_iter());
    routed.reserve(parts.size_hint().0);
    for (label, route) in parts {
        routed.add(label, route, Vec::new);
    }
    send(exchange, routed, finish);
}

/// [`fan_out`] for a request with one part and no timeout.
pub fn send_one<P: Part>(
    exchange: &mut Exchange<'_>,
    route: Route<P>,
    finish: impl FnOnce(&mut Exchange<'_>, P::Outcome) + 'static,
) {
    match route {
        Ok((owner, part)) => {
            exchange.send_and_wait(owner, P::Batch::from(vec![part]), |exchange, mut outcomes| {
                finish(exchange, outcomes.pop().expect("a part has an outcome"))
            });
        }
        Err(outcome) => finish(exchange, outcome),
    }
}

/// The key and the owning shard of a local replica.
pub type Location = (PartitionKey, ShardId);
/// Finds it by the topic's name.
pub type Locate<'a> = &'a dyn Fn(&str, PartitionIndex) -> Result<Location, ErrorCode>;

/// [`fan_out`] for partitions that are grouped by topic. `route_partition` returns a partition's
/// index, its location and its operation. It runs on another thread if they are many.
pub fn fan_out_topics<N: Send + 'static, Q: Send + 'static, O: TypedRequest<Operation>>(
    exchange: &mut Exchange<'_>,
    topics: Vec<(N, Vec<Q>)>,
    route_partition: impl Fn(Locate<'_>, &N, &Q) -> (i32, Result<(Location, O), ErrorCode>)
    + Send
    + 'static,
    finish: impl FnOnce(&mut Exchange<'_>, TopicOutcomes<N, Q, O::Reply>) + 'static,
) {
    let count = topics.iter().map(|(_, partitions)| partitions.len()).sum();
    let route_all = move |locate: Locate<'_>, topics: &[(N, Vec<Q>)]| {
        let mut routed = Gather::default();
        routed.reserve(count);
        for (topic, partitions) in topics {
            for partition in partitions {
                let (index, route) = route_partition(locate, topic, partition);
                let route = route.map(|((key, owner), it)| (owner, (key, it.pack())));
                routed.add(index, route.map_err(Err), Vec::new);
            }
        }
        routed
    };
    let send_all = |exchange: &mut Exchange<'_>, routed, topics| {
        send::<_, (PartitionKey, Operation), _>(exchange, routed, |exchange, outcomes| {
            finish(exchange, TopicOutcomes { topics, outcomes, unpack: O::unpack });
        });
    };
    if !is_large(exchange, count) {
        let routed = route_all(&|topic, index| exchange.locate(topic, index), &topics);
        return send_all(exchange, routed, topics);
    }
    let view = exchange.cx.view.expect("there is an image before there are connections").clone();
    let (node, timer) = (exchange.cx.setup.node, exchange.timer());
    let work = move |_: Access<'_>| {
        let locate = |name: &str, index| {
            let topic = view.image.topic_by_name(name);
            view.locate(node, topic.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?, index)
        };
        (route_all(&locate, &topics), route_all, topics, view)
    };
    offload(exchange, count, work, move |exchange, (mut routed, route_all, topics, view)| {
        // A partition's former owner forwards its parts only until this shard has the new view.
        if exchange.cx.view.is_some_and(|new| routes::may_differ(&view, new)) {
            routed = route_all(&|topic, index| exchange.locate(topic, index), &topics);
        }
        // It may have expired unnoticed during the computation.
        timer.into_iter().for_each(|at| exchange.set_timer(at));
        send_all(exchange, routed, topics);
    });
}

/// Outcomes grouped by topic, in request order.
pub struct TopicOutcomes<N, Q, T> {
    /// The request, which is freed where the response is built.
    topics: Vec<(N, Vec<Q>)>,
    /// The partitions of all topics, by index.
    outcomes: Outcomes<i32, Result<OperationOutput, ErrorCode>>,
    unpack: fn(OperationOutput) -> T,
}

impl<N: Send + 'static, Q: Send + 'static, T: 'static> TopicOutcomes<N, Q, T> {
    /// Responds with what `build` makes of them, on another thread if they are many.
    pub fn respond<R: Request>(
        self,
        exchange: &mut Exchange<'_>,
        build: impl FnOnce(Self) -> R::Response + Send + 'static,
    ) {
        let elements = self.topics.len() + self.outcomes.len();
        compute(exchange, elements, |_| build(self), |it, response| it.respond::<R>(response));
    }

    /// Builds the topics of the response.
    pub fn into_topics<R, Topic>(
        mut self,
        mut row: impl FnMut(i32, Result<T, ErrorCode>) -> R,
        topic: impl Fn(N, Vec<R>) -> Topic,
    ) -> Vec<Topic> {
        let topics = self.topics.into_iter().map(|(name, partitions)| {
            let outcomes = self.outcomes.by_ref().take(partitions.len());
            topic(name, outcomes.map(|(index, it)| row(index, it.map(self.unpack))).collect())
        });
        topics.collect()
    }
}

fn send<L: 'static, P: Part, F: FnOnce(&mut Exchange<'_>, Outcomes<L, P::Outcome>) + 'static>(
    exchange: &mut Exchange<'_>,
    mut replies: Gather<L, P, P::Outcome>,
    finish: F,
) {
    for (owner, parts) in replies.take_pieces(PARTS_PER_MESSAGE) {
        exchange.send::<FanOut<L, P, F>>(owner, parts.into());
    }
    // This shard's own parts are handled later in this step, so they wait too.
    Box::new(FanOut { replies, finish }).advance(exchange);
}

/// The first timeout of a request tells its owners to reply now. The second fails what is left.
pub(super) fn time_out<L, P, T>(
    exchange: &mut Exchange<'_>,
    replies: &mut Gather<L, P, T>,
    outcome: fn() -> T,
) {
    if exchange.expire() {
        exchange.set_timer(exchange.cx.now.mono + EXPIRY_GRACE);
    } else {
        replies.fail_rest(outcome);
    }
}

/// A request that waits for the owners of its parts.
struct FanOut<L, P: Part, F> {
    replies: Gather<L, P, P::Outcome>,
    finish: F,
}

impl<L, P, F> Continuation for FanOut<L, P, F>
where
    L: 'static,
    P: Part,
    F: FnOnce(&mut Exchange<'_>, Outcomes<L, P::Outcome>) + 'static,
{
    type Request = P::Batch;

    fn on_reply(
        mut self: Box<Self>,
        exchange: &mut Exchange<'_>,
        from: ShardId,
        mut reply: Vec<P::Outcome>,
    ) {
        self.replies.on_reply(from, &mut reply);
        let parts = self.replies.take_piece(from, PARTS_PER_MESSAGE);
        if !parts.is_empty() {
            exchange.send::<Self>(from, parts.into());
        }
        self.advance(exchange);
    }

    fn on_timeout(mut self: Box<Self>, exchange: &mut Exchange<'_>) {
        time_out(exchange, &mut self.replies, P::timed_out);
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
        if self.replies.is_complete() {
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
    use base::{Offset, TopicId};
    use shard_messages::DeleteRecords;

    type DeletePartition = (PartitionKey, DeleteRecords);

    fn part(offset: i64) -> DeletePartition {
        let key = PartitionKey { topic: TopicId::ZERO, partition: PartitionIndex(0) };
        (key, DeleteRecords { before: Offset(offset) })
    }

    fn deleted(part: &DeletePartition) -> Result<OperationOutput, ErrorCode> {
        Ok(OperationOutput::DeleteRecords(part.1.before))
    }

    #[test]
    fn outcomes_come_in_the_order_and_shape_of_the_request() {
        let mut routed = Gather::default();
        for (index, owner) in [1, 0, 1].into_iter().enumerate() {
            routed.add(index as i32, Ok((ShardId(owner), part(index as i64 * 10))), Vec::new);
        }
        let error = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        routed.add(7, Err(Err(error)), Vec::new);
        for (owner, parts) in Vec::from_iter(routed.take_parts()).into_iter().rev() {
            assert!(!routed.is_complete());
            routed.on_reply(owner, &mut parts.iter().map(deleted).collect());
        }
        assert!(routed.is_complete());
        let topics = vec![("a", vec![(); 2]), ("b", vec![]), ("c", vec![(); 2])];
        let unpack = <DeleteRecords as TypedRequest<Operation>>::unpack;
        let outcomes = TopicOutcomes { topics, outcomes: routed.into_outcomes(), unpack };
        let rows = outcomes.into_topics(
            |index, deleted| (index, deleted.map_or(-1, |offset| offset.0)),
            |name, rows| (name, rows),
        );
        let expected = [("a", vec![(0, 0), (1, 10)]), ("b", vec![]), ("c", vec![(2, 20), (7, -1)])];
        assert_eq!(rows, expected);
    }

    #[test]
    fn an_owner_with_too_many_parts_gets_them_in_pieces() {
        let mut routed = Gather::default();
        for (offset, owner) in [0, 1, 0, 0, 0, 0].into_iter().enumerate() {
            routed.add((), Ok((ShardId(owner), part(offset as i64))), Vec::new);
        }
        let (mut sent, mut sizes) = (Vec::from_iter(routed.take_pieces(2)), Vec::new());
        while !routed.is_complete() {
            let (owner, parts) = sent.remove(0);
            sizes.push(parts.len());
            routed.on_reply(owner, &mut parts.iter().map(deleted).collect());
            sent.extend(Some((owner, routed.take_piece(owner, 2))).filter(|it| !it.1.is_empty()));
        }
        assert_eq!(sizes, [2, 1, 2, 1]);
        let unpack = <DeleteRecords as TypedRequest<Operation>>::unpack;
        let offsets = routed.into_outcomes().map(|((), it)| unpack(it.unwrap()).0);
        assert!(offsets.eq(0..6));
    }

    #[test]
    #[should_panic(expected = "too few outcomes")]
    fn an_owner_that_leaves_something_out_is_a_bug() {
        let mut replies = Gather::default();
        (0..2).for_each(|it| replies.add((), Ok((ShardId(0), part(it))), Vec::new));
        replies.take_parts().for_each(drop);
        replies.on_reply(ShardId(0), &mut vec![deleted(&part(1))]);
    }
}
