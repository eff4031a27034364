//! Corrupt, missing and legacy files in a log directory. Each topic has one defect: its intact
//! records stay readable, and other topics are unaffected.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use admin_client::SessionAdmin;
use blackbox::wire::Bytes;
use blackbox::{Broker, Running, Target, TestClient, kcat, single_record_batch, target};
use client::ErrorKind;
use flate2::Crc;

use crate::cleaning::entries;
use crate::directories::{TWO_LOG_DIRS, files, topic_in};
use crate::durability::produce_once;

/// Batches per topic, of one record each.
const BATCHES: i64 = 40;
/// Nine batches fill a segment, and each but the first has an entry in its index.
const SETTINGS: [(&str, &str); 2] =
    [("internal.segment.bytes", "1000"), ("index.interval.bytes", "1")];
const SEGMENT: i64 = 9;
const SECOND: &str = "00000000000000000009";
const LAST: &str = "00000000000000000036";

/// Modifies a partition directory.
type Corruption = fn(&Path);

/// Topics whose defect must lose no record.
const LOSSLESS: [(&str, Corruption); 4] = [
    ("intact", |_| {}),
    ("snapshot-of-the-future", |log| {
        fs::copy(newest_snapshot(log), log.join("00000000000000009999.snapshot")).expect("copying");
    }),
    ("snapshot-in-the-future", |log| {
        let later = log.join("00000000000000009999.snapshot");
        fs::rename(newest_snapshot(log), later).expect("renaming");
    }),
    ("symlink", |log| {
        let away = log.parent().expect("the data").with_file_name("away");
        fs::rename(log, &away).expect("renaming");
        symlink(away, log).expect("a link");
    }),
];
/// After a clean shutdown, Kafka fails to read the first topic and to start with the second.
const BAD_INDEXES: [&str; 2] = ["bad-index", "bad-active-index"];
const GAP: &str = "gap";
const WRONG_TOPIC_ID: &str = "wrong-topic-id";
const LEGACY: &str = "old";
const LEGACY_TAIL: &str = "old-at-the-end";

#[test]
fn corrupt_files_are_handled_after_a_clean_shutdown() {
    check_recovery(false);
}

#[test]
fn corrupt_files_are_handled_after_a_kill() {
    check_recovery(true);
}

fn check_recovery(is_killed: bool) {
    let mut broker = Broker::start(&[("corelane.segment.size.jitter.percent", "0")]);
    let client = broker.client();
    let others = [BAD_INDEXES[0], BAD_INDEXES[1], GAP, WRONG_TOPIC_ID, LEGACY, LEGACY_TAIL];
    for topic in LOSSLESS.iter().map(|(topic, _)| *topic).chain(others) {
        client.create_topic(topic, 1, &SETTINGS);
        for number in 0..BATCHES {
            assert_eq!(produce(&client, topic, number), number);
        }
    }
    // Only a clean shutdown writes the active segment's index.
    if is_killed {
        broker.kill()
    } else {
        broker.stop()
    }
    let dir = |topic: &str| broker.data().join(format!("{topic}-0"));
    LOSSLESS.iter().for_each(|(topic, corrupt)| corrupt(&dir(topic)));
    if is_killed || target() == Target::Corelane {
        corrupt_index(&dir(BAD_INDEXES[0]).join(SECOND).with_extension("index"));
    }
    if !is_killed && target() == Target::Corelane {
        corrupt_index(&dir(BAD_INDEXES[1]).join(LAST).with_extension("index"));
    }
    remove_second_segment(&dir(GAP));
    if is_killed {
        // An unflushed segment has no producer snapshot at its end yet.
        fs::remove_file(dir(GAP).join(format!("{:020}.snapshot", 2 * SEGMENT))).expect("removing");
    }
    let id = "version: 0\ntopic_id: 9jcF9wv3TpWUT8nwaSgqyg";
    fs::write(dir(WRONG_TOPIC_ID).join("partition.metadata"), id).expect("writing");
    make_second_segment_legacy(&dir(LEGACY));
    let last = dir(LEGACY_TAIL).join(LAST).with_extension("log");
    let mut file = File::options().append(true).open(&last).expect("opening");
    file.write_all(&legacy_message(BATCHES)).expect("writing");

    broker.start_and_wait();
    let client = broker.client();
    for topic in LOSSLESS.iter().map(|(topic, _)| *topic).chain(BAD_INDEXES) {
        assert_eq!(read(&client, topic), (0..BATCHES).collect::<Vec<_>>(), "{topic}");
        // The producer state survived, so the next sequence is accepted.
        assert_eq!(produce(&client, topic, BATCHES), BATCHES, "{topic}");
    }
    assert_eq!(read(&client, GAP), (0..SEGMENT).chain(2 * SEGMENT..BATCHES).collect::<Vec<_>>());
    assert!(read(&client, WRONG_TOPIC_ID).is_empty());
    let is_stray = |path: &PathBuf| path.to_string_lossy().ends_with("-stray");
    let stray = entries(&broker.data()).into_iter().find(is_stray).expect("a stray log");
    assert!(stray.join(LAST).with_extension("log").is_file());
    for (topic, records, old) in [(LEGACY, BATCHES, 9), (LEGACY_TAIL, BATCHES + 1, 1)] {
        let consume = format!("console-consumer --topic {topic} --from-beginning --max-messages");
        let values = broker.tool(&format!("{consume} {records}")).ok().stdout;
        assert_eq!(values.lines().filter(|line| *line == "old").count(), old, "{values}");
    }
    assert_eq!(produce(&client, LEGACY_TAIL, BATCHES), BATCHES + 1);
    if target() == Target::Corelane {
        let warning = "partition=gap-0 case=\"batches-missing\"";
        if is_killed {
            broker.await_log(warning);
        } else {
            assert!(!broker.log_text().contains(warning), "{}", broker.log_tail());
        }
    }
}

