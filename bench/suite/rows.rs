//! The rows of the benchmark pages: which load runs on which setups.

use std::time::Duration;

use super::counts::{self, COUNTED, Request};
use super::object_store::Backend;
use super::perf::{self, Perf};
use super::session::Session;
use super::store::Measurement;
use super::testbed::{Setup, resident_megabytes};
use super::{backlog, capacity, election, events, groups, metadata, native};
use super::{normal, restart, scaling, security, soak, sustained, tiered, transactions, volumes};
use crate::cluster::Roles::{Broker, Combined};
use crate::servers::Target;
use crate::sustained::Figures;

/// Something to measure on a running cluster.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    /// Unique. Results are stored under it.
    pub(super) name: &'static str,
    pub(super) unit: &'static str,
    pub(super) order: Order,
    pub(super) run: Run,
    /// The pages show this column of the result's table instead of its value.
    pub(super) column: Option<&'static str>,
}

type Run = fn(&mut Session<'_>) -> Result<Measurement, String>;

/// When a load runs among those of its setup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Order {
    /// It needs an unused cluster.
    First,
    Any,
    /// It leaves the cluster unfit for other loads.
    Last,
}

pub(super) type Job = (Load, Setup);

/// A measurement and what it is compared with. Its title must be clear without the other rows.
#[derive(Clone, Copy, Debug)]
pub(super) struct Row {
    /// Its name for `--only`.
    pub(super) name: &'static str,
    pub(super) title: &'static str,
    pub(super) subject: Job,
    /// What it is compared with, and the label of that.
    pub(super) baseline: Option<(Job, &'static str)>,
    /// A result that its loads read from the store.
    pub(super) needs: Option<Job>,
}

pub(super) const ROWS: &[Row] = &[
    SUSTAINED_ROW,
    SUSTAINED_ROW.against((SUSTAINED_PEAK, BARE), "bare").named("bare-sustained"),
    versus(
        "Sustained writes at half of Kafka's peak: end-to-end p99",
        SUSTAINED_LATENCY,
        CORELANE_RETENTION,
        KAFKA_RETENTION,
    )
    .needs((SUSTAINED_PEAK, KAFKA_RETENTION)),
    alone(
        "Sustained writes beside a consumer reading from disk: produce p99",
        COLD_REPLAY,
        CORELANE_RETENTION,
    )
    .against((UNDISTURBED, CORELANE_RETENTION), "without it")
    .needs((SUSTAINED_PEAK, KAFKA_RETENTION)),
    alone("A bystander's p99 while 600 partitions roll and expire", WIDE_TAIL, EVENTS),
    alone("A bystander's p99 while new replicas catch up", CATCH_UP, EVENTS),
    alone("A bystander's p99 during a rebalance from three nodes to four", REBALANCE, EVENTS_4),
    alone("A bystander's p99 while segments are tiered to S3", TIERED_P99, EVENTS_S3),
    alone("A bystander's p99 beside 250 TLS handshakes/s", HANDSHAKES, EVENTS_TLS),
    alone("RF 3, one Produce request: leader's instructions", COUNT_PRODUCE, COUNTED)
        .named("leader-instructions"),
    BULK_ROW,
    BULK_ROW.against((RF3_BULK, BARE_3), "bare").named("bare-bulk"),
    replicated("RF 3, 5,000 records/s, `linger.ms=0`: CPU", RF3_PACED),
    replicated("RF 3, unbatched 100 B records: CPU", RF3_SMALL),
    alone("RF 3, unbatched 100 B records, on epoll: CPU", RF3_SMALL, EPOLL_3)
        .against((RF3_SMALL, CORELANE_3), "io_uring")
        .named("epoll"),
    versus(
        "RF 3, TLS, keys, lz4, groups, 1,000 partitions, 500 records/s: CPU",
        NORMAL,
        CORELANE_TLS_3,
        KAFKA_TLS_3,
    ),
    versus(
        "RF 3, TLS, keys, lz4, groups, 1,000 partitions, 500 records/s: end-to-end p99",
        NORMAL.column(normal::P99, "ms"),
        CORELANE_TLS_3,
        KAFKA_TLS_3,
    )
    .named("normal-p99"),
    versus(
        "RF 3, TLS, keys, lz4, groups, 1,000 partitions: capacity of one core",
        CAPACITY,
        CORELANE_TLS_PINNED,
        KAFKA_TLS_3,
    ),
    versus("RF 3, 2 ms between brokers: produce p50", ZONES, CORELANE_ZONES, KAFKA_ZONES),
    versus(
        "RF 3, 2 ms between brokers: produce p99",
        ZONES.column(native::P99, "ms"),
        CORELANE_ZONES,
        KAFKA_ZONES,
    )
    .named("zones-p99"),
    alone("RF 3, 48 partitions, `flush.messages=1`: produce p99", SYNCED, CORELANE_3)
        .against((UNSYNCED, CORELANE_3), "without syncs"),
    on_volumes("Limited volumes, steady writes: produce p99", VOLUME_STEADY),
    on_volumes("Limited volumes, 200 partitions, `flush.messages=1`: produce p99", VOLUME_SYNCED),
    on_volumes(
        "Limited volumes, 800 partitions: restart after a crash, until in sync",
        VOLUME_RESTART,
    ),
    versus("RF 3, `kill -9` of a leader: producer's longest wait", KILL, CORELANE_3, KAFKA_3),
    alone("Longest controller election beside a saturating load", ELECTION, CORELANE_4),
    alone("One core, 500 keyed producers, with metrics", METRICS, ADMIN_PINNED)
        .against((METRICS, CORELANE_PINNED), "without them"),
    alone("A request for 64 partitions on 64 shards: CPU", WIDE, SHARDS_64)
        .against((WIDE, SHARDS_2), "2 shards")
        .named("shards-wide"),
    versus("One node: idle memory", MEMORY, CORELANE_1, KAFKA_1),
    alone("One node: restart after `kill -9` with 10,000 partitions", RESTART, CORELANE_1),
    versus(
        "The metadata of 100,000 partitions: restart",
        METADATA,
        CORELANE_METADATA,
        KAFKA_METADATA,
    ),
    versus("RF 3, 500 consumers: offset commits", COMMITS, CORELANE_GROUPS, KAFKA_GROUPS),
    versus("RF 3, 100 transactional producers", TXN_100, CORELANE_TXN_3, KAFKA_TXN_3)
        .named("txn-rf3-100"),
    versus("Tiering to a directory: upload CPU", UPLOAD, CORELANE_TIERED, KAFKA_TIERED),
    versus("Tiered replay from a directory", REPLAY, CORELANE_TIERED, KAFKA_TIERED)
        .named("tiered-replay"),
];

const BULK_ROW: Row = replicated("RF 3, 1 KB records, full speed: CPU", RF3_BULK);
const SUSTAINED_ROW: Row = versus(
    "Sustained writes, RF 3: peak throughput",
    SUSTAINED_PEAK,
    CORELANE_RETENTION,
    KAFKA_RETENTION,
);

/// The table of `docs/benchmarks.md`: a user's question, and the name of the row that answers it.
pub(super) const QUESTIONS: &[(&str, &str)] = &[
    ("How much can a cluster write?", SUSTAINED_PEAK.name),
    ("What is the tail latency?", SUSTAINED_LATENCY.name),
    ("Does a lagging consumer slow producers?", COLD_REPLAY.name),
    ("What does syncing every record cost?", VOLUME_SYNCED.name),
    ("How much typical traffic can a core serve?", CAPACITY.name),
    ("What does typical traffic cost?", NORMAL.name),
    ("What is the latency between zones?", ZONES.name),
    ("How much CPU does bulk traffic need?", RF3_BULK.name),
    ("How much CPU do small requests need?", RF3_SMALL.name),
    ("How efficient are consumer groups?", COMMITS.name),
    ("How efficient are transactions?", "txn-rf3-100"),
    ("How much memory does a node start with?", MEMORY.name),
    ("How long does a failover take?", KILL.name),
    ("How long does crash recovery take?", VOLUME_RESTART.name),
    ("Does adding a broker slow clients?", REBALANCE.name),
    ("Does tiered storage slow clients?", TIERED_P99.name),
    ("Does a crowd of new connections slow clients?", HANDSHAKES.name),
];

/// The README's table: a title, and the name of a row that compares with Kafka.
pub(super) const HEADLINES: &[(&str, &str)] = &[
    ("Sustained throughput, three replicas, one consumer", SUSTAINED_PEAK.name),
    ("End-to-end p99 at half of Kafka's sustained throughput", SUSTAINED_LATENCY.name),
    ("A producer's longest wait after `kill -9` of a leader", KILL.name),
];

pub(super) const CORELANE_1: Setup = Setup {
    name: "corelane-1",
    target: Target::Corelane,
    nodes: &[Combined],
    settings: &[],
    pinned: false,
    secure: None,
    round_trip: None,
    has_volumes: false,
    tiering: None,
    counted_nodes: 0,
    simulates_caches: false,
};
pub(super) const KAFKA_1: Setup = Setup { name: "kafka-1", target: Target::Kafka, ..CORELANE_1 };
const BARE: Setup = Setup { name: "bare", target: Target::Bare, ..CORELANE_1 };
const CORELANE_3: Setup = Setup { name: "corelane-3", nodes: &[Combined; 3], ..CORELANE_1 };
const KAFKA_3: Setup = Setup { name: "kafka-3", target: Target::Kafka, ..CORELANE_3 };
const CORELANE_ZONES: Setup =
    Setup { name: "corelane-zones", round_trip: Some(Duration::from_millis(2)), ..CORELANE_3 };
const KAFKA_ZONES: Setup = Setup { name: "kafka-zones", target: Target::Kafka, ..CORELANE_ZONES };
const CORELANE_VOLUMES: Setup = Setup { name: "corelane-volumes", has_volumes: true, ..CORELANE_3 };
const KAFKA_VOLUMES: Setup = Setup { name: "kafka-volumes", has_volumes: true, ..KAFKA_3 };
const BARE_3: Setup = Setup { name: "bare-3", target: Target::Bare, ..CORELANE_3 };
const CORELANE_TIERED: Setup = Setup {
    name: "corelane-tiered",
    settings: tiered::SETTINGS,
    tiering: Some(Backend::Directory),
    ..CORELANE_1
};
const KAFKA_TIERED: Setup =
    Setup { name: "kafka-tiered", target: Target::Kafka, ..CORELANE_TIERED };
const CORELANE_RETENTION: Setup = Setup {
    name: "corelane-retention",
    settings: &[("log.retention.check.interval.ms", "5000")],
    ..CORELANE_3
};
const KAFKA_RETENTION: Setup =
    Setup { name: "kafka-retention", target: Target::Kafka, ..CORELANE_RETENTION };
const CORELANE_METADATA: Setup =
    Setup { name: "corelane-metadata", settings: metadata::SETTINGS, ..CORELANE_1 };
const KAFKA_METADATA: Setup =
    Setup { name: "kafka-metadata", target: Target::Kafka, ..CORELANE_METADATA };
const CORELANE_4: Setup =
    Setup { name: "corelane-4", nodes: &[Combined, Combined, Combined, Broker], ..CORELANE_1 };
const EVENTS: Setup = Setup { name: "corelane-events", has_volumes: true, ..CORELANE_RETENTION };
const EVENTS_4: Setup = Setup { name: "corelane-events-4", nodes: CORELANE_4.nodes, ..EVENTS };
const EVENTS_S3: Setup = Setup {
    name: "corelane-events-s3",
    settings: tiered::SETTINGS,
    tiering: Some(Backend::S3Sink),
    ..EVENTS
};
const EVENTS_TLS: Setup =
    Setup { name: "corelane-events-tls", secure: Some(security::tls), ..EVENTS };
const CORELANE_PINNED: Setup = Setup { name: "corelane-pinned", pinned: true, ..CORELANE_1 };
const EPOLL_3: Setup =
    Setup { name: "corelane-epoll", settings: &[("corelane.io.backend", "epoll")], ..CORELANE_3 };
const ADMIN_PINNED: Setup = Setup {
    name: "corelane-admin-pinned",
    settings: &[("corelane.admin.listener", "127.0.0.1:0")],
    ..CORELANE_PINNED
};
const CORELANE_TLS_3: Setup =
    Setup { name: "corelane-tls-3", secure: Some(security::tls), ..CORELANE_3 };
const KAFKA_TLS_3: Setup = Setup { name: "kafka-tls-3", target: Target::Kafka, ..CORELANE_TLS_3 };
const CORELANE_TLS_PINNED: Setup =
    Setup { name: "corelane-tls-3-pinned", pinned: true, ..CORELANE_TLS_3 };
const CORELANE_GROUPS: Setup = Setup { name: "corelane-groups", ..CORELANE_3 };
const KAFKA_GROUPS: Setup = Setup { name: "kafka-groups", ..KAFKA_3 };
const CORELANE_TXN_3: Setup = Setup { name: "corelane-txn-3", ..CORELANE_3 };
const KAFKA_TXN_3: Setup = Setup { name: "kafka-txn-3", ..KAFKA_3 };
const SHARDS_2: Setup =
    Setup { name: "shards-2", settings: &[("corelane.shards", "2")], ..CORELANE_1 };
const SHARDS_64: Setup =
    Setup { name: "shards-64", settings: &[("corelane.shards", "64")], ..CORELANE_1 };

const LARGE: Perf =
    Perf { partitions: 12, records: 400_000, record_bytes: 1_000, throughput: -1, properties: &[] };
const PACED: Perf =
    Perf { records: 12_500, throughput: 5_000, properties: &["linger.ms=0"], ..LARGE };
const UNBATCHED: Perf =
    Perf { records: 40_000, record_bytes: 100, properties: &["batch.size=1"], ..LARGE };
const TRICKLE: Perf = Perf { records: 3_000, throughput: 1_000, ..LARGE };
/// Consecutive records go to different partitions, so a sync rarely covers more than one.
const SPREAD: Perf = Perf {
    partitions: 48,
    records: 10_000,
    throughput: 2_000,
    properties: &["partitioner.class=org.apache.kafka.clients.producer.RoundRobinPartitioner"],
    ..LARGE
};

const SUSTAINED_PEAK: Load = load("sustained-peak", "MB/s", sustained::peak);
const SUSTAINED_LATENCY: Load =
    load("sustained-latency", "ms", |it| sustained::p99(it, half_of_kafka(it)?));
const UNDISTURBED: Load = SUSTAINED_LATENCY.column(Figures::PRODUCE_P99, "ms");
const COLD_REPLAY: Load =
    load("cold-replay", "ms", |it| backlog::p99_beside(it, half_of_kafka(it)?));
const WIDE_TAIL: Load = last("wide-tail", "ms", events::rolls);
const CATCH_UP: Load = last("catch-up", "ms", events::new_replicas);
const REBALANCE: Load = last("rebalance", "ms", events::rebalance);
const TIERED_P99: Load = last("tiered-p99", "ms", events::uploads);
const UPLOAD: Load = load("tiered-upload", "s/GB", tiered::upload_and_replay);
const REPLAY: Load = UPLOAD.column(tiered::REPLAY, "MB/s");
const RESTART: Load = last("restart", "ms", restart::run);
const METADATA: Load = last("metadata", "ms", metadata::restart);
const RF3_BULK: Load = load("rf3-bulk", "s/GB", |it| perf::cpu(it, LARGE));
const RF3_PACED: Load = load("rf3-paced", "µs/record", |it| perf::cpu(it, PACED));
const RF3_SMALL: Load = load("rf3-small", "µs/record", |it| perf::cpu(it, UNBATCHED));
const NORMAL: Load = load("normal", "µs/record", normal::cpu);
const CAPACITY: Load = last("capacity", "records/s", capacity::run);
const SCALING: Load =
    last("scaling", "records/s", |it| scaling::run(it, it.store.get("scaling", KAFKA_1.name)));
const ZONES: Load = load("zones", "ms", native::paced);
const SYNCED: Load = load("synced", "ms", |it| perf::p99(it, SPREAD, &[("flush.messages", "1")]));
const UNSYNCED: Load = load("unsynced", "ms", |it| perf::p99(it, SPREAD, &[]));
const VOLUME_STEADY: Load = load("volume-steady", "ms", volumes::steady);
const VOLUME_SYNCED: Load = load("volume-synced", "ms", volumes::synced);
const VOLUME_RESTART: Load = last("volume-restart", "s", volumes::restart);
const KILL: Load = last("leader-killed", "ms", |it| perf::leader_killed(it, TRICKLE));
pub(super) const MEMORY: Load = Load {
    order: Order::First,
    ..load("memory", "MB", |it| resident_megabytes(&it.testbed.nodes).map(Measurement::of))
};
const HANDSHAKES: Load = last("handshakes", "ms", events::handshakes);
const METRICS: Load = load("metrics", "requests/CPU s", native::keyed);
const ELECTION: Load = last("election", "ms", election::run);
pub(super) const COMMITS: Load = load("commits", "requests/CPU s", groups::commits);
const TXN_100: Load = load("txn-100", "commits/CPU s", transactions::commits);
const WIDE: Load = load("wide", "µs/request", native::wide);
const COUNT_PRODUCE: Load =
    load("count-produce", "instructions", |it| counts::measure(it, Request::Produce));

/// These jobs and the soak run only on request, and no page shows their results.
pub(super) const SCALING_JOBS: [Job; 2] = [(SCALING, CORELANE_1), (SCALING, KAFKA_1)];
/// The curves of the plot in `docs/benchmarks.md`.
pub(super) const CAPACITY_JOBS: [Job; 2] =
    [(CAPACITY, CORELANE_TLS_PINNED), (CAPACITY, KAFKA_TLS_3)];

pub(super) const SOAK: Job =
    (last("soak", "MB", soak::run), Setup { name: "corelane-soak", ..CORELANE_RETENTION });

/// The jobs that [`QUESTIONS`] or [`HEADLINES`] show, each after the one that it needs.
pub(super) fn shown_jobs(lines: &[(&str, &str)]) -> Vec<Job> {
    lines.iter().flat_map(|(_, name)| Row::by_name(name).jobs()).collect()
}

pub(super) const fn load(name: &'static str, unit: &'static str, run: Run) -> Load {
    Load { name, unit, order: Order::Any, run, column: None }
}

const fn last(name: &'static str, unit: &'static str, run: Run) -> Load {
    Load { order: Order::Last, ..load(name, unit, run) }
}

impl Load {
    /// Another figure from the same run.
    const fn column(self, column: &'static str, unit: &'static str) -> Self {
        Self { column: Some(column), unit, ..self }
    }
}

pub(super) const fn alone(title: &'static str, load: Load, setup: Setup) -> Row {
    let subject = (load, setup);
    Row { name: load.name, title, subject, baseline: None, needs: None }
}

pub(super) const fn versus(title: &'static str, load: Load, setup: Setup, other: Setup) -> Row {
    alone(title, load, setup).against((load, other), other.target.name())
}

const fn replicated(title: &'static str, load: Load) -> Row {
    versus(title, load, CORELANE_3, KAFKA_3)
}

const fn on_volumes(title: &'static str, load: Load) -> Row {
    versus(title, load, CORELANE_VOLUMES, KAFKA_VOLUMES)
}

impl Row {
    /// The row of a goal, a question or a headline.
    pub(super) fn by_name(name: &str) -> &'static Self {
        ROWS.iter().find(|row| row.name == name).expect("the pages name only rows that exist")
    }

    pub(super) const fn against(self, job: Job, label: &'static str) -> Self {
        Self { baseline: Some((job, label)), ..self }
    }

    const fn named(self, name: &'static str) -> Self {
        Self { name, ..self }
    }

    const fn needs(self, job: Job) -> Self {
        Self { needs: Some(job), ..self }
    }

    /// In the order in which they must run.
    pub(super) fn jobs(&self) -> impl Iterator<Item = Job> {
        self.needs.into_iter().chain(self.compared())
    }

    /// The baseline, if there is one, and the subject.
    pub(super) fn compared(&self) -> impl Iterator<Item = Job> {
        self.baseline.map(|(job, _)| job).into_iter().chain([self.subject])
    }
}

pub(super) fn id((load, setup): &Job) -> (&'static str, &'static str) {
    (load.name, setup.name)
}

fn half_of_kafka(session: &Session<'_>) -> Result<f64, String> {
    let peak = session.store.get(SUSTAINED_PEAK.name, KAFKA_RETENTION.name);
    let peak =
        peak.and_then(|peak| peak.value).ok_or("Kafka's sustained peak has not been measured")?;
    Ok(peak / 2.0)
}
