//! The planner's input and output.

use std::sync::Arc;

use base::{NodeId, PartitionIndex, TopicPartition};
use smart_default::SmartDefault;

/// The brokers and all partitions, including those that must stay.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// A broker that has replicas and is missing here counts as down and unregistered.
    pub brokers: Vec<Broker>,
    /// In a stable order, which breaks ties.
    pub topics: Vec<Topic>,
}

/// A registered broker.
///
/// Controllers reject a target that lists an unregistered or wholly cordoned broker. Its partitions
/// therefore change only if they must, and then leave it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Broker {
    /// Its `node.id`.
    pub id: NodeId,
    /// If no remaining broker has `broker.rack`, all count as one rack. Otherwise a broker without
    /// it could be in any rack, so it receives nothing.
    pub rack: Option<Arc<str>>,
    /// A broker that is down receives nothing, and keeps its replicas unless it is drained.
    pub is_down: bool,
    /// The online log directories. An empty list stands for one of unknown size.
    pub directories: Vec<Directory>,
}

/// A log directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Directory {
    /// Unknown space counts as unlimited.
    pub space: Option<Space>,
    /// Listed in `cordoned.log.dirs` (KIP-1066): it receives no replicas.
    pub is_cordoned: bool,
}

/// The volume of a log directory, as DescribeLogDirs reports it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    /// The size of the volume.
    pub total_bytes: u64,
    /// The free space, less what reassignments in progress have yet to copy there.
    pub usable_bytes: u64,
}

/// A topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topic {
    /// Its name.
    pub name: Arc<str>,
    /// A new replication factor for the partitions that are not pinned.
    pub replication_factor: Option<usize>,
    /// In a stable order.
    pub partitions: Vec<Partition>,
}

/// A partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partition {
    /// Its index in the topic.
    pub index: PartitionIndex,
    /// The preferred leader first. During a reassignment, its target.
    pub replicas: Vec<Replica>,
    /// What a new replica copies: the local log, without segments that are only in remote storage.
    pub size_bytes: u64,
    /// Counts as load but never changes, even on a drained broker: it is excluded or already
    /// being reassigned.
    pub is_pinned: bool,
    /// It has no leader to copy from, so a plan that must change it is refused.
    pub is_offline: bool,
    /// It gets no new replica, because it would refuse writes meanwhile. Its order and its
    /// directories may change.
    pub is_confined: bool,
}

/// The location of a replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Replica {
    /// Its broker.
    pub broker: NodeId,
    /// An index into [`Broker::directories`], or `None` if unknown.
    pub directory: Option<u16>,
    /// Its broker runs, but its directory has failed. It stores nothing.
    pub is_lost: bool,
}

/// What a plan must achieve, besides each [`Topic::replication_factor`].
#[derive(Clone, Debug, PartialEq, Eq, SmartDefault)]
pub struct Goals {
    /// Brokers that must end without replicas.
    pub drain: Vec<NodeId>,
    /// Brokers whose lost replicas are recreated on other brokers, where possible.
    pub repair: Vec<NodeId>,
    /// Also empty the cordoned directories.
    pub drain_cordoned: bool,
    /// Spread replicas over racks, and even out leaders and replicas. Otherwise only the replicas
    /// that must move do.
    pub balance: bool,
    /// Also even out bytes, with the replicas that may move.
    #[default(true)]
    pub balance_bytes: bool,
    /// Even out the preferred leaders without `balance` too, which copies nothing.
    pub balance_leaders: bool,
    /// A volume that is fuller than this is relieved down to `disk_percent_max`, where possible.
    pub relieve_above_percent: Option<u8>,
    /// Skip the partitions that cannot be placed, instead of refusing the whole plan.
    pub is_best_effort: bool,
    /// Let a drain weaken the rack spread where nothing else is possible.
    pub may_merge_racks: bool,
    /// Whether replicas may move between the directories of one broker.
    pub move_directories: bool,
    /// No move fills a volume beyond this, even before any old replica is deleted.
    #[default(85)]
    pub disk_percent_max: u8,
    /// Bytes are even within this distance of the mean.
    #[default(10)]
    pub tolerance_percent: u8,
    /// Bytes are also even within this distance, so that a nearly empty cluster is left alone.
    #[default(16 << 20)]
    pub tolerance_bytes: u64,
}

/// Moves that are safe in any order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// At most one for each partition, in the order of the input.
    pub moves: Vec<Move>,
    /// Each broker's load before and after the moves.
    pub loads: Vec<(NodeId, Load, Load)>,
    /// Why the first partition was skipped or could not leave a full disk, or a broker was omitted.
    pub shortfall: Option<Refusal>,
    /// The replicas that remain on failed directories.
    pub lost: Vec<(TopicPartition, NodeId)>,
}

/// What a broker holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// The partitions that prefer it as their leader.
    pub leaders: usize,
    /// Its replicas, without the lost ones.
    pub replicas: usize,
    /// Their size.
    pub bytes: u64,
}

/// The change of one partition. It may change only the order, or only directories.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The partition.
    pub partition: TopicPartition,
    /// The current replicas.
    pub from: Vec<NodeId>,
    /// The target, with the preferred leader first.
    pub to: Vec<NodeId>,
    /// For AlterReplicaLogDirs: the directory of each new or relocated replica on a broker that
    /// has several.
    pub directories: Vec<(NodeId, u16)>,
    /// The size of one replica.
    pub size_bytes: u64,
}

impl Move {
    /// The bytes copied between brokers and between directories.
    pub fn copied_bytes(&self) -> u64 {
        let added = self.to.iter().filter(|id| !self.from.contains(id)).count();
        let relocated = self.directories.iter().filter(|it| self.from.contains(&it.0)).count();
        self.size_bytes.saturating_mul((added + relocated) as u64)
    }
}

/// Why no plan exists.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[allow(missing_docs)] // The messages explain the fields.
pub enum Refusal {
    /// A broker to drain is not registered and has no replicas.
    #[display("broker {_0} does not exist")]
    UnknownBroker(NodeId),
    /// This broker has no rack, unlike others.
    #[display(
        "broker {_0} has no broker.rack although others have one, so it cannot receive replicas"
    )]
    MissingRack(NodeId),
    /// The partition must change, but has no leader.
    #[display("cannot reassign {_0}: the partition has no leader")]
    Offline(TopicPartition),
    /// The partition must move, but is [confined](Partition::is_confined).
    #[display(
        "{_0} has fewer replicas than min.insync.replicas, so it would refuse acks=all \
         during a move"
    )]
    Confined(TopicPartition),
    /// Fewer brokers can hold the partition than it needs.
    #[display(
        "topic {:?}: cannot place {replicas} replica{} on {brokers} broker{}",
 partition.topic, plural(*replicas), plural(*brokers)
    )]
    TooFewBrokers { partition: TopicPartition, replicas: usize, brokers: usize },
    /// The partition's replicas would be concentrated in fewer racks.
    #[display("the remaining brokers cannot keep {partition} spread over {racks} racks")]
    TooFewRacks { partition: TopicPartition, racks: usize },
    /// No broker that could take a replica has room for it.
    #[display(
        "no eligible broker has room for {partition} ({size_bytes} bytes) without filling a disk \
         beyond {disk_percent_max}%"
    )]
    NoSpace { partition: TopicPartition, size_bytes: u64, disk_percent_max: u8 },
}

impl std::error::Error for Refusal {}

fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}
