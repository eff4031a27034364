//! Refuses the changes that would make a permitted stop unsafe.
//!
//! Each rule takes the holders of permissions to be down, and compares the cluster before and after
//! the change. A change that leaves it no worse off passes, so a holder that never returns can
//! still be replaced.

use base::{NodeId, PartitionIndex, SortedSet};
use metadata::{Image, Partition, Record, Resource, ResourceType, Topic, VersionedRecord};
use protocol::ErrorCode;

use super::impact::{MIN_ISR, default_min_isr, dynamic_min_isr};
use super::permissions;
use crate::{ApiError, Params};

/// The nodes that may stop, or have stopped with a permission and not restarted yet.
#[derive(Debug)]
pub struct PermittedStops<'a> {
    image: &'a Image,
    holders: SortedSet<NodeId>,
}

/// What a partition can do without the holders, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Service {
    Offline,
    Readable,
    Writable,
}

/// A partition before or after a change.
#[derive(Clone, Copy)]
struct ReplicaSet<'a> {
    replicas: &'a [NodeId],
    in_sync: &'a [NodeId],
    min_isr: usize,
}

impl<'a> PermittedStops<'a> {
    /// `image` must include the uncommitted records.
    pub fn of(image: &'a Image) -> Self {
        Self { image, holders: permissions::holders(image).collect() }
    }

    pub(crate) fn has(&self, node: NodeId) -> bool {
        self.holders.contains(&node)
    }

    /// Checks a change of the voter set. Each voter comes with whether it is caught up.
    ///
    /// # Errors
    /// POLICY_VIOLATION, if the new voters would lack a majority during the stops.
    pub fn check_voters(
        &self,
        before: &[(NodeId, bool)],
        after: &[(NodeId, bool)],
    ) -> Result<(), ApiError> {
        let [(had, lacked), (has, lacks)] = [before, after].map(|voters| {
            let count = voters.iter().filter(|it| it.1 && !self.holders.contains(&it.0)).count();
            (count, (voters.len() / 2 + 1).saturating_sub(count))
        });
        match after.iter().find(|it| self.holders.contains(&it.0)) {
            Some((holder, _)) if lacks > lacked || (lacks > 0 && has < had) => {
                Err(refusal(*holder, "the quorum would have no majority"))
            }
            _ => Ok(()),
        }
    }

    /// A broker that has not used its permission yet.
    pub(crate) fn running_broker(&self) -> Option<NodeId> {
        self.holders.iter().copied().find(|id| self.image.broker(*id).is_some_and(|it| !it.fenced))
    }

    /// Checks the outcome of a reassignment to `target`, or of a cancellation that restores it.
    pub(crate) fn check_reassignment(
        &self,
        params: &Params,
        (topic, index): (&Topic, PartitionIndex),
        partition: &Partition,
        target: &[NodeId],
    ) -> Result<(), ApiError> {
        if self.holder_among(target).is_none() {
            return Ok(());
        }
        // It completes only once the new replicas are in sync.
        let is_new = |id| !partition.has_replica(id) || partition.adding_replicas.contains(&id);
        let mut in_sync = target.to_vec();
        in_sync.retain(|id| partition.isr.contains(id) || is_new(*id));
        let before = ReplicaSet::of(partition, min_isrs(params, self.image)(topic));
        let after = ReplicaSet { replicas: target, in_sync: &in_sync, ..before };
        self.compare((topic, index), before, after)
    }

    /// Unregistering a broker takes it out of its ISRs.
    pub(crate) fn check_unregistration(
        &self,
        params: &Params,
        broker: NodeId,
    ) -> Result<(), ApiError> {
        if self.holders.is_empty() {
            return Ok(());
        }
        let min_isr_of = min_isrs(params, self.image);
        for topic in self.image.topics().values() {
            let min_isr = min_isr_of(topic);
            for (index, partition) in topic.partitions.iter().filter(|it| it.1.has_replica(broker))
            {
                let in_sync =
                    &Vec::from_iter(partition.isr.iter().copied().filter(|it| *it != broker));
                let before = ReplicaSet::of(partition, min_isr);
                self.compare((topic, *index), before, ReplicaSet { in_sync, ..before })?;
            }
        }
        Ok(())
    }

