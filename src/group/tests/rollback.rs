//! Appends that fail.

use super::*;

#[test]
fn a_failed_commit_is_rolled_back_and_its_error_is_translated() {
    let cases = [
        (ErrorCode::NOT_ENOUGH_REPLICAS, ErrorCode::COORDINATOR_NOT_AVAILABLE),
        (ErrorCode::NOT_LEADER_OR_FOLLOWER, ErrorCode::NOT_COORDINATOR),
        (ErrorCode::KAFKA_STORAGE_ERROR, ErrorCode::NOT_COORDINATOR),
        (ErrorCode::MESSAGE_TOO_LARGE, ErrorCode::UNKNOWN_SERVER_ERROR),
        (ErrorCode::INVALID_TXN_STATE, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
    ];
    for (failure, expected) in cases {
        let mut world = world();
        world.round_trip(9, commit("old", "", -1, &[(TOPIC, 0, 4)]));
        world.append_error = Some(failure);
        for group in ["old", "new"] {
            let response =
                world.round_trip(9, commit(group, "", -1, &[(TOPIC, 0, 5), (TOPIC, 0, 6)]));
            assert_eq!(commit_codes(response), [expected; 2]);
            assert_eq!(offsets_of(&world, group), if group == "old" { vec![4] } else { vec![] });
        }
        assert_eq!(durable_state(&world.coordinator, "new"), None);
    }
}

fn offsets_of(world: &World, group: &str) -> Vec<i64> {
    let offsets = world.coordinator.machine().offsets.store().of(group).into_iter().flatten();
    offsets.map(|(_, value)| value.offset).collect()
}

#[test]
fn a_failed_deletion_restores_the_group_and_its_offsets() {
    let mut world = world();
    world.round_trip(9, commit("s", "", -1, &[(TOPIC, 0, 4)]));
    let before = durable_state(&world.coordinator, "s");
    world.append_error = STORAGE_ERROR;
    assert_eq!(delete(&mut world, "s"), ErrorCode::NOT_COORDINATOR);
    assert_eq!(durable_state(&world.coordinator, "s"), before);
}

#[test]
fn a_failed_creation_fails_the_join_and_leaves_no_timer() {
    let mut world = world();
    world.append_error = STORAGE_ERROR;
    assert_eq!(join_code(&world.round_trip(3, join("g", "", None))), ErrorCode::NOT_COORDINATOR);
    assert_eq!(world.coordinator.machine().groups.classic().timer_count(), 0);
}

#[test]
fn a_failed_assignment_rebalances_only_its_group() {
    let mut world = world();
    let bystander = world.stable_group("g");
    let (member, _) = world.join_new_member("h");
    world.advance_ms(6_000);
    world.append_error = STORAGE_ERROR;
    let ticket = world.send(5, sync("h", &member, 1, &[(&member, "all")]));
    assert_eq!(world.synced(ticket).error_code, ErrorCode::NOT_COORDINATOR);
    assert_eq!(describe(&mut world, 5, "h").0, "PreparingRebalance");
    assert_eq!(heartbeat(&mut world, &bystander, 1), ErrorCode::NONE);
}
