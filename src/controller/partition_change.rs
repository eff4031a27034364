//! Builds a PartitionChangeRecord: leader, ISR, ELR and reassignment (`PartitionChangeBuilder`).

use base::{CompactSort, NodeId, PartitionIndex, Uuid};
use metadata::{
    DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED, Image, LEADER_UNCHANGED, LeaderRecovery,
    MetadataVersion, Partition, Topic, VersionedRecord, ids_of,
};
use protocol::PartitionChangeRecord;

use crate::assignment::new_directory;
use crate::outcome::versioned;
use crate::params::Params;
use crate::repair_source::repair_source;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Election {
    /// Keeps a valid leader, and otherwise elects from the ISR. A sole replica is also elected if
    /// it is in the ELR or the last known leader.
    Online,
    /// Elects the first replica if it is a clean candidate and not demoted; otherwise like
    /// `Online`.
    Preferred,
    /// Like `Preferred`, for this replica.
    Successor(NodeId),
    /// Like `Online`, but elects a sole replica in any case.
    Unclean,
    /// Elects the replica that [`OfflinePartitions`](crate::OfflinePartitions) has chosen. No other
    /// election gives a leader to a replicated partition that has none.
    Chosen { leader: NodeId, is_complete: bool },
}

/// A replica set during a reassignment (`PartitionReassignmentReplicas`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Assignment {
    /// Includes `removing` and `adding`. The preferred leader is first.
    pub(crate) replicas: Vec<NodeId>,
    pub(crate) removing: Vec<NodeId>,
    pub(crate) adding: Vec<NodeId>,
}

impl Assignment {
    fn of(partition: &Partition) -> Self {
        Self {
            replicas: partition.replicas.clone(),
            removing: partition.removing_replicas.clone(),
            adding: partition.adding_replicas.clone(),
        }
    }

    /// Starts a reassignment: `target` comes first, then the replicas to remove. As in Kafka, an
    /// ongoing reassignment's `adding` and `removing` are each replaced only by a non-empty list.
    pub(crate) fn reassign_to(&mut self, target: &[NodeId]) {
        let without = |nodes: &[NodeId], others: &[NodeId]| {
            let mut left: Vec<NodeId> =
                nodes.iter().copied().filter(|node| !others.contains(node)).collect();
            left.compact_sort();
            left
        };
        let removing = without(&self.replicas, target);
        let adding = without(target, &self.replicas);
        self.replicas = [target, &removing].concat();
        if !removing.is_empty() {
            self.removing = removing;
        }
        if !adding.is_empty() {
            self.adding = adding;
        }
    }

    /// The final assignment and ISR, if the reassignment can complete. All adding replicas must be
    /// in sync, and if the replication factor decreases, all remaining replicas.
    fn completed(&self, isr: &[NodeId]) -> Option<(Self, Vec<NodeId>)> {
        if self.removing.is_empty() && self.adding.is_empty() {
            return None;
        }
        let staying = |nodes: &[NodeId]| -> Vec<NodeId> {
            nodes.iter().copied().filter(|node| !self.removing.contains(node)).collect()
        };
        let (replicas, isr) = (staying(&self.replicas), staying(isr));
        let are_in_sync = |nodes: &[NodeId]| nodes.iter().all(|node| isr.contains(node));
        let is_complete = are_in_sync(&self.adding)
            && (self.adding.len() >= self.removing.len() || are_in_sync(&replicas));
        let would_be_empty = !self.removing.is_empty() && (isr.is_empty() || replicas.is_empty());
        (is_complete && !would_be_empty)
            .then(|| (Self { replicas, removing: Vec::new(), adding: Vec::new() }, isr))
    }
}

/// Whether a change completes a reassignment.
#[derive(Debug)]
pub(crate) enum Completion {
    /// None is running, or its replicas are not in sync yet.
    Pending,
    /// The remaining in-sync replicas are damaged, and may need the records of `source`.
    AwaitsRepair { source: NodeId },
    /// It ends with this assignment and ISR.
    Ready { assignment: Assignment, isr: Vec<NodeId> },
}

