//! The resources below `cluster/` that are rendered from a snapshot of all brokers.

mod brokers;
mod groups;
mod moves;
mod rules;
mod topics;
mod transactions;

use base::{Duration, NodeId, PartitionIndex, contains_in_any_case};
use bytes::Bytes;
use cluster_state::Snapshot;
use http::{Response, StatusCode};
use metadata::Image;
use serde_json::{Value, json};
use telemetry::BalancerReport;

use super::health::Judge;
use super::millis;
use super::params::Params;
use super::sorting::sorted;
use crate::{Sample, TopicRates, response};

/// The most items of a list in one response.
const PAGE_ITEMS: usize = 100;

/// An error is the body of a 404.
type Render = fn(&Context<'_>) -> Result<Value, Value>;

/// A request for the topics, moves, groups, transactions or rules of the whole cluster.
#[derive(Debug)]
pub struct ClusterView {
    render: Render,
    params: Params,
    skip: usize,
    broker: Option<i32>,
    unused: Option<Duration>,
}

struct Context<'a> {
    snapshot: &'a Snapshot,
    image: &'a Image,
    judge: &'a Judge<'a>,
    rates: &'a TopicRates,
    /// Set only on the active controller.
    balancer: Option<&'a BalancerReport>,
    params: &'a Params,
    skip: usize,
    /// Selects the topics that it stores, or the groups that it coordinates.
    broker: Option<i32>,
    /// Selects the topics that are unused for so long.
    unused: Option<Duration>,
}

impl ClusterView {
    /// None if the resource does not exist. An error names an invalid parameter.
    pub(crate) fn parse(resource: &str, params: Params) -> Result<Option<Self>, String> {
        let render: Render = match resource {
            "brokers" => |context| Ok(brokers::list(context)),
            "topics" => |context| Ok(topics::list(context)),
            "topic" => |context| topics::detail(context).ok_or_else(|| json!({})),
            "moves" => |context| Ok(moves::list(context)),
            "groups" => |context| Ok(groups::list(context)),
            "group" => |it| groups::detail(it).ok_or_else(|| it.missing("__consumer_offsets")),
            "transactions" => |context| Ok(transactions::list(context)),
            "transaction" => {
                |it| transactions::detail(it).ok_or_else(|| it.missing("__transaction_state"))
            }
            "acls" => |context| Ok(rules::acls(context)),
            "users" => |context| Ok(rules::users(context)),
            "quotas" => |context| Ok(rules::quotas(context)),
            "policies" => |context| Ok(rules::policies(context)),
            _ => return Ok(None),
        };
        let (skip, broker) = (params.number("skip")?.unwrap_or(0), params.number("broker")?);
        let unused = params.number("unused_ms")?.map(Duration::from_millis);
        Ok(Some(Self { render, params, skip, broker, unused }))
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
        rates: &TopicRates,
    ) -> Response<Bytes> {
        let Some(judge) = &Judge::new(sample, Some(snapshot)) else {
            return response::unavailable("the metadata is not loaded yet");
        };
        let balancer = sample.node.quorum.as_ref().and_then(|it| it.balancer.as_ref());
        let context = Context {
            snapshot,
            image: judge.image,
            judge,
            rates,
            balancer,
            params: &self.params,
            skip: self.skip,
            broker: self.broker,
            unused: self.unused,
        };
        let (status, mut value) = match (self.render)(&context) {
            Ok(value) => (StatusCode::OK, value),
            Err(value) => (StatusCode::NOT_FOUND, value),
        };
        value["snapshot"] = context.coverage();
        response::json(status, &value)
    }
}

impl Context<'_> {
    fn matches(&self, name: &str) -> bool {
        contains_in_any_case(name, self.params.text("filter"))
    }

    /// The requested page of a list, or its last page if the list has become shorter.
    fn page<T>(&self, items: Vec<T>, render: impl Fn(&T) -> Value) -> Value {
        self.page_in_order(sorted(items, self.params.text("sort"), &render), render)
    }

    /// The first page of a resource's further list, whose order is in this parameter.
    fn first_page<T>(&self, order: &str, items: Vec<T>, render: impl Fn(&T) -> Value) -> Value {
        page_at(0, sorted(items, self.params.text(order), &render), render)
    }

    fn page_in_order<T>(&self, items: Vec<T>, render: impl Fn(&T) -> Value) -> Value {
        let last = items.len().saturating_sub(1) / PAGE_ITEMS * PAGE_ITEMS;
        page_at(if self.skip < items.len() { self.skip } else { last }, items, render)
    }

    /// Names the coordinator of the requested id, whose failure may be why the id is missing.
    /// Transactional ids are placed by the same hash as group ids.
    fn missing(&self, coordinator_topic: &str) -> Value {
        let topic = self.image.topic_by_name(coordinator_topic);
        let partition = topic.and_then(|topic| {
            let count = i32::try_from(topic.partitions.len()).ok().filter(|count| *count > 0)?;
            let index = group::coordinator_partition(self.params.text("id"), count);
            topic.partition(PartitionIndex(index))
        });
        json!({ "coordinator": partition.map(|it| it.leader.0) })
    }

    fn coverage(&self) -> Value {
        let unreachable = self.snapshot.brokers.iter().filter(|it| it.was_queried && !it.responded);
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
            "unreachable": Value::from_iter(unreachable.map(|it| it.id)),
            "offline_coordinators": coordinators.filter(|it| it.leader == NodeId::NONE).count(),
        })
    }
}

fn page_at<T>(skip: usize, items: Vec<T>, render: impl Fn(&T) -> Value) -> Value {
    let total = items.len();
    let items = items.iter().skip(skip).take(PAGE_ITEMS).map(render);
    json!({ "total": total, "skip": skip, "items": Value::from_iter(items) })
}
