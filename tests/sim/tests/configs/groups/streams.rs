//! Configs that only streams groups have.

use sim::scripted::{Cluster, Entity};

use super::members::Kind::Streams;
use super::members::Member;
use super::{GROUP, assert_after, single};

const MISSING_CLIENT_TAGS: i8 = 6;

// Tests configs (broker): group.streams.initial.rebalance.delay.ms
// Tests configs (group): streams.initial.rebalance.delay.ms
#[test]
fn an_empty_streams_group_delays_its_first_assignment() {
    let cluster = &mut single(&[("group.streams.initial.rebalance.delay.ms", "8000")]);
    for (of_group, expected_ms) in [(None, 8_000), (Some("1500"), 1_500)] {
        if let Some(delay_ms) = of_group {
            let configs = [("streams.initial.rebalance.delay.ms", delay_ms)];
            cluster.alter(Entity::Group(GROUP), &configs);
        }
        let mut member = Member::new(Streams, GROUP, "a");
        member.beat(cluster);
        let is_assigned = |it: &mut Cluster| member.beat(it).assigned == [0, 1];
        assert_after(cluster, (expected_ms, 100), "the assignment", is_assigned);
        member.leave(cluster);
    }
}

// Tests configs (broker): group.streams.num.standby.replicas
// Tests configs (group): streams.num.standby.replicas
#[test]
fn each_stateful_task_gets_the_configured_standbys() {
    let configs =
        [("group.streams.num.standby.replicas", "1"), ("group.streams.max.standby.replicas", "3")];
    let cluster = &mut single(&configs);
    let mut members = ["a", "b", "c", "d"].map(|id| Member::new(Streams, GROUP, id));
    for (of_group, expected) in [(None, 1), (Some("3"), 3), (Some("0"), 0)] {
        if let Some(count) = of_group {
            cluster.alter(Entity::Group(GROUP), &[("streams.num.standby.replicas", count)]);
        }
        for _ in 0..8 {
            for member in &mut members {
                member.beat(cluster);
            }
            cluster.run_ms(1_000);
        }
        let standbys = |task| members.iter().filter(|it| it.standbys.contains(&task)).count();
        assert_eq!([0, 1].map(standbys), [expected; 2]);
    }
}

// Tests configs (broker): group.streams.task.offset.interval.ms
// Tests configs (broker): group.streams.acceptable.recovery.lag
// Tests configs (group): streams.task.offset.interval.ms streams.acceptable.recovery.lag
#[test]
fn members_are_told_the_task_offset_interval_and_the_recovery_lag() {
    let cluster = &mut single(&[
        ("group.streams.task.offset.interval.ms", "20000"),
        ("group.streams.acceptable.recovery.lag", "7"),
    ]);
    let mut members = [GROUP, "other"].map(|group| Member::assigned(cluster, Streams, group));
    let configs = [
        ("streams.task.offset.interval.ms", "90000"),
        ("streams.acceptable.recovery.lag", "5000000000"),
    ];
    cluster.alter(Entity::Group(GROUP), &configs);
    let responses = members.each_mut().map(|it| &it.beat(cluster).response);
    let values = responses.map(|it| (it.task_offset_interval_ms, it.acceptable_recovery_lag));
    assert_eq!(values, [(90_000, 5_000_000_000), (20_000, 7)]);
}

// Tests configs (broker): group.streams.rack.aware.assignment.tags
// Tests configs (group): streams.rack.aware.assignment.tags
#[test]
fn a_member_is_told_which_rack_aware_tags_it_lacks() {
    let cluster = &mut single(&[("group.streams.rack.aware.assignment.tags", "zone")]);
    let mut member = Member::assigned(cluster, Streams, GROUP);
    for (of_group, expected) in [
        (None, [true, false, false]),
        (Some("region, hall"), [false, true, true]),
        (Some(""), [false; 3]),
    ] {
        if let Some(tags) = of_group {
            cluster.alter(Entity::Group(GROUP), &[("streams.rack.aware.assignment.tags", tags)]);
        }
        let mut statuses = member.beat(cluster).response.status.iter().flatten();
        let status = statuses.find(|it| it.status_code == MISSING_CLIENT_TAGS);
        let is_named = |tag| status.is_some_and(|it| it.status_detail.contains(tag));
        assert_eq!(["zone", "region", "hall"].map(is_named), expected, "{of_group:?}");
    }
}
