//! The resources that need requests of their own: configs, a topic's records, and searches.

use base::{CompactSort, NodeId, PartitionIndex};
use bytes::Bytes;
use cluster_state::{PartitionId, RecordPage, TopicConfig};
use http::{Response, StatusCode};
use metadata::{Image, Topic};
use record_search::{SearchPage, SearchRequest, SearchedTopic};
use serde_json::{Value, json};

use super::params::Params;
use super::record::record;
use super::search;
use crate::{Sample, response};

/// A request for configs, or for a topic's records.
#[derive(Debug)]
pub struct Lookup {
    topic: String,
    resource: Resource,
}

#[derive(Debug)]
enum Resource {
    Configs,
    BrokerConfigs(NodeId),
    Records { partition: i32, offset: Option<i64> },
    Search(SearchRequest),
}

/// Sends the requests of a [`Lookup`]. An error is a message for the operator.
pub trait Brokers {
    /// The topic's configs on this broker.
    fn configs(&self, broker: NodeId, topic: &str) -> Result<Vec<TopicConfig>, String>;

    /// The broker's own configs.
    fn broker_configs(&self, broker: NodeId) -> Result<Vec<TopicConfig>, String>;

    /// The records from an offset, or else the newest.
    fn records(
        &self,
        leader: NodeId,
        id: &PartitionId,
        offset: Option<i64>,
    ) -> Result<RecordPage, String>;

    /// One step of a search. None if its cursor has expired.
    fn search(&self, topic: &SearchedTopic, request: &SearchRequest) -> Option<SearchPage>;
}

type Failure = (StatusCode, String);

impl Lookup {
    pub(crate) fn configs(params: &Params) -> Self {
        Self { topic: params.text("id").to_owned(), resource: Resource::Configs }
    }

    /// An error names an invalid parameter.
    pub(crate) fn broker_configs(params: &Params) -> Result<Self, String> {
        let broker = NodeId(params.number("id")?.ok_or("id is required")?);
        Ok(Self { topic: String::new(), resource: Resource::BrokerConfigs(broker) })
    }

    /// An error names an invalid parameter.
    pub(crate) fn records(params: &Params) -> Result<Self, String> {
        let partition = params.number("partition")?.unwrap_or(0);
        let resource = Resource::Records { partition, offset: params.number("offset")? };
        Ok(Self { topic: params.text("id").to_owned(), resource })
    }

    /// An error names an invalid parameter.
    pub(crate) fn search(params: &Params) -> Result<Self, String> {
        let resource = Resource::Search(search::request(params)?);
        Ok(Self { topic: params.text("id").to_owned(), resource })
    }

    /// Whether it is a step of a search, which can take seconds.
    pub fn is_search(&self) -> bool {
        matches!(self.resource, Resource::Search(_))
    }

    /// Chooses the broker, and renders its response.
    pub fn respond(&self, sample: &Sample, brokers: &dyn Brokers) -> Response<Bytes> {
        let Some(image) = sample.node.image() else {
            return response::unavailable("the metadata is not loaded yet");
        };
        match self.query(image, sample.identity.node_id, brokers) {
            Ok(value) => response::json(StatusCode::OK, &value),
            Err((status, message)) => response::text(status, &message),
        }
    }

    fn query(
        &self,
        image: &Image,
        own_id: NodeId,
        brokers: &dyn Brokers,
    ) -> Result<Value, Failure> {
        let missing = |what| (StatusCode::NOT_FOUND, format!("this {what} does not exist"));
        let unavailable = |reason: &str| (StatusCode::SERVICE_UNAVAILABLE, reason.to_owned());
        let failed = |id: NodeId, error| (StatusCode::BAD_GATEWAY, format!("node {id}: {error}"));
        let topic = image.topic_by_name(&self.topic).ok_or_else(|| missing("topic"));
        match self.resource {
            Resource::BrokerConfigs(broker) => {
                image.broker(broker).ok_or_else(|| missing("broker"))?;
                let found = brokers.broker_configs(broker).map_err(|it| failed(broker, it))?;
                Ok(json!({ "broker": broker.0, "items": configs(found) }))
            }
            Resource::Configs => {
                let topic = topic?;
                let broker = image.alive_brokers().map(|it| it.id).min_by_key(|id| *id != own_id);
                let broker = broker.ok_or_else(|| unavailable("no broker is active"))?;
                let found =
                    brokers.configs(broker, &topic.name).map_err(|it| failed(broker, it))?;
                Ok(json!({ "broker": broker.0, "items": configs(found) }))
            }
            _ if super::INTERNAL_TOPICS.contains(&&*self.topic) => {
                Err((StatusCode::FORBIDDEN, "internal topics cannot be browsed".to_owned()))
            }
            Resource::Search(ref request) => search_step(topic?, request, brokers),
            Resource::Records { partition, offset } => {
                let topic = topic?;
                let found = topic.partition(PartitionIndex(partition));
                let leader = found.ok_or_else(|| missing("partition"))?.leader;
                if leader == NodeId::NONE {
                    return Err(unavailable(&format!("partition {partition} has no leader")));
                }
                let page = brokers.records(leader, &(topic.name.clone(), partition), offset);
                Ok(records(&page.map_err(|it| failed(leader, it))?, topic.partitions.len()))
            }
        }
    }
}

fn configs(mut configs: Vec<TopicConfig>) -> Value {
    configs
        .compact_sort_by_key(|it| (it.source != "topic", it.source == "default", it.name.clone()));
    Value::from_iter(configs.iter().map(|config| {
        json!({
            "name": config.name,
            "value": config.value,
            "source": config.source,
            "sensitive": config.is_sensitive,
        })
    }))
}

fn search_step(
    topic: &Topic,
    request: &SearchRequest,
    brokers: &dyn Brokers,
) -> Result<Value, Failure> {
    let leader = |id: NodeId| (id != NodeId::NONE).then_some(id.0);
    let leaders = topic.partitions.iter().map(|(index, it)| (index.0, leader(it.leader)));
    let topic =
        SearchedTopic { name: topic.name.clone(), id: topic.id, leaders: leaders.collect() };
    if let SearchRequest::Start(query) = request
        && let Some(index) = query.partitions.iter().find(|it| !topic.leaders.contains_key(*it))
    {
        return Err((StatusCode::NOT_FOUND, format!("partition {index} does not exist")));
    }
    let expired = || (StatusCode::GONE, "this search has expired; start it again".to_owned());
    Ok(search::page(&brokers.search(&topic, request).ok_or_else(expired)?))
}

fn records(page: &RecordPage, partitions: usize) -> Value {
    json!({
        "partitions": partitions,
        "start_offset": page.log.start,
        "last_stable_offset": page.log.last_stable,
        "high_watermark": page.log.high_watermark,
        "offset": page.offset,
        "next_offset": page.next_offset,
        "items": Value::from_iter(page.records.iter().map(record)),
    })
}
