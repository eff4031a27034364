//! The cluster's health by the rules of `cluster_state`, as in `corelane cluster status`.
//!
//! The partitions come from this node's metadata. A snapshot adds what the metadata does not show:
//! unreachable brokers, log directories and lagging controllers.

use base::{NodeId, SortedSet};
use bytes::Bytes;
use cluster_state::{
    BrokerHealth, BrokerStatus, Condition, Health, LogDir, Nodes, QuorumHealth, Replication,
    Snapshot, VOTER_LAG_MS_MAX,
};
use http::{Response, StatusCode};
use metadata::{Broker, Image, Partition, Resource, ResourceType, Topic};
use serde_json::{Value, json};

use crate::{Sample, response};

const MIN_ISR: &str = "min.insync.replicas";

/// Applies the health model to the metadata.
pub(crate) struct Judge<'a> {
    pub(super) image: &'a Image,
    nodes: Nodes,
    /// Each broker's default of `min.insync.replicas`.
    min_isrs: base::Map<NodeId, usize>,
}

/// The resource `cluster/health`. A cluster is not called healthy while a part is unchecked.
pub fn cluster_health(snapshot: Option<&Snapshot>, sample: &Sample) -> Response<Bytes> {
    let Some(judge) = Judge::new(sample, snapshot) else {
        return response::unavailable("the metadata is not loaded yet");
    };
    let topics = judge.image.topics().values().map(|topic| (&topic.name, topic));
    let topics = base::SortedMap::from_iter(topics);
    let assessment = judge.nodes.assess(topics.iter().flat_map(|(name, topic)| {
        let replication = judge.replication(topic);
        topic
            .partitions
            .iter()
            .map(move |(index, it)| (&***name, index.0, it.leader.0, replication(it)))
    }));
    let unchecked = judge.unchecked(sample, snapshot);
    let (health, summary) = match assessment.most_urgent() {
        Some(problem) => (problem.severity().name(), assessment.summary(problem)),
        None if unchecked.is_empty() => (Health::Healthy.name(), "Healthy".to_owned()),
        None => ("unknown", "Partly checked".to_owned()),
    };
    let problems = assessment.problems.iter().map(|it| {
        let (severity, summary) = (it.severity().name(), assessment.summary(it));
        json!({ "severity": severity, "summary": summary, "message": it.message })
    });
    let lagging_voters = match &judge.nodes.quorum {
        QuorumHealth::Led(lagging) => &lagging[..],
        _ => &[],
    };
    let value = json!({
        "health": health,
        "summary": summary,
        "problems": Value::from_iter(problems),
        "unchecked": unchecked,
        "lagging_voters": lagging_voters,
        "offline_partitions": assessment.count(Condition::Offline),
        "under_min_isr_partitions": assessment.count(Condition::UnderMinIsr),
        "under_replicated_partitions": assessment.count(Condition::UnderReplicated),
    });
    response::json(StatusCode::OK, &value)
}

impl<'a> Judge<'a> {
    /// None until the metadata is loaded.
    pub(crate) fn new(sample: &'a Sample, snapshot: Option<&Snapshot>) -> Option<Self> {
        let image = sample.node.image()?;
        let brokers = image.brokers().values();
        let brokers = brokers.map(|it| (it.id.0, broker(sample, it, status(snapshot, it.id))));
        let clock_skews = snapshot.map(|it| it.clock_skews.clone()).unwrap_or_default();
        let nodes = Nodes {
            brokers: brokers.collect(),
            quorum: quorum(sample, snapshot),
            clock_skews,
            unhealthy: image.demotions().map(ToString::to_string).collect(),
        };
        let min_isrs = image.brokers().values().map(|it| {
            let own = Resource::new(ResourceType::Broker, it.id.0.to_string());
            let dynamic = min_isr(image, &own).or_else(|| min_isr(image, &Resource::all_brokers()));
            let reported = || status(snapshot, it.id)?.min_isr;
            (it.id, dynamic.or_else(reported).unwrap_or(sample.identity.min_isr))
        });
        Some(Self { image, nodes, min_isrs: min_isrs.collect() })
    }

