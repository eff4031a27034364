//! The resources that need a request to one broker: a topic's configs, and its records.

use std::fmt::Write;

use base::{CompactSort, NodeId, PartitionIndex};
use bytes::Bytes;
use cluster_state::{Excerpt, PartitionId, RecordPage, RecordPreview, TopicConfig};
use http::{Response, StatusCode};
use metadata::Image;
use serde_json::{Value, json};

use super::params::Params;
use crate::{Sample, response};

/// A request for a topic's configs or records.
#[derive(Debug)]
pub struct Lookup {
    topic: String,
    resource: Resource,
}

#[derive(Debug)]
enum Resource {
    Configs,
    Records { partition: i32, offset: Option<i64> },
}

/// Sends the requests of a [`Lookup`]. An error is a message for the operator.
pub trait Brokers {
    /// The topic's configs on this broker.
    fn configs(&self, broker: NodeId, topic: &str) -> Result<Vec<TopicConfig>, String>;

    /// The records from an offset, or else the newest.
    fn records(
        &self,
        leader: NodeId,
        id: &PartitionId,
        offset: Option<i64>,
    ) -> Result<RecordPage, String>;
}

type Failure = (StatusCode, String);

impl Lookup {
    pub(crate) fn configs(params: &Params) -> Self {
        Self { topic: params.text("id").to_owned(), resource: Resource::Configs }
    }

    /// An error names an invalid parameter.
    pub(crate) fn records(params: &Params) -> Result<Self, String> {
        let partition = params.number("partition")?.unwrap_or(0);
        let resource = Resource::Records { partition, offset: params.number("offset")? };
        Ok(Self { topic: params.text("id").to_owned(), resource })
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
        let topic = image.topic_by_name(&self.topic).ok_or_else(|| missing("topic"))?;
        match self.resource {
            Resource::Configs => {
                let broker = image.alive_brokers().map(|it| it.id).min_by_key(|id| *id != own_id);
                let broker = broker.ok_or_else(|| unavailable("no broker is active"))?;
                let found =
                    brokers.configs(broker, &topic.name).map_err(|it| failed(broker, it))?;
                Ok(json!({ "broker": broker.0, "items": configs(found) }))
            }
            Resource::Records { .. } if super::INTERNAL_TOPICS.contains(&&*topic.name) => {
                Err((StatusCode::FORBIDDEN, "internal topics cannot be browsed".to_owned()))
            }
            Resource::Records { partition, offset } => {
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

fn records(page: &RecordPage, partitions: usize) -> Value {
    let record = |record: &RecordPreview| {
        let headers = record.headers.iter().map(
            |(key, value)| json!({ "key": payload(key), "value": value.as_ref().map(payload) }),
        );
        let unreadable = record.unreadable.as_ref();
        json!({
            "offset": record.offset,
            "timestamp_ms": record.timestamp_ms,
            "key": record.key.as_ref().map(payload),
            "value": record.value.as_ref().map(payload),
            "headers": { "total": record.header_count, "items": Value::from_iter(headers) },
            "aborted": record.is_aborted,
            "open_producer_id": record.open_producer_id,
            "unreadable": unreadable.map(|it| json!({ "last_offset": it.0, "reason": it.1 })),
        })
    };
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

/// Printable UTF-8 as text, and anything else in hexadecimal.
fn payload(Excerpt { prefix, size_bytes }: &Excerpt) -> Value {
    let truncated = prefix.len() < *size_bytes;
    let text = match str::from_utf8(prefix) {
        // The truncation has split a character.
        Err(error) if truncated && error.error_len().is_none() => {
            str::from_utf8(&prefix[..error.valid_up_to()])
        }
        text => text,
    };
    let is_binary = |it: char| it.is_control() && !it.is_ascii_whitespace();
    let (encoding, text) = match text {
        Ok(text) if !text.contains(is_binary) => ("utf8", text.to_owned()),
        _ => ("hex", hex(prefix)),
    };
    json!({ "encoding": encoding, "text": text, "size_bytes": size_bytes, "truncated": truncated })
}

fn hex(bytes: &[u8]) -> String {
    let mut text = String::new();
    bytes.iter().for_each(|byte| write!(text, "{byte:02x}").expect("a string accepts any text"));
    text
}
