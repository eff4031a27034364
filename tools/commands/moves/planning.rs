//! Gives the planner a snapshot, and presents its plan.

use std::sync::Arc;

use balancer::execution::{ClusterView, Task};
use balancer::{Broker, Cluster, Directory, Goals, Move, Refusal, Replica, Space, Topic};
use base::{NodeId, PartitionIndex, SortedMap, SortedSet, TopicPartition};
use client::{Error, Result};
use protocol::describe_log_dirs_response::DescribeLogDirsResult;
use protocol::metadata_response::MetadataResponsePartition;
use protocol::{ErrorCode, Str};

use super::snapshot::{Snapshot, space};
use super::{Exclusions, RunOptions};
use crate::error::{check, fatal};
use crate::report::{Table, counted, row};
use crate::session::Partition;

/// A plan in the terms of the commands.
pub(crate) struct Proposal {
    pub(crate) tasks: Vec<Task>,
    /// Each broker's load before and after.
    pub(crate) brokers: Table,
    pub(crate) copy_bytes: u64,
    pub(crate) warnings: Vec<String>,
    /// The replicas that the plan leaves on failed directories.
    pub(crate) lost: Vec<(TopicPartition, NodeId)>,
}

impl Proposal {
    /// Names the replicas on failed directories, if there are any.
    pub(crate) fn describe_lost(&self) -> Option<String> {
        let ((name, broker), count) = (self.lost.first()?, counted(self.lost.len(), "replica"));
        Some(format!(
            "the plan leaves {count} on offline log directories, such as {name} on broker {broker}"
        ))
    }
}

impl Snapshot {
    /// The planner's input. It pins the excluded partitions, and the moving ones at their targets.
    pub(crate) fn model(&self, options: RunOptions, excluded: &Exclusions) -> Cluster {
        let mut incoming = SortedMap::<i32, u64>::new();
        for (partition, it) in self.moving.iter() {
            for id in &it.adding_replicas {
                let log = self.logs.get(partition).into_iter().flatten().find(|it| it.0 == *id);
                let rest = self.size(partition) - log.map_or(0, |it| it.1.bytes);
                let sum = incoming.entry(*id).or_default();
                *sum = sum.saturating_add(rest);
            }
        }
        let brokers = self.registered.iter().map(|(&id, (_, rack))| {
            let directories = self.directories.get(&id).map_or(&[][..], Vec::as_slice);
            let incoming = incoming.get(&id).copied().unwrap_or(0);
            Broker {
                id: NodeId(id),
                rack: rack.as_deref().filter(|_| !options.ignore_racks).map(Arc::from),
                is_down: directories.is_empty(),
                directories: directories.iter().map(|it| directory(it, incoming)).collect(),
            }
        });
        let topics = self.metadata.topics.iter().map(|(name, topic)| {
            let is_excluded = excluded.contains(name);
            let partitions =
                topic.partitions.iter().map(|it| self.model_partition(name, it, is_excluded));
            Topic {
                name: Arc::from(&**name),
                replication_factor: None,
                partitions: partitions.collect(),
            }
        });
        Cluster { brokers: brokers.collect(), topics: topics.collect() }
    }

    pub(crate) fn plan(&self, cluster: Cluster, goals: Goals) -> Result<Proposal> {
        let explain = |it: &Refusal| match it {
            Refusal::MissingRack(_) => format!("{it}; set it, or pass --ignore-racks"),
            _ => it.to_string(),
        };
        let plan = balancer::plan(cluster, goals).map_err(|it| fatal(explain(&it)))?;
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
        let tasks = Vec::from_iter(tasks);
        for task in &tasks {
            self.validate(task).and_then(|()| self.require_brokers(task))?;
        }
        let mut warnings = self.refusals_of_writes(&tasks);
        warnings.extend(plan.shortfall.as_ref().map(explain));
        Ok(Proposal { tasks, brokers, copy_bytes, warnings, lost: plan.lost })
    }

    /// Fails if the cluster would reject the task, or if it could never complete.
    pub(crate) fn validate(&self, task: &Task) -> Result<()> {
        self.validate_task(task).map_err(|error| cannot_reassign(task, error))
    }

    /// Fails if the task would have to wait for a broker that is down.
    pub(crate) fn require_brokers(&self, task: &Task) -> Result<()> {
        let Some(id) = self.stopped_broker(task) else { return Ok(()) };
        Err(cannot_reassign(task, fatal(format!("broker {id} is not running"))))
    }