/// Three records of each codec in magic 0 and 1, and three with LogAppendTime.
const LEGACY_LOG: &[u8] = include_bytes!("../../../src/records/fixtures/old.batch");
/// The offset and time index that Kafka builds for that log and one appended record.
const LEGACY_INDEXES: [&str; 2] = [
    "00000001000000290000000200000048000000050000006c00000008000000d90000000b000001680000000c\
     000001ef0000000d000002210000000e00000249000000110000027500000014000002f7000000170000039f\
     0000001a000004350000001b000004b3",
    "0000018bcfe596e00000000c0000018bcfe59ac80000000d0000018bcfe59eb00000000e0000018bcfe5aa68\
     000000110000018bcfe5b620000000140000018bcfe5c1d8000000170000018bcfe6eab80000001a",
];

#[test]
fn legacy_message_formats_are_served_and_indexed_as_in_kafka() {
    const TOPIC: &str = "ancient";
    let mut broker = Broker::start(&[]);
    let client = broker.client();
    client.create_topic(TOPIC, 1, &[("index.interval.bytes", "1"), ("retention.ms", "-1")]);
    broker.stop();
    let log = broker.data().join(format!("{TOPIC}-0/00000000000000000000.log"));
    let indexes = ["index", "timeindex"].map(|suffix| log.with_extension(suffix));
    fs::write(&log, LEGACY_LOG).expect("writing");
    fs::remove_file(&indexes[0]).expect("removing");

    let mut expected: Vec<String> = (0..27).map(legacy_record).collect();
    for stop in [Broker::kill, Broker::stop, Broker::stop] {
        broker.start_and_wait();
        let mut consume = kcat(&broker, &format!("-C -t {TOPIC} -o beginning -e -q"));
        consume.args(["-f", "%T %o %k %s\\n"]);
        Running::start(&mut consume).finish().ok().prints(&expected.join("\n"));
        let consume = format!(
            "console-consumer --topic {TOPIC} --from-beginning --max-messages {} \
             --formatter-property print.timestamp=true --formatter-property print.offset=true \
             --formatter-property print.key=true",
            expected.len()
        );
        let consumed = broker.tool(&consume).ok().stdout;
        assert_eq!(consumed.lines().count(), expected.len(), "{consumed}");
        assert!(
            consumed.contains("CreateTime:1700000016000\tOffset:16\tkey-16\tnull"),
            "{consumed}"
        );
        for (time, offset) in [("1700000015500", 16), ("1700000023001", 24), ("max-timestamp", 24)]
        {
            let line = format!("get-offsets --topic {TOPIC} --time {time}");
            broker.tool(&line).ok().prints(&format!("{TOPIC}:0:{offset}"));
        }

        let next = expected.len();
        assert_eq!(
            produce_once(&broker, TOPIC, b"value"),
            Ok(i64::try_from(next).expect("a small count"))
        );
        expected.push(format!("1700000000000 {next}  value"));
        stop(&mut broker);
    }
    assert!(fs::read(&log).expect("reading").starts_with(LEGACY_LOG));
    for (index, prefix) in indexes.iter().zip(LEGACY_INDEXES) {
        let bytes = fs::read(index).expect("reading");
        let hex = base::hex(&bytes);
        assert!(hex.starts_with(prefix), "{}: {hex}", index.display());
    }
}

