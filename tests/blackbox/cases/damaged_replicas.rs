//! Replicas with corrupt or missing segments are repaired from the others (`docs/recovery.md`).

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;

use blackbox::{Cluster, Finished, Running, Target, await_that, corelane, free_port, segments};

const DAMAGED: &str = "the log is damaged";
/// Each record gets a segment.
const CONFIGS: [(&str, &str); 2] = [("segment.bytes", "1048576"), ("min.insync.replicas", "2")];

#[test]
fn removed_segments_are_restored_and_no_other_replica_drops_them() {
    let mut cluster = Cluster::start(1, 2, &[]);
    let cases = [("leading", 0..2), ("middle", 1..3), ("all", 0..4), ("both", 0..2), ("gap", 1..3)];
    cases.iter().for_each(|(topic, _)| fill(&cluster, topic));
    // The last leader returns first, and so leads what it can before the other has started.
    cluster.node(2).stop();
    cluster.node(1).stop();
    for (topic, removed) in cases.clone() {
        files(&mut cluster, 1, topic)[removed].iter().for_each(|it| fs::remove_file(it).unwrap());
    }
    fs::remove_file(&files(&mut cluster, 2, "both")[0]).unwrap();
    fs::remove_file(&files(&mut cluster, 2, "gap")[2]).unwrap();
    cluster.node(1).start_and_wait();
    await_status(&mut cluster, "broker 1 has 5 partitions with a damaged log");
    cluster.node(2).start_and_wait();

    await_status(&mut cluster, "healthy");
    for (topic, _) in cases {
        let mut expected = values().to_vec();
        match topic {
            "both" => _ = expected.remove(0),
            "gap" => _ = expected.remove(2),
            _ => {}
        }
        assert!(cluster.client().read_values(topic, 0) == expected, "{topic}");
        cluster.assert_identical_replicas(topic, 0);
    }
    // The replica that asks first reports the loss.
    let logs = [1, 2].map(|id| cluster.node(id).log_text()).concat();
    assert!(logs.contains("no replica has these records partition=gap-0"), "{logs}");
}

#[test]
fn a_leader_with_a_flipped_bit_hands_over_and_is_repaired() {
    let mut cluster = Cluster::start(1, 3, &[]);
    let client = cluster.client();
    client.create_assigned_topic("orders", &[&[1, 2, 3]], &CONFIGS);
    cluster.node(3).stop();
    client.produce("orders", 0, &values());
    flip(&mut cluster, 1, "orders", 0);
    cluster.node(3).start_and_wait();

    cluster.node(1).await_log(DAMAGED);
    client.await_partitions("orders", |it| it.leader == 2 && it.isr.len() == 3);
    await_status(&mut cluster, "healthy");
    cluster.assert_identical_replicas("orders", 0);
    assert!(client.read_values("orders", 0) == values());

    // Nothing reads a follower's copy, so it takes the command to find these.
    flip(&mut cluster, 3, "orders", 3);
    fs::remove_file(&files(&mut cluster, 1, "orders")[1]).unwrap();
    run(&mut cluster, "cluster repair --broker 9").fails().says("has no replica");
    run(&mut cluster, "cluster repair --topic orders").ok().says("checking");
    await_that("the repairs end", || run(&mut cluster, "cluster repair --status").status.success());
    cluster.assert_identical_replicas("orders", 0);
    assert!(!cluster.node(2).log_text().contains(DAMAGED));
}

// Tests configs (broker): corelane.log.scrub.interval.ms corelane.log.scrub.rate
#[test]
fn the_scrub_finds_damage_and_the_only_copy_is_kept() {
    let mut cluster = Cluster::prepare(1, 2, &[("corelane.log.scrub.interval.ms", "100")]);
    let port = free_port();
    let listener = format!("corelane.admin.listener=127.0.0.1:{port}");
    cluster.node(1).edit_properties(|it| format!("{it}\n{listener}\n"));
    cluster.node(2).edit_properties(|it| format!("{it}\ncorelane.log.scrub.rate=0\n"));
    cluster.start_all();
    fill(&cluster, "orders");
    flip(&mut cluster, 2, "orders", 1);
    flip(&mut cluster, 1, "orders", 1);

    await_status(&mut cluster, "broker 1 has 1 partition with a damaged log: orders-0");
    await_that("the metrics show it", || {
        let (_, text) = crate::monitoring::get(port, "/metrics").unwrap_or_default();
        text.contains("corelane_damaged_replicas 1") && text.contains("replica_damages_total 1")
    });
    assert_eq!(cluster.client().produce("orders", 0, &["more"]), 4);
    cluster.assert_identical_replicas("orders", 0);
    assert!(!cluster.node(2).log_text().contains(DAMAGED));

    flip(&mut cluster, 2, "orders", 1);
    await_status(&mut cluster, "healthy");
    cluster.assert_identical_replicas("orders", 0);
}