/// The features and topic configs that affect a partition change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ElectionRules {
    may_be_unclean: bool,
    min_isr: usize,
    has_elr: bool,
    version: MetadataVersion,
}

impl ElectionRules {
    pub(crate) fn of(params: &Params, image: &Image, topic: &Topic) -> Self {
        let settings = params.topic_settings(image, topic);
        Self {
            may_be_unclean: settings.has_unclean_election(),
            min_isr: settings.min_isr(),
            has_elr: image.has_elr(),
            version: image.metadata_version(),
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct PartitionChange<'a> {
    /// The cluster before the change.
    image: &'a Image,
    topic: &'a Topic,
    index: PartitionIndex,
    partition: &'a Partition,
    /// The target assignment, before a completed reassignment is applied.
    pub(crate) assignment: Assignment,
    /// The target ISR. An unclean or ELR election replaces it with the new leader.
    pub(crate) isr: Vec<NodeId>,
    /// The target recovery state. An unclean election sets `Recovering`.
    pub(crate) recovery: LeaderRecovery,
    /// A broker that must not lead, although the image may show it as active.
    pub(crate) excluded: Option<NodeId>,
    /// A broker that may lead, although the image shows it as fenced.
    pub(crate) unfenced: Option<NodeId>,
    /// The excluded broker may have lost records, so it also leaves the ELR.
    pub(crate) may_have_lost_records: bool,
    /// The excluded broker has lost its log, so it is no longer the last known leader either.
    has_lost_log: bool,
    /// A replica's new log directory.
    pub(crate) directory: Option<(NodeId, Uuid)>,
    pub(crate) election: Election,
    rules: ElectionRules,
}

impl<'a> PartitionChange<'a> {
    /// Starts from the current state. The election is unclean if the topic allows that.
    pub(crate) fn new(
        params: &Params,
        image: &'a Image,
        topic: &'a Topic,
        index: PartitionIndex,
        partition: &'a Partition,
    ) -> Self {
        Self::with_rules(ElectionRules::of(params, image, topic), image, topic, index, partition)
    }

    /// Like [`Self::new`], with rules that were looked up once for the topic.
    pub(crate) fn with_rules(
        rules: ElectionRules,
        image: &'a Image,
        topic: &'a Topic,
        index: PartitionIndex,
        partition: &'a Partition,
    ) -> Self {
        Self {
            image,
            topic,
            index,
            partition,
            assignment: Assignment::of(partition),
            isr: partition.isr.clone(),
            recovery: partition.leader_recovery,
            excluded: None,
            unfenced: None,
            may_have_lost_records: false,
            has_lost_log: false,
            directory: None,
            election: if rules.may_be_unclean { Election::Unclean } else { Election::Online },
            rules,
        }
    }

    /// Keeps any controller from trusting a replica that has lost its log.
    pub(crate) fn disqualify(&mut self, replica: NodeId) {
        (self.excluded, self.may_have_lost_records, self.has_lost_log) =
            (Some(replica), true, true);
    }

    pub(crate) fn completion(&self) -> Completion {
        let Some((assignment, isr)) = self.assignment.completed(&self.isr) else {
            return Completion::Pending;
        };
        let partition = ((self.topic.id, self.index), self.partition);
        match repair_source(self.image, partition, &isr, &self.assignment.removing) {
            Some(source) => Completion::AwaitsRepair { source },
            None => Completion::Ready { assignment, isr },
        }
    }

    /// The record of the change, unless nothing changes.
    pub(crate) fn record(mut self) -> Option<PartitionChangeRecord> {
        let (rules, partition) = (self.rules, self.partition);
        if let Completion::Ready { assignment, isr } = self.completion() {
            (self.assignment, self.isr) = (assignment, isr);
        }
        let mut elr = self.target_elr();
        let mut record = PartitionChangeRecord {
            partition_id: self.index.0,
            topic_id: self.topic.id,
            leader: LEADER_UNCHANGED,
            ..PartitionChangeRecord::default()
        };
        let (leader, is_unclean) = self.elect(&elr);
        if leader != partition.leader {
            record.leader = leader.0;
            if is_unclean {
                self.isr = vec![leader];
                elr.clear();
                if partition.leader_recovery != LeaderRecovery::Recovering {
                    record.leader_recovery_state = LeaderRecovery::Recovering.code();
                }
            } else if leader != NodeId::NONE && !self.isr.contains(&leader) {
                // A leader that reaches the minimum ISR alone commits records without the others.
                elr.retain(|replica| *replica != leader && rules.min_isr > 1);
                self.isr = vec![leader];
            }
        }
        // Removing a replica bumps the leader epoch, so that its broker stops replicating.
        let replicas = &self.assignment.replicas;
        let removes_replica = partition.replicas.iter().any(|replica| !replicas.contains(replica));
        if elr != partition.elr {
            record.eligible_leader_replicas = Some(ids_of(&elr));
        }
        // With ELR disabled, the ISR is never emptied: its last member is the only clean candidate.
        if self.isr != partition.isr && (!self.isr.is_empty() || rules.has_elr) {
            record.isr = Some(ids_of(&self.isr));
        }
        let shrinks = record.isr.is_some()
            && rules.version.bumps_epoch_on_isr_shrink()
            && partition.isr.iter().any(|replica| !self.isr.contains(replica));
        if record.leader == LEADER_UNCHANGED && (removes_replica || shrinks) {
            record.leader = partition.leader.0;
        }
        if rules.has_elr || self.has_lost_log {
            let before = &partition.last_known_elr;
            let mut after = match (partition.leader, leader) {
                (last, NodeId::NONE) if last != NodeId::NONE && before.is_empty() => vec![last],
                _ if record.leader < 0 => before.clone(),
                _ => Vec::new(),
            };
            after.retain(|replica| !self.has_lost_log || self.excluded != Some(*replica));
            if after != *before {
                record.last_known_elr = Some(ids_of(&after));
            }
        }
        self.write_assignment(&mut record);
        if self.recovery != partition.leader_recovery {
            record.leader_recovery_state = self.recovery.code();
        }
        let no_op = PartitionChangeRecord {
            partition_id: self.index.0,
            topic_id: self.topic.id,
            leader: LEADER_UNCHANGED,
            ..PartitionChangeRecord::default()
        };
        (record != no_op).then_some(record)
    }

    /// Like [`Self::record`], in the record version of the current metadata.version.
    pub(crate) fn versioned(self) -> Option<VersionedRecord> {
        let version = self.rules.version.partition_change_record();
        self.record().map(|record| versioned(record, version))
    }

    fn write_assignment(&self, record: &mut PartitionChangeRecord) {
        let (partition, Assignment { replicas, removing, adding }) =
            (self.partition, &self.assignment);
        let new_directory =
            |node| self.image.broker(node).map_or(DIRECTORY_MIGRATING, |it| new_directory(it));
        let directory_of = |replica: &NodeId| match self.directory {
            Some((node, directory)) if node == *replica => directory,
            _ => partition.directory_of(*replica).unwrap_or_else(|| new_directory(*replica)),
        };
        let directories: Vec<Uuid> = replicas.iter().map(directory_of).collect();
        if self.rules.version.has_directories() && directories != partition.directories {
            record.directories = Some(directories);
        }
        let changed = |new: &[NodeId], old: &[NodeId]| (new != old).then(|| ids_of(new));
        record.replicas = changed(replicas, &partition.replicas);
        record.removing_replicas = changed(removing, &partition.removing_replicas);
        record.adding_replicas = changed(adding, &partition.adding_replicas);
    }

    /// The new ELR (KIP-966). Below the minimum ISR size the high watermark cannot advance, so
    /// replicas that leave the ISR then keep all committed records. That does not hold for one that
    /// may have lost records, or that is no longer assigned and deletes its log.
    fn target_elr(&self) -> Vec<NodeId> {
        let partition = self.partition;
        if !self.rules.has_elr || self.isr.len() >= self.rules.min_isr {
            return Vec::new();
        }
        let mut eligible: Vec<NodeId> =
            partition.elr.iter().chain(&partition.isr).copied().collect();
        eligible.compact_sort();
        eligible.dedup();
        let is_lost =
            |replica: NodeId| self.may_have_lost_records && self.excluded == Some(replica);
        eligible.retain(|replica| {
            self.assignment.replicas.contains(replica)
                && !self.isr.contains(replica)
                && !is_lost(*replica)
        });
        // Keep the order of an unchanged set, to avoid a needless record.
        let same = eligible.len() == partition.elr.len()
            && eligible.iter().all(|replica| partition.elr.contains(replica));
        if same { partition.elr.clone() } else { eligible }
    }

    /// Whether the replica's broker is active and its directory is online (`LeaderAcceptor`).
    fn can_lead(&self, replica: NodeId) -> bool {
        let Some(broker) = self.image.broker(replica) else { return false };
        let directory = match self.directory {
            Some((node, directory)) if node == replica => directory,
            _ => self.partition.directory_of(replica).unwrap_or(DIRECTORY_UNASSIGNED),
        };
        self.excluded != Some(replica)
            && (broker.is_active() || self.unfenced == Some(replica))
            && broker.has_online_directory(directory)
    }

    /// Returns the leader, and whether the election is unclean.
    fn elect(&self, elr: &[NodeId]) -> (NodeId, bool) {
        let partition = self.partition;
        if let Election::Chosen { leader, is_complete } = self.election {
            return (leader, !is_complete);
        } else if let [only] = self.assignment.replicas[..] {
            let is_clean = self.isr.contains(&only) || (self.isr.is_empty() && elr.contains(&only));
            let was_last = self.rules.has_elr && partition.last_known_elr == [only];
            let may_lead = is_clean || was_last || self.election == Election::Unclean;
            return if may_lead && self.can_lead(only) {
                (only, !is_clean)
            } else {
                (NodeId::NONE, false)
            };
        } else if partition.leader == NodeId::NONE {
            return (NodeId::NONE, false);
        }
        let is_clean_candidate = |replica| self.isr.contains(&replica) && self.can_lead(replica);
        let replicas = self.assignment.replicas.iter().copied();
        let rank = |replica: &NodeId| self.image.rank(*replica, partition);
        let wanted = match self.election {
            Election::Preferred => replicas.clone().next().filter(|it| {
                rank(it) < metadata::Rank::Unreachable && !self.image.is_in_maintenance(*it)
            }),
            Election::Successor(successor) => Some(successor),
            _ => None,
        };
        if let Some(wanted) = wanted.filter(|it| is_clean_candidate(*it)) {
            return (wanted, false);
        }
        if is_clean_candidate(partition.leader) {
            return (partition.leader, false);
        }
        // Damage only breaks ties, because a damaged leader cannot hand over to a worse rank.
        let condition = |replica| self.image.condition(replica, (self.topic.id, self.index));
        let candidates = replicas.filter(|replica| is_clean_candidate(*replica));
        let best = candidates.min_by_key(|replica| (rank(replica), condition(*replica)));
        (best.unwrap_or(NodeId::NONE), false)
    }
}

#[cfg(test)]
mod tests {
    use base::LeaderEpoch;
    use protocol::FeatureLevelRecord;

    use super::*;
    use crate::outcome::v0;
    use crate::tests::harness::{after, directory, image_with_brokers, params};

    fn nodes(ids: &[i32]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn partition(leader: i32, isr: &[i32], elr: &[i32], last: &[i32]) -> Partition {
        Partition {
            replicas: nodes(&[1, 2, 3]),
            directories: vec![directory(1), directory(2), directory(3)],
            isr: nodes(isr),
            removing_replicas: Vec::new(),
            adding_replicas: Vec::new(),
            leader: NodeId(leader),
            leader_recovery: LeaderRecovery::Recovered,
            leader_epoch: LeaderEpoch(0),
            partition_epoch: 0,
            elr: nodes(elr),
            last_known_elr: nodes(last),
        }
    }

    /// Leader, ISR, ELR, last known ELR and recovery state.
    type RecordFields = (i32, Option<Vec<i32>>, Option<Vec<i32>>, Option<Vec<i32>>, i8);

    struct Case {
        name: &'static str,
        before: Partition,
        target_isr: &'static [i32],
        unclean: Option<i32>,
        alive: &'static [i32],
        expected: Option<RecordFields>,
    }

    fn check(cases: &[Case], election: Election, has_elr: bool) {
        for case in cases {
            let brokers = [1, 2, 3].map(|id| (id, None, !case.alive.contains(&id)));
            let elr_level = FeatureLevelRecord {
                name: "eligible.leader.replicas.version".into(),
                feature_level: has_elr.into(),
                ..FeatureLevelRecord::default()
            };
            let image = after(&image_with_brokers(&brokers), &[v0(elr_level)]);
            let topic = Topic::new(Uuid([9; 16]), "t".into());
            let mut change =
                PartitionChange::new(&params(), &image, &topic, PartitionIndex(0), &case.before);
            change.isr = nodes(case.target_isr);
            change.excluded = case.unclean.map(NodeId);
            change.may_have_lost_records = case.unclean.is_some();
            change.election = election;
            change.rules.min_isr = 2;
            let record = change.record();
            let actual = record.map(|record| {
                let elr = record.eligible_leader_replicas;
                let last = record.last_known_elr;
                (record.leader, record.isr, elr, last, record.leader_recovery_state)
            });
            assert_eq!(actual, case.expected, "{}", case.name);
        }
    }

    #[rustfmt::skip] // A table.
    #[test]
    fn leader_isr_and_elr_change_as_in_kafka() {
        let kept = LEADER_UNCHANGED;
        let full = || partition(1, &[1, 2, 3], &[], &[]);
        check(&[
            Case { name: "nothing changes", before: full(),
                target_isr: &[1, 2, 3], unclean: None, alive: &[1, 2, 3], expected: None },
            Case { name: "a follower is fenced", before: full(),
                target_isr: &[1, 2], unclean: None, alive: &[1, 2],
                expected: Some((kept, Some(vec![1, 2]), None, None, -1)) },
            Case { name: "the leader is fenced", before: full(),
                target_isr: &[2, 3], unclean: None, alive: &[2, 3],
                expected: Some((2, Some(vec![2, 3]), None, None, -1)) },
            Case { name: "a replica that leaves below the minimum ISR joins the ELR",
                before: partition(1, &[1, 2], &[], &[]),
                target_isr: &[1], unclean: None, alive: &[1],
                expected: Some((kept, Some(vec![1]), Some(vec![2]), None, -1)) },
            Case { name: "clean stop of the last", before: partition(1, &[1], &[2], &[]),
                target_isr: &[], unclean: None, alive: &[],
                expected: Some((-1, Some(vec![]), Some(vec![1, 2]), Some(vec![1]), -1)) },
            Case { name: "crash of the last", before: partition(1, &[1], &[], &[]),
                target_isr: &[], unclean: Some(1), alive: &[],
                expected: Some((-1, Some(vec![]), None, Some(vec![1]), -1)) },
            Case { name: "an ELR member must report first",
                before: partition(-1, &[], &[1, 2], &[1]),
                target_isr: &[], unclean: None, alive: &[2], expected: None },
            Case { name: "so must the last known leader", before: partition(-1, &[], &[], &[1]),
                target_isr: &[], unclean: None, alive: &[1, 2], expected: None },
        ], Election::Online, true);
        check(&[
            Case { name: "an ELR member returns", before: partition(-1, &[], &[1, 2], &[1]),
                target_isr: &[], unclean: None, alive: &[2],
                expected: Some((2, Some(vec![2]), Some(vec![1]), Some(vec![]), -1)) },
        ], Election::Chosen { leader: NodeId(2), is_complete: true }, true);
        check(&[
            Case { name: "an ELR member that is no longer assigned cannot lead",
                before: partition(-1, &[], &[4], &[1]),
                target_isr: &[], unclean: None, alive: &[1],
                expected: Some((1, Some(vec![1]), Some(vec![]), Some(vec![]), 1)) },
            Case { name: "the last known leader returns to an empty ELR",
                before: partition(-1, &[], &[], &[1]),
                target_isr: &[], unclean: None, alive: &[1, 2],
                expected: Some((1, Some(vec![1]), None, Some(vec![]), 1)) },
        ], Election::Chosen { leader: NodeId(1), is_complete: false }, true);
    }

    #[rustfmt::skip] // A table.
    #[test]
    fn without_elr_the_last_isr_member_stays() {
        let alone = || partition(1, &[1], &[], &[]);
        check(&[
            Case { name: "the ISR keeps its last", before: alone(),
                target_isr: &[], unclean: None, alive: &[2],
                expected: Some((-1, None, None, None, -1)) },
        ], Election::Online, false);
        check(&[
            Case { name: "an unclean election", before: alone(),
                target_isr: &[], unclean: None, alive: &[2],
                expected: Some((2, Some(vec![2]), None, None, 1)) },
        ], Election::Chosen { leader: NodeId(2), is_complete: false }, false);
        check(&[
            Case { name: "the preferred leader is back", before: partition(2, &[2, 1], &[], &[]),
                target_isr: &[2, 1], unclean: None, alive: &[1, 2],
                expected: Some((1, None, None, None, -1)) },
        ], Election::Preferred, false);
    }

    #[rustfmt::skip] // A table.
    #[test]
    fn a_reassignment_is_over_when_enough_replicas_are_in_sync() {
        // Replicas, removing, adding, ISR; final replicas and ISR.
        type Case = (&'static [i32], &'static [i32], &'static [i32], &'static [i32],
            Option<(&'static [i32], &'static [i32])>);
        let cases: [Case; 9] = [
            (&[1, 2], &[], &[], &[1, 2], None),
            (&[3, 1, 2], &[2], &[3], &[1, 2], None),
            (&[3, 1, 2], &[2], &[3], &[1, 2, 3], Some((&[3, 1], &[1, 3]))),
            (&[1, 2, 3], &[], &[3], &[1, 2], None),
            (&[1, 2, 3], &[], &[3], &[3], Some((&[1, 2, 3], &[3]))),
            // A lower replication factor requires all remaining replicas in the ISR.
            (&[1, 2, 3], &[3], &[], &[1, 3], None),
            (&[1, 2, 3], &[3], &[], &[1, 2, 3], Some((&[1, 2], &[1, 2]))),
            (&[1, 2], &[2], &[], &[2], None),
            (&[3, 4, 1, 2], &[1, 2], &[3, 4], &[1, 2, 3], None),
        ];
        for (replicas, removing, adding, isr, expected) in cases {
            let assignment = Assignment {
                replicas: nodes(replicas),
                removing: nodes(removing),
                adding: nodes(adding),
            };
            let completed = assignment.completed(&nodes(isr));
            let completed = completed.map(|(assignment, isr)| (assignment.replicas, isr));
            let expected = expected.map(|(replicas, isr)| (nodes(replicas), nodes(isr)));
            assert_eq!(completed, expected, "{assignment:?} with {isr:?} in sync");
        }
    }
}
