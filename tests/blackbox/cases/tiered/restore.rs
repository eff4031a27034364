//! `corelane topic restore` after the loss of a cluster.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use blackbox::{Broker, Cluster, Finished, Running, Target, await_that, corelane, target};
use client::ErrorKind;
use harness::Bucket;
use protocol::ErrorCode;

use super::fixture::{
    LATEST_TIERED, PROMPT, TOPIC_CONFIGS, Tiered, await_one_segment, batch, builder, interleaved,
    list_offset, plugin_settings, timestamp,
};

#[test]
fn a_destroyed_cluster_is_restored_from_its_bucket() {
    if target() == Target::Kafka {
        return;
    }
    let mut tiered = Tiered::start(&[]);
    tiered.create_filled("t", &[&[1, 2, 3], &[2, 3, 1]]);
    // Partition 0 gets a second epoch, and partition 1 a log start within a segment.
    run(tiered.cluster.node(2), "topic trim t -p 1 --before-offset 1500 --yes").ok();
    tiered.cluster.node(1).stop();
    (0..2).for_each(|partition| tiered.append("t", partition, 3_500..4_100));
    tiered.await_remote_segments("t", &[0, 1_000, 2_000, 3_000, 1_000, 2_000, 3_000]);
    tiered.await_tiered("t");
    (2..=3).for_each(|id| tiered.cluster.node(id).kill());
    let source = contents(&tiered.bucket);

    // All records are older than the new cluster's retention.
    let settings = tiered.s3.settings().with(PROMPT).with(&[("log.retention.ms", "60000")]);
    let settings = settings.with(&[("corelane.shards", "2"), ("min.insync.replicas", "2")]);
    tiered.cluster = Cluster::start_combined(3, &settings.pairs());
    tiered.client = tiered.cluster.client();
    tiered.client.await_brokers(3);
    let line = "t -p 3 -r 3 -c segment.bytes=1048576 -c local.retention.bytes=1";
    let node = tiered.cluster.node(1);
    let planned = r#""partition":1,"start_offset":1500,"end_offset":4000,"segments":3"#;
    restore(node, &format!("{line} --dry-run --json")).ok().says(planned);
    restore(node, "t -p 1").fails().says("the bucket has 2 partitions");
    run(node, "cluster config --set corelane.topic.policy.p=topics=t;deny=trim").ok();
    restore(node, line).fails().says("'p' denies trimming");
    run(node, "cluster config --delete corelane.topic.policy.p").ok();
    run(node, "topic describe t").fails().says("does not exist");
    use_another_store(node, line);
    interrupt(&mut tiered, line, &source);
    restore(tiered.cluster.node(1), line).ok().says("restored");
    restore(tiered.cluster.node(1), line).fails().says("exists; choose another name");

    run(tiered.cluster.node(1), "topic trim __remote_log_metadata --all -y").fails().says("tiered");

    // Each replica can lead at once, and the log goes on into both tiers.
    let leader = tiered.client.partitions("t")[0].leader;
    tiered.cluster.node(leader).stop();
    for (partition, start, end) in [(0, 0, 4_000), (1, 1_500, 4_000), (2, 0, 0)] {
        tiered.append("t", partition, end..end + 1_100);
        await_one_segment(tiered.cluster.node(leader % 3 + 1), "t", partition);
        tiered.assert_readable("t", partition, start..end + 1_100);
    }
    assert!(tiered.client.read("t", 0).iter().all(|it| it.timestamp == timestamp(it.offset)));
    assert_eq!(list_offset(&tiered.client, "t", 0, timestamp(2_555)), 2_555);

    tiered.client.delete_topic("t");
    await_that("the copies are deleted", || tiered.objects("t").len() <= source.len());
    assert!(contents(&tiered.bucket) == source, "the source objects have changed");
}

mod campaign {
    #[test]
    #[ignore = "a campaign"]
    fn tiered_restore_into_another_bucket() {
        super::restore_transactions(blackbox::Target::Corelane);
    }

    #[test]
    #[ignore = "a campaign"]
    fn tiered_restore_between_kafka_clusters() {
        super::restore_transactions(blackbox::Target::Kafka);
    }
}

