//! The log directories and the recent traffic of every broker.

use cluster_state::{BrokerStatus, LogDir, Traffic, TrafficRates};
use serde_json::{Value, json};

use super::Context;

pub(super) fn list(context: &Context<'_>) -> Value {
    let snapshot = context.snapshot;
    let total = Traffic::total(&snapshot.traffic);
    let points = total.points.iter().map(|(time_ms, sum)| {
        let brokers = snapshot.traffic.iter().filter_map(|(id, traffic)| {
            let rates = traffic.points.get(time_ms)?;
            Some((id.to_string(), json!([rates.bytes_in.round(), rates.bytes_out.round()])))
        });
        point(*time_ms, sum, &Value::from_iter(brokers))
    });
    let broker = |broker: &BrokerStatus| {
        let span = snapshot.traffic.get(&broker.id).and_then(Traffic::span);
        json!({
            "id": broker.id,
            "release": broker.release,
            "directories": Value::from_iter(broker.directories.iter().map(directory)),
            "counts_traffic": snapshot.traffic.contains_key(&broker.id),
            "traffic_from_ms": span.map(|it| it.0),
            "traffic_until_ms": span.map(|it| it.1),
        })
    };
    let brokers = Value::from_iter(snapshot.brokers.iter().map(broker));
    json!({ "items": brokers, "points": Value::from_iter(points) })
}

fn point(time_ms: i64, sum: &TrafficRates, brokers: &Value) -> Value {
    json!({
        "time_ms": time_ms,
        "messages_in_per_second": sum.records_in,
        "bytes_in_per_second": sum.bytes_in.round(),
        "bytes_out_per_second": sum.bytes_out.round(),
        "replication_bytes_out_per_second": sum.replication_bytes_out.round(),
        "produce_errors_per_second": sum.produce_errors,
        "brokers": brokers,
    })
}

fn directory(directory: &LogDir) -> Value {
    json!({
        "path": directory.path,
        "online": directory.is_online,
        "full": directory.is_full,
        "cordoned": directory.is_cordoned,
        "total_bytes": directory.total_bytes,
        "usable_bytes": directory.usable_bytes,
        "size_bytes": directory.is_online.then_some(directory.size_bytes),
    })
}
