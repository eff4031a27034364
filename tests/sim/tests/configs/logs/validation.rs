//! Which produced batches are accepted, and how they are stored.

use protocol::ErrorCode;
use records::{Batch, Codec, Compression, TimestampType};
use sim::scripted::{Cluster, batches};

use super::routes::Setting;
use super::topic::{HOUR_MS, MINUTE_MS, TOPIC, batch};

const ACCEPTED: ErrorCode = ErrorCode::NONE;

// Tests configs (topic, broker, dynamic): compression.type
#[test]
fn batches_are_stored_with_the_configured_codec() {
    let cases = [
        (None, [Codec::None, Codec::Lz4]),
        (Some("uncompressed"), [Codec::None; 2]),
        (Some("gzip"), [Codec::Gzip; 2]),
        (Some("snappy"), [Codec::Snappy; 2]),
        (Some("lz4"), [Codec::Lz4; 2]),
        (Some("zstd"), [Codec::Zstd; 2]),
    ];
    Setting::topic("compression.type", "compression.type").check(&cases, |cluster| {
        [Compression::None, Compression::Lz4].map(|compression| {
            let sent = batch(compression, cluster.wall_ms(0), &[("key", Some(b"value"))]);
            store(cluster, &sent).header().codec().unwrap()
        })
    });
}

// Tests configs (topic, broker, dynamic): compression.gzip.level compression.zstd.level
#[test]
fn the_level_decides_the_size_of_a_recompressed_batch() {
    let text = String::from_iter((0..10_000_u32).map(|it| format!("{} ", it * it % 9_973)));
    let record = [("key", Some(text.as_bytes()))];
    let size = |compression| batch(compression, 0, &record).size();
    let gzip = [-1, 1].map(|level| size(Compression::Gzip { level }));
    let zstd = [3, -5].map(|level| size(Compression::Zstd { level }));
    for (name, codec, value, [default, fast]) in [
        ("compression.gzip.level", &[("compression.type", "gzip")], "1", gzip),
        ("compression.zstd.level", &[("compression.type", "zstd")], "-5", zstd),
    ] {
        assert!(fast > default + 100, "{name}: {fast} and {default}");
        let cases = [(None, default), (Some(value), fast)];
        Setting::topic(name, name).with_topic(codec).check_with(&cases, |cluster, expected| {
            let size = store(cluster, &batch(Compression::None, 0, &record)).size();
            assert!(size.abs_diff(*expected) < 30, "{size} instead of {expected}");
        });
    }
}

// Tests configs (topic): max.message.bytes
// Tests configs (broker, dynamic): message.max.bytes
#[test]
fn a_batch_above_the_maximum_size_is_rejected() {
    let cases = [(None, 1_048_588), (Some("20000"), 20_000), (Some("1500000"), 1_500_000)];
    let setting = Setting::topic("max.message.bytes", "message.max.bytes");
    setting.check_with(&cases, |cluster, limit| {
        for (bytes, expected) in [(*limit, ACCEPTED), (limit + 1, ErrorCode::MESSAGE_TOO_LARGE)] {
            let with_value = |size| batch(Compression::None, 0, &[("key", Some(&vec![0; size]))]);
            let overhead = with_value(bytes - 100).size() - (bytes - 100);
            let sent = with_value(bytes - overhead);
            assert_eq!((sent.size(), cluster.produce(TOPIC, &sent).error_code), (bytes, expected));
        }
    });
    // The limit applies to the compressed size, before and after a recompression.
    let produce = |cluster: &mut Cluster| produce_zeros(cluster, Compression::Lz4, &[30_000]);
    setting.check(&[(Some("20000"), ACCEPTED)], produce);
    let cases = [(None, ACCEPTED), (Some("20000"), ErrorCode::MESSAGE_TOO_LARGE)];
    setting.with_topic(&[("compression.type", "uncompressed")]).check(&cases, produce);
}

