//! FindCoordinator: which broker leads the partition that a group belongs to.

use base::{Duration, PartitionIndex};
use group::CoordinatorNode;
use network::{RequestError, descriptor};
use protocol::{
    DecodeError, ErrorCode, FindCoordinatorRequest, FindCoordinatorResponse, RequestFrame, Str,
};

use super::Api;
use crate::handlers::exchange::{Continuation, Exchange};
use crate::topics::OFFSETS_TOPIC;

/// `key_type` of groups.
const GROUP: i8 = 0;
/// How long a request waits for the offsets topic. Waiting spares the first consumer of a cluster
/// its retry backoff.
const CREATION_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) const API: Api = Api {
    descriptor: descriptor!(
        FindCoordinatorRequest, Local, Group,
        [Describe on Group, Describe on TransactionalId], error_response
    ),
    handle,
};

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let request: FindCoordinatorRequest = frame.body()?;
    if request.key_type == GROUP && exchange.cx.partition_count(OFFSETS_TOPIC) == 0 {
        exchange.auto_create(None, [OFFSETS_TOPIC]);
        exchange.wait(Box::new(AwaitingOffsetsTopic(request)));
        exchange.set_timer(exchange.cx.now.mono + CREATION_TIMEOUT);
        exchange.await_metadata();
    } else {
        respond(exchange, frame.version, &request);
    }
    Ok(())
}

/// A request that waits until the offsets topic is in the image, or cannot be created.
#[derive(Debug)]
struct AwaitingOffsetsTopic(FindCoordinatorRequest);

impl Continuation for AwaitingOffsetsTopic {
    fn on_metadata(self: Box<Self>, exchange: &mut Exchange<'_>) {
        if exchange.cx.partition_count(OFFSETS_TOPIC) > 0
            || exchange.caches.topic_creator.has_failed(OFFSETS_TOPIC)
        {
            return respond(exchange, exchange.request().version, &self.0);
        }
        exchange.await_metadata();
        exchange.wait(self);
    }

    fn on_timeout(self: Box<Self>, exchange: &mut Exchange<'_>) {
        respond(exchange, exchange.request().version, &self.0);
    }
}

fn respond(exchange: &mut Exchange<'_>, version: i16, request: &FindCoordinatorRequest) {
    // Where the topic could not be made, its first partition is not there either.
    let partitions = exchange.cx.partition_count(OFFSETS_TOPIC).max(1);
    let response = group::find_coordinator(request, version, partitions, &|partition| {
        coordinator(exchange, PartitionIndex(partition))
    });
    exchange.respond::<FindCoordinatorRequest>(&response);
}

/// The broker that leads a partition of the offsets topic.
fn coordinator(
    exchange: &Exchange<'_>,
    partition: PartitionIndex,
) -> Result<CoordinatorNode, ErrorCode> {
    let image = exchange.cx.image;
    let found = image.and_then(|image| {
        let leader = image.topic_by_name(OFFSETS_TOPIC)?.partition(partition)?.leader;
        let broker = image.broker(leader).filter(|broker| !broker.fenced)?;
        let endpoint = broker.endpoint(exchange.listener())?;
        let host = Str::from(&*endpoint.host);
        Some(CoordinatorNode { id: broker.id.0, host, port: i32::from(endpoint.port) })
    });
    found.ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)
}

fn error_response(
    request: FindCoordinatorRequest,
    error: &RequestError,
) -> FindCoordinatorResponse {
    group::find_coordinator(&request, error.version, 1, &|_| Err(error.code))
}
