//! Collects a cluster's [`Facts`] with read-only requests.

use std::thread;
use std::time::{Duration, Instant};

use base::{SortedMap, SortedSet};
use client::{Client, ClientSettings, ErrorKind, join_address, requests};
use config::Source;
use loadgen::Software;
use protocol::describe_configs_request::DescribeConfigsResource;
use protocol::describe_configs_response::DescribeConfigsResult;
use protocol::metadata_request::MetadataRequestTopic;
use protocol::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use protocol::{
    ApiKey, DescribeClusterRequest, DescribeConfigsRequest, DescribeLogDirsRequest, ErrorCode,
    ListPartitionReassignmentsRequest, MetadataRequest, MetadataResponse, Request,
    describe_quorum_response,
};

use super::facts::{
    Configs, Facts, LogDirs, MIN_ISR, Node, Partition, Process, QueryError, QueryResult, Quorum,
    Topic, TopicConfigs, Voter,
};

/// `ConfigResource.Type`.
const TOPIC_RESOURCE: i8 = 2;
const BROKER_RESOURCE: i8 = 4;
/// From this version on, a Metadata request can forbid the creation of topics.
const METADATA_NO_CREATION_VERSION: i16 = 4;
/// From this version on, DescribeCluster can list fenced brokers (KIP-1073).
const FENCED_BROKERS_VERSION: i16 = 2;
const TOPICS_PER_REQUEST: usize = 500;
const CONNECTIONS_MAX: usize = 64;
/// How long a voter may take to catch up. An idle one fetches twice a second.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(3);
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(100);

type Addresses = SortedMap<i32, String>;

#[derive(Clone, Debug)]
pub(super) struct Collector {
    pub(super) bootstrap: Vec<String>,
    pub(super) brokers: ClientSettings,
    /// `None` if dedicated controllers are not to be contacted.
    pub(super) controllers: Option<ClientSettings>,
}

/// A connection that is not used again after a failure, which may have left a response unread.
struct Connection(QueryResult<Client>);

impl Collector {
    pub(super) fn collect(&self) -> QueryResult<Facts> {
        let mut bootstrap = self.bootstrap()?;
        let versions = bootstrap.client()?.api_versions().map_err(transient)?;
        let features = versions.finalized_features.iter();
        let features = features.map(|it| (it.name.to_string(), it.max_version_level)).collect();
        // These requests go to the controller and can time out, so each has its own connection.
        let (reassignments, quorum) = thread::scope(|scope| {
            let reassignments = scope.spawn(|| self.bootstrap()?.reassignments());
            let quorum = self.bootstrap().and_then(|mut it| it.quorum());
            (reassignments.join().expect("a query panicked"), quorum)
        });
        let (fenced, cluster) = (bootstrap.fenced_brokers()?, bootstrap.brokers()?);
        let mut nodes = self.nodes(&cluster, quorum.as_ref().ok());
        // The ISRs are read last, so that they are as recent as possible.
        let (topics, hidden_topics) = bootstrap.topics(&nodes)?;
        let ids =
            |it: &MetadataResponse| SortedSet::from_iter(it.brokers.iter().map(|it| it.node_id));
        if ids(&bootstrap.brokers()?) != ids(&cluster) {
            return Err(QueryError::transient(
                "a broker joined or left during the check".to_owned(),
            ));
        }
        let partitions = topics.values().flat_map(|topic| &topic.partitions);
        for id in partitions.flat_map(|it| &it.replicas).chain(&fenced) {
            if !matches!(nodes.get(id), Some(Node::Broker(_))) {
                nodes.insert(*id, Node::Fenced);
            }
        }
        let cluster_id = cluster.cluster_id.as_deref().unwrap_or("without an id").to_owned();
        let quorum = quorum.map(|(quorum, _)| quorum);
        Ok(Facts { cluster_id, features, nodes, topics, hidden_topics, quorum, reassignments })
    }

    /// The first bootstrap server that responds.
    fn bootstrap(&self) -> QueryResult<Connection> {
        let mut errors = Vec::new();
        for address in &self.bootstrap {
            let mut connection = Connection::open(address, &self.brokers);
            match connection.brokers() {
                Ok(_) => return Ok(connection),
                Err(error) => {
                    errors.push((format!("{address}: {}", error.cause), error.is_transient))
                }
            }
        }
        let is_transient = errors.iter().any(|(_, is_transient)| *is_transient);
        let causes: Vec<_> = errors.into_iter().map(|(cause, _)| cause).collect();
        let cause = format!("no bootstrap server can be used: {}", causes.join("; "));
        Err(QueryError { cause, is_transient })
    }

