//! Objects that no topic reads stay until the operator asks for their deletion. These tests need
//! Corelane, because they use its commands.

use std::fs;
use std::process::Command;

use blackbox::{Broker, CLUSTER_ID, Running, Target, await_that, target};
use serde_json::Value;

use super::fixture::{
    PROMPT, TOPIC_CONFIGS, Tiered, assert_consecutive, await_one_segment, batch, builder,
    served_bucket, timestamp,
};
use super::restore::{restore, run};

/// The only row of `topic orphans`, as its topic id and its cause, offsets and segments.
fn only_orphan(node: &Broker) -> (String, String) {
    let listing = run(node, "topic orphans --json").ok().stdout;
    let listing: Value = serde_json::from_str(&listing).expect("JSON");
    let [row] = &listing["orphans"].as_array().expect("a list")[..] else { panic!("{listing}") };
    let summary =
        ["cause", "start_offset", "end_offset", "segments"].map(|key| row[key].to_string());
    (row["topic_id"].as_str().expect("an id").to_owned(), summary.join(" "))
}

#[test]
fn restored_metadata_that_lacks_a_topic_deletes_none_of_its_objects() {
    if target() == Target::Kafka {
        return;
    }
    let (bucket, s3) = served_bucket();
    let single = [
        ("rlmm.config.remote.log.metadata.topic.replication.factor", "1"),
        ("rlmm.config.remote.log.metadata.topic.min.isr", "1"),
    ];
    let mut node = Broker::start(&s3.settings().with(PROMPT).with(&single).pairs());
    node.client().partitions("__remote_log_metadata");
    node.stop();
    let (metadata, copy) = (node.data().join("__cluster_metadata-0"), node.path("copy"));
    Running::start(Command::new("cp").arg("-R").arg(&metadata).arg(&copy)).finish().ok();
    node.start_and_wait();
    let client = node.client();
    client.create_topic("t", 1, TOPIC_CONFIGS);
    for first in (0..2_500).step_by(100) {
        let records = batch(builder(), first, timestamp);
        client.on_leader("t", 0, |leader| leader.produce("t", 0, records.bytes().clone()));
    }
    await_that("two segments are copied", || bucket.objects("t-").len() == 6);
    await_one_segment(&node, "t", 0);

    node.stop();
    fs::remove_dir_all(&metadata).unwrap();
    fs::rename(&copy, &metadata).unwrap();
    node.start_and_wait();
    node.await_log("keeping the remote segments of unknown topics");
    let (id, summary) = only_orphan(&node);
    assert_eq!(summary, r#""unknown_topic" 0 2000 2"#);
    run(&node, &format!("topic orphans --delete {id}")).fails().says("pass --yes");
    run(&node, &format!("topic orphans --delete {CLUSTER_ID} --yes")).fails().says("no orphaned");
    restore(&node, "t --as back -p 1").ok();
    assert_eq!(assert_consecutive(&node.client().read("back", 0), 0), 2_000);

    run(&node, &format!("topic orphans --delete {id} --yes")).ok().says("requested");
    await_that("the orphans are deleted", || bucket.objects("t-").is_empty());
    assert_eq!(bucket.objects("back-").len(), 6);
}

#[test]
fn a_sole_replica_that_lost_its_disk_keeps_the_earlier_history() {
    if target() == Target::Kafka {
        return;
    }
    let mut tiered = Tiered::start(&[]);
    tiered.create_filled("t", &[&[3]]);
    let node = tiered.cluster.node(3);
    node.stop();
    for entry in fs::read_dir(node.data()).unwrap().map(Result::unwrap) {
        if entry.file_name() == "t-0" {
            fs::remove_dir_all(entry.path()).unwrap();
        } else if entry.file_name().to_string_lossy().ends_with("-checkpoint") {
            fs::remove_file(entry.path()).unwrap();
        }
    }
    node.start_and_wait();
    node.await_log("keeping remote segments that this log lacks");
    tiered.append("t", 0, 0..1_100);
    tiered.await_remote_segments("t", &[0, 0, 1_000, 2_000]);
    tiered.await_tiered("t");

    let node = tiered.cluster.node(1);
    let line = "t --as back -p 1 -r 1";
    restore(node, line).fails().says("offsets 0 to 999 in 1 segment").says("0 to 2999 in 3");
    restore(node, &format!("{line} --history oldest")).ok().says("It is left out");
    tiered.assert_readable("back", 0, 0..3_000);

    let node = tiered.cluster.node(1);
    let (id, summary) = only_orphan(node);
    assert_eq!(summary, r#""other_history" 0 3000 3"#);
    run(node, &format!("topic orphans --delete {id} --yes")).ok();
    tiered.await_remote_segments("t", &[0]);
    tiered.assert_readable("t", 0, 0..1_100);
}
