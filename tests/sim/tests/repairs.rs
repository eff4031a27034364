//! Repairs beside compaction, tiered storage, absent replicas and full disks.

use std::path::{Path, PathBuf};

use base::Duration;
use bytes::Bytes;
use protocol::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use protocol::{CreateTopicsRequest, DeleteTopicsRequest, ErrorCode, Records};
use records::Batches;
use sim::node::CONTROLLER_PORT;
use sim::scripted::{Cluster, Configs, Entity};
use sim_driver::Direction::Responses;
use sim_driver::Route;
use telemetry::{NodeReport, ReplicaCounts};

/// The replica that gets the damage. Only odd nodes publish reports.
const DAMAGED: usize = 1;
const VALUE: Option<&[u8]> = Some(&[7; 300]);
const BROKER: Configs<'static> = &[
    ("auto.leader.rebalance.enable", "false"),
    ("log.cleaner.backoff.ms", "100"),
    ("log.initial.task.delay.ms", "0"),
    ("corelane.log.scrub.interval.ms", "1000"),
];
const COMPACTED: Configs<'static> = &[
    ("cleanup.policy", "compact"),
    ("min.cleanable.dirty.ratio", "0"),
    ("delete.retention.ms", "1000"),
    ("internal.segment.bytes", "1000"),
];

/// The `.log` files of the topic `t`, oldest first.
fn segments(cluster: &mut Cluster, node: usize) -> Vec<PathBuf> {
    let is_segment = |it: &PathBuf| {
        it.extension() == Some("log".as_ref()) && it.parent().is_some_and(|it| it.ends_with("t-0"))
    };
    let mut files =
        Vec::from_iter(cluster.world().disk(node).files().into_iter().filter(is_segment));
    files.sort();
    files
}

/// The offset and key of each record in a file.
fn records_in(cluster: &mut Cluster, node: usize, path: &Path) -> Vec<(i64, String)> {
    let bytes = Bytes::copy_from_slice(cluster.world().disk(node).peek(path).expect("it exists"));
    let mut found = Vec::new();
    for batch in Batches::new(bytes).map_while(Result::ok).filter(|it| it.check_crc().is_ok()) {
        let mut records = batch.records(1 << 20).expect("it is valid");
        while let Some(record) = records.next_record().expect("it is valid") {
            let key = String::from_utf8_lossy(record.key.unwrap_or_default());
            found.push((record.offset.0, key.into_owned()));
        }
    }
    found
}

fn stored(cluster: &mut Cluster, node: usize) -> Vec<(i64, String)> {
    segments(cluster, node).iter().flat_map(|it| records_in(cluster, node, it)).collect()
}

fn has_key(cluster: &mut Cluster, node: usize, key: &str) -> bool {
    stored(cluster, node).iter().any(|(_, it)| it == key)
}

/// Removes a segment of the stopped replica, with its indexes.
fn remove(cluster: &mut Cluster, segment: &Path) {
    for extension in ["log", "index", "timeindex"] {
        cluster.world().disk(DAMAGED).uninstall(&segment.with_extension(extension));
    }
}

fn counts(cluster: &mut Cluster) -> ReplicaCounts {
    cluster.run_ms(1_100);
    NodeReport::new(cluster.world().reports(DAMAGED)).replicas()
}

fn await_repair(cluster: &mut Cluster) -> ReplicaCounts {
    cluster.wait_until("the damage is found and repaired", |it| {
        let counts = counts(it);
        counts.damages > 0 && counts.damaged == 0
    });
    counts(cluster)
}

