//! A log directory whose disk stops responding, beside a healthy one on the same shard.

use std::fs;
use std::time::{Duration, Instant};

use blackbox::connection::produce_result;
use blackbox::wire::Batch;
use blackbox::{Broker, Cluster, NodeClient, Target, await_that, signal, target};
use client::requests;
use protocol::{DescribeLogDirsRequest, ErrorCode};

const FAULTFS: &str = env!("CARGO_BIN_EXE_faultfs");
const DISK_BYTES: u64 = 256 << 20;
const SESSION_TIMEOUT_MS: u64 = 4000;

/// A process that is stopped until this is dropped.
pub(crate) struct Paused(u32);

impl Paused {
    pub(crate) fn new(pid: u32) -> Self {
        let paused = Self(pid);
        signal(pid, "STOP");
        paused
    }
}

impl Drop for Paused {
    fn drop(&mut self) {
        signal(self.0, "CONT");
    }
}

/// Too large for the log to serve from memory.
fn batch() -> Vec<u8> {
    Batch { values: vec![vec![b'x'; 100_000]], ..Batch::default() }.encode()
}

fn produce(client: &mut NodeClient, topic: &str) -> i64 {
    let append = |it: &mut NodeClient| it.produce(topic, 0, &batch());
    client.retry("append", |it| append(it).filter(|it| it.0 == ErrorCode::NONE)).1
}

fn create(client: &mut NodeClient, topic: &str) {
    let settings = [("retention.ms", "-1"), ("segment.bytes", "1048576")];
    assert_eq!(client.create_topic(topic, 1, &settings), Some(ErrorCode::NONE));
}

// Tests configs (broker): metadata.log.dir
#[test]
fn a_stalled_disk_delays_neither_another_disk_nor_heartbeats() {
    if target() == Target::Kafka {
        return;
    }
    let session_timeout = SESSION_TIMEOUT_MS.to_string();
    let settings = [
        ("corelane.shards", "1"),
        ("log.dirs", "{node_dir}/data,{node_dir}/second"),
        ("metadata.log.dir", "{node_dir}/metadata"),
        ("broker.session.timeout.ms", &session_timeout),
        ("broker.heartbeat.interval.ms", "200"),
        ("log.flush.offset.checkpoint.interval.ms", "100"),
        ("replica.high.watermark.checkpoint.interval.ms", "100"),
        ("log.segment.delete.delay.ms", "0"),
    ];
    let mut broker = Broker::on_faultfs(&settings, FAULTFS, DISK_BYTES);
    let mut client = NodeClient::new(broker.port());
    let topics = ["a", "b", "c", "d"];
    for topic in topics {
        create(&mut client, topic);
        assert_eq!(produce(&mut client, topic), 0);
    }
    let is_healthy = |topic: &&str| broker.path(&format!("second/{topic}-0")).exists();
    let (healthy, stalled): (Vec<_>, Vec<_>) = topics.into_iter().partition(is_healthy);
    let (&[healthy, _], &[written, deleted]) = (&healthy[..], &stalled[..]) else {
        panic!("each directory has two logs: {healthy:?}, {stalled:?}");
    };
    // After a restart, the first record can only come from the file.
    broker.stop();
    broker.start_and_wait();
    assert_eq!(produce(&mut client, written), 1);
    let [mut producer, mut consumer, mut admin] = [(); 3].map(|()| broker.connection());

    let [.., disk] = broker.faultfs().wrapper();
    let (paused, since) = (Paused::new(disk.parse().unwrap()), Instant::now());
    // An append, a read, a query for free space, a rename and a new directory, beside checkpoints.
    let append = producer.send(8, &requests::produce(written, 0, -1, batch())).unwrap();
    let fetch = consumer.send(4, &requests::fetch(written, 0, 0, 1 << 20)).unwrap();
    let space = DescribeLogDirsRequest { topics: None, ..Default::default() };
    let describe = admin.send(4, &space).unwrap();
    assert_eq!(client.delete_topic(deleted), Some(ErrorCode::NONE));
    create(&mut client, "new");
    let mut end = 1;
    // Segments roll meanwhile. Without heartbeats the broker would be fenced in this time.
    while end < 25 || since.elapsed() < Duration::from_millis(SESSION_TIMEOUT_MS + 1000) {
        assert_eq!(client.produce(healthy, 0, &batch()), Some((ErrorCode::NONE, end)));
        let records = client.fetch(healthy, 0, end).expect("a response").expect("no error");
        assert_eq!(records.len(), 1);
        end += 1;
        std::thread::sleep(Duration::from_millis(100));
    }
    assert!(!broker.log_text().contains("fencing broker"), "{}", broker.log_tail());
    assert_eq!(client.offset_range(written, 0), Some((0, 2)), "the append is not acknowledged");
    drop(paused);

    assert_eq!(produce_result(&producer.receive(append).unwrap()), (ErrorCode::NONE, 2));
    let fetched = consumer.receive(fetch).unwrap();
    assert_eq!(fetched.responses[0].partitions[0].error_code, ErrorCode::NONE);
    assert_eq!(admin.receive(describe).unwrap().results.len(), 2);
    assert_eq!(client.read_all(written, 0).len(), 3);
    assert_eq!(produce(&mut client, "new"), 0);
    await_that("the deleted topic is gone", || {
        let mut entries = fs::read_dir(broker.on_disk("data")).expect("a listing").flatten();
        !entries.any(|it| it.file_name().to_string_lossy().starts_with(&format!("{deleted}-0")))
    });
}

