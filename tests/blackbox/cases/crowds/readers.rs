//! Crowds of consumers that lag, seek by time, or have nothing to read.

use std::time::Instant;

use base::{Offset, Random};
use blackbox::wire::recent_timestamp;
use client::requests;
use protocol::FetchRequest;
use protocol::fetch_request::FetchPartition;
use records::{Batch, BatchBuilder, Compression, NewRecord};

use super::clients::{Crowd, Observer, Stopped, batches};
use super::{draw, draw_partitions, pause};

const LAGGING_BATCHES: i32 = 100;
const LAGGING_BATCH_RECORDS: i32 = 12;
const SEEK_BATCHES: i32 = 20;
const SEEK_BATCH_RECORDS: i32 = 1_000;
/// Longer than any run.
const IDLE_WAIT_MS: i32 = 480_000;

/// Hundreds of consumers resume at different offsets of all partitions. Then smaller waves read old
/// segments of a few partitions.
pub(super) fn lag(observer: &Observer, random: &mut Random) -> Result<(), Stopped> {
    let (topic, partitions) = (observer.name("lagging"), draw(random, 24..=32));
    observer.setup.create_topic(&topic, partitions, &[("internal.segment.bytes", "32000")]);
    let readers = draw(random, 300..=500);
    let mut crowd = observer.connect(readers)?;
    let batch = timed_batch(recent_timestamp(), LAGGING_BATCH_RECORDS, Compression::None);
    (0..LAGGING_BATCHES).try_for_each(|_| crowd.fill(&topic, partitions, &batch))?;
    let mut waves = vec![(readers, partitions)];
    waves.extend((0..6).map(|_| (draw(random, 100..=160), draw(random, 4..=8))));
    for (readers, width) in waves {
        let indexes = draw_partitions(random, width, partitions);
        let requests = (0..readers).map(|_| {
            let max_bytes = draw(random, 1_000..=3_000);
            let isolation_level = random.chance(30).into();
            let last = LAGGING_BATCHES * LAGGING_BATCH_RECORDS - 1;
            let offsets = indexes.iter().map(|index| (*index, draw(random, 0..=last).into()));
            FetchRequest { isolation_level, ..fetch(&topic, offsets, max_bytes, 500) }
        });
        let requests = requests.collect();
        read_all(observer, &mut crowd, draw(random, 11..=12) as i16, requests)?;
        pause(random, 400);
    }
    crowd.delete_topic(&topic)
}

/// Repeats each fetch for the partitions that have returned neither records nor an error.
fn read_all(
    observer: &Observer,
    crowd: &mut Crowd<'_>,
    version: i16,
    mut requests: Vec<FetchRequest>,
) -> Result<(), Stopped> {
    observer.until("records for all", || {
        let responses = crowd.ask(version, &requests)?;
        for (request, response) in requests.iter_mut().zip(responses) {
            let results = Vec::from_iter(response.responses.iter().flat_map(|it| &it.partitions));
            request.topics[0].partitions.retain(|wanted| {
                let result = results.iter().find(|it| it.partition_index == wanted.partition);
                let Some(batch) = result.and_then(|it| batches(it).next()) else {
                    return result.is_none_or(|it| !it.error_code.is_error());
                };
                let offsets = batch.header().base_offset.0..batch.header().next_offset().0;
                observer.check("Fetch", offsets.contains(&wanted.fetch_offset), "a wrong batch");
                false
            });
        }
        requests.retain(|request| !request.topics[0].partitions.is_empty());
        Ok(requests.is_empty().then_some(()))
    })
}

