//! EIO, ENOSPC and power loss under a broker, on faultfs. Kafka cannot run these tests: it exits on
//! a full disk, and a power loss discards the directories that its `format` created.

use admin_client::ClientAdmin;
use blackbox::wire::Batch;
use blackbox::{Broker, NodeClient, Target, await_that, target};
use client::ConfigResource;
use faultfs::{FailureMode, Unsynced};
use protocol::ErrorCode;

const FAULTFS: &str = env!("CARGO_BIN_EXE_faultfs");
const DISK_BYTES: u64 = 256 << 20;

/// Produces one batch, retrying until the partition has a leader.
#[track_caller]
fn produce(client: &mut NodeClient, topic: &str, values: Vec<Vec<u8>>) -> (ErrorCode, i64) {
    let batch = Batch { values, ..Batch::default() }.encode();
    client.retry("lead", |client| {
        client
            .produce(topic, 0, &batch)
            .filter(|(error, _)| [ErrorCode::NONE, ErrorCode::KAFKA_STORAGE_ERROR].contains(error))
    })
}

/// Produces until a request fails.
fn fill(client: &mut NodeClient, topic: &str, acknowledged: &mut i64) -> ErrorCode {
    const BATCHES_MAX: i64 = 1_000;
    for _ in 0..BATCHES_MAX {
        match produce(client, topic, vec![vec![b'x'; 100_000]]) {
            (ErrorCode::NONE, offset) => *acknowledged = offset + 1,
            (error, _) => return error,
        }
    }
    panic!("the disk never filled");
}

#[test]
fn a_start_on_a_full_disk_waits_for_space() {
    if target() == Target::Kafka {
        return;
    }
    let mut broker = Broker::on_faultfs(&[], FAULTFS, DISK_BYTES);
    let mut client = NodeClient::new(broker.port());
    let settings = [("flush.messages", "1")];
    assert_eq!(client.create_topic("full", 1, &settings), Some(ErrorCode::NONE));
    assert_eq!(produce(&mut client, "full", vec![b"x".to_vec()]), (ErrorCode::NONE, 0));
    let mut acknowledged = 1;
    for loses_power in [false, true] {
        broker.faultfs().set_free(3_000_000);
        assert_eq!(fill(&mut client, "full", &mut acknowledged), ErrorCode::KAFKA_STORAGE_ERROR);
        // Reads still work.
        assert_eq!(client.offset_range("full", 0), Some((0, acknowledged)));
        assert!(client.fetch("full", 0, 0).is_some_and(|found| found.is_ok()));
        if loses_power {
            broker.lose_power(Unsynced::Lost);
        } else {
            broker.kill();
        }
        // No space is free even after the kernel releases unlinked files.
        broker.faultfs().set_capacity(0);
        let waits = |broker: &Broker| broker.log_text().matches("waiting for disk space").count();
        let before = waits(&broker);
        // A broker that waits for space still handles SIGTERM.
        for stops in [true, false] {
            broker.launch();
            let expected = before + if stops { 1 } else { 2 };
            await_that("the broker waits for space", || waits(&broker) >= expected);
            if stops {
                broker.stop();
            }
        }
        broker.faultfs().set_free(50_000_000);
        broker.wait_until_ready();
        let bounds = client.retry("lead", |client| client.offset_range("full", 0));
        assert_eq!(bounds, (0, acknowledged));
        assert_eq!(
            produce(&mut client, "full", vec![b"x".to_vec()]),
            (ErrorCode::NONE, acknowledged)
        );
        acknowledged += 1;
    }
}

