//! What the active controller has learned about one partition's replicas beyond the metadata.

use base::{NodeId, SortedMap};
use metadata::{Image, Partition};
use protocol::replica_logs::{Integrity, LogSummary, ReplicaState};

use super::choice::{Replica, Standing};

/// A broker's id and epoch. Evidence about a log holds only for the process that opened it.
pub(super) type Registration = (NodeId, i64);

#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// The reports of the current leader epoch. An offline log has no summary.
    reports: Vec<(Registration, Option<LogSummary>)>,
    /// The replicas that would be eligible if they had not crashed.
    restarted: Vec<Registration>,
    /// Whether the rules for acknowledgements have changed since the partition was last written.
    is_reconfigured: bool,
    /// The replicas that have lost their logs.
    lost: Vec<NodeId>,
}

impl Evidence {
    /// Follows one change of a partition that is offline or below its minimum ISR, and so commits
    /// no records.
    pub(super) fn on_change(
        &mut self,
        (before, old): (&Image, &Partition),
        (image, new): (&Image, &Partition),
    ) {
        if new.leader_epoch != old.leader_epoch {
            self.reports.clear();
        }
        if new.replicas != old.replicas {
            self.restarted.clear();
        }
        let is_listed = |it: &Partition, id| it.isr.contains(&id) || it.elr.contains(&id);
        for broker in new.replicas.iter().filter_map(|id| image.broker(*id)) {
            let id = broker.id;
            let has_restarted = before.broker(id).is_some_and(|it| it.epoch != broker.epoch);
            if has_restarted && image.has_elr() && is_listed(old, id) && !is_listed(new, id) {
                self.restarted.retain(|it| it.0 != id);
                self.restarted.push((id, broker.epoch));
            }
            // A directory that is only offline may return, but this replica has been recreated.
            let left = old.directory_of(id).filter(|it| Some(*it) != new.directory_of(id));
            if left.is_some_and(|it| !broker.has_online_directory(it)) {
                self.on_lost(id);
            }
        }
        self.lost.retain(|id| new.leader == NodeId::NONE || !new.isr.contains(id));
    }

    pub(super) fn on_reconfigured(&mut self) {
        self.is_reconfigured = true;
    }

    pub(super) fn on_report(&mut self, from: Registration, log: Option<LogSummary>) {
        if log.as_ref().is_some_and(|it| it.integrity == Integrity::Lost) {
            self.on_lost(from.0);
        }
        self.reports.retain(|((id, _), _)| *id != from.0);
        self.reports.push((from, log));
    }

    /// A replica that has lost its log, but that Kafka or a later controller would still elect.
    pub(super) fn lost_candidate(&self, partition: &Partition) -> Option<NodeId> {
        let mut candidates = partition.elr.iter().chain(&partition.last_known_elr).copied();
        candidates.find(|id| self.lost.contains(id))
    }

    /// `silent` has the epoch of each broker that does not report.
    pub(super) fn replicas(
        &self,
        image: &Image,
        partition: &Partition,
        silent: &SortedMap<NodeId, i64>,
    ) -> Vec<Replica> {
        let replica = |(&id, &directory)| {
            let broker = image.broker(id);
            let registration = (id, broker.map_or(-1, |it| it.epoch));
            let is_up =
                broker.is_some_and(|it| it.is_active() && it.has_online_directory(directory));
            let state = match self.reports.iter().find(|it| it.0 == registration) {
                _ if !is_up => ReplicaState::Absent,
                Some((_, log)) => log.clone().map_or(ReplicaState::Absent, ReplicaState::Reported),
                None if silent.get(&id) == Some(&registration.1) => ReplicaState::Unreported,
                None => ReplicaState::Loading,
            };
            let is_last_leader = partition.last_known_elr == [id] || partition.isr == [id];
            Replica { id, standing: self.standing(partition, registration), is_last_leader, state }
        };
        partition.replicas.iter().zip(&partition.directories).map(replica).collect()
    }

    fn standing(&self, partition: &Partition, registration @ (id, _): Registration) -> Standing {
        if self.lost.contains(&id) {
            Standing::Lost
        } else if partition.elr.contains(&id) {
            Standing::Eligible
        } else if partition.isr.contains(&id) {
            Standing::InSync
        } else if self.restarted.contains(&registration) && !self.is_reconfigured {
            Standing::Restarted
        } else if partition.last_known_elr == [id] {
            Standing::LastLeader
        } else {
            Standing::Unknown
        }
    }

    fn on_lost(&mut self, id: NodeId) {
        if !self.lost.contains(&id) {
            self.lost.push(id);
        }
    }
}
