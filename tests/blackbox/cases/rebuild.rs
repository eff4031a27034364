//! Tests `docs/contributing/data_format.md` and `docs/contributing/log_recovery.md`.
//! `tests/blackbox/python/rebuild.py` derives indexes and snapshots from segments using only those
//! pages, and must match a broker's recovery. It also checks that the pages describe everything in
//! Kafka's files.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use blackbox::{Broker, CLUSTER_ID, Finished, Running, Target, target};
use protocol::MetadataRequest;
use xtask::workspace_root;

use crate::cleaning::{CHECKPOINT, CLEANER_DISABLED, EAGER_CLEANER, Workload, entries};
use crate::data_interchange;
use crate::load::checkpoint;

/// A small `log.index.interval.bytes`, to get many index entries.
const INTERVAL_BYTES: &str = "200";
const SEED: u64 = 7;
const STEPS: u32 = 40;
const METADATA: &str = "__cluster_metadata-0";
const EPOCHS: &str = "leader-epoch-checkpoint";
/// A log whose last segment ends within a batch.
const TORN: &str = "x-none-0";
/// Extensions of the files that are derived from segments.
const DERIVED: [&str; 4] = ["index", "timeindex", "txnindex", "snapshot"];

#[test]
fn kafka_files_match_the_documented_format() {
    let written = written_by(Target::Kafka, "transact", &["fill", "transact", "trim"]);
    let names = rebuild(&["check", &displayed(&written.data())]).ok().stdout;
    for name in ["txnindex", "snapshot", "timeindex", "cleanshutdown", "quorum-state"] {
        assert!(names.contains(name), "Kafka left no {name}: {names}");
    }
    check_rebuild(&written);
}

#[test]
fn corelane_files_match_the_documented_format() {
    let written = written_by(target(), "plain", &["fill", "trim"]);
    rebuild(&["check", &displayed(&written.data())]).ok();
    check_rebuild(&written);
}

#[test]
fn a_journal_matches_the_documented_format() {
    let data = workspace_root().join("tests/blackbox/fixtures/format-2");
    rebuild(&["check", &displayed(&data)]).ok().says(r"\.journal\.").says("journaled-");
}

/// A cleanly stopped broker with all codecs, idempotent producers and compacted logs.
fn written_by(program: Target, cleaning_step: &str, arguments: &[&str]) -> Broker {
    let settings = [&EAGER_CLEANER[..], &[("log.index.interval.bytes", INTERVAL_BYTES)]].concat();
    let mut broker = Broker::prepare(&settings);
    broker.set_program(program);
    broker.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    broker.start_and_wait();
    let workload = Workload::new(SEED, STEPS);
    data_interchange::run(&broker, workload.base_timestamp_ms, arguments);
    workload.run(&broker, cleaning_step);
    workload.run(&broker, &format!("poke={}", broker.path(CHECKPOINT).display()));
    broker.stop();
    broker
}

/// The script and a broker must derive the same files from the segments alone.
fn check_rebuild(written: &Broker) {
    let settings =
        [&CLEANER_DISABLED[..], &[("log.index.interval.bytes", INTERVAL_BYTES)]].concat();
    let mut broker = Broker::prepare(&settings);
    copy_logs(&written.data(), &broker.data());
    let segments = entries(&broker.data().join(TORN)).into_iter();
    let torn = segments.filter(|path| path.extension().is_some_and(|it| it == "log")).max();
    let torn = torn.expect("a segment");
    let partial_batch = fs::read(&torn).expect("reading")[..99].to_vec();
    let mut file = fs::File::options().append(true).open(torn).expect("opening");
    file.write_all(&partial_batch).expect("writing");
    let reference = broker.path("reference");
    let ends = rebuild_with_script(&broker.data(), &reference, INTERVAL_BYTES);
    broker.start_and_wait();
    // A shutdown closes only the logs that have finished loading.
    let client = broker.client();
    for topic in client.call(&MetadataRequest { topics: None, ..Default::default() }).topics {
        client.end_offsets(&topic.name.expect("a name"));
    }
    broker.stop();

    let mut logs = 0;
    for (log, end) in ends.iter().filter(|(log, _)| !log.starts_with("__")) {
        assert_same(&reference.join(log), &broker.data().join(log), *end);
        logs += 1;
    }
    assert!(logs > 5, "{ends:?}");
    // Startup appends to the internal topics, so they are rebuilt from their final segments.
    let (recovered, reference) = (broker.path("recovered"), broker.path("reference-internal"));
    copy_logs(&broker.data(), &recovered);
    let ends = rebuild_with_script(&recovered, &reference, INTERVAL_BYTES);
    for (log, end) in ends.iter().filter(|(log, _)| log.starts_with("__") && *log != METADATA) {
        assert_same(&reference.join(log), &broker.data().join(log), *end);
    }
    check_checkpoints(&broker, &ends);
}

