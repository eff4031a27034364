//! The costliest batches for each codec, compression level and topic config.

use admin_client::ClientAdmin;
use base::{Offset, Random};
use bytes::Bytes;
use protocol::*;
use records::{BatchBuilder, Codec, Compression, NewRecord, RecordHeader};

use super::bystander::now_ms;
use super::{Sweep, create_group, start_node};
use crate::cluster::retry;

const TOPIC_BYTES_MAX: (&str, &str) = ("max.message.bytes", "100000000");
const CODECS: [Codec; 4] = [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
const SETTINGS: &[(&str, &str)] = &[
    ("log.cleaner.backoff.ms", "100"),
    ("log.retention.check.interval.ms", "100"),
    ("offsets.topic.compression.codec", "1"),
    ("remote.log.manager.task.interval.ms", "100"),
    ("remote.log.storage.system.enable", "true"),
    ("rlmm.config.remote.log.metadata.topic.replication.factor", "1"),
];

type Configs<'a> = &'a [(&'a str, &'a str)];

/// Like [`super::run`], for batches that are costly to validate, compress, search or compact.
///
/// # Errors
/// The node does not start, or a request fails.
pub fn run_batches(print: &mut dyn FnMut(&str)) -> Result<(), String> {
    let store = tempfile::tempdir().map_err(|error| error.to_string())?;
    let root = store.path().to_string_lossy();
    let server = start_node(&[SETTINGS, &[("rsm.config.storage.root", &root)]].concat())?;
    let sweep = &mut Sweep::new(&server, 0, print)?;
    recompression(sweep)?;
    decompression(sweep)?;
    compaction(sweep)?;
    offset_commits(sweep)?;
    log_configs(sweep)?;
    sweep.summarize();
    Ok(())
}

fn recompression(sweep: &mut Sweep<'_>) -> Result<(), String> {
    let plain = |count| events(Compression::None, count);
    let (small, medium, large) = (plain(1)?, plain(40)?, plain(5_500)?);
    let random = &mut Random::new(1);
    let letters = Vec::from_iter((0..250_000).map(|_| b'a' + random.below(2) as u8));
    let letters = values(Compression::None, 1, &letters)?;
    let runs = values(Compression::None, 1_200, &[b'x'; 200])?;
    let gzip = ["1", "6", "9"].map(|level| ("gzip", level));
    let zstd = ["1", "3", "7", "10", "12", "15", "16", "19", "22"].map(|level| ("zstd", level));
    for (codec, level) in [("snappy", ""), ("lz4", "")].into_iter().chain(gzip).chain(zstd) {
        let key = if codec == "gzip" { "compression.gzip.level" } else { "compression.zstd.level" };
        let configs = [("compression.type", codec), (key, level)];
        let configs = &configs[..if level.is_empty() { 1 } else { 2 }];
        let label = |what| format!("{what} to {codec} {level}");
        produce(sweep, &label("4 × 1 MB of JSON"), configs, 4, &large)?;
        if ["6", "9", "12", "22"].contains(&level) {
            produce(sweep, &label("200 × 200 B of JSON"), configs, 200, &small)?;
            produce(sweep, &label("200 × 4 KB of JSON"), configs, 200, &plain(23)?)?;
            produce(sweep, &label("50 × 7 KB of JSON"), configs, 50, &medium)?;
            produce(sweep, &label("250 KB of two letters"), configs, 1, &letters)?;
            produce(sweep, &label("250 KB of runs"), configs, 1, &runs)?;
        }
    }
    Ok(())
}

fn decompression(sweep: &mut Sweep<'_>) -> Result<(), String> {
    let headers = &vec![RecordHeader { key: b"", value: None }; 2_000_000];
    for codec in CODECS {
        let record = NewRecord { timestamp: now_ms()?, headers, ..NewRecord::default() };
        let batches = [
            ("20 MB of zeros", values(codec.into(), 20, &[0; 1_000_000])?),
            ("250,000 empty records", values(codec.into(), 250_000, &[])?),
            ("2,000,000 headers", build(codec.into(), [record])),
            ("4 MB of JSON", events(codec.into(), 22_000)?),
        ];
        for (what, batch) in batches {
            let label = format!("4 × {what} in {codec}");
            let topic = produce(sweep, &label, &[TOPIC_BYTES_MAX], 4, &batch)?;
            // The last record has the largest timestamp.
            let request = &mut ListOffsetsRequest::default();
            set!(request, replica_id = -1; topics[it in [topic]] {
                name = it; partitions[it in 0..4] { partition_index = it; timestamp = -3; }
            });
            sweep.call(7, &*request)?;
            sweep.report(&format!("Searching {label}"))?;
        }
    }
    Ok(())
}

/// Each batch has a record that its next one supersedes, so the cleaner rewrites them all.
fn compaction(sweep: &mut Sweep<'_>) -> Result<(), String> {
    let random = &mut Random::new(1);
    for codec in CODECS {
        for (batches, records) in [(1_500, 2), (2, 5_500)] {
            let topic = create_topic(sweep, 1, &[])?;
            for batch in 0..batches {
                let key = |index: usize| format!("{batch}-{}", index.max(1)).into_bytes();
                let pairs = Vec::from_iter((0..records).map(|it| (key(it), event(random))));
                let timestamp = now_ms()?;
                let records = pairs.iter().map(|(key, value)| NewRecord {
                    timestamp,
                    key: Some(key),
                    value: Some(value),
                    headers: &[],
                });
                sweep.client.produce(&topic, 0, build(codec.into(), records))?;
            }
            sweep.skip()?;
            let configs = [
                ("cleanup.policy", Some("compact")),
                ("max.compaction.lag.ms", Some("1")),
                ("min.cleanable.dirty.ratio", Some("0")),
                ("delete.retention.ms", Some("0")),
            ];
            sweep.client.alter_configs(client::ConfigResource::Topic(&topic), &configs)?;
            retry(|| {
                let first = sweep.client.fetch(&topic, 0, 0)?.records.first().map(|it| it.offset);
                (first == Some(1)).then_some(()).ok_or("the log is not compacted".to_owned())
            })?;
            sweep.report(&format!("Compacting {batches} × {records} records in {codec}"))?;
        }
    }
    Ok(())
}

/// The second commit fits into a batch only when it is compressed.
fn offset_commits(sweep: &mut Sweep<'_>) -> Result<(), String> {
    let topic = create_topic(sweep, 1, &[])?;
    create_group(sweep, &topic)?;
    sweep.skip()?;
    let random = &mut Random::new(1);
    let mut metadata = || String::from_iter((0..22).flat_map(|_| event(random)).map(char::from));
    for (what, count) in [("1 MB", 240), ("4 MB", 960)] {
        let request = &mut OffsetCommitRequest::default();
        set!(request, group_id = "g".into(); topics[it in [&topic]] {
            name = it.clone();
            partitions[_ in 0..count] { committed_metadata = Some(metadata().into()); }
        });
        sweep.call(9, &*request)?;
        sweep.report(&format!("A commit of {what} with gzip"))?;
    }
    Ok(())
}

fn log_configs(sweep: &mut Sweep<'_>) -> Result<(), String> {
    let plain = |count, bytes| values(Compression::None, count, &vec![0; bytes]);
    produce(sweep, "90 × 1 MB", &[], 90, &plain(1_000, 1_000)?)?;
    produce(sweep, "20 × 100,000 empty records", &[], 20, &plain(100_000, 0)?)?;
    let topic = produce(sweep, "1 × 20 MB", &[TOPIC_BYTES_MAX], 1, &plain(20_000, 1_000)?)?;
    measure!(sweep, FetchRequest 12 { topics[it in [topic]] {
        topic = it; partitions[it in [0]] { partition = it; partition_max_bytes = 1; }
    } });
    produce(
        sweep,
        "90 × 1 MB with 1 MB segments",
        &[("segment.bytes", "1048576")],
        90,
        &plain(1_000, 1_000)?,
    )?;
    let throttled = Vec::from_iter((0..3_000).map(|it| format!("{it}:1"))).join(",");
    let (rolls, is_tiered) = (("segment.ms", "1"), ("remote.storage.enable", "true"));
    // The last config names the row.
    for configs in [
        &[("flush.messages", "1")][..],
        &[("flush.ms", "0")],
        &[("follower.replication.throttled.replicas", &throttled)],
        &[("index.interval.bytes", "0")],
        &[("internal.segment.bytes", "300")],
        &[("leader.replication.throttled.replicas", &throttled)],
        &[("message.timestamp.after.max.ms", "0")],
        &[("message.timestamp.before.max.ms", "60000")],
        &[("message.timestamp.type", "LogAppendTime")],
        &[rolls, ("retention.bytes", "0")],
        &[("retention.ms", "0")],
        &[("retention.ms", "0"), ("file.delete.delay.ms", "0")],
        &[("segment.index.bytes", "12")],
        &[rolls],
        &[rolls, is_tiered, ("local.retention.bytes", "0")],
        &[rolls, is_tiered, ("local.retention.ms", "0")],
    ] {
        let (topic, (name, value)) =
            (create_topic(sweep, 200, configs)?, configs[configs.len() - 1]);
        for _ in 0..3 {
            send(sweep, &topic, 200, &events(Compression::None, 1)?)?;
        }
        sweep.report(&format!("3 × 200 × 200 B with {name}={value:.13}"))?;
        // Its background work would count for the later rows.
        sweep.call(5, &DeleteTopicsRequest { topic_names: vec![topic], ..Default::default() })?;
    }
    Ok(())
}

/// Sends `batch` to each partition of a new topic in one request, and prints the row.
fn produce(
    sweep: &mut Sweep<'_>,
    label: &str,
    configs: Configs<'_>,
    partitions: i32,
    batch: &Bytes,
) -> Result<Str, String> {
    let topic = create_topic(sweep, partitions, configs)?;
    send(sweep, &topic, partitions, batch)?;
    sweep.report(label.trim_end())?;
    Ok(topic)
}

fn create_topic(sweep: &mut Sweep<'_>, count: i32, configs: Configs<'_>) -> Result<Str, String> {
    sweep.size += 1;
    let name = sweep.client.create_topic(&format!("topic-{}", sweep.size), count, configs)?.name;
    sweep.skip()?;
    Ok(name.into())
}

fn send(sweep: &mut Sweep<'_>, topic: &Str, partitions: i32, batch: &Bytes) -> Result<(), String> {
    let (request, batch) = (&mut ProduceRequest::default(), Records::Bytes(batch.clone()));
    set!(request, acks = 1; timeout_ms = 120_000; topic_data[it in [topic]] {
        name = it.clone();
        partition_data[it in 0..partitions] { index = it; records = Some(batch.clone()); }
    });
    sweep.call(9, &*request).map(drop)
}

/// About 170 bytes.
fn event(random: &mut Random) -> Vec<u8> {
    let (id, user, item) = (random.next_u64(), random.below(100_000), random.below(5_000));
    let kind = ["view", "click", "purchase"][random.below(3) as usize];
    let page = format!(r#""page": "/catalog/items/{item}", "millis": {}"#, random.below(900));
    let agent = r#""agent": "a browser on a telephone", "tags": ["new", "eu"]"#;
    format!(r#"{{"id": "{id:016x}", "user": {user}, "kind": "{kind}", {page}, {agent}}}"#).into()
}

fn events(compression: Compression, count: usize) -> Result<Bytes, String> {
    let random = &mut Random::new(1);
    let events = Vec::from_iter((0..count).map(|_| event(random)));
    timed(compression, events.iter().map(Vec::as_slice))
}

fn values(compression: Compression, count: usize, value: &[u8]) -> Result<Bytes, String> {
    timed(compression, std::iter::repeat_n(value, count))
}

/// Only the last record has the current time, and the others are a millisecond older.
fn timed<'a>(
    compression: Compression,
    values: impl ExactSizeIterator<Item = &'a [u8]>,
) -> Result<Bytes, String> {
    let (now_ms, count) = (now_ms()?, values.len());
    let records = values.enumerate().map(|(index, value)| NewRecord {
        timestamp: now_ms - i64::from(index + 1 < count),
        value: Some(value),
        ..NewRecord::default()
    });
    Ok(build(compression, records))
}

fn build<'a>(compression: Compression, records: impl IntoIterator<Item = NewRecord<'a>>) -> Bytes {
    let mut builder = BatchBuilder::new(Offset(0), compression);
    records.into_iter().for_each(|record| builder.append(&record));
    builder.into_bytes().into()
}
