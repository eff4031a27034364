//! Waits until the shard's image has everything that the controller has committed so far.
//!
//! A deposed controller can still answer reads, so the barrier is a write. It allocates a block of
//! producer ids: Kafka's controller also grants that to any broker, and the image shows it.

use base::{Duration, Instant, ProducerId};
use broker_replicas::context::Context;
use shard_messages::typed::{AllocateProducerIds, TypedRequest};
use shard_messages::{QuorumRequest, Reply, ReplyReceiver};

/// How long the image may lag behind the controller's response.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Barrier {
    /// After the response: the block's first id unless it was refused, and the deadline.
    awaited: Option<(Option<ProducerId>, Instant)>,
}

impl Barrier {
    pub(super) fn begin(&mut self, cx: &mut Context<'_>) {
        self.awaited = None;
        let id = ReplyReceiver::ImageBarrier.id(0);
        cx.request(cx.setup.quorum, id, Box::new(QuorumRequest::AllocateProducerIds).pack());
    }

    pub(super) fn on_reply(&mut self, now: Instant, reply: Reply) {
        let block = AllocateProducerIds::unpack(*Box::<QuorumRequest>::unpack(reply));
        self.awaited = Some(block.map_or((None, now), |block| (Some(block.first), now + TIMEOUT)));
    }

    /// Whether the image is fresh, once that is known.
    pub(super) fn poll(&mut self, cx: &Context<'_>) -> Option<bool> {
        let (first, deadline) = self.awaited?;
        let is_fresh = first.zip(cx.image).is_some_and(|(id, image)| image.next_producer_id() > id);
        self.awaited.take_if(|_| is_fresh || cx.now.mono >= deadline).map(|_| is_fresh)
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.awaited.map(|(_, deadline)| deadline)
    }
}

#[cfg(test)]
mod tests {
    use broker_replicas::fixture::Fixture;
    use protocol::{ErrorCode, ProducerIdsRecord};
    use shard_messages::{ProducerIdBlock, QuorumReply};

    use super::*;

    #[test]
    fn it_passes_only_when_the_image_has_the_block() {
        let (mut fixture, mut barrier) = (Fixture::new(""), Barrier::default());
        let block = |first| Ok(ProducerIdBlock { first: ProducerId(first), length: 1000 });
        fixture.replay(ProducerIdsRecord { next_producer_id: 1000, ..Default::default() });
        for (result, wait, expected) in [
            (block(0), Duration::ZERO, Some(true)),
            (block(1000), TIMEOUT / 2, None),
            (block(1000), TIMEOUT, Some(false)),
            (Err(ErrorCode::STALE_BROKER_EPOCH), Duration::ZERO, Some(false)),
        ] {
            let reply = Reply::Quorum(Box::new(QuorumReply::AllocateProducerIds(result)));
            barrier.on_reply(fixture.cx().now.mono, reply);
            fixture.advance(wait);
            assert_eq!(barrier.poll(&fixture.cx()), expected);
        }
    }
}
