//! The brokers, partitions, logs and throttles at one moment.

use std::sync::Arc;

use balancer::Space;
use balancer::execution::{
    ClusterView, ConfigResource as Resource, Execution, Owner, PartitionState, RATE_KEYS,
    REPLICA_KEYS, ReplicaLog, Task,
};
use base::{NodeId, PartitionIndex, SortedMap, SortedSet, TopicPartition};
use client::{ConfigResource, Result, join_address, requests};
use protocol::describe_configs_response::DescribeConfigsResult;
use protocol::describe_log_dirs_response::DescribeLogDirsResult;
use protocol::list_partition_reassignments_response::OngoingPartitionReassignment as Ongoing;
use protocol::metadata_response::MetadataResponsePartition;
use protocol::{
    DescribeClusterRequest, DescribeConfigsRequest, ErrorCode, ListPartitionReassignmentsRequest,
    Str,
};

use crate::error::{check, single};
use crate::log_dirs;
use crate::session::{Backoff, ByPartition, Metadata, Partition, Route, Session};

const MIN_ISR: &str = "min.insync.replicas";
const TOPICS_PER_REQUEST: usize = 1_000;
/// `ConfigSource` ids.
const TOPIC_SOURCE: i8 = 1;
const BROKER_SOURCE: i8 = 2;
const CLUSTER_SOURCE: i8 = 3;

#[derive(Default)]
pub(crate) struct Snapshot {
    pub(crate) metadata: Metadata,
    pub(crate) moving: ByPartition<Ongoing>,
    /// The online directories of each unfenced broker, without their replicas.
    pub(crate) directories: SortedMap<i32, Vec<DescribeLogDirsResult>>,
    pub(crate) logs: ByPartition<Vec<(i32, ReplicaLog)>>,
    /// The replicas that are moving within their broker, with the new directory.
    pub(crate) futures: ByPartition<Vec<(NodeId, Arc<str>)>>,
    throttles: SortedMap<Resource, SortedMap<Str, Str>>,
    min_isrs: SortedMap<Str, usize>,
}

impl Snapshot {
    /// What a plan needs. Waits until every broker responds or is fenced.
    pub(crate) fn take(session: &mut Session) -> Result<Self> {
        Self::retry(session, &|session| Self::read(session, None))
    }

    /// What the next step of an execution needs, or everything.
    pub(super) fn with_configs(session: &mut Session, of: Option<&Execution>) -> Result<Self> {
        let running = of.map(|it| Vec::from_iter(it.running().map(|it| key(&it.partition))));
        let running = running.map(|it| Vec::from_iter(SortedSet::from_iter(it)));
        let watched = of.map(Execution::topics);
        Self::retry(session, &|session| {
            let mut snapshot = Self::read(session, running.as_deref())?;
            let topics = snapshot.metadata.topics.iter().filter(|(name, topic)| {
                watched.as_ref().is_none_or(|it| it.contains(&***name))
                    || topic.partitions.iter().any(is_degraded)
            });
            let topics = Vec::from_iter(topics.map(|it| it.0.clone()));
            snapshot.read_broker_configs(session)?;
            snapshot.read_topic_configs(session, &topics)?;
            Ok(snapshot)
        })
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
        own.filter_map(|(key, directories)| {
            let (partition, directories, bytes) = (name(key), directories.clone(), self.size(key));
            let to = self.partition(&partition).filter(|it| !it.is_reassigning())?.replicas;
            Some(Task { partition, from: to.clone(), to, directories, bytes })
        })
    }

    fn is_throttled(&self, broker: NodeId) -> bool {
        let mut rates =
            RATE_KEYS.iter().filter_map(|it| self.config(&Resource::Broker(broker), it));
        rates.any(|it| Owner::Command.has_marked(it))
    }

    fn retry(session: &mut Session, read: &dyn Fn(&mut Session) -> Result<Self>) -> Result<Self> {
        let mut backoff = Backoff::new(session.timeout);
        loop {
            match read(session) {
                Ok(snapshot) => return Ok(snapshot),
                Err(error) => backoff.after(error)?,
            }
        }
    }

