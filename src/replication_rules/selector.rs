//! Which replica a consumer should read from (KIP-392, `RackAwareReplicaSelector`).

use base::{NodeId, Offset, PartitionIndex, TopicId};
use metadata::Image;

use crate::Leader;

/// The follower that a consumer in `rack` should read from at `offset`: the most caught-up one that
/// is in that rack, in sync, not demoted, intact from that offset on, and reachable on the
/// consumer's listener. `None` if there is none, or if the leader is in the rack itself.
pub fn preferred_read_replica(
    image: &Image,
    leader: &Leader,
    rack: &str,
    listener: &str,
    partition: (TopicId, PartitionIndex),
    offset: Offset,
) -> Option<NodeId> {
    let in_rack = |node| image.broker(node).filter(|broker| broker.rack.as_deref() == Some(rack));
    if in_rack(leader.node()).is_some() {
        return None;
    }
    let is_demoted = |node| {
        let state = image.demotion(node).and_then(|_| image.partition(partition.0, partition.1));
        state.is_some_and(|it| image.replica_demotion(node, it).is_some())
    };
    let serves = |node| {
        in_rack(node).is_some_and(|it| it.is_active() && it.endpoint(listener).is_some())
            && !image.has_damage_from(node, partition, offset)
            && !is_demoted(node)
    };
    let candidates = leader.in_sync_followers_at(offset).filter(|(node, _)| serves(*node));
    candidates.max_by_key(|(_, end)| *end).map(|(node, _)| node)
}
