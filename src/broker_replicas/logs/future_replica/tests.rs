use base::{LeaderEpoch, Offset, Token, Uuid};
use commitlog::Durability;

use crate::logs::testing::{TestLogs, batch, config, key, stamped, tiered_config};
use crate::logs::{Batches, ReplicaEvent};

fn request(test: &mut TestLogs, target: u16) {
    test.manager.take_events();
    let (moves, logs) = test.manager.moves();
    assert_eq!(moves.request(&mut test.shard.cx(), logs, key(0), target, true), Ok(()));
    test.settle();
    assert_eq!(test.manager.take_events(), [ReplicaEvent::AssignDirectory(key(0), target)]);
}

fn assign(test: &mut TestLogs, directory: u8) {
    let (moves, logs) = test.manager.moves();
    moves.on_assigned(&mut test.shard.cx(), logs, key(0), Uuid([directory; 16]));
    test.settle();
}

/// A log of two records whose move to directory 1 waits for the controller.
fn assigning() -> (TestLogs, Token) {
    let mut test = TestLogs::new();
    let token = test.open(0, config(&[]));
    test.commit(token);
    request(&mut test, 1);
    test.commit(token);
    (test, token)
}

#[test]
fn the_future_replaces_the_log_only_after_the_assignment() {
    let (mut test, token) = assigning();
    assert_eq!(test.manager.logs()[token].directory(), 0);
    assign(&mut test, 1);
    assert_eq!(test.manager.settled_directory(key(0)), Some(1));
    let log = &test.manager.logs()[token];
    assert_eq!((log.flushed_end_offset(), log.is_loading()), (Offset(2), false));
}

#[test]
fn the_future_stores_the_epochs_of_the_log_before_it_replaces_it() {
    let mut test = TestLogs::new();
    let token = test.open(0, config(&[]));
    test.commit(token);
    // Epoch 2 starts at offset 1, whose batch is missing as if it were compacted.
    let batches = Batches::parse(&stamped(&batch(b"value"), 2, 2), Offset(1)).unwrap().batches;
    test.manager.logs_mut().run(&mut test.shard.cx(), token, |log, now, effects, _| {
        log.assign_leader_epoch(now, LeaderEpoch(2), effects);
        log.append_copied(now, &batches).unwrap();
    });
    test.manager.logs_mut().schedule_flush(token);
    test.settle();
    request(&mut test, 1);
    assign(&mut test, 1);
    assert_eq!(test.manager.settled_directory(key(0)), Some(1));
    let stored = test.shard.written_to("-future/leader-epoch-checkpoint.tmp");
    assert_eq!(stored, [b"0\n2\n0 0\n2 1\n"]);
}

#[test]
fn a_seal_on_a_busy_disk_waits_for_its_timer_unless_the_log_moves() {
    for is_moved in [false, true] {
        let mut test = TestLogs::new();
        let token = test.open_busy();
        // Other logs have used up the rate of file work.
        test.shard.setup.shared.logs.disks[0].file_work.record(test.shard.now.mono, 1_000);
        test.commit_value(token, &vec![0; 600_000]);
        assert_eq!(test.manager.logs()[token].recovery_point(), Offset(0));
        if is_moved {
            request(&mut test, 1);
            assign(&mut test, 1);
            assert_eq!(test.manager.settled_directory(key(0)), Some(1));
        } else {
            let start = test.shard.now.mono;
            while test.manager.logs()[token].recovery_point() == Offset(0) {
                test.shard.now.mono = test.manager.logs().next_timer().unwrap();
                test.manager.on_time(&mut test.shard.cx());
                test.settle();
            }
            assert_eq!(test.shard.now.mono.since(start).as_millis(), 200);
        }
        assert!(test.manager.logs()[token].recovery_point() >= Offset(2), "moved: {is_moved}");
    }
}

#[test]
fn a_moved_log_keeps_its_remote_records() {
    let mut test = TestLogs::new();
    let token = test.open(0, tiered_config());
    (0..4).for_each(|_| test.commit(token));
    test.manager.logs_mut()[token].set_highest_remote_offset(Some(Offset(1)));
    test.manager.apply_retention();
    test.manager.on_time(&mut test.shard.cx());
    test.settle();
    request(&mut test, 1);
    assign(&mut test, 1);
    assert_eq!(test.manager.settled_directory(key(0)), Some(1));
    let log = &test.manager.logs()[token];
    assert_eq!((log.log_start_offset(), log.local_log_start_offset()), (Offset(0), Offset(2)));
    assert_eq!(log.highest_remote_offset(), Some(Offset(1)));
}

#[test]
fn a_cancelled_move_acknowledges_nothing_until_the_assignment_is_reverted() {
    let (mut test, token) = assigning();
    let may_acknowledge = |test: &TestLogs| {
        test.manager.logs()[token].may_acknowledge(Durability::Written(Offset(2)))
    };
    assert!(may_acknowledge(&test));
    request(&mut test, 0);
    assign(&mut test, 1);
    assert!(!may_acknowledge(&test));
    assign(&mut test, 0);
    assert!(may_acknowledge(&test));
}

#[test]
fn a_move_continues_after_a_truncation_that_waits_for_its_checkpoint() {
    let (mut test, token) = assigning();
    test.manager.logs_mut()[token].set_high_watermark(Offset(2));
    test.manager.truncate(
        &mut test.shard.cx(),
        token,
        replication_rules::OutOfRangeAction::Truncate(Offset(0)),
    );
    test.settle();
    assert!(test.manager.take_events().contains(&ReplicaEvent::CheckpointNeeded));
    assert_eq!(test.manager.logs()[token].end_offset(), Offset(2));
    // The high watermark is lowered by a second checkpoint, once the records are set aside.
    assert!(test.manager.positions().iter().any(|it| it.high_watermark == Offset(2)));
    test.manager.on_checkpointed(&mut test.shard.cx());
    test.settle();
    assert!(test.manager.take_events().contains(&ReplicaEvent::CheckpointNeeded));
    assert!(test.manager.logs()[token].is_truncating());
    assert!(test.manager.positions().iter().all(|it| it.high_watermark == Offset(0)));
    test.manager.on_checkpointed(&mut test.shard.cx());
    test.settle();
    test.commit(token);
    assign(&mut test, 1);
    assert_eq!(test.manager.settled_directory(key(0)), Some(1));
    assert_eq!(test.manager.logs()[token].end_offset(), Offset(1));
}