#[test]
fn a_lost_empty_segment_needs_no_absent_replica() {
    let mut cluster = Cluster::with_brokers(3, BROKER);
    cluster.create_topic("t", &[0, DAMAGED, 2], COMPACTED);
    (0..8).for_each(|_| _ = cluster.write("t", ("same", VALUE)));
    let first = segments(&mut cluster, DAMAGED).remove(0);
    cluster.wait_until("the first segment is empty", |it| {
        [0, DAMAGED].iter().all(|node| it.world().disk(*node).peek(&first) == Some(&[]))
    });
    cluster.stop(2);
    cluster.stop(DAMAGED);
    remove(&mut cluster, &first);
    cluster.start(DAMAGED);
    assert_eq!(await_repair(&mut cluster).lost_offsets, 0);
    cluster.move_leader("t", &[DAMAGED, 0, 2]);
    assert_eq!(cluster.fetch("t", 0).error_code, ErrorCode::NONE);
}

/// The second replica has copied a log with gaps, and has never compacted it.
fn once_compacted() -> Cluster {
    let mut cluster = Cluster::with_brokers(2, BROKER);
    cluster.create_topic("t", &[0], COMPACTED);
    for key in 0..12 {
        cluster.write("t", ("same", None));
        cluster.write("t", (&key.to_string(), VALUE));
    }
    cluster.wait_until("it is compacted", |it| stored(it, 0).len() < 16);
    cluster.alter(Entity::Topic("t"), &[("cleanup.policy", "delete")]);
    cluster.move_leader("t", &[0, DAMAGED]);
    cluster.wait_until("it is in sync", |it| it.partition("t", 0).isr.len() == 2);
    cluster.stop(DAMAGED);
    cluster
}

#[test]
fn the_gaps_of_an_earlier_compaction_are_no_loss() {
    let mut cluster = once_compacted();
    let before = stored(&mut cluster, DAMAGED);
    segments(&mut cluster, DAMAGED)[..3].iter().for_each(|it| remove(&mut cluster, it));
    cluster.start(DAMAGED);
    assert_eq!(await_repair(&mut cluster).lost_offsets, 0);
    assert_eq!(stored(&mut cluster, DAMAGED), before);
}

/// Kafka names a follower's segment after its first batch. Returns that offset.
fn rename_like_kafka(cluster: &mut Cluster) -> i64 {
    let renamed = segments(cluster, DAMAGED).remove(2);
    let (first, _) = records_in(cluster, DAMAGED, &renamed).remove(0);
    let new_path = renamed.with_file_name(format!("{first:020}.log"));
    assert_ne!(new_path, renamed);
    let bytes = cluster.world().disk(DAMAGED).peek(&renamed).expect("it exists").to_vec();
    remove(cluster, &renamed);
    cluster.world().disk(DAMAGED).install(&new_path, &bytes);
    first
}

#[test]
fn readers_cross_a_gap_that_an_absent_replica_leaves_in_doubt() {
    let mut cluster = once_compacted();
    cluster.start(DAMAGED);
    cluster.wait_until("it is in sync", |it| it.partition("t", 0).isr.len() == 2);
    cluster.stop(0);
    cluster.stop(DAMAGED);
    let first = rename_like_kafka(&mut cluster);
    cluster.start(DAMAGED);
    cluster.wait_until("it leads", |it| it.partition("t", 0).leader.0 == DAMAGED as i32 + 1);
    cluster.run_ms(1_000);
    let is_readable = |it: &mut Cluster| it.fetch("t", first - 1).error_code == ErrorCode::NONE;
    let waited_ms = cluster.time_until(20_000, 500, is_readable);
    assert!(waited_ms.is_some_and(|it| it > 0), "{waited_ms:?}");
    assert_eq!(cluster.list_offset("t", 0), records_in_first(&mut cluster));
    assert_eq!(counts(&mut cluster).damages, 0);
}

fn records_in_first(cluster: &mut Cluster) -> i64 {
    let files = segments(cluster, DAMAGED);
    files
        .iter()
        .find_map(|it| records_in(cluster, DAMAGED, it).first().map(|it| it.0))
        .expect("the log has records")
}