    fn nodes(
        &self,
        cluster: &MetadataResponse,
        quorum: Option<&(Quorum, Addresses)>,
    ) -> SortedMap<i32, Node> {
        let brokers = cluster.brokers.iter();
        let brokers: Addresses =
            brokers.map(|it| (it.node_id, join_address(&it.host, it.port))).collect();
        let voters = quorum.iter().flat_map(|(quorum, _)| &quorum.voters).map(|it| it.id);
        let ids: SortedSet<i32> = brokers.keys().copied().chain(voters).collect();
        let node = |id: i32| match (brokers.get(&id), &self.controllers) {
            (Some(address), _) => Node::Broker(describe(id, address, &self.brokers)),
            (None, None) => Node::Voter,
            (None, Some(settings)) => Node::Controller(match quorum.and_then(|it| it.1.get(&id)) {
                Some(address) => describe(id, address, settings),
                None => Err(QueryError::permanent(
                    "the quorum reports no address for this node".to_owned(),
                )),
            }),
        };
        let (node, mut nodes) = (&node, SortedMap::new());
        for ids in Vec::from_iter(ids).chunks(CONNECTIONS_MAX) {
            thread::scope(|scope| {
                let threads: Vec<_> =
                    ids.iter().map(|&id| scope.spawn(move || (id, node(id)))).collect();
                nodes.extend(threads.into_iter().map(|it| it.join().expect("a query panicked")));
            });
        }
        nodes
    }
}

fn describe(id: i32, address: &str, settings: &ClientSettings) -> QueryResult<Process> {
    let mut connection = Connection::open(address, settings);
    let versions = connection.client().and_then(|it| it.api_versions().map_err(transient));
    let versions = versions.map_err(|error| QueryError {
        cause: format!("cannot reach {address}: {}", error.cause),
        ..error
    })?;
    let is_broker = versions.api_keys.iter().any(|it| it.api_key == ApiKey::Metadata.code());
    Ok(Process {
        software: Software::detect(&versions),
        is_migrating_from_zookeeper: versions.zk_migration_ready,
        configs: connection.node_configs(id),
        log_dirs: if is_broker { connection.log_dirs() } else { Ok(LogDirs::default()) },
    })
}

impl Connection {
    fn open(address: &str, settings: &ClientSettings) -> Self {
        let classify = |error: client::Error| QueryError {
            is_transient: error.kind() != ErrorKind::Authentication,
            cause: error.into(),
        };
        Self(Client::open(address, settings).map_err(classify))
    }

    fn client(&mut self) -> QueryResult<&mut Client> {
        self.0.as_mut().map_err(|error| error.clone())
    }

    fn version<R: Request>(&mut self) -> QueryResult<i16> {
        self.client()?.version::<R>().map_err(|error| QueryError::permanent(error.into()))
    }

    fn send<R: Request>(&mut self, request: &R) -> QueryResult<R::Response> {
        self.version::<R>()?;
        let response = self.client()?.call(request).map_err(transient);
        response.inspect_err(|error| self.0 = Err(error.clone()))
    }

    fn brokers(&mut self) -> QueryResult<MetadataResponse> {
        if self.client()?.version::<MetadataRequest>().is_err() {
            return Err(QueryError::permanent(
                "this is a controller's listener; name a broker's".into(),
            ));
        }
        self.metadata(Some(&[])).map_err(|error| QueryError {
            cause: format!("{} (does the listener require SASL?)", error.cause),
            ..error
        })
    }

    /// `None` lists all topics. A broker that would create a missing topic is asked for none.
    fn metadata(&mut self, names: Option<&[&str]>) -> QueryResult<MetadataResponse> {
        let can_forbid = self.version::<MetadataRequest>()? >= METADATA_NO_CREATION_VERSION;
        let topic =
            |name: &&str| MetadataRequestTopic { name: Some((*name).into()), ..Default::default() };
        let response = self.send(&MetadataRequest {
            topics: names.map(|it| it.iter().filter(|_| can_forbid).map(topic).collect()),
            allow_auto_topic_creation: !can_forbid,
            ..Default::default()
        })?;
        check_error_code(ApiKey::Metadata, response.error_code).map(|()| response)
    }

    fn fenced_brokers(&mut self) -> QueryResult<Vec<i32>> {
        if !self.version::<DescribeClusterRequest>().is_ok_and(|it| it >= FENCED_BROKERS_VERSION) {
            return Ok(Vec::new());
        }
        let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
        let response = self.send(&request)?;
        check_error_code(ApiKey::DescribeCluster, response.error_code)?;
        Ok(response.brokers.iter().filter(|it| it.is_fenced).map(|it| it.broker_id).collect())
    }

