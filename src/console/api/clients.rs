//! The clients of the whole cluster.

use base::NodeId;
use bytes::Bytes;
use client_stats::{
    ClientGroup, Counter, Dimension, Order, Page, Selection, Summary, Window, pattern,
};
use http::{Response, StatusCode};
use serde_json::{Value, json};

use super::params::Params;
use super::sorting::sorted;
use super::{list, millis};
use crate::sample::shown;
use crate::{Sample, response};

/// Each has a total under its key, and a rate under the key with `_per_second`.
const COUNTERS: [(&str, Counter); 10] = [
    ("requests", Counter::Requests),
    ("in_bytes", Counter::BytesIn),
    ("out_bytes", Counter::BytesOut),
    ("batches", Counter::Batches),
    ("records", Counter::Records),
    ("new_connections", Counter::Connections),
    ("new_producer_ids", Counter::ProducerIds),
    ("errors", Counter::Errors),
    ("cross_rack_bytes", Counter::CrossRackBytes),
    ("unknown_rack_bytes", Counter::UnknownRackBytes),
];

/// A request for the resource `clients`.
#[derive(Debug)]
pub struct ClientsView {
    selection: Selection,
    window: Window,
    broker: Option<i32>,
    /// The pattern of the only client id to list.
    pattern: Option<String>,
    /// A field that replaces the selection's order.
    sort: String,
}

impl ClientsView {
    /// An error names an invalid parameter.
    pub(crate) fn parse(params: &Params) -> Result<Self, String> {
        let text =
            |key, default| Some(params.text(key)).filter(|it| !it.is_empty()).unwrap_or(default);
        let by = text("by", "principal,client-id,host").split(',');
        let sort = text("sort", "requests");
        let named = one_of("sort", sort, &Order::NAMED);
        let is_field = client(&ClientGroup::default()).get(sort.trim_start_matches('-')).is_some();
        let sort = if named.is_err() && is_field { sort.to_owned() } else { String::new() };
        let selection = Selection {
            by: by.map(|it| one_of("by", it, &Dimension::NAMED)).collect::<Result<_, _>>()?,
            order: if sort.is_empty() { named? } else { Order::Name },
            filter: params.text("filter").to_owned(),
        };
        let window = one_of("window", text("window", "1m"), &Window::NAMED)?;
        let pattern = Some(pattern(params.text("id"))).filter(|it| !it.is_empty());
        Ok(Self { selection, window, broker: params.number("broker")?, pattern, sort })
    }

    /// `query` returns each broker's pages in order, or a message for the operator.
    pub fn respond(
        &self,
        sample: &Sample,
        query: impl FnOnce(&[NodeId], Window) -> Vec<Result<Vec<Page>, String>>,
    ) -> Response<Bytes> {
        let Some(image) = sample.node.image() else {
            return response::unavailable("the metadata is not loaded yet");
        };
        let ids = image.brokers().values().map(|it| it.id);
        let ids = Vec::from_iter(ids.filter(|id| self.broker.is_none_or(|only| only == id.0)));
        if ids.is_empty() && self.broker.is_some() {
            return response::text(StatusCode::NOT_FOUND, "this broker is not registered");
        }
        let (mut answers, mut brokers) = (Vec::new(), Vec::new());
        for (id, result) in ids.iter().zip(query(&ids, self.window)) {
            brokers.push(json!({ "id": id.0, "error": result.as_ref().err() }));
            answers.extend(result.map(|pages| (id.0, pages)));
        }
        for page in answers.iter_mut().flat_map(|it| &mut it.1).filter(|_| self.pattern.is_some()) {
            page.rows.retain(|it| it.pattern == self.pattern);
        }
        let Summary { span, groups } = Summary::new(&self.selection, answers);
        let mut value = list(sorted(groups, &self.sort, &client), 0, |it| client(&it));
        (value["window_ms"], value["brokers"]) = (millis(span).into(), brokers.into());
        response::json(StatusCode::OK, &value)
    }
}

fn one_of<T: Copy>(key: &str, name: &str, named: &[(&str, T)]) -> Result<T, String> {
    let names = || Vec::from_iter(named.iter().map(|it| it.0)).join(", ");
    let found = named.iter().find(|it| it.0 == name);
    found.map(|it| it.1).ok_or_else(|| format!("{key} must be one of {}", names()))
}

fn client(group: &ClientGroup) -> Value {
    let [principal, client_id, host] = group.names().map(|it| it.map(shown));
    let mut value = json!({
        "principal": principal,
        "client_id": client_id,
        "host": host,
        "example_id": group.example_id.as_deref().map(shown),
        "software": Value::from_iter(group.software.iter().map(|it| shown(it))),
        "brokers": Value::from_iter(group.brokers.iter().copied()),
        "apis": Value::from_iter(group.apis()),
        "error_codes": Value::from_iter(group.errors()),
        "records_per_batch": group.records_per_batch(),
        "throttled_ms": group.throttled_ms(),
    });
    for (key, counter) in COUNTERS {
        value[key] = group.counts[counter].into();
        value[format!("{key}_per_second")] = group.rate(counter).into();
    }
    value
}
