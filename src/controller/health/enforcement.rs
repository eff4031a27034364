//! Moves leadership off demoted replicas, and takes the unhealthy ones out of their ISRs.
//!
//! | The other in-sync replicas that have a better rank and may not stop | Result |
//! |---|---|
//! | reach `min.insync.replicas`, and are at least two | It leaves the ISR. |
//! | are fewer | It stays, and hands over unless it could not follow. |
//! | are none | Nothing changes. |
//!
//! A broker that clients may be unable to reach only hands over. A leader whose move would harm
//! clients stays, and so remains in the ISR.

use base::{NodeId, SortedMap};
use metadata::{Cause, Image, Partition, Rank};
use protocol::replica_logs::PartitionId;

use crate::elections::ELECTIONS_PER_BATCH_MAX;
use crate::partition_change::{Election, PartitionChange};
use crate::safe_stop::{PermittedStops, default_min_isr, topic_min_isr};
use crate::{Params, Proposal};

/// Whether a leader may lose a follower yet.
type MayRemove<'a> = &'a dyn Fn(NodeId, NodeId) -> bool;
/// Whether an unhealthy leader may lose a partition yet.
type MayMove<'a> = &'a dyn Fn(NodeId, PartitionId) -> bool;

/// The first field decides between successors, and the second breaks ties.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Load {
    /// The partitions that a broker leads in the current topic.
    in_topic: usize,
    /// The partitions that it has gained in this batch.
    gained: usize,
}

struct Planner<'a> {
    image: &'a Image,
    stops: PermittedStops<'a>,
    may_remove: MayRemove<'a>,
    may_move: MayMove<'a>,
    loads: SortedMap<NodeId, Load>,
}

/// One batch of changes. Returns whether more may remain.
pub(super) fn partition_changes(
    params: &Params,
    image: &Image,
    static_min_isr: u32,
    may_remove: MayRemove<'_>,
    may_move: MayMove<'_>,
) -> Proposal<bool> {
    let is_demoted = |id: &NodeId| image.is_in_maintenance(*id) || image.demotion(*id).is_some();
    if !image.alive_brokers().any(|it| is_demoted(&it.id)) {
        return Proposal::no_records(false);
    }
    let is_affected = |it: &Partition| {
        let is_unhealthy = |id: &NodeId| image.replica_demotion(*id, it).is_some();
        it.leader != NodeId::NONE
            && (image.is_in_maintenance(it.leader) || it.isr.iter().any(is_unhealthy))
    };
    let (stops, loads, mut records) = (PermittedStops::of(image), SortedMap::new(), Vec::new());
    let mut planner = Planner { image, stops, may_remove, may_move, loads };
    let default = default_min_isr(params, image, static_min_isr);
    for topic in image.topics().values() {
        let mut affected = topic.partitions.iter().filter(|it| is_affected(it.1)).peekable();
        if affected.peek().is_none() {
            continue;
        }
        let min_isr = topic_min_isr(image, topic, default);
        planner.loads.values_mut().for_each(|load| load.in_topic = 0);
        topic
            .partitions
            .values()
            .for_each(|it| planner.loads.entry(it.leader).or_default().in_topic += 1);
        for (index, partition) in affected {
            let Some((leader, isr)) = planner.plan((topic.id, *index), partition, min_isr) else {
                continue;
            };
            let mut change = PartitionChange::new(params, image, topic, *index, partition);
            (change.election, change.isr) = (Election::Successor(leader), isr);
            records.extend(change.versioned());
            if records.len() >= ELECTIONS_PER_BATCH_MAX.count(params.tuning) {
                return Proposal::new(records, true);
            }
        }
    }
    Proposal::new(records, false)
}

impl Planner<'_> {
    /// The new leader and ISR, unless both stay.
    fn plan(
        &mut self,
        key: PartitionId,
        partition: &Partition,
        min_isr: usize,
    ) -> Option<(NodeId, Vec<NodeId>)> {
        let (image, kept_min) = (self.image, min_isr.max(2));
        let Partition { replicas, adding_replicas, removing_replicas, .. } = partition;
        let (old_leader, old_isr) = (partition.leader, &partition.isr);
        let rank = |id| image.rank(id, partition);
        let is_reliable = |id: &NodeId| {
            old_isr.contains(id)
                && image.broker(*id).is_some_and(|broker| broker.is_active())
                && !self.stops.has(*id)
        };
        let better = |than| {
            replicas.iter().copied().filter(is_reliable).filter(move |id| rank(*id) < rank(than))
        };
        // A reassignment can complete at any time, which swaps these replicas for those it removes.
        let joining = adding_replicas.iter().filter(|id| !old_isr.contains(id)).count();
        let leaves = |leader, id| {
            let leaving = better(id).filter(|id| removing_replicas.contains(id)).count();
            rank(id) >= Rank::Impaired
                && better(id).count() - leaving.saturating_sub(joining) >= kept_min
                && (self.may_remove)(leader, id)
        };
        let cause = image.replica_demotion(old_leader, partition).map(|it| it.cause);
        let can_follow = !matches!(cause, Some(Cause::Leaders | Cause::Metadata));
        // Maintenance is the operator's decision, like an election.
        let may_move = image.is_in_maintenance(old_leader) || (self.may_move)(old_leader, key);
        let successor = better(old_leader)
            .filter(|id| may_move && (can_follow || leaves(*id, old_leader)))
            .min_by_key(|id| {
                let load = self.loads.get(id).copied().unwrap_or_default();
                (rank(*id), image.condition(*id, key), replicas.first() != Some(id), load)
            });
        let (leader, mut isr) = (successor.unwrap_or(old_leader), old_isr.clone());
        isr.retain(|id| *id == leader || !leaves(leader, *id));
        assert!(
            isr.len() >= kept_min.min(old_isr.len()),
            "a demotion leaves min.insync.replicas in the ISR, and at least two"
        );
        if let Some(successor) = successor {
            assert!(isr.contains(&successor), "a demotion elects only a member of the ISR");
            let load = self.loads.entry(successor).or_default();
            load.in_topic += 1;
            load.gained += 1;
        }
        (successor.is_some() || isr != *old_isr).then_some((leader, isr))
    }
}
