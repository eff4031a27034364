//! Each change that a read can see wakes the readers. `sessions.rs` has the cases of followers, and
//! `remote.rs` those of downloads.

use shard_messages::{DeleteRecords, DiskSpace};

use super::*;
use crate::replicas::testing::TieredShard;

/// Share partitions learn of every change, so they represent all readers.
fn watch(replicas: &mut ReplicaManager) {
    let token = replicas.logs().find(key(0)).unwrap();
    replicas.share_logs().follow(token);
}

#[track_caller]
fn check(is_follower: bool, change: impl FnOnce(&mut Fixture)) {
    let mut test = Fixture::with_bombs(1);
    if is_follower {
        test.set_leader(&[1, 2], 2, 1);
        test.run();
    }
    watch(&mut test.replicas);
    change(&mut test);
    assert!(test.replicas.share_logs().next_changed().is_some());
}

#[test]
fn changes_of_a_leader() {
    check(false, |test| {
        test.produce(0, 0, batch(b"a"));
        test.turn();
    });
    check(false, |test| {
        test.search(1, 1);
        while test.turn() && !test.replicas.has_coordinator_work() {}
    });
    let deletion = vec![(key(0), DeleteRecords { before: Offset(1) }.into())];
    check(false, |test| test.request(0, Request::Partitions(deletion)));
    check(false, |it| it.replicas.coordinator_logs().prune(&mut it.shard.cx(), key(0), Offset(1)));
    check(false, |it| it.replicas.release(&mut it.shard.cx(), key(0), ME, |_, _| {}));
    check(false, |it| it.replicas.fail_directory(&mut it.shard.cx(), 0));
}

#[test]
fn changes_of_a_follower() {
    check(true, |test| {
        let position = test.replicas.position(key(0)).unwrap();
        let (high_watermark, log_start) = (position.offset, Offset(1));
        let data = LeaderData { records: Bytes::new(), high_watermark, log_start, diverging: None };
        test.replicas.on_fetched(&mut test.shard.cx(), key(0), position, &data).unwrap();
    });
    check(true, |test| {
        test.replicas.log_manager_mut().set_space(0, DiskSpace::Exhausted);
        test.replicas.follow_log_start(&mut test.shard.cx(), key(0), LeaderEpoch(1), Offset(1));
    });
}

#[test]
fn changes_of_a_tiered_log_start() {
    let changes: [fn(&mut TieredShard); 2] = [
        |it| _ = it.replicas.tier_logs().raise_log_start(&mut it.shard.cx(), key(0), Offset(1)),
        |it| it.replicas.set_config(key(0), &config(&[]).into()),
    ];
    for change in changes {
        let mut test = TieredShard::new();
        watch(&mut test.replicas);
        change(&mut test);
        assert!(test.replicas.share_logs().next_changed().is_some());
    }
}
