//! Topics and partition registrations.

use std::sync::Arc;

use base::{LeaderEpoch, NodeId, PartitionIndex, TopicId, Uuid};
use protocol::{PartitionChangeRecord, PartitionRecord};

use crate::SharedMap;

/// `DirectoryId.MIGRATING`. The controller writes it for every unknown directory, because it is
/// the only reserved id that both Kafka and all Corelane releases read as online.
pub const DIRECTORY_MIGRATING: Uuid = Uuid::ZERO;
/// `DirectoryId.UNASSIGNED`, Kafka's id for a new replica. Earlier releases read it as lost.
pub const DIRECTORY_UNASSIGNED: Uuid = Uuid(1_u128.to_be_bytes());
/// `DirectoryId.LOST`. Earlier releases wrote it for healthy replicas from before directories had
/// ids, so in a partition it does not mean offline.
pub const DIRECTORY_LOST: Uuid = Uuid(2_u128.to_be_bytes());
/// The ids that name no directory.
pub const RESERVED_DIRECTORIES: [Uuid; 3] =
    [DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED, DIRECTORY_LOST];
/// The value of `PartitionChangeRecord.leader` that keeps the leader and its epoch.
pub const LEADER_UNCHANGED: i32 = -2;

/// One topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// The topic id.
    pub id: TopicId,
    /// The topic name.
    pub name: Arc<str>,
    /// The partitions, numbered from 0 without gaps.
    pub partitions: SharedMap<PartitionIndex, Arc<Partition>>,
}

impl Topic {
    /// A topic that has no partition yet.
    pub fn new(id: TopicId, name: Arc<str>) -> Self {
        Self { id, name, partitions: SharedMap::default() }
    }

    /// A partition by index.
    pub fn partition(&self, index: PartitionIndex) -> Option<&Arc<Partition>> {
        self.partitions.get(&index)
    }

    /// The replica count of partition 0, including a reassignment's extra replicas; 0 if absent.
    pub fn replication_factor(&self) -> usize {
        self.partition(PartitionIndex(0)).map_or(0, |partition| partition.replicas.len())
    }
}

/// The leader recovery state (KIP-704).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, strum::FromRepr)]
#[repr(i8)]
pub enum LeaderRecovery {
    /// The election was clean, or the leader has recovered since.
    #[default]
    Recovered = 0,
    /// The election was unclean, and the leader has not reported its recovery.
    Recovering = 1,
}

impl LeaderRecovery {
    /// The protocol code.
    pub fn code(self) -> i8 {
        self as i8
    }

    /// Parses a protocol code.
    pub fn of_code(code: i8) -> Option<Self> {
        Self::from_repr(code)
    }
}

/// A partition's replicas and leadership (`PartitionRegistration`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// The replicas, the preferred leader first.
    pub replicas: Vec<NodeId>,
    /// The log directory of each replica, parallel to `replicas`.
    pub directories: Vec<Uuid>,
    /// The in-sync replicas.
    pub isr: Vec<NodeId>,
    /// Replicas that a reassignment removes.
    pub removing_replicas: Vec<NodeId>,
    /// Replicas that a reassignment adds.
    pub adding_replicas: Vec<NodeId>,
    /// The leader, or [`NodeId::NONE`].
    pub leader: NodeId,
    /// Whether the leader is recovering.
    pub leader_recovery: LeaderRecovery,
    /// Incremented whenever a record sets the leader, even to the same node.
    pub leader_epoch: LeaderEpoch,
    /// Incremented by every PartitionChangeRecord.
    pub partition_epoch: i32,
    /// Eligible leader replicas: outside the ISR, but with all committed records (KIP-966).
    pub elr: Vec<NodeId>,
    /// The last known leader, while the partition has none (KIP-966).
    pub last_known_elr: Vec<NodeId>,
}

/// Converts node ids for records and responses.
pub fn ids_of(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|node| node.0).collect()
}

