//! Log compaction.

use blackbox::{Broker, await_that};
use client::ConfigResource;

/// Compacts promptly at almost any dirty ratio.
const EAGER_CLEANER: [(&str, &str); 4] = [
    ("log.cleaner.backoff.ms", "100"),
    ("log.cleaner.min.cleanable.ratio", "0.01"),
    ("log.flush.offset.checkpoint.interval.ms", "200"),
    ("offsets.topic.num.partitions", "1"),
];
const CHECKPOINT: &str = "data/cleaner-offset-checkpoint";
/// Makes the console producer read `KEY:VALUE`. `NULL` is a tombstone.
const KEYED: &str = "--reader-property parse.key=true --reader-property key.separator=: \
                     --reader-property null.marker=NULL";
const PRINT_KEYS: &str =
    "--formatter-property print.key=true --formatter-property print.offset=true";

#[test]
fn compaction_keeps_the_latest_record_of_each_key() {
    let mut broker = Broker::start(&EAGER_CLEANER);
    broker.client().create_topic(
        "compacted",
        1,
        &[("cleanup.policy", "compact"), ("segment.ms", "1")],
    );
    let produce = format!("console-producer --topic compacted --compression-codec gzip {KEYED}");
    for lines in ["a:1\nb:1\nc:1\n", "a:2\nb:2\n", "a:3\n", "z:1\n"] {
        broker.tool_with_input(&produce, lines).ok();
    }
    broker.await_file_line(CHECKPOINT, "compacted 0 6");
    let consume = format!(
        "console-consumer --topic compacted --from-beginning --max-messages 4 {PRINT_KEYS}"
    );
    let newest = "Offset:2\tc\t1\nOffset:4\tb\t2\nOffset:5\ta\t3\nOffset:6\tz\t1";
    broker.tool(&consume).ok().prints(newest);
    broker.tool("get-offsets --topic compacted --time earliest").ok().prints("compacted:0:0");
    broker.kill();
    broker.start_and_wait();
    broker.tool(&consume).ok().prints(newest);
    // A compacted topic rejects records without a key.
    broker
        .tool_with_input("console-producer --topic compacted", "keyless\n")
        .says("InvalidRecordException")
        .says(" key ")
        .says("partition compacted-0");
    broker.stop();
    let log = broker.data().join("compacted-0/00000000000000000000.log");
    let dump = format!("dump-log --deep-iteration --print-data-log --files {}", log.display());
    broker.tool(&dump).ok().says("compresscodec: gzip").says("key: c payload: 1");
}

#[test]
fn compact_delete_removes_tombstones_and_expired_segments() {
    let settings = [&EAGER_CLEANER[..], &[("log.retention.check.interval.ms", "200")]].concat();
    let broker = Broker::start(&settings);
    broker.client().create_topic(
        "emptied",
        1,
        &[("cleanup.policy", "compact,delete"), ("segment.ms", "1"), ("delete.retention.ms", "0")],
    );
    let produce = format!("console-producer --topic emptied {KEYED}");
    let consume =
        format!("console-consumer --topic emptied --from-beginning --max-messages 3 {PRINT_KEYS}");
    for lines in ["a:1\nb:1\n", "a:NULL\n", "z:1\n"] {
        broker.tool_with_input(&produce, lines).ok();
    }
    broker.await_file_line(CHECKPOINT, "emptied 0 3");
    broker.tool(&consume).ok().prints("Offset:1\tb\t1\nOffset:2\ta\tnull\nOffset:3\tz\t1");
    // The next cleaner pass is past the tombstone's delete horizon.
    broker.tool_with_input(&produce, "z:2\n").ok();
    broker.await_file_line(CHECKPOINT, "emptied 0 4");
    broker.tool(&consume).ok().prints("Offset:1\tb\t1\nOffset:3\tz\t1\nOffset:4\tz\t2");
    let client = broker.client();
    client.alter_configs(ConfigResource::Topic("emptied"), &[("retention.ms", Some("1"))]);
    await_that("the log is empty", || client.start_offset("emptied", 0) == 5);
    broker.tool("get-offsets --topic emptied --time earliest").ok().prints("emptied:0:5");
}

#[test]
fn committed_offsets_survive_compaction() {
    let mut broker = Broker::start(&EAGER_CLEANER);
    broker.client().create_topic_with_values("read", &["a", "b", "c", "d", "e"]);
    let consume = "console-consumer --topic read --group kept --from-beginning --max-messages 1";
    broker.tool(consume).ok().prints("a");
    let offsets = ConfigResource::Topic("__consumer_offsets");
    broker.client().apply_configs(offsets, &[("segment.ms", Some("1"))]);
    broker.tool(consume).ok().prints("b");
    broker.tool(consume).ok().prints("c");
    broker.await_file_line(CHECKPOINT, "__consumer_offsets 0");
    for _ in 0..2 {
        broker.kill();
        broker.start_and_wait();
        broker
            .tool("consumer-groups --describe --group kept")
            .ok()
            .says("kept            read            0          3               5               2");
        broker.stop();
        broker.start_and_wait();
    }
    broker.tool(consume).ok().prints("d");
}
