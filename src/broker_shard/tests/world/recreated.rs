//! Topics that are deleted and recreated with the same name.

use base::Uuid;
use sim_driver::{Crash, Delay, DirectoryFault, FaultPlan};

use crate::client::{DIRECTORY, SECOND_DIRECTORY, THIRD_DIRECTORY, World};
use crate::{ATTEMPTS, append, batch, client, fetched, slow};
use protocol::{ErrorCode, PartitionChangeRecord, RemoveTopicRecord};

#[derive(Clone, Copy, Debug)]
enum Shutdown {
    Stop,
    Crash,
}

const SHUTDOWNS: [Shutdown; 2] = [Shutdown::Stop, Shutdown::Crash];

fn shut_down(world: &mut World, kind: Shutdown) {
    match kind {
        Shutdown::Stop => world.stop(),
        Shutdown::Crash => world.crash(Crash::Kill),
    }
}

/// Waits until the old logs are renamed and the new ones exist. On a slow disk, that outlasts a
/// client's retries.
fn await_recreation(world: &mut World, partitions: usize) {
    for _ in 0..ATTEMPTS {
        let deleted = partition_dirs(world, "-delete").len();
        let logs = (0..partitions).map(|partition| format!("/orders-{partition}"));
        let here = logs.filter(|log| partition_dirs(world, log).len() == 1).count();
        if (deleted, here) == (partitions, partitions) {
            return;
        }
        world.pause();
    }
    panic!("{:?}", world.files());
}

fn partition_dirs(world: &mut World, suffix: &str) -> Vec<String> {
    let files = world.files();
    let partition_dirs = files.iter().filter_map(|file| file.parent());
    let mut partition_dirs: Vec<String> =
        partition_dirs.map(|log_path| log_path.display().to_string()).collect();
    partition_dirs.dedup();
    partition_dirs.retain(|log_path| log_path.ends_with(suffix));
    partition_dirs
}

#[test]
fn a_recreated_topic_starts_empty() {
    for (seed, shutdown) in (0..20).flat_map(|seed| SHUTDOWNS.map(|shutdown| (seed, shutdown))) {
        let mut world = World::new(seed, 2, slow(seed));
        world.create_topic("orders", 2);
        for partition in [0, 1] {
            append(&mut world, "orders", partition, &["a"; 20]);
            world.delete_records("orders", partition, 15);
        }
        world.delete_topic("orders");
        world.create_topic("orders", 2);
        await_recreation(&mut world, 2);
        for partition in [0, 1] {
            assert_eq!(append(&mut world, "orders", partition, &["b", "c"]), 0, "seed {seed}");
        }
        shut_down(&mut world, shutdown);
        world.start();
        for partition in [0, 1] {
            let values = fetched(&mut world, "orders", partition, 0);
            assert_eq!(values, ["b", "c"], "seed {seed} {shutdown:?}");
            assert_eq!(append(&mut world, "orders", partition, &["d"]), 2, "seed {seed}");
        }
    }
}

#[test]
fn logs_marked_for_deletion_outlast_a_restart_until_their_delay_ends() {
    for shutdown in SHUTDOWNS {
        let mut world = World::new(1, 2, FaultPlan::fault_free());
        world.create_topic("orders", 2);
        for partition in [0, 1] {
            append(&mut world, "orders", partition, &["a"]);
        }
        world.delete_topic("orders");
        world.create_topic("orders", 1);
        append(&mut world, "orders", 0, &["b"]);
        assert_eq!(partition_dirs(&mut world, "-delete").len(), 2);
        shut_down(&mut world, shutdown);
        assert_eq!(partition_dirs(&mut world, "-delete").len(), 2);
        world.start();
        assert_eq!(fetched(&mut world, "orders", 0, 0), ["b"], "{shutdown:?}");
        world.pause();
        assert_eq!(partition_dirs(&mut world, "-delete").len(), 2, "{shutdown:?}");
        let expired_at = world.now() + base::Duration::from_secs(62);
        while world.now() < expired_at {
            world.pause();
        }
        assert_eq!(partition_dirs(&mut world, "-delete"), [""; 0], "{shutdown:?}");
    }
}

#[test]
fn shutdown_completes_the_renames_of_deleted_logs() {
    const BATCH_BYTES: usize = 1_000_000;
    // Each rolls the log, so that a segment is being synced.
    const BATCHES: i64 = 12;
    let settings = "log.segment.bytes=1048576\n";
    let mut world = World::with(
        1,
        2,
        FaultPlan::fault_free(),
        &[DIRECTORY],
        broker_shard::Setup::PENDING_REQUESTS_MAX,
        settings,
    );
    world.create_topic("orders", 1);
    let value = "x".repeat(BATCH_BYTES);
    append(&mut world, "orders", 0, &[&value]);
    let slow = Delay::us(20_000_000, 20_000_000);
    // Only the log's syncs are slow, so the checkpoints are written first.
    let log_path = format!("{DIRECTORY}/orders-0");
    world.set_directory_fault(&log_path, Some(DirectoryFault::SlowSyncs(slow)));
    for offset in 1..BATCHES {
        assert_eq!(append(&mut world, "orders", 0, &[&value]), offset);
    }
    world.delete_topic("orders");
    world.pause();
    assert_eq!(partition_dirs(&mut world, "/orders-0").len(), 1, "the rename awaits the sync");
    world.stop();
    assert_eq!(partition_dirs(&mut world, "/orders-0"), [""; 0]);
    assert_eq!(partition_dirs(&mut world, "-delete").len(), 1);
}

