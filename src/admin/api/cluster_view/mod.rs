//! The resources below `cluster/` that are rendered from a snapshot of all brokers.

mod groups;
mod topics;
mod transactions;

use base::NodeId;
use bytes::Bytes;
use cluster_state::Snapshot;
use http::{Response, StatusCode};
use metadata::Image;
use serde_json::{Value, json};

use super::millis;
use super::params::Params;
use crate::{History, Sample, response};

/// The most items of a list in one response.
const PAGE_ITEMS: usize = 100;

type Render = fn(&Context<'_>) -> Option<Value>;

/// A request for the topics, groups or transactions of the whole cluster.
#[derive(Debug)]
pub struct ClusterView {
    render: Render,
    params: Params,
    skip: usize,
}

struct Context<'a> {
    snapshot: &'a Snapshot,
    image: &'a Image,
    sample: &'a Sample,
    history: &'a History,
    params: &'a Params,
    skip: usize,
}

impl ClusterView {
    /// None if the resource does not exist. An error names an invalid parameter.
    pub(crate) fn parse(resource: &str, params: Params) -> Result<Option<Self>, String> {
        let render: Render = match resource {
            "topics" => |context| Some(topics::list(context)),
            "topic" => topics::detail,
            "groups" => |context| Some(groups::list(context)),
            "group" => groups::detail,
            "transactions" => |context| Some(transactions::list(context)),
            "transaction" => transactions::detail,
            _ => return Ok(None),
        };
        Ok(Some(Self { render, skip: params.number("skip")?.unwrap_or(0), params }))
    }

    /// The response while there is no snapshot.
    pub fn pending() -> Response<Bytes> {
        response::unavailable("waiting for the brokers' responses")
    }

    /// Every response says how old and how complete the snapshot is.
    pub fn render(
        &self,
        snapshot: &Snapshot,
        sample: &Sample,
        history: &History,
    ) -> Response<Bytes> {
        let Some(image) = sample.node.image() else {
            return response::unavailable("the metadata is not loaded yet");
        };
        let context =
            Context { snapshot, image, sample, history, params: &self.params, skip: self.skip };
        let (status, mut value) = match (self.render)(&context) {
            Some(value) => (StatusCode::OK, value),
            None => (StatusCode::NOT_FOUND, json!({})),
        };
        value["snapshot"] = context.coverage();
        response::json(status, &value)
    }
}

impl Context<'_> {
    fn matches(&self, name: &str) -> bool {
        name.contains(self.params.text("filter"))
    }

    /// The requested page of a list, or its last page if the list has become shorter.
    fn page<T>(&self, items: Vec<T>, render: impl Fn(T) -> Value) -> Value {
        let last = items.len().saturating_sub(1) / PAGE_ITEMS * PAGE_ITEMS;
        page_at(if self.skip < items.len() { self.skip } else { last }, items, render)
    }

    fn coverage(&self) -> Value {
        let brokers = self.snapshot.brokers.iter();
        let brokers =
            brokers.map(|it| json!({ "id": it.id, "responded": it.responded, "error": it.error }));
        let coordinator_topics =
            super::INTERNAL_TOPICS.iter().filter_map(|it| self.image.topic_by_name(it));
        let coordinators = coordinator_topics.flat_map(|topic| topic.partitions.values());
        json!({
            "time_ms": self.snapshot.time_ms,
            "rate_window_ms": self.snapshot.rate_window.map(millis),
            "brokers": Value::from_iter(brokers),
            "offline_coordinators": coordinators.filter(|it| it.leader == NodeId::NONE).count(),
        })
    }
}

fn page_at<T>(skip: usize, items: Vec<T>, render: impl Fn(T) -> Value) -> Value {
    let total = items.len();
    let items = items.into_iter().skip(skip).take(PAGE_ITEMS).map(render);
    json!({ "total": total, "skip": skip, "items": Value::from_iter(items) })
}
