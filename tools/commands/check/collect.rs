//! Turns a survey of the cluster into [`Facts`], and adds what only a check needs: the dedicated
//! controllers, and the topics that the client may not describe.

use std::thread;
use std::time::Duration;

use base::{SortedMap, SortedSet};
use client::session::{Route, metadata_request};
use client::{Client, ClientSettings, Error, ErrorKind, Session, Software, Target, join_address};
use cluster_query::{MIN_ISR, NodeState, Scope, Survey};
use cluster_state::{BrokerHealth, Condition};
use config::Source;
use protocol::describe_configs_response::DescribeConfigsResult;
use protocol::describe_log_dirs_response::DescribeLogDirsResult;
use protocol::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use protocol::{ApiKey, ErrorCode, Str};

use super::facts::{
    Configs, Facts, LogDirs, Node, Partition, Process, QueryError, QueryResult, Quorum, Topic,
    TopicConfigs, Voter,
};

const TOPICS_PER_REQUEST: usize = 500;
/// Enough to try the other bootstrap servers. `--wait` repeats the whole check.
const RETRY_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Clone, Debug)]
pub(super) struct Collector {
    pub(super) brokers: Target,
    /// `None` if dedicated controllers are not to be contacted.
    pub(super) controllers: Option<ClientSettings>,
}

impl Collector {
    pub(super) fn collect(&self) -> QueryResult<Facts> {
        let Target { bootstrap, settings } = self.brokers.clone();
        let session = &mut Session::new(bootstrap, settings).with_retry_timeout(RETRY_TIMEOUT);
        let failed = |error: Error| query_error(ApiKey::Metadata, &error);
        let contact = session.refresh(Some(&[]));
        contact.map_err(|error| failed(error.context("no bootstrap server can be used")))?;
        let features = session.on_any_broker(Client::api_versions).map_err(failed)?;
        let features = features.finalized_features.iter();
        let features = features.map(|it| (it.name.to_string(), it.max_version_level)).collect();
        let quorum = Some(cluster_query::Quorum::confirm as fn(&mut Session) -> _);
        let scope = Scope { quorum, logs: None, config_keys: None, topics: &|_| true };
        let mut survey = Survey::take(session, &scope).map_err(failed)?;
        let mut nodes = self.voters(&survey);
        let hidden_topics = hidden_topics(session, &survey).map_err(failed)?;
        // The ISRs are read last, so that they are as recent as possible.
        survey.refresh(session).map_err(failed)?;
        if !survey.metadata.brokers.keys().eq(survey.brokers.keys()) {
            let cause = "a broker joined or left during the check";
            return Err(QueryError::transient(cause.to_owned()));
        }
        nodes.extend(brokers(&survey));
        let topics = survey.metadata.topics.iter();
        let moving = part(ApiKey::ListPartitionReassignments, &survey.moving);
        let quorum = survey.quorum.as_ref().expect("the scope has the quorum");
        Ok(Facts {
            cluster_id: survey.metadata.cluster_id.as_deref().unwrap_or("without an id").to_owned(),
            features,
            nodes,
            topics: topics.map(|(name, it)| (name.to_string(), topic(&survey, name, it))).collect(),
            hidden_topics,
            quorum: part(ApiKey::DescribeQuorum, quorum).map(self::quorum),
            reassignments: moving.map(|it| it.keys().map(client::session::label).collect()),
        })
    }

