//! Files of a data directory that lie. Each topic has one that does; what is right of it can be
//! read afterwards, and no other topic notices.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use blackbox::wire::Bytes;
use blackbox::{Broker, Running, Target, TestClient, kcat, single_record_batch, target};
use client::ErrorKind;
use flate2::Crc;

use crate::cleaning::entries;
use crate::directories::{BOTH, files, topic_in};
use crate::durability::produce_once;

/// Each of one record.
const BATCHES: i64 = 40;
/// Nine batches fill a segment, and each but the first has an entry in its index.
const SETTINGS: [(&str, &str); 2] =
    [("internal.segment.bytes", "1000"), ("index.interval.bytes", "1")];
const SEGMENT: i64 = 9;
const SECOND: &str = "00000000000000000009";
const LAST: &str = "00000000000000000036";

/// What is done to the folder of a log.
type Harm = fn(&Path);

/// Topics whose records are all still read, with what is done to them.
const HARMLESS: [(&str, Harm); 4] = [
    ("whole", |_| {}),
    ("snapshot-of-the-future", |log| {
        fs::copy(newest_snapshot(log), log.join("00000000000000009999.snapshot")).expect("copied");
    }),
    ("snapshot-in-the-future", |log| {
        let later = log.join("00000000000000009999.snapshot");
        fs::rename(newest_snapshot(log), later).expect("it is there");
    }),
    ("symlink", |log| {
        let away = log.parent().expect("the data").with_file_name("away");
        fs::rename(log, &away).expect("it is there");
        symlink(away, log).expect("a link");
    }),
];
/// After an orderly stop Apache Kafka cannot read what the first one leads to, and does not start
/// on the second one.
const INDEXES: [&str; 2] = ["index-that-lies", "last-index-that-lies"];
const GAP: &str = "gap";
const STRANGER: &str = "stranger";
const OLD: &str = "old";
const OLD_AT_THE_END: &str = "old-at-the-end";

#[test]
fn files_that_lie_are_noticed_after_an_orderly_stop() {
    lies_are_noticed(false);
}

#[test]
fn files_that_lie_are_noticed_after_a_kill() {
    lies_are_noticed(true);
}

fn lies_are_noticed(is_killed: bool) {
    let mut broker = Broker::start(&[]);
    let client = broker.client();
    let others = [INDEXES[0], INDEXES[1], GAP, STRANGER, OLD, OLD_AT_THE_END];
    for topic in HARMLESS.iter().map(|(topic, _)| *topic).chain(others) {
        client.create_topic(topic, 1, &SETTINGS);
        for number in 0..BATCHES {
            assert_eq!(produced(&client, topic, number), number);
        }
    }
    // The index of the last segment is on the disk after an orderly stop alone.
    if is_killed {
        broker.kill()
    } else {
        broker.stop()
    }
    let folder = |topic: &str| broker.data().join(format!("{topic}-0"));
    HARMLESS.iter().for_each(|(topic, harm)| harm(&folder(topic)));
    if is_killed || target() == Target::Corelane {
        lie(&folder(INDEXES[0]).join(SECOND).with_extension("index"));
    }
    if !is_killed && target() == Target::Corelane {
        lie(&folder(INDEXES[1]).join(LAST).with_extension("index"));
    }
    lose_second_segment(&folder(GAP));
    if is_killed {
        // A segment that a power loss can take has no snapshot at its end yet.
        fs::remove_file(folder(GAP).join(format!("{:020}.snapshot", 2 * SEGMENT)))
            .expect("removed");
    }
    let id = "version: 0\ntopic_id: 9jcF9wv3TpWUT8nwaSgqyg";
    fs::write(folder(STRANGER).join("partition.metadata"), id).expect("written");
    make_second_segment_old(&folder(OLD));
    let last = folder(OLD_AT_THE_END).join(LAST).with_extension("log");
    let mut file = File::options().append(true).open(&last).expect("it is there");
    file.write_all(&old_message(BATCHES)).expect("written");

    broker.start_again();
    let client = broker.client();
    for topic in HARMLESS.iter().map(|(topic, _)| *topic).chain(INDEXES) {
        assert_eq!(read(&client, topic), (0..BATCHES).collect::<Vec<_>>(), "{topic}");
        // What the producer wrote last is known.
        assert_eq!(produced(&client, topic, BATCHES), BATCHES, "{topic}");
    }
    let behind = if is_killed && target() == Target::Corelane {
        // A crash can have taken what is missing: nothing that was written later counts.
        SEGMENT..SEGMENT
    } else {
        2 * SEGMENT..BATCHES
    };
    assert_eq!(read(&client, GAP), (0..SEGMENT).chain(behind).collect::<Vec<_>>());
    assert!(read(&client, STRANGER).is_empty());
    let is_stray = |path: &PathBuf| path.to_string_lossy().ends_with("-stray");
    let stray = entries(&broker.data()).into_iter().find(is_stray).expect("it is kept");
    assert!(stray.join(LAST).with_extension("log").is_file());
    for (topic, records, old) in [(OLD, BATCHES, 9), (OLD_AT_THE_END, BATCHES + 1, 1)] {
        let consume = format!("console-consumer --topic {topic} --from-beginning --max-messages");
        let values = broker.tool(&format!("{consume} {records}")).ok().stdout;
        assert_eq!(values.lines().filter(|line| *line == "old").count(), old, "{values}");
    }
    assert_eq!(produced(&client, OLD_AT_THE_END, BATCHES), BATCHES + 1);
    if target() == Target::Corelane {
        let words = "partition=gap-0 case=\"batches-missing\"";
        if is_killed {
            broker.logs(words);
        } else {
            assert!(!broker.log_text().contains(words), "{}", broker.end_of_log());
        }
    }
}