    /// Counts the replicas of a topic's partitions.
    pub(super) fn replication(
        &self,
        topic: &Topic,
    ) -> impl Fn(&Partition) -> Replication + use<'_> {
        let own = min_isr(self.image, &Resource::topic(topic.name.clone()));
        move |it| {
            let is_online = |id: &&NodeId| {
                let directory = it.directory_of(**id).unwrap_or_default();
                self.image.broker(**id).is_some_and(|broker| broker.has_online_directory(directory))
            };
            let isr = it.isr.iter().filter(is_online).map(|id| id.0);
            let min_isr = own.or_else(|| self.min_isrs.get(&it.leader).copied()).unwrap_or(1);
            let (replicas, adding) = (it.replicas.len(), it.adding_replicas.len());
            self.nodes.replication(it.leader.0, isr, replicas, adding, min_isr)
        }
    }

    fn unchecked(&self, sample: &Sample, snapshot: Option<&Snapshot>) -> Vec<String> {
        let mut unchecked = Vec::new();
        for (id, broker) in &self.nodes.brokers {
            if *broker == BrokerHealth::Up(Vec::new()) {
                let cause = status(snapshot, NodeId(*id)).and_then(|it| it.error.as_deref());
                let cause = cause.unwrap_or("it has not responded yet");
                unchecked.push(format!("Broker {id} is not checked: {cause}."));
            }
        }
        let raft = sample.node.quorum.as_ref().and_then(|it| it.raft.as_ref());
        if self.nodes.quorum == QuorumHealth::Unknown && raft.is_none_or(|it| it.voters.len() > 1) {
            unchecked.push("The controllers are not checked: no broker has described them.".into());
        }
        unchecked
    }
}

fn status(snapshot: Option<&Snapshot>, id: NodeId) -> Option<&BrokerStatus> {
    snapshot?.brokers.iter().find(|it| it.id == id.0)
}

fn broker(sample: &Sample, broker: &Broker, status: Option<&BrokerStatus>) -> BrokerHealth {
    match status {
        _ if broker.fenced => BrokerHealth::Down,
        Some(it) if it.was_queried && !it.responded => {
            let cause = it.error.as_deref().unwrap_or("no response");
            BrokerHealth::Unreachable(format!("broker {}: {cause}", it.id))
        }
        Some(it) if !it.directories.is_empty() => BrokerHealth::Up(it.directories.clone()),
        _ if broker.id == sample.identity.node_id => {
            let own = sample.node.data.iter().take(1).flat_map(|shard| &shard.log_dirs);
            let own = own.map(|it| LogDir {
                path: it.path.display().to_string(),
                is_online: it.is_online,
                is_full: it.is_full,
                ..LogDir::default()
            });
            BrokerHealth::Up(own.collect())
        }
        _ => BrokerHealth::Up(Vec::new()),
    }
}

/// Only the leader knows the progress of the other voters without asking.
fn quorum(sample: &Sample, snapshot: Option<&Snapshot>) -> QuorumHealth {
    let Some(report) = &sample.node.quorum else { return QuorumHealth::Unknown };
    let Some(raft) = report.raft.as_ref().filter(|it| it.has_live_leader) else {
        return QuorumHealth::Leaderless("this node has no contact with a leader".to_owned());
    };
    let described = snapshot.and_then(|it| it.lagging_voters.as_ref());
    if described.is_none() && raft.progress.is_empty() {
        return QuorumHealth::Unknown;
    }
    let is_silent = |fetch_ms: Option<i64>| {
        fetch_ms.is_none_or(|it| report.wall_ms.saturating_sub(it) > VOTER_LAG_MS_MAX)
    };
    let silent = raft.progress.iter().filter(|it| it.is_voter && is_silent(it.last_fetch_ms));
    let lagging = silent.map(|it| it.id.0).chain(described.into_iter().flatten().copied());
    QuorumHealth::Led(SortedSet::from_iter(lagging).into_iter().collect())
}

fn min_isr(image: &Image, resource: &Resource) -> Option<usize> {
    image.config(resource, MIN_ISR)?.trim().parse().ok()
}
