//! Values that are far above the defaults, but valid. No internal limit may refuse them.

use protocol::ErrorCode;
use records::Compression;

use super::directories::time_to_move;
use super::routes::{broker, start};
use super::topic::{PARTITION, TOPIC, assert_within, batch, log_directory, write_at};

#[test]
fn a_batch_that_is_larger_than_any_request_moves_between_directories() {
    let mut cluster = broker(&[]);
    let configs = [("compression.type", "uncompressed"), ("max.message.bytes", "200000000")];
    cluster.create_topic(TOPIC, &[0], &configs);
    let value = vec![0; 1 << 20];
    let sent = batch(Compression::Lz4, cluster.wall_ms(0), &[("key", Some(&value[..])); 129]);
    assert_eq!(cluster.produce(TOPIC, &sent).error_code, ErrorCode::NONE);
    assert_within(time_to_move(&mut cluster, 5_000), &(0..=5_000));
    assert!(cluster.files(0, PARTITION, ".log")[0].1 > 129 << 20);
}

#[test]
fn a_large_time_index_keeps_its_largest_timestamp_over_a_restart() {
    const ENTRIES: i64 = 6_000_000;
    let mut cluster = broker(&[]);
    let configs = [("segment.index.bytes", "100000000"), ("index.interval.bytes", "0")];
    cluster.create_topic(TOPIC, &[0], &configs);
    let now = cluster.wall_ms(0);
    for timestamp in [now - 2, now, now - 1] {
        write_at(&mut cluster, timestamp, &[("key", None)]);
    }
    cluster.stop(0);
    // Instead of millions of earlier batches, only their entries are added.
    let (name, _) = cluster.files(0, PARTITION, ".timeindex").remove(0);
    let path = log_directory(&mut cluster, PARTITION).join(PARTITION).join(name);
    let (disk, mut index) = (cluster.world().disk(0), Vec::new());
    for timestamp in now - 2 - ENTRIES..now - 2 {
        index.extend_from_slice(&timestamp.to_be_bytes());
        index.extend_from_slice(&[0; 4]);
    }
    index.extend_from_slice(disk.peek(&path).unwrap());
    disk.install(&path, &index);
    start(&mut cluster);
    assert_eq!([-3, now].map(|timestamp| cluster.list_offset(TOPIC, timestamp)), [1, 1]);
}
