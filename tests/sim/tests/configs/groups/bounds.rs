//! The broker's bounds on the configs of groups.

use protocol::ErrorCode;
use sim::node::{FIRST_DIRECTORY, NodeSpec, RealNode};
use sim::scripted::{Cluster, Entity};

use super::members::{Kind, Member};
use super::{GROUP, OFFSETS_TOPIC, prepared};

/// Each bound with a value other than its default.
const BOUNDS: &[(&str, &str)] = &[
    ("group.consumer.min.session.timeout.ms", "20000"),
    ("group.consumer.max.session.timeout.ms", "50000"),
    ("group.consumer.min.heartbeat.interval.ms", "1000"),
    ("group.consumer.max.heartbeat.interval.ms", "6000"),
    ("group.consumer.min.assignment.interval.ms", "100"),
    ("group.consumer.max.assignment.interval.ms", "20000"),
    ("group.share.min.session.timeout.ms", "21000"),
    ("group.share.max.session.timeout.ms", "70000"),
    ("group.share.min.heartbeat.interval.ms", "2000"),
    ("group.share.max.heartbeat.interval.ms", "17000"),
    ("group.share.min.assignment.interval.ms", "200"),
    ("group.share.max.assignment.interval.ms", "2000"),
    ("group.share.min.delivery.count.limit", "4"),
    ("group.share.max.delivery.count.limit", "20"),
    ("group.share.min.partition.max.record.locks", "500"),
    ("group.share.max.partition.max.record.locks", "9000"),
    ("group.share.min.record.lock.duration.ms", "2000"),
    ("group.share.max.record.lock.duration.ms", "40000"),
    ("group.streams.min.session.timeout.ms", "22000"),
    ("group.streams.max.session.timeout.ms", "80000"),
    ("group.streams.min.heartbeat.interval.ms", "3000"),
    ("group.streams.max.heartbeat.interval.ms", "8000"),
    ("group.streams.min.assignment.interval.ms", "300"),
    ("group.streams.max.assignment.interval.ms", "3000"),
    ("group.streams.min.task.offset.interval.ms", "30000"),
    ("group.streams.max.standby.replicas", "5"),
];

// Tests configs (broker): group.consumer.min.session.timeout.ms
// Tests configs (broker): group.consumer.max.session.timeout.ms
// Tests configs (broker): group.consumer.min.heartbeat.interval.ms
// Tests configs (broker): group.consumer.max.heartbeat.interval.ms
// Tests configs (broker): group.consumer.min.assignment.interval.ms
// Tests configs (broker): group.consumer.max.assignment.interval.ms
// Tests configs (broker): group.share.min.session.timeout.ms group.share.max.session.timeout.ms
// Tests configs (broker): group.share.min.heartbeat.interval.ms
// Tests configs (broker): group.share.max.heartbeat.interval.ms
// Tests configs (broker): group.share.min.assignment.interval.ms
// Tests configs (broker): group.share.max.assignment.interval.ms
// Tests configs (broker): group.share.min.delivery.count.limit group.share.max.delivery.count.limit
// Tests configs (broker): group.share.min.partition.max.record.locks
// Tests configs (broker): group.share.max.partition.max.record.locks
// Tests configs (broker): group.share.min.record.lock.duration.ms
// Tests configs (broker): group.share.max.record.lock.duration.ms
// Tests configs (broker): group.streams.min.session.timeout.ms group.streams.max.session.timeout.ms
// Tests configs (broker): group.streams.min.heartbeat.interval.ms
// Tests configs (broker): group.streams.max.heartbeat.interval.ms
// Tests configs (broker): group.streams.min.assignment.interval.ms
// Tests configs (broker): group.streams.max.assignment.interval.ms
// Tests configs (broker): group.streams.min.task.offset.interval.ms
// Tests configs (broker): group.streams.max.standby.replicas
#[test]
fn a_group_config_may_reach_its_bound_but_not_pass_it() {
    let mut cluster = Cluster::single(BOUNDS);
    for (bound, limit) in BOUNDS {
        let [_, kind, side, rest] = bound.splitn(4, '.').collect::<Vec<_>>()[..] else {
            panic!("{bound} is not a bound")
        };
        let prefix = if rest == "standby.replicas" { "num." } else { "" };
        let name = &*format!("{kind}.{prefix}{rest}").leak();
        let beyond = limit.parse::<i32>().unwrap() + if side == "min" { -1 } else { 1 };
        let errors = [*limit, &beyond.to_string()]
            .map(|value| cluster.try_alter(Entity::Group(bound), &[(name, value)]));
        assert_eq!(errors, [ErrorCode::NONE, ErrorCode::INVALID_CONFIG], "{bound}");
    }
}

#[test]
fn a_coordinator_caps_a_value_that_was_stored_under_wider_bounds() {
    let specs = [NodeSpec::new(true, true), NodeSpec::new(true, false)];
    let node = |index| {
        let bounds = BOUNDS.iter().filter(|_| index == 1);
        let configs = bounds.map(|(name, value)| (*name, (*value).to_owned()));
        RealNode::new(&specs, index, &[FIRST_DIRECTORY], configs)
    };
    let mut cluster = Cluster::of([0, 1].map(node));
    cluster.start_all(2);
    cluster.create_topic(OFFSETS_TOPIC, &[1], &[("cleanup.policy", "compact")]);
    let cluster = &mut prepared(cluster);

    cluster.alter(Entity::Group(GROUP), &[("consumer.heartbeat.interval.ms", "15000")]);
    assert_eq!(Member::assigned(cluster, Kind::Consumer, GROUP).heartbeat_interval_ms, 6_000);
    let configs =
        [("streams.heartbeat.interval.ms", "15000"), ("streams.task.offset.interval.ms", "15000")];
    cluster.alter(Entity::Group("streams"), &configs);
    let response = Member::assigned(cluster, Kind::Streams, "streams").response;
    assert_eq!((response.heartbeat_interval_ms, response.task_offset_interval_ms), (8_000, 30_000));
}
