//! Kafka and Corelane alternate on one data directory. Each must serve the other's data, and Kafka
//! must log no unexpected warning.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use blackbox::{
    Broker, CLUSTER_ID, Target, java_classes, line_matches, quick_java, run_java, target,
};
use client::ConfigResource;

use crate::cleaning::{SMALL_FOOTPRINT, entries};
use crate::consumer_groups::{SCRIPT_SETTINGS, run_script};
use crate::load::{WideTopic, assert_nothing_to_replay, journal_markers, journals};
use crate::streams_groups;

/// Kafka also logs these on data that only it has written.
const EXPECTED_WARNINGS: &[&str] = &[
    "* Performing controller activation.*",
    // The controller registers before it becomes active.
    "* ERROR [ControllerApis nodeId=1] Unexpected error handling request \
     RequestHeader(apiKey=CONTROLLER_REGISTRATION, *",
    "* Attempting to close NetworkClient that has already been closed.*",
    // These occur on a busy machine.
    "* ERROR [QuorumController id=1] Exceptionally slow controller event *",
    "* Unable to send broker heartbeat for 1. Retrying.*",
    "* Broker 1 sent a heartbeat request but received error REQUEST_TIMED_OUT*",
];

#[derive(Clone, Copy)]
enum Shutdown {
    Clean,
    Kill,
}

#[test]
fn from_kafka_and_back_after_clean_shutdowns() {
    round_trip(Target::Kafka, target(), Shutdown::Clean);
}

#[test]
fn from_kafka_and_back_after_kills() {
    round_trip(Target::Kafka, target(), Shutdown::Kill);
}

#[test]
fn to_kafka_and_back_after_clean_shutdowns() {
    round_trip(target(), Target::Kafka, Shutdown::Clean);
}

#[test]
fn to_kafka_and_back_after_kills() {
    round_trip(target(), Target::Kafka, Shutdown::Kill);
}

fn round_trip(original: Target, replacement: Target, shutdown: Shutdown) {
    // Each shard needs several partitions of the wide topic, however many cores there are.
    let settings = [&SMALL_FOOTPRINT[..], &[("corelane.shards", "2")]].concat();
    let mut node = Node::prepare(&settings, original);
    let mut wide = WideTopic::create(&node.broker, 16);
    let mut steps = vec!["fill", "transact"];
    if let Shutdown::Clean = shutdown {
        // Kafka checkpoints log start offsets once a minute, so a kill would lose this one.
        steps.push("trim");
    }
    steps.push("read");
    let filled = node.run(&steps);

    node.switch_to(replacement, shutdown, &mut wide);
    let after_switch = node.run(&["read", "more", "read"]);
    assert_same(&filled[0], &after_switch[0]);

    node.switch_to(original, shutdown, &mut wide);
    let after_return = node.run(&["read", "finish", "last", "read"]);
    assert_same(&after_switch[1], &after_return[0]);

    node.switch_to(replacement, shutdown, &mut wide);
    assert_same(&after_return[1], &node.run(&["read"])[0]);
    node.shut_down(Shutdown::Clean);
    node.assert_valid_files();
}

#[test]
fn newer_metadata_version_prevents_startup_and_changes_no_file() {
    // Kafka may modify files before it fails.
    if target() == Target::Kafka {
        return;
    }
    let mut node = Node::prepare(&[], Target::Kafka);
    node.shut_down(Shutdown::Clean);
    let log = node.broker.data().join("__cluster_metadata-0/00000000000000000000.log");
    let mut bytes = fs::read(&log).expect("reading");
    raise_metadata_version(&mut bytes);
    fs::write(&log, bytes).expect("writing");
    node.assert_rejected("metadata.version 34 is outside the supported range 7 to 33");
}

