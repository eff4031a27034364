//! The groups in a shard's report.

use telemetry::{GroupCounters, GroupReport, Groups, Idleness};

use super::*;

/// Reports in slices of this budget. Returns their number too.
pub(super) fn report(world: &World, budget: usize, mut groups: Groups) -> (Groups, usize) {
    let (mut position, mut slices) = (Some(ReportPosition::default()), 0);
    while let Some(from) = position {
        position = world.coordinator.machine().report(
            world.now().wall_ms,
            &world.image,
            from,
            &mut { budget },
            &mut groups,
        );
        slices += 1;
    }
    (groups, slices)
}

/// A report that has room for so many further groups.
pub(super) fn with_room(groups: usize) -> Groups {
    let (id, idleness, offsets) = (Str::new(), Idleness::IN_USE, Vec::new());
    let other = GroupReport { id, kind: "classic", state: "Empty", members: 0, idleness, offsets };
    Groups { listed: vec![other; 2_000 - groups], ..Groups::default() }
}

pub(super) fn counters(world: &World) -> GroupCounters {
    world.coordinator.machine().counters()
}

fn three_groups() -> World {
    let mut world = world();
    world.stable_group("b");
    world.round_trip(8, commit("a", "", -1, &[(TOPIC, 0, 5), (TOPIC, 1, 7)]));
    world.round_trip(8, commit("c", "", -1, &[(TOPIC, 0, 9)]));
    world
}

#[test]
fn slices_give_the_same_groups_as_one_pass() {
    let world = three_groups();
    let (whole, slices) = report(&world, usize::MAX, Groups::default());
    assert_eq!((slices, report(&world, 1, Groups::default())), (1, (whole.clone(), 3)));
    let rows = whole.listed.iter().map(|group| {
        let offsets: Vec<_> = group.offsets.iter().map(|it| it.offset.0).collect();
        format!("{} {} {} {} {offsets:?}", group.id, group.kind, group.state, group.members)
    });
    let expected = ["a classic Empty 0 [5, 7]", "b classic Stable 1 []", "c classic Empty 0 [9]"];
    assert_eq!(rows.collect::<Vec<_>>(), expected);
}

#[test]
fn the_offsets_of_a_topic_that_was_deleted_before_the_load_are_not_listed() {
    let mut world = three_groups();
    world.publish_topic_deletion();
    world.coordinator = world.reloaded();
    let (groups, _) = report(&world, usize::MAX, Groups::default());
    let listed: Vec<_> = groups.listed.iter().map(|group| group.offsets.len()).collect();
    assert_eq!((listed, groups.offsets_listed, groups.offsets), (vec![0, 0, 0], 0, 3));
}

#[test]
fn entries_beyond_the_report_limits_are_counted() {
    let world = three_groups();
    let nearly_full = Groups { offsets_listed: 19_999, ..Groups::default() };
    let (groups, _) = report(&world, 100, nearly_full);
    let listed: Vec<_> = groups.listed.iter().map(|group| group.offsets.len()).collect();
    assert_eq!((listed, groups.offsets_omitted), (vec![0, 0, 1], 2));

    let nearly_full = Groups { listed: vec![groups.listed[0].clone(); 1_999], ..Groups::default() };
    let (groups, _) = report(&world, 100, nearly_full);
    assert_eq!((groups.listed.len(), groups.omitted), (2_000, 2));
}

#[test]
fn idle_groups_give_way_to_those_with_members_or_recent_commits() {
    let mut world = world();
    for id in ["a", "b", "d"] {
        world.round_trip(8, commit(id, "", -1, &[(TOPIC, 0, 5)]));
    }
    world.advance_ms(3_600_001);
    world.round_trip(8, commit("c", "", -1, &[(TOPIC, 0, 5), (TOPIC, 1, 7)]));
    world.stable_group("e");
    let listed = |groups: &Groups| {
        let own = groups.listed.iter().filter(|it| !it.id.is_empty());
        Vec::from_iter(own.map(|it| format!("{}{}", it.id, it.offsets.len()))).join(" ")
    };
    let (groups, _) = report(&world, 1, with_room(2));
    assert_eq!((&*listed(&groups), groups.omitted, groups.offsets_listed), ("e0 c2", 3, 2));
    assert_eq!(groups.offsets_omitted, 3);
    let (groups, _) = report(&world, 1, Groups { offsets_listed: 19_997, ..Groups::default() });
    assert_eq!((&*listed(&groups), groups.offsets_omitted), ("a1 b0 c2 d0 e0", 2));
}

#[test]
fn a_group_that_was_just_abandoned_gives_way_to_one_with_members_or_a_later_commit() {
    let mut world = world();
    for id in ["a", "b", "c", "d"] {
        world.round_trip(8, commit(id, "", -1, &[(TOPIC, 0, 5)]));
    }
    world.advance_ms(10_000);
    world.round_trip(8, commit("c", "", -1, &[(TOPIC, 1, 5)]));
    world.stable_group("d");
    for (room, expected) in [(1, "d"), (3, "cd"), (4, "acd")] {
        let nearly_full = Groups { offsets_listed: 20_000 - room, ..Groups::default() };
        let listed = report(&world, 1, nearly_full).0.listed;
        let ids = listed.iter().filter(|it| !it.offsets.is_empty()).map(|it| &*it.id);
        assert_eq!(String::from_iter(ids), expected);
    }
}

#[test]
fn offsets_and_classic_rebalances_are_counted() {
    let mut world = three_groups();
    let offsets = |world: &World| report(world, 1, Groups::default()).0.offsets;
    world.round_trip(8, commit("c", "", -1, &[(TOPIC, 0, 10), ("unknown", 0, 1)]));
    assert_eq!(offsets(&world), 3);
    for _ in 0..2 {
        delete_offsets(&mut world, "a", TOPIC);
    }
    assert_eq!(offsets(&world), 2);
    world.advance_ms(world.config.offsets_retention_ms + 600_000);
    let expected = GroupCounters {
        classic_rebalances: 1,
        offset_commits: 4,
        offset_deletions: 1,
        offset_expirations: 2,
        ..Default::default()
    };
    assert_eq!((counters(&world), offsets(&world)), (expected, 0));
}

#[test]
fn a_load_counts_no_commits() {
    let mut world = three_groups();
    world.restart();
    let (groups, _) = report(&world, 1, Groups::default());
    assert_eq!((counters(&world), groups.offsets), (GroupCounters::default(), 3));
}
