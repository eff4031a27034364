//! What was acknowledged stays, however the broker ends.

use std::fs;
use std::path::PathBuf;

use blackbox::{Broker, Running, Target, await_that, connection, single_record_batch, target};
use client::{ErrorKind, Record};
use protocol::ErrorCode;

/// Enough that the load is in full swing at the kill, and more than one batch is in flight.
const RECORDS_BEFORE_THE_KILL: &str = "\"value\":\"3000\"";
/// Must come through once the broker is there again.
const RECORD_LONG_AFTER_THE_KILL: &str = "\"value\":\"100000\"";

#[test]
fn a_killed_broker_has_every_acknowledged_record() {
    survives(&[]);
}

#[test]
fn a_killed_broker_that_flushes_has_every_acknowledged_record() {
    survives(&[("log.flush.interval.messages", "1")]);
}

#[test]
fn a_topic_that_is_made_again_has_its_own_records_only_and_its_predecessor_goes() {
    // Kafka waits for it after a start as well. It is to be longer than what comes before the
    // broker ends. The records are years old, and are to stay.
    let delay = if target() == Target::Kafka { "30000" } else { "3600000" };
    let settings = [("log.segment.delete.delay.ms", delay), ("log.retention.ms", "-1")];
    let mut broker = Broker::start(&settings);
    let list = broker.path("offsets.json");
    let partition = "{\"topic\":\"again\",\"partition\":0,\"offset\":4}";
    let offsets = format!("{{\"partitions\":[{partition}],\"version\":1}}");
    fs::write(&list, offsets).expect("a file for the tool");
    for kill in [false, true] {
        broker.client().create_topic("again", 1, &[]);
        produce_one(&broker, "again");
        for _ in 0..4 {
            produce_one(&broker, "again");
        }
        broker.tool(&format!("delete-records --offset-json-file {}", list.display())).ok();
        broker.client().delete_topic("again");
        broker.client().create_topic("again", 1, &[]);
        produce_one(&broker, "again");
        for _ in 0..2 {
            produce_one(&broker, "again");
        }
        if kill {
            broker.kill()
        } else {
            broker.stop()
        }
        assert!(!deleted(&broker).is_empty(), "it was removed too early to see what becomes of it");
        broker.start_again();
        broker.tool("get-offsets --topic again --time earliest").ok().prints("again:0:0");
        broker.tool("get-offsets --topic again --time latest").ok().prints("again:0:3");
        let consume = "console-consumer --topic again --partition 0 --offset earliest";
        broker.tool(&format!("{consume} --max-messages 3")).ok().prints("value\nvalue\nvalue");
        await_that("what was deleted goes", || deleted(&broker).is_empty());
        broker.client().delete_topic("again");
    }
}

#[test]
fn topics_groups_and_settings_survive_a_restart() {
    let mut broker = Broker::start(&[]);
    broker.client().create_topic("kept", 3, &[("retention.ms", "7000000")]);
    broker.client().create_topic_with_values("read", &["a", "b"]);
    let consume = "console-consumer --topic read --group kept --from-beginning --max-messages 1";
    broker.tool(consume).ok().prints("a");
    let described = broker.tool("topics --describe --topic kept").ok().stdout;
    for kill in [false, true] {
        if kill {
            broker.kill()
        } else {
            broker.stop()
        }
        broker.start_again();
        broker.client().end_offsets("kept");
        broker.tool("topics --describe --topic kept").ok().prints(&described);
    }
    broker.tool(consume).ok().prints("b");
    broker
        .tool("consumer-groups --describe --group kept")
        .ok()
        .says("kept            read            0          2               2               0");
}