/// The inverse of [`ids_of`].
pub fn nodes_of(ids: &[i32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

impl Partition {
    /// Converts a PartitionRecord. Version 0 has no directories and gets [`DIRECTORY_MIGRATING`].
    pub fn of_record(record: &PartitionRecord) -> Self {
        let replicas = nodes_of(&record.replicas);
        let directories = directories_for(&replicas, record.directories.clone());
        Self {
            replicas,
            directories,
            isr: nodes_of(&record.isr),
            removing_replicas: nodes_of(&record.removing_replicas),
            adding_replicas: nodes_of(&record.adding_replicas),
            leader: NodeId(record.leader),
            leader_recovery: LeaderRecovery::of_code(record.leader_recovery_state)
                .unwrap_or_default(),
            leader_epoch: LeaderEpoch(record.leader_epoch),
            partition_epoch: record.partition_epoch,
            elr: nodes_of(record.eligible_leader_replicas.as_deref().unwrap_or_default()),
            last_known_elr: nodes_of(record.last_known_elr.as_deref().unwrap_or_default()),
        }
    }

    /// Whether it has no leader, and the next one is chosen by comparing its replicas' logs.
    pub fn awaits_log_reports(&self) -> bool {
        self.leader == NodeId::NONE && self.replicas.len() > 1
    }

    /// The record that creates this partition. Older versions cannot carry its directories.
    pub fn to_record(
        &self,
        topic: TopicId,
        index: PartitionIndex,
        has_directories: bool,
    ) -> PartitionRecord {
        let unless_empty = |nodes: &[NodeId]| (!nodes.is_empty()).then(|| ids_of(nodes));
        PartitionRecord {
            partition_id: index.0,
            topic_id: topic,
            replicas: ids_of(&self.replicas),
            isr: ids_of(&self.isr),
            removing_replicas: ids_of(&self.removing_replicas),
            adding_replicas: ids_of(&self.adding_replicas),
            leader: self.leader.0,
            leader_recovery_state: self.leader_recovery.code(),
            leader_epoch: self.leader_epoch.0,
            partition_epoch: self.partition_epoch,
            directories: if has_directories { self.directories.clone() } else { Vec::new() },
            eligible_leader_replicas: unless_empty(&self.elr),
            last_known_elr: unless_empty(&self.last_known_elr),
            ..PartitionRecord::default()
        }
    }

    /// The partition after a change (`PartitionRegistration.merge`).
    #[must_use]
    pub fn merge(&self, change: &PartitionChangeRecord) -> Self {
        let mut merged = self.clone();
        let set = |target: &mut Vec<NodeId>, ids: &Option<Vec<i32>>| {
            if let Some(ids) = ids {
                *target = nodes_of(ids);
            }
        };
        set(&mut merged.replicas, &change.replicas);
        set(&mut merged.isr, &change.isr);
        set(&mut merged.removing_replicas, &change.removing_replicas);
        set(&mut merged.adding_replicas, &change.adding_replicas);
        set(&mut merged.elr, &change.eligible_leader_replicas);
        set(&mut merged.last_known_elr, &change.last_known_elr);
        if let Some(directories) = &change.directories {
            merged.directories.clone_from(directories);
        }
        merged.directories = directories_for(&merged.replicas, merged.directories);
        if change.leader != LEADER_UNCHANGED {
            merged.leader = NodeId(change.leader);
            merged.leader_epoch = LeaderEpoch(self.leader_epoch.0.wrapping_add(1));
        }
        if let Some(recovery) = LeaderRecovery::of_code(change.leader_recovery_state) {
            merged.leader_recovery = recovery;
        }
        merged.partition_epoch = self.partition_epoch.wrapping_add(1);
        merged
    }

    /// The log directory of a replica, if `node` is one.
    pub fn directory_of(&self, node: NodeId) -> Option<Uuid> {
        let position = self.replicas.iter().position(|replica| *replica == node)?;
        self.directories.get(position).copied()
    }

    /// Whether `node` has a replica.
    pub fn has_replica(&self, node: NodeId) -> bool {
        self.replicas.contains(&node)
    }

    /// Whether a reassignment is in progress.
    pub fn is_reassigning(&self) -> bool {
        !self.removing_replicas.is_empty() || !self.adding_replicas.is_empty()
    }
}

fn directories_for(replicas: &[NodeId], directories: Vec<Uuid>) -> Vec<Uuid> {
    if directories.len() == replicas.len() {
        directories
    } else {
        vec![DIRECTORY_MIGRATING; replicas.len()]
    }
}