#[test]
fn tiered_topic_without_a_supported_store_prevents_startup_and_changes_no_file() {
    if target() == Target::Kafka {
        return;
    }
    let classes = java_classes("NoTier").display().to_string();
    let settings = [
        ("remote.log.storage.system.enable", "true"),
        ("remote.log.storage.manager.class.name", "NoTier"),
        ("remote.log.storage.manager.class.path", &classes),
        ("remote.log.metadata.manager.listener.name", "PLAINTEXT"),
        ("rlmm.config.remote.log.metadata.topic.replication.factor", "1"),
        ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
    ];
    let mut node = Node::prepare(&settings, Target::Kafka);
    node.broker.client().create_topic("x-tiered", 1, &[("remote.storage.enable", "true")]);
    node.broker.stop();
    node.assert_rejected("The topic x-tiered has remote.storage.enable=true");
    Broker::fails_to_start(&node.broker, &settings).says("NoTier");
}

/// Consumer groups that Kafka leaves in the middle of a rebalance.
const GROUPS_BEFORE: &str = "\
    join g a instance=i => 2 [0,1,2,3]
    join g b => 3 []
    beat g a 2 => 2 [0,1]
    join deleted a => 2 [0,1,2,3]";
/// The other broker continues these groups and writes every type of record.
const GROUPS_BETWEEN: &str = "\
    beat g b 3 => 3
    beat g a 2 owns=0,1 => 3
    beat g a -2 instance=i => -2
    join g c instance=i => 3 [0,1]
    beat deleted a -1 => -1
    delete deleted => NONE
    join r a topics= regex=t => 1 []
    await beat r a 1 => 2 [0,1,2,3]
    classic-join up k v=3 => 1 with leader
    classic-sync up k 1 owns=0,1,2,3 => [0,1,2,3]
    join up z => 2 []
    join down z => 2 [0,1,2,3]
    classic-join down l instance=i => 3
    beat down z -1 => -1";
const GROUPS_AFTER: &str = "\
    beat g b 3 => 3 [2,3]
    beat g c 3 instance=i => 3
    list deleted => absent
    beat r a 2 => 2
    describe up => Reconciling 2/2 range; 2 [] to [2,3]; classic 1 [0,1,2,3] to [0,1]
    list down => classic Stable";

/// Consumer groups and share groups continue on each broker, after a compaction of their records.
#[test]
fn groups_continue_on_each_broker() {
    const CHECKPOINT: &str = "data/cleaner-offset-checkpoint";
    let settings = [
        ("log.cleaner.backoff.ms", "100"),
        ("log.cleaner.dedupe.buffer.size", "2097152"),
        ("log.cleaner.min.cleanable.ratio", "0.01"),
        ("log.flush.offset.checkpoint.interval.ms", "200"),
        ("share.coordinator.state.topic.num.partitions", "1"),
        ("share.coordinator.state.topic.replication.factor", "1"),
        ("transaction.state.log.num.partitions", "1"),
    ];
    let new = "console-consumer --topic x-kept --group x-new --from-beginning \
               --command-property group.protocol=consumer --max-messages";
    let share = "console-share-consumer --topic x-kept --group x-share --max-messages";
    let settings = [&settings[..], &streams_groups::SETTINGS].concat();
    let mut node = Node::prepare(&[&settings[..], &SCRIPT_SETTINGS].concat(), Target::Kafka);
    let broker = &node.broker;
    run_script(broker, GROUPS_BEFORE);
    streams_groups::run_script(broker, streams_groups::INTERCHANGE_SCRIPTS[0]);

    broker.client().create_topic_with_values("x-kept", &["a", "b", "c"]);
    broker.tool(&format!("{new} 2")).ok().prints("a\nb");
    let earliest = ("share.auto.offset.reset", Some("earliest"));
    broker.client().apply_configs(ConfigResource::Group("x-share"), &[earliest]);
    broker.tool(&format!("{share} 1")).ok().prints("a");
    let transact = "producer-perf-test --topic x-transacted --num-records 10 --record-size 10 \
                    --throughput -1 --transactional-id x --transaction-duration-ms 1000";
    broker.tool(transact).ok();

    node.shut_down(Shutdown::Clean);
    node.start_as(target());
    let broker = &node.broker;
    run_script(broker, GROUPS_BETWEEN);
    streams_groups::run_script(broker, streams_groups::INTERCHANGE_SCRIPTS[1]);
    broker.tool(&format!("{share} 1")).ok().prints("b");
    let offsets = ConfigResource::Topic("__consumer_offsets");
    broker.client().apply_configs(offsets, &[("segment.ms", Some("1"))]);
    let classic = "console-consumer --topic x-kept --group x-old --from-beginning --max-messages 1";
    broker.tool(classic).ok().prints("a");
    broker.tool(classic).ok().prints("b");
    broker.await_file_line(CHECKPOINT, "__consumer_offsets 0");

    node.shut_down(Shutdown::Kill);
    node.start_as(Target::Kafka);
    let broker = &node.broker;
    run_script(broker, GROUPS_AFTER);
    streams_groups::run_script(broker, streams_groups::INTERCHANGE_SCRIPTS[2]);
    let describe = "consumer-groups --describe --group x-new";
    broker.tool(describe).ok().says("x-new           x-kept          0          2               3");
    broker.tool(&format!("{new} 1")).ok().prints("c");
    broker.tool(&format!("{share} 1")).ok().prints("c");
    broker.tool(transact).ok();
    node.shut_down(Shutdown::Clean);
    node.assert_valid_files();
}