// Tests configs (topic, broker, dynamic): max.decompressed.message.bytes
#[test]
fn a_compressed_record_that_expands_beyond_the_maximum_is_rejected() {
    const NAME: &str = "max.decompressed.message.bytes";
    let cases = [(None, [ACCEPTED; 2]), (Some("10000"), [ACCEPTED, ErrorCode::INVALID_RECORD])];
    Setting::topic(NAME, NAME).check(&cases, |cluster| {
        [&[9_900, 9_900][..], &[10_100]].map(|it| produce_zeros(cluster, Compression::Lz4, it))
    });
}

// Tests configs (topic): message.timestamp.type
// Tests configs (broker, dynamic): log.message.timestamp.type
#[test]
fn log_append_time_replaces_the_timestamp_of_the_producer() {
    let cases = [
        (None, (TimestampType::CreateTime, 10)),
        (Some("LogAppendTime"), (TimestampType::LogAppendTime, 0)),
    ];
    let setting = Setting::topic("message.timestamp.type", "log.message.timestamp.type");
    setting.check(&cases, |cluster| {
        let timestamp = cluster.wall_ms(0) - 10 * MINUTE_MS;
        let stored = store(cluster, &batch(Compression::None, timestamp, &[("key", None)]));
        let age_ms = cluster.wall_ms(0) - stored.header().max_timestamp;
        (stored.header().timestamp_type(), age_ms / MINUTE_MS)
    });
}

// Tests configs (topic): message.timestamp.before.max.ms message.timestamp.after.max.ms
// Tests configs (broker, dynamic): log.message.timestamp.before.max.ms
// Tests configs (broker, dynamic): log.message.timestamp.after.max.ms
#[test]
fn a_timestamp_too_far_from_the_time_of_the_broker_is_rejected() {
    const INVALID: ErrorCode = ErrorCode::INVALID_TIMESTAMP;
    let errors = |cluster: &mut Cluster| {
        [-61_000, -59_000, 59_000, 61_000, HOUR_MS + 1_000].map(|ms| {
            let sent = batch(Compression::None, cluster.wall_ms(0) + ms, &[("key", None)]);
            cluster.produce(TOPIC, &sent).error_code
        })
    };
    let before =
        Setting::topic("message.timestamp.before.max.ms", "log.message.timestamp.before.max.ms");
    let after =
        Setting::topic("message.timestamp.after.max.ms", "log.message.timestamp.after.max.ms");
    for (setting, value, expected) in [
        (before, None, [ACCEPTED, ACCEPTED, ACCEPTED, ACCEPTED, INVALID]),
        (before, Some("60000"), [INVALID, ACCEPTED, ACCEPTED, ACCEPTED, INVALID]),
        (after, Some("60000"), [ACCEPTED, ACCEPTED, ACCEPTED, INVALID, INVALID]),
        (after, Some("7200000"), [ACCEPTED; 5]),
    ] {
        setting.check(&[(value, expected)], errors);
        let appended = setting.with_topic(&[("message.timestamp.type", "LogAppendTime")]);
        appended.check(&[(value, [ACCEPTED; 5])], errors);
    }
}

/// Produces a batch, and returns it as a consumer receives it.
fn store(cluster: &mut Cluster, sent: &Batch) -> Batch {
    let response = cluster.produce(TOPIC, sent);
    assert_eq!(response.error_code, ACCEPTED, "{response:?}");
    batches(&cluster.fetch(TOPIC, response.base_offset)).remove(0)
}

/// Produces one batch with a record of each size.
fn produce_zeros(cluster: &mut Cluster, compression: Compression, sizes: &[usize]) -> ErrorCode {
    let values = Vec::from_iter(sizes.iter().map(|bytes| vec![0; *bytes]));
    let records = Vec::from_iter(values.iter().map(|value| ("key", Some(&value[..]))));
    cluster.produce(TOPIC, &batch(compression, 0, &records)).error_code
}