#[test]
fn logs_of_a_topic_deleted_during_downtime_become_strays() {
    for (seed, shutdown) in (0..10).flat_map(|seed| SHUTDOWNS.map(|shutdown| (seed, shutdown))) {
        // The topic is recreated before or after the restart.
        for new_id in [Some(Uuid([5; 16])), None] {
            let mut world = World::new(seed, 2, slow(seed));
            world.create_topic("orders", 3);
            world.create_topic("others", 1);
            append(&mut world, "others", 0, &["x"]);
            for partition in 0..3 {
                append(&mut world, "orders", partition, &["a"; 20]);
                world.delete_records("orders", partition, 15);
            }
            shut_down(&mut world, shutdown);
            world.replace_topic("orders", new_id);
            world.start();
            assert_eq!(fetched(&mut world, "others", 0, 0), ["x"], "seed {seed}");
            let strays = partition_dirs(&mut world, "-stray");
            assert_eq!(strays.len(), 3, "seed {seed} {shutdown:?} {new_id:?}: {strays:?}");
            if new_id.is_none() {
                world.create_topic("orders", 3);
            }
            for partition in 0..3 {
                assert_eq!(append(&mut world, "orders", partition, &["b"]), 0, "seed {seed}");
            }
            shut_down(&mut world, shutdown);
            world.start();
            for partition in 0..3 {
                let values = fetched(&mut world, "orders", partition, 0);
                assert_eq!(values, ["b"], "seed {seed} {shutdown:?} {new_id:?}");
            }
            assert_eq!(partition_dirs(&mut world, "-stray"), strays);
        }
    }
}

#[test]
fn a_replica_that_is_removed_before_its_shard_starts_is_deleted() {
    for (seed, deletes_topic) in (0..5).flat_map(|seed| [(seed, false), (seed, true)]) {
        let mut world = World::new(seed, 2, slow(seed));
        world.create_topic("orders", 2);
        for partition in [0, 1] {
            append(&mut world, "orders", partition, &["a"]);
        }
        let topic_id = world.image().topic_id("orders").expect("was created");
        world.stop();
        match deletes_topic {
            true => world.start_during(RemoveTopicRecord { topic_id, ..Default::default() }),
            false => world.start_during(PartitionChangeRecord {
                topic_id,
                partition_id: 1,
                replicas: Some(vec![2]),
                isr: Some(vec![2]),
                leader: 2,
                ..Default::default()
            }),
        }
        (0..10 * ATTEMPTS).for_each(|_| world.pause());
        assert_eq!(partition_dirs(&mut world, "/orders-1"), [""; 0], "seed {seed}");
        assert_eq!(partition_dirs(&mut world, "/orders-0").is_empty(), deletes_topic);
    }
}

/// The topic is deleted and recreated while one of its directories is offline.
#[test]
fn old_logs_in_a_restored_directory_become_strays() {
    const PARTITIONS: i32 = 6;
    let directories: &[&str] = &[DIRECTORY, SECOND_DIRECTORY, THIRD_DIRECTORY];
    for shutdown in SHUTDOWNS {
        let mut world = World::with_directories(1, 1, FaultPlan::fault_free(), directories);
        world.create_topic("orders", PARTITIONS);
        for partition in 0..PARTITIONS {
            append(&mut world, "orders", partition, &["a"; 3]);
        }
        world.set_directory_fault(SECOND_DIRECTORY, Some(DirectoryFault::Failed));
        let mut offline = 0;
        for partition in 0..PARTITIONS {
            let request = client::produce("orders", partition, batch(&["x"]));
            let response = world.round_trip(9, &request);
            let code = response.responses[0].partition_responses[0].error_code;
            offline += usize::from(code == ErrorCode::KAFKA_STORAGE_ERROR);
        }
        assert_eq!(offline, 2);
        world.delete_topic("orders");
        world.create_topic("orders", PARTITIONS);
        for partition in 0..PARTITIONS {
            assert_eq!(append(&mut world, "orders", partition, &["b"]), 0);
        }
        shut_down(&mut world, shutdown);
        world.set_directory_fault(SECOND_DIRECTORY, None);
        world.start();
        for partition in 0..PARTITIONS {
            assert_eq!(fetched(&mut world, "orders", partition, 0), ["b"], "{shutdown:?}");
        }
        let strays = partition_dirs(&mut world, "-stray");
        assert_eq!(strays.len(), offline, "{strays:?}");
        assert!(strays.iter().all(|stray| stray.starts_with(SECOND_DIRECTORY)), "{strays:?}");
        for _ in 0..ATTEMPTS {
            world.pause();
        }
        assert_eq!(partition_dirs(&mut world, "-stray"), strays);
    }
}