/// Increments the level in the log's first `metadata.version` record, and fixes the batch's CRC.
fn raise_metadata_version(log: &mut [u8]) {
    const NAME: &[u8] = b"metadata.version";
    const CRC: usize = 17;
    const CRC_END: usize = 21;
    let number = |bytes: &[u8]| i32::from_be_bytes(bytes.try_into().expect("four bytes"));
    let at = log.windows(NAME.len()).position(|part| part == NAME).expect("the feature record");
    let level = at + NAME.len() + 1;
    let mut begin = 0;
    let end = loop {
        let length = number(&log[begin + 8..begin + 12]);
        let end = begin + 12 + usize::try_from(length).expect("a batch has a length");
        if end > at {
            break end;
        }
        begin = end;
    };
    assert_eq!(log[level], 33, "the version is Kafka 4.4's");
    log[level] += 1;
    let crc = records::crc_of(&log[begin + CRC_END..end]);
    log[begin + CRC..begin + CRC_END].copy_from_slice(&crc.to_be_bytes());
}

struct Node {
    broker: Broker,
    base_timestamp_ms: u128,
    program: Target,
    /// The length of the node's output before the current run.
    log_bytes: usize,
}

impl Node {
    fn prepare(settings: &[(&str, &str)], program: Target) -> Node {
        let time = SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970");
        let mut broker = Broker::prepare(settings);
        broker.set_program(program);
        broker.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
        let mut node = Node { broker, base_timestamp_ms: time.as_millis(), program, log_bytes: 0 };
        node.start_as(program);
        node
    }

    fn start_as(&mut self, program: Target) {
        self.log_bytes = self.broker.log_text().len();
        self.program = program;
        self.broker.set_program(program);
        self.broker.start_and_wait();
    }

    /// Changes the program while `wide` has new records, which Corelane has in its journals.
    fn switch_to(&mut self, program: Target, shutdown: Shutdown, wide: &mut WideTopic) {
        let data = self.broker.data();
        match self.program {
            Target::Corelane => wide.write_until_journaled(&data),
            Target::Kafka => wide.write(),
        }
        self.shut_down(shutdown);
        match (shutdown, self.program) {
            (Shutdown::Clean, _) => assert_nothing_to_replay(&data),
            (Shutdown::Kill, Target::Corelane) => assert!(!journal_markers(&data).is_empty()),
            (Shutdown::Kill, Target::Kafka) => {}
        }
        self.start_as(program);
        wide.check();
        assert_eq!(journal_markers(&data), Vec::<PathBuf>::new());
        assert!(program == Target::Kafka || journals(&data).is_empty());
    }

