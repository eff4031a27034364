//! The directories of a controller and two brokers. Broker 1 has found a missing and a corrupt
//! segment while broker 2 was down, and has written a damage marker for each.
//!
//! Only the markers reveal the damage. A start would notice a missing first segment or a corrupt
//! last batch by itself, so the damage is in the middle segment, before its last index entry.

use std::fs;

use blackbox::wire::Batch;
use blackbox::{Cluster, Target, await_that, segments, target};

use crate::damaged_replicas::{await_status, run};
use crate::upgrade::{PAST_MS, copy, fixture};

const NODES: [i32; 3] = [101, 1, 2];
/// Each topic is named after the marker that its log has on broker 1.
const TOPICS: [&str; 2] = ["missing", "corrupt"];
/// Records are a second apart, so a segment holds ten.
const TOPIC_CONFIGS: [(&str, &str); 3] =
    [("segment.ms", "9500"), ("retention.ms", "-1"), ("index.interval.bytes", "1")];
const RECORDS: i64 = 30;

#[test]
fn the_damage_that_release_0_5_0_found_is_repaired() {
    if target() == Target::Kafka {
        return;
    }
    let mut cluster = Cluster::prepare(1, 2, &[("corelane.log.scrub.rate", "0")]);
    for id in NODES {
        copy(&fixture("format-4-0.5.0-damage").join(id.to_string()), &cluster.node(id).data());
    }
    cluster.node(101).start_and_wait();
    cluster.node(1).start_and_wait();
    await_status(&mut cluster, "broker 1 has 2 partitions with a damaged log");
    cluster.node(2).start_and_wait();
    await_status(&mut cluster, "healthy");
    for topic in TOPICS {
        assert_eq!(cluster.client().read_values(topic, 0), Vec::from_iter((0..RECORDS).map(value)));
        cluster.assert_identical_replicas(topic, 0);
    }
}

#[test]
#[ignore = "writes tests/blackbox/fixtures/new-damage with the binary under test"]
fn write_damage_fixture() {
    let mut cluster = Cluster::start(1, 2, &[("metadata.max.idle.interval.ms", "0")]);
    TOPICS.iter().for_each(|topic| fill(&cluster, topic));
    cluster.node(2).stop();
    cluster.node(1).stop();
    let logs = TOPICS.map(|topic| cluster.node(1).data().join(format!("{topic}-0")));
    fs::remove_file(&segments(&logs[0])[1]).expect("a segment");
    let corrupt = &segments(&logs[1])[1];
    let mut bytes = fs::read(corrupt).expect("a segment");
    let value = bytes.windows(8).position(|it| it == b"value-12").expect("the record");
    bytes[value] ^= 1;
    fs::write(corrupt, bytes).expect("writing");

    cluster.node(1).start_and_wait();
    // The command fails for broker 2, which is down.
    assert!(run(&mut cluster, "cluster repair --topic corrupt").stdout.contains("checking"));
    for (log, topic) in logs.iter().zip(TOPICS) {
        await_that("the log has its marker", || {
            let mut files = fs::read_dir(log).expect("the log exists").flatten();
            files.any(|it| it.file_name().to_string_lossy().ends_with(&format!(".{topic}.deleted")))
        });
    }
    cluster.node(1).stop();
    cluster.node(101).stop();
    let directory = fixture("new-damage");
    fs::create_dir(&directory).expect("a new directory");
    for id in NODES {
        copy(&cluster.node(id).data(), &directory.join(id.to_string()));
    }
}

fn fill(cluster: &Cluster, topic: &str) {
    let client = cluster.client();
    client.create_assigned_topic(topic, &[&[1, 2]], &TOPIC_CONFIGS);
    for number in 0..RECORDS {
        let (values, timestamp) = (vec![value(number).into()], PAST_MS + 1_000 * number);
        let batch = Batch { values, timestamp, ..Batch::default() };
        let offset = client.on_leader(topic, 0, |it| it.produce(topic, 0, batch.encode().into()));
        assert_eq!(offset, number);
    }
}

fn value(number: i64) -> String {
    format!("value-{number}")
}
