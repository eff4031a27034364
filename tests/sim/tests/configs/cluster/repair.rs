//! The repair of damaged replicas, and who leads meanwhile.

use std::ops::Range;
use std::path::{Path, PathBuf};

use protocol::ElectLeadersRequest;
use sim::node::FIRST_DIRECTORY;
use sim::scripted::{Cluster, Configs, Entity};
use telemetry::NodeReport;

/// A segment has three records.
const SEGMENTS: (&str, &str) = ("internal.segment.bytes", "1000000");
const RECORDS: usize = 12;
/// Three segments take 40 s.
const SLOW: (&str, &str) = ("corelane.cold.read.min.rate", "65536");

fn fill(cluster: &mut Cluster, topic: &str, replicas: &[usize], configs: Configs<'_>) {
    cluster.create_topic(topic, replicas, &[&[SEGMENTS], configs].concat());
    for key in 0..RECORDS {
        cluster.write(topic, (&format!("{key:02}"), Some(&vec![7; 300_000])));
    }
}

fn segment(topic: &str, index: usize) -> PathBuf {
    Path::new(FIRST_DIRECTORY).join(format!("{topic}-0/{:020}.log", 3 * index))
}

fn remove(cluster: &mut Cluster, node: usize, topic: &str, segments: Range<usize>) {
    segments.for_each(|index| cluster.world().disk(node).uninstall(&segment(topic, index)));
}

fn records(cluster: &mut Cluster, node: usize, topic: &str) -> usize {
    cluster.files(node, &format!("{topic}-0"), ".log").iter().map(|it| it.1 / 300_000).sum()
}

fn await_isr(cluster: &mut Cluster, topic: &str, size: usize) {
    cluster.wait_until("they are in sync", |it| it.partition(topic, 0).isr.len() == size);
}

#[test]
fn an_incomplete_replica_stays_out_of_the_isr_until_it_is_restored_or_needed() {
    for is_needed in [false, true] {
        let mut cluster = Cluster::with_brokers(3, &[SLOW]);
        fill(&mut cluster, "t", &[0, 1, 2], &[]);
        cluster.stop(0);
        remove(&mut cluster, 0, "t", 0..3);
        cluster.start(0);
        cluster.run_ms(5_000);
        if is_needed {
            cluster.stop(2);
        }
        cluster.wait_until("it joins", |it| it.partition("t", 0).isr.iter().any(|id| id.0 == 1));
        assert_eq!(records(&mut cluster, 0, "t") < RECORDS, is_needed);
    }
}

// Tests configs (broker): corelane.log.repair.rate
#[test]
fn repairs_have_their_own_rate_or_else_that_of_cold_readers() {
    let own = |rate| ("corelane.log.repair.rate", rate);
    for (configs, is_slow) in
        [(&[SLOW][..], true), (&[own("65536")], true), (&[SLOW, own("100000000")], false)]
    {
        let mut cluster = Cluster::with_brokers(2, configs);
        fill(&mut cluster, "t", &[0, 1], &[]);
        cluster.stop(0);
        remove(&mut cluster, 0, "t", 0..3);
        cluster.start(0);
        let time = cluster.time_until(10_000, 500, |it| records(it, 0, "t") == RECORDS);
        assert_eq!(time.is_none(), is_slow, "{configs:?}");
    }
}

#[test]
fn an_elected_replica_hands_over_while_other_logs_are_being_repaired() {
    let (mut cluster, topics) = (Cluster::with_brokers(2, &[SLOW]), ["a", "b", "c"]);
    topics.iter().for_each(|topic| fill(&mut cluster, topic, &[0, 1], &[]));
    cluster.stop(0);
    topics.iter().for_each(|topic| remove(&mut cluster, 0, topic, 0..3));
    cluster.start(0);
    topics.iter().for_each(|topic| await_isr(&mut cluster, topic, 2));
    let epochs = topics.map(|topic| cluster.partition(topic, 0).leader_epoch.0);
    cluster.call(1, &ElectLeadersRequest { topic_partitions: None, ..Default::default() });
    // A short repair would end without a handover.
    cluster.run_ms(3_000);
    let after = topics.map(|it| (cluster.leader(it, 0), cluster.partition(it, 0).leader_epoch.0));
    assert_eq!(after, epochs.map(|epoch| (1, epoch + 2)));
}

#[test]
fn the_unnoticed_gap_of_one_compacted_replica_is_not_copied() {
    for lost in [1..2, 1..3] {
        let mut cluster = Cluster::with_brokers(3, &[("log.cleaner.enable", "false")]);
        fill(&mut cluster, "t", &[0, 1, 2], &[("cleanup.policy", "compact")]);
        cluster.stop(1);
        for extension in ["log", "index", "timeindex", "snapshot"] {
            cluster.world().disk(1).uninstall(&segment("t", 1).with_extension(extension));
        }
        cluster.start(1);
        await_isr(&mut cluster, "t", 3);
        cluster.stop(0);
        assert_eq!(cluster.leader("t", 0), 1);
        remove(&mut cluster, 0, "t", lost);
        cluster.start(0);
        cluster.wait_until("it is complete", |it| records(it, 0, "t") == RECORDS);
    }
}

#[test]
fn the_batches_before_a_corrupt_one_of_the_only_other_replica_are_restored() {
    let mut cluster = Cluster::with_brokers(2, &[]);
    fill(&mut cluster, "t", &[0, 1], &[]);
    cluster.stop(0);
    remove(&mut cluster, 0, "t", 0..1);
    cluster.world().disk(1).flip_bit(&segment("t", 0), 700_000);
    cluster.start(0);
    cluster.wait_until("only that one is missing", |it| records(it, 0, "t") == RECORDS - 1);
}

#[test]
fn missing_records_count_as_lost_unless_another_replica_has_deleted_them() {
    for (has_expired, lost) in [(false, 3), (true, 0)] {
        let configs =
            [("log.retention.check.interval.ms", "100"), ("log.initial.task.delay.ms", "0")];
        let mut cluster = Cluster::with_brokers(3, &configs);
        fill(&mut cluster, "t", &[0, 1, 2], &[]);
        cluster.stop(1);
        if has_expired {
            remove(&mut cluster, 1, "t", 0..2);
            cluster.alter(Entity::Topic("t"), &[("retention.bytes", "2500000")]);
            cluster.wait_until("a segment expires", |it| it.list_offset("t", -2) == 3);
        } else {
            [0, 2].into_iter().for_each(|node| cluster.stop(node));
            (0..3).for_each(|node| remove(&mut cluster, node, "t", 1..2));
            [0, 2].into_iter().for_each(|node| cluster.start(node));
        }
        cluster.start(1);
        cluster.run_ms(20_000);
        // The replica that asks first counts the loss. A later one copies the gap.
        let counts = [0, 1, 2].map(|it| NodeReport::new(cluster.world().reports(it)).replicas());
        let counts = counts.map(|it| (it.damaged, it.lost_offsets));
        assert_eq!(counts.into_iter().max(), Some((0, lost)), "{counts:?}");
        assert_eq!(records(&mut cluster, 1, "t"), RECORDS - 3);
    }
}
