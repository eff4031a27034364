//! Exhaustive crash points: runs a short case without other faults once for each disk change, with
//! a crash before, during or after that change.
#![allow(clippy::disallowed_types, reason = "a tracing subscriber must be Sync")]

use std::fmt;
use std::sync::{Arc, Mutex};

use base::{Duration, Random};
use sim_driver::{Change, Crash, CrashPoint, Exit, FaultPlan, Moment, Survivors};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use crate::history::{History, PartitionHistory, TopicHistory};
use crate::ids::TopicPartition;
use crate::journal;
use crate::node::{FIRST_DIRECTORY, Node, NodeSpec, SECOND_DIRECTORY};
use crate::operations::{
    CreateTopic, DeleteRecords, DeleteTopic, MoveReplica, NODE, Operation, Produce,
};
use crate::runner::{Options, Report};
use crate::scenario::{DiskFault, Scenario};
use crate::single::SingleRun;
use crate::violation::{Violation, ensure};

/// The time for background work after a request.
const BACKGROUND_TIME: Duration = Duration::from_millis(400);
/// Exceeds `segment.ms`, so that the next append rolls.
const SEGMENT_TIME: Duration = Duration::from_millis(25);
/// A start and a shutdown end within these times.
const STARTUP_TIME: Duration = Duration::from_secs(2);
const SHUTDOWN_TIME: Duration = Duration::from_secs(30);
/// A typical lower bound on the disk changes during startup.
const STARTUP_CHANGES: u64 = 40;
/// A few rounds fill a journal of this size.
const JOURNAL_BYTES: u32 = 24 << 10;
/// The time to remove deleted files after the second start. Deleted logs are checked once a second.
const CLEANUP_TIME: Duration = Duration::from_millis(1_600);

/// The activity that a crash interrupts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum CrashCase {
    /// Segments are rolled, with and without syncs, with and without producers.
    Roll,
    /// A log is compacted several times, and its segments are swapped.
    #[value(alias = "cleaning")]
    Compaction,
    /// Topics are created, and the metadata log is snapshotted and trimmed.
    Metadata,
    /// Segments are deleted by size.
    Retention,
    /// DeleteRecords advances the log start offset.
    DeleteRecords,
    /// A log moves to another directory and back.
    Move,
    /// A topic is deleted and recreated.
    Deletion,
    /// The logs of two shards fill a journal several times and roll, and the node shuts down.
    Journal,
    /// The node starts after a power loss, and replays that journal.
    Replay,
}

impl CrashCase {
    fn topics(self) -> Vec<TopicHistory> {
        let synced = topic("synced", true, &[]);
        let unsynced = topic("unsynced", false, &[]);
        match self {
            Self::Roll => vec![synced, unsynced],
            Self::Compaction => {
                let mut cleaned = topic(
                    "cleaned",
                    true,
                    &[
                        ("cleanup.policy", "compact"),
                        ("min.cleanable.dirty.ratio", "0"),
                        ("delete.retention.ms", "30"),
                    ],
                );
                cleaned.partitions[0].is_compacted = true;
                vec![cleaned]
            }
            Self::Metadata => vec![synced, topic("one", true, &[]), topic("two", true, &[])],
            Self::Retention => {
                let mut trimmed = topic("cut", true, &[("retention.bytes", "600")]);
                trimmed.deletes_records = true;
                trimmed.partitions[0].start_max = i64::MAX;
                trimmed.partitions[0].retention_bytes = Some(600);
                vec![trimmed]
            }
            Self::DeleteRecords => {
                let trimmed = |topic: TopicHistory| TopicHistory { deletes_records: true, ..topic };
                vec![trimmed(synced), trimmed(unsynced)]
            }
            Self::Journal | Self::Replay => {
                let mut topics = vec![synced, topic("other", true, &[])];
                for TopicHistory { configs, .. } in &mut topics {
                    configs.retain(|(name, _)| *name != "segment.ms");
                    configs.push(("segment.ms", "200".to_owned()));
                }
                topics
            }
            Self::Move => vec![synced],
            Self::Deletion => {
                let deletable = TopicHistory { may_be_deleted: true, ..unsynced };
                vec![synced, deletable]
            }
        }
    }

    fn spec(self) -> NodeSpec {
        let spec = NodeSpec::new(true, true);
        match self {
            Self::Journal | Self::Replay => NodeSpec { data_shards: 2, cores: 2, ..spec },
            _ => spec,
        }
    }

    fn tuning(self, seed: u64) -> io_api::Tuning {
        match self {
            Self::Journal | Self::Replay => journal::tuning(&Random::new(seed), JOURNAL_BYTES),
            _ => io_api::Tuning::DEFAULT,
        }
    }

