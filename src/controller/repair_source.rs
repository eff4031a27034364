//! Finds the replica that a reassignment must keep for a repair (decision 0100).

use base::NodeId;
use metadata::{Image, Partition};
use protocol::replica_logs::PartitionId;

use crate::safe_stop::has_online_replica;

/// One of the `removed` replicas that may have the only copy of some records, because every replica
/// in `remaining_isr` is damaged, or on a broker that has not checked its logs yet.
///
/// It counts even if it is damaged itself, because that is probably in another place, and while its
/// broker is down, because that may be a restart.
pub(crate) fn repair_source(
    image: &Image,
    (id, partition): (PartitionId, &Partition),
    remaining_isr: &[NodeId],
    removed: &[NodeId],
) -> Option<NodeId> {
    // A restarted replica joins the ISR before it has looked for missing segments.
    let is_in_doubt = |replica: &NodeId| {
        image
            .damage_report(*replica)
            .is_some_and(|it| it.is_starting || it.damage_end(id).is_some())
    };
    if remaining_isr.is_empty() || !remaining_isr.iter().all(is_in_doubt) {
        return None;
    }
    let exists =
        |replica| image.broker(replica).is_some_and(|it| has_online_replica(it, partition));
    removed.iter().copied().find(|it| exists(*it))
}
