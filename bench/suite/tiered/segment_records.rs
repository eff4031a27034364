//! Remote segments that exist only in the metadata topic. Uploading as many would take too long,
//! and a node's memory does not depend on objects that nobody reads.

use std::time::UNIX_EPOCH;

use base::{Offset, Random, Uuid};
use bytes::Bytes;
use client::{Client, Topic};
use protocol::{
    RemoteLogSegmentMetadataRecord, RemoteLogSegmentMetadataUpdateRecord, RemoteStorageRecord,
    Writer,
};
use records::{BatchBuilder, Compression, NewRecord};

pub(super) const SEGMENTS_PER_PARTITION: i64 = 1_000;

/// It must have one partition.
const METADATA_TOPIC: &str = "__remote_log_metadata";
const FRAME_VERSION: u32 = 1;
const COPY_FINISHED: i8 = 1;

/// Appends records to each partition of a new topic, and announces a segment for all but the last.
pub(super) fn announce(client: &mut Client, topic: &Topic) -> Result<(), String> {
    let now = UNIX_EPOCH.elapsed().map_err(|error| error.to_string())?.as_millis() as i64;
    let mut random = Random::new(1);
    for partition in 0..topic.partitions {
        let values = vec![Bytes::new(); SEGMENTS_PER_PARTITION as usize + 1];
        client.produce(&topic.name, partition, batch(&values, now))?;
        let copy = |offset| copy_records(topic, partition, offset, Uuid::random(&mut random), now);
        let values = (0..SEGMENTS_PER_PARTITION).flat_map(copy).map(|record| encode(&record));
        client.produce(METADATA_TOPIC, 0, batch(&values.collect::<Result<Vec<_>, _>>()?, now))?;
    }
    Ok(())
}

/// The start and the end of a copy in leader epoch 0.
fn copy_records(
    topic: &Topic,
    partition: i32,
    offset: i64,
    id: Uuid,
    now: i64,
) -> [RemoteStorageRecord; 2] {
    let mut started = RemoteLogSegmentMetadataRecord {
        start_offset: offset,
        end_offset: offset,
        max_timestamp_ms: now,
        event_timestamp_ms: now,
        segment_leader_epochs: vec![Default::default()],
        segment_size_in_bytes: 1 << 30,
        ..Default::default()
    };
    started.segment_leader_epochs[0].offset = offset;
    started.remote_log_segment_id.id = id;
    let of = &mut started.remote_log_segment_id.topic_id_partition;
    (of.name, of.id, of.partition) = (topic.name.as_str().into(), topic.id, partition);

    let mut finished = RemoteLogSegmentMetadataUpdateRecord {
        event_timestamp_ms: now,
        remote_log_segment_state: COPY_FINISHED,
        ..Default::default()
    };
    finished.remote_log_segment_id.id = id;
    let of = &mut finished.remote_log_segment_id.topic_id_partition;
    (of.name, of.id, of.partition) = (topic.name.as_str().into(), topic.id, partition);
    [started.into(), finished.into()]
}

fn encode(record: &RemoteStorageRecord) -> Result<Bytes, String> {
    let mut writer = Writer::default();
    for field in [FRAME_VERSION, record.kind().unsigned_abs().into(), 0] {
        writer.unsigned_varint(field);
    }
    record.encode_body(&mut writer, 0);
    writer.into_bytes().map_err(|error| error.to_string())
}

fn batch(values: &[Bytes], timestamp: i64) -> Bytes {
    let mut batch = BatchBuilder::new(Offset(0), Compression::None);
    for value in values {
        batch.append(&NewRecord { timestamp, key: None, value: Some(value), headers: &[] });
    }
    batch.build().bytes().clone()
}