/// A restore into a store that the brokers do not use ends after one copy, and removes it.
fn use_another_store(node: &Broker, line: &str) {
    let other = Bucket::create(&std::env::temp_dir()).expect("a bucket");
    let file = other.path().with_extension("properties");
    fs::write(&file, format!("rsm.config.storage.root={}", other.path().display()))
        .expect("a file");
    let (file, source) = (file.display(), node.properties_file());
    let stores = format!("--server-config {file} --source-config {}", source.display());
    let failed = run(node, &format!("topic restore {line} {stores}")).fails();
    failed.says("cannot read the first copy");
    assert_eq!(other.objects(""), [""; 0].map(PathBuf::from));
}

/// Lets a restore fail at the last segment, and replaces a leader of the unfinished topic.
fn interrupt(tiered: &mut Tiered, line: &str, source: &[(PathBuf, Vec<u8>)]) {
    let is_log = |path: &PathBuf| path.extension().is_some_and(|it| it == "log");
    let (path, content) = source.iter().rfind(|it| is_log(&it.0)).expect("a segment");
    fs::write(path, [&content[..content.len() - 1], b"!"].concat()).expect("damaging it");
    tiered.s3.await_changed_files();
    restore(tiered.cluster.node(1), line).fails().says("offset 3900 fails its checksum");
    fs::write(path, content).expect("repairing it");
    tiered.s3.await_changed_files();

    let leader = tiered.client.partitions("t")[1].leader;
    tiered.cluster.node(leader).stop();
    tiered.cluster.node(leader).launch();
    tiered.client.await_full_isrs();
    let records = batch(builder(), 0, timestamp);
    let refused = tiered.client.on_leader("t", 1, |leader| {
        assert_eq!(leader.list_offset("t", 1, client::requests::LATEST)?, 0);
        Ok(leader.produce("t", 1, records.bytes().clone()).map_err(|it| it.kind()))
    });
    assert_eq!(refused, Err(ErrorKind::Kafka(ErrorCode::MESSAGE_TOO_LARGE)));
}

/// Both buckets are compressed, and encrypted with different keys.
fn restore_transactions(writer: Target) {
    let single = [
        ("rlmm.config.remote.log.metadata.topic.replication.factor", "1"),
        ("rlmm.config.remote.log.metadata.topic.min.isr", "1"),
        ("transaction.state.log.num.partitions", "1"),
        ("rsm.config.compression.enabled", "true"),
    ];
    let start = |program| {
        let bucket = Bucket::create(&std::env::temp_dir()).expect("a bucket");
        let store =
            if writer == Target::Kafka { plugin_settings(&bucket) } else { bucket.settings() };
        let keys = bucket.generate_keys().expect("keys");
        let mut node =
            Broker::prepare(&store.with(&keys.pairs()).with(PROMPT).with(&single).pairs());
        node.set_program(program);
        node.format(&format!("--cluster-id {}", blackbox::CLUSTER_ID)).ok();
        node.start_and_wait();
        (bucket, node)
    };
    let (_old_bucket, mut old) = start(writer);
    old.client().create_topic("t", 1, TOPIC_CONFIGS);
    // The third segment has an abort marker, and ends within a transaction of each producer.
    interleaved(&old, "t write 0 3500");
    await_one_segment(&old, "t", 0);
    old.kill();

    let (_new_bucket, mut new) = start(Target::Corelane);
    let line = format!("t --as u --json --source-config {}", old.properties_file().display());
    restore(&new, &line).ok().says(r#""aborted_transactions":2"#);
    // These producers get the old producers' ids.
    interleaved(&new, "u write 3000 3250");
    interleaved(&new, "u read").prints("0..3250 [1] times, 0 others");
    if writer == Target::Kafka {
        new.stop();
        new.set_program(writer);
        new.start_and_wait();
        await_that("Kafka has the metadata", || {
            list_offset(&new.client(), "u", 0, LATEST_TIERED) > 0
        });
        interleaved(&new, "u read").prints("0..3250 [1] times, 0 others");
    }
}

pub(super) fn restore(node: &Broker, line: &str) -> Finished {
    run(node, &format!("topic restore {line} --server-config {}", node.properties_file().display()))
}

pub(super) fn run(node: &Broker, line: &str) -> Finished {
    let mut command = Command::new(corelane());
    Running::start(command.args(line.split(' ')).args(["-b", &node.address()])).finish()
}

fn contents(bucket: &Bucket) -> Vec<(PathBuf, Vec<u8>)> {
    let read = |path: PathBuf| (path.clone(), fs::read(path).expect("an object"));
    bucket.objects("t-").into_iter().map(read).collect()
}
