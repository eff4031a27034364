//! The configs that consumer, share and streams groups have in common.

use protocol::ErrorCode;
use sim::scripted::{Cluster, Entity};

use super::members::Kind::{self, Consumer, Share, Streams};
use super::members::{Member, is_empty};
use super::{GROUP, assert_after, single};

// Tests configs (broker): group.consumer.session.timeout.ms group.share.session.timeout.ms
// Tests configs (broker): group.streams.session.timeout.ms
// Tests configs (group): consumer.session.timeout.ms share.session.timeout.ms
// Tests configs (group): streams.session.timeout.ms
#[test]
fn a_silent_member_is_removed_after_the_session_timeout() {
    for (kind, of_broker, of_group) in [
        (Consumer, "group.consumer.session.timeout.ms", "consumer.session.timeout.ms"),
        (Share, "group.share.session.timeout.ms", "share.session.timeout.ms"),
        (Streams, "group.streams.session.timeout.ms", "streams.session.timeout.ms"),
    ] {
        let cluster = &mut single(&[(of_broker, "50000")]);
        Member::assigned(cluster, kind, GROUP);
        assert_after(cluster, (50_000, 100), of_broker, |it| is_empty(it, GROUP));

        let mut member = Member::assigned(cluster, kind, GROUP);
        cluster.alter(Entity::Group(GROUP), &[(of_group, "47000")]);
        member.beat(cluster);
        assert_after(cluster, (47_000, 100), of_group, |it| is_empty(it, GROUP));
        assert_eq!(member.try_beat(cluster), ErrorCode::UNKNOWN_MEMBER_ID);
    }
}

// Tests configs (broker): group.consumer.heartbeat.interval.ms group.share.heartbeat.interval.ms
// Tests configs (broker): group.streams.heartbeat.interval.ms
// Tests configs (group): consumer.heartbeat.interval.ms share.heartbeat.interval.ms
// Tests configs (group): streams.heartbeat.interval.ms
#[test]
fn members_are_told_the_heartbeat_interval() {
    for (kind, of_broker, of_group) in [
        (Consumer, "group.consumer.heartbeat.interval.ms", "consumer.heartbeat.interval.ms"),
        (Share, "group.share.heartbeat.interval.ms", "share.heartbeat.interval.ms"),
        (Streams, "group.streams.heartbeat.interval.ms", "streams.heartbeat.interval.ms"),
    ] {
        let cluster = &mut single(&[(of_broker, "7000")]);
        let mut members = [GROUP, "other"].map(|group| Member::assigned(cluster, kind, group));
        cluster.alter(Entity::Group(GROUP), &[(of_group, "9000")]);
        let intervals = members.each_mut().map(|it| it.beat(cluster).heartbeat_interval_ms);
        assert_eq!(intervals, [9_000, 7_000], "{kind:?}");
    }
}

// Tests configs (broker, dynamic): group.consumer.assignment.interval.ms
// Tests configs (broker, dynamic): group.share.assignment.interval.ms
// Tests configs (broker, dynamic): group.streams.assignment.interval.ms
// Tests configs (group): consumer.assignment.interval.ms share.assignment.interval.ms
// Tests configs (group): streams.assignment.interval.ms
#[test]
fn an_assignment_waits_for_the_interval_since_the_previous_one() {
    for (kind, of_broker, of_group) in [
        (Consumer, "group.consumer.assignment.interval.ms", "consumer.assignment.interval.ms"),
        (Share, "group.share.assignment.interval.ms", "share.assignment.interval.ms"),
        (Streams, "group.streams.assignment.interval.ms", "streams.assignment.interval.ms"),
    ] {
        let cluster = &mut single(&[(of_broker, "3000")]);
        Member::assigned(cluster, kind, GROUP);
        check_assignment_interval(cluster, kind, 3_000);
        for (entity, name, interval_ms) in [
            (Entity::AllBrokers, of_broker, 2_000),
            (Entity::Broker(0), of_broker, 4_000),
            (Entity::Group(GROUP), of_group, 500),
        ] {
            cluster.alter(entity, &[(name, &interval_ms.to_string())]);
            check_assignment_interval(cluster, kind, interval_ms);
        }
    }
}

/// Two members join. The first causes an assignment at once, and the second has to wait.
fn check_assignment_interval(cluster: &mut Cluster, kind: Kind, expected_ms: u64) {
    cluster.run_ms(4_000);
    let [mut early, mut late] =
        ["early", "late"].map(|name| Member::new(kind, GROUP, &format!("{name}-{expected_ms}")));
    early.beat(cluster);
    late.beat(cluster);
    let what = format!("the assignment of a {kind:?} group");
    assert_after(cluster, (expected_ms, 100), &what, |it| late.beat(it).epoch > early.epoch);
}

// Tests configs (broker): group.consumer.max.size group.share.max.size group.streams.max.size
#[test]
fn a_full_group_admits_a_member_only_after_another_has_left() {
    for (kind, name) in [
        (Consumer, "group.consumer.max.size"),
        (Share, "group.share.max.size"),
        (Streams, "group.streams.max.size"),
    ] {
        let cluster = &mut single(&[(name, "2")]);
        let [mut first, mut second, mut third] =
            ["a", "b", "c"].map(|id| Member::new(kind, GROUP, id));
        first.beat(cluster);
        second.beat(cluster);
        assert_eq!(third.try_beat(cluster), ErrorCode::GROUP_MAX_SIZE_REACHED, "{name}");
        first.beat(cluster);
        second.leave(cluster);
        third.beat(cluster);
    }
}

// Tests configs (broker): group.coordinator.rebalance.protocols
#[test]
fn a_protocol_that_is_not_listed_is_unsupported() {
    let (enabled, disabled) = (ErrorCode::NONE, ErrorCode::UNSUPPORTED_VERSION);
    // Only the feature `share.version` disables share groups.
    for (protocols, expected) in [
        ("classic", [disabled, enabled, disabled]),
        ("classic,consumer", [enabled, enabled, disabled]),
        ("classic,streams", [disabled, enabled, enabled]),
    ] {
        let cluster = &mut single(&[("group.coordinator.rebalance.protocols", protocols)]);
        let join = |kind| Member::new(kind, &format!("{kind:?}"), "a").try_beat(cluster);
        assert_eq!([Consumer, Share, Streams].map(join), expected, "{protocols}");
    }
}
