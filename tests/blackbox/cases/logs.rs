//! ListOffsets, DeleteRecords, DescribeLogDirs, and log files as `kafka-dump-log` reads them.

use std::fs;
use std::path::PathBuf;

use blackbox::{Broker, await_that};

#[test]
fn list_offsets_reflects_timestamps_and_delete_records() {
    let broker = Broker::shared();
    broker.client().create_topic_with_values("logs-offsets", &["a", "b", "c"]);
    let check = |time: &str, offset: &str| {
        broker
            .tool(&format!("get-offsets --topic logs-offsets --time {time}"))
            .ok()
            .prints(&format!("logs-offsets:0:{offset}"));
    };
    check("latest", "3");
    check("earliest", "0");
    check("-1", "3");
    // Several records may share the highest timestamp.
    check("max-timestamp", "*");
    check("1000", "0");
    broker.tool("get-offsets --topic logs-offsets --time 99999999999999").ok().prints("");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let list = dir.path().join("delete.json");
    let text = r#"{"partitions":[{"topic":"logs-offsets","partition":0,"offset":2}],"version":1}"#;
    fs::write(&list, text).expect("writing a list");
    broker
        .tool(&format!("delete-records --offset-json-file {}", list.display()))
        .ok()
        .says("partition: logs-offsets-0\tlow_watermark: 2");
    check("earliest", "2");
    broker
        .tool("console-consumer --topic logs-offsets --from-beginning --max-messages 1")
        .ok()
        .prints("c");
    let too_far = text.replace("\"offset\":2", "\"offset\":9");
    fs::write(&list, too_far).expect("writing a list");
    broker
        .tool(&format!("delete-records --offset-json-file {}", list.display()))
        .says("OffsetOutOfRangeException");
}

#[test]
fn delete_records_is_allowed_with_an_empty_cleanup_policy() {
    let client = Broker::shared().client();
    client.create_topic("logs-no-policy", 1, &[("cleanup.policy", "")]);
    client.produce("logs-no-policy", 0, &["a", "b", "c"]);
    assert_eq!(client.delete_records("logs-no-policy", 0, 2), 2);
    assert_eq!(client.read_values("logs-no-policy", 0), ["c"]);
}

#[test]
fn delete_records_rejects_compacted_and_internal_topics() {
    let broker = Broker::shared();
    broker.client().create_topic("logs-kept", 1, &[("cleanup.policy", "compact")]);
    let dir = tempfile::tempdir().expect("a temporary directory");
    let list = dir.path().join("delete.json");
    let assert_rejected = |topic: &str, partition: i32, message: &str| {
        let text = format!(
            r#"{{"version":1,"partitions":
                [{{"topic":"{topic}","partition":{partition},"offset":0}}]}}"#
        );
        fs::write(&list, text).expect("writing a list");
        let delete = format!("delete-records --offset-json-file {}", list.display());
        broker.tool(&delete).says(message);
    };
    assert_rejected("logs-kept", 0, "PolicyViolationException");
    // A commit creates the offsets topic.
    broker.client().commit_offset("logs", "logs-kept", 0, 0);
    assert_rejected("__consumer_offsets", 0, "InvalidTopicException");
}

#[test]
fn describe_log_dirs_reports_partition_sizes() {
    let broker = Broker::shared();
    broker.client().create_topic_with_values("logs-sizes", &["a"]);
    broker.tool("log-dirs --describe --topic-list logs-sizes").ok().prints(
        "Querying brokers for log directories information\n\
         Received log directory information from brokers 1\n\
         {\"brokers\":[{\"broker\":1,\"logDirs\":[{\"partitions\":[{\"partition\":\
         \"logs-sizes-0\",\"size\":69,\"offsetLag\":0,\"isFuture\":false}],\"error\":null,\
         \"logDir\":\"*/data\"}]}],\"version\":1}",
    );
}

#[test]
fn files_of_a_partition_are_read_by_dump_log() {
    let mut broker = Broker::start(&[]);
    // The long linger time puts both records in one batch.
    let produce = "console-producer --topic dumped --timeout 60000 --reader-property \
                   parse.key=true --reader-property key.separator=:";
    broker.tool_with_input(produce, "k1:v1\nk2:v2\n").ok();
    broker
        .tool_with_input("console-producer --topic dumped --compression-codec lz4", "compressed\n")
        .ok();
    broker.stop();
    let log = broker.data().join("dumped-0/00000000000000000000.log");
    let dumped = broker
        .tool(&format!("dump-log --deep-iteration --print-data-log --files {}", log.display()))
        .ok();
    dumped
        .says("baseOffset: 0 lastOffset: 1 count: 2 baseSequence: 0 lastSequence: 1")
        .says("compresscodec: lz4")
        .says("isvalid: true")
        .says("key: k1 payload: v1")
        .says("key: k2 payload: v2")
        .says("payload: compressed");
}

