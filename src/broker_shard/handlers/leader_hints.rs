//! Leader hints (KIP-951): an error about leadership names the current leader and its endpoint,
//! which saves the client a Metadata request.
//!
//! A leader that has given a partition up does not name itself. franz-go would retry there for
//! ever, without asking for metadata.

use base::{NodeId, PartitionIndex, SortedSet, TopicId};
use metadata::Image;
use protocol::{
    ErrorCode, FetchResponse, ProduceResponse, ShareAcknowledgeResponse, ShareFetchResponse, Str,
    fetch_response, produce_response, share_acknowledge_response, share_fetch_response,
};

use crate::handlers::dismissal;
use crate::handlers::exchange::Exchange;

const PRODUCE_FIRST_VERSION: i16 = 10;
const FETCH_FIRST_VERSION: i16 = 16;

/// Adds hints to the partitions that failed with `NOT_LEADER_OR_FOLLOWER`.
pub(super) fn add_to_produce(exchange: &Exchange<'_>, response: &mut ProduceResponse) {
    let mut hints = Hints::new(exchange, PRODUCE_FIRST_VERSION);
    for topic in &mut response.responses {
        for row in &mut topic.partition_responses {
            if row.error_code == ErrorCode::NOT_LEADER_OR_FOLLOWER
                && dismissal::on_refusal(exchange, (&topic.name, topic.topic_id), row.index)
                    .is_none()
                && let Some(hints) = &mut hints
            {
                let id = hints.image.topic_id(&topic.name).unwrap_or(topic.topic_id);
                let hint = &mut row.current_leader;
                (hint.leader_id, hint.leader_epoch) = hints.leader_of(id, row.index);
            }
        }
    }
    let Some(hints) = hints else { return };
    response.node_endpoints = hints.endpoints(|node_id, host, port, rack| {
        produce_response::NodeEndpoint { node_id, host, port, rack, ..Default::default() }
    });
}

/// Adds hints to those partitions at the positions `refused` that failed with
/// `NOT_LEADER_OR_FOLLOWER` or `FENCED_LEADER_EPOCH`.
pub(super) fn add_to_fetch(
    exchange: &Exchange<'_>,
    response: &mut FetchResponse,
    refused: &[(usize, usize)],
) {
    let mut hints = Hints::new(exchange, FETCH_FIRST_VERSION);
    for &(topic, row) in refused {
        let topic = &mut response.responses[topic];
        let row = &mut topic.partitions[row];
        let (name, index) = ((&*topic.topic, topic.topic_id), row.partition_index);
        let has_hint = match row.error_code {
            ErrorCode::NOT_LEADER_OR_FOLLOWER => {
                dismissal::on_refusal(exchange, name, index).is_none()
            }
            other => other == ErrorCode::FENCED_LEADER_EPOCH,
        };
        if let Some(hints) = hints.as_mut().filter(|_| has_hint) {
            let hint = &mut row.current_leader;
            (hint.leader_id, hint.leader_epoch) = hints.leader_of(topic.topic_id, index);
        }
    }
    let Some(hints) = hints else { return };
    response.node_endpoints = hints.endpoints(|node_id, host, port, rack| {
        fetch_response::NodeEndpoint { node_id, host, port, rack, ..Default::default() }
    });
}

/// The share APIs have responses of the same shape, but of distinct generated types.
macro_rules! add_hints {
    ($exchange:ident, $response:ident, $module:ident) => {
        let Some(mut hints) = Hints::new($exchange, 0) else { return };
        for topic in &mut $response.responses {
            for row in &mut topic.partitions {
                if row.error_code == ErrorCode::NOT_LEADER_OR_FOLLOWER {
                    let hint = &mut row.current_leader;
                    (hint.leader_id, hint.leader_epoch) =
                        hints.leader_of(topic.topic_id, row.partition_index);
                }
            }
        }
        $response.node_endpoints = hints.endpoints(|node_id, host, port, rack| {
            $module::NodeEndpoint { node_id, host, port, rack, ..Default::default() }
        });
    };
}

/// Adds hints to the partitions that failed with `NOT_LEADER_OR_FOLLOWER`.
pub fn add_to_share_fetch(exchange: &Exchange<'_>, response: &mut ShareFetchResponse) {
    add_hints!(exchange, response, share_fetch_response);
}

/// Adds hints to the partitions that failed with `NOT_LEADER_OR_FOLLOWER`.
pub fn add_to_share_acknowledge(exchange: &Exchange<'_>, response: &mut ShareAcknowledgeResponse) {
    add_hints!(exchange, response, share_acknowledge_response);
}

/// The leaders that one response names.
struct Hints<'a> {
    image: &'a Image,
    listener: &'a str,
    leaders: SortedSet<NodeId>,
}

impl<'a> Hints<'a> {
    /// `None` if the request's version cannot carry hints.
    fn new(exchange: &'a Exchange<'_>, first_version: i16) -> Option<Self> {
        let view = exchange.cx.view.filter(|_| exchange.request().version >= first_version)?;
        Some(Self { image: &view.image, listener: exchange.listener(), leaders: SortedSet::new() })
    }

    /// The leader's id and epoch, or −1 for each.
    fn leader_of(&mut self, topic: TopicId, index: i32) -> (i32, i32) {
        self.image.partition(topic, PartitionIndex(index)).map_or((-1, -1), |partition| {
            self.leaders.insert(partition.leader);
            (partition.leader.0, partition.leader_epoch.0)
        })
    }

    /// The live leaders on the client's listener, built from id, host, port and rack.
    fn endpoints<T>(&self, build: impl Fn(i32, Str, i32, Option<Str>) -> T) -> Vec<T> {
        let endpoint = |node: &NodeId| {
            let broker = self.image.broker(*node).filter(|broker| !broker.fenced)?;
            let endpoint = broker.endpoint(self.listener)?;
            let rack = broker.rack.as_deref().map(Str::from);
            Some(build(node.0, Str::from(&*endpoint.host), endpoint.port.into(), rack))
        };
        self.leaders.iter().filter_map(endpoint).collect()
    }
}