/// Three records of each codec in magic 0 and 1, and three with the time of their broker.
const OLD_LOG: &[u8] = include_bytes!("../../src/records/fixtures/old.batch");
/// The two indexes that Apache Kafka makes of them and of the first record behind them.
const OLD_INDEXES: [&str; 2] = [
    "00000001000000290000000200000048000000050000006c00000008000000d90000000b000001680000000c\
     000001ef0000000d000002210000000e00000249000000110000027500000014000002f7000000170000039f\
     0000001a000004350000001b000004b3",
    "0000018bcfe596e00000000c0000018bcfe59ac80000000d0000018bcfe59eb00000000e0000018bcfe5aa68\
     000000110000018bcfe5b620000000140000018bcfe5c1d8000000170000018bcfe6eab80000001a",
];

#[test]
fn a_log_of_old_messages_is_taken_over() {
    const TOPIC: &str = "ancient";
    let mut broker = Broker::start(&[]);
    let client = broker.client();
    client.create_topic(TOPIC, 1, &[("index.interval.bytes", "1")]);
    broker.stop();
    let log = broker.data().join(format!("{TOPIC}-0/00000000000000000000.log"));
    let indexes = ["index", "timeindex"].map(|ending| log.with_extension(ending));
    fs::write(&log, OLD_LOG).expect("written");
    fs::remove_file(&indexes[0]).expect("it is there");

    let mut expected: Vec<String> = (0..27).map(old_record).collect();
    for stop in [Broker::kill, Broker::stop, Broker::stop] {
        broker.start_again();
        let mut consume = kcat(&broker, &format!("-C -t {TOPIC} -o beginning -e -q"));
        consume.args(["-f", "%T %o %k %s\\n"]);
        Running::start(&mut consume).finish().ok().prints(&expected.join("\n"));
        let consume = format!(
            "console-consumer --topic {TOPIC} --from-beginning --max-messages {} \
             --formatter-property print.timestamp=true --formatter-property print.offset=true \
             --formatter-property print.key=true",
            expected.len()
        );
        let seen = broker.tool(&consume).ok().stdout;
        assert_eq!(seen.lines().count(), expected.len(), "{seen}");
        assert!(seen.contains("CreateTime:1700000016000\tOffset:16\tkey-16\tnull"), "{seen}");
        for (time, offset) in [("1700000015500", 16), ("1700000023001", 24), ("max-timestamp", 24)]
        {
            let line = format!("get-offsets --topic {TOPIC} --time {time}");
            broker.tool(&line).ok().prints(&format!("{TOPIC}:0:{offset}"));
        }

        let next = expected.len();
        assert_eq!(produce_once(&broker, TOPIC, b"value"), Ok(i64::try_from(next).expect("few")));
        expected.push(format!("1700000000000 {next}  value"));
        stop(&mut broker);
    }
    assert!(fs::read(&log).expect("it is there").starts_with(OLD_LOG));
    for (index, begins) in indexes.iter().zip(OLD_INDEXES) {
        let bytes = fs::read(index).expect("it is there");
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert!(hex.starts_with(begins), "{}: {hex}", index.display());
    }
}