    /// The topics, and the names of those that Metadata omits for lack of permission.
    fn topics(
        &mut self,
        nodes: &SortedMap<i32, Node>,
    ) -> QueryResult<(SortedMap<String, Topic>, SortedSet<String>)> {
        let name = |topic: &MetadataResponseTopic| topic.name.as_deref().unwrap_or("").to_owned();
        let listed: SortedSet<String> = self.metadata(None)?.topics.iter().map(name).collect();
        let stored = nodes.values().filter_map(|it| it.process()?.log_dirs.as_ref().ok());
        let stored: SortedSet<&String> = stored.flat_map(|it| &it.topics).collect();
        let unlisted: Vec<&str> =
            stored.into_iter().filter(|it| !listed.contains(*it)).map(String::as_str).collect();
        let mut hidden = SortedSet::new();
        for names in unlisted.chunks(TOPICS_PER_REQUEST) {
            // The others are being deleted.
            let mut topics = self.metadata(Some(names))?.topics;
            topics.retain(|it| it.error_code == ErrorCode::TOPIC_AUTHORIZATION_FAILED);
            hidden.extend(topics.iter().map(name));
        }
        let mut configs = SortedMap::new();
        for names in Vec::from_iter(listed).chunks(TOPICS_PER_REQUEST) {
            match self.configs(TOPIC_RESOURCE, names) {
                Ok(results) => configs.extend(
                    results.iter().map(|it| (it.resource_name.to_string(), topic_configs(it))),
                ),
                Err(error) => {
                    configs.extend(names.iter().map(|it| (it.clone(), Err(error.clone()))))
                }
            }
        }
        let topic = |topic: &MetadataResponseTopic| {
            let configs = check_error_code(ApiKey::Metadata, topic.error_code).and_then(|()| {
                let is_new = || Err(QueryError::transient("created during the check".to_owned()));
                configs.remove(&name(topic)).unwrap_or_else(is_new)
            });
            let partitions = topic.partitions.iter().map(partition).collect();
            (name(topic), Topic { partitions, configs })
        };
        Ok((self.metadata(None)?.topics.iter().map(topic).collect(), hidden))
    }

    fn configs(&mut self, kind: i8, names: &[String]) -> QueryResult<Vec<DescribeConfigsResult>> {
        let resource = |name: &String| DescribeConfigsResource {
            resource_type: kind,
            resource_name: name.as_str().into(),
            configuration_keys: None,
            ..Default::default()
        };
        let resources = names.iter().map(resource).collect();
        Ok(self.send(&DescribeConfigsRequest { resources, ..Default::default() })?.results)
    }

    fn node_configs(&mut self, id: i32) -> QueryResult<Configs> {
        let result = self.configs(BROKER_RESOURCE, &[id.to_string()])?.pop();
        let result = result.ok_or_else(|| empty(ApiKey::DescribeConfigs))?;
        check_error_code(ApiKey::DescribeConfigs, result.error_code)?;
        let mut configs = Configs::default();
        let default = Source::Default.protocol_number();
        for entry in result.configs.iter().filter(|it| it.config_source != default) {
            let name = entry.name.to_string();
            match &entry.value {
                Some(value) => drop(configs.visible.insert(name, value.to_string())),
                None => configs.hidden.extend(entry.is_sensitive.then_some(name)),
            }
        }
        Ok(configs)
    }

    fn log_dirs(&mut self) -> QueryResult<LogDirs> {
        let response = self.send(&DescribeLogDirsRequest { topics: None, ..Default::default() })?;
        check_error_code(ApiKey::DescribeLogDirs, response.error_code)?;
        // Before version 3, this is how a broker denies the request.
        if response.results.is_empty() {
            check_error_code(ApiKey::DescribeLogDirs, ErrorCode::CLUSTER_AUTHORIZATION_FAILED)?;
        }
        let offline = response.results.iter().filter(|it| it.error_code.is_error());
        let topics = response.results.iter().flat_map(|it| &it.topics);
        Ok(LogDirs {
            offline: offline.map(|it| it.log_dir.to_string()).collect(),
            topics: topics.map(|it| it.name.to_string()).collect(),
        })
    }

