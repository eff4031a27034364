//! A `compact,delete` log loses segments during every round of the cleaner, beside other compacted
//! logs.

use std::thread;
use std::time::{Duration, Instant};

use base::{Offset, Random};
use blackbox::wire::recent_timestamp;
use client::ConfigResource;
use client::requests::{self, EARLIEST};
use protocol::DescribeLogDirsRequest;
use protocol::describe_log_dirs_request::DescribableLogDirTopic;
use records::{Batch, BatchBuilder, Compression, NewRecord};

use super::clients::{Crowd, Observer, Stopped};
use super::draw;
use super::report::Observation;

/// A segment has room for one batch.
const SEGMENT_BYTES: (&str, &str) = ("internal.segment.bytes", "131072");
const BATCH_RECORDS: i64 = 30;
const VALUE_BYTES: usize = 4_000;
/// The largest shard count, so that the expiring log shares its cleaner with one of these.
const PLAIN_PARTITIONS: i32 = 4;
const PLAIN_SEGMENTS: i64 = 5;
/// Each write pushes a segment beyond `retention.bytes`. A round takes about four times as long.
const WRITE_INTERVAL: Duration = Duration::from_millis(500);
const MEASURE_INTERVAL: Duration = Duration::from_millis(100);

pub(super) fn run(observer: &Observer, random: &mut Random) -> Result<(), Stopped> {
    let (plain, expiring) = (observer.name("compacted"), observer.name("expiring"));
    let (batch, segments) = (keyed_batch(draw(random, 2..=8).into()), draw(random, 30..=40));
    let batch_bytes = batch.size() as i64;
    let retention = (i64::from(segments) * batch_bytes).to_string();
    let compact = ("cleanup.policy", "compact");
    observer.setup.create_topic(&plain, PLAIN_PARTITIONS, &[SEGMENT_BYTES, compact]);
    observer.setup.create_topic(&expiring, 1, &[SEGMENT_BYTES, ("retention.bytes", &retention)]);
    let client = &mut observer.connect(1)?;
    let fill_plain = |client: &mut Crowd<'_>| {
        (0..PLAIN_SEGMENTS).try_for_each(|_| client.fill(&plain, PLAIN_PARTITIONS, &batch))
    };
    let plain_backlog = |client: &mut Crowd<'_>| -> Result<i64, Stopped> {
        let sizes = sizes(client, &plain, PLAIN_PARTITIONS)?;
        Ok(sizes.into_iter().map(|size| backlog(size, PLAIN_SEGMENTS * batch_bytes)).sum())
    };
    (0..segments).try_for_each(|_| client.fill(&expiring, 1, &batch))?;
    // A clean part makes the plain logs less dirty than the expiring one, which then goes first.
    fill_plain(client)?;
    await_compaction(observer, "first rounds", || plain_backlog(client))?;
    let policy = [("cleanup.policy", Some("compact,delete"))];
    client.insist(1, &requests::alter_configs(ConfigResource::Topic(&expiring), &policy))?;
    fill_plain(client)?;
    let (mut written, mut next_write) = (i64::from(segments), Instant::now());
    await_compaction(observer, "rounds beside retention", || {
        if Instant::now() >= next_write {
            client.fill(&expiring, 1, &batch)?;
            (written, next_write) = (written + 1, Instant::now() + WRITE_INTERVAL);
        }
        // In this order, a deletion between the two requests cannot pass for a compaction.
        let size = sizes(client, &expiring, 1)?[0];
        let start = client.insist(7, &requests::list_offsets(&expiring, &[0], EARLIEST))?;
        let retained = written - start.topics[0].partitions[0].offset / BATCH_RECORDS;
        Ok(backlog(size, retained * batch_bytes) + plain_backlog(client)?)
    })?;
    client.delete_topic(&plain)?;
    client.delete_topic(&expiring)
}

/// Waits until the backlog is 0, or else records it.
fn await_compaction(
    observer: &Observer,
    name: &'static str,
    mut measure: impl FnMut() -> Result<i64, Stopped>,
) -> Result<(), Stopped> {
    let mut bytes = 0;
    let result = observer.until(name, || {
        thread::sleep(MEASURE_INTERVAL);
        bytes = measure()?;
        Ok((bytes == 0).then_some(()))
    });
    observer.record(name, Observation::Backlog(bytes));
    result
}

/// A log counts as compacted once it has at most half of the bytes that it would otherwise have.
fn backlog(bytes: i64, uncompacted_bytes: i64) -> i64 {
    if bytes > uncompacted_bytes / 2 { bytes } else { 0 }
}

fn sizes(client: &mut Crowd<'_>, topic: &str, count: i32) -> Result<Vec<i64>, Stopped> {
    let (topic, partitions) = (topic.into(), (0..count).collect());
    let topics = Some(vec![DescribableLogDirTopic { topic, partitions, ..Default::default() }]);
    let response = client.insist(4, &DescribeLogDirsRequest { topics, ..Default::default() })?;
    let logs = response.results.iter().flat_map(|it| &it.topics).flat_map(|it| &it.partitions);
    let sizes = Vec::from_iter(logs.map(|it| it.partition_size));
    assert_eq!(sizes.len(), count as usize, "{response:?}");
    Ok(sizes)
}

fn keyed_batch(keys: i64) -> Batch {
    let (mut batch, timestamp) =
        (BatchBuilder::new(Offset(0), Compression::None), recent_timestamp());
    for key in (0..BATCH_RECORDS).map(|number| (number % keys).to_be_bytes()) {
        let value = Some(&[7; VALUE_BYTES][..]);
        batch.append(&NewRecord { timestamp, key: Some(&key), value, headers: &[] });
    }
    batch.build()
}
