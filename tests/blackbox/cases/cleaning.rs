//! Differential test of log compaction against Kafka, batch by batch. `campaign` runs it.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use blackbox::{Broker, CLUSTER_ID, Target, quick_java, run_java, target};

/// Kafka clears 128 MiB for each cleaning by default, and opens 50 logs for transactions.
pub(crate) const SMALL_FOOTPRINT: [(&str, &str); 2] =
    [("log.cleaner.dedupe.buffer.size", "2097152"), ("transaction.state.log.num.partitions", "4")];
pub(crate) const CLEANER_DISABLED: [(&str, &str); 6] = [
    ("log.cleaner.enable", "false"),
    EAGER_CLEANER[0],
    EAGER_CLEANER[1],
    EAGER_CLEANER[2],
    EAGER_CLEANER[3],
    EAGER_CLEANER[4],
];
/// Compacts promptly at any dirty ratio.
pub(crate) const EAGER_CLEANER: [(&str, &str); 5] = [
    ("log.cleaner.backoff.ms", "100"),
    ("log.cleaner.min.cleanable.ratio", "0.0001"),
    ("log.flush.offset.checkpoint.interval.ms", "200"),
    SMALL_FOOTPRINT[0],
    SMALL_FOOTPRINT[1],
];
pub(crate) const CHECKPOINT: &str = "data/cleaner-offset-checkpoint";

/// The parameters of `Cleaning.java`.
#[derive(Clone, Copy)]
pub(crate) struct Workload {
    seed: u64,
    steps: u32,
    pub(crate) base_timestamp_ms: u128,
}

impl Workload {
    pub(crate) fn new(seed: u64, steps: u32) -> Workload {
        let time = SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970");
        Workload { seed, steps, base_timestamp_ms: time.as_millis() }
    }

    pub(crate) fn run(&self, broker: &Broker, step: &str) -> Vec<String> {
        let mut command = quick_java("Cleaning");
        command
            .arg(broker.address())
            .arg(self.seed.to_string())
            .arg(self.base_timestamp_ms.to_string());
        command.arg(self.steps.to_string()).arg(step);
        let output = run_java(&command, "").ok().stdout;
        output.lines().map(str::to_owned).collect()
    }
}

/// A stopped broker whose cleaner was disabled, and the workload's output.
struct UncleanedLogs {
    broker: Broker,
    output: Vec<String>,
}

impl UncleanedLogs {
    fn by(program: Target, workload: Workload, step: &str) -> UncleanedLogs {
        let mut broker = Broker::prepare(&CLEANER_DISABLED);
        broker.set_program(program);
        broker.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
        broker.start_and_wait();
        let output = workload.run(&broker, step);
        broker.stop();
        let checkpoint = fs::read_to_string(broker.path(CHECKPOINT)).unwrap_or_default();
        assert!(!checkpoint.contains("c-"), "the cleaner ran: {checkpoint}");
        UncleanedLogs { broker, output }
    }

    /// Each topic's first uncleanable offset: the base offset of the active segment, or of the
    /// segment in which an open transaction starts.
    fn cleanable_ends(&self) -> Vec<(String, i64)> {
        let of = |prefix: &'static str| {
            let lines = self.output.iter().filter_map(move |line| line.strip_prefix(prefix));
            lines.map(|line| {
                let (topic, offset) = line.split_once(' ').expect("a topic and an offset");
                (topic.to_owned(), offset.parse::<i64>().expect("a number"))
            })
        };
        let open: Vec<_> = of("open ").collect();
        let cleanable_ends = of("end ").map(|(topic, offset)| {
            let Some((_, first_offset)) = open.iter().find(|(open, _)| *open == topic) else {
                return (topic, offset);
            };
            let segments = segments(&self.broker.data().join(format!("{topic}-0")));
            let base = segments.into_iter().filter(|base| base <= first_offset).max();
            (topic, base.expect("a segment at offset 0"))
        });
        cleanable_ends.collect()
    }
}

/// Dumps of the logs after the first cleaner pass and after several more.
struct CleanedLogs {
    broker: Broker,
    first: Vec<String>,
    later: Vec<String>,
}

impl CleanedLogs {
    fn by(program: Target, written: &UncleanedLogs, workload: Workload) -> CleanedLogs {
        let mut broker = Broker::prepare(&EAGER_CLEANER);
        broker.set_program(program);
        copy(&written.broker.data(), &broker.data());
        broker.start_and_wait();
        let cleanable_ends = written.cleanable_ends();
        for (topic, end) in &cleanable_ends {
            broker.await_file_line(CHECKPOINT, &format!("{topic} 0 {end}"));
        }
        // Only the uncleanable segments are dirty now.
        let first = dump(&broker, &cleanable_ends);
        let checkpoint = broker.path(CHECKPOINT);
        workload.run(&broker, &format!("poke={}", checkpoint.display()));
        broker.stop();
        let later = dump(&broker, &cleanable_ends);
        CleanedLogs { broker, first, later }
    }

