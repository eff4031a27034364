//! The nodes and partitions of a cluster at about one moment: the input of the health model.

use base::SortedMap;
use client::error::{check, is_denied, is_unsupported, omitted};
use client::session::{ByPartition, Metadata, Partition, Route};
use client::{ConfigResource, Result, Session, join_address};
use cluster_state::{Assessment, BrokerHealth, Nodes, QuorumHealth, Replication};
use protocol::describe_configs_response::DescribeConfigsResult;
use protocol::list_partition_reassignments_response::OngoingPartitionReassignment as Ongoing;
use protocol::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use protocol::{DescribeClusterRequest, ListPartitionReassignmentsRequest, Str};
use smart_default::SmartDefault;

use crate::node::{MIN_ISR, NodeState, configs_request, log_dir, min_isr};
use crate::quorum::Quorum;

const TOPICS_PER_REQUEST: usize = 500;
/// Bounds the threads that query brokers.
pub const BROKERS_AT_ONCE: usize = 64;
/// `ConfigSource.TOPIC_CONFIG`.
const TOPIC_SOURCE: i8 = 1;

/// What a survey reads besides the inputs of the health model.
#[derive(Clone, Copy, derive_more::Debug, SmartDefault)]
#[debug("Scope")]
pub struct Scope<'a> {
    /// [`Quorum::describe`] or [`Quorum::confirm`]. By default the quorum is not examined.
    pub quorum: Option<fn(&mut Session) -> Result<Quorum>>,
    /// The sorted partitions whose logs are listed. The default is all.
    pub logs: Option<&'a [Partition]>,
    /// The configs of brokers and topics besides [`MIN_ISR`]. `None` selects all.
    #[default(Some(&[]))]
    pub config_keys: Option<&'a [&'a str]>,
    /// The topics whose configs are read even if all their replicas are in sync.
    #[default(&|_| false)]
    pub topics: &'a dyn Fn(&str) -> bool,
}

/// The results of read-only requests. A part that could not be read has its error.
#[derive(Debug)]
pub struct Survey {
    /// The unfenced brokers, and the topics that the principal may describe.
    pub metadata: Metadata,
    /// The address and rack of each registered broker.
    pub registered: SortedMap<i32, (String, Option<Str>)>,
    /// `None` unless the scope asks for it.
    pub quorum: Option<Result<Quorum>>,
    /// The reassignments. They are read before the metadata.
    pub moving: Result<ByPartition<Ongoing>>,
    /// The unfenced brokers.
    pub brokers: SortedMap<i32, Result<NodeState>>,
    /// Those of the scope's topics, and of all that have a replica out of sync.
    pub topic_configs: SortedMap<Str, Result<DescribeConfigsResult>>,
    /// The brokers and the quorum in the form of the health model.
    pub nodes: Nodes,
}

impl Survey {
    /// Fails only if no broker serves metadata. Each broker is asked once.
    pub fn take(session: &mut Session, scope: &Scope<'_>) -> Result<Self> {
        let quorum = scope.quorum.map(|read| read(session));
        let moving = match &quorum {
            // Without an active controller this request would time out as well.
            Some(Err(error)) if error.is_retriable() => Err(error.clone()),
            _ => ongoing(session),
        };
        let metadata = load_metadata(session)?;
        let registered = registered_brokers(session);
        let keys = scope.config_keys.map(|keys| [keys, &[MIN_ISR]].concat());
        let (keys, logs, mut brokers) = (keys.as_deref(), scope.logs, SortedMap::new());
        for ids in session.broker_ids().chunks(BROKERS_AT_ONCE) {
            brokers.extend(
                session.connections.on_each(ids, &|id, it| NodeState::read(it, id, keys, logs)),
            );
        }
        let (topic_configs, nodes) = Default::default();
        let mut survey =
            Self { metadata, registered, quorum, moving, brokers, topic_configs, nodes };
        survey.nodes = survey.judge_nodes();
        let topics = survey.metadata.topics.iter();
        let topics =
            topics.filter(|(name, it)| (scope.topics)(name) || survey.is_degraded(name, it));
        let topics = Vec::from_iter(topics.map(|(name, _)| name.clone()));
        survey.topic_configs = read_topic_configs(session, &topics, keys);
        Ok(survey)
    }

    /// Reads the partitions again, for a caller that needs the most recent ISRs.
    pub fn refresh(&mut self, session: &mut Session) -> Result<()> {
        self.metadata = load_metadata(session)?;
        self.nodes = self.judge_nodes();
        Ok(())
    }

    /// A topic's `min.insync.replicas` while this broker leads, if the topic's configs are known.
    /// Brokers can have different defaults.
    pub fn min_isr(&self, topic: &str, leader: i32) -> Option<usize> {
        let (value, entry) = min_isr(self.topic_configs.get(topic)?.as_ref().ok()?)?;
        let default = || min_isr(self.brokers.get(&leader)?.as_ref().ok()?.configs.as_ref().ok()?);
        Some(default().filter(|_| entry.config_source != TOPIC_SOURCE).map_or(value, |it| it.0))
    }

