//! The `simple` assignor, through the groups that use it.

use base::SortedSet;

use super::*;
use crate::assignor::Partition;

type Targets = SortedMap<Str, SortedSet<Partition>>;

/// Lets the group initialize and assign everything, driven by the heartbeats of one member.
fn settle(world: &mut World, member: &str, topics: &[&str]) -> Targets {
    for _ in 0..3 {
        assert_eq!(send(world, member, 0, topics).error_code, NONE);
        while !world.actions.is_empty() {
            persist(world, &[]);
        }
        world.advance_ms(100);
    }
    let group = world.coordinator.machine().groups.shares().get("g").unwrap();
    assert_eq!(group.target_epoch(), group.epoch());
    group
        .roster()
        .targets()
        .iter()
        .map(|(id, it)| (id.clone(), it.iter().copied().collect()))
        .collect()
}

/// Checks that all members and partitions are used evenly.
#[track_caller]
fn check_balance(targets: &Targets, partitions: usize) {
    let mut holders: SortedMap<Partition, usize> = SortedMap::new();
    targets.values().flatten().for_each(|it| *holders.entry(*it).or_default() += 1);
    assert_eq!(
        Vec::from_iter(holders.into_values()),
        vec![targets.len().div_ceil(partitions); partitions]
    );
    let sizes = SortedSet::from_iter(targets.values().map(SortedSet::len));
    assert!(
        sizes.first() > Some(&0) && sizes.last().unwrap() - sizes.first().unwrap() <= 1,
        "{sizes:?}"
    );
}

#[test]
fn assignments_stay_balanced_and_sticky_as_members_come_and_go() {
    for partitions in [2, 3, 5, 8, 13] {
        let mut world = world();
        add_partitions(&mut world, TOPIC_ID, 2..partitions as i32);
        let mut before = settle(&mut world, "m", &[TOPIC]);
        for step in 0..40 {
            send(
                &mut world,
                &format!("{}", step * 7 % 20),
                if step < 20 { 0 } else { -1 },
                &[TOPIC],
            );
            let after = settle(&mut world, "m", &[TOPIC]);
            check_balance(&after, partitions);
            let is_same_sharing =
                before.len().div_ceil(partitions) == after.len().div_ceil(partitions);
            for (id, new) in after.iter().filter(|_| is_same_sharing) {
                let old = before.get(id).unwrap_or(new);
                assert!(old.is_subset(new) || new.is_subset(old), "{id}: {old:?} to {new:?}");
            }
            before = after;
        }
    }
}

#[test]
fn each_topic_goes_to_its_own_subscribers() {
    let mut world = world();
    add_topic(&mut world, "u", 1, 1);
    add_topic(&mut world, "v", 2, 3);
    send(&mut world, "a", 0, &[TOPIC, "u"]);
    send(&mut world, "b", 0, &[TOPIC, "u", "missing"]);
    send(&mut world, "c", 0, &["u", "v"]);
    let targets = settle(&mut world, "d", &["missing"]);
    let name = |it: &Partition| format!("{}{}", world.image.topic_name(it.0).unwrap(), it.1);
    let rows = targets.values().map(|it| it.iter().map(name).collect::<Vec<_>>().join(" "));
    assert_eq!(rows.collect::<Vec<_>>(), ["u0 t0", "u0 t1", "u0 v0 v1 v2", ""]);
}

#[test]
fn a_large_group_is_assigned_in_slices() {
    let mut world = world();
    add_partitions(&mut world, TOPIC_ID, 2..10_000);
    settle(&mut world, "m", &[TOPIC]);
    for member in 1..200 {
        send(&mut world, &member.to_string(), 0, &[TOPIC]);
    }
    let group = described(&mut world);
    assert!(group.assignment_epoch < group.group_epoch);
    check_balance(&settle(&mut world, "m", &[TOPIC]), 10_000);
    assert_eq!(send(&mut world, "x", 0, &[TOPIC]).error_code, ErrorCode::GROUP_MAX_SIZE_REACHED);
}