    fn reassignments(&mut self) -> QueryResult<SortedSet<String>> {
        let response = self.send(&ListPartitionReassignmentsRequest::default())?;
        check_error_code(ApiKey::ListPartitionReassignments, response.error_code)?;
        let partitions = response.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|it| format!("{}-{}", topic.name, it.partition_index))
        });
        Ok(partitions.collect())
    }

    /// Waits for a new fetch from each voter, because one that just crashed looks caught up.
    fn quorum(&mut self) -> QueryResult<(Quorum, Addresses)> {
        let deadline = Instant::now() + CATCH_UP_TIME_MAX;
        let (first, _) = self.describe_quorum()?;
        // The leader reports its own clock as its caught-up time.
        let leader = first.current_voters.iter().find(|it| it.replica_id == first.leader_id);
        let since_ms = leader.map_or(i64::MAX, |it| it.last_caught_up_timestamp);
        loop {
            let (state, addresses) = self.describe_quorum()?;
            if state.leader_epoch != first.leader_epoch {
                return Err(QueryError::transient(
                    "the leader changed during the check".to_owned(),
                ));
            }
            let voters = state.current_voters.iter().map(|it| Voter {
                id: it.replica_id,
                is_caught_up: it.replica_id == state.leader_id
                    || it.last_caught_up_timestamp > since_ms,
            });
            let voters: Vec<Voter> = voters.collect();
            if voters.iter().all(|it| it.is_caught_up) || Instant::now() >= deadline {
                let observers = state.observers.iter().map(|it| it.replica_id).collect();
                return Ok((Quorum { leader: state.leader_id, voters, observers }, addresses));
            }
            thread::sleep(CATCH_UP_POLL_INTERVAL);
        }
    }

    fn describe_quorum(
        &mut self,
    ) -> QueryResult<(describe_quorum_response::PartitionData, Addresses)> {
        let mut response = self.send(&requests::describe_quorum())?;
        check_error_code(ApiKey::DescribeQuorum, response.error_code)?;
        let state = response.topics.pop().and_then(|mut it| it.partitions.pop());
        let state = state.ok_or_else(|| empty(ApiKey::DescribeQuorum))?;
        check_error_code(ApiKey::DescribeQuorum, state.error_code)?;
        let addresses = response.nodes.iter().filter_map(|node| {
            let listener = node.listeners.first()?;
            Some((node.node_id, join_address(&listener.host, listener.port.into())))
        });
        Ok((state, addresses.collect()))
    }
}

fn partition(partition: &MetadataResponsePartition) -> Partition {
    let is_online = |id: &i32| !partition.offline_replicas.contains(id);
    Partition {
        index: partition.partition_index,
        has_leader: partition.leader_id >= 0,
        replicas: partition.replica_nodes.clone(),
        isr: partition.isr_nodes.iter().copied().filter(is_online).collect(),
    }
}

fn topic_configs(result: &DescribeConfigsResult) -> QueryResult<TopicConfigs> {
    check_error_code(ApiKey::DescribeConfigs, result.error_code)?;
    let min_isr = result.configs.iter().find(|it| *it.name == *MIN_ISR);
    let min_isr = min_isr.and_then(|it| it.value.as_ref()?.parse().ok());
    let own = Source::Topic.protocol_number();
    let overrides = result.configs.iter().filter(|it| it.config_source == own);
    Ok(TopicConfigs {
        min_isr: min_isr
            .ok_or_else(|| QueryError::permanent(format!("{MIN_ISR} is not described")))?,
        overrides: overrides
            .filter_map(|it| Some((it.name.to_string(), it.value.as_ref()?.to_string())))
            .collect(),
    })
}

fn check_error_code(api: ApiKey, code: ErrorCode) -> QueryResult<()> {
    let operation = if api == ApiKey::DescribeConfigs { "DescribeConfigs" } else { "Describe" };
    let denied = |on| QueryError::permanent(format!("{api} was denied. Grant {operation} on {on}"));
    match code {
        ErrorCode::NONE => Ok(()),
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => Err(denied("the cluster")),
        ErrorCode::TOPIC_AUTHORIZATION_FAILED => Err(denied("all topics")),
        _ => Err(QueryError { cause: format!("{api}: {code}"), is_transient: code.is_retriable() }),
    }
}

fn transient(error: client::Error) -> QueryError {
    QueryError::transient(error.into())
}

fn empty(api: ApiKey) -> QueryError {
    QueryError::permanent(format!("{api}: the response is empty"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offline_replica_is_not_in_sync() {
        let (isr_nodes, offline_replicas) = (vec![1, 2, 3], vec![2]);
        let described =
            MetadataResponsePartition { isr_nodes, offline_replicas, ..Default::default() };
        assert_eq!(partition(&described).isr, [1, 3]);
    }
}
