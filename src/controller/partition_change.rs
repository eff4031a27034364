//! How the replicas, the leader and the in-sync replicas of a partition change
//! (`PartitionChangeBuilder`).

use base::{CompactSort, NodeId, PartitionIndex, Uuid};
use metadata::{
    DIRECTORY_UNASSIGNED, Image, LEADER_UNCHANGED, LeaderRecovery, MetadataVersion, Partition,
    Topic, VersionedRecord, ids_of,
};
use protocol::PartitionChangeRecord;

use crate::assignment::new_directory;
use crate::outcome::versioned;
use crate::params::Params;

/// Whom an election may choose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Election {
    /// The leader stays if it can; else the first replica that can.
    Online,
    /// The first replica if it can; else as `Online`.
    Preferred,
    /// As `Online`; where none can, any replica that is alive, at the risk of losing records.
    Unclean,
}

/// Replicas of a partition, and those that are on their way in or out
/// (`PartitionReassignmentReplicas`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Assignment {
    /// All of them, the preferred leader first.
    pub(crate) replicas: Vec<NodeId>,
    /// Those of them that are to go.
    pub(crate) removing: Vec<NodeId>,
    /// Those of them that come.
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

    /// Begins to move to other replicas, which come first; those that are to go stay behind them.
    /// A reassignment that is under way already keeps who comes and who goes, unless somebody new
    /// does, as in Kafka.
    pub(crate) fn move_to(&mut self, target: &[NodeId]) {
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

    /// What is left once the reassignment is over, and its in-sync replicas; none while it is not.
    /// It is over when everyone who came is in sync; where more go than come, everyone who stays
    /// must be.
    fn completed(&self, isr: &[NodeId]) -> Option<(Self, Vec<NodeId>)> {
        if self.removing.is_empty() && self.adding.is_empty() {
            return None;
        }
        let staying = |nodes: &[NodeId]| -> Vec<NodeId> {
            nodes.iter().copied().filter(|node| !self.removing.contains(node)).collect()
        };
        let (replicas, isr) = (staying(&self.replicas), staying(isr));
        let are_in_sync = |nodes: &[NodeId]| nodes.iter().all(|node| isr.contains(node));
        let is_over = are_in_sync(&self.adding)
            && (self.adding.len() >= self.removing.len() || are_in_sync(&replicas));
        let nobody_left = !self.removing.is_empty() && (isr.is_empty() || replicas.is_empty());
        (is_over && !nobody_left)
            .then(|| (Self { replicas, removing: Vec::new(), adding: Vec::new() }, isr))
    }
}

/// What the features and a topic's configs mean for the changes of its partitions.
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

/// One change of one partition.
#[derive(Clone, Debug)]
pub(crate) struct PartitionChange<'a> {
    /// The cluster before the change.
    image: &'a Image,
    topic: &'a Topic,
    index: PartitionIndex,
    /// The partition as it is.
    partition: &'a Partition,
    /// The replicas that it gets, unless the change ends their reassignment.
    pub(crate) assignment: Assignment,
    /// The in-sync replicas that it gets; others may follow from an election.
    pub(crate) isr: Vec<NodeId>,
    /// Whether the leader is recovering afterwards, unless an election says otherwise.
    pub(crate) recovery: LeaderRecovery,
    /// Who may not lead, whatever the image says.
    pub(crate) leaving: Option<NodeId>,
    /// Who may lead, though the image says that it is fenced.
    pub(crate) returning: Option<NodeId>,
    /// Whether the one that leaves may have lost what it had: it is not eligible any more.
    pub(crate) has_died: bool,
    /// Whether the one that leaves has another directory than the one that its log was in.
    pub(crate) has_lost_its_log: bool,
    /// The directory that a replica is in now.
    pub(crate) directory: Option<(NodeId, Uuid)>,
    /// How a leader is chosen.
    pub(crate) election: Election,
    rules: ElectionRules,
}

impl<'a> PartitionChange<'a> {
    /// No change yet but for what the state of the brokers asks for. An unclean election is
    /// allowed where the topic allows it.
    pub(crate) fn new(
        params: &Params,
        image: &'a Image,
        topic: &'a Topic,
        index: PartitionIndex,
        partition: &'a Partition,
    ) -> Self {
        Self::with_rules(ElectionRules::of(params, image, topic), image, topic, index, partition)
    }