    /// Consumes the logs with `program` as the broker.
    fn read_by(&mut self, program: Target, workload: Workload) -> Vec<String> {
        self.broker.set_program(program);
        self.broker.start_and_wait();
        let consumed = workload.run(&self.broker, "read");
        self.broker.stop();
        consumed
    }
}

/// Both brokers compact transactional logs that Kafka wrote. Each then serves the other's result.
pub(crate) fn transactions(workload: Workload) {
    let written = UncleanedLogs::by(Target::Kafka, workload, "transact");
    let mut kafka = CleanedLogs::by(Target::Kafka, &written, workload);
    let mut own = CleanedLogs::by(target(), &written, workload);
    for (lines, text) in [
        (&kafka.first, "COMMIT"),
        (&kafka.first, "ABORT"),
        (&kafka.first, "lastStableOffset: "),
        (&kafka.first, " count: 0 "),
        (&kafka.later, "deleteHorizonMs: some"),
    ] {
        assert!(lines.iter().any(|line| line.contains(text)), "no line has {text}");
    }
    assert_same(&kafka.first, &own.first);
    assert_same(&kafka.later, &own.later);
    assert!(kafka.later.len() < kafka.first.len(), "later passes remove more");
    let consumed = kafka.read_by(target(), workload);
    assert_same(&own.read_by(Target::Kafka, workload), &consumed);
}

/// Each broker writes and compacts its own logs, without transactions.
pub(crate) fn plain(workload: Workload) {
    let cleaned = [Target::Kafka, target()].map(|program| {
        let written = UncleanedLogs::by(program, workload, "plain");
        let mut cleaned = CleanedLogs::by(program, &written, workload);
        let other = if program == Target::Kafka { target() } else { Target::Kafka };
        let consumed = cleaned.read_by(other, workload);
        // The brokers allocate different producer ids.
        let without_ids = |lines: Vec<String>| {
            let lines = lines.iter().map(|line| without_field(line, "producerId: "));
            lines.collect::<Vec<String>>()
        };
        (written.output, without_ids(cleaned.first), without_ids(cleaned.later), consumed)
    });
    let [kafka, own] = cleaned;
    assert_same(&kafka.0, &own.0);
    assert_same(&kafka.1, &own.1);
    assert_same(&kafka.2, &own.2);
    assert_same(&kafka.3, &own.3);
}

/// `kafka-dump-log` of the segments and transaction indexes, without the fields that depend on the
/// cleaning time or the compressor.
fn dump(broker: &Broker, topics: &[(String, i64)]) -> Vec<String> {
    let mut files: Vec<PathBuf> = Vec::new();
    for (topic, _) in topics {
        let mut found: Vec<PathBuf> = entries(&broker.data().join(format!("{topic}-0")));
        found.retain(|path| path.extension().is_some_and(|it| it == "log" || it == "txnindex"));
        found.sort();
        files.extend(found);
    }
    let names: Vec<String> = files.iter().map(|path| path.display().to_string()).collect();
    let line = format!("dump-log --deep-iteration --print-data-log --files {}", names.join(","));
    let output = broker.tool(&line).ok().stdout;
    let dir = broker.data().display().to_string();
    output.lines().map(|line| line.replace(&dir, "")).map(|line| normalize(&line)).collect()
}

fn normalize(line: &str) -> String {
    let varying = ["position: ", "size: ", "crc: "];
    let line = varying.into_iter().fold(line.to_owned(), |line, name| without_field(&line, name));
    match line.split_once("deleteHorizonMs: OptionalLong[") {
        Some((before, rest)) => {
            let after = rest.split_once(']').map_or("", |(_, after)| after);
            format!("{before}deleteHorizonMs: some{after}")
        }
        None => line,
    }
}

fn without_field(line: &str, field: &str) -> String {
    let Some((before, rest)) = line.split_once(&format!(" {field}")) else {
        return line.to_owned();
    };
    let after = rest.split_once(' ').map_or("", |(_, after)| after);
    format!("{before} {after}")
}

/// The base offsets of the segments of a log.
fn segments(dir: &Path) -> Vec<i64> {
    let logs =
        entries(dir).into_iter().filter(|path| path.extension().is_some_and(|it| it == "log"));
    let bases = logs.filter_map(|path| path.file_stem()?.to_str()?.parse().ok());
    bases.collect()
}

pub(crate) fn entries(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("listing");
    entries.map(|entry| entry.expect("a directory entry").path()).collect()
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    for path in entries(from) {
        let target = to.join(path.file_name().expect("a file name"));
        if path.is_dir() {
            copy(&path, &target);
        } else {
            fs::copy(&path, &target).expect("a copy");
        }
    }
}

#[track_caller]
fn assert_same(kafka: &[String], own: &[String]) {
    let index = kafka.iter().zip(own).position(|(kafka, own)| kafka != own);
    let index = index.unwrap_or(kafka.len().min(own.len()));
    let around = |lines: &[String]| {
        let begin = index.saturating_sub(4).min(lines.len());
        lines[begin..(index + 3).min(lines.len())].join("\n")
    };
    assert!(kafka == own, "--- Kafka\n{}\n--- Corelane\n{}", around(kafka), around(own));
}
