//! Throughput, latencies and slow requests.

use std::cmp::Reverse;

use base::{CompactSort, contains_in_any_case};
use protocol::ErrorCode;
use serde_json::{Value, json};
use telemetry::ApiReport;

use super::{list, millis};
use crate::sample::shown;
use crate::{History, Sample};

/// Nodes find the quorum's leader by sending Fetch to any controller. These codes send them on.
const REDIRECTS: [ErrorCode; 4] = [
    ErrorCode::BROKER_NOT_AVAILABLE,
    ErrorCode::FENCED_LEADER_EPOCH,
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::UNKNOWN_LEADER_EPOCH,
];

pub(super) fn history(history: &History) -> Value {
    let points = history.points().iter().map(|point| {
        let produce = |index: usize| point.produce.map(|times| millis(times[index]));
        json!({
            "time_ms": point.time_ms,
            "messages_in_per_second": point.rates.messages_in.round(),
            "bytes_in_per_second": point.rates.bytes_in.round(),
            "bytes_out_per_second": point.rates.bytes_out.round(),
            "replication_bytes_in_per_second": point.rates.replication_bytes_in.round(),
            "replication_bytes_out_per_second": point.rates.replication_bytes_out.round(),
            "requests_per_second": point.requests.round(),
            "produce_p50_ms": produce(0),
            "produce_p99_ms": produce(1),
            "produce_p999_ms": produce(2),
        })
    });
    json!({ "points": Value::from_iter(points) })
}

pub(super) fn apis(sample: &Sample, history: &History, filter: &str) -> Value {
    let seconds = sample.uptime.saturating_sub(history.window_start()).as_secs_f64();
    let apis = sample.node.apis().into_iter().filter(|api| contains_in_any_case(api.name, filter));
    let mut apis: Vec<_> = apis.map(|api| (history.recent(&api), api)).collect();
    apis.compact_sort_by_key(|(recent, _)| Reverse(recent.requests));
    let mut list = list(apis, 0, |(recent, api)| {
        let stages = recent.stages.iter().map(|(stage, latency)| {
            json!({
                "stage": stage.name(),
                // Over all requests, also those that skip the stage, so that the means add up.
                "mean_ms": millis(latency.sum()) / recent.requests.max(1) as f64,
                "p50_ms": millis(latency.quantile(0.5)),
                "p99_ms": millis(latency.quantile(0.99)),
                "max_ms": millis(latency.quantile(1.0)),
            })
        });
        let errors = api.errors.iter().map(|(code, count)| (code.name(), *count));
        json!({
            "api": api.name,
            "requests": api.requests,
            "errors": Value::from_iter(errors),
            "failures": failures(&api),
            "recent_failures": failures(&recent),
            "requests_per_second": recent.requests as f64 / seconds,
            "stages": Value::from_iter(stages),
        })
    });
    list["window_ms"] = json!((seconds * 1e3).round());
    list
}

/// The errors by name, without those that are a normal step of a protocol.
fn failures(api: &ApiReport) -> Value {
    let errors = api.errors.iter().filter(|(code, _)| match api.name {
        "Fetch" => !REDIRECTS.contains(code),
        "JoinGroup" => *code != ErrorCode::MEMBER_ID_REQUIRED,
        _ => true,
    });
    errors.map(|(code, count)| (code.name(), *count)).collect()
}

pub(super) fn slow(sample: &Sample, filter: &str) -> Value {
    let mut requests = sample.node.slow_requests();
    requests.retain(|request| {
        contains_in_any_case(request.api, filter)
            || contains_in_any_case(&request.client_id, filter)
    });
    list(requests, 0, |request| {
        let stages = request.stages.iter();
        let stages =
            stages.map(|(stage, time)| json!({"stage": stage.name(), "ms": millis(*time)}));
        json!({
            "api": request.api,
            "completed_ms": request.completed_ms,
            "total_ms": millis(request.total),
            "stages": Value::from_iter(stages),
            "client_id": shown(&request.client_id),
            "principal": shown(&request.principal.to_string()),
            "address": request.address.to_string(),
            "listener": &*request.listener,
            "partition": request.partition.as_ref().map(|it| shown(&it.to_string())),
            "follower": request.follower.map(|it| it.0),
            "error": request.error.is_error().then(|| request.error.name()),
        })
    })
}