    /// The same for a caller that changes many partitions of one topic.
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
            leaving: None,
            returning: None,
            has_died: false,
            has_lost_its_log: false,
            directory: None,
            election: if rules.may_be_unclean { Election::Unclean } else { Election::Online },
            rules,
        }
    }

    /// The record of the change, unless nothing changes.
    pub(crate) fn record(mut self) -> Option<PartitionChangeRecord> {
        let (rules, partition) = (self.rules, self.partition);
        if let Some((assignment, isr)) = self.assignment.completed(&self.isr) {
            (self.assignment, self.isr) = (assignment, isr);
        }
        let mut elr = self.eligible();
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
            } else if let Some(position) = elr.iter().position(|replica| *replica == leader) {
                elr.remove(position);
                self.isr = vec![leader];
            }
        }
        // Who is no replica any more must hear of it: the leader gets a new epoch.
        let replicas = &self.assignment.replicas;
        let takes_away = partition.replicas.iter().any(|replica| !replicas.contains(replica));
        if elr != partition.elr {
            record.eligible_leader_replicas = Some(ids_of(&elr));
        }
        // Without eligible replicas the last member of the ISR stays in it, so that it is known.
        if self.isr != partition.isr && (!self.isr.is_empty() || rules.has_elr) {
            record.isr = Some(ids_of(&self.isr));
        }
        let shrinks = record.isr.is_some()
            && rules.version.bumps_epoch_on_isr_shrink()
            && partition.isr.iter().any(|replica| !self.isr.contains(replica));
        if record.leader == LEADER_UNCHANGED && (takes_away || shrinks) {
            record.leader = partition.leader.0;
        }
        if rules.has_elr {
            let before = &partition.last_known_elr;
            let after = match record.leader {
                LEADER_UNCHANGED => self.known_copy(before),
                leader if leader == NodeId::NONE.0 && before.is_empty() => {
                    self.known_copy(&[partition.leader])
                }
                leader if leader == NodeId::NONE.0 => self.known_copy(before),
                _ => Vec::new(),
            };
            if after != *before {
                record.last_known_elr = Some(ids_of(&after));
            }
        }
        self.write_assignment(&mut record);
        if self.recovery != partition.leader_recovery {
            record.leader_recovery_state = self.recovery.code();
        }
        let nothing = PartitionChangeRecord {
            partition_id: self.index.0,
            topic_id: self.topic.id,
            leader: LEADER_UNCHANGED,
            ..PartitionChangeRecord::default()
        };
        (record != nothing).then_some(record)
    }

    /// The same in the version that the log has.
    pub(crate) fn versioned(self) -> Option<VersionedRecord> {
        let version = self.rules.version.partition_change_record();
        self.record().map(|record| versioned(record, version))
    }

    fn write_assignment(&self, record: &mut PartitionChangeRecord) {
        let (partition, Assignment { replicas, removing, adding }) =
            (self.partition, &self.assignment);
        let new_directory =
            |node| self.image.broker(node).map_or(DIRECTORY_UNASSIGNED, |it| new_directory(it));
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

    /// Replicas outside of the ISR that have everything committed: those that leave it while it is
    /// smaller than the minimum, and those that were eligible before. Who is no replica any more
    /// deletes its log, and has nothing when it is one again.
    fn eligible(&self) -> Vec<NodeId> {
        let partition = self.partition;
        if !self.rules.has_elr || self.isr.len() >= self.rules.min_isr {
            return Vec::new();
        }
        let mut eligible: Vec<NodeId> =
            partition.elr.iter().chain(&partition.isr).copied().collect();
        eligible.compact_sort();
        eligible.dedup();
        let is_lost = |replica: NodeId| self.has_died && self.leaving == Some(replica);
        eligible.retain(|replica| {
            self.assignment.replicas.contains(replica)
                && !self.isr.contains(replica)
                && !is_lost(*replica)
        });
        // In the order that they had, where the members are the same.
        let same = eligible.len() == partition.elr.len()
            && eligible.iter().all(|replica| partition.elr.contains(replica));
        if same { partition.elr.clone() } else { eligible }
    }

    /// Who led last, or was taken for that. Where it comes back with an empty log, another replica
    /// whose directory is still there takes its place, if there is one: whatever that has is more
    /// than nothing.
    fn known_copy(&self, last: &[NodeId]) -> Vec<NodeId> {
        let Some(lost) = self.leaving.filter(|it| self.has_lost_its_log && last == [*it]) else {
            return last.to_vec();
        };
        let copy_of = |replica: &NodeId| {
            let directory = self.partition.directory_of(*replica)?;
            let is_new = directory == DIRECTORY_UNASSIGNED
                || *replica == lost
                || self.assignment.adding.contains(replica);
            let broker = self.image.broker(*replica).filter(|_| !is_new)?;
            broker.has_online_directory(directory).then_some(broker)
        };
        let mut eligible = self.partition.elr.iter().filter_map(copy_of);
        let mut others = self.assignment.replicas.iter().filter_map(copy_of);
        // Whoever is here will not be waited for in vain.
        let next = eligible
            .next()
            .or_else(|| others.clone().find(|broker| broker.is_active()).or_else(|| others.next()));
        vec![next.map_or(lost, |broker| broker.id)]
    }

    /// Whether a replica may lead: its broker is active, or comes back just now, and has the
    /// replica's directory (`LeaderAcceptor`).
    fn can_lead(&self, replica: NodeId) -> bool {
        let Some(broker) = self.image.broker(replica) else { return false };
        let directory = match self.directory {
            Some((node, directory)) if node == replica => directory,
            _ => self.partition.directory_of(replica).unwrap_or(DIRECTORY_UNASSIGNED),
        };
        self.leaving != Some(replica)
            && (broker.is_active() || self.returning == Some(replica))
            && broker.has_online_directory(directory)
    }

    /// The leader, and whether it may lack committed records.
    fn elect(&self, elr: &[NodeId]) -> (NodeId, bool) {
        let partition = self.partition;
        let is_good = |replica: NodeId| {
            (self.isr.contains(&replica) || (self.isr.is_empty() && elr.contains(&replica)))
                && self.can_lead(replica)
        };
        let mut replicas = self.assignment.replicas.iter().copied();
        let preferred = replicas.clone().next().filter(|replica| is_good(*replica));
        if let (Election::Preferred, Some(preferred)) = (self.election, preferred) {
            return (preferred, false);
        }
        if is_good(partition.leader) {
            return (partition.leader, false);
        }
        if let Some(leader) = replicas.clone().find(|replica| is_good(*replica)) {
            return (leader, false);
        }
        // Everyone who has everything is gone, and who led last is known: better than anyone else.
        if let (true, true, true, [last]) = (
            self.rules.has_elr,
            self.isr.is_empty(),
            elr.is_empty(),
            &self.known_copy(&partition.last_known_elr)[..],
        ) && self.can_lead(*last)
        {
            return (*last, true);
        }
        if self.election == Election::Unclean
            && let Some(leader) = replicas.find(|replica| self.can_lead(*replica))
        {
            return (leader, true);
        }
        (NodeId::NONE, false)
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

    /// What a record says: leader, ISR, ELR, last known leader, recovery.
    type Said = (i32, Option<Vec<i32>>, Option<Vec<i32>>, Option<Vec<i32>>, i8);

    struct Case {
        name: &'static str,
        before: Partition,
        target_isr: &'static [i32],
        unclean: Option<i32>,
        alive: &'static [i32],
        said: Option<Said>,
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
            change.leaving = case.unclean.map(NodeId);
            change.has_died = case.unclean.is_some();
            change.election = election;
            change.rules.min_isr = 2;
            let record = change.record();
            let said = record.map(|record| {
                let elr = record.eligible_leader_replicas;
                let last = record.last_known_elr;
                (record.leader, record.isr, elr, last, record.leader_recovery_state)
            });
            assert_eq!(said, case.said, "{}", case.name);
        }
    }

    #[rustfmt::skip] // A table.
    #[test]
    fn leaders_and_replicas_move_as_in_kafka() {
        let kept = LEADER_UNCHANGED;
        let full = || partition(1, &[1, 2, 3], &[], &[]);
        check(&[
            Case { name: "nothing changes", before: full(),
                target_isr: &[1, 2, 3], unclean: None, alive: &[1, 2, 3], said: None },
            Case { name: "a follower is fenced", before: full(),
                target_isr: &[1, 2], unclean: None, alive: &[1, 2],
                said: Some((kept, Some(vec![1, 2]), None, None, -1)) },
            Case { name: "the leader is fenced", before: full(),
                target_isr: &[2, 3], unclean: None, alive: &[2, 3],
                said: Some((2, Some(vec![2, 3]), None, None, -1)) },
            Case { name: "below the minimum who leaves is eligible",
                before: partition(1, &[1, 2], &[], &[]),
                target_isr: &[1], unclean: None, alive: &[1],
                said: Some((kept, Some(vec![1]), Some(vec![2]), None, -1)) },
            Case { name: "the last one leaves in order", before: partition(1, &[1], &[2], &[]),
                target_isr: &[], unclean: None, alive: &[],
                said: Some((-1, Some(vec![]), Some(vec![1, 2]), Some(vec![1]), -1)) },
            Case { name: "the last one dies", before: partition(1, &[1], &[], &[]),
                target_isr: &[], unclean: Some(1), alive: &[],
                said: Some((-1, Some(vec![]), None, Some(vec![1]), -1)) },
            Case { name: "an eligible one comes back", before: partition(-1, &[], &[1, 2], &[1]),
                target_isr: &[], unclean: None, alive: &[2],
                said: Some((2, Some(vec![2]), Some(vec![1]), Some(vec![]), -1)) },
            Case { name: "who was eligible and is no replica any more cannot lead",
                before: partition(-1, &[], &[4], &[1]),
                target_isr: &[], unclean: None, alive: &[1],
                said: Some((1, Some(vec![1]), Some(vec![]), Some(vec![]), 1)) },
            Case { name: "nobody is eligible, who led last comes back",
                before: partition(-1, &[], &[], &[1]),
                target_isr: &[], unclean: None, alive: &[1, 2],
                said: Some((1, Some(vec![1]), None, Some(vec![]), 1)) },
        ], Election::Online, true);
    }

    #[rustfmt::skip] // A table.
    #[test]
    fn without_eligible_replicas_the_last_member_stays() {
        let alone = || partition(1, &[1], &[], &[]);
        check(&[
            Case { name: "the ISR keeps its last", before: alone(),
                target_isr: &[], unclean: None, alive: &[2],
                said: Some((-1, None, None, None, -1)) },
        ], Election::Online, false);
        check(&[
            Case { name: "an unclean election", before: alone(),
                target_isr: &[], unclean: None, alive: &[2],
                said: Some((2, Some(vec![2]), None, None, 1)) },
        ], Election::Unclean, false);
        check(&[
            Case { name: "the preferred leader is back", before: partition(2, &[2, 1], &[], &[]),
                target_isr: &[2, 1], unclean: None, alive: &[1, 2],
                said: Some((1, None, None, None, -1)) },
        ], Election::Preferred, false);
    }

    #[rustfmt::skip] // A table.
    #[test]
    fn a_reassignment_is_over_when_enough_replicas_are_in_sync() {
        // Replicas, who goes, who comes, the ISR; the replicas and the ISR that are left.
        type Case = (&'static [i32], &'static [i32], &'static [i32], &'static [i32],
            Option<(&'static [i32], &'static [i32])>);
        let cases: [Case; 9] = [
            (&[1, 2], &[], &[], &[1, 2], None),
            (&[3, 1, 2], &[2], &[3], &[1, 2], None),
            (&[3, 1, 2], &[2], &[3], &[1, 2, 3], Some((&[3, 1], &[1, 3]))),
            (&[1, 2, 3], &[], &[3], &[1, 2], None),
            (&[1, 2, 3], &[], &[3], &[3], Some((&[1, 2, 3], &[3]))),
            // Fewer than before: everybody who stays has to be there.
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
