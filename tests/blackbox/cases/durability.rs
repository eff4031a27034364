//! Acknowledged data survives kills, restarts, and full or failed log directories.

use std::fs;
use std::path::PathBuf;

use blackbox::{Broker, Running, Target, await_that, connection, single_record_batch, target};
use client::{ErrorKind, Record};
use protocol::ErrorCode;

/// By this record the producer has several batches in flight.
const RECORDS_BEFORE_THE_KILL: &str = "\"value\":\"3000\"";
const RECORD_LONG_AFTER_THE_KILL: &str = "\"value\":\"100000\"";

#[test]
fn a_killed_broker_has_every_acknowledged_record() {
    kill_under_load(&[]);
}

#[test]
fn a_killed_broker_that_flushes_has_every_acknowledged_record() {
    kill_under_load(&[("log.flush.interval.messages", "1")]);
}

#[test]
fn recreated_topic_has_only_its_own_records_and_the_old_log_is_removed() {
    // The deletion must still be pending at the shutdown, and its delay continues after the
    // restart. Retention is off because the records have old timestamps.
    let delay = "30000";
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
        assert!(!deleted_logs(&broker).is_empty(), "the old log is already gone");
        broker.start_and_wait();
        broker.tool("get-offsets --topic again --time earliest").ok().prints("again:0:0");
        broker.tool("get-offsets --topic again --time latest").ok().prints("again:0:3");
        let consume = "console-consumer --topic again --partition 0 --offset earliest";
        broker.tool(&format!("{consume} --max-messages 3")).ok().prints("value\nvalue\nvalue");
        await_that("the old log is removed", || deleted_logs(&broker).is_empty());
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
        broker.start_and_wait();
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
fn full_disk_rejects_writes_and_keeps_acknowledged_records() {
    const DISK_MEGABYTES: u32 = 40;
    let mut broker = Broker::on_small_disk(&[], "data", DISK_MEGABYTES);
    // These files are deleted later. Their size leaves about 600 KB after the last batch that fits:
    // more than the reserve, so that a write fails before a measurement finds the disk full.
    for number in 0..3 {
        fs::write(filler(&broker, number), vec![0; 5_964 << 10]).expect("writing");
    }
    // A full disk triggers retention, and the records' timestamps are old.
    broker.client().create_topic("full", 1, &[("retention.ms", "-1")]);
    let mut acknowledged = 0;
    let code = fill(&broker, "full", &mut acknowledged);
    assert!(code.is_none_or(|code| code == STORAGE_ERROR), "{code:?}");
    assert!(acknowledged > 0, "{code:?}");
    broker.await_log("No space left on device");
    if target() == Target::Kafka {
        // Kafka exits when its last log directory fails.
        return;
    }
    // Reads still work, and writes resume once space is freed.
    assert_eq!(broker.client().end_offsets("full"), [acknowledged]);
    let fetched = broker.client().on_leader("full", 0, |leader| leader.fetch("full", 0, 0));
    assert!(!fetched.records.is_empty());
    fs::remove_file(filler(&broker, 0)).expect("removing");
    let before = acknowledged;
    await_that("the broker finds the free space", || {
        assert_eq!(fill(&broker, "full", &mut acknowledged), Some(STORAGE_ERROR));
        acknowledged > before
    });
    // The broker recovers from a kill on a full disk.
    broker.kill();
    fs::remove_file(filler(&broker, 1)).expect("removing");
    broker.start_and_wait();
    assert_eq!(broker.client().end_offsets("full"), [acknowledged]);
    assert_eq!(fill(&broker, "full", &mut acknowledged), Some(STORAGE_ERROR));
    // A shutdown does not wait for space.
    broker.stop();
    fs::remove_file(filler(&broker, 2)).expect("removing");
    broker.start_and_wait();
    assert_eq!(broker.client().end_offsets("full"), [acknowledged]);
}

#[test]
fn a_full_disk_leaves_the_other_directories_alone() {
    const DISK_MEGABYTES: u32 = 10;
    let settings = [("log.dirs", "{node_dir}/data,{node_dir}/more"), ("log.retention.ms", "-1")];
    let broker = Broker::on_small_disk(&settings, "more", DISK_MEGABYTES);
    let topics = topic_per_log_dir(&broker, |topic| broker.on_disk(&format!("more/{topic}-0")));
    let [healthy, full] = &topics;
    // The topic already has one record.
    let mut acknowledged = 1;
    // Kafka takes the directory offline here.
    let code = fill(&broker, full, &mut acknowledged);
    assert!(code.is_some_and(|code| code == STORAGE_ERROR), "{code:?}");
    produce_one(&broker, healthy);
    if target() == Target::Kafka {
        return;
    }
    assert_eq!(broker.client().end_offsets(full), [acknowledged]);
}

#[test]
fn failed_log_dir_does_not_affect_the_others() {
    let settings =
        [("log.dirs", "{node_dir}/data,{node_dir}/more"), ("log.segment.bytes", "1048576")];
    let mut broker = Broker::start(&settings);
    let [healthy, lost] =
        topic_per_log_dir(&broker, |topic| broker.path(&format!("more/{topic}-0")));
    fs::rename(broker.path("more"), broker.path("away")).expect("renaming");
    fs::write(broker.path("more"), []).expect("a file in the way of the directory");
    // The next segment roll fails at the latest. The topic already has one record.
    let mut acknowledged = 1;
    assert_eq!(fill(&broker, &lost, &mut acknowledged), Some(STORAGE_ERROR));
    produce_one(&broker, &healthy);
    broker
        .tool("log-dirs --describe")
        .ok()
        .says("\"error\":\"org.apache.kafka.common.errors.KafkaStorageException")
        .says(&format!("{healthy}-0"));
    let describe = format!("topics --describe --topic {lost}");
    broker.client().await_partitions(&lost, |partition| partition.leader == -1);
    broker.tool(&describe).ok().says("Leader: none");
    broker.tool(&format!("topics --describe --topic {healthy}")).ok().says("Leader: 1");
    // The broker starts with the directory offline, and does not recreate its logs elsewhere.
    broker.stop();
    broker.start_and_wait();
    broker.client().end_offsets(&healthy);
    broker.tool(&describe).ok().says("Leader: none");
    produce_one(&broker, &healthy);
    assert!(!broker.data().join(format!("{lost}-0")).exists());
    // The restored directory has every acknowledged record.
    broker.stop();
    fs::remove_file(broker.path("more")).expect("removing");
    fs::rename(broker.path("away"), broker.path("more")).expect("renaming");
    broker.start_and_wait();
    assert_eq!(broker.client().end_offsets(&lost), [acknowledged]);
    produce_one(&broker, &lost);
}

const STORAGE_ERROR: ErrorCode = ErrorCode::KAFKA_STORAGE_ERROR;
fn deleted_logs(broker: &Broker) -> Vec<String> {
    let entries = fs::read_dir(broker.data()).expect("listing");
    let names = entries.map(|entry| entry.expect("an entry").file_name().display().to_string());
    names.filter(|name| name.starts_with("again") && name.ends_with("-delete")).collect()
}

/// A topic in each of two log directories. `dir` gives a topic's path in the second.
fn topic_per_log_dir(broker: &Broker, dir: impl Fn(&str) -> PathBuf) -> [String; 2] {
    let (mut first, mut second) = (None, None);
    for number in 0..10 {
        let topic = format!("placed{number}");
        broker.client().create_topic(&topic, 1, &[]);
        produce_one(broker, &topic);
        let slot = if dir(&topic).exists() { &mut second } else { &mut first };
        slot.get_or_insert(topic);
        if let (Some(first), Some(second)) = (&first, &second) {
            return [first.clone(), second.clone()];
        }
    }
    panic!("all topics are in one directory");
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

/// Produces until a request fails. Returns its error code, or `None` if the connection failed.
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
    panic!("the disk never filled");
}

fn filler(broker: &Broker, number: u32) -> PathBuf {
    broker.on_disk(&format!("data/filler{number}"))
}

fn kill_under_load(settings: &[(&str, &str)]) {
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
    broker.start_and_wait();
    // Both clients resume after the restart.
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

/// The offset and value in each of the verifiable producer's events with this name.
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