    /// The voters that are not unfenced brokers.
    fn voters(&self, survey: &Survey) -> SortedMap<i32, Node> {
        let Some(Ok(quorum)) = &survey.quorum else { return SortedMap::new() };
        let voters = quorum.state.current_voters.iter().map(|it| it.replica_id);
        let voters = voters.filter(|id| !survey.brokers.contains_key(id));
        let Some(settings) = &self.controllers else {
            return voters.map(|id| (id, Node::Voter)).collect();
        };
        let describe = |id: i32| {
            let node = quorum.nodes.iter().find(|it| it.node_id == id);
            let listener = node.and_then(|it| it.listeners.first()).ok_or_else(|| {
                QueryError::permanent("the quorum reports no address for this node".to_owned())
            })?;
            let address = join_address(&listener.host, listener.port.into());
            let client = Client::open(&address, settings);
            process(&address, &client.and_then(|mut it| NodeState::read(&mut it, id, None, None)))
        };
        thread::scope(|scope| {
            let threads = Vec::from_iter(voters.map(|id| (id, scope.spawn(move || describe(id)))));
            let results = threads.into_iter().map(|(id, it)| (id, it.join()));
            results.map(|(id, it)| (id, Node::Controller(it.expect("a query panicked")))).collect()
        })
    }
}

fn brokers(survey: &Survey) -> impl Iterator<Item = (i32, Node)> {
    let down = survey.nodes.brokers.iter().filter(|(_, it)| **it == BrokerHealth::Down);
    let unfenced = survey.brokers.iter().map(|(id, state)| {
        let address = survey.registered.get(id).map_or("", |(address, _)| address);
        (*id, Node::Broker(process(address, state)))
    });
    down.map(|(id, _)| (*id, Node::Fenced)).chain(unfenced)
}

fn process(address: &str, state: &client::Result<NodeState>) -> QueryResult<Process> {
    let state = part(ApiKey::ApiVersions, state).map_err(|error| {
        let named = error.cause.rsplit_once(&format!("{address}: "));
        let cause = format!("cannot reach {address}: {}", named.map_or(&*error.cause, |it| it.1));
        QueryError { cause, is_transient: error.is_transient }
    })?;
    Ok(Process {
        software: Software::detect(&state.versions),
        is_migrating_from_zookeeper: state.versions.zk_migration_ready,
        configs: part(ApiKey::DescribeConfigs, &state.configs).map(node_configs),
        log_dirs: part(ApiKey::DescribeLogDirs, &state.log_dirs).map(|it| log_dirs(it)),
    })
}

fn node_configs(result: &DescribeConfigsResult) -> Configs {
    let mut configs = Configs::default();
    let default = Source::Default.protocol_number();
    for entry in result.configs.iter().filter(|it| it.config_source != default) {
        let name = entry.name.to_string();
        // A policy has no effect anywhere else.
        let is_cluster_wide = entry.config_source == Source::DynamicDefaultBroker.protocol_number();
        if config::policy::is_key(&name) && !is_cluster_wide {
            continue;
        }
        match &entry.value {
            Some(value) => drop(configs.visible.insert(name, value.to_string())),
            None => configs.hidden.extend(entry.is_sensitive.then_some(name)),
        }
    }
    configs
}

fn log_dirs(directories: &[DescribeLogDirsResult]) -> LogDirs {
    let paths = |condition: fn(&DescribeLogDirsResult) -> bool| {
        directories.iter().filter(|it| condition(it)).map(|it| it.log_dir.to_string()).collect()
    };
    let topics = directories.iter().flat_map(|it| &it.topics);
    LogDirs {
        offline: paths(|it| it.error_code.is_error()),
        full: paths(cluster_query::is_full),
        topics: topics.map(|it| it.name.to_string()).collect(),
    }
}

/// The topics in log directories that Metadata omits for lack of permission.
fn hidden_topics(session: &mut Session, survey: &Survey) -> client::Result<SortedSet<String>> {
    let directories = survey.brokers.values().flatten().flat_map(|it| &it.log_dirs).flatten();
    let stored = directories.flat_map(|it| &it.topics).map(|it| &it.name);
    let unlisted = stored.filter(|name| !survey.metadata.topics.contains_key(*name));
    let unlisted = Vec::from_iter(SortedSet::from_iter(unlisted.cloned()));
    let mut hidden = SortedSet::new();
    for names in unlisted.chunks(TOPICS_PER_REQUEST) {
        // The others are being deleted.
        let mut topics =
            session.query(Route::Any, &metadata_request(Some(names)), &|it| Ok(it.topics))?;
        topics.retain(|it| it.error_code == ErrorCode::TOPIC_AUTHORIZATION_FAILED);
        hidden.extend(topics.iter().filter_map(|it| Some(it.name.as_ref()?.to_string())));
    }
    Ok(hidden)
}