/// Timestamp, 0 for none, offset, key and value of one of them, as kcat prints them.
fn old_record(offset: i64) -> String {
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

fn lose_second_segment(log: &Path) {
    let is_of_it = |path: &PathBuf| path.file_stem().is_some_and(|stem| stem == SECOND);
    let files = entries(log).into_iter().filter(is_of_it);
    files.for_each(|path| fs::remove_file(path).expect("it is there"));
}

fn make_second_segment_old(log: &Path) {
    let messages: Vec<u8> = (SEGMENT..2 * SEGMENT).flat_map(old_message).collect();
    fs::write(log.join(SECOND).with_extension("log"), messages).expect("written");
    for index in ["index", "timeindex"] {
        fs::write(log.join(SECOND).with_extension(index), []).expect("written");
    }
}

/// Appends the next record of a producer that numbers them; returns its offset.
#[track_caller]
fn produced(client: &TestClient, topic: &str, number: i64) -> i64 {
    let sequence = i32::try_from(number).expect("few");
    let batch = single_record_batch(format!("{number:040}").as_bytes(), Some((5, sequence)));
    client.on_leader(topic, 0, |leader| leader.produce(topic, 0, batch.bytes().clone()))
}

/// The offsets of all records, each of which is also found by its offset.
#[track_caller]
fn read(client: &TestClient, topic: &str) -> Vec<i64> {
    let (start, end) = (client.start_offset(topic, 0), client.end_offset(topic, 0));
    let mut leader = client.retry("connect to the leader", |cluster| cluster.leader(topic, 0));
    let first = |offset| {
        let fetched = leader.fetch(topic, 0, offset).expect("no error");
        fetched.records.first().expect("there are more").offset
    };
    let mut found: Vec<i64> = (start..end).map(first).collect();
    found.dedup();
    found
}

fn newest_snapshot(log: &Path) -> PathBuf {
    let is_snapshot = |path: &PathBuf| path.extension().is_some_and(|it| it == "snapshot");
    entries(log).into_iter().filter(is_snapshot).max().expect("it has some")
}

/// Lets every entry of an index name a position within a batch.
fn lie(index: &Path) {
    const ENTRY_BYTES: usize = 8;
    let mut bytes = fs::read(index).expect("it is there");
    assert!(bytes.len() > ENTRY_BYTES, "{} has no entries", index.display());
    bytes.chunks_mut(ENTRY_BYTES).for_each(|entry| entry[ENTRY_BYTES - 1] ^= 0x15);
    fs::write(index, bytes).expect("written");
}

/// A message as brokers wrote them before 0.11, with magic 1.
fn old_message(offset: i64) -> Vec<u8> {
    let mut summed = Bytes::default();
    summed.i8(1).i8(0).i64(1_700_000_000_000).i32(-1).bytes(b"old");
    let mut crc = Crc::new();
    crc.update(&summed.0);
    let mut message = Bytes::default();
    message.i64(offset).i32(4 + i32::try_from(summed.0.len()).expect("it is short"));
    message.i32(crc.sum().cast_signed()).raw(&summed.0);
    message.0
}

#[test]
fn a_directory_that_cannot_be_written_takes_no_other_with_it() {
    let mut broker = Broker::start(&[BOTH]);
    let [here, there] = ["data", "more"].map(|directory| topic_in(&broker, &[directory]));
    broker.stop();
    let folder = broker.path("more").join(format!("{there}-0"));
    let before = files(&folder);
    broker.start_read_only("more");
    assert_eq!(broker.client().read_values(&here, 0), ["a"]);
    let produced = produce_once(&broker, &there, b"value");
    assert!(matches!(produced, Err(ErrorKind::Kafka(_))), "{produced:?}");
    broker.logs("Read-only file system");
    assert_eq!(files(&folder), before);
    broker.stop();
    broker.start_again();
    assert_eq!(broker.client().read_values(&there, 0), ["a"]);
}
