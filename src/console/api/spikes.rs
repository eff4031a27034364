//! The cluster's recent latency spikes.

use bytes::Bytes;
use http::{Response, StatusCode};
use serde_json::{Value, json};
use spikes::Explanation;

use crate::response;

/// Lists the newest first, with the keys of `corelane cluster explain --json`.
pub fn cluster_spikes(explanation: &Explanation) -> Response<Bytes> {
    let spikes = Vec::from_iter(explanation.spikes.iter().rev());
    let mut list = super::list(spikes, explanation.omitted as u64, |it| {
        json!({
            "start_time_ms": it.start_ms,
            "length_ms": it.end_ms.saturating_sub(it.start_ms),
            "delay_ms": it.delay_ms,
            "cause": it.cause.name(),
            "node": it.node,
            "client_id": it.client_id,
            "explanation": it.sentence,
        })
    });
    list["gaps"] = Value::from_iter(explanation.gaps.iter().map(|it| {
        json!({
            "node": it.node,
            "gap": it.sentence,
            "complete_since_time_ms": it.complete_since_ms,
        })
    }));
    response::json(StatusCode::OK, &list)
}