fn quorum(quorum: &cluster_query::Quorum) -> Quorum {
    let voters = quorum.state.current_voters.iter().map(|it| it.replica_id);
    Quorum {
        leader: quorum.state.leader_id,
        voters: voters
            .map(|id| Voter { id, is_caught_up: !quorum.lagging.contains(&id) })
            .collect(),
        observers: quorum.state.observers.iter().map(|it| it.replica_id).collect(),
    }
}

fn topic(survey: &Survey, name: &Str, topic: &MetadataResponseTopic) -> Topic {
    let configs = match (topic.error_code, survey.topic_configs.get(name)) {
        (ErrorCode::NONE, Some(it)) => part(ApiKey::DescribeConfigs, it).and_then(topic_configs),
        (ErrorCode::NONE, None) => {
            Err(QueryError::transient("created during the check".to_owned()))
        }
        (code, _) => Err(query_error(ApiKey::Metadata, &Error::kafka(code, None))),
    };
    let partitions = topic.partitions.iter();
    let partitions = partitions.map(|it| partition(it, survey.replication(name, it).condition()));
    Topic { partitions: partitions.collect(), configs }
}

fn partition(partition: &MetadataResponsePartition, condition: Option<Condition>) -> Partition {
    let is_online = |id: &i32| !partition.offline_replicas.contains(id);
    Partition {
        index: partition.partition_index,
        condition,
        replicas: partition.replica_nodes.clone(),
        isr: partition.isr_nodes.iter().copied().filter(is_online).collect(),
    }
}

fn topic_configs(result: &DescribeConfigsResult) -> QueryResult<TopicConfigs> {
    let min_isr = result.configs.iter().find(|it| *it.name == *MIN_ISR);
    let min_isr = min_isr.and_then(|it| it.value.as_ref()?.parse().ok());
    let own = Source::Topic.protocol_number();
    let [overrides, inherited] = [true, false].map(|is_own| {
        let all = result.configs.iter().filter(|it| (it.config_source == own) == is_own);
        all.filter_map(|it| Some((it.name.to_string(), it.value.as_ref()?.to_string()))).collect()
    });
    Ok(TopicConfigs {
        min_isr: min_isr
            .ok_or_else(|| QueryError::permanent(format!("{MIN_ISR} is not described")))?,
        overrides,
        inherited,
    })
}

/// The result of a request to this API.
fn part<T>(api: ApiKey, result: &client::Result<T>) -> QueryResult<&T> {
    result.as_ref().map_err(|error| query_error(api, error))
}

fn query_error(api: ApiKey, error: &Error) -> QueryError {
    use ErrorKind::{Authentication, Encode, Kafka, Settings, UnsupportedApi};
    let operation = if api == ApiKey::DescribeConfigs { "DescribeConfigs" } else { "Describe" };
    let denied = |on| QueryError::permanent(format!("{api} was denied. Grant {operation} on {on}"));
    match error.kind() {
        Kafka(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => denied("the cluster"),
        Kafka(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => denied("all topics"),
        Kafka(code) => {
            QueryError { cause: format!("{api}: {code}"), is_transient: code.is_retriable() }
        }
        Authentication | Encode | Settings | UnsupportedApi => {
            QueryError::permanent(error.to_string())
        }
        _ => QueryError::transient(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offline_replica_is_not_in_sync() {
        let (isr_nodes, offline_replicas) = (vec![1, 2, 3], vec![2]);
        let described =
            MetadataResponsePartition { isr_nodes, offline_replicas, ..Default::default() };
        assert_eq!(partition(&described, None).isr, [1, 3]);
    }
}
