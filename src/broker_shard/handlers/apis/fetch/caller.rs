//! Who has sent a Fetch.

use std::sync::Arc;

use acl::Operation;
use base::NodeId;
use broker_codecs::Fetch;
use network::Sender;
use shard_messages::{ClientLocation, FetchSource, Follower};

use crate::handlers::exchange::Exchange;

/// The first version whose consumers may read from followers (KIP-392).
const FOLLOWER_READS_FIRST_VERSION: i16 = 11;
/// `replica_id` of a tool that reads any replica (`FetchRequest.DEBUGGING_CONSUMER_ID`).
const DEBUGGING_CONSUMER: i32 = -2;

/// The sender of a Fetch, as far as it is authorized.
#[derive(Clone, Copy, Debug)]
pub(super) enum Caller {
    /// A client. It has quotas, and needs the permission to read each topic.
    Consumer,
    /// A follower that gets one response for each request.
    Follower(Follower),
    /// A follower that gets responses until its next request. It has `received` that many so far.
    StreamingFollower { follower: Follower, received: u32 },
    /// A broker that reads any replica to repair its own.
    Repair,
}

impl Caller {
    /// `None` if the sender claims to be a follower, and may not replicate.
    #[inline(always)]
    pub(super) fn of(exchange: &Exchange<'_>, request: &Fetch) -> Option<Self> {
        // Version 15 moved the replica's id to `replica_state`.
        let (id, broker_epoch) = request.replica_state;
        let node = NodeId(id.max(request.replica_id));
        if node.0 < 0 {
            let is_repair = id == DEBUGGING_CONSUMER && may_replicate(exchange);
            return Some(if is_repair { Self::Repair } else { Self::Consumer });
        }
        let config = &exchange.cx.setup.config;
        // It costs a round trip for each move of the high watermark, which only follower reads
        // justify.
        let awaits_high_watermark = config.selects_replicas_by_rack;
        let follower = Follower { node, broker_epoch, awaits_high_watermark };
        may_replicate(exchange).then_some(match request.received {
            Some(received) if config.simple.corelane_replica_streaming_enable => {
                Self::StreamingFollower { follower, received }
            }
            _ => Self::Follower(follower),
        })
    }

    #[inline(always)]
    pub(super) fn follower(self) -> Option<Follower> {
        match self {
            Self::Follower(follower) | Self::StreamingFollower { follower, .. } => Some(follower),
            Self::Consumer | Self::Repair => None,
        }
    }

    /// `None` outside a stream.
    #[inline(always)]
    pub(super) fn responses_received(self) -> Option<u32> {
        if let Self::StreamingFollower { received, .. } = self { Some(received) } else { None }
    }

    /// The replicas that may serve the request.
    #[inline(always)]
    pub(super) fn source(
        self,
        exchange: &Exchange<'_>,
        request: &Fetch,
        version: i16,
    ) -> FetchSource {
        let is_old =
            version < FOLLOWER_READS_FIRST_VERSION && request.replica_id != DEBUGGING_CONSUMER;
        match self {
            Self::Follower(_) | Self::StreamingFollower { .. } => FetchSource::Leader,
            Self::Repair => FetchSource::Repair,
            Self::Consumer if is_old => FetchSource::Leader,
            Self::Consumer => match &request.rack_id {
                Some(rack) if exchange.cx.setup.config.selects_replicas_by_rack => {
                    let (rack, listener) = (rack.clone(), exchange.listener().into());
                    FetchSource::Nearest(Arc::new(ClientLocation { rack, listener }))
                }
                _ => FetchSource::AnyReplica,
            },
        }
    }
}

/// Whether a follower that claims no identity matches the registration of a broker.
pub(super) fn is_plausible(exchange: &Exchange<'_>, follower: Follower) -> bool {
    let broker = exchange.cx.image.and_then(|image| image.broker(follower.node));
    broker.is_some_and(|it| it.epoch == follower.broker_epoch)
        && exchange.listener() == exchange.cx.setup.config.inter_broker_listener.0
}

/// A Fetch below version 15 has no broker epoch, so the registered one is assumed.
pub(super) fn is_kafka_broker(exchange: &Exchange<'_>, follower: Follower) -> bool {
    let broker = exchange.cx.image.and_then(|image| image.broker(follower.node));
    let assumed = broker.filter(|_| follower.broker_epoch < 0);
    let broker_epoch = assumed.map_or(follower.broker_epoch, |it| it.epoch);
    exchange.sender() == Sender::Client
        && is_plausible(exchange, Follower { broker_epoch, ..follower })
}

/// Whether the sender may read every topic, as a follower or for a repair.
fn may_replicate(exchange: &Exchange<'_>) -> bool {
    !exchange.has_authorizer() || exchange.access().allows_cluster(Operation::ClusterAction)
}
