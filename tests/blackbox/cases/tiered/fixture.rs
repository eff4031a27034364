//! A cluster with a bucket, and topics whose records and segments are known in advance.

use std::env;
use std::ops::Range;
use std::path::PathBuf;

use base::Offset;
use blackbox::wire::recent_timestamp;
use blackbox::{Broker, Cluster, Finished, Target, TestClient};
use blackbox::{await_that, quick_java, run_java, segments, target};
use client::Record;
use harness::{Bucket, Properties, S3Server, kafka};
use records::{Batch, BatchBuilder, Compression, NewRecord};

/// The timestamps of ListOffsets that concern tiers.
pub(super) const EARLIEST_LOCAL: i64 = -4;
pub(super) const LATEST_TIERED: i64 = -5;
pub(super) const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// Only the active segment stays on the disk.
pub(super) const TOPIC_CONFIGS: &[(&str, &str)] = &[
    ("remote.storage.enable", "true"),
    ("segment.bytes", "1048576"),
    ("local.retention.bytes", "1"),
];

/// Short intervals, segments of one size, and several chunks in each.
pub(super) const PROMPT: &[(&str, &str)] = &[
    ("corelane.segment.size.jitter.percent", "0"),
    ("remote.log.manager.task.interval.ms", "200"),
    ("log.retention.check.interval.ms", "200"),
    ("log.initial.task.delay.ms", "0"),
    ("log.segment.delete.delay.ms", "1000"),
    ("rlmm.config.remote.log.metadata.topic.num.partitions", "3"),
    ("rsm.config.chunk.size", "262144"),
];

