//! The election of a partition whose replicas have all been down.

use std::path::{Path, PathBuf};

use base::NodeId;
use protocol::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use protocol::update_features_request::FeatureUpdateKey;
use protocol::{DeleteRecordsRequest, ElectLeadersRequest, ErrorCode, UpdateFeaturesRequest};
use sim::node::FIRST_DIRECTORY;
use sim::scripted::{Cluster, Configs, Entity};
use sim_driver::Crash;

use super::assert_within;

const SYNCED: Configs<'static> = &[("flush.messages", "1"), ("min.insync.replicas", "2")];
const UNSYNCED: Configs<'static> = &[("min.insync.replicas", "2")];
const CONTROLLER: usize = 4;

/// Node 0 has one record and is stopped. Node 1 and the leader, node 2, have three. Node 3 has no
/// replica, and keeps the metadata visible to the test.
fn with_stale_replica(properties: Configs<'_>, topic: Configs<'_>) -> Cluster {
    let mut cluster = Cluster::with_brokers(4, properties);
    cluster.create_topic("t", &[2, 0, 1], topic);
    cluster.write("t", ("a", None));
    cluster.stop(0);
    cluster.write("t", ("b", None));
    cluster.write("t", ("c", None));
    cluster
}

/// Node 2 is the last leader.
fn crash_the_isr(cluster: &mut Cluster, crash: Crash) {
    for node in [1, 2] {
        cluster.runner.crash(node, crash).expect("no node fails");
        cluster.wait_until("it is fenced", |it| !is_unfenced(it, node));
    }
}

fn set_elr(cluster: &mut Cluster, has_elr: bool) {
    let feature_updates = vec![FeatureUpdateKey {
        feature: "eligible.leader.replicas.version".into(),
        max_version_level: has_elr.into(),
        upgrade_type: 2,
        ..Default::default()
    }];
    cluster.call(1, &UpdateFeaturesRequest { feature_updates, ..Default::default() });
    cluster.wait_until("the feature has changed", |it| it.image().has_elr() == has_elr);
}

/// Writes three records to all replicas, and returns the files that node 1 had after the first.
fn copy_after_one_record(
    cluster: &mut Cluster,
    topic: Configs<'_>,
    is_stopped: bool,
) -> Vec<(PathBuf, Vec<u8>)> {
    cluster.create_topic("t", &[2, 0, 1], topic);
    cluster.write("t", ("a", None));
    if is_stopped {
        cluster.stop(1);
    }
    let disk = cluster.world().disk(1);
    let read = |path: PathBuf| Some((path.clone(), disk.peek(&path)?.to_vec()));
    let copy = disk.files().into_iter().filter_map(read).collect();
    if is_stopped {
        start(cluster, &[1]);
        cluster.wait_until("all are in sync", |it| it.partition("t", 0).isr.len() == 3);
    }
    cluster.write("t", ("b", None));
    cluster.write("t", ("c", None));
    copy
}

fn restore(cluster: &mut Cluster, copy: &[(PathBuf, Vec<u8>)]) {
    let disk = cluster.world().disk(1);
    disk.files().iter().for_each(|path| disk.uninstall(path));
    copy.iter().for_each(|(path, bytes)| disk.install(path, bytes));
}

fn replace_disk(cluster: &mut Cluster, node: usize) {
    cluster.world().disk(node).uninstall(Path::new(FIRST_DIRECTORY));
    cluster.runner.format(node);
}

fn is_unfenced(cluster: &Cluster, node: usize) -> bool {
    cluster.image().alive_brokers().any(|it| it.id.0 as usize == node + 1)
}

fn start(cluster: &mut Cluster, nodes: &[usize]) {
    cluster.wait_until("they are fenced", |it| !nodes.iter().any(|node| is_unfenced(it, *node)));
    nodes.iter().for_each(|node| cluster.start(*node));
    cluster.wait_until("they are unfenced", |it| nodes.iter().all(|node| is_unfenced(it, *node)));
}

fn time_to_leader(cluster: &mut Cluster) -> Option<u64> {
    cluster.time_until(30_000, 10, |it| it.partition("t", 0).leader != NodeId::NONE)
}

