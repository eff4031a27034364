//! Removals of many offsets are spread over turns.

use coordinator::RECORD_WORK;

use super::consumer::{add_partitions, add_topic};
use super::transactions::{end, in_transaction};
use super::*;
use crate::assignor::SLICE_WORK;

const PARTITIONS: i32 = 1_000;
const GROUPS: [&str; 3] = ["a", "b", "c"];

fn filled() -> World {
    let mut world = world();
    add_partitions(&mut world, TOPIC_ID, 2..PARTITIONS);
    let offsets = Vec::from_iter((0..PARTITIONS).map(|it| (TOPIC, it, 5)));
    for group in GROUPS {
        world.round_trip(9, commit(group, "", -1, &offsets));
    }
    world
}

fn stored(world: &World) -> u64 {
    world.coordinator.machine().offsets.store().count()
}

/// Checks the records and the work of `turn`.
fn bounded<T>(world: &mut World, turn: impl FnOnce(&mut World) -> T) -> T {
    let end = world.end;
    world.coordinator.take_work();
    let result = turn(world);
    world.pump();
    assert!(world.end - end <= (SLICE_WORK / RECORD_WORK + 8) as i64, "{}", world.end - end);
    assert!(world.coordinator.take_work() <= SLICE_WORK + 8 * RECORD_WORK);
    result
}

/// Runs the timers that are due, and returns the number of turns.
fn run_slices(world: &mut World) -> usize {
    let mut turns = 0;
    while world.coordinator.next_timer().is_some_and(|at| at <= world.now().mono) {
        bounded(world, |world| world.coordinator.on_timer(world.now()));
        turns += 1;
    }
    turns
}

#[test]
fn the_offsets_of_a_deleted_topic_vanish_at_once_and_are_removed_in_slices() {
    let mut world = filled();
    world.round_trip(5, in_transaction(7, commit_request("a", "", -1, &[(TOPIC, 0, 6)])));
    bounded(&mut world, World::publish_topic_deletion);
    assert_eq!(fetch(&mut world, 8, "c", None), []);
    assert_eq!(fetch(&mut world, 8, "c", Some(&[(TOPIC, 9)])), [(9, -1, NONE)]);
    run_slices(&mut world);
    end(&mut world, 7, true);
    assert_eq!((stored(&world), world.reloaded().machine().offsets.store().count()), (0, 0));
}

#[test]
fn the_offsets_of_a_recreated_topic_survive_the_removal() {
    let mut world = filled();
    world.publish_topic_deletion();
    add_topic(&mut world, TOPIC, 1, 2);
    world.round_trip(9, commit("c", "", -1, &[(TOPIC, 0, 1)]));
    world.round_trip(5, in_transaction(7, commit_request("c", "", -1, &[(TOPIC, 1, 2)])));
    run_slices(&mut world);
    end(&mut world, 7, true);
    world.restart();
    assert_eq!(fetch(&mut world, 8, "c", None), [(0, 1, NONE), (1, 2, NONE)]);
}

#[test]
fn a_removal_waits_for_its_commits_and_is_repeated_after_a_failed_append() {
    let mut world = filled();
    world.publish_topic_deletion();
    world.is_replication_paused = true;
    assert_eq!(run_slices(&mut world), 1);
    world.commit_all();
    world.append_error = Some(ErrorCode::KAFKA_STORAGE_ERROR);
    assert_eq!(run_slices(&mut world), 1);
    assert_eq!(fetch(&mut world, 8, "a", None), []);
    world.append_error = None;
    world.advance_ms(1_000);
    assert_eq!(world.reloaded().machine().offsets.store().count(), 0);
}

#[test]
fn offsets_and_groups_expire_in_slices() {
    let mut world = filled();
    for group in 0..500 {
        world.round_trip(9, commit(&group.to_string(), "", -1, &[(TOPIC, 0, 5)]));
    }
    world.now_ms += world.config.retention_check_interval_ms;
    assert!(run_slices(&mut world) > 1, "visits count as work");
    assert_eq!(stored(&world), 3_500);
    world.now_ms += world.config.offsets_retention_ms;
    world.round_trip(9, commit("b", "", -1, &[(TOPIC, 500, 6)]));
    run_slices(&mut world);
    assert_eq!((stored(&world), list(&mut world, &[], &[])), (1, vec!["b".to_owned()]));
}

fn delete_groups() -> GroupRequest {
    let groups_names = GROUPS.map(Str::from).into();
    GroupRequest::Delete(DeleteGroupsRequest { groups_names, ..Default::default() })
}

fn delete_codes(reply: GroupReply) -> Vec<ErrorCode> {
    let GroupReply::Delete(response) = reply else { panic!("{reply:?}") };
    response.results.iter().map(|it| it.error_code).collect()
}

#[test]
fn groups_are_deleted_in_slices_and_later_writes_wait() {
    let mut world = filled();
    let deletion = bounded(&mut world, |world| world.send(2, delete_groups()));
    let later = world.send(9, commit("c", "", -1, &[(TOPIC, 0, 6)]));
    assert!(world.responses.is_empty());
    run_slices(&mut world);
    assert_eq!(delete_codes(world.response(deletion)), [NONE; 3]);
    assert_eq!(commit_codes(world.response(later)), [NONE]);
    assert_eq!((stored(&world), fetch(&mut world, 8, "c", None)), (1, vec![(0, 6, NONE)]));
}

#[test]
fn an_interrupted_deletion_gets_a_retriable_error() {
    let mut world = filled();
    let ticket = world.send(2, delete_groups());
    world.append_error = Some(ErrorCode::KAFKA_STORAGE_ERROR);
    run_slices(&mut world);
    assert_eq!(delete_codes(world.response(ticket)), [ErrorCode::COORDINATOR_NOT_AVAILABLE; 3]);
    world.append_error = None;
    let ticket = world.send(2, delete_groups());
    world.restart();
    assert_eq!(delete_codes(world.response(ticket)), [ErrorCode::NOT_COORDINATOR; 3]);
}

#[test]
fn offset_delete_runs_in_slices() {
    let mut world = filled();
    let partition =
        |partition_index| OffsetDeleteRequestPartition { partition_index, ..Default::default() };
    let topic = |indexes: std::ops::Range<i32>| OffsetDeleteRequestTopic {
        name: TOPIC.into(),
        partitions: indexes.map(partition).collect(),
        ..Default::default()
    };
    let topics = vec![topic(1..400), topic(400..PARTITIONS)];
    let request = OffsetDeleteRequest { group_id: "b".into(), topics, ..Default::default() };
    let ticket = bounded(&mut world, |world| world.send(0, GroupRequest::DeleteOffsets(request)));
    run_slices(&mut world);
    let GroupReply::DeleteOffsets(response) = world.response(ticket) else { panic!() };
    let results = response.topics.iter().flat_map(|it| &it.partitions);
    assert_eq!(results.filter(|it| it.error_code == NONE).count(), 999);
    assert_eq!(fetch(&mut world, 8, "b", None), [(0, 5, NONE)]);
    assert_eq!(world.coordinator.machine().counters().offset_deletions, 999);
}