    /// Also asserts that Kafka logged no unexpected warning, except in the node's first run.
    fn shut_down(&mut self, shutdown: Shutdown) {
        match shutdown {
            Shutdown::Clean => self.broker.stop(),
            Shutdown::Kill => self.broker.kill(),
        }
        let text = self.broker.log_text().split_off(self.log_bytes);
        if self.program == Target::Kafka && self.log_bytes > 0 {
            // An entry includes its stack trace.
            let entries = text.split("\n[");
            let warnings: Vec<&str> =
                entries.filter(|entry| is_unexpected_warning(entry)).collect();
            assert!(warnings.is_empty(), "{}", warnings.join("\n"));
        }
    }

    /// Startup fails with `message` and modifies no file.
    fn assert_rejected(&self, message: &str) {
        let before = contents(&self.broker.data());
        let output = Broker::fails_to_start(&self.broker, &[]).says(message);
        assert_eq!(output.stderr.matches(message).count(), 1, "{output}");
        let after = contents(&self.broker.data());
        let names = |files: &BTreeMap<PathBuf, Vec<u8>>| files.keys().cloned().collect::<Vec<_>>();
        assert_eq!(names(&before), names(&after));
        for (path, content) in before {
            assert!(after[&path] == content, "{} was changed", path.display());
        }
    }

    fn run(&self, steps: &[&str]) -> Vec<String> {
        run(&self.broker, self.base_timestamp_ms, steps)
    }

    /// `kafka-dump-log` finds every batch valid and every index consistent.
    fn assert_valid_files(&self) {
        let suffixes = [".log", ".index", ".timeindex", ".txnindex", ".snapshot", ".checkpoint"];
        let mut files = Vec::new();
        for dir in entries(&self.broker.data()).iter().filter(|path| path.is_dir()) {
            let is_checked =
                |path: &PathBuf| suffixes.iter().any(|it| path.to_string_lossy().ends_with(it));
            files.extend(entries(dir).into_iter().filter(is_checked));
        }
        let names: Vec<String> = files.iter().map(|path| path.display().to_string()).collect();
        let checked = self
            .broker
            .tool(&format!(
                "dump-log --deep-iteration --verify-index-only --files {}",
                names.join(",")
            ))
            .ok();
        for problem in
            ["isvalid: false", "ismatch", "not found in", "non-consecutive", "out of order"]
        {
            assert!(!checked.stdout.contains(problem), "{problem}: {checked}");
        }
        assert!(checked.stdout.contains("isvalid: true"), "{checked}");
    }
}

/// Runs steps of `Exchange.java`. Returns the output of each `read` step.
pub(crate) fn run(broker: &Broker, base_timestamp_ms: u128, steps: &[&str]) -> Vec<String> {
    let mut command = quick_java("Exchange");
    command.arg(broker.address()).arg(base_timestamp_ms.to_string()).args(steps);
    let output = run_java(&command, "").ok().stdout;
    output.split("--- read\n").skip(1).map(str::to_owned).collect()
}

/// The contents of all files in a directory tree.
pub(crate) fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for path in entries(dir) {
        if path.is_dir() {
            files.extend(contents(&path));
        } else if !path.ends_with(".lock") {
            // Even a failed start creates the lock file.
            let content = fs::read(&path).expect("reading");
            files.insert(path, content);
        }
    }
    files
}

fn is_unexpected_warning(entry: &str) -> bool {
    let line = entry.lines().next().unwrap_or_default();
    let is_warning = [" WARN ", " ERROR ", " FATAL "].iter().any(|level| line.contains(level));
    is_warning && !EXPECTED_WARNINGS.iter().any(|expected| line_matches(line, expected))
}

/// Like `assert_eq`, but shows the first differing line.
#[track_caller]
pub(crate) fn assert_same(before: &str, after: &str) {
    let differs = before.lines().zip(after.lines()).find(|(before, after)| before != after);
    assert!(before == after, "{differs:#?}\n--- before\n{before}--- after\n{after}");
}
