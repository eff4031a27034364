//! The cluster state that a check collected, and the queries that failed.

use base::{SortedMap, SortedSet};
use client::Software;
use cluster_query::MIN_ISR;
use cluster_state::{Condition, Replication};
use config::Pairs;

pub(super) type QueryResult<T> = Result<T, QueryError>;

/// Why a query failed.
#[derive(Clone, Debug)]
pub(super) struct QueryError {
    pub(super) cause: String,
    /// Whether another attempt may succeed.
    pub(super) is_transient: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Facts {
    pub(super) cluster_id: String,
    /// The finalized feature levels.
    pub(super) features: SortedMap<String, i16>,
    /// Every broker and voter, running or not.
    pub(super) nodes: SortedMap<i32, Node>,
    /// The topics that the client may describe, by name.
    pub(super) topics: SortedMap<String, Topic>,
    /// Topics that occur in a log directory, but that the client may not describe.
    pub(super) hidden_topics: SortedSet<String>,
    pub(super) quorum: QueryResult<Quorum>,
    /// The partitions that are being reassigned, as `TOPIC-INDEX`.
    pub(super) reassignments: QueryResult<SortedSet<String>>,
}

#[derive(Clone, Debug)]
pub(super) enum Node {
    /// An unfenced broker.
    Broker(QueryResult<Process>),
    /// A voter that is not an unfenced broker.
    Controller(QueryResult<Process>),
    /// Such a voter, when only the quorum's view of it is needed.
    Voter,
    /// A broker that is registered or has replicas, but is fenced or stopped.
    Fenced,
}

/// The state that a running node reported.
#[derive(Clone, Debug)]
pub(super) struct Process {
    pub(super) software: Software,
    pub(super) is_migrating_from_zookeeper: bool,
    pub(super) configs: QueryResult<Configs>,
    /// Empty for a controller.
    pub(super) log_dirs: QueryResult<LogDirs>,
}

/// The configs of a node that are set, statically or dynamically.
#[derive(Clone, Debug, Default)]
pub(super) struct Configs {
    pub(super) visible: Pairs,
    /// The keys whose values are sensitive.
    pub(super) hidden: SortedSet<String>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct LogDirs {
    pub(super) offline: Vec<String>,
    pub(super) full: Vec<String>,
    pub(super) topics: SortedSet<String>,
}

#[derive(Clone, Debug)]
pub(super) struct Topic {
    pub(super) partitions: Vec<Partition>,
    pub(super) configs: QueryResult<TopicConfigs>,
}

#[derive(Clone, Debug)]
pub(super) struct TopicConfigs {
    /// As the bootstrap broker applies it.
    pub(super) min_isr: usize,
    pub(super) overrides: Pairs,
    /// The other values, as the bootstrap broker applies them.
    pub(super) inherited: Pairs,
}

#[derive(Clone, Debug)]
pub(super) struct Partition {
    pub(super) index: i32,
    /// By the rule of `cluster status`.
    pub(super) condition: Option<Condition>,
    pub(super) replicas: Vec<i32>,
    /// Without the replicas whose broker or log directory is offline.
    pub(super) isr: Vec<i32>,
}

#[derive(Clone, Debug)]
pub(super) struct Quorum {
    pub(super) leader: i32,
    pub(super) voters: Vec<Voter>,
    pub(super) observers: Vec<i32>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Voter {
    pub(super) id: i32,
    /// Whether it reached the leader's log end during the check.
    pub(super) is_caught_up: bool,
}

impl QueryError {
    pub(super) fn transient(cause: String) -> Self {
        Self { cause, is_transient: true }
    }

    pub(super) fn permanent(cause: String) -> Self {
        Self { cause, is_transient: false }
    }
}

impl Facts {
    /// The nodes that responded.
    pub(super) fn processes(&self) -> impl Iterator<Item = (i32, &Process)> {
        self.nodes.iter().filter_map(|(id, node)| Some((*id, node.process()?)))
    }

    pub(super) fn has_kafka_nodes(&self) -> bool {
        self.processes().any(|(_, it)| it.software != Software::Corelane)
    }

    pub(super) fn uses_zookeeper(&self) -> bool {
        self.processes().any(|(_, it)| it.software == Software::KafkaWithZooKeeper)
    }

    /// The replicas of a partition by its metadata, whichever of them leads. Brokers may have
    /// different defaults of `min.insync.replicas`, so the highest applies.
    pub(super) fn replication(&self, topic: &Topic, partition: &Partition) -> Replication {
        let default_of = |id: &i32| -> Option<usize> {
            self.nodes.get(id)?.process()?.configs.as_ref().ok()?.visible.get(MIN_ISR)?.parse().ok()
        };
        let defaults = partition.replicas.iter().filter_map(default_of);
        let min_isr = match &topic.configs {
            Ok(configs) if configs.overrides.contains_key(MIN_ISR) => configs.min_isr,
            Ok(configs) => defaults.fold(configs.min_isr, usize::max),
            // The topic is reported as unchecked.
            Err(_) => 1,
        };
        Replication {
            has_leader: partition.condition != Some(Condition::Offline),
            replicas: partition.replicas.len(),
            adding: 0,
            in_sync: partition.isr.len(),
            min_isr,
        }
    }
}

impl Node {
    pub(super) fn process(&self) -> Option<&Process> {
        match self {
            Self::Broker(process) | Self::Controller(process) => process.as_ref().ok(),
            Self::Voter | Self::Fenced => None,
        }
    }
}

impl Quorum {
    pub(super) fn majority(&self) -> usize {
        self.voters.len() / 2 + 1
    }
}