#[test]
fn files_of_metadata_and_groups_are_read_by_dump_log() {
    let mut broker = Broker::start(&[]);
    broker.client().create_topic("dumped", 1, &[("retention.ms", "5000")]);
    broker.client().produce("dumped", 0, &["a"]);
    broker
        .tool(
            "console-consumer --topic dumped --group dumped-group --from-beginning \
             --max-messages 1",
        )
        .ok();
    broker.stop();
    let metadata = broker.data().join("__cluster_metadata-0/00000000000000000000.log");
    broker
        .tool(&format!("dump-log --cluster-metadata-decoder --files {}", metadata.display()))
        .ok()
        .says("LeaderChange: {\"version\":0,\"leaderId\":1,\"voters\":[{\"voterId\":1}]")
        .says("{\"name\":\"metadata.version\",\"featureLevel\":33}")
        .says("\"type\":\"REGISTER_BROKER_RECORD\"")
        .says("\"type\":\"TOPIC_RECORD\",\"version\":0,\"data\":{\"name\":\"dumped\"")
        .says("\"resourceName\":\"dumped\",\"name\":\"retention.ms\",\"value\":\"5000\"");
    let logs = fs::read_dir(broker.data()).expect("listing");
    let offsets: Vec<String> = logs
        .map(|entry| entry.expect("a directory entry").path())
        .filter(|path| path.to_string_lossy().contains("__consumer_offsets-"))
        .map(|path| path.join("00000000000000000000.log").display().to_string())
        .collect();
    broker
        .tool(&format!("dump-log --offsets-decoder --files {}", offsets.join(",")))
        .ok()
        .says("key: {\"type\":\"2\",\"data\":{\"group\":\"dumped-group\"}}")
        .says("\"data\":{\"group\":\"dumped-group\",\"topic\":\"dumped\",\"partition\":0}}")
        .says("{\"version\":\"4\",\"data\":{\"offset\":1,\"leaderEpoch\":0");
}

/// The metadata snapshots other than the bootstrap one, oldest first.
fn snapshots(broker: &Broker) -> Vec<PathBuf> {
    let dir = fs::read_dir(broker.data().join("__cluster_metadata-0")).expect("listing");
    let paths = dir.map(|entry| entry.expect("a directory entry").path());
    let first = "00000000000000000000-0000000000.checkpoint";
    let is_snapshot = |path: &PathBuf| {
        path.extension().is_some_and(|it| it == "checkpoint") && !path.ends_with(first)
    };
    let mut paths: Vec<PathBuf> = paths.filter(is_snapshot).collect();
    paths.sort();
    paths
}

#[test]
fn metadata_snapshots_are_written_and_loaded() {
    let mut broker = Broker::start(&[("metadata.log.max.record.bytes.between.snapshots", "1000")]);
    broker.client().create_topic("snapped", 1, &[("retention.ms", "5000")]);
    // The next snapshot may have started before the topic existed, so wait for two.
    let before = snapshots(&broker).len();
    let mut numbers = 0..;
    await_that("two snapshots", || {
        let number = numbers.next().expect("an unbounded range");
        broker.client().create_topic(&format!("more-{number}"), 20, &[]);
        snapshots(&broker).len() >= before + 2
    });
    let newest = snapshots(&broker).pop().expect("a snapshot");
    broker.stop();
    broker
        .tool(&format!("dump-log --cluster-metadata-decoder --files {}", newest.display()))
        .ok()
        .says("SnapshotHeader")
        .says("{\"name\":\"metadata.version\",\"featureLevel\":33}")
        .says("\"type\":\"TOPIC_RECORD\",\"version\":0,\"data\":{\"name\":\"snapped\"")
        .says("\"resourceName\":\"snapped\",\"name\":\"retention.ms\",\"value\":\"5000\"")
        .says("SnapshotFooter");
    broker.start_and_wait();
    broker.tool("topics --describe --topic snapped").ok().says("retention.ms=5000");
    broker.tool("topics --describe --topic more-0").ok().says("PartitionCount: 20");
}
