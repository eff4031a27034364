//! What the active controller has learned about one partition's replicas beyond the metadata.

use base::{NodeId, SortedMap, SortedSet, Uuid};
use metadata::{Image, Partition, ReplicaCondition};
use protocol::replica_logs::{Integrity, LogSummary, PartitionId, ReplicaState};

use super::choice::{Replica, Standing};

/// One process of a broker. Evidence about a log holds only for the process that opened it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Registration {
    pub(super) broker: NodeId,
    pub(super) epoch: i64,
}

/// A partition, with the image that it is from.
#[derive(Clone, Copy, Debug)]
pub(super) struct PartitionView<'a> {
    pub(super) image: &'a Image,
    pub(super) partition: &'a Partition,
}

#[derive(Debug)]
struct Report {
    broker_epoch: i64,
    /// `None` if the log is offline.
    log: Option<LogSummary>,
}

#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// Each broker's latest report in the current leader epoch.
    reports: SortedMap<NodeId, Report>,
    /// The replicas that have left the ISR or the ELR by registering, with that broker epoch.
    restarted: SortedMap<NodeId, i64>,
    /// The replicas that have lost their logs.
    lost: SortedSet<NodeId>,
}

impl Evidence {
    /// Follows one change of a partition that is offline or below its minimum ISR, and so commits
    /// no records.
    pub(super) fn on_change(&mut self, before: PartitionView<'_>, after: PartitionView<'_>) {
        let (old, new) = (before.partition, after.partition);
        // A log can have changed under a leader in between.
        if new.leader_epoch != old.leader_epoch {
            self.reports.clear();
        }
        // A replica that is removed deletes its log, even if it is added again.
        if new.replicas != old.replicas {
            self.restarted.clear();
        }
        let is_listed = |it: &Partition, id| it.isr.contains(&id) || it.elr.contains(&id);
        for broker in new.replicas.iter().filter_map(|id| after.image.broker(*id)) {
            let id = broker.id;
            let has_restarted = before.image.broker(id).is_some_and(|it| it.epoch != broker.epoch);
            if has_restarted && after.image.has_elr() && is_listed(old, id) && !is_listed(new, id) {
                self.restarted.insert(id, broker.epoch);
            }
            // A directory that is only offline may return, but this replica has been recreated.
            let left = old.directory_of(id).filter(|it| Some(*it) != new.directory_of(id));
            if left.is_some_and(|it| !broker.has_online_directory(it)) {
                self.lost.insert(id);
            }
        }
        // A replica that a leader has in its ISR has fetched its log again.
        self.lost.retain(|id| new.leader == NodeId::NONE || !new.isr.contains(id));
    }

    pub(super) fn on_report(&mut self, from: Registration, log: Option<LogSummary>) {
        // The loss outlasts the report, because the broker's next process finds a valid empty log.
        if log.as_ref().is_some_and(|it| it.integrity == Integrity::Lost) {
            self.lost.insert(from.broker);
        }
        self.reports.insert(from.broker, Report { broker_epoch: from.epoch, log });
    }

    /// A replica that has lost its log, but that Kafka or a later controller would still elect.
    pub(super) fn lost_candidate(&self, partition: &Partition) -> Option<NodeId> {
        let mut candidates = partition.elr.iter().chain(&partition.last_known_elr).copied();
        candidates.find(|id| self.lost.contains(id))
    }

    /// `silent` has the brokers that do not report.
    pub(super) fn replicas(
        &self,
        key: PartitionId,
        view: PartitionView<'_>,
        silent: &SortedSet<Registration>,
    ) -> Vec<Replica> {
        let partition = view.partition;
        let replica = |(&id, &directory)| {
            let state = self.state(view.image, id, directory, silent);
            // The log report can be newer than the stored damage report.
            let condition = match state.log().is_some_and(|log| log.is_damaged) {
                true => ReplicaCondition::Damaged,
                false => view.image.condition(id, key),
            };
            let is_last_leader = partition.last_known_elr == [id] || partition.isr == [id];
            Replica { id, standing: self.standing(view, id), is_last_leader, state, condition }
        };
        partition.replicas.iter().zip(&partition.directories).map(replica).collect()
    }

    fn state(
        &self,
        image: &Image,
        id: NodeId,
        directory: Uuid,
        silent: &SortedSet<Registration>,
    ) -> ReplicaState {
        let Some(broker) = image.broker(id).filter(|it| it.has_online_directory(directory)) else {
            return ReplicaState::Absent;
        };
        if !broker.is_active() {
            // A broker stays fenced while it recovers its logs.
            return match image.damage_report(id).is_some_and(|it| it.is_starting) {
                true => ReplicaState::Loading,
                false => ReplicaState::Absent,
            };
        }
        let is_silent = silent.contains(&Registration { broker: id, epoch: broker.epoch });
        match self.reports.get(&id).filter(|it| it.broker_epoch == broker.epoch) {
            Some(report) => report.log.clone().map_or(ReplicaState::Absent, ReplicaState::Reported),
            None if is_silent => ReplicaState::Unreported,
            None => ReplicaState::Loading,
        }
    }

    fn standing(
        &self,
        PartitionView { image, partition }: PartitionView<'_>,
        id: NodeId,
    ) -> Standing {
        if self.lost.contains(&id) {
            Standing::Lost
        } else if partition.elr.contains(&id) {
            Standing::Eligible
        } else if partition.isr.contains(&id) {
            Standing::InSync
        } else if image.broker(id).is_some_and(|it| self.restarted.get(&id) == Some(&it.epoch)) {
            Standing::Restarted
        } else if partition.last_known_elr == [id] {
            Standing::LastLeader
        } else {
            Standing::Unknown
        }
    }
}