    /// A broker that must return before the task can complete.
    pub(crate) fn stopped_broker(&self, task: &Task) -> Option<NodeId> {
        task.needed_brokers().into_iter().find(|id| !self.is_alive(*id))
    }

    /// A warning for each topic that these tasks make refuse `acks=all`.
    pub(crate) fn refusals_of_writes(&self, tasks: &[Task]) -> Vec<String> {
        let harmed = tasks.iter().filter(|task| {
            task.added().next().is_some()
                && self.partition(&task.partition).is_some_and(|it| it.is_harmed_by_a_copy())
        });
        let warnings =
            SortedSet::from_iter(harmed.map(|it| &it.partition.topic)).into_iter().map(|topic| {
                format!(
                    "topic {topic:?} has fewer replicas than min.insync.replicas; its partitions \
                     refuse acks=all while they move"
                )
            });
        warnings.collect()
    }

    fn validate_task(&self, task: &Task) -> Result<()> {
        let invalid =
            |cause: String| check(ErrorCode::INVALID_REPLICA_ASSIGNMENT, &Some(cause.into()));
        let (topic, index) = (&*task.partition.topic, task.partition.partition.0);
        // Nothing could be copied, and the controller would also reject a cancellation.
        self.metadata.leader(topic, index).map_err(|it| fatal(it.to_string()))?;
        for &id in task.to.iter().filter(|_| task.from != task.to) {
            if !self.registered.contains_key(&id.0) {
                return invalid(format!("broker {id} does not exist"));
            } else if self.is_cordoned(id.0) {
                return invalid(format!("broker {id} is cordoned"));
            }
        }
        let offline = &self.metadata.partition(topic, index)?.offline_replicas;
        for id in task.needed_brokers() {
            if self.is_alive(id) && offline.contains(&id.0) {
                return Err(fatal(format!("its log directory on broker {id} is offline")));
            }
        }
        for (id, path) in &task.directories {
            let Some(directories) = self.directories.get(&id.0) else {
                return Err(fatal(format!("broker {id} has not reported its log directories")));
            };
            let cause = match directories.iter().find(|it| *it.log_dir == **path) {
                None => format!("broker {id} has no online log directory {path:?}"),
                Some(it) if it.is_cordoned => format!("{path:?} of broker {id} is cordoned"),
                Some(_) => continue,
            };
            return Err(fatal(cause));
        }
        Ok(())
    }

    /// The largest local log. DescribeLogDirs does not count remote segments.
    pub(crate) fn size(&self, partition: &Partition) -> u64 {
        self.logs.get(partition).into_iter().flatten().map(|it| it.1.bytes).max().unwrap_or(0)
    }

    fn model_partition(
        &self,
        topic: &Str,
        it: &MetadataResponsePartition,
        is_excluded: bool,
    ) -> balancer::Partition {
        let partition = (topic.clone(), it.partition_index);
        let (moving, logs) = (self.moving.get(&partition), self.logs.get(&partition));
        let directory = |id: &i32| {
            let path = &logs?.iter().find(|it| it.0 == *id)?.1.directory;
            self.directories.get(id)?.iter().position(|it| *it.log_dir == **path)?.try_into().ok()
        };
        let all = moving.map_or(&it.replica_nodes, |it| &it.replicas).iter();
        let staying = all.filter(|id| moving.is_none_or(|it| !it.removing_replicas.contains(id)));
        let replicas = staying.map(|id| Replica {
            broker: NodeId(*id),
            directory: directory(id),
            is_lost: it.offline_replicas.contains(id) && self.is_alive(NodeId(*id)),
        });
        balancer::Partition {
            index: PartitionIndex(it.partition_index),
            replicas: replicas.collect(),
            size_bytes: self.size(&partition),
            is_pinned: is_excluded || moving.is_some() || self.futures.contains_key(&partition),
            is_offline: it.leader_id < 0,
            // The operator has asked for the moves, and is warned instead.
            is_confined: false,
        }
    }
}

fn cannot_reassign(task: &Task, cause: Error) -> Error {
    cause.context(format!("cannot reassign {}", task.partition))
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
    for task @ Task { partition: it, from, to, bytes, .. } in tasks {
        let paths = describe_directories(task);
        table.push(row![&*it.topic, it.partition.0, ids(from), ids(to), *bytes, paths]);
    }
    table
}

/// Each as `BROKER:PATH`.
pub(crate) fn describe_directories(task: &Task) -> Vec<String> {
    task.directories.iter().map(|(id, path)| format!("{id}:{path}")).collect()
}

pub(crate) fn ids(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|it| it.0).collect()
}

pub(crate) fn nodes(ids: &[i32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}