#[track_caller]
fn assert_elected_with_all_records(cluster: &mut Cluster, leader: usize) {
    assert!(time_to_leader(cluster).is_some_and(|ms| ms < 500));
    assert_eq!(cluster.leader("t", 0), leader);
    cluster.wait_until("a follower joins", |it| it.partition("t", 0).isr.len() > 1);
    cluster.run_ms(100);
    assert_eq!(cluster.write("t", ("d", None)), 3);
}

#[test]
fn neither_an_empty_last_leader_nor_a_stale_replica_is_elected() {
    for has_elr in [true, false] {
        let mut cluster = with_stale_replica(&[], SYNCED);
        set_elr(&mut cluster, has_elr);
        crash_the_isr(&mut cluster, Crash::PowerLoss);
        replace_disk(&mut cluster, 2);
        start(&mut cluster, &[0, 2]);
        assert_eq!(time_to_leader(&mut cluster), None);
        start(&mut cluster, &[1]);
        assert_elected_with_all_records(&mut cluster, 1);
    }
}

#[test]
fn a_log_that_was_removed_after_a_clean_stop_stays_ineligible_across_restarts() {
    let mut cluster = with_stale_replica(&[], &[]);
    cluster.stop(1);
    cluster.stop(2);
    cluster.world().disk(2).uninstall(&Path::new(FIRST_DIRECTORY).join("t-0"));
    start(&mut cluster, &[0, 2]);
    assert_eq!(time_to_leader(&mut cluster), None);
    cluster.stop(2);
    cluster.stop(CONTROLLER);
    cluster.start(CONTROLLER);
    start(&mut cluster, &[2]);
    assert_eq!(time_to_leader(&mut cluster), None);
    start(&mut cluster, &[1]);
    assert_elected_with_all_records(&mut cluster, 1);
}

#[test]
fn a_broker_from_a_backup_or_a_snapshot_does_not_replace_the_last_leader() {
    for (is_stopped_for_the_copy, topic) in [(true, UNSYNCED), (false, SYNCED)] {
        let mut cluster = Cluster::with_brokers(4, &[]);
        let copy = copy_after_one_record(&mut cluster, topic, is_stopped_for_the_copy);
        cluster.stop(0);
        crash_the_isr(&mut cluster, Crash::Kill);
        restore(&mut cluster, &copy);
        start(&mut cluster, &[0, 1]);
        assert_eq!(time_to_leader(&mut cluster), None);
        start(&mut cluster, &[2]);
        assert_elected_with_all_records(&mut cluster, 2);
    }
}

#[test]
fn without_elr_only_the_marker_of_the_previous_process_spares_the_wait_for_other_replicas() {
    for is_restored in [false, true] {
        let mut cluster = Cluster::with_brokers(4, &[]);
        set_elr(&mut cluster, false);
        let copy = copy_after_one_record(&mut cluster, &[], true);
        [0, 2, 1].into_iter().for_each(|node| cluster.stop(node));
        if is_restored {
            restore(&mut cluster, &copy);
        }
        start(&mut cluster, &[1]);
        cluster.run_ms(1_000);
        assert_eq!(cluster.partition("t", 0).leader == NodeId::NONE, is_restored);
        start(&mut cluster, &[2, 0]);
        assert_elected_with_all_records(&mut cluster, if is_restored { 2 } else { 1 });
    }
}

#[test]
fn without_proof_a_partition_waits_and_an_unclean_election_takes_the_best_log() {
    for (topic, fails_over) in [(UNSYNCED, false), (SYNCED, false), (SYNCED, true)] {
        let mut cluster = with_stale_replica(&[], topic);
        crash_the_isr(&mut cluster, Crash::Kill);
        start(&mut cluster, &[0]);
        if fails_over {
            cluster.stop(CONTROLLER);
            cluster.start(CONTROLLER);
        }
        start(&mut cluster, &[1]);
        assert_eq!(time_to_leader(&mut cluster), None);
        let request =
            ElectLeadersRequest { election_type: 1, topic_partitions: None, ..Default::default() };
        assert_eq!(cluster.call(0, &request).error_code, ErrorCode::NONE);
        assert_elected_with_all_records(&mut cluster, 1);
    }
}

#[test]
fn a_replica_that_restarted_before_further_commits_is_no_proof() {
    let mut cluster = with_stale_replica(&[], SYNCED);
    cluster.kill(1);
    start(&mut cluster, &[1, 0]);
    cluster.wait_until("all are in sync", |it| it.partition("t", 0).isr.len() == 3);
    cluster.world().isolate(1, base::Duration::from_secs(20));
    cluster.write("t", ("missed", None));
    cluster.stop(0);
    cluster.stop(2);
    cluster.wait_until("node 1 returns", |it| is_unfenced(it, 1));
    assert_eq!(time_to_leader(&mut cluster), None);
}