#[test]
fn the_gaps_between_kafkas_segments_are_no_damage() {
    let mut cluster = once_compacted();
    let first = rename_like_kafka(&mut cluster);
    cluster.start(DAMAGED);
    cluster.wait_until("it is in sync", |it| it.partition("t", 0).isr.len() == 2);
    let counts = counts(&mut cluster);
    assert_eq!((counts.damages, counts.lost_offsets), (0, 0));
    cluster.move_leader("t", &[DAMAGED, 0]);
    assert_eq!(cluster.fetch("t", first - 1).error_code, ErrorCode::NONE);
}

#[test]
fn a_follower_crosses_a_gap_that_fits_no_segment() {
    let mut cluster = Cluster::with_brokers(2, BROKER);
    cluster.create_topic("t", &[DAMAGED], COMPACTED);
    (0..3).for_each(|key| _ = cluster.write("t", (&key.to_string(), VALUE)));
    cluster.stop(DAMAGED);
    let (last, far) = (segments(&mut cluster, DAMAGED).remove(1), (1_i64 << 31) + 10);
    let mut batch = cluster.world().disk(DAMAGED).peek(&last).expect("it exists").to_vec();
    batch[..8].copy_from_slice(&far.to_be_bytes());
    remove(&mut cluster, &last);
    cluster.world().disk(DAMAGED).install(&last.with_file_name(format!("{far:020}.log")), &batch);
    let epoch = |it: &Cluster| it.partition("t", 0).leader_epoch;
    let stopped_in = epoch(&cluster);
    cluster.start(DAMAGED);
    cluster.wait_until("it leads", |it| epoch(it) > stopped_in);
    cluster.run_ms(100);
    cluster.move_leader("t", &[DAMAGED, 0]);
    cluster.wait_until("it is in sync", |it| it.partition("t", 0).isr.len() == 2);
    assert_eq!(stored(&mut cluster, 0).last(), Some(&(far, "2".to_owned())));
}

#[test]
fn a_replica_whose_cleaner_lags_brings_no_deleted_key_back() {
    let mut cluster = Cluster::with_brokers(2, BROKER);
    cluster.alter(Entity::Broker(0), &[("log.cleaner.backoff.ms", "3600000")]);
    cluster.run_ms(200);
    cluster.create_topic("t", &[0, DAMAGED], COMPACTED);
    let mut keys = 0..;
    let mut pad = |it: &mut Cluster| it.write("t", (&format!("{:?}", keys.next()), VALUE));
    pad(&mut cluster);
    cluster.write("t", ("customer", Some(b"erased")));
    (0..4).for_each(|_| _ = pad(&mut cluster));
    cluster.write("t", ("customer", None));
    cluster.wait_until("the key and its tombstone are gone", |it| {
        pad(it);
        it.run_ms(300);
        !has_key(it, DAMAGED, "customer")
    });
    assert!(has_key(&mut cluster, 0, "customer"));
    let (before, first) =
        (stored(&mut cluster, DAMAGED), segments(&mut cluster, DAMAGED).remove(0));
    cluster.world().disk(DAMAGED).flip_bit(&first, 100);
    await_repair(&mut cluster);
    assert_eq!(stored(&mut cluster, DAMAGED), before);
}

fn tiered_cluster() -> Cluster {
    let tiering = [
        ("remote.log.storage.system.enable", "true"),
        ("remote.log.manager.task.interval.ms", "100"),
        ("log.retention.check.interval.ms", "200"),
        ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
        ("rlmm.config.remote.log.metadata.topic.replication.factor", "2"),
        ("rlmm.config.remote.log.metadata.topic.min.isr", "1"),
    ];
    Cluster::with_brokers(2, &[BROKER, &tiering].concat())
}

