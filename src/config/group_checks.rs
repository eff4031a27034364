//! The rules that span several keys of the group coordinator (`GroupCoordinatorConfig`,
//! `ShareGroupConfig`).

use base::SortedSet;

use crate::error::ConfigError;
use crate::settings::Settings;
use crate::value::invalid;

/// The required relation between two values.
#[derive(Clone, Copy)]
enum Order {
    AtLeast,
    AtMost,
    Below,
}

use Order::{AtLeast, AtMost, Below};

/// The names omit the prefix `group.`.
const ORDERS: &[(&str, Order, &str)] = &[
    ("consumer.max.heartbeat.interval.ms", AtLeast, "consumer.min.heartbeat.interval.ms"),
    ("consumer.heartbeat.interval.ms", AtLeast, "consumer.min.heartbeat.interval.ms"),
    ("consumer.heartbeat.interval.ms", AtMost, "consumer.max.heartbeat.interval.ms"),
    ("consumer.max.session.timeout.ms", AtLeast, "consumer.min.session.timeout.ms"),
    ("consumer.session.timeout.ms", AtLeast, "consumer.min.session.timeout.ms"),
    ("consumer.session.timeout.ms", AtMost, "consumer.max.session.timeout.ms"),
    ("consumer.heartbeat.interval.ms", Below, "consumer.session.timeout.ms"),
    ("consumer.max.assignment.interval.ms", AtLeast, "consumer.min.assignment.interval.ms"),
    ("consumer.assignment.interval.ms", AtLeast, "consumer.min.assignment.interval.ms"),
    ("consumer.assignment.interval.ms", AtMost, "consumer.max.assignment.interval.ms"),
    ("share.max.heartbeat.interval.ms", AtLeast, "share.min.heartbeat.interval.ms"),
    ("share.heartbeat.interval.ms", AtLeast, "share.min.heartbeat.interval.ms"),
    ("share.heartbeat.interval.ms", AtMost, "share.max.heartbeat.interval.ms"),
    ("share.max.session.timeout.ms", AtLeast, "share.min.session.timeout.ms"),
    ("share.session.timeout.ms", AtLeast, "share.min.session.timeout.ms"),
    ("share.session.timeout.ms", AtMost, "share.max.session.timeout.ms"),
    ("share.heartbeat.interval.ms", Below, "share.session.timeout.ms"),
    ("share.max.assignment.interval.ms", AtLeast, "share.min.assignment.interval.ms"),
    ("share.assignment.interval.ms", AtLeast, "share.min.assignment.interval.ms"),
    ("share.assignment.interval.ms", AtMost, "share.max.assignment.interval.ms"),
    ("share.delivery.count.limit", AtLeast, "share.min.delivery.count.limit"),
    ("share.max.delivery.count.limit", AtLeast, "share.delivery.count.limit"),
    ("share.record.lock.duration.ms", AtLeast, "share.min.record.lock.duration.ms"),
    ("share.max.record.lock.duration.ms", AtLeast, "share.record.lock.duration.ms"),
    ("share.partition.max.record.locks", AtLeast, "share.min.partition.max.record.locks"),
    ("share.max.partition.max.record.locks", AtLeast, "share.partition.max.record.locks"),
    ("streams.max.heartbeat.interval.ms", AtLeast, "streams.min.heartbeat.interval.ms"),
    ("streams.heartbeat.interval.ms", AtLeast, "streams.min.heartbeat.interval.ms"),
    ("streams.heartbeat.interval.ms", AtMost, "streams.max.heartbeat.interval.ms"),
    ("streams.max.session.timeout.ms", AtLeast, "streams.min.session.timeout.ms"),
    ("streams.session.timeout.ms", AtLeast, "streams.min.session.timeout.ms"),
    ("streams.session.timeout.ms", AtMost, "streams.max.session.timeout.ms"),
    ("streams.heartbeat.interval.ms", Below, "streams.session.timeout.ms"),
    ("streams.num.standby.replicas", AtMost, "streams.max.standby.replicas"),
    ("streams.num.warmup.replicas", AtMost, "streams.max.warmup.replicas"),
    ("streams.max.assignment.interval.ms", AtLeast, "streams.min.assignment.interval.ms"),
    ("streams.assignment.interval.ms", AtLeast, "streams.min.assignment.interval.ms"),
    ("streams.assignment.interval.ms", AtMost, "streams.max.assignment.interval.ms"),
    ("streams.task.offset.interval.ms", AtLeast, "streams.min.task.offset.interval.ms"),
];

/// The assignors that are built in. Any other would be a Java plugin.
const ASSIGNORS: [(&str, &[&str]); 3] = [
    ("group.consumer.assignors", &["uniform", "range"]),
    ("group.share.assignors", &["simple"]),
    ("group.streams.assignors", &["sticky"]),
];

/// Kafka also takes the classes of its own assignors, and release 3.9 shows them as its default.
const ASSIGNOR_PACKAGE: &str = "org.apache.kafka.coordinator.group.";

/// The highest compression codec id, zstd.
const CODEC_MAX: i64 = 4;

/// The name of the assignor that an entry of `group.*.assignors` selects.
pub fn assignor_name(entry: &str) -> &str {
    match entry.strip_prefix(ASSIGNOR_PACKAGE) {
        Some("assignor.UniformAssignor") => "uniform",
        Some("assignor.RangeAssignor") => "range",
        Some("assignor.SimpleAssignor") => "simple",
        Some("streams.assignor.StickyTaskAssignor") => "sticky",
        _ => entry,
    }
}

pub(crate) fn check(settings: &Settings) -> Result<(), ConfigError> {
    for name in
        ["offsets.topic.compression.codec", "share.coordinator.state.topic.compression.codec"]
    {
        let codec = settings.integer(name);
        if !(0..=CODEC_MAX).contains(&codec) {
            return Err(invalid(name, codec, &format!("expected 0 to {CODEC_MAX}")));
        }
    }
    for (key, known) in ASSIGNORS {
        let mut seen = SortedSet::new();
        for entry in settings.list(key).unwrap_or(&[]) {
            let name = assignor_name(entry);
            if !known.contains(&name) {
                return Err(invalid(key, entry, &format!("expected one of {}", known.join(", "))));
            }
            if !seen.insert(name) {
                return Err(format!("{key} has {name} both as a name and as a class").into());
            }
        }
    }
    for &(left, order, right) in ORDERS {
        let value = |name: &str| settings.integer(&format!("group.{name}"));
        let (holds, relation) = match order {
            AtLeast => (value(left) >= value(right), "cannot be below"),
            AtMost => (value(left) <= value(right), "cannot exceed"),
            Below => (value(left) < value(right), "must be below"),
        };
        if !holds {
            return Err(format!("group.{left} {relation} group.{right}").into());
        }
    }
    let protocols = settings.list("group.coordinator.rebalance.protocols").unwrap_or(&[]);
    if !protocols.iter().any(|protocol| protocol == "classic") {
        return Err("group.coordinator.rebalance.protocols must include classic".to_owned().into());
    }
    Ok(())
}