    /// Checks the records of one resource. Deleting a minimum ISR can raise it too.
    pub(crate) fn check_configs(
        &self,
        params: &Params,
        resource: &Resource,
        records: &[VersionedRecord],
    ) -> Result<(), ApiError> {
        let is_min_isr = |it: &&Record| matches!(it, Record::Config(it) if &*it.name == MIN_ISR);
        let record = records.iter().map(|it| &it.record).find(is_min_isr);
        let Some(record) = record.filter(|_| !self.holders.is_empty()) else { return Ok(()) };
        let mut changed = self.image.clone();
        changed.replay(record).expect("the record was built for this image");
        let (old, new) = (min_isrs(params, self.image), min_isrs(params, &changed));
        let check = |topic: &Topic| {
            let (old, new) = (old(topic), new(topic));
            topic.partitions.iter().try_for_each(|(index, it)| {
                self.compare((topic, *index), ReplicaSet::of(it, old), ReplicaSet::of(it, new))?;
                // A running reassignment can complete during the stop.
                if it.removing_replicas.is_empty() {
                    return Ok(());
                }
                let mut replicas = it.replicas.clone();
                replicas.retain(|id| !it.removing_replicas.contains(id));
                let mut in_sync = replicas.clone();
                in_sync.retain(|id| it.isr.contains(id) || it.adding_replicas.contains(id));
                let before = ReplicaSet { replicas: &replicas, in_sync: &in_sync, min_isr: old };
                self.compare((topic, *index), before, ReplicaSet { min_isr: new, ..before })
            })
        };
        match resource.resource_type {
            ResourceType::Topic => {
                self.image.topic_by_name(&resource.name).map_or(Ok(()), |it| check(it))
            }
            _ => self.image.topics().values().try_for_each(|it| check(it)),
        }
    }

    fn compare(
        &self,
        (topic, index): (&Topic, PartitionIndex),
        before: ReplicaSet<'_>,
        after: ReplicaSet<'_>,
    ) -> Result<(), ApiError> {
        let Some(holder) = self.holder_among(after.replicas) else { return Ok(()) };
        let outcome = match self.service(after) {
            service if service >= self.service(before) => return Ok(()),
            Service::Offline => "have no in-sync replica",
            _ => "be below min.insync.replicas",
        };
        Err(refusal(holder, &format!("{}-{index} would {outcome}", topic.name)))
    }

    fn service(&self, set: ReplicaSet<'_>) -> Service {
        match set.in_sync.iter().filter(|it| !self.holders.contains(*it)).count() {
            0 => Service::Offline,
            count if count < set.min_isr.min(set.replicas.len()) => Service::Readable,
            _ => Service::Writable,
        }
    }

    fn holder_among(&self, nodes: &[NodeId]) -> Option<NodeId> {
        nodes.iter().copied().find(|it| self.holders.contains(it))
    }
}

impl<'a> ReplicaSet<'a> {
    fn of(partition: &'a Partition, min_isr: usize) -> Self {
        Self { replicas: &partition.replicas, in_sync: &partition.isr, min_isr }
    }
}

fn min_isrs(params: &Params, image: &Image) -> impl Fn(&Topic) -> usize {
    let default = default_min_isr(params, image, 0);
    move |topic| dynamic_min_isr(image, ResourceType::Topic, &topic.name).unwrap_or(default)
}

fn refusal(holder: NodeId, outcome: &str) -> ApiError {
    let message = format!(
        "Node {holder} has a permission to stop, and {outcome} without it. Try again once it has \
         restarted, or its unused permission has expired."
    );
    ApiError::new(ErrorCode::POLICY_VIOLATION, message)
}