#[test]
fn lost_remote_metadata_is_no_damage_of_the_local_log() {
    let mut cluster = tiered_cluster();
    let topic = [
        ("remote.storage.enable", "true"),
        ("local.retention.bytes", "1"),
        ("internal.segment.bytes", "1000"),
    ];
    cluster.create_topic("t", &[0, DAMAGED], &topic);
    (0..8).for_each(|_| _ = cluster.write("t", ("key", VALUE)));
    let is_trimmed = |it: &mut Cluster, node| segments(it, node).len() == 1;
    cluster.wait_until("it is tiered", |it| is_trimmed(it, 0) && is_trimmed(it, DAMAGED));
    // The leader learns of the loss later, and serves the remote records until then.
    let route = Route { client: 0, server: 2, port: CONTROLLER_PORT, direction: Responses };
    cluster.world().delay_route(route, Duration::from_secs(4));
    let name = "__remote_log_metadata";
    let topic_names = vec![name.into()];
    let request = DeleteTopicsRequest { topic_names, timeout_ms: 10_000, ..Default::default() };
    assert_eq!(cluster.call_version(DAMAGED, 5, &request).responses[0].error_code, ErrorCode::NONE);
    let broker_ids = vec![DAMAGED as i32 + 1];
    let assignments = vec![CreatableReplicaAssignment { broker_ids, ..Default::default() }];
    let (name, num_partitions, replication_factor) = (name.into(), -1, -1);
    let topic = CreatableTopic {
        name,
        num_partitions,
        replication_factor,
        assignments,
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    cluster.call(DAMAGED, &request);
    cluster.run_ms(20_000);
    assert_eq!(counts(&mut cluster).damages, 0);
    (0..8).for_each(|_| _ = cluster.write("t", ("key", VALUE)));
    cluster.wait_until("local retention continues", |it| is_trimmed(it, DAMAGED));
}

#[test]
fn a_tiered_log_restores_the_segments_that_were_not_copied() {
    let mut cluster = tiered_cluster();
    let topic = [
        ("remote.storage.enable", "true"),
        ("remote.copy.lag.bytes", "-1"),
        ("remote.copy.lag.ms", "-1"),
        ("internal.segment.bytes", "1000"),
    ];
    cluster.create_topic("t", &[0, DAMAGED], &topic);
    (0..8).for_each(|_| _ = cluster.write("t", ("key", VALUE)));
    cluster.stop(DAMAGED);
    let before = stored(&mut cluster, DAMAGED);
    segments(&mut cluster, DAMAGED)[..2].iter().for_each(|it| remove(&mut cluster, it));
    cluster.start(DAMAGED);
    assert_eq!(await_repair(&mut cluster).lost_offsets, 0);
    assert_eq!(stored(&mut cluster, DAMAGED), before);
}

#[test]
fn a_repair_waits_for_space_instead_of_filling_the_disk() {
    let mut cluster = Cluster::with_brokers(2, BROKER);
    cluster.create_topic("t", &[0, DAMAGED], &[("internal.segment.bytes", "4000000")]);
    cluster.create_topic("other", &[DAMAGED], &[]);
    (0..5).for_each(|_| _ = cluster.write("t", ("key", Some(&vec![7; 900_000]))));
    let used = cluster.world().disk(DAMAGED).used_bytes();
    cluster.world().disk(DAMAGED).set_capacity_bytes(used + 3_000_000);
    cluster.run_ms(10_000);
    let (before, first) =
        (stored(&mut cluster, DAMAGED), segments(&mut cluster, DAMAGED).remove(0));
    cluster.world().disk(DAMAGED).flip_bit(&first, 100);
    cluster.world().observe_changes(DAMAGED, |disk, _| {
        let is_rewritten = disk.files().iter().any(|it| it.extension() == Some("cleaned".as_ref()));
        assert!(!is_rewritten, "the segment is larger than the free space");
        None
    });
    for _ in 0..50 {
        cluster.write("other", ("key", VALUE));
        cluster.run_ms(200);
    }
    assert_eq!(counts(&mut cluster).damaged, 1);
    cluster.world().observe_changes(DAMAGED, |_, _| None);
    cluster.world().disk(DAMAGED).set_capacity_bytes(used + (1 << 30));
    await_repair(&mut cluster);
    assert_eq!(stored(&mut cluster, DAMAGED), before);
}

#[test]
fn damage_in_an_idle_log_is_recorded_at_once() {
    let mut cluster = Cluster::with_brokers(2, BROKER);
    cluster.create_topic("t", &[DAMAGED, 0], &[("internal.segment.bytes", "1000")]);
    (0..5).for_each(|_| _ = cluster.write("t", ("key", VALUE)));
    cluster.stop(0);
    cluster.run_ms(1_000);
    let first = segments(&mut cluster, DAMAGED).remove(0);
    cluster.world().disk(DAMAGED).flip_bit(&first, 200);
    cluster.wait_until("its marker is durable", |it| {
        let files = it.world().disk(DAMAGED).durable_files();
        files.iter().any(|(path, _)| *path == first.with_extension("corrupt.deleted"))
    });
}

/// The offset of the first batch that a consumer gets from `offset` on.
fn first_fetched(cluster: &mut Cluster, offset: i64) -> Result<i64, ErrorCode> {
    let data = cluster.fetch("t", offset);
    let Some(Records::Bytes(bytes)) = data.records else { return Err(data.error_code) };
    let first = Batches::new(bytes).find_map(Result::ok).ok_or(data.error_code)?;
    Ok(first.header().base_offset.0)
}

/// Four segments of two records each.
fn four_segments(replicas: &[usize]) -> Cluster {
    let mut cluster = Cluster::with_brokers(2, BROKER);
    cluster.create_topic("t", replicas, &[("internal.segment.bytes", "1000")]);
    (0..8).for_each(|_| _ = cluster.write("t", ("key", VALUE)));
    cluster
}

#[test]
fn only_a_consumer_at_the_earliest_offset_skips_what_an_absent_replica_may_have() {
    let mut cluster = four_segments(&[DAMAGED, 0]);
    cluster.stop(0);
    cluster.stop(DAMAGED);
    segments(&mut cluster, DAMAGED)[..2].iter().for_each(|it| remove(&mut cluster, it));
    cluster.start(DAMAGED);
    cluster.wait_until("it leads", |it| it.partition("t", 0).leader.0 == DAMAGED as i32 + 1);
    let waited_ms = cluster.time_until(20_000, 500, |it| first_fetched(it, 0) == Ok(4));
    assert!(waited_ms.is_some_and(|it| it > 5_000), "{waited_ms:?}");
    assert_eq!(cluster.list_offset("t", 0), 4);
    assert_eq!(first_fetched(&mut cluster, 1), Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    cluster.start(0);
    assert_eq!(await_repair(&mut cluster).lost_offsets, 0);
    assert_eq!(first_fetched(&mut cluster, 0), Ok(0));
}

#[test]
fn segments_that_all_running_replicas_have_lost_are_given_up() {
    for replicas in [&[DAMAGED][..], &[DAMAGED, 0]] {
        for (removed, from, next) in [(0..2, 0, 4), (1..3, 2, 6)] {
            let mut cluster = four_segments(replicas);
            // A restart closes the files.
            replicas.iter().for_each(|node| cluster.stop(*node));
            replicas.iter().for_each(|node| cluster.start(*node));
            cluster
                .wait_until("it is in sync", |it| it.partition("t", 0).isr.len() == replicas.len());
            cluster.run_ms(500);
            for &node in replicas {
                for segment in &segments(&mut cluster, node)[removed.clone()] {
                    cluster.world().disk(node).uninstall(segment);
                }
            }
            cluster.wait_until("the scrub has found it", |it| counts(it).damages > 0);
            await_repair(&mut cluster);
            cluster.wait_until("readers skip them", |it| first_fetched(it, from) == Ok(next));
        }
    }
}
