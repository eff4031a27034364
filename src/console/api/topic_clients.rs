//! The clients of a topic, or the topics of a client, in the whole cluster.

use base::NodeId;
use bytes::Bytes;
use client_stats::{TopicClient, TopicClients, TopicClientsRequest};
use http::{Response, StatusCode};
use serde_json::{Value, json};

use super::list;
use super::params::Params;
use super::sorting::sorted;
use crate::sample::shown;
use crate::{Sample, response};

/// A request for the resource `cluster/topic-clients`.
#[derive(Debug)]
pub struct TopicClientsView {
    request: TopicClientsRequest,
    sort: String,
}

impl TopicClientsView {
    /// An error names a missing parameter.
    pub(crate) fn parse(params: &Params) -> Result<Self, String> {
        let text = |key| Some(params.text(key)).filter(|it| !it.is_empty()).map(Into::into);
        let request = TopicClientsRequest { topic: text("topic"), client_id: text("client") };
        if request == TopicClientsRequest::default() {
            return Err("topic or client is required".to_owned());
        }
        Ok(Self { request, sort: params.text("sort").to_owned() })
    }

    /// `query` returns each broker's response in order, or a message for the operator.
    pub fn respond(
        &self,
        sample: &Sample,
        query: impl FnOnce(&[NodeId], &TopicClientsRequest) -> Vec<Result<TopicClients, String>>,
    ) -> Response<Bytes> {
        let Some(image) = sample.node.image() else {
            return response::unavailable("the metadata is not loaded yet");
        };
        let ids = Vec::from_iter(image.alive_brokers().map(|it| it.id));
        let (mut answers, mut brokers) = (Vec::new(), Vec::new());
        for (id, result) in ids.iter().zip(query(&ids, &self.request)) {
            brokers.push(json!({ "id": id.0, "error": result.as_ref().err() }));
            answers.extend(result);
        }
        let TopicClients { clients, is_incomplete } = TopicClients::sum(answers);
        let mut value = list(sorted(clients, &self.sort, &client), 0, |it| client(&it));
        (value["incomplete"], value["brokers"]) = (is_incomplete.into(), brokers.into());
        response::json(StatusCode::OK, &value)
    }
}

fn client(it: &TopicClient) -> Value {
    json!({
        "topic": it.topic,
        "client_id": shown(&it.client_id),
        "principal": shown(&it.principal),
        "host": it.host,
        "since_write_ms": it.write.map(|it| it.since_ms),
        "in_bytes_per_second": it.write.map(|it| it.bytes_per_second),
        "since_read_ms": it.read.map(|it| it.since_ms),
        "out_bytes_per_second": it.read.map(|it| it.bytes_per_second),
    })
}
