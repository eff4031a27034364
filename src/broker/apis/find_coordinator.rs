//! FindCoordinator: which broker leads the partition that a group belongs to.

use base::{Duration, PartitionIndex, ShardId, Token};
use group::CoordinatorNode;
use intercom::Reply;
use protocol::{DecodeError, ErrorCode, FindCoordinatorRequest, RequestFrame, Str};

use crate::shard::{Io, Shard, Waiting};
use crate::topics::OFFSETS_TOPIC;

/// `key_type` of groups.
const GROUP: i8 = 0;
/// How long a request waits for the offsets topic. Waiting spares the first consumer of a cluster
/// its retry backoff.
const CREATION_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) fn start(
    shard: &mut Shard,
    io: &mut Io<'_>,
    call: Token,
    frame: &RequestFrame,
) -> Result<(), DecodeError> {
    let request: FindCoordinatorRequest = frame.body()?;
    if request.key_type == GROUP && shard.offsets_partitions() == 0 {
        shard.auto_create(io, call, None, [OFFSETS_TOPIC]);
        shard.wait(call, Box::new(AwaitingOffsetsTopic(request)));
        shard.set_timer(call, io.now.mono + CREATION_TIMEOUT);
        shard.await_view(call);
    } else {
        respond(shard, io, call, frame.version, &request);
    }
    Ok(())
}

/// A request that waits until the offsets topic is in the image, or cannot be created.
#[derive(Debug)]
struct AwaitingOffsetsTopic(FindCoordinatorRequest);

impl Waiting for AwaitingOffsetsTopic {
    fn answered(self: Box<Self>, _: &mut Shard, _: &mut Io<'_>, _: Token, _: ShardId, _: Reply) {
        unreachable!("FindCoordinator sends no request to a shard");
    }

    fn view_changed(self: Box<Self>, shard: &mut Shard, io: &mut Io<'_>, call: Token) {
        if shard.offsets_partitions() > 0 || shard.auto_creation.has_failed(OFFSETS_TOPIC) {
            return respond(shard, io, call, shard.head(call).version, &self.0);
        }
        shard.await_view(call);
        shard.wait(call, self);
    }

    fn timed_out(self: Box<Self>, shard: &mut Shard, io: &mut Io<'_>, call: Token) {
        respond(shard, io, call, shard.head(call).version, &self.0);
    }
}

fn respond(
    shard: &mut Shard,
    io: &mut Io<'_>,
    call: Token,
    version: i16,
    request: &FindCoordinatorRequest,
) {
    // Where the topic could not be made, its first partition is not there either.
    let partitions = shard.offsets_partitions().max(1);
    let response = group::find_coordinator(request, version, partitions, &|partition| {
        coordinator(shard, call, PartitionIndex(partition))
    });
    shard.respond::<FindCoordinatorRequest>(io, call, &response);
}

/// The broker that leads a partition of the offsets topic.
fn coordinator(
    shard: &Shard,
    call: Token,
    partition: PartitionIndex,
) -> Result<CoordinatorNode, ErrorCode> {
    let image = shard.view.as_ref().map(|view| &view.image);
    let found = image.and_then(|image| {
        let leader = image.topic_by_name(OFFSETS_TOPIC)?.partition(partition)?.leader;
        let broker = image.broker(leader).filter(|broker| !broker.fenced)?;
        let endpoint = broker.endpoint(shard.listener_of(call))?;
        let host = Str::from(&*endpoint.host);
        Some(CoordinatorNode { id: broker.id.0, host, port: i32::from(endpoint.port) })
    });
    found.ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)
}
