//! A survey of the cluster, indexed for the planner and the execution.

use std::sync::Arc;

use balancer::Space;
use balancer::execution::{
    ClusterView, ConfigResource as Resource, Execution, Owner, PartitionState, RATE_KEYS,
    REPLICA_KEYS, ReplicaLog, Task,
};
use base::{NodeId, PartitionIndex, SortedMap, SortedSet, TopicPartition};
use client::Result;
use cluster_query::{MIN_ISR, Scope, Survey};
use protocol::describe_configs_response::DescribeConfigsResult;
use protocol::describe_log_dirs_response::DescribeLogDirsResult;
use protocol::list_partition_reassignments_response::OngoingPartitionReassignment as Ongoing;
use protocol::metadata_response::MetadataResponsePartition;
use protocol::{ErrorCode, Str};

use super::Exclusions;
use crate::error::has_code;
use crate::session::{Backoff, ByPartition, Metadata, Partition, Session};

/// `ConfigSource` ids.
const TOPIC_SOURCE: i8 = 1;
const BROKER_SOURCE: i8 = 2;
const CLUSTER_SOURCE: i8 = 3;

#[derive(Default)]
pub(crate) struct Snapshot {
    pub(crate) metadata: Metadata,
    /// The address and rack of each broker, including the fenced ones.
    pub(super) registered: SortedMap<i32, (String, Option<Str>)>,
    pub(crate) moving: ByPartition<Ongoing>,
    /// The online directories of each broker that has responded, without their replicas.
    pub(crate) directories: SortedMap<i32, Vec<DescribeLogDirsResult>>,
    pub(crate) logs: ByPartition<Vec<(i32, ReplicaLog)>>,
    /// The replicas that are moving within their broker, with the new directory.
    pub(crate) futures: ByPartition<Vec<(NodeId, Arc<str>)>>,
    /// The topics whose replicas on dead brokers and failed disks do not pause an execution.
    pub(super) excluded: Exclusions,
    throttles: SortedMap<Resource, SortedMap<Str, Str>>,
    /// For each topic whose configs were read, by leader.
    min_isrs: SortedMap<Str, SortedMap<i32, usize>>,
}

impl Snapshot {
    /// What a plan needs. The configs are missing if the principal may not read them.
    pub(crate) fn take(session: &mut Session) -> Result<Self> {
        Self::read(session, &Scope { topics: &|_| true, ..Scope::default() })
    }

    /// For changes that the user has chosen, which may be the cure for a broker that does not
    /// respond. Has the logs of these sorted partitions on the other brokers, and no throttles.
    pub(crate) fn of_reachable(session: &mut Session, partitions: &[Partition]) -> Result<Self> {
        let topics = &|name: &str| partitions.binary_search_by(|it| (*it.0).cmp(name)).is_ok();
        let scope = Scope { logs: Some(partitions), topics, ..Scope::default() };
        let mut survey = Survey::take(session, &scope)?;
        survey.brokers.retain(|_, node| node.as_ref().is_ok_and(|it| it.log_dirs.is_ok()));
        Self::of(survey, false)
    }

    /// What the next step of an execution needs, or everything.
    pub(super) fn with_configs(session: &mut Session, of: Option<&Execution>) -> Result<Self> {
        let (running, watched) = (of.map(running), of.map(Execution::topics));
        let topics = &|name: &str| watched.as_ref().is_none_or(|it| it.contains(name));
        let keys = [&RATE_KEYS[..], &REPLICA_KEYS[..]].concat();
        let (logs, config_keys) = (running.as_deref(), Some(&keys[..]));
        Self::read(session, &Scope { logs, config_keys, topics, ..Scope::default() })
    }

    /// Updates the brokers that had a command's rate when they were last seen.
    pub(super) fn track_throttled(&self, brokers: &mut SortedSet<NodeId>) {
        for id in self.brokers() {
            match self.is_throttled(id) {
                true => brokers.insert(id),
                false => brokers.remove(&id),
            };
        }
    }

    /// The moves between directories on brokers that a command has throttled.
    pub(super) fn directory_tasks(&self) -> impl Iterator<Item = Task> {
        let own = self.futures.iter().filter(|it| it.1.iter().all(|it| self.is_throttled(it.0)));
        own.filter(|it| !self.moving.contains_key(it.0)).filter_map(|it| self.move_of(it.0))
    }

