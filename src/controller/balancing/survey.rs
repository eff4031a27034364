//! A pass over all partitions, in slices, for the reasons not to begin a move.

use std::sync::Arc;

use balancer::execution::{ClusterView, Execution, MoveFacts, Stall};
use base::{
    Duration, Instant, NodeId, PartitionIndex, Set, SortedSet, TopicId, TopicPartition, Uuid,
};
use io_api::{Tunable, Tuning};
use metadata::{Image, Partition, Topic};

use super::cluster::Cluster;

/// The partitions that one turn visits.
pub(super) const PARTITIONS_PER_SLICE: Tunable = Tunable::new("surveyed partitions", 1, 1_024);

/// The position of a pass over all partitions. The image may change between slices.
#[derive(Debug, Default)]
pub(super) struct Cursor(TopicId, PartitionIndex);

impl Cursor {
    /// Visits the next slice. Returns whether the pass is complete.
    pub(super) fn advance(
        &mut self,
        image: &Image,
        tuning: Tuning,
        mut visit: impl FnMut(&Topic, PartitionIndex, &Partition),
    ) -> bool {
        let (Self(first_topic, first_index), mut left) =
            (&std::mem::take(self), PARTITIONS_PER_SLICE.count(tuning));
        for (id, topic) in image.topics().range_from(first_topic) {
            let first = if id == first_topic { *first_index } else { PartitionIndex(0) };
            for (index, partition) in topic.partitions.range_from(&first) {
                if left == 0 {
                    *self = Self(*id, *index);
                    return false;
                }
                left -= 1;
                visit(topic, *index, partition);
            }
        }
        true
    }
}

#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) below_min_isr: Option<TopicPartition>,
    /// A move by someone else that can advance. A stalled one must not prevent its own cure.
    pub(super) manual_move: Option<TopicPartition>,
    /// The brokers with a replica outside its ISR.
    pub(super) out_of_sync: Set<NodeId>,
    /// Those of them that can be expected to catch up.
    pub(super) catching_up: Set<NodeId>,
    /// Those of them with a replica on a failed directory.
    pub(super) failed_disks: Set<NodeId>,
}

#[derive(Debug)]
pub(super) struct Survey {
    cursor: Cursor,
    /// Whether it also takes over the moves of earlier controllers.
    recovers: bool,
    /// The brokers with a directory above the limit.
    nearly_full: SortedSet<NodeId>,
    findings: Findings,
}

impl Survey {
    pub(super) fn new(recovers: bool, nearly_full: SortedSet<NodeId>) -> Self {
        Self { cursor: Cursor::default(), recovers, nearly_full, findings: Findings::default() }
    }

    pub(super) fn advance(
        &mut self,
        now: Instant,
        cluster: &Cluster<'_>,
        execution: &mut Execution,
    ) -> Option<Findings> {
        let mut cursor = std::mem::take(&mut self.cursor);
        let is_complete =
            cursor.advance(cluster.image, cluster.params.tuning, |topic, index, partition| {
                if self.recovers && index.0 == 0 {
                    execution.recover(now, cluster, &topic.name);
                }
                if partition.isr.len() < partition.replicas.len()
                    || partition.leader == NodeId::NONE
                {
                    let name = TopicPartition { topic: Arc::clone(&topic.name), partition: index };
                    self.note_replicas(cluster.image, partition);
                    self.note_partition(cluster, execution, name);
                }
            });
        self.cursor = cursor;
        if is_complete && self.findings.manual_move.is_none() {
            self.findings.manual_move = self.manual_directory_move(cluster, execution);
        }
        is_complete.then(|| std::mem::take(&mut self.findings))
    }

    fn note_replicas(&mut self, image: &Image, partition: &Partition) {
        let has_leader = partition.leader != NodeId::NONE;
        for (id, directory) in partition.replicas.iter().zip(&partition.directories) {
            if has_leader && partition.isr.contains(id) {
                continue;
            }
            self.findings.out_of_sync.insert(*id);
            self.findings.failed_disks.extend(is_lost(image, *id, *directory).then_some(*id));
            if has_leader
                && !partition.adding_replicas.contains(id)
                && !self.nearly_full.contains(id)
                && image.broker(*id).is_some_and(|it| it.has_online_directory(*directory))
            {
                self.findings.catching_up.insert(*id);
            }
        }
    }

    fn note_partition(
        &mut self,
        cluster: &Cluster<'_>,
        execution: &Execution,
        name: TopicPartition,
    ) {
        let Some(state) = cluster.partition(&name) else { return };
        if state.is_below_min_isr() {
            self.findings.below_min_isr.get_or_insert_with(|| name.clone());
        }
        if !state.is_reassigning()
            || self.findings.manual_move.is_some()
            || execution.running().any(|it| it.partition == name && it.to == state.target())
        {
            return;
        }
        let stall = Stall::of(&MoveFacts {
            leader: state.leader,
            awaited: &state.awaited(),
            is_alive: &|id| cluster.is_alive(id),
            lacks_space: &|id| self.nearly_full.contains(&id),
            without_progress: Duration::ZERO,
        });
        self.findings.manual_move = stall.is_none().then_some(name);
    }

    fn manual_directory_move(
        &self,
        cluster: &Cluster<'_>,
        execution: &Execution,
    ) -> Option<TopicPartition> {
        let reports = cluster.usage.reports().filter(|it| !self.nearly_full.contains(&it.0));
        let mut names = reports.flat_map(|(_, report)| &report.futures).filter_map(|log| {
            let topic = Arc::clone(cluster.image.topic_name(log.topic)?);
            Some(TopicPartition { topic, partition: log.partition })
        });
        names.find(|name| execution.running().all(|it| it.partition != *name))
    }
}

/// Whether a replica's broker runs, but its directory has failed.
pub(super) fn is_lost(image: &Image, broker: NodeId, directory: Uuid) -> bool {
    image.broker(broker).is_some_and(|it| it.is_active() && !it.has_online_directory(directory))
}
