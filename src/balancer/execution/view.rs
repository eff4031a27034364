//! What an execution reads of the cluster, and what it asks its driver to change.

use std::sync::Arc;

use base::{NodeId, TopicPartition};
use cluster_state::Replication;

use super::MoveFacts;
use crate::Space;

/// The cluster as the driver has last seen it. It may lag by a few seconds.
pub trait ClusterView {
    /// The brokers whose configs the driver can read and change.
    fn brokers(&self) -> Vec<NodeId>;
    /// Whether a broker is registered and unfenced.
    fn is_alive(&self, broker: NodeId) -> bool;
    /// A partition, unless it was deleted.
    fn partition(&self, name: &TopicPartition) -> Option<PartitionState>;
    /// Any partition of the cluster for which [`PartitionState::is_below_min_isr`] holds.
    fn below_min_isr(&self) -> Option<TopicPartition>;
    /// A replica's log, if its broker has reported it.
    fn log(&self, name: &TopicPartition, broker: NodeId) -> Option<ReplicaLog>;
    /// The volume of one of a broker's log directories, or of each, as far as they are known.
    fn spaces(&self, broker: NodeId, directory: Option<&str>) -> Vec<Space>;
    /// The unparsed text of a dynamic config that is set on exactly this resource.
    fn config(&self, resource: &ConfigResource, key: &str) -> Option<&str>;
    /// Whether a predecessor's move between directories may still need the broker's throttle.
    fn may_have_future_replicas(&self, _broker: NodeId) -> bool {
        false
    }
}

/// A partition's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionState {
    /// All replicas, including those being added and removed.
    pub replicas: Vec<NodeId>,
    /// Replicas that a reassignment adds.
    pub adding: Vec<NodeId>,
    /// Replicas that a reassignment removes.
    pub removing: Vec<NodeId>,
    /// The in-sync replicas.
    pub isr: Vec<NodeId>,
    /// The leader, or [`NodeId::NONE`].
    pub leader: NodeId,
    /// The topic's `min.insync.replicas`.
    pub min_isr: usize,
}

impl PartitionState {
    /// Whether a reassignment is in progress.
    pub fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// Whether it refuses `acks=all`, because it is offline or has too few in-sync replicas.
    pub fn is_below_min_isr(&self) -> bool {
        !self.replication().is_writable()
    }

    /// Whether it accepts `acks=all` now, but would not while it gets a new replica. A leader caps
    /// the minimum ISR at the number of replicas, including those that are not in sync yet.
    pub fn is_harmed_by_a_copy(&self) -> bool {
        let now = self.replication();
        now.is_writable()
            && !Replication { replicas: now.replicas + 1, adding: now.adding + 1, ..now }
                .is_writable()
    }

    /// The replicas that must join the ISR before its reassignment completes.
    pub fn awaited(&self) -> Vec<NodeId> {
        MoveFacts::awaited(&self.replicas, &self.adding, &self.removing, &self.isr)
    }

    /// The replicas once its reassignment has completed.
    pub fn target(&self) -> Vec<NodeId> {
        self.replicas.iter().copied().filter(|it| !self.removing.contains(it)).collect()
    }

    /// The replicas if its reassignment is cancelled.
    pub fn origin(&self) -> Vec<NodeId> {
        self.replicas.iter().copied().filter(|it| !self.adding.contains(it)).collect()
    }

    fn replication(&self) -> Replication {
        Replication {
            has_leader: self.leader != NodeId::NONE,
            replicas: self.replicas.len(),
            adding: self.adding.len(),
            in_sync: self.isr.len(),
            min_isr: self.min_isr,
        }
    }
}

/// A replica, as in DescribeLogDirs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaLog {
    /// The path of its log directory.
    pub directory: Arc<str>,
    /// Its local size.
    pub bytes: u64,
    /// The size of its future replica, while it moves to another directory.
    pub future_bytes: Option<u64>,
}

/// The holder of a dynamic config.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConfigResource {
    /// The cluster-wide default. It is only read.
    AllBrokers,
    /// One broker.
    Broker(NodeId),
    /// One topic.
    Topic(Arc<str>),
}

/// An operation of IncrementalAlterConfigs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigChange {
    /// Sets the value.
    Set(String),
    /// Deletes the config.
    Delete,
}

/// A request that the driver must make.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// IncrementalAlterConfigs. A step changes each key of a resource at most once.
    Configure(ConfigResource, &'static str, ConfigChange),
    /// AlterReplicaLogDirs. REPLICA_NOT_AVAILABLE is no failure: the broker remembers the path.
    MoveToDirectory(TopicPartition, NodeId, Arc<str>),
    /// AlterPartitionReassignments.
    Reassign(TopicPartition, Vec<NodeId>),
    /// AlterPartitionReassignments without replicas. It is repeated if it fails.
    CancelReassignment(TopicPartition),
    /// A preferred election. It is repeated for a while if it fails.
    Elect(TopicPartition),
}