// Tests configs (broker): corelane.unclean.recovery.timeout.ms
#[test]
fn a_crashed_last_leader_waits_a_limited_time_for_the_other_replicas() {
    for ms in [2_000, 20_000] {
        let timeout = ms.to_string();
        let properties = [("corelane.unclean.recovery.timeout.ms", &*timeout)];
        let mut cluster = with_stale_replica(&properties, UNSYNCED);
        crash_the_isr(&mut cluster, Crash::Kill);
        start(&mut cluster, &[1, 2]);
        assert_within(time_to_leader(&mut cluster).unwrap(), ms - 200..=ms + 200, ms);
        assert_elected_with_all_records(&mut cluster, 2);
    }
}

#[test]
fn reports_take_several_heartbeats_if_many_partitions_are_offline() {
    let mut cluster = Cluster::with_brokers(3, &[]);
    cluster.create_partitions("t", &[&[0, 1][..]; 600], &[]);
    cluster.run_ms(2_000);
    cluster.stop(1);
    cluster.stop(0);
    start(&mut cluster, &[0]);
    let are_led = |it: &mut Cluster| (0..600).all(|index| it.partition("t", index).leader.0 == 1);
    assert!(cluster.time_until(1_500, 50, are_led).is_some());
}

fn delete_records(cluster: &mut Cluster, offset: i64) {
    let partitions = vec![DeleteRecordsPartition { offset, ..Default::default() }];
    let topics = vec![DeleteRecordsTopic { name: "t".into(), partitions, ..Default::default() }];
    let request = DeleteRecordsRequest { topics, timeout_ms: 1_000, ..Default::default() };
    cluster.call(cluster.leader("t", 0), &request);
    assert_eq!(cluster.list_offset("t", -2), offset);
}

#[test]
fn a_last_leader_that_has_deleted_its_records_wins_over_a_longer_log_that_has_diverged() {
    let mut cluster = with_stale_replica(&[], &[("unclean.leader.election.enable", "true")]);
    [1, 2].into_iter().for_each(|node| cluster.stop(node));
    start(&mut cluster, &[0]);
    assert!(time_to_leader(&mut cluster).is_some());
    cluster.alter(Entity::Topic("t"), &[("unclean.leader.election.enable", "false")]);
    assert_eq!(cluster.write("t", ("new", None)), 1);
    delete_records(&mut cluster, 2);
    cluster.run_ms(61_000);
    cluster.kill(0);
    start(&mut cluster, &[0, 1, 2]);
    assert!(time_to_leader(&mut cluster).is_some());
    cluster.wait_until("they are in sync", |it| it.partition("t", 0).isr.len() == 3);
    assert_eq!(cluster.list_offset("t", -1), 2);
}

#[test]
fn a_restarted_leader_whose_recovery_has_emptied_its_log_does_not_win_by_its_epoch() {
    let mut cluster = Cluster::with_brokers(4, &[]);
    cluster.create_topic("t", &[1, 2], &[]);
    (0..3).for_each(|_| _ = cluster.write("t", ("a", None)));
    delete_records(&mut cluster, 1);
    cluster.run_ms(61_000);
    cluster.stop(1);
    cluster.run_ms(5_000);
    // Without the controller, it finds itself as the leader when it returns.
    cluster.kill(CONTROLLER);
    cluster.kill(2);
    let segment = Path::new(FIRST_DIRECTORY).join("t-0/00000000000000000000.log");
    cluster.world().disk(2).flip_bit(&segment, 64);
    [CONTROLLER, 2].into_iter().for_each(|node| cluster.start(node));
    // Its next recovery must not find that epoch either.
    cluster.wait_until("it is deposed", |it| it.partition("t", 0).leader == NodeId::NONE);
    cluster.run_ms(3_000);
    cluster.kill(2);
    [1, 2].into_iter().for_each(|node| cluster.start(node));
    cluster.wait_until("they are in sync", |it| it.partition("t", 0).isr.len() == 2);
    assert_eq!(cluster.list_offset("t", -1), 3);
}
