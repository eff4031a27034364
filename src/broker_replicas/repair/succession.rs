//! Moves the leadership from a damaged replica to one that has its records.
//!
//! The replica stays in the ISR, because it stores new records as well as any other. A controller
//! that does not know the request changes nothing, and the replica is repaired while it leads.

use base::{Duration, LogRateLimiter, NodeId, SortedMap};
use replication_rules::IsrChange;
use shard_messages::PartitionKey;

use crate::context::Context;

/// Replicas that are damaged in different places pass the leadership back and forth this slowly.
const HANDOVER_INTERVAL: Duration = Duration::from_secs(10);

/// The handovers of one shard.
#[derive(Debug)]
pub struct Succession {
    /// The unchanged ISR and the successor of each partition.
    requests: SortedMap<PartitionKey, (IsrChange, NodeId)>,
    handovers: LogRateLimiter<PartitionKey>,
}

impl Default for Succession {
    fn default() -> Self {
        Self { requests: SortedMap::new(), handovers: LogRateLimiter::new(1, HANDOVER_INTERVAL) }
    }
}

impl Succession {
    /// The next handover to request.
    pub fn take_request(&mut self) -> Option<(PartitionKey, (IsrChange, NodeId))> {
        self.requests.pop_first()
    }

    pub(super) fn hand_over(
        &mut self,
        cx: &Context<'_>,
        key: PartitionKey,
        state: &metadata::Partition,
        successor: NodeId,
    ) {
        if state.leader == cx.setup.node
            && state.isr.contains(&successor)
            && self.handovers.allow(cx.now.mono, key).is_some()
        {
            let unchanged = IsrChange {
                leader_epoch: state.leader_epoch,
                partition_epoch: state.partition_epoch,
                isr: state.isr.iter().map(|it| (*it, -1)).collect(),
            };
            self.requests.insert(key, (unchanged, successor));
        }
    }
}
