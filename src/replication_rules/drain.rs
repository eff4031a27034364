//! Which changes of leader are planned, so that the old leader drains first (decision 0101).

use base::{Duration, NodeId, TopicId};
use metadata::{Cause, Image, LeaderRecovery, Partition, Rank};

/// The longest time for which a replica postpones a planned change.
const DRAIN_MAX: Duration = Duration::from_millis(100);
/// The longest drain of a demoted leader with weak writes. Its link may be slow, and all of its
/// producers' batches that wait for the followers would otherwise be sent again.
const DEMOTED_DRAIN_MAX: Duration = Duration::from_secs(2);

/// What a replica does between learning of a planned change of leader and applying it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrainRole {
    /// It refuses new batches, and serves its followers until they have its whole log.
    Leader,
    /// It fetches from the old leader until that refuses, and holds the batches of producers.
    Successor,
    /// It fetches from the old leader until that refuses.
    Follower,
}

/// The role of `node`, if the change from `old` to `new` is planned. `image` contains `new`.
pub fn drain_role(
    image: &Image,
    old: &Partition,
    new: &Partition,
    node: NodeId,
) -> Option<DrainRole> {
    let (from, to) = (old.leader, new.leader);
    let broker = image.broker(from)?;
    let is_clean =
        to != from && to != NodeId::NONE && new.leader_recovery == LeaderRecovery::Recovered;
    // A leader that has left the ISR but is still a replica has failed or resigned.
    let is_healthy = image.rank(from, old) <= Rank::InMaintenance
        && (new.isr.contains(&from) || !new.has_replica(from));
    let works = !broker.fenced && (is_healthy || is_demoted_but_serves_followers(image, old));
    if !is_clean || !(works || broker.in_controlled_shutdown) {
        None
    } else if node == from {
        Some(DrainRole::Leader)
    } else if !old.has_replica(node) {
        None
    } else if node == to {
        Some(DrainRole::Successor)
    } else {
        (old.isr.contains(&node) || new.isr.contains(&node)).then_some(DrainRole::Follower)
    }
}

/// For how long the replicas wait at most, if [`drain_role`] gives them one.
pub fn drain_timeout(image: &Image, topic: TopicId, old: &Partition) -> Duration {
    let is_long =
        is_demoted_but_serves_followers(image, old) && image.weak_acks(topic, old.leader).is_some();
    if is_long { DEMOTED_DRAIN_MAX } else { DRAIN_MAX }
}

fn is_demoted_but_serves_followers(image: &Image, partition: &Partition) -> bool {
    let cause = image.replica_demotion(partition.leader, partition).map(|it| it.cause);
    matches!(cause, Some(Cause::Slow | Cause::Listener | Cause::Leaders))
}

#[cfg(test)]
mod tests {
    use metadata::nodes_of;
    use protocol::RegisterBrokerRecord;

    use super::DrainRole::{Follower, Leader, Successor};
    use super::*;
    use crate::tests::cluster::partition;

    #[test]
    fn only_a_leader_that_is_known_to_work_is_awaited() {
        let (planned, unplanned) = ([Some(Leader), Some(Successor), Some(Follower)], [None; 3]);
        // Whether broker 1 is fenced and stopping; the new replicas, ISR and leader.
        let table: [(_, _, &[i32], &[i32], _, _); 9] = [
            (false, false, &[2, 1, 3], &[1, 2, 3], 2, planned),
            (false, false, &[2, 3], &[2, 3], 2, planned),
            (false, true, &[1, 2, 3], &[2, 3], 2, planned),
            (true, true, &[1, 2, 3], &[2, 3], 2, planned),
            (true, false, &[1, 2, 3], &[2, 3], 2, unplanned),
            (true, false, &[2, 3], &[2, 3], 2, unplanned),
            (false, false, &[1, 2, 3], &[2, 3], 2, unplanned),
            (false, false, &[1, 2, 3], &[1, 2], 1, unplanned),
            (false, true, &[1, 2, 3], &[], -1, unplanned),
        ];
        for (fenced, in_controlled_shutdown, replicas, isr, leader, expected) in table {
            let mut image = Image::default();
            let broker = RegisterBrokerRecord {
                broker_id: 1,
                fenced,
                in_controlled_shutdown,
                ..Default::default()
            };
            image.replay(&broker.into()).unwrap();
            let (old, leader) = (partition([1, 2, 3]), NodeId(leader));
            let (replicas, isr) = (nodes_of(replicas), nodes_of(isr));
            let new = Partition { replicas, isr, leader, ..old.clone() };
            let roles = [1, 2, 3].map(|node| drain_role(&image, &old, &new, NodeId(node)));
            assert_eq!(roles, expected, "{new:?}, fenced: {fenced}");
        }
    }
}
