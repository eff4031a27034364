//! The reassignments in the metadata, whichever tool began them.

use balancer::execution::{MoveFacts, Stall};
use base::{Duration, NodeId, PartitionIndex};
use metadata::{Image, Partition, Topic};

/// A partition that is being reassigned.
pub(crate) struct Move<'a> {
    image: &'a Image,
    pub(crate) topic: &'a Topic,
    pub(crate) index: PartitionIndex,
    pub(crate) partition: &'a Partition,
    /// The brokers that must catch up.
    pub(crate) awaited: Vec<NodeId>,
}

impl<'a> Move<'a> {
    /// Visits every partition.
    pub(crate) fn all(image: &'a Image) -> Vec<Self> {
        let mut moves = Vec::new();
        for topic in image.topics().values() {
            for (&index, partition) in topic.partitions.iter() {
                let (adding, removing) = (&partition.adding_replicas, &partition.removing_replicas);
                if !adding.is_empty() || !removing.is_empty() {
                    let awaited =
                        MoveFacts::awaited(&partition.replicas, adding, removing, &partition.isr);
                    moves.push(Self { image, topic, index, partition, awaited });
                }
            }
        }
        moves
    }

    /// The arguments are what the metadata does not show.
    pub(crate) fn stall(
        &self,
        is_unreachable: &dyn Fn(NodeId) -> bool,
        lacks_space: &dyn Fn(NodeId) -> bool,
        without_progress: Duration,
    ) -> Option<Stall> {
        let leader = self.partition.leader;
        let is_unfenced = |id| self.image.brokers().get(&id).is_some_and(|it| !it.fenced);
        Stall::of(&MoveFacts {
            leader: if is_unreachable(leader) { NodeId::NONE } else { leader },
            awaited: &self.awaited,
            is_alive: &|id| is_unfenced(id) && !is_unreachable(id),
            lacks_space,
            without_progress,
        })
    }
}