#[test]
fn a_disk_that_is_full_acknowledges_nothing_more() {
    const DISK_MEGABYTES: u32 = 40;
    let mut broker = Broker::on_small_disk(&[], "data", DISK_MEGABYTES);
    // These files are deleted later. Their size leaves about 600 KB after the last batch that fits:
    // more than the reserve, so that a write fails before a measurement finds the disk full.
    for number in 0..3 {
        fs::write(filler(&broker, number), vec![0; 5_964 << 10]).expect("the disk has room yet");
    }
    // A full disk triggers retention, and the records' timestamps are old.
    broker.client().create_topic("full", 1, &[("retention.ms", "-1")]);
    let mut acknowledged = 0;
    let code = fill(&broker, "full", &mut acknowledged);
    assert!(code.is_none_or(|code| code == STORAGE_ERROR), "{code:?}");
    assert!(acknowledged > 0, "{code:?}");
    broker.logs("No space left on device");
    if target() == Target::Kafka {
        // It has ended, since no disk is left to it.
        return;
    }
    // What is there can be read, and with space again writing goes on where it stopped.
    assert_eq!(broker.client().end_offsets("full"), [acknowledged]);
    let fetched = broker.client().on_leader("full", 0, |leader| leader.fetch("full", 0, 0));
    assert!(!fetched.records.is_empty());
    fs::remove_file(filler(&broker, 0)).expect("it is there");
    let before = acknowledged;
    await_that("the broker finds the free space", || {
        assert_eq!(fill(&broker, "full", &mut acknowledged), Some(STORAGE_ERROR));
        acknowledged > before
    });
    // A kill on a full disk leaves nothing that the next start chokes on.
    broker.kill();
    fs::remove_file(filler(&broker, 1)).expect("it is there");
    broker.start_again();
    assert_eq!(broker.client().end_offsets("full"), [acknowledged]);
    assert_eq!(fill(&broker, "full", &mut acknowledged), Some(STORAGE_ERROR));
    // And one that is asked to stop does not wait for space.
    broker.stop();
    fs::remove_file(filler(&broker, 2)).expect("it is there");
    broker.start_again();
    assert_eq!(broker.client().end_offsets("full"), [acknowledged]);
}

#[test]
fn a_full_disk_leaves_the_other_directories_alone() {
    const DISK_MEGABYTES: u32 = 10;
    let settings = [("log.dirs", "{folder}/data,{folder}/more"), ("log.retention.ms", "-1")];
    let broker = Broker::on_small_disk(&settings, "more", DISK_MEGABYTES);
    let topics = two_topics(&broker, |topic| broker.on_disk(&format!("more/{topic}-0")));
    let [sound, full] = &topics;
    // One record is there.
    let mut acknowledged = 1;
    // In Kafka the directory is offline from then on, and nobody leads what is in it.
    let code = fill(&broker, full, &mut acknowledged);
    assert!(code.is_some_and(|code| code == STORAGE_ERROR), "{code:?}");
    produce_one(&broker, sound);
    if target() == Target::Kafka {
        return;
    }
    assert_eq!(broker.client().end_offsets(full), [acknowledged]);
}

#[test]
fn a_directory_that_fails_takes_no_other_with_it() {
    let settings = [("log.dirs", "{folder}/data,{folder}/more"), ("log.segment.bytes", "1048576")];
    let mut broker = Broker::start(&settings);
    let [sound, lost] = two_topics(&broker, |topic| broker.path(&format!("more/{topic}-0")));
    fs::rename(broker.path("more"), broker.path("away")).expect("it is there");
    fs::write(broker.path("more"), []).expect("a file in the way of the directory");
    // The next segment cannot be made, if nothing was written there before. One record is there.
    let mut acknowledged = 1;
    assert_eq!(fill(&broker, &lost, &mut acknowledged), Some(STORAGE_ERROR));
    produce_one(&broker, &sound);
    broker
        .tool("log-dirs --describe")
        .ok()
        .says("\"error\":\"org.apache.kafka.common.errors.KafkaStorageException")
        .says(&format!("{sound}-0"));
    let describe = format!("topics --describe --topic {lost}");
    broker.client().await_partitions(&lost, |partition| partition.leader == -1);
    broker.tool(&describe).ok().says("Leader: none");
    broker.tool(&format!("topics --describe --topic {sound}")).ok().says("Leader: 1");
    // Nor does it keep the broker from starting, and what was in it is not made anew elsewhere.
    broker.stop();
    broker.start_again();
    broker.client().end_offsets(&sound);
    broker.tool(&describe).ok().says("Leader: none");
    produce_one(&broker, &sound);
    assert!(!broker.data().join(format!("{lost}-0")).exists());
    // It is back, with all that was acknowledged.
    broker.stop();
    fs::remove_file(broker.path("more")).expect("it is in the way");
    fs::rename(broker.path("away"), broker.path("more")).expect("it is there");
    broker.start_again();
    assert_eq!(broker.client().end_offsets(&lost), [acknowledged]);
    produce_one(&broker, &lost);
}

/// What a broker answers where a disk failed or is full.
const STORAGE_ERROR: ErrorCode = ErrorCode::KAFKA_STORAGE_ERROR;
/// The folders of deleted logs.
fn deleted(broker: &Broker) -> Vec<String> {
    let entries = fs::read_dir(broker.data()).expect("the data are there");
    let names = entries.map(|entry| entry.expect("listed").file_name().display().to_string());
    names.filter(|name| name.starts_with("again") && name.ends_with("-delete")).collect()
}