    fn read(session: &mut Session, logs: Option<&[Partition]>) -> Result<Self> {
        let mut snapshot = Self { moving: ongoing(session)?, ..Self::default() };
        session.metadata.topics.clear();
        session.refresh(None)?;
        snapshot.metadata = session.metadata.clone();
        for (broker, directories) in log_dirs::describe(session, logs) {
            let mut directories = directories?;
            directories.retain(|it| !it.error_code.is_error());
            snapshot.add_logs(broker, &directories);
            directories.iter_mut().for_each(|it| it.topics = Vec::new());
            snapshot.directories.insert(broker, directories);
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

    fn read_broker_configs(&mut self, session: &mut Session) -> Result<()> {
        let results = session.connections.on_each(&session.broker_ids(), &|id, client| {
            let request = describe(&[ConfigResource::Broker(id)], &RATE_KEYS);
            let result = single(client.call(&request)?.results)?;
            check(result.error_code, &result.error_message).map(|()| result)
        });
        for (id, result) in results {
            let result = result?;
            self.add_throttles(Resource::Broker(NodeId(id)), BROKER_SOURCE, &result);
            self.add_throttles(Resource::AllBrokers, CLUSTER_SOURCE, &result);
        }
        Ok(())
    }

    fn read_topic_configs(&mut self, session: &mut Session, topics: &[Str]) -> Result<()> {
        for chunk in topics.chunks(TOPICS_PER_REQUEST) {
            let resources = Vec::from_iter(chunk.iter().map(|it| ConfigResource::Topic(it)));
            let request = describe(&resources, &[REPLICA_KEYS[0], REPLICA_KEYS[1], MIN_ISR]);
            for result in session.query(Route::Any, &request, &|it| Ok(it.results))? {
                let topic = &result.resource_name;
                if result.error_code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
                    check(result.error_code, &result.error_message)
                        .map_err(|it| it.context(format!("the configs of topic {topic:?}")))?;
                }
                let min_isr = result.configs.iter().find(|it| &*it.name == MIN_ISR);
                let min_isr = min_isr.and_then(|it| it.value.as_ref()?.parse().ok());
                self.min_isrs.extend(min_isr.map(|it| (topic.clone(), it)));
                self.add_throttles(Resource::Topic(Arc::from(&**topic)), TOPIC_SOURCE, &result);
            }
        }
        Ok(())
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
        let nodes = |ids: &[i32]| ids.iter().copied().map(NodeId).collect();
        Some(PartitionState {
            replicas: nodes(moving.map_or(&it.replica_nodes, |it| &it.replicas)),
            adding: nodes(moving.map_or(&[], |it| &it.adding_replicas)),
            removing: nodes(moving.map_or(&[], |it| &it.removing_replicas)),
            isr: nodes(&it.isr_nodes),
            leader: NodeId(it.leader_id),
            min_isr: self.min_isrs.get(&*name.topic).copied().unwrap_or(1),
        })
    }

    fn below_min_isr(&self) -> Option<TopicPartition> {
        let degraded = self.metadata.partitions().filter(|it| is_degraded(it.1));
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
    let (mut found, topics) = (Snapshot::default(), session.metadata.topics.keys().cloned());
    let topics = Vec::from_iter(topics);
    found.read_topic_configs(session, &topics).is_ok()
        && found
            .throttles
            .values()
            .flat_map(|it| it.values())
            .any(|it| Owner::Command.has_marked(it))
}

pub(crate) fn key(name: &TopicPartition) -> Partition {
    (Str::from(&*name.topic), name.partition.0)
}

pub(crate) fn name((topic, index): &Partition) -> TopicPartition {
    TopicPartition { topic: Arc::from(&**topic), partition: PartitionIndex(*index) }
}

pub(crate) fn ongoing(session: &mut Session) -> Result<ByPartition<Ongoing>> {
    session.query(Route::Controller, &ListPartitionReassignmentsRequest::default(), &|response| {
        check(response.error_code, &response.error_message)?;
        let mut moving = ByPartition::new();
        for topic in response.topics {
            for it in topic.partitions {
                moving.insert((topic.name.clone(), it.partition_index), it);
            }
        }
        Ok(moving)
    })
}

/// Addresses and racks. Clusters before Kafka 4.0 cannot list their fenced brokers.
pub(crate) fn registered_brokers(session: &mut Session) -> SortedMap<i32, (String, Option<Str>)> {
    let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
    let all =
        session.query(Route::Any, &request, &|it| check(it.error_code, &None).map(|()| it.brokers));
    let all = all.iter().flatten().map(|it| (it.broker_id, &it.host, it.port, &it.rack));
    let live =
        session.metadata.brokers.values().map(|it| (it.node_id, &it.host, it.port, &it.rack));
    all.chain(live)
        .map(|(id, host, port, rack)| (id, (join_address(host, port), rack.clone())))
        .collect()
}

pub(super) fn space(directory: &DescribeLogDirsResult) -> Option<Space> {
    let total_bytes = directory.total_bytes.try_into().ok()?;
    Some(Space { total_bytes, usable_bytes: directory.usable_bytes.try_into().ok()? })
}

fn is_degraded(partition: &MetadataResponsePartition) -> bool {
    partition.leader_id < 0 || partition.isr_nodes.len() < partition.replica_nodes.len()
}

fn describe(resources: &[ConfigResource<'_>], keys: &[&str]) -> DescribeConfigsRequest {
    let resources =
        resources.iter().flat_map(|it| requests::describe_configs(*it, Some(keys)).resources);
    DescribeConfigsRequest {
        resources: resources.collect(),
        include_synonyms: true,
        ..Default::default()
    }
}