/// Copies a log directory without derived files and deleted logs.
fn copy_logs(from: &Path, to: &Path) {
    let suffixes = [".log", ".checkpoint", ".metadata", ".properties", "quorum-state"];
    fs::create_dir_all(to).expect("a directory");
    for path in entries(from) {
        let name = path.file_name().and_then(|name| name.to_str()).expect("a file name");
        let is_kept = suffixes.iter().any(|suffix| name.ends_with(suffix));
        if path.is_dir() && !name.ends_with("-delete") {
            copy_logs(&path, &to.join(name));
        } else if is_kept || name == "log-start-offset-checkpoint" {
            fs::copy(&path, to.join(name)).expect("a copy");
        }
    }
}

/// Writes the derived files into `to`. Returns each log's end offset.
fn rebuild_with_script(from: &Path, to: &Path, interval: &str) -> BTreeMap<String, i64> {
    let output = rebuild(&["rebuild", &displayed(from), &displayed(to), interval]).ok().stdout;
    let log = |line: &str| {
        let (log, end) = line.split_once(' ').expect("a log and its end");
        (log.to_owned(), end.parse().expect("a number"))
    };
    output.lines().map(log).collect()
}

fn rebuild(arguments: &[&str]) -> Finished {
    let root = workspace_root();
    let mut command = Command::new("python3");
    command
        .arg(root.join("tests/blackbox/python/rebuild.py"))
        .arg(root.join("docs/contributing/data_format.md"));
    Running::start(command.args(arguments)).finish()
}

fn displayed(path: &Path) -> String {
    path.display().to_string()
}

/// The producers of a snapshot, without the earlier batches that follow them.
fn counted_entries(snapshot: &[u8]) -> &[u8] {
    let count = u32::from_be_bytes(*snapshot[6..].first_chunk().expect("it has a header"));
    &snapshot[6..10 + 46 * count as usize]
}

#[track_caller]
fn assert_same(reference: &Path, own: &Path, end: i64) {
    let derived = |path: &PathBuf| {
        path.extension()
            .is_some_and(|it| it == "log" || DERIVED.iter().any(|derived| it == *derived))
    };
    let names = |dir: &Path| {
        let mut names: Vec<_> = entries(dir).into_iter().filter(derived).collect();
        names.sort();
        names.iter().map(|path| path.file_name().map(ToOwned::to_owned)).collect::<Vec<_>>()
    };
    assert_eq!(names(reference), names(own), "{}", own.display());
    for path in entries(reference).iter().filter(|path| derived(path)) {
        // Kafka omits producers whose markers compaction has emptied: see
        // `docs/contributing/log_recovery.md`.
        if target() == Target::Kafka && path.ends_with(format!("{end:020}.snapshot")) {
            continue;
        }
        let other = own.join(path.file_name().expect("a file name"));
        let [expected, found] = [path, &other].map(|it| fs::read(it).expect("reading"));
        let same = match path.extension().is_some_and(|it| it == "snapshot") {
            true => counted_entries(&expected) == counted_entries(&found),
            false => expected == found,
        };
        assert!(same, "{} differs from the script's output", other.display());
    }
    let epochs = |directory: &Path| match directory.join(EPOCHS) {
        // Corelane writes the file with the first record.
        path if end == 0 && !path.exists() => String::new(),
        path => fs::read_to_string(path).expect("reading"),
    };
    let (reference, own) = (epochs(reference), epochs(own));
    // The current leader epoch has no records, so the script cannot derive it.
    let rows = |text: &str| text.lines().skip(2).map(str::to_owned).collect::<Vec<_>>();
    let mut found = rows(&own);
    found.pop_if(|row| row.ends_with(&format!(" {end}")));
    assert_eq!(rows(&reference), found, "{own}");
}

/// After a clean shutdown, recovery points and high watermarks equal the log end offsets.
fn check_checkpoints(broker: &Broker, ends: &BTreeMap<String, i64>) {
    for name in ["recovery-point-offset-checkpoint", "replication-offset-checkpoint"] {
        let mut found = checkpoint(&broker.data(), name);
        found.remove(METADATA);
        let mut expected = ends.clone();
        expected.remove(METADATA);
        assert_eq!(found, expected, "{name}");
    }
}
