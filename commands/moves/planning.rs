//! Gives the planner a snapshot, and presents its plan.

use std::sync::Arc;

use balancer::execution::{ClusterView, Task};
use balancer::{Broker, Cluster, Directory, Goals, Move, Replica, Space, Topic};
use base::{NodeId, PartitionIndex, SortedMap, SortedSet};
use clap::Args;
use client::Result;
use protocol::Str;
use protocol::describe_log_dirs_response::DescribeLogDirsResult;
use protocol::metadata_response::MetadataResponsePartition;

use super::snapshot::{Snapshot, registered_brokers, space};
use crate::error::fatal;
use crate::report::{Table, row};
use crate::session::{Partition, Session};
use crate::terminal;

#[derive(Debug, Args)]
pub(crate) struct Exclusions {
    /// Leave these topics where they are, separated by commas. A final * matches any suffix.
    #[arg(long, value_name = "TOPIC", value_delimiter = ',')]
    exclude: Vec<String>,
}

impl Exclusions {
    /// A misspelt name would let its topic move.
    pub(crate) fn check(&self, snapshot: &Snapshot) -> Result<()> {
        let is_used = |it: &&String| snapshot.metadata.topics.keys().any(|name| matches(it, name));
        let unused = self.exclude.iter().find(|it| !is_used(it));
        unused.map_or(Ok(()), |it| Err(fatal(format!("--exclude {it:?} matches no topic"))))
    }

    pub(crate) fn contains(&self, topic: &str) -> bool {
        self.exclude.iter().any(|pattern| matches(pattern, topic))
    }

    /// The planner's input. It also pins the partitions that are moving between directories.
    pub(crate) fn model(&self, session: &mut Session, snapshot: &Snapshot) -> Cluster {
        let mut cluster = snapshot.model(session);
        for topic in &mut cluster.topics {
            let (name, is_excluded) = (Str::from(&*topic.name), self.contains(&topic.name));
            for it in &mut topic.partitions {
                it.is_pinned |=
                    is_excluded || snapshot.futures.contains_key(&(name.clone(), it.index.0));
            }
        }
        cluster
    }
}

fn matches(pattern: &str, topic: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == topic, |prefix| topic.starts_with(prefix))
}

/// A plan in the terms of the commands.
pub(crate) struct Proposal {
    pub(crate) tasks: Vec<Task>,
    /// Each broker's load before and after.
    pub(crate) brokers: Table,
    pub(crate) copy_bytes: u64,
}

impl Snapshot {
    /// The planner's input. Partitions that are being reassigned are pinned at their targets.
    pub(crate) fn model(&self, session: &mut Session) -> Cluster {
        let mut incoming = SortedMap::<i32, u64>::new();
        for (partition, it) in self.moving.iter() {
            for id in &it.adding_replicas {
                let log = self.logs.get(partition).into_iter().flatten().find(|it| it.0 == *id);
                let rest = self.size(partition) - log.map_or(0, |it| it.1.bytes);
                let sum = incoming.entry(*id).or_default();
                *sum = sum.saturating_add(rest);
            }
        }
        let brokers = registered_brokers(session).into_iter().map(|(id, (_, rack))| {
            let directories = self.directories.get(&id).map_or(&[][..], Vec::as_slice);
            let incoming = incoming.get(&id).copied().unwrap_or(0);
            Broker {
                id: NodeId(id),
                rack: rack.map(|it| Arc::from(&*it)),
                is_down: directories.is_empty(),
                directories: directories.iter().map(|it| directory(it, incoming)).collect(),
            }
        });
        let topics = self.metadata.topics.iter().map(|(name, topic)| Topic {
            name: Arc::from(&**name),
            replication_factor: None,
            partitions: topic.partitions.iter().map(|it| self.model_partition(name, it)).collect(),
        });
        Cluster { brokers: brokers.collect(), topics: topics.collect() }
    }