const CLUSTER_SETTINGS: &[(&str, &str)] = &[
    ("corelane.shards", "2"),
    ("min.insync.replicas", "2"),
    ("transaction.state.log.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("group.share.min.heartbeat.interval.ms", "100"),
    ("group.share.heartbeat.interval.ms", "100"),
];

/// Ten batches fill a segment, so segments start at multiples of 1,000.
const BATCH_RECORDS: i64 = 100;
const HOUR_MS: i64 = 3_600_000;

/// Three combined nodes with two shards each.
pub(super) struct Tiered {
    pub(super) cluster: Cluster,
    pub(super) client: TestClient,
    pub(super) s3: S3Server,
    pub(super) bucket: Bucket,
}

impl Tiered {
    pub(super) fn start(settings: &[(&str, &str)]) -> Self {
        let (bucket, s3) = served_bucket();
        let store = match target() {
            Target::Corelane => s3.settings(),
            Target::Kafka => plugin_settings(&bucket),
        };
        let settings = store.with(PROMPT).with(CLUSTER_SETTINGS).with(settings);
        let cluster = Cluster::start_combined(3, &settings.pairs());
        let client = cluster.client();
        client.await_brokers(3);
        Self { cluster, client, s3, bucket }
    }

    /// Creates a topic with these replicas. In each partition, offsets 0 to 2,999 are then only in
    /// three remote segments, and 3,000 to 3,499 only on the disks.
    pub(super) fn create_filled(&mut self, topic: &str, replicas: &[&[i32]]) {
        self.client.create_assigned_topic(topic, replicas, TOPIC_CONFIGS);
        (0..replicas.len() as i32).for_each(|partition| self.append(topic, partition, 0..3_500));
        self.await_tiered(topic);
    }

    /// Appends the records that belong at these offsets.
    pub(super) fn append(&self, topic: &str, partition: i32, offsets: Range<i64>) {
        for first in offsets.step_by(BATCH_RECORDS as usize) {
            let batch = batch(builder(), first, timestamp);
            assert_eq!(self.produce(topic, partition, &batch), first);
        }
    }

    /// Returns the base offset.
    pub(super) fn produce(&self, topic: &str, partition: i32, batch: &Batch) -> i64 {
        let bytes = batch.bytes();
        self.client.on_leader(topic, partition, |it| it.produce(topic, partition, bytes.clone()))
    }

    /// Waits until each in-sync replica has only its active segment.
    pub(super) fn await_tiered(&mut self, topic: &str) {
        for (index, partition) in (0..).zip(self.client.partitions(topic)) {
            for id in partition.isr {
                await_one_segment(self.cluster.node(id), topic, index);
            }
        }
    }

    /// The base offsets of a replica's segments.
    pub(super) fn local_segments(&mut self, id: i32, topic: &str, partition: i32) -> Vec<i64> {
        local_segments(self.cluster.node(id), topic, partition)
    }

    /// The files of a topic's objects, by partition and offset.
    pub(super) fn objects(&self, topic: &str) -> Vec<PathBuf> {
        self.bucket.objects(&format!("{topic}-"))
    }

    /// Waits until the bucket has exactly the three objects of the segments at these offsets.
    #[track_caller]
    pub(super) fn await_remote_segments(&self, topic: &str, offsets: &[i64]) {
        await_that(&format!("{topic} has remote segments at {offsets:?}"), || {
            let expected = offsets.iter().flat_map(|offset| [*offset; 3]);
            self.objects(topic).into_iter().map(base_offset).eq(expected)
        });
    }

    /// Asserts that a partition consists of the records of [`Tiered::append`] at these offsets.
    #[track_caller]
    pub(super) fn assert_readable(&self, topic: &str, partition: i32, offsets: Range<i64>) {
        let records = self.client.read(topic, partition);
        assert_eq!(assert_consecutive(&records, offsets.start), offsets.end);
    }
}

pub(super) fn served_bucket() -> (Bucket, S3Server) {
    let bucket = Bucket::create(&env::temp_dir()).expect("a bucket");
    let s3 = S3Server::start(&bucket).expect("an S3 server");
    (bucket, s3)
}

/// Settings that are written for Kafka with Aiven's plugin.
pub(super) fn plugin_settings(bucket: &Bucket) -> Properties {
    bucket.settings().with(&kafka::tiering_plugin().expect("the plugin").pairs())
}

pub(super) fn await_one_segment(node: &Broker, topic: &str, partition: i32) {
    await_that(
        &format!("{topic}-{partition} is tiered on {}", node.address()),
        || matches!(local_segments(node, topic, partition)[..], [base] if base > 0),
    );
}

pub(super) fn list_offset(client: &TestClient, topic: &str, partition: i32, timestamp: i64) -> i64 {
    client.on_leader(topic, partition, |leader| leader.list_offset(topic, partition, timestamp))
}

/// Runs `tests/blackbox/java/Interleaved.java`.
#[track_caller]
pub(super) fn interleaved(node: &Broker, line: &str) -> Finished {
    run_java(quick_java("Interleaved").arg(node.address()).args(line.split(' ')), "").ok()
}

pub(super) fn builder() -> BatchBuilder {
    BatchBuilder::new(Offset(0), Compression::None)
}

/// The batch that belongs at the offset `first`, with a timestamp for each offset.
pub(super) fn batch(mut builder: BatchBuilder, first: i64, time: impl Fn(i64) -> i64) -> Batch {
    for offset in first..first + BATCH_RECORDS {
        let (timestamp, value) = (time(offset), value(offset));
        builder.append(&NewRecord {
            timestamp,
            key: None,
            value: Some(value.as_bytes()),
            headers: &[],
        });
    }
    builder.build()
}

pub(super) fn value(offset: i64) -> String {
    format!("{offset:9} ").repeat(100)
}

/// Offset 0 is ten hours old, and each segment spans an hour.
pub(super) fn timestamp(offset: i64) -> i64 {
    recent_timestamp() - 10 * HOUR_MS + offset * HOUR_MS / 1_000
}

/// Asserts that these are the records from `first` on. Returns the next offset.
#[track_caller]
pub(super) fn assert_consecutive(records: &[Record], first: i64) -> i64 {
    for (offset, record) in (first..).zip(records) {
        assert_eq!(record.offset, offset);
        assert!(record.value == Some(value(offset).into()), "a wrong value at {offset}");
    }
    first + records.len() as i64
}

pub(super) fn local_segments(node: &Broker, topic: &str, partition: i32) -> Vec<i64> {
    let directory = node.data().join(format!("{topic}-{partition}"));
    segments(&directory).into_iter().map(base_offset).collect()
}

fn base_offset(file: PathBuf) -> i64 {
    let digits = file.file_name().and_then(|name| name.to_str()?.get(..20));
    digits.and_then(|digits| digits.parse().ok()).expect("a name that starts with an offset")
}
