//! Deleted and expired data is removed on time, whatever restarts come between.

use std::path::Path;

use protocol::{DeleteTopicsRequest, ErrorCode};
use sim::fault::Fault;
use sim::node::FIRST_DIRECTORY;
use sim::scripted::{Cluster, Configs, Entity};
use sim_driver::DirectoryFault;

const DELAY: Configs<'static> = &[("file.delete.delay.ms", "40000")];

pub(crate) fn delete_topic(cluster: &mut Cluster, node: usize, name: &str) {
    let request = DeleteTopicsRequest { topic_names: vec![name.into()], ..Default::default() };
    assert_eq!(cluster.call_version(node, 5, &request).responses[0].error_code, ErrorCode::NONE);
}

/// The `-delete` entries of a node's log directory.
pub(crate) fn deleted(cluster: &mut Cluster, node: usize) -> usize {
    let entries = cluster.world().disk(node).list(Path::new(FIRST_DIRECTORY)).expect("it exists");
    entries.iter().filter(|entry| entry.name.ends_with("-delete")).count()
}

/// Node 1 has a deleted log, whose topic had a shorter delay than the broker's.
fn with_deleted_log() -> Cluster {
    let mut cluster = Cluster::with_brokers(2, &[("log.segment.delete.delay.ms", "3600000")]);
    cluster.create_topic("t", &[1], DELAY);
    cluster.write("t", ("key", None));
    delete_topic(&mut cluster, 0, "t");
    cluster.wait_until("the log is renamed", |it| deleted(it, 1) == 1);
    cluster
}

#[test]
fn a_deleted_log_expires_by_the_time_of_its_deletion() {
    for (end, misses_creation) in
        [(Cluster::stop as fn(&mut Cluster, usize), true), (Cluster::kill, false)]
    {
        let mut cluster = with_deleted_log();
        let deleted_at = cluster.now();
        cluster.run_ms(15_000);
        end(&mut cluster, 1);
        if misses_creation {
            cluster.create_topic("other", &[0, 1], &[]);
        }
        cluster.start(1);
        cluster.wait_until("the log is removed", |it| deleted(it, 1) == 0);
        let elapsed_ms = cluster.ms_since(deleted_at);
        assert!((39_900..42_000).contains(&elapsed_ms), "{elapsed_ms}");
    }
}

#[test]
fn a_full_directory_does_not_keep_the_deleted_logs_of_an_earlier_process() {
    let mut cluster = with_deleted_log();
    cluster.stop(1);
    cluster.start(1);
    cluster.run_ms(5_000);
    assert_eq!(deleted(&mut cluster, 1), 1);
    let full = Fault::Directory(1, FIRST_DIRECTORY, Some(DirectoryFault::Full));
    cluster.runner.inject(full).expect("no node fails");
    assert!(cluster.wait_until("the log is removed", |it| deleted(it, 1) == 0) < 2_000);
}

#[test]
fn a_log_that_kafka_has_deleted_stays_for_the_brokers_delay() {
    let mut cluster = Cluster::with_brokers(2, &[("log.segment.delete.delay.ms", "20000")]);
    cluster.stop(1);
    let name = "t-0.0123456789ab4def8123456789abcdef-delete/00000000000000000000.log";
    cluster.world().disk(1).install(&Path::new(FIRST_DIRECTORY).join(name), b"");
    cluster.start(1);
    let elapsed_ms = cluster.wait_until("the log is removed", |it| deleted(it, 1) == 0);
    assert!((20_000..25_000).contains(&elapsed_ms), "{elapsed_ms}");
}

#[test]
fn a_segment_that_compaction_has_emptied_keeps_its_age_after_a_restart() {
    let checks = [("log.retention.check.interval.ms", "1000"), ("log.cleaner.backoff.ms", "1000")];
    let mut cluster = Cluster::with_brokers(2, &checks);
    cluster.create_topic("t", &[1], &[("internal.segment.bytes", "100")]);
    for key in ["same", "same", "other"] {
        cluster.write("t", (key, Some(b"value")));
    }
    cluster.run_ms(100_000);
    cluster.alter(Entity::Topic("t"), &[("cleanup.policy", "compact,delete")]);
    cluster.wait_until("the first segment is empty", |it| it.files(1, "t-0", ".log")[0].1 == 0);
    cluster.run_ms(1_000);
    cluster.stop(1);
    cluster.start(1);
    cluster.alter(Entity::Topic("t"), &[("retention.ms", "90000")]);
    let is_empty = |it: &mut Cluster| it.files(1, "t-0", ".log").iter().all(|file| file.1 == 0);
    assert!(cluster.wait_until("the records expire", is_empty) < 45_000);
}