/// Two topics of one partition each: the first one lies in the first of two directories, the other
/// one in the second, where `folder` says that its folder is.
fn two_topics(broker: &Broker, folder: impl Fn(&str) -> PathBuf) -> [String; 2] {
    let (mut first, mut second) = (None, None);
    for number in 0..10 {
        let topic = format!("placed{number}");
        broker.client().create_topic(&topic, 1, &[]);
        produce_one(broker, &topic);
        let place = if folder(&topic).exists() { &mut second } else { &mut first };
        place.get_or_insert(topic);
        if let (Some(first), Some(second)) = (&first, &second) {
            return [first.clone(), second.clone()];
        }
    }
    panic!("all topics lie in one directory");
}

/// Sends one record, without a retry. Returns its offset.
pub(crate) fn produce_once(broker: &Broker, topic: &str, value: &[u8]) -> Result<i64, ErrorKind> {
    let batch = single_record_batch(value, None).bytes().clone();
    let client = connection::open(broker.port());
    client.and_then(|mut client| client.produce(topic, 0, batch)).map_err(|error| error.kind())
}

#[track_caller]
fn produce_one(broker: &Broker, topic: &str) {
    produce_once(broker, topic, b"value").expect("an acknowledgement");
}

/// Produces until an error comes, and gives its code; none where the broker has ended.
fn fill(broker: &Broker, topic: &str, acknowledged: &mut i64) -> Option<ErrorCode> {
    const BATCHES_MAX: i64 = 200;
    let value = vec![b'x'; 900_000];
    for _ in 0..BATCHES_MAX {
        match produce_once(broker, topic, &value) {
            Ok(offset) => *acknowledged = offset + 1,
            Err(ErrorKind::Kafka(code)) => return Some(code),
            Err(_) => return None,
        }
    }
    panic!("more than fits was acknowledged");
}

fn filler(broker: &Broker, number: u32) -> PathBuf {
    broker.on_disk(&format!("data/filler{number}"))
}

/// Kills the broker in the middle of a load and counts what is there afterwards.
fn survives(settings: &[(&str, &str)]) {
    let mut broker = Broker::start(settings);
    let mut producer = Running::start(&mut broker.kafka_command(
        "verifiable-producer --topic killed --acks -1 --max-messages 1000000 --throughput 4000",
    ));
    producer.wait_for(RECORDS_BEFORE_THE_KILL);
    let mut consumer = Running::start(&mut broker.kafka_command(
        "verifiable-consumer --topic killed --group-id killed --reset-policy earliest --verbose",
    ));
    consumer.wait_for("record_data");
    broker.kill();
    broker.start_again();
    // Both go on against the broker that is there again.
    producer.wait_for(RECORD_LONG_AFTER_THE_KILL);
    consumer.wait_for(RECORD_LONG_AFTER_THE_KILL);
    drop(consumer);
    let produced = producer.stop();
    let acknowledged = offsets(&produced.stdout, "producer_send_success");
    assert!(acknowledged.len() > 3000, "{}", acknowledged.len());
    let count: usize = acknowledged.len();
    let record = |record: Record| {
        let value = String::from_utf8(record.value.expect("a value")).expect("a number");
        (record.offset.cast_unsigned(), value)
    };
    let mut found = Vec::from_iter(broker.client().read("killed", 0).into_iter().map(record));
    found.sort();
    for (index, (offset, _)) in found.iter().enumerate() {
        assert_eq!(*offset, index as u64, "offsets have a gap or repeat");
    }
    let missing: Vec<_> =
        acknowledged.iter().filter(|record| found.binary_search(record).is_err()).collect();
    assert!(missing.is_empty(), "{} of {count} are missing: {:?}", missing.len(), missing.first());
}

/// Offset and value of every record that the verifiable producer reports so.
fn offsets(printed: &str, event: &str) -> Vec<(u64, String)> {
    let field = |line: &str, name: &str| {
        let (_, rest) = line.split_once(&format!("\"{name}\":"))?;
        let end = rest.find([',', '}'])?;
        Some(rest.get(..end)?.trim_matches('"').to_owned())
    };
    let lines = printed.lines().filter(|line| line.contains(event));
    lines
        .filter_map(|line| Some((field(line, "offset")?.parse().ok()?, field(line, "value")?)))
        .collect()
}