    fn settings(self) -> Vec<(&'static str, String)> {
        let all = [
            ("log.cleaner.backoff.ms", "20"),
            ("log.retention.check.interval.ms", "30"),
            ("log.flush.offset.checkpoint.interval.ms", "200"),
            ("log.segment.delete.delay.ms", "40"),
            ("metadata.log.max.record.bytes.between.snapshots", "300"),
            ("metadata.max.retention.bytes", "3000"),
            ("internal.metadata.log.segment.bytes", "8000"),
            ("offsets.topic.num.partitions", "1"),
            ("offsets.topic.replication.factor", "1"),
        ];
        let needed = all
            .into_iter()
            .filter(|(name, _)| self == Self::Metadata || !name.contains("metadata"));
        needed.map(|(name, value)| (name, value.to_owned())).collect()
    }
}

fn topic(name: &str, is_synced: bool, more: &[(&'static str, &str)]) -> TopicHistory {
    let configs =
        [("segment.ms", "20"), ("file.delete.delay.ms", "40"), ("index.interval.bytes", "1")];
    let mut configs: Vec<_> = configs.map(|(name, value)| (name, value.to_owned())).into();
    if is_synced {
        configs.push(("flush.messages", "1".to_owned()));
    }
    configs.extend(more.iter().map(|(name, value)| (*name, (*value).to_owned())));
    TopicHistory {
        name: name.to_owned(),
        configs,
        partitions: vec![PartitionHistory { is_synced, ..PartitionHistory::default() }],
        ..TopicHistory::default()
    }
}

/// Runs a case without a crash, and returns its disk changes.
///
/// # Errors
/// The violated rule.
pub fn changes<N: Node>(
    make_node: impl FnOnce(&Scenario) -> N,
    case: CrashCase,
    options: Options,
) -> Result<Vec<Change>, Violation> {
    let (report, changes) = run(make_node, case, None, options);
    report.outcome.map(|_| changes)
}

/// Runs a case up to a crash, then starts and audits the node twice. The second start must log no
/// warning and leave no temporary file. Odd seeds also crash during recovery.
pub fn crash_at<N: Node>(
    make_node: impl FnOnce(&Scenario) -> N,
    case: CrashCase,
    point: CrashPoint,
    options: Options,
) -> Report {
    run(make_node, case, Some(point), options).0
}

/// The crash points of `changes`: with `all` every variant, otherwise one for each distinct disk
/// state. A sync makes no difference to a kill, and only a sync makes one to a power loss that
/// keeps nothing unsynced.
pub fn points(changes: &[Change], all: bool) -> Vec<CrashPoint> {
    let mut points = Vec::new();
    for (number, &kind) in (0..).zip(changes) {
        for crash in [Crash::Kill, Crash::PowerLoss] {
            // A kill preserves the page cache, so only pending operations vary.
            let survivors = match crash {
                _ if !all => &[Survivors::Nothing][..],
                Crash::Kill => &[Survivors::Nothing, Survivors::Random],
                Crash::PowerLoss => &[
                    Survivors::Nothing,
                    Survivors::DirectoryEntries,
                    Survivors::FileData,
                    Survivors::Random,
                ],
            };
            let moments = match (all, crash, kind) {
                (true, _, Change::Write) => &[Moment::Before, Moment::During, Moment::After][..],
                (true, ..) => &[Moment::Before, Moment::After],
                (false, Crash::Kill, Change::Write) => &[Moment::Before, Moment::During],
                (false, Crash::Kill, Change::Other) => &[Moment::Before],
                (false, Crash::PowerLoss, Change::Sync) => &[Moment::Before],
                (false, ..) => &[],
            };
            for &moment in moments {
                let point = |&it| CrashPoint { change: number, moment, crash, survivors: it };
                points.extend(survivors.iter().map(point));
            }
        }
    }
    points
}

fn run<N: Node>(
    make_node: impl FnOnce(&Scenario) -> N,
    case: CrashCase,
    point: Option<CrashPoint>,
    options: Options,
) -> (Report, Vec<Change>) {
    let scenario = Scenario {
        tuning: case.tuning(options.seed),
        length: Duration::from_secs(1),
        faults: FaultPlan::fault_free(),
        disk_fault: DiskFault::None,
        has_second_directory: case == CrashCase::Move,
        schedule: Vec::new(),
        restart_after_failure: None,
        clients: Vec::new(),
        spec: case.spec(),
        settings: case.settings(),
        last_crash: None,
    };
    let history = History {
        topics: case.topics(),
        has_all_apis: true,
        has_second_directory: scenario.has_second_directory,
        ..History::default()
    };
    let (log, mut changes) = (WarningLog::default(), Vec::new());
    let report = SingleRun::of(make_node(&scenario), &scenario, history, options).run(|run| {
        changes = log.capture(|| run.run_case(case, point, options.seed, &log))?;
        Ok(run.workload.history.counts)
    });
    (report, changes)
}

impl<N: Node> SingleRun<N> {
    fn run_case(
        &mut self,
        case: CrashCase,
        point: Option<CrashPoint>,
        seed: u64,
        log: &WarningLog,
    ) -> Result<Vec<Change>, Violation> {
        self.start(NODE)?;
        let client = self.auditor()?;
        if case != CrashCase::Metadata {
            self.await_leaders(client)?;
        }
        self.workload.history.faults_ended = case != CrashCase::Metadata;
        if case == CrashCase::Replay {
            self.fill_journal(client)?;
            self.crash(NODE, Crash::PowerLoss)?;
            self.start(NODE)?;
        }
        self.env.world.record_changes(NODE, point);
        self.send_requests(case, client)?;
        let changes = self.env.world.take_changes(NODE);
        let has_crashed = self.exit(NODE).is_some_and(|exit| !matches!(exit, Exit::Stopped));
        ensure(has_crashed == point.is_some(), || {
            format!("expected a crash at {point:?}, but the exit is {:?}", self.exit(NODE))
        })?;
        if point.is_some() && seed % 2 == 1 {
            self.crash_during_startup()?;
        }
        self.start(NODE)?;
        self.audit()?;
        self.shut_down()?;
        ensure(!self.has_journal(), || "a clean shutdown leaves a journal".to_owned())?;
        log.clear();
        self.start(NODE)?;
        self.run_for(CLEANUP_TIME)?;
        self.check_no_leftovers(case)?;
        self.audit()?;
        let mut warnings = log.take();
        warnings.retain(|it| !(case == CrashCase::Deletion && it.contains("-stray")));
        ensure(warnings.is_empty(), || format!("warnings at the second start: {warnings:?}"))?;
        Ok(changes)
    }

    /// Starts the node with a crash armed at a random disk change, which it may never reach.
    fn crash_during_startup(&mut self) -> Result<(), Violation> {
        self.start(NODE)?;
        let crash = [Crash::Kill, Crash::PowerLoss][self.env.random.below(2) as usize];
        let change = self.env.random.below(STARTUP_CHANGES);
        let point =
            CrashPoint { change, moment: Moment::During, crash, survivors: Survivors::Random };
        self.env.world.record_changes(NODE, Some(point));
        self.run_until_crash(BACKGROUND_TIME)?;
        self.env.world.take_changes(NODE);
        Ok(())
    }

    /// Sends the requests of a case, up to the crash.
    fn send_requests(&mut self, case: CrashCase, client: usize) -> Result<(), Violation> {
        let both: &[TopicPartition] = &[(0, 0), (1, 0)];
        match case {
            CrashCase::Roll => {
                self.produce(client, both)?;
                self.produce_idempotent(client)?;
                self.produce(client, both)?;
            }
            CrashCase::Compaction | CrashCase::Retention => {
                for _ in 0..5 {
                    self.produce(client, &both[..1])?;
                }
            }
            CrashCase::Journal => {
                self.fill_journal(client)?;
                self.begin_stop(NODE);
                return self.run_until_crash(SHUTDOWN_TIME);
            }
            CrashCase::Replay => return self.run_until_crash(STARTUP_TIME),
            CrashCase::Metadata => {
                while self.exit(NODE).is_none()
                    && self.workload.history.topics.iter().any(|it| !it.exists)
                {
                    let create = CreateTopic::sample(&mut self.env.random, &self.workload.history);
                    self.send(client, Operation::CreateTopic(create))?;
                }
            }
            CrashCase::DeleteRecords => {
                for before in [1, 4] {
                    self.produce(client, both)?;
                    self.produce(client, &both[..1])?;
                    let tps = both.iter().map(|&tp| (tp, before));
                    let delete = DeleteRecords::new(&mut self.workload.history, 2, tps.collect());
                    self.send(client, Operation::DeleteRecords(delete))?;
                }
            }
            CrashCase::Move => {
                for directory in [SECOND_DIRECTORY, FIRST_DIRECTORY] {
                    self.produce(client, &both[..1])?;
                    let names = vec![(self.workload.history.topics[0].name.clone(), 0)];
                    let to = MoveReplica::new(2, names, directory);
                    self.send(client, Operation::MoveReplica(to))?;
                    self.run_until_crash(BACKGROUND_TIME)?;
                }
            }
            CrashCase::Deletion => {
                self.produce(client, both)?;
                if let Some(id) =
                    self.workload.history.topics[1].id.filter(|_| self.exit(NODE).is_none())
                {
                    let delete = DeleteTopic::new(&mut self.workload.history, 1, id);
                    self.send(client, Operation::DeleteTopic(delete))?;
                }
                self.produce(client, &both[..1])?;
                if self.exit(NODE).is_none() {
                    let create = CreateTopic::sample(&mut self.env.random, &self.workload.history);
                    self.send(client, Operation::CreateTopic(create))?;
                }
            }
        }
        self.run_until_crash(BACKGROUND_TIME)
    }

    fn fill_journal(&mut self, client: usize) -> Result<(), Violation> {
        (0..12).try_for_each(|_| self.produce(client, &[(0, 0), (1, 0)]))?;
        ensure(self.exit(NODE).is_some() || self.has_journal(), || "no journal is used".to_owned())
    }

    fn has_journal(&self) -> bool {
        let files = self.env.world.peek_disk(NODE).files();
        files.iter().filter_map(|path| path.file_name()?.to_str()).any(commitlog::is_journal_name)
    }

    /// Appends a batch to each partition, and waits until `segment.ms` has passed.
    fn produce(&mut self, client: usize, tps: &[TopicPartition]) -> Result<(), Violation> {
        if self.exit(NODE).is_some() {
            return Ok(());
        }
        let connection = self.workload.users[client].connection;
        let (random, history) = (&mut self.env.random, &mut self.workload.history);
        let produce = Produce::new(random, history, connection, tps, 9, -1);
        self.send(client, Operation::Produce(produce))?;
        self.run_until_crash(SEGMENT_TIME)
    }

    fn produce_idempotent(&mut self, client: usize) -> Result<(), Violation> {
        // The first request is InitProducerId.
        for _ in 0..3 {
            if self.exit(NODE).is_some() {
                return Ok(());
            }
            if let Some(operation) = self.workload.idempotent(client, &mut self.env.random) {
                self.send(client, operation)?;
            }
        }
        self.run_until_crash(SEGMENT_TIME)
    }

    /// Sends an operation, and waits for its response or the crash.
    fn send(&mut self, client: usize, operation: Operation) -> Result<(), Violation> {
        if self.exit(NODE).is_some() { Ok(()) } else { self.execute_or_crash(client, operation) }
    }

    fn run_until_crash(&mut self, time: Duration) -> Result<(), Violation> {
        self.run_until(time, |run| run.exit(NODE).is_some()).map(drop)
    }

    /// Checks that partition directories have no files of unfinished operations.
    fn check_no_leftovers(&mut self, case: CrashCase) -> Result<(), Violation> {
        let suffixes = [".log", ".index", ".timeindex", ".txnindex", ".snapshot"];
        for path in self.env.world.disk(NODE).files() {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let directory = path.parent().unwrap_or(&path).to_string_lossy().into_owned();
            let is_log =
                directory.split('/').count() > 2 && !directory.contains("__cluster_metadata");
            let is_of_segment = suffixes
                .iter()
                .any(|suffix| name.len() == 20 + suffix.len() && name.ends_with(suffix));
            let is_known =
                ["partition.metadata", "leader-epoch-checkpoint"].contains(&name.as_str());
            // Segments after an offset gap are kept (docs/decisions/0013).
            let is_after_gap = name.contains(".log.") && name.ends_with("-stray");
            // A stray log is kept, as in Kafka.
            let is_good = (is_of_segment || is_known || is_after_gap) && !directory.contains('.')
                || directory.ends_with("-stray") && case == CrashCase::Deletion;
            ensure(is_good || !is_log, || format!("leftover file {}", path.display()))?;
        }
        Ok(())
    }
}

/// Collects the warnings and errors that the node logs.
#[derive(Clone, Debug, Default)]
struct WarningLog(Arc<Mutex<Vec<String>>>);

impl WarningLog {
    fn capture<T>(&self, body: impl FnOnce() -> T) -> T {
        tracing::subscriber::with_default(self.clone(), body)
    }

    fn clear(&self) {
        self.take();
    }

    fn take(&self) -> Vec<String> {
        std::mem::take(&mut *self.0.lock().expect("the lock is not poisoned"))
    }
}

impl Subscriber for WarningLog {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::WARN
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut message = LogLine(String::new());
        event.record(&mut message);
        self.0.lock().expect("the lock is not poisoned").push(message.0);
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

struct LogLine(String);

impl Visit for LogLine {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.0.push_str(&format!("{field}={value:?} "));
    }
}