/// Hundreds of consumers look up a time in the same partition, whose batches are compressed.
pub(super) fn seek(observer: &Observer, random: &mut Random) -> Result<(), Stopped> {
    let (topic, partitions) = (observer.name("seeks"), draw(random, 1..=3));
    observer.setup.create_topic(&topic, partitions, &[("internal.segment.bytes", "32000")]);
    let seekers = draw(random, 200..=350);
    let mut crowd = observer.connect(seekers)?;
    let records = SEEK_BATCHES * SEEK_BATCH_RECORDS;
    // The record at offset `n` is `n` milliseconds younger than the first.
    let time_of = |offset: i32| recent_timestamp() - i64::from(records - offset);
    for base in (0..SEEK_BATCHES).map(|number| number * SEEK_BATCH_RECORDS) {
        let batch = timed_batch(time_of(base), SEEK_BATCH_RECORDS, Compression::Gzip { level: 1 });
        crowd.fill(&topic, partitions, &batch)?;
    }
    for _ in 0..3 {
        pause(random, 1_000);
        let partition = draw(random, 0..=partitions - 1);
        let common = random.chance(30).then(|| draw(random, 0..=records - 1));
        let offsets = (0..seekers).map(|_| common.unwrap_or_else(|| draw(random, 0..=records - 1)));
        let offsets = Vec::from_iter(offsets);
        let request = |offset: &i32| requests::list_offsets(&topic, &[partition], time_of(*offset));
        let requests = Vec::from_iter(offsets.iter().map(request));
        let responses = crowd.ask(draw(random, 5..=9) as i16, &requests)?;
        for (offset, response) in offsets.into_iter().zip(responses) {
            let found = &response.topics[0].partitions[0];
            let is_right = found.error_code.is_error() || found.offset == i64::from(offset);
            observer.check("ListOffsets", is_right, "a wrong offset");
        }
    }
    crowd.delete_topic(&topic)
}

/// Hundreds of consumers poll empty partitions during `meanwhile`. Their polls must last until a
/// record arrives, and their wait counts from then.
pub(super) fn poll_idly(
    observer: &Observer,
    random: &mut Random,
    meanwhile: impl FnOnce(),
) -> Result<(), Stopped> {
    let (topic, partitions) = (observer.name("idle"), draw(random, 16..=40));
    observer.setup.create_topic(&topic, partitions, &[]);
    let pollers = draw(random, 100..=300);
    let (mut crowd, mut producer) = (observer.connect(pollers)?, observer.connect(1)?);
    let requests = Vec::from_iter((0..pollers).map(|_| {
        let offsets = (0..draw(random, 1..=partitions)).map(|index| (index, 0));
        fetch(&topic, offsets, 1 << 20, IDLE_WAIT_MS)
    }));
    let mut wave = crowd.send(draw(random, 11..=12) as i16, &requests)?;
    meanwhile();
    (0..crowd.readable()).for_each(|_| observer.check("Fetch", false, "a poll that ended early"));
    producer.fill(&topic, 1, &timed_batch(recent_timestamp(), 1, Compression::None))?;
    wave.since = Instant::now();
    for response in crowd.receive(wave)? {
        let results = response.responses.iter().flat_map(|it| &it.partitions);
        observer.check("Fetch", results.flat_map(batches).count() == 1, "a missing record");
    }
    producer.delete_topic(&topic)
}

/// A consumer's fetch of these pairs of partition and offset, without a session.
pub(super) fn fetch(
    topic: &str,
    offsets: impl IntoIterator<Item = (i32, i64)>,
    partition_max_bytes: i32,
    max_wait_ms: i32,
) -> FetchRequest {
    let mut request = requests::fetch(topic, 0, 0, 50 << 20);
    let partition = |(partition, fetch_offset)| FetchPartition {
        partition,
        fetch_offset,
        partition_max_bytes,
        ..Default::default()
    };
    request.topics[0].partitions = offsets.into_iter().map(partition).collect();
    FetchRequest { max_wait_ms, min_bytes: 1, ..request }
}

/// A batch with one record for each millisecond from `first_ms` on.
pub(super) fn timed_batch(first_ms: i64, records: i32, compression: Compression) -> Batch {
    let mut batch = BatchBuilder::new(Offset(0), compression);
    for timestamp in first_ms..first_ms + i64::from(records) {
        batch.append(&NewRecord { timestamp, key: None, value: Some(&[7; 60]), headers: &[] });
    }
    batch.build()
}