    /// The move that a partition is undergoing, between brokers or between directories.
    pub(crate) fn move_of(&self, partition: &Partition) -> Option<Task> {
        let (name, directories) = (name(partition), self.futures.get(partition));
        let state =
            self.partition(&name).filter(|it| it.is_reassigning() || directories.is_some())?;
        let directories = directories.cloned().unwrap_or_default();
        Some(Task { directories, ..Task::in_progress(self, name, &state) })
    }

    /// Whether a task's replicas are in the directories that it names.
    pub(super) fn is_placed(&self, task: &Task) -> bool {
        task.directories.iter().all(|(broker, path)| {
            self.log(&task.partition, *broker).is_some_and(|it| it.directory == *path)
        })
    }

    /// Whether all its directories are, so that the controller rejects any replica list with it.
    pub(crate) fn is_cordoned(&self, broker: i32) -> bool {
        let directories = self.directories.get(&broker).filter(|it| !it.is_empty());
        directories.is_some_and(|all| all.iter().all(|it| it.is_cordoned))
    }

    pub(super) fn has_leader(&self, name: &TopicPartition) -> bool {
        self.metadata.leader(&name.topic, name.partition.0).is_ok()
    }

    fn is_throttled(&self, broker: NodeId) -> bool {
        let mut rates =
            RATE_KEYS.iter().filter_map(|it| self.config(&Resource::Broker(broker), it));
        rates.any(|it| Owner::Command.has_marked(it))
    }

    /// Waits until every broker responds or is fenced.
    fn read(session: &mut Session, scope: &Scope<'_>) -> Result<Self> {
        let mut backoff = Backoff::new(session.timeout);
        let needs_configs = scope.config_keys.is_some_and(|it| !it.is_empty());
        loop {
            match Survey::take(session, scope).and_then(|it| Self::of(it, needs_configs)) {
                Ok(snapshot) => return Ok(snapshot),
                Err(error) => backoff.after(error)?,
            }
        }
    }

    fn of(survey: Survey, needs_configs: bool) -> Result<Self> {
        let mut snapshot = Self::default();
        for (name, topic) in survey.metadata.topics.iter() {
            let leaders = SortedSet::from_iter(topic.partitions.iter().map(|it| it.leader_id));
            let known = leaders.into_iter().filter_map(|id| Some((id, survey.min_isr(name, id)?)));
            snapshot.min_isrs.insert(name.clone(), known.collect());
        }
        (snapshot.metadata, snapshot.registered) = (survey.metadata, survey.registered);
        snapshot.moving = survey.moving?;
        for (id, node) in survey.brokers {
            let node = node?;
            let mut directories = node.log_dirs?;
            directories.retain(|it| !it.error_code.is_error());
            snapshot.add_logs(id, &directories);
            directories.iter_mut().for_each(|it| it.topics = Vec::new());
            snapshot.directories.insert(id, directories);
            if needs_configs {
                let configs = node.configs?;
                snapshot.add_throttles(Resource::Broker(NodeId(id)), BROKER_SOURCE, &configs);
                snapshot.add_throttles(Resource::AllBrokers, CLUSTER_SOURCE, &configs);
            }
        }
        for (topic, configs) in survey.topic_configs.into_iter().filter(|_| needs_configs) {
            match configs {
                Ok(it) => {
                    snapshot.add_throttles(Resource::Topic(Arc::from(&*topic)), TOPIC_SOURCE, &it)
                }
                Err(error) if has_code(&error, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {}
                Err(error) => return Err(error.context(format!("the configs of topic {topic:?}"))),
            }
        }
        Ok(snapshot)
    }

    fn add_logs(&mut self, broker: i32, directories: &[DescribeLogDirsResult]) {
        let mut futures = Vec::new();
        for directory in directories {
            let path = Arc::<str>::from(&*directory.log_dir);
            for topic in &directory.topics {
                for it in &topic.partitions {
                    let partition = (topic.name.clone(), it.partition_index);
                    let bytes = it.partition_size.max(0) as u64;
                    let log = ReplicaLog { directory: path.clone(), bytes, future_bytes: None };
                    match it.is_future_key {
                        true => futures.push((partition, bytes, path.clone())),
                        false => self.logs.entry(partition).or_default().push((broker, log)),
                    }
                }
            }
        }
        for (partition, bytes, path) in futures {
            let logs = self.logs.get_mut(&partition).into_iter().flatten();
            logs.filter(|it| it.0 == broker).for_each(|it| it.1.future_bytes = Some(bytes));
            self.futures.entry(partition).or_default().push((NodeId(broker), path));
        }
    }

    /// Synonyms have the stored text, whose leading zeros mark the owner.
    fn add_throttles(&mut self, resource: Resource, source: i8, result: &DescribeConfigsResult) {
        let configs = result.configs.iter().filter(|it| &*it.name != MIN_ISR);
        for it in configs.flat_map(|it| &it.synonyms).filter(|it| it.source == source) {
            let value = it.value.clone().unwrap_or_default();
            self.throttles.entry(resource.clone()).or_default().insert(it.name.clone(), value);
        }
    }
}

impl ClusterView for Snapshot {
    fn brokers(&self) -> Vec<NodeId> {
        self.metadata.brokers.keys().copied().map(NodeId).collect()
    }

