//! The procedures of `docs/recovery.md` in which an operator edits a stopped node's files.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use blackbox::{Broker, Running, await_that, corelane, segments};

const LOG_STARTS: &str = "log-start-offset-checkpoint";
const CLEANER_OFFSETS: &str = "cleaner-offset-checkpoint";
const LOG_DIRS: (&str, &str) = ("log.dirs", "{node_dir}/data,{node_dir}/second");

#[test]
fn damaged_meta_properties_is_rewritten_from_the_metadata() {
    let mut broker = Broker::start(&[LOG_DIRS]);
    let client = broker.client();
    client.create_topic("orders", 1, &[]);
    client.produce("orders", 0, &["a", "b"]);
    broker.stop();
    let (directory, other) = log_dirs(&broker, "orders-0");
    let file = directory.join("meta.properties");
    let original = fs::read_to_string(&file).unwrap();
    fs::remove_file(&file).unwrap();
    fs::write(&file, [0; 100]).unwrap();
    Broker::fails_to_start(&broker, &[LOG_DIRS]).says("meta.properties cannot be used");

    let mut shell = Command::new(corelane());
    shell.args(["metadata-shell", "--directory"]).arg(broker.data());
    shell.args(["cat", "/image/topics/byName/orders/0"]);
    let partition = Running::start(&mut shell).finish().ok().stdout;
    let id = partition.split("directories=[").nth(1).and_then(|rest| rest.split(']').next());
    let id = format!("directory.id={}\n", id.expect(&partition));
    assert!(original.contains(&id), "{id} is not in {original}");
    let template = fs::read_to_string(other.join("meta.properties")).unwrap();
    let kept = template.split_inclusive('\n').filter(|line| !line.starts_with("directory.id="));
    fs::write(&file, String::from_iter(kept) + &id).unwrap();

    broker.start_and_wait();
    assert_eq!(client.read_values("orders", 0), ["a", "b"]);
    assert_eq!(client.produce("orders", 0, &["c"]), 2);
}

#[test]
fn log_moved_offline_keeps_its_start_and_cleaner_offsets() {
    let mut broker = Broker::start(&[LOG_DIRS, ("log.cleaner.backoff.ms", "50")]);
    let client = broker.client();
    let configs = [("cleanup.policy", "compact,delete"), ("max.compaction.lag.ms", "1")];
    client.create_topic("table", 1, &configs);
    client.produce_keyed("table", 0, &[("a", "0"), ("b", "1"), ("c", "2"), ("c", "3")]);
    let (source, target) = log_dirs(&broker, "table-0");
    await_that("the cleaner has compacted the first segment", || {
        // An append rolls the segment.
        client.produce_keyed("table", 0, &[("filler", "filler")]);
        !entries(&source.join(CLEANER_OFFSETS)).is_empty()
    });
    // The new log start is inside a segment, so only the checkpoint records it.
    delete_records(&broker, "table", 1);
    let end_offset = client.end_offset("table", 0);
    broker.stop();
    let cleaned = entries(&source.join(CLEANER_OFFSETS));

    fs::rename(source.join("table-0"), target.join("table-0")).unwrap();
    for name in [LOG_STARTS, CLEANER_OFFSETS] {
        let (from, to) = (source.join(name), target.join(name));
        let (moved, kept): (Vec<_>, Vec<_>) =
            entries(&from).into_iter().partition(|line| line.starts_with("table 0 "));
        assert_eq!(moved.len(), 1, "{name}");
        write_entries(&from, &kept);
        write_entries(&to, &[entries(&to), moved].concat());
    }

    // Without the cleaner, its offset can only come from the moved entry.
    broker.edit_properties(|file| format!("{file}log.cleaner.enable=false\n"));
    broker.start_and_wait();
    assert_eq!(client.start_offset("table", 0), 1);
    assert_eq!(client.read_values("table", 0)[..2], ["1", "3"]);
    assert_eq!(client.produce_keyed("table", 0, &[("d", "4")]), end_offset);
    broker.stop();
    assert_eq!(log_dirs(&broker, "table-0").0, target);
    assert!(!source.join("table-0").exists());
    assert_eq!(entries(&target.join(CLEANER_OFFSETS)), cleaned);
}

#[test]
fn deleted_topic_is_restored_from_its_delete_directory() {
    let mut broker = Broker::start(&[]);
    let client = broker.client();
    client.create_topic("orders", 1, &[]);
    client.produce("orders", 0, &["a", "b"]);
    client.delete_topic("orders");
    await_that("the log is renamed", || delete_directory(&broker).is_some());
    // The page's `sync` comes first here, because a loop disk loses power with the stop.
    for segment in segments(&delete_directory(&broker).unwrap()) {
        fs::File::open(segment).unwrap().sync_all().unwrap();
    }
    broker.stop();
    let saved = broker.path("saved");
    fs::rename(delete_directory(&broker).expect("a shutdown keeps it"), &saved).unwrap();

    broker.start_and_wait();
    client.create_topic("orders", 1, &[]);
    assert_eq!(client.end_offset("orders", 0), 0);
    broker.stop();
    let log = broker.data().join("orders-0");
    fs::copy(log.join("partition.metadata"), saved.join("partition.metadata")).unwrap();
    fs::rename(&log, broker.path("empty")).unwrap();
    fs::rename(&saved, &log).unwrap();

    broker.start_and_wait();
    assert_eq!(client.produce("orders", 0, &["c"]), 2);
    assert_eq!(client.read_values("orders", 0), ["a", "b", "c"]);
}

/// The log directory that holds a partition, and the other one.
fn log_dirs(broker: &Broker, partition: &str) -> (PathBuf, PathBuf) {
    let (first, second) = (broker.data(), broker.path("second"));
    if first.join(partition).is_dir() { (first, second) } else { (second, first) }
}

fn delete_directory(broker: &Broker) -> Option<PathBuf> {
    let entries = fs::read_dir(broker.data()).expect("the log directory is readable");
    let mut paths = entries.map(|entry| entry.expect("a directory entry").path());
    paths.find(|path| path.to_string_lossy().ends_with("-delete"))
}

/// The lines of a checkpoint after its version and count. A missing file has none.
fn entries(checkpoint: &Path) -> Vec<String> {
    let text = fs::read_to_string(checkpoint).unwrap_or_default();
    text.lines().skip(2).map(|line| format!("{line}\n")).collect()
}

fn write_entries(checkpoint: &Path, entries: &[String]) {
    let text = format!("0\n{}\n{}", entries.len(), entries.concat());
    fs::write(checkpoint, text).expect("the checkpoint is writable");
}

fn delete_records(broker: &Broker, topic: &str, offset: i64) {
    assert_eq!(broker.client().delete_records(topic, 0, offset), offset);
}
