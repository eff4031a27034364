//! Sends requests to the coordinator of each group's partition of the offsets topic.

use std::marker::PhantomData;

use acl::{Operation, Resource};
use base::PartitionIndex;
use broker_replicas::topics::OFFSETS_TOPIC;
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::fan_out::{Route, fan_out};
use broker_shard::handlers::stages::next_stage;
use group::{GroupEnvelope, GroupReply, GroupRequest};
use network::RequestError;
use protocol::{ErrorCode, Str};
use shard_messages::CoordinatorRequest;
use shard_messages::typed::TypedRequest;

/// A request of type `Q` with its coordinator's shard, or its reply if it has failed already.
pub(crate) struct GroupRoute<Q>(Route<CoordinatorRequest<GroupEnvelope>>, PhantomData<Q>);

impl<Q: TypedRequest<GroupRequest>> GroupRoute<Q> {
    pub(crate) fn to_group(exchange: &Exchange<'_>, group: &str, request: Q) -> Self {
        let choose = |count| PartitionIndex(group::coordinator_partition(group, count));
        Self(route(exchange, &choose, request.pack()), PhantomData)
    }

    pub(crate) fn to_partition(exchange: &Exchange<'_>, index: PartitionIndex, request: Q) -> Self {
        Self(route(exchange, &|_| index, request.pack()), PhantomData)
    }

    pub(crate) fn failed(exchange: &Exchange<'_>, request: Q, code: ErrorCode) -> Self {
        Self(Err(rejection(request.pack(), exchange.request().version, code)), PhantomData)
    }

    /// One part per coordinator, and a failed one for groups on which the client lacks `operation`.
    pub(crate) fn to_authorized(
        exchange: &Exchange<'_>,
        operation: Operation,
        groups: Vec<Str>,
        request: impl Fn(Vec<Str>) -> Q,
    ) -> Vec<Self> {
        let is_allowed = |group: &Str| exchange.access().allows(operation, Resource::Group, group);
        let (allowed, denied): (Vec<_>, _) = groups.into_iter().partition(is_allowed);
        // Without the topic every group is rejected, whichever partition it maps to.
        let partitions = exchange.cx.partition_count(OFFSETS_TOPIC).max(1);
        group::by_partition(&allowed, partitions)
            .into_iter()
            .map(|(index, ids)| Self::to_partition(exchange, PartitionIndex(index), request(ids)))
            .chain([Self::failed(exchange, request(denied), Resource::Group.error())])
            .collect()
    }
}

/// Sends a request for one group. A large reply reaches `finish` in a later turn. A `finish` that
/// captures nothing needs no allocation.
pub(crate) fn send_to_group<Q: TypedRequest<GroupRequest>>(
    exchange: &mut Exchange<'_>,
    group: &str,
    request: Q,
    finish: impl FnOnce(&mut Exchange<'_>, Q::Reply) + 'static,
) {
    let finish = |exchange: &mut Exchange<'_>, reply: GroupReply| {
        next_stage(exchange, reply.entries(), |exchange| finish(exchange, Q::unpack(reply)));
    };
    let (owner, part) = match GroupRoute::to_group(exchange, group, request).0 {
        Ok(route) => route,
        Err(reply) => return finish(exchange, reply),
    };
    let mut parts = exchange.cx.mail.spares.groups.requests.take();
    parts.reserve_exact(1);
    parts.push(part);
    exchange.send_and_wait(owner, parts, |exchange, mut replies| {
        let reply = replies.pop().expect("a part has a reply");
        exchange.cx.mail.spares.groups.replies.recycle(replies);
        finish(exchange, reply);
    });
}

/// Sends the parts. `finish` gets their replies in order, in a later turn if they are large.
pub(crate) fn send_all<Q: TypedRequest<GroupRequest>>(
    exchange: &mut Exchange<'_>,
    parts: Vec<GroupRoute<Q>>,
    finish: impl FnOnce(&mut Exchange<'_>, &mut dyn Iterator<Item = Q::Reply>) + 'static,
) {
    fan_out(exchange, parts.into_iter().map(|part| ((), part.0)), |exchange, outcomes| {
        let replies = Vec::from_iter(outcomes.map(|((), reply)| reply));
        let entries = replies.iter().map(GroupReply::entries).sum();
        next_stage(exchange, entries, |it| finish(it, &mut replies.into_iter().map(Q::unpack)));
    });
}

pub(crate) fn error_reply<Q: TypedRequest<GroupRequest>>(
    request: Q,
    error: &RequestError,
) -> Q::Reply {
    Q::unpack(rejection(request.pack(), error.version, error.code))
}

fn rejection(request: GroupRequest, version: i16, code: ErrorCode) -> GroupReply {
    let (client_id, client_host) = Default::default();
    GroupEnvelope { client_id, client_host, version, frame_bytes: 0, request }.error_reply(code)
}

#[expect(clippy::result_large_err, reason = "an error is the whole response, moved once")]
fn route(
    exchange: &Exchange<'_>,
    choose: &dyn Fn(i32) -> PartitionIndex,
    request: GroupRequest,
) -> Route<CoordinatorRequest<GroupEnvelope>> {
    let context = exchange.request();
    let (client, version, frame_bytes) = (&context.client, context.version, context.bytes);
    let Ok((key, owner)) = exchange.locate_with(OFFSETS_TOPIC, choose) else {
        return Err(rejection(request, version, ErrorCode::NOT_COORDINATOR));
    };
    let (client_id, client_host) = (client.id.clone().unwrap_or_default(), client.host.clone());
    let request = GroupEnvelope { client_id, client_host, version, frame_bytes, request };
    Ok((owner, CoordinatorRequest { key, request }))
}