    fn is_alive(&self, broker: NodeId) -> bool {
        self.metadata.brokers.contains_key(&broker.0)
    }

    fn partition(&self, name: &TopicPartition) -> Option<PartitionState> {
        let it = self.metadata.partition(&name.topic, name.partition.0).ok()?;
        let moving = self.moving.get(&key(name));
        let min_isr = self.min_isrs.get(&*name.topic).and_then(|all| all.get(&it.leader_id));
        let nodes = |ids: &[i32]| ids.iter().copied().map(NodeId).collect();
        Some(PartitionState {
            replicas: nodes(moving.map_or(&it.replica_nodes, |it| &it.replicas)),
            adding: nodes(moving.map_or(&[], |it| &it.adding_replicas)),
            removing: nodes(moving.map_or(&[], |it| &it.removing_replicas)),
            isr: nodes(&it.isr_nodes),
            leader: NodeId(it.leader_id),
            min_isr: min_isr.copied().unwrap_or(1),
        })
    }

    fn below_min_isr(&self) -> Option<TopicPartition> {
        let degraded = self.metadata.partitions().filter(|(topic, it)| {
            is_degraded(it) && (it.offline_replicas.is_empty() || !self.excluded.contains(topic))
        });
        let mut names = degraded.map(|(topic, it)| name(&(topic.clone(), it.partition_index)));
        names.find(|it| self.partition(it).is_some_and(|it| it.is_below_min_isr()))
    }

    fn log(&self, name: &TopicPartition, broker: NodeId) -> Option<ReplicaLog> {
        self.logs.get(&key(name))?.iter().find(|it| it.0 == broker.0).map(|it| it.1.clone())
    }

    fn spaces(&self, broker: NodeId, directory: Option<&str>) -> Vec<Space> {
        let all = self.directories.get(&broker.0).into_iter().flatten();
        let named = all.filter(|it| directory.is_none_or(|path| path == &*it.log_dir));
        named.filter_map(space).collect()
    }

    fn config(&self, resource: &Resource, key: &str) -> Option<&str> {
        self.throttles.get(resource)?.get(key).map(|it| &**it)
    }
}

/// Whether a loaded topic has throttles of a command, as far as the principal may see.
pub(super) fn has_throttled_topics(session: &mut Session) -> bool {
    let topics = Vec::from_iter(session.metadata.topics.keys().cloned());
    let results = cluster_query::read_topic_configs(session, &topics, Some(&REPLICA_KEYS));
    let configs = results.values().flatten().flat_map(|it| &it.configs);
    let mut values = configs.flat_map(|it| &it.synonyms).filter_map(|it| it.value.as_deref());
    values.any(|it| Owner::Command.has_marked(it))
}

pub(crate) fn key(name: &TopicPartition) -> Partition {
    (Str::from(&*name.topic), name.partition.0)
}

pub(crate) fn name((topic, index): &Partition) -> TopicPartition {
    TopicPartition { topic: Arc::from(&**topic), partition: PartitionIndex(*index) }
}

pub(super) fn space(directory: &DescribeLogDirsResult) -> Option<Space> {
    let total_bytes = directory.total_bytes.try_into().ok()?;
    Some(Space { total_bytes, usable_bytes: directory.usable_bytes.try_into().ok()? })
}

/// The partitions of the running tasks, in order.
pub(super) fn running(execution: &Execution) -> Vec<Partition> {
    SortedSet::from_iter(execution.running().map(|it| key(&it.partition))).into_iter().collect()
}

fn is_degraded(partition: &MetadataResponsePartition) -> bool {
    partition.leader_id < 0 || partition.isr_nodes.len() < partition.replica_nodes.len()
}