    /// Refuses to move a partition without a leader: nothing could be copied, and the controller
    /// would also reject a cancellation.
    pub(crate) fn plan(&self, cluster: Cluster, goals: Goals) -> Result<Proposal> {
        let plan = balancer::plan(cluster, goals).map_err(|it| fatal(it.to_string()))?;
        for Move { partition, .. } in &plan.moves {
            let leader = self.metadata.leader(&partition.topic, partition.partition.0);
            leader.map_err(|it| it.context(format!("cannot reassign {partition}")))?;
        }
        plan.shortfall.iter().for_each(|it| terminal::note(&format!("Warning: {it}")));
        self.warn_of_unwritable(&plan.moves);
        let columns = "broker previous_leaders leaders previous_replicas replicas \
                       previous_size_bytes size_bytes";
        let mut brokers = Table::new("brokers", columns);
        for (id, old, new) in plan.loads {
            let counts = row![id.0, old.leaders, new.leaders, old.replicas, new.replicas];
            brokers.push([counts, row![old.bytes, new.bytes]].concat());
        }
        let copy_bytes = plan.moves.iter().map(Move::copied_bytes).fold(0, u64::saturating_add);
        let path = |(id, index): (NodeId, u16)| {
            (id, Arc::from(&*self.directories[&id.0][usize::from(index)].log_dir))
        };
        let tasks = plan.moves.into_iter().map(|it| Task {
            partition: it.partition,
            from: it.from,
            to: it.to,
            directories: it.directories.into_iter().map(path).collect(),
            bytes: it.size_bytes,
        });
        Ok(Proposal { tasks: tasks.collect(), brokers, copy_bytes })
    }

    /// A leader caps `min.insync.replicas` at the number of replicas, which includes new ones.
    fn warn_of_unwritable(&self, moves: &[Move]) {
        let topics = moves.iter().filter(|it| {
            let is_copied = it.to.iter().any(|id| !it.from.contains(id));
            is_copied
                && self.partition(&it.partition).is_some_and(|now| now.min_isr > it.from.len())
        });
        for topic in SortedSet::from_iter(topics.map(|it| &it.partition.topic)) {
            terminal::note(&format!(
                "Warning: topic {topic:?} has fewer replicas than min.insync.replicas; its \
                 partitions refuse acks=all while they move"
            ));
        }
    }

    /// The largest local log. DescribeLogDirs does not count remote segments.
    pub(crate) fn size(&self, partition: &Partition) -> u64 {
        self.logs.get(partition).into_iter().flatten().map(|it| it.1.bytes).max().unwrap_or(0)
    }

    fn model_partition(&self, topic: &Str, it: &MetadataResponsePartition) -> balancer::Partition {
        let partition = (topic.clone(), it.partition_index);
        let (moving, logs) = (self.moving.get(&partition), self.logs.get(&partition));
        let directory = |id: &i32| {
            let path = &logs?.iter().find(|it| it.0 == *id)?.1.directory;
            self.directories.get(id)?.iter().position(|it| *it.log_dir == **path)?.try_into().ok()
        };
        let all = moving.map_or(&it.replica_nodes, |it| &it.replicas).iter();
        let staying = all.filter(|id| moving.is_none_or(|it| !it.removing_replicas.contains(id)));
        let replicas = staying.map(|id| Replica { broker: NodeId(*id), directory: directory(id) });
        balancer::Partition {
            index: PartitionIndex(it.partition_index),
            replicas: replicas.collect(),
            size_bytes: self.size(&partition),
            is_pinned: moving.is_some(),
        }
    }
}

fn directory(it: &DescribeLogDirsResult, incoming_bytes: u64) -> Directory {
    let space = space(it)
        .map(|it| Space { usable_bytes: it.usable_bytes.saturating_sub(incoming_bytes), ..it });
    Directory { space, is_cordoned: it.is_cordoned }
}

/// A row for each task. `reassign start --file` reads its JSON.
pub(crate) fn table<'a>(tasks: impl Iterator<Item = &'a Task>) -> Table {
    let columns = "topic partition previous_replicas replicas size_bytes directories";
    let mut table = Table::new("partitions", columns);
    for Task { partition: it, from, to, directories, bytes } in tasks {
        let paths = Vec::from_iter(directories.iter().map(|(id, path)| format!("{id}:{path}")));
        table.push(row![&*it.topic, it.partition.0, ids(from), ids(to), *bytes, paths]);
    }
    table
}

pub(crate) fn ids(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|it| it.0).collect()
}

pub(crate) fn nodes(ids: &[i32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}