#[test]
fn a_file_that_cannot_be_sent_or_compacted_is_restored_despite_client_quotas() {
    let mut cluster = Cluster::start(1, 2, &[("log.cleaner.backoff.ms", "100")]);
    let topics = ["removed", "short", "compacted"];
    topics.iter().for_each(|topic| fill(&cluster, topic));
    // A restart closes the files.
    cluster.node(1).stop();
    cluster.node(1).start_and_wait();
    await_status(&mut cluster, "healthy");
    await_that("the checks end", || run(&mut cluster, "cluster repair --status").status.success());
    run(&mut cluster, "cluster elect").ok();
    run(&mut cluster, "quota create --client-id broker-1-fetcher consumer_byte_rate=1").ok();
    for (repairs, topic) in (1..).zip(topics) {
        let file = &files(&mut cluster, 1, topic)[1];
        if topic == "short" { fs::write(file, "") } else { fs::remove_file(file) }.unwrap();
        if topic == "compacted" {
            run(&mut cluster, "topic alter compacted -y --set cleanup.policy=compact").ok();
            cluster.node(1).await_log("segment is uncleanable");
        } else {
            let read = run(&mut cluster, &format!("consume {topic} -e")).ok().stdout;
            assert!(read.lines().eq(values()), "{topic}");
        }
        await_that("it is found", || {
            cluster.node(1).log_text().matches(DAMAGED).count() == repairs
        });
        await_status(&mut cluster, "healthy");
    }
}

/// Follows "Skip a corrupt batch".
#[test]
fn a_consumer_stops_at_a_corrupt_batch_and_the_manual_skips_only_that() {
    let mut cluster = Cluster::start(1, 1, &[]);
    cluster.client().create_assigned_topic("orders", &[&[1]], &[]);
    cluster.client().produce("orders", 0, &["intact"]);
    cluster.client().produce("orders", 0, &values()[..1]);
    cluster.client().produce("orders", 0, &["later"]);
    flip(&mut cluster, 1, "orders", 0);
    assert_eq!(run(&mut cluster, "consume orders -e").fails().says("CRC").stdout, "intact\n");
    run(&mut cluster, "cluster repair --topic orders").ok();
    cluster.node(1).await_log("partition=orders-0 segment=0 from=1 ");

    let segment = files(&mut cluster, 1, "orders").remove(0);
    let dump = cluster.node(1).tool(&format!("dump-log --files {}", segment.display())).ok().stdout;
    let mut batches = dump.lines().skip_while(|it| !it.starts_with("baseOffset: 1 "));
    let valid = batches.find(|it| it.contains("isvalid: true")).expect("a later batch is intact");
    let offset = valid.split(' ').nth(1).expect("it has a base offset");
    let reset = "group reset readers --create -y --topic orders --partition 0 --to-offset";
    run(&mut cluster, &format!("{reset} {offset}")).ok();
    assert_eq!(run(&mut cluster, "consume orders -e -g readers").ok().stdout, "later\n");
}

mod campaign {
    use super::*;

    #[test]
    #[ignore = "a campaign"]
    fn repair_from_a_kafka_follower() {
        let mut cluster = Cluster::prepare(1, 2, &[]);
        cluster.node(101).set_program(Target::Kafka);
        cluster.node(2).set_program(Target::Kafka);
        cluster.start_all();
        fill(&cluster, "orders");
        flip(&mut cluster, 1, "orders", 1);
        run(&mut cluster, "cluster repair --broker 1").ok();
        cluster.node(1).await_log("repaired a segment");
        await_status(&mut cluster, "healthy");
        assert!(cluster.client().read_values("orders", 0) == values());
        run(&mut cluster, "cluster repair --broker 2").fails().says("needs Corelane 0.4");
    }
}

fn values() -> [String; 4] {
    ["a", "b", "c", "d"].map(|it| it.repeat(600_000))
}

fn fill(cluster: &Cluster, topic: &str) {
    cluster.client().create_assigned_topic(topic, &[&[1, 2]], &CONFIGS);
    cluster.client().produce(topic, 0, &values());
}

fn files(cluster: &mut Cluster, id: i32, topic: &str) -> Vec<PathBuf> {
    segments(&cluster.node(id).data().join(format!("{topic}-0")))
}

fn flip(cluster: &mut Cluster, id: i32, topic: &str, segment: usize) {
    let path = &files(cluster, id, topic)[segment];
    let byte = fs::read(path).expect("a segment")[5_000] ^ 1;
    let file = fs::File::options().write(true).open(path).expect("a segment");
    file.write_all_at(&[byte], 5_000).expect("writing");
}

pub(crate) fn run(cluster: &mut Cluster, line: &str) -> Finished {
    let mut command = Command::new(corelane());
    command.args(line.split(' ')).args(["--bootstrap-server", &cluster.node(1).address()]);
    Running::start(&mut command).finish()
}

#[track_caller]
pub(crate) fn await_status(cluster: &mut Cluster, text: &str) {
    await_that(text, || run(cluster, "cluster status").stdout.contains(text));
}