/// Both remedies write metadata first, so they need the reserved space.
#[test]
fn lower_retention_and_topic_deletion_free_a_full_disk() {
    const BATCH_BYTES: usize = 500_000;
    const BATCHES: u64 = 12;
    if target() == Target::Kafka {
        return;
    }
    for is_deleted in [false, true] {
        let settings = [
            ("corelane.log.dir.reserve.bytes", "1000000"),
            ("log.initial.task.delay.ms", "0"),
            ("log.retention.check.interval.ms", "100"),
            ("log.segment.delete.delay.ms", "0"),
        ];
        let mut broker = Broker::on_faultfs(&settings, FAULTFS, DISK_BYTES);
        let mut client = NodeClient::new(broker.port());
        for topic in ["kept", "large"] {
            assert_eq!(client.create_topic(topic, 1, &[]), Some(ErrorCode::NONE));
        }
        for _ in 0..BATCHES {
            assert_eq!(
                produce(&mut client, "large", vec![vec![b'x'; BATCH_BYTES]]).0,
                ErrorCode::NONE
            );
        }
        // Room for little more than the records, even once preallocated space is released.
        broker.faultfs().set_capacity((BATCHES + 2) * BATCH_BYTES as u64);
        let mut acknowledged = 0;
        assert_eq!(fill(&mut client, "kept", &mut acknowledged), ErrorCode::KAFKA_STORAGE_ERROR);
        broker.await_log("log directory is full");
        if is_deleted {
            assert_eq!(client.delete_topic("large"), Some(ErrorCode::NONE));
        } else {
            let change = [("retention.ms", Some("1"))];
            let altered =
                broker.connection().alter_configs(ConfigResource::Topic("large"), &change);
            assert_eq!(altered, Ok(()));
        }
        broker.await_log("log directory has space again");
        let accepted = client.retry("accept records again", |client| {
            Some(produce(client, "kept", vec![b"x".to_vec()]))
                .filter(|(error, _)| *error == ErrorCode::NONE)
        });
        assert_eq!(accepted, (ErrorCode::NONE, acknowledged));
    }
}

#[test]
fn io_errors_take_only_their_log_dir_offline() {
    if target() == Target::Kafka {
        return;
    }
    for mode in [FailureMode::All, FailureMode::Writes, FailureMode::Syncs] {
        let settings = [("log.dirs", "{node_dir}/data/one,{node_dir}/data/two")];
        let mut broker = Broker::on_faultfs(&settings, FAULTFS, DISK_BYTES);
        let mut client = NodeClient::new(broker.port());
        let (mut healthy, mut lost) = (None, None);
        for number in 0.. {
            let topic = format!("placed-{number}");
            let settings = [("flush.messages", "1")];
            assert_eq!(client.create_topic(&topic, 1, &settings), Some(ErrorCode::NONE));
            assert_eq!(produce(&mut client, &topic, vec![b"x".to_vec()]), (ErrorCode::NONE, 0));
            let is_second = broker.on_disk(&format!("data/two/{topic}-0")).exists();
            let slot = if is_second { &mut lost } else { &mut healthy };
            slot.get_or_insert(topic);
            if healthy.is_some() && lost.is_some() {
                break;
            }
        }
        let (Some(healthy), Some(lost)) = (healthy, lost) else { panic!("two topics") };
        broker.faultfs().set_failure(Some(("two", mode)));
        assert_eq!(
            produce(&mut client, &lost, vec![b"y".to_vec()]).0,
            ErrorCode::KAFKA_STORAGE_ERROR
        );
        assert_eq!(produce(&mut client, &healthy, vec![b"y".to_vec()]), (ErrorCode::NONE, 1));
        broker.client().await_partitions(&lost, |partition| partition.leader == -1);
        // The broker also starts while the directory fails.
        broker.kill();
        broker.start_and_wait();
        assert_eq!(produce(&mut client, &healthy, vec![b"y".to_vec()]), (ErrorCode::NONE, 2));
        broker.faultfs().set_failure(None);
        broker.lose_power(Unsynced::Lost);
        broker.start_and_wait();
        // The rejected record may or may not have been stored.
        let (start, end) = client.retry("lead", |client| client.offset_range(&lost, 0));
        assert!(start == 0 && (1..=2).contains(&end), "{mode:?}: from {start} to {end}");
        assert_eq!(produce(&mut client, &lost, vec![b"z".to_vec()]), (ErrorCode::NONE, end));
        let bounds = client.retry("lead", |client| client.offset_range(&healthy, 0));
        assert_eq!(bounds, (0, 3), "{mode:?}");
    }
}