    /// The replicas of a partition. See [`Self::unjudged_topics`] for an unknown minimum.
    pub fn replication(&self, topic: &Str, it: &MetadataResponsePartition) -> Replication {
        let min_isr = self.min_isr(topic, it.leader_id).unwrap_or(1);
        replication(&self.nodes, self.moving.as_ref().ok(), topic, it, min_isr)
    }

    /// The cluster's health.
    pub fn assess(&self) -> Assessment {
        self.nodes.assess(self.metadata.partitions().map(|(topic, it)| {
            (&**topic, it.partition_index, it.leader_id, self.replication(topic, it))
        }))
    }

    /// The topics that may be below a `min.insync.replicas` that could not be read.
    pub fn unjudged_topics(&self) -> impl Iterator<Item = (&Str, &client::Error)> {
        self.topic_configs.iter().filter_map(|(name, configs)| {
            let error = configs.as_ref().err()?;
            self.is_degraded(name, self.metadata.topics.get(name)?).then_some((name, error))
        })
    }

    fn is_degraded(&self, name: &Str, topic: &MetadataResponseTopic) -> bool {
        let mut partitions = topic.partitions.iter().map(|it| self.replication(name, it));
        partitions.any(|it| it.in_sync < it.replicas)
    }

    fn judge_nodes(&self) -> Nodes {
        let assigned = self.metadata.partitions().flat_map(|(_, it)| &it.replica_nodes);
        let mut brokers = SortedMap::new();
        for id in self.registered.keys().chain(assigned) {
            brokers.entry(*id).or_insert(BrokerHealth::Down);
        }
        for (id, node) in &self.brokers {
            let health = match node.as_ref().and_then(|it| it.log_dirs.as_ref()) {
                Ok(directories) => BrokerHealth::Up(directories.iter().map(log_dir).collect()),
                Err(error) if is_denied(error) => BrokerHealth::Up(Vec::new()),
                Err(error) => BrokerHealth::Unreachable(error.to_string()),
            };
            brokers.insert(*id, health);
        }
        let quorum = match &self.quorum {
            Some(Ok(quorum)) => QuorumHealth::Led(quorum.lagging.clone()),
            Some(Err(error)) if !is_unsupported(error) => {
                QuorumHealth::Leaderless(error.to_string())
            }
            _ => QuorumHealth::Unknown,
        };
        let skews = self.quorum.iter().flatten().flat_map(|it| it.clock_skews.clone());
        let unhealthy = self.quorum.iter().flatten().find_map(|it| it.unhealthy.clone());
        Nodes {
            brokers,
            quorum,
            clock_skews: skews.collect(),
            unhealthy: unhealthy.unwrap_or_default(),
        }
    }
}

/// Counts the replicas of a partition in a Metadata response.
pub fn replication(
    nodes: &Nodes,
    moving: Option<&ByPartition<Ongoing>>,
    topic: &Str,
    it: &MetadataResponsePartition,
    min_isr: usize,
) -> Replication {
    let moving = moving.and_then(|all| all.get(&(topic.clone(), it.partition_index)));
    // The move may have been cancelled between the two requests.
    let adding = moving.iter().flat_map(|it| &it.adding_replicas);
    let adding = adding.filter(|id| it.replica_nodes.contains(id)).count();
    let isr = it.isr_nodes.iter().copied().filter(|id| !it.offline_replicas.contains(id));
    nodes.replication(it.leader_id, isr, it.replica_nodes.len(), adding, min_isr)
}

/// The reassignments in progress.
pub fn ongoing(session: &mut Session) -> Result<ByPartition<Ongoing>> {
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
pub fn registered_brokers(session: &mut Session) -> SortedMap<i32, (String, Option<Str>)> {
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

/// The configs of these topics with these keys, or all. Has a result for each topic.
pub fn read_topic_configs(
    session: &mut Session,
    topics: &[Str],
    keys: Option<&[&str]>,
) -> SortedMap<Str, Result<DescribeConfigsResult>> {
    let mut configs = SortedMap::from_iter(topics.iter().map(|it| (it.clone(), Err(omitted()))));
    for (index, chunk) in topics.chunks(TOPICS_PER_REQUEST).enumerate() {
        let request = configs_request(chunk.iter().map(|it| ConfigResource::Topic(it)), keys);
        match session.query(Route::Any, &request, &|it| Ok(it.results)) {
            Ok(results) => configs.extend(results.into_iter().map(|it| {
                (it.resource_name.clone(), check(it.error_code, &it.error_message).map(|()| it))
            })),
            Err(error) => {
                let rest = topics.iter().skip(index * TOPICS_PER_REQUEST);
                configs.extend(rest.map(|it| (it.clone(), Err(error.clone()))));
                break;
            }
        }
    }
    configs
}

/// Forgets the topics that have been deleted.
fn load_metadata(session: &mut Session) -> Result<Metadata> {
    session.metadata.topics.clear();
    session.refresh(None)?;
    Ok(session.metadata.clone())
}