#[test]
fn a_follower_with_a_stalled_disk_replicates_the_partitions_of_its_other_disk() {
    if target() == Target::Kafka {
        return;
    }
    let settings = [
        ("corelane.shards", "1"),
        ("log.dirs", "{node_dir}/data,{node_dir}/second"),
        ("metadata.log.dir", "{node_dir}/metadata"),
        ("min.insync.replicas", "2"),
    ];
    let mut cluster = Cluster::prepare_combined(2, &settings);
    cluster.node(2).mount_faultfs(FAULTFS, DISK_BYTES);
    cluster.start_all();
    let (mut client, topics) = (NodeClient::new(cluster.node(1).port()), ["a", "b"]);
    for topic in topics {
        cluster.client().create_assigned_topic(topic, &[&[1, 2]], &[("retention.ms", "-1")]);
        assert_eq!(produce(&mut client, topic), 0);
    }
    let (mut producer, follower) = (cluster.node(1).connection(), cluster.node(2));
    let is_healthy = |topic: &&str| follower.path(&format!("second/{topic}-0")).exists();
    let (healthy, stalled): (Vec<_>, Vec<_>) = topics.into_iter().partition(is_healthy);
    let (&[healthy], &[stalled]) = (&healthy[..], &stalled[..]) else {
        panic!("each directory has one log: {healthy:?}, {stalled:?}");
    };

    let [.., disk] = follower.faultfs().wrapper();
    let paused = Paused::new(disk.parse().unwrap());
    let append = producer.send(8, &requests::produce(stalled, 0, -1, batch())).unwrap();
    let segments = ["data", "second"]
        .map(|directory| cluster.node(1).path(&format!("{directory}/{stalled}-0/{:020}.log", 0)));
    await_that("the leader has written the batch", || {
        segments.iter().flat_map(fs::metadata).any(|file| file.len() == 2 * batch().len() as u64)
    });
    for end in 1..25 {
        assert_eq!(client.produce(healthy, 0, &batch()), Some((ErrorCode::NONE, end)));
    }
    assert_eq!(client.offset_range(stalled, 0), Some((0, 1)), "the append is not acknowledged");
    drop(paused);

    assert_eq!(produce_result(&producer.receive(append).unwrap()), (ErrorCode::NONE, 1));
    assert_eq!(produce(&mut client, stalled), 2);
}

#[test]
fn a_broker_applies_metadata_while_the_disk_of_its_metadata_log_is_stalled() {
    if target() == Target::Kafka {
        return;
    }
    let settings = [
        ("corelane.shards", "1"),
        ("log.dirs", "{node_dir}/second"),
        ("metadata.log.dir", "{node_dir}/data"),
        // The node stops fetching after this time without a sync.
        ("controller.quorum.fetch.timeout.ms", "60000"),
    ];
    let mut cluster = Cluster::prepare(1, 1, &settings);
    cluster.node(1).mount_faultfs(FAULTFS, DISK_BYTES);
    cluster.start_all();
    let mut client = NodeClient::new(cluster.node(1).port());
    create(&mut client, "before");
    assert_eq!(produce(&mut client, "before"), 0);

    let [.., disk] = cluster.node(1).faultfs().wrapper();
    let _paused = Paused::new(disk.parse().unwrap());
    for topic in ["a", "b"] {
        create(&mut client, topic);
        assert_eq!(produce(&mut client, topic), 0);
    }
}