/// A record of `LEGACY_LOG` as kcat prints it: timestamp or 0, offset, key and value.
fn legacy_record(offset: i64) -> String {
    let (magic, codec) = match offset / 3 {
        8 => (1, "gzip"),
        kind => (i32::from(kind >= 4), ["none", "gzip", "snappy", "lz4"][kind as usize % 4]),
    };
    let timestamp = match (magic, offset) {
        (0, _) => 0,
        (_, 24..) => 1_700_000_099_000,
        _ => 1_700_000_000_000 + offset * 1000,
    };
    let key = if offset % 3 == 2 { String::new() } else { format!("key-{offset}") };
    let value = if offset % 3 == 1 { String::new() } else { format!("old-{magic}-{codec}") };
    format!("{timestamp} {offset} {key} {value}")
}

fn remove_second_segment(log: &Path) {
    let in_segment = |path: &PathBuf| path.file_stem().is_some_and(|stem| stem == SECOND);
    let files = entries(log).into_iter().filter(in_segment);
    files.for_each(|path| fs::remove_file(path).expect("removing"));
}

fn make_second_segment_legacy(log: &Path) {
    let messages: Vec<u8> = (SEGMENT..2 * SEGMENT).flat_map(legacy_message).collect();
    fs::write(log.join(SECOND).with_extension("log"), messages).expect("writing");
    for index in ["index", "timeindex"] {
        fs::write(log.join(SECOND).with_extension(index), []).expect("writing");
    }
}

/// Appends a record with the sequence `number`. Returns its offset.
#[track_caller]
fn produce(client: &TestClient, topic: &str, number: i64) -> i64 {
    let sequence = i32::try_from(number).expect("a small count");
    let batch = single_record_batch(format!("{number:040}").as_bytes(), Some((5, sequence)));
    client.on_leader(topic, 0, |leader| leader.produce(topic, 0, batch.bytes().clone()))
}

/// The offsets of all records, found with one fetch at each offset.
#[track_caller]
fn read(client: &TestClient, topic: &str) -> Vec<i64> {
    let (start, end) = (client.start_offset(topic, 0), client.end_offset(topic, 0));
    let mut leader = client.retry("connect to the leader", |cluster| cluster.leader(topic, 0));
    let first = |offset| {
        let fetched = leader.fetch(topic, 0, offset).expect("no error");
        fetched.records.first().expect("a record").offset
    };
    let mut found: Vec<i64> = (start..end).map(first).collect();
    found.dedup();
    found
}

fn newest_snapshot(log: &Path) -> PathBuf {
    let is_snapshot = |path: &PathBuf| path.extension().is_some_and(|it| it == "snapshot");
    entries(log).into_iter().filter(is_snapshot).max().expect("a snapshot")
}

/// Makes every index entry point into the middle of a batch.
fn corrupt_index(index: &Path) {
    const ENTRY_BYTES: usize = 8;
    let mut bytes = fs::read(index).expect("reading");
    assert!(bytes.len() > ENTRY_BYTES, "{} has no entries", index.display());
    bytes.chunks_mut(ENTRY_BYTES).for_each(|entry| entry[ENTRY_BYTES - 1] ^= 0x15);
    fs::write(index, bytes).expect("writing");
}

/// A message as brokers wrote them before 0.11, with magic 1.
fn legacy_message(offset: i64) -> Vec<u8> {
    let mut crc_input = Bytes::default();
    crc_input.i8(1).i8(0).i64(1_700_000_000_000).i32(-1).bytes(b"old");
    let mut crc = Crc::new();
    crc.update(&crc_input.0);
    let mut message = Bytes::default();
    message.i64(offset).i32(4 + i32::try_from(crc_input.0.len()).expect("a short message"));
    message.i32(crc.sum().cast_signed()).raw(&crc_input.0);
    message.0
}

#[test]
fn read_only_log_directory_does_not_affect_the_others() {
    let mut broker = Broker::start(&[TWO_LOG_DIRS]);
    let [writable, read_only] = ["data", "more"].map(|directory| topic_in(&broker, &[directory]));
    broker.stop();
    let dir = broker.path("more").join(format!("{read_only}-0"));
    let before = files(&dir);
    broker.start_read_only("more");
    assert_eq!(broker.client().read_values(&writable, 0), ["a"]);
    let produced = produce_once(&broker, &read_only, b"value");
    assert!(matches!(produced, Err(ErrorKind::Kafka(_))), "{produced:?}");
    broker.await_log("Read-only file system");
    assert_eq!(files(&dir), before);
    broker.stop();
    broker.start_and_wait();
    assert_eq!(broker.client().read_values(&read_only, 0), ["a"]);
}
