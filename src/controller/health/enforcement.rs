//! Moves leadership off demoted replicas, and takes the unhealthy ones out of their ISRs.
//!
//! | The other in-sync replicas that have a better rank and may not stop | Result |
//! |---|---|
//! | reach `min.insync.replicas`, and are at least two | It leaves the ISR. |
//! | are fewer | It stays, and hands over unless it could not follow. |
//! | are none | Nothing changes. |

use base::{NodeId, SortedMap};
use metadata::{Cause, Image, Partition, Rank};
use protocol::replica_logs::PartitionId;

use crate::elections::ELECTIONS_PER_BATCH_MAX;
use crate::partition_change::{Election, PartitionChange};
use crate::safe_stop::{PermittedStops, default_min_isr, topic_min_isr};
use crate::{Params, Proposal};

/// Whether a leader may lose a follower yet.
type MayRemove<'a> = &'a dyn Fn(NodeId, NodeId) -> bool;

struct Planner<'a> {
    image: &'a Image,
    stops: PermittedStops<'a>,
    may_remove: MayRemove<'a>,
    /// The partitions that each broker leads in the current topic, and has gained in this batch.
    loads: SortedMap<NodeId, (usize, usize)>,
}

/// One batch of changes. Returns whether more may remain.
pub(super) fn partition_changes(
    params: &Params,
    image: &Image,
    static_min_isr: u32,
    may_remove: MayRemove<'_>,
) -> Proposal<bool> {
    let is_demoted = |id: &NodeId| image.is_drained(*id) || image.demotion(*id).is_some();
    if !image.alive_brokers().any(|it| is_demoted(&it.id)) {
        return Proposal::no_records(false);
    }
    let is_affected = |it: &Partition| {
        let is_unhealthy = |id: &NodeId| image.replica_demotion(*id, it).is_some();
        it.leader != NodeId::NONE
            && (image.is_drained(it.leader) || it.isr.iter().any(is_unhealthy))
    };
    let (stops, loads, mut records) = (PermittedStops::of(image), SortedMap::new(), Vec::new());
    let mut planner = Planner { image, stops, may_remove, loads };
    let default = default_min_isr(params, image, static_min_isr);
    for topic in image.topics().values() {
        let mut affected = topic.partitions.iter().filter(|it| is_affected(it.1)).peekable();
        if affected.peek().is_none() {
            continue;
        }
        let min_isr = topic_min_isr(image, topic, default);
        planner.loads.values_mut().for_each(|load| load.0 = 0);
        topic.partitions.values().for_each(|it| planner.loads.entry(it.leader).or_default().0 += 1);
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
        it: &Partition,
        min_isr: usize,
    ) -> Option<(NodeId, Vec<NodeId>)> {
        let image = self.image;
        let rank = |id| image.rank(id, it);
        let is_reliable = |id: &NodeId| {
            it.isr.contains(id)
                && image.broker(*id).is_some_and(|broker| broker.is_active())
                && !self.stops.has(*id)
        };
        let better = |than| {
            it.replicas.iter().copied().filter(is_reliable).filter(move |id| rank(*id) < rank(than))
        };
        // A reassignment can complete at any time, which swaps these replicas for those it removes.
        let joining = it.adding_replicas.iter().filter(|id| !it.isr.contains(id)).count();
        let leaves = |leader, id| {
            let leaving = better(id).filter(|id| it.removing_replicas.contains(id)).count();
            rank(id) >= Rank::Impaired
                && better(id).count() - leaving.saturating_sub(joining) >= min_isr.max(2)
                && (self.may_remove)(leader, id)
        };
        let cause = image.replica_demotion(it.leader, it).map(|it| it.cause);
        let can_follow = !matches!(cause, Some(Cause::Leaders | Cause::Metadata));
        let successor =
            better(it.leader).filter(|id| can_follow || leaves(*id, it.leader)).min_by_key(|id| {
                let load = self.loads.get(id).copied().unwrap_or_default();
                (rank(*id), image.condition(*id, key), it.replicas.first() != Some(id), load)
            });
        let (leader, mut isr) = (successor.unwrap_or(it.leader), it.isr.clone());
        isr.retain(|id| *id == leader || !leaves(leader, *id));
        if let Some(successor) = successor {
            let load = self.loads.entry(successor).or_default();
            *load = (load.0 + 1, load.1 + 1);
        }
        (successor.is_some() || isr != it.isr).then_some((leader, isr))
    }
}
