//! The rows of the benchmark pages: which load runs on which setups.

use std::time::Duration;

use harness::Link;

use super::backlog::Reader;
use super::commands::{self, Tool};
use super::counts::{self, COUNTED, Request};
use super::object_store::Backend;
use super::perf::{self, Perf};
use super::session::Session;
use super::store::Measurement;
use super::testbed::{Setup, resident_megabytes};
use super::{acls, backlog, balancing, compaction, election, fleet, groups, metadata, monitoring};
use super::{capacity, scaling, volumes, workloads};
use super::{native, restart, security, shards, share, soak, sustained, tiered, transactions};
use crate::cluster::Roles::{Broker, Combined};
use crate::servers::Target;
use crate::sustained::Figures;

/// The commit of release 0.1.1, which some rows compare with.
const OLD_RELEASE: &str = "486841b";
/// The commit of release 0.2.0, which the row `fleet-release` compares with.
pub(super) const FLEET_RELEASE: &str = "80138bd9";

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
    /// The minimal program under the same load, which shows what the disk allows.
    pub(super) minimal: Option<Job>,
    /// The subject and the baseline are comparable only if they are from one run of the suite.
    pub(super) needs_one_run: bool,
    /// A result that its loads read from the store.
    pub(super) needs: Option<Job>,
}

pub(super) const ROWS: &[Row] = &[
    versus(
        "Sustained writes, RF 3: peak throughput",
        SUSTAINED_PEAK,
        CORELANE_RETENTION,
        KAFKA_RETENTION,
    )
    .minimal(SUSTAINED_PEAK),
    versus(
        "Sustained writes at half of Kafka's peak: end-to-end p99",
        SUSTAINED_LATENCY,
        CORELANE_RETENTION,
        KAFKA_RETENTION,
    )
    .needs((SUSTAINED_PEAK, KAFKA_RETENTION))
    .minimal(SUSTAINED_LATENCY),
    beside_backlog(
        "Sustained writes beside a consumer reading from disk: produce p99",
        COLD_REPLAY,
    ),
    beside_backlog("Sustained writes beside an unthrottled new replica: produce p99", CATCH_UP),
    alone(
        "Sustained writes at half the peak: p99 against a typical second's",
        TAIL,
        CORELANE_RETENTION,
    )
    .needs((SUSTAINED_PEAK, CORELANE_RETENTION))
    .minimal(TAIL),
    alone(
        "Sustained writes to 600 partitions at half the peak: p99 against a typical second's",
        WIDE_TAIL,
        CORELANE_RETENTION,
    )
    .needs((WIDE_PEAK, CORELANE_RETENTION))
    .minimal(WIDE_TAIL),
    alone(
        "Sustained writes to 600 partitions with small segments, at half the peak: end-to-end p99",
        WIDE_TAIL.column("p99", "ms"),
        CORELANE_RETENTION,
    )
    .named("wide-p99")
    .needs((WIDE_PEAK, CORELANE_RETENTION)),
    alone("RF 3, one Produce request: leader's instructions", COUNT_PRODUCE, COUNTED)
        .named("leader-instructions"),
    alone("RF 3, one Produce request: follower's instructions", FOLLOWER_INSTRUCTIONS, COUNTED)
        .named("follower-instructions"),
    alone("RF 3, one Produce request: leader's allocations", LEADER_ALLOCATIONS, COUNTED)
        .named("leader-allocations"),
    alone("RF 3, one Produce request: follower's allocations", FOLLOWER_ALLOCATIONS, COUNTED)
        .named("follower-allocations"),
    versus("One offset commit: coordinator's instructions", COUNT_COMMIT, COUNTED, OLD_COUNTED),
    versus("One heartbeat: coordinator's instructions", COUNT_HEARTBEAT, COUNTED, OLD_COUNTED),
    BULK_ROW,
    BULK_ROW.against_bare("bare-bulk"),
    PACED_ROW,
    PACED_ROW.against_bare("bare-paced"),
    LZ4_ROW,
    LZ4_ROW.against_bare("bare-lz4"),
    ZSTD_ROW,
    ZSTD_ROW.against_bare("bare-zstd"),
    SMALL_ROW,
    SMALL_ROW.against_bare("bare-small"),
    alone("RF 3, unbatched 100 B records beside 3,000 idle partitions: CPU", RF3_IDLE, CORELANE_3)
        .against((RF3_SMALL, CORELANE_3), "without them"),
    versus("RF 3, 600 partitions, 10,000 records/s: CPU", RF3_WIDE, CORELANE_3, OLD_3),
    FLEET_ROW,
    FLEET_ROW.against((FLEET, OLD_FLEET), "release 0.2.0").named("fleet-release").in_one_run(),
    versus(
        "RF 3, TLS, keys, lz4, groups, 1,000 partitions, 500 records/s: CPU",
        NORMAL,
        CORELANE_TLS_3,
        KAFKA_TLS_3,
    ),
    versus(
        "RF 3, TLS, keys, lz4, groups, 1,000 partitions, 500 records/s: end-to-end p99",
        NORMAL.column(fleet::P99, "ms"),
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
    versus("RF 3, short rounds: peak throughput", RF3_PEAK, CORELANE_3, KAFKA_3),
    versus(
        "RF 3, short rounds at half of Kafka's peak: end-to-end p99",
        RF3_LATENCY,
        CORELANE_3,
        KAFKA_3,
    )
    .needs((RF3_PEAK, KAFKA_3)),
    versus("RF 3, 2 ms between brokers: produce p50", ZONES, CORELANE_ZONES, KAFKA_ZONES),
    versus(
        "RF 3, 2 ms between brokers: produce p99",
        ZONES.column(native::P99, "ms"),
        CORELANE_ZONES,
        KAFKA_ZONES,
    )
    .named("zones-p99"),
    alone("RF 3, 48 partitions, `flush.messages=1`: produce p99", SYNCED, CORELANE_3)
        .against((UNSYNCED, CORELANE_3), "without syncs")
        .minimal(MINIMAL_SYNCED),
    on_volumes("Limited volumes, steady writes: produce p99", VOLUME_STEADY),
    on_volumes("Limited volumes, 400 slow partitions: disk writes", VOLUME_WIDE),
    on_volumes("Limited volumes, 200 partitions, `flush.messages=1`: produce p99", VOLUME_SYNCED),
    on_volumes("Limited volumes, `flush.messages=1` beside cold readers: produce p50", VOLUME_COLD),
    on_volumes("Limited volumes, 600 MB, empty page cache: restart until in sync", VOLUME_RESTART),
    on_volumes(
        "Limited volumes, 600 MB, empty page cache: share that a restart reads",
        VOLUME_RESTART.column(volumes::READ_SHARE, "%"),
    )
    .named("volume-restart-reads"),
    versus("RF 3, `kill -9` of a leader: producer's longest wait", KILL, CORELANE_3, KAFKA_3),
    versus("One node, 1 KB records: CPU", BULK, CORELANE_1, BARE),
    versus("One node, unbatched 100 B records: CPU", SMALL, CORELANE_1, KAFKA_1),
    alone("One node, unbatched 100 B records, 10,000 ACLs: CPU", ACLS, AUTHORIZER)
        .against((SMALL, CORELANE_1), "no authorizer"),
    cores("cores-bulk", "One node on two cores, 1 KB records: CPU", BULK),
    cores("cores-small", "One node on two cores, unbatched 100 B records: CPU", SMALL),
    versus("One node on all cores but the client's: peak throughput", SCALING, CORELANE_1, KAFKA_1)
        .in_one_run(),
    alone("A request for 64 partitions on 64 shards: CPU", WIDE_CPU, SHARDS_64)
        .against((WIDE_CPU, SHARDS_2), "2 shards")
        .named("shards-wide"),
    versus("One node: idle memory", MEMORY, CORELANE_1, KAFKA_1),
    versus("One core, `acks=1`: peak throughput", PEAK, CORELANE_PINNED, BARE_PINNED),
    versus("One core at half of Kafka's peak: produce p99", LATENCY, CORELANE_PINNED, BARE_PINNED)
        .needs((PEAK, KAFKA_PINNED)),
    versus("One core, 500 keyed producers", KEYED, CORELANE_PINNED, KAFKA_PINNED),
    versus("One core: 10,000 new topics acknowledged", TOPICS, CORELANE_PINNED, KAFKA_PINNED),
    alone("One node: restart after `kill -9` with 10,000 partitions", RESTART, CORELANE_1),
    versus("One node: compaction CPU", COMPACTION, CORELANE_CLEANER, KAFKA_CLEANER),
    large_metadata("metadata", "The metadata of 100,000 partitions: restart", METADATA),
    large_metadata(
        "metadata-creation",
        "The metadata of 100,000 partitions: creating a topic",
        METADATA.column(metadata::CREATION, "ms"),
    ),
    large_metadata(
        "metadata-memory",
        "The metadata of 100,000 partitions: memory",
        METADATA.column(metadata::MEMORY, "MB"),
    ),
    alone("Longest controller election beside a saturating load", ELECTION, CORELANE_4),
    versus("One node, producing 1 KB records over TLS: CPU", TLS_PRODUCE, CORELANE_TLS, KAFKA_TLS),
    versus("One node, fetching 1 KB records over TLS: CPU", TLS_FETCH, CORELANE_TLS, KAFKA_TLS),
    alone("Produce p99 beside 500 TLS handshakes/s", HANDSHAKES, CORELANE_TLS)
        .against((NO_HANDSHAKES, CORELANE_TLS), "without them"),
    alone("Memory of an idle TLS connection", TLS_IDLE, CORELANE_TLS),
    alone("RF 3, unbatched 100 B records, on epoll: CPU", EPOLL_SMALL, EPOLL_3)
        .against((EPOLL_SMALL, CORELANE_3), "io_uring"),
    on_glommio("glommio", "RF 3, unbatched 100 B records, on glommio: CPU", EPOLL_SMALL),
    on_glommio("glommio-bulk", "RF 3, 1 KB records, on glommio: CPU", BACKEND_BULK),
    on_glommio("glommio-paced", "RF 3, 5,000 records/s, on glommio: CPU", BACKEND_PACED),
    alone("One core, 500 keyed producers, with metrics", METRICS, ADMIN_PINNED)
        .against((METRICS, CORELANE_PINNED), "without them"),
    alone("Produce p99 beside scrapes of 10,000 partitions", SCRAPES, ADMIN)
        .against((NO_SCRAPES, ADMIN), "without them"),
    versus("Consumer group heartbeats", HEARTBEATS, CORELANE_GROUPS, KAFKA_GROUPS),
    versus("RF 3, 500 consumers: offset commits", COMMITS, CORELANE_GROUPS, KAFKA_GROUPS),
    versus("RF 3: share consumption", SHARE, CORELANE_GROUPS, KAFKA_GROUPS),
    versus("RF 3, Zipf keys, three groups: end-to-end p99", FAN_OUT, CORELANE_GROUPS, KAFKA_GROUPS),
    versus("RF 3, Zipf keys, three groups: CPU", FAN_OUT_CPU, CORELANE_GROUPS, KAFKA_GROUPS)
        .named("fan-out-cpu"),
    versus("RF 3: a group drains a backlog", DRAIN, CORELANE_GROUPS, KAFKA_GROUPS),
    versus("RF 3, transactions of 100 ms: end-to-end p99", TXN_STREAM, CORELANE_TXN_3, KAFKA_TXN_3),
    versus("1,000 members converge on 10,000 partitions", CONVERGE, CORELANE_LARGE, KAFKA_LARGE),
    alone("A group of 1,000 members: memory growth", GROUP_MEMORY, CORELANE_LARGE),
    alone("A group of 1,000 members: longest hold of the shard", GROUP_HOLD, LARGE_PINNED),
    versus("RF 3, 100 transactional producers", TXN_100, CORELANE_TXN_3, KAFKA_TXN_3)
        .named("txn-rf3-100"),
    visibility(
        "txn-rf3-100-p99",
        "RF 3, 100 transactional producers: p99 to visibility",
        TXN_100,
        CORELANE_TXN_3,
        KAFKA_TXN_3,
    ),
    versus("RF 3, one transactional producer", TXN_1, CORELANE_TXN_3, KAFKA_TXN_3)
        .named("txn-rf3-1"),
    visibility(
        "txn-rf3-1-p99",
        "RF 3, one transactional producer: p99 to visibility",
        TXN_1,
        CORELANE_TXN_3,
        KAFKA_TXN_3,
    ),
    versus("One node, 100 transactional producers", TXN_100, CORELANE_TXN_1, KAFKA_TXN_1)
        .named("txn-rf1-100"),
    visibility(
        "txn-rf1-100-p99",
        "One node, 100 transactional producers: p99 to visibility",
        TXN_100,
        CORELANE_TXN_1,
        KAFKA_TXN_1,
    ),
    versus("One node, one transactional producer", TXN_1, CORELANE_TXN_1, KAFKA_TXN_1)
        .named("txn-rf1-1"),
    visibility(
        "txn-rf1-1-p99",
        "One node, one transactional producer: p99 to visibility",
        TXN_1,
        CORELANE_TXN_1,
        KAFKA_TXN_1,
    ),
    alone("100,000 transactional ids: memory growth", TXN_IDS, CORELANE_IDS),
    alone(
        "100,000 transactional ids: reload",
        TXN_IDS.column(transactions::RELOAD, "ms"),
        CORELANE_IDS,
    )
    .named("txn-reload"),
    alone("Planning a rebalance of 200 brokers and 200,000 partitions", PLAN, CORELANE_1),
    planned("plan-slice", "Rebalance plan: longest slice of planning", balancing::SLICE, "ms"),
    planned(
        "plan-counts",
        "Rebalance plan: spread of leaders and replicas",
        balancing::COUNT_SPREAD,
        "partitions",
    ),
    planned(
        "plan-bytes",
        "Rebalance plan: a broker's bytes, furthest from the mean",
        balancing::BYTE_SPREAD,
        "%",
    ),
    planned(
        "plan-copied",
        "Rebalance plan: data moved against a lower bound",
        balancing::COPIED,
        "times",
    ),
    planned(
        "plan-again",
        "Rebalance plan: moves left for a second plan",
        balancing::FURTHER_MOVES,
        "moves",
    ),
    alone("RF 3, a rebalance from three nodes to four: produce p99", REBALANCE, CORELANE_GROWN)
        .against((REBALANCE.column(balancing::QUIET_P99, "ms"), CORELANE_GROWN), "before it"),
    alone("Tiering to S3 at RF 3 and 25 MB/s: produce p99", TIERED_P99, S3_3)
        .against((TIERED_P99.column(tiered::WITHOUT_UPLOADS, "ms"), S3_3), "without tiering"),
    versus("Tiering to a directory: upload CPU", UPLOAD, CORELANE_TIERED, KAFKA_TIERED),
    alone("Tiering to S3: upload CPU", UPLOAD, S3_1).named("tiered-upload-s3"),
    versus("Tiered replay from a directory", REPLAY, CORELANE_TIERED, KAFKA_TIERED)
        .named("tiered-replay"),
    alone("Tiered replay from S3 that responds 30 ms late", LATE_REPLAY, S3_1)
        .against((REPLAY, S3_1), "on time"),
    alone("100 remote readers, 100,000 remote segments: peak memory", TIERED_MEMORY, S3_1),
    alone("`corelane topic list` with 3,000 partitions", CLI_LIST, CORELANE_3),
    alone("`corelane produce`, a million lines", CLI_PRODUCE, CORELANE_3)
        .against((KCAT_PRODUCE, CORELANE_3), "kcat"),
    alone("`corelane consume`, a million lines", CLI_CONSUME, CORELANE_3)
        .against((KCAT_CONSUME, CORELANE_3), "kcat"),
];

const BULK_ROW: Row = replicated("RF 3, 1 KB records, full speed: CPU", RF3_BULK);
const PACED_ROW: Row = replicated("RF 3, 5,000 records/s, `linger.ms=0`: CPU", RF3_PACED);
const LZ4_ROW: Row = replicated("RF 3, JSON with lz4: CPU", RF3_LZ4);
const ZSTD_ROW: Row = replicated("RF 3, JSON with zstd: CPU", RF3_ZSTD);
const SMALL_ROW: Row = replicated("RF 3, unbatched 100 B records: CPU", RF3_SMALL);
/// Kafka does not sustain this load on two cores, so its CPU time would say little.
const FLEET_ROW: Row = alone("RF 3, 100 producers on 1,000 partitions: CPU", FLEET, CORELANE_3);

/// The table of `docs/benchmarks.md`: a user's question, and the name of the row that answers it.
pub(super) const QUESTIONS: &[(&str, &str)] = &[
    ("How much can a cluster write?", SUSTAINED_PEAK.name),
    ("What is the tail latency?", SUSTAINED_LATENCY.name),
    ("Does a lagging consumer slow producers?", COLD_REPLAY.name),
    ("Does rebuilding a replica slow producers?", CATCH_UP.name),
    ("What if many segments roll at once?", "wide-p99"),
    ("What does syncing every record cost?", VOLUME_SYNCED.name),
    ("How much typical traffic can a core serve?", CAPACITY.name),
    ("What does typical traffic cost?", NORMAL.name),
    ("What is the latency between zones?", ZONES.name),
    ("How much CPU does bulk traffic need?", RF3_BULK.name),
    ("How much CPU do small requests need?", RF3_SMALL.name),
    ("How much CPU does encrypted traffic need?", TLS_PRODUCE.name),
    ("How efficient are consumer groups?", COMMITS.name),
    ("How efficient are transactions?", "txn-rf3-100"),
    ("How much memory does a node start with?", MEMORY.name),
    ("How long does a failover take?", KILL.name),
    ("How long does crash recovery take?", VOLUME_RESTART.name),
    ("Does adding a broker slow producers?", REBALANCE.name),
    ("Does tiered storage slow producers?", TIERED_P99.name),
];

/// The README's table: a title, and the name of a row that compares with Kafka.
pub(super) const HEADLINES: &[(&str, &str)] = &[
    ("Sustained throughput, three replicas, one consumer", SUSTAINED_PEAK.name),
    ("End-to-end p99 at half of Kafka's sustained throughput", SUSTAINED_LATENCY.name),
    ("CPU of three nodes, 1 KB records at full speed", RF3_BULK.name),
    ("A producer's longest wait after `kill -9` of a leader", KILL.name),
    ("Memory of an idle node", MEMORY.name),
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
    is_old_release: false,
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
/// Its results have their own name, so that measuring them leaves the ratios to Kafka alone.
const BESIDE_BARE: Setup = Setup { name: "corelane-beside-bare", ..CORELANE_3 };
const BARE_3: Setup = Setup { name: "bare-3", target: Target::Bare, ..CORELANE_3 };
const OLD_3: Setup = Setup { name: "old-3", is_old_release: true, ..CORELANE_3 };
const OLD_FLEET: Setup = Setup { name: "old-fleet", ..OLD_3 };
const CORELANE_TIERED: Setup = Setup {
    name: "corelane-tiered",
    settings: tiered::SETTINGS,
    tiering: Some(Backend::Directory),
    ..CORELANE_1
};
const KAFKA_TIERED: Setup =
    Setup { name: "kafka-tiered", target: Target::Kafka, ..CORELANE_TIERED };
const S3_1: Setup = Setup { name: "corelane-s3-1", tiering: Some(Backend::S3), ..CORELANE_TIERED };
const S3_3: Setup = Setup {
    name: "corelane-s3-3",
    nodes: CORELANE_3.nodes,
    tiering: Some(Backend::S3Sink),
    ..S3_1
};
const CORELANE_RETENTION: Setup = Setup {
    name: "corelane-retention",
    settings: &[("log.retention.check.interval.ms", "5000")],
    ..CORELANE_3
};
const KAFKA_RETENTION: Setup =
    Setup { name: "kafka-retention", target: Target::Kafka, ..CORELANE_RETENTION };
const CORELANE_CLEANER: Setup =
    Setup { name: "corelane-cleaner", settings: compaction::SETTINGS, ..CORELANE_1 };
const KAFKA_CLEANER: Setup =
    Setup { name: "kafka-cleaner", target: Target::Kafka, ..CORELANE_CLEANER };
const CORELANE_METADATA: Setup =
    Setup { name: "corelane-metadata", settings: metadata::SETTINGS, ..CORELANE_1 };
const KAFKA_METADATA: Setup =
    Setup { name: "kafka-metadata", target: Target::Kafka, ..CORELANE_METADATA };
const CORELANE_4: Setup =
    Setup { name: "corelane-4", nodes: &[Combined, Combined, Combined, Broker], ..CORELANE_1 };
const CORELANE_GROWN: Setup = Setup { name: "corelane-grown", ..CORELANE_4 };
const CORELANE_PINNED: Setup = Setup { name: "corelane-pinned", pinned: true, ..CORELANE_1 };
const KAFKA_PINNED: Setup = Setup { name: "kafka-pinned", pinned: true, ..KAFKA_1 };
const BARE_PINNED: Setup = Setup { name: "bare-pinned", pinned: true, ..BARE };
const AUTHORIZER: Setup = Setup { name: "corelane-acls", settings: acls::SETTINGS, ..CORELANE_1 };
const EPOLL_3: Setup =
    Setup { name: "corelane-epoll", settings: &[("corelane.io.backend", "epoll")], ..CORELANE_3 };
pub(super) const GLOMMIO_3: Setup = Setup {
    name: "corelane-glommio",
    settings: &[("corelane.io.backend", "glommio")],
    ..CORELANE_3
};
const ADMIN: Setup = Setup { name: "corelane-admin", settings: monitoring::SETTINGS, ..CORELANE_1 };
const ADMIN_PINNED: Setup = Setup { name: "corelane-admin-pinned", pinned: true, ..ADMIN };
const CORELANE_TLS: Setup = Setup {
    name: "corelane-tls",
    settings: security::SINGLE_NODE,
    secure: Some(security::tls),
    ..CORELANE_1
};
const KAFKA_TLS: Setup = Setup { name: "kafka-tls", target: Target::Kafka, ..CORELANE_TLS };
const CORELANE_TLS_3: Setup =
    Setup { name: "corelane-tls-3", secure: Some(security::tls), ..CORELANE_3 };
const KAFKA_TLS_3: Setup = Setup { name: "kafka-tls-3", target: Target::Kafka, ..CORELANE_TLS_3 };
const CORELANE_TLS_PINNED: Setup =
    Setup { name: "corelane-tls-3-pinned", pinned: true, ..CORELANE_TLS_3 };
const CORELANE_GROUPS: Setup = Setup { name: "corelane-groups", ..CORELANE_3 };
const KAFKA_GROUPS: Setup = Setup { name: "kafka-groups", ..KAFKA_3 };
const CORELANE_LARGE: Setup =
    Setup { name: "corelane-large-group", settings: groups::SINGLE_NODE, ..CORELANE_1 };
const KAFKA_LARGE: Setup =
    Setup { name: "kafka-large-group", target: Target::Kafka, ..CORELANE_LARGE };
const LARGE_PINNED: Setup = Setup { name: "corelane-group-pinned", pinned: true, ..CORELANE_LARGE };
const CORELANE_TXN_1: Setup =
    Setup { name: "corelane-txn-1", settings: transactions::SINGLE_NODE, ..CORELANE_1 };
const KAFKA_TXN_1: Setup = Setup { name: "kafka-txn-1", target: Target::Kafka, ..CORELANE_TXN_1 };
const CORELANE_TXN_3: Setup = Setup { name: "corelane-txn-3", ..CORELANE_3 };
const KAFKA_TXN_3: Setup = Setup { name: "kafka-txn-3", ..KAFKA_3 };
const CORELANE_IDS: Setup = Setup { name: "corelane-ids", ..CORELANE_TXN_1 };
const OLD_COUNTED: Setup = Setup { name: "old-counted", is_old_release: true, ..COUNTED };
const ONE_CORE: Setup =
    Setup { name: "corelane-cores-1", settings: &[("corelane.cores", "1")], ..CORELANE_1 };
const TWO_CORES: Setup =
    Setup { name: "corelane-cores-2", settings: &[("corelane.cores", "2")], ..CORELANE_1 };
/// The nodes stop together, so there is no controller left to hand leaderships over.
const NO_HANDOVER: (&str, &str) = ("controlled.shutdown.enable", "false");
const SHARDS_2: Setup =
    Setup { name: "shards-2", settings: &[("corelane.shards", "2"), NO_HANDOVER], ..CORELANE_1 };
const SHARDS_16: Setup =
    Setup { name: "shards-16", settings: &[("corelane.shards", "16"), NO_HANDOVER], ..CORELANE_1 };
const SHARDS_64: Setup =
    Setup { name: "shards-64", settings: &[("corelane.shards", "64"), NO_HANDOVER], ..CORELANE_1 };

const LARGE: Perf = Perf {
    partitions: 12,
    records: 400_000,
    record_bytes: 1_000,
    is_json: false,
    throughput: -1,
    properties: &[],
};
const PACED: Perf =
    Perf { records: 12_500, throughput: 5_000, properties: &["linger.ms=0"], ..LARGE };
const UNBATCHED: Perf =
    Perf { records: 40_000, record_bytes: 100, properties: &["batch.size=1"], ..LARGE };
const LZ4: Perf =
    Perf { is_json: true, properties: &["compression.type=lz4", "batch.size=131072"], ..LARGE };
const ZSTD: Perf = Perf { properties: &["compression.type=zstd", "batch.size=131072"], ..LZ4 };
const TRICKLE: Perf = Perf { records: 3_000, throughput: 1_000, ..LARGE };
/// Consecutive records go to different partitions, so a sync rarely covers more than one.
const SPREAD: Perf = Perf {
    partitions: 48,
    records: 10_000,
    throughput: 2_000,
    properties: &["partitioner.class=org.apache.kafka.clients.producer.RoundRobinPartitioner"],
    ..LARGE
};

const SUSTAINED_PEAK: Load = load("sustained-peak", "MB/s", |it| sustained::peak(it, 12));
const SUSTAINED_LATENCY: Load =
    load("sustained-latency", "ms", |it| sustained::p99(it, half_of_kafka(it)?));
const UNDISTURBED: Load = SUSTAINED_LATENCY.column(Figures::PRODUCE_P99, "ms");
const COLD_REPLAY: Load =
    load("cold-replay", "ms", |it| backlog::p99_beside(it, half_of_kafka(it)?, Reader::Consumer));
const CATCH_UP: Load =
    load("catch-up", "ms", |it| backlog::p99_beside(it, half_of_kafka(it)?, Reader::NewReplica));
const TAIL: Load = load("sustained-tail", "times", |it| {
    sustained::tail(it, 12, half(it, (SUSTAINED_PEAK, CORELANE_RETENTION))?)
});
const WIDE_PEAK: Load = load("wide-peak", "MB/s", |it| sustained::peak(it, 600));
const WIDE_TAIL: Load = load("wide-tail", "times", |it| {
    sustained::tail(it, 600, half(it, (WIDE_PEAK, CORELANE_RETENTION))?)
});
const PLAN: Load = load("plan", "ms", balancing::plan);
const REBALANCE: Load = last("rebalance", "ms", balancing::p99);
const TIERED_P99: Load = load("tiered-p99", "ms", tiered::produce_p99);
const UPLOAD: Load = load("tiered-upload", "s/GB", |it| tiered::upload_and_replay(it, Link::Up));
const REPLAY: Load = UPLOAD.column(tiered::REPLAY, "MB/s");
const LATE_REPLAY: Load = Load {
    name: "tiered-late",
    run: |it| tiered::upload_and_replay(it, Link::Late(Duration::from_millis(30))),
    ..REPLAY
};
const TIERED_MEMORY: Load = last("tiered-memory", "MB", tiered::memory);
const CLI_LIST: Load = last("cli-list", "ms", commands::list);
const CLI_PRODUCE: Load = load("cli-produce", "ms", |it| commands::produce(it, Tool::Corelane));
const KCAT_PRODUCE: Load = load("kcat-produce", "ms", |it| commands::produce(it, Tool::Kcat));
const CLI_CONSUME: Load = load("cli-consume", "ms", |it| commands::consume(it, Tool::Corelane));
const KCAT_CONSUME: Load = load("kcat-consume", "ms", |it| commands::consume(it, Tool::Kcat));
const RESTART: Load = last("restart", "ms", restart::run);
const COMPACTION: Load = load("compaction", "s/GB", compaction::cpu);
const METADATA: Load = last("metadata", "ms", metadata::restart);
const RF3_BULK: Load = load("rf3-bulk", "s/GB", |it| perf::cpu(it, LARGE));
const RF3_PACED: Load = load("rf3-paced", "µs/record", |it| perf::cpu(it, PACED));
const RF3_SMALL: Load = load("rf3-small", "µs/record", |it| perf::cpu(it, UNBATCHED));
const RF3_LZ4: Load = load("rf3-lz4", "µs/record", |it| perf::cpu(it, LZ4));
const RF3_ZSTD: Load = load("rf3-zstd", "µs/record", |it| perf::cpu(it, ZSTD));
const RF3_WIDE: Load = last("rf3-wide", "µs/record", |it| {
    perf::cpu_once_settled(
        it,
        Perf { partitions: 600, records: 25_000, throughput: 10_000, ..SPREAD },
    )
});
const RF3_IDLE: Load = last("rf3-idle", "µs/record", |it| perf::cpu_beside_idle(it, UNBATCHED));
const FLEET: Load = last("fleet", "µs/record", fleet::cpu);
const NORMAL: Load = load("normal", "µs/record", fleet::normal_case);
const CAPACITY: Load = last("capacity", "records/s", capacity::run);
const SCALING: Load =
    last("scaling", "records/s", |it| scaling::run(it, it.store.get("scaling", KAFKA_1.name)));
const RF3_PEAK: Load = load("rf3-peak", "MB/s", |it| native::replicated(it, None));
const RF3_LATENCY: Load =
    load("rf3-latency", "ms", |it| native::replicated(it, Some(half(it, (RF3_PEAK, KAFKA_3))?)));
const ZONES: Load = load("zones", "ms", native::paced);
const SYNCED: Load = load("synced", "ms", |it| perf::p99(it, SPREAD, &[("flush.messages", "1")]));
const MINIMAL_SYNCED: Load = load("minimal-synced", "ms", |it| sustained::synced(it, SPREAD));
const UNSYNCED: Load = load("unsynced", "ms", |it| perf::p99(it, SPREAD, &[]));
const VOLUME_STEADY: Load = load("volume-steady", "ms", volumes::steady);
const VOLUME_WIDE: Load =
    load("volume-wide", "ms", volumes::wide).column(volumes::WRITES, "writes/s");
const VOLUME_SYNCED: Load = load("volume-synced", "ms", volumes::synced);
const VOLUME_COLD: Load =
    load("volume-cold", "ms", volumes::beside_cold_readers).column(volumes::P50, "ms");
const VOLUME_RESTART: Load = last("volume-restart", "s", volumes::restart);
const KILL: Load = last("leader-killed", "ms", |it| perf::leader_killed(it, TRICKLE));
pub(super) const BULK: Load =
    load("bulk", "s/GB", |it| perf::cpu(it, Perf { partitions: 6, records: 600_000, ..LARGE }));
pub(super) const SMALL: Load = load("small", "µs/record", |it| {
    perf::cpu(it, Perf { partitions: 6, records: 150_000, ..UNBATCHED })
});
const ACLS: Load = load("acls", SMALL.unit, |it| acls::create(it).and_then(|()| (SMALL.run)(it)));
const MEMORY: Load = Load {
    order: Order::First,
    ..load("memory", "MB", |it| resident_megabytes(&it.testbed.nodes).map(Measurement::of))
};
const PEAK: Load = load("peak", "MB/s", |it| native::single(it, None));
const LATENCY: Load =
    load("latency", "ms", |it| native::single(it, Some(half(it, (PEAK, KAFKA_PINNED))?)));
const KEYED: Load = load("keyed", "requests/CPU s", native::keyed);
const TOPICS: Load = last("create-topics", "ms", metadata::create_topics);
const TLS_PRODUCE: Load =
    load("tls-produce", "s/GB", |it| security::produce_cpu(it, Perf { partitions: 6, ..LARGE }));
const TLS_FETCH: Load =
    load("tls-fetch", "s/GB", |it| security::fetch_cpu(it, Perf { partitions: 6, ..LARGE }));
const HANDSHAKES: Load = load("handshakes", "ms", |it| security::p99_beside_handshakes(it, 500));
const NO_HANDSHAKES: Load =
    load("no-handshakes", "ms", |it| security::p99_beside_handshakes(it, 0));
const TLS_IDLE: Load =
    Load { order: Order::First, ..load("tls-idle", "KB", security::idle_kilobytes) };
const EPOLL_SMALL: Load = Load { name: "epoll", ..RF3_SMALL };
const BACKEND_BULK: Load = Load { name: "backend-bulk", ..RF3_BULK };
const BACKEND_PACED: Load = Load { name: "backend-paced", ..RF3_PACED };
const METRICS: Load = Load { name: "metrics", ..KEYED };
const SCRAPES: Load = load("scrapes", "ms", |it| monitoring::p99_beside_scrapes(it, 2));
const NO_SCRAPES: Load = load("no-scrapes", "ms", |it| monitoring::p99_beside_scrapes(it, 0));
const ELECTION: Load = last("election", "ms", election::run);
const HEARTBEATS: Load = load("heartbeats", "requests/CPU s", groups::heartbeats);
const COMMITS: Load = load("commits", "requests/CPU s", groups::commits);
const SHARE: Load = last("share", "records/CPU s", share::consume);
const FAN_OUT: Load = load("fan-out", "ms", workloads::fan_out);
const FAN_OUT_CPU: Load = FAN_OUT.column(workloads::CPU, "µs/record");
const DRAIN: Load = load("drain", "records/s", workloads::drain);
const TXN_STREAM: Load = load("txn-stream", "ms", workloads::transactions);
const CONVERGE: Load = last("converge", "ms", groups::convergence);
const GROUP_MEMORY: Load =
    Load { order: Order::First, ..load("group-memory", "MB", groups::memory) };
const GROUP_HOLD: Load = last("group-hold", "ms", groups::longest_hold);
const TXN_1: Load = load("txn-1", "commits/CPU s", |it| transactions::commits(it, 1));
const TXN_100: Load = load("txn-100", TXN_1.unit, |it| transactions::commits(it, 100));
const TXN_IDS: Load = last("txn-ids", "MB", transactions::many_ids);
const NARROW: Load = last("narrow", "messages", |it| shards::single(it, false));
const WIDE: Load = last("wide", "messages", |it| shards::single(it, true));
const WIDE_CPU: Load = WIDE.column("CPU, µs", "µs/request");
const REPLICATED: Load = last("replicated", "messages", shards::replicated);
const COUNT_PRODUCE: Load =
    load("count-produce", "instructions", |it| counts::measure(it, Request::Produce));
const COUNT_FETCH: Load =
    load("count-fetch", "instructions", |it| counts::measure(it, Request::Fetch));
const COUNT_COMMIT: Load =
    load("count-commit", "instructions", |it| counts::measure(it, Request::Commit));
const COUNT_HEARTBEAT: Load =
    load("count-heartbeat", "instructions", |it| counts::measure(it, Request::Heartbeat));
const LEADER_ALLOCATIONS: Load = COUNT_PRODUCE.column("leader allocations", "allocations");
const FOLLOWER_INSTRUCTIONS: Load = COUNT_PRODUCE.column("follower instructions", "instructions");
const FOLLOWER_ALLOCATIONS: Load = COUNT_PRODUCE.column("follower allocations", "allocations");

/// The requests in the table of counts.
pub(super) const COUNTS: [(Request, Job); 4] = [
    (Request::Produce, (COUNT_PRODUCE, COUNTED)),
    (Request::Fetch, (COUNT_FETCH, COUNTED)),
    (Request::Commit, (COUNT_COMMIT, COUNTED)),
    (Request::Heartbeat, (COUNT_HEARTBEAT, COUNTED)),
];

/// The curves of the plot.
pub(super) const SCALING_JOBS: [Job; 2] = [(SCALING, CORELANE_1), (SCALING, KAFKA_1)];
pub(super) const CAPACITY_JOBS: [Job; 2] =
    [(CAPACITY, CORELANE_TLS_PINNED), (CAPACITY, KAFKA_TLS_3)];

pub(super) const SOAK: Job =
    (last("soak", "MB", soak::run), Setup { name: "corelane-soak", ..CORELANE_RETENTION });

/// The jobs that [`QUESTIONS`] or [`HEADLINES`] show, each after the one that it needs.
pub(super) fn shown_jobs(lines: &[(&str, &str)]) -> Vec<Job> {
    lines.iter().flat_map(|(_, name)| Row::by_name(name).shown_jobs()).collect()
}

/// The lines of the table of sustained runs, each with its title.
pub(super) fn sustained_jobs() -> Vec<(&'static str, Job)> {
    let (all, own) =
        (&[CORELANE_RETENTION, KAFKA_RETENTION, BARE][..], &[CORELANE_RETENTION, BARE]);
    let loads = [
        ("Full speed", SUSTAINED_PEAK, all),
        ("Half of Kafka's peak", SUSTAINED_LATENCY, all),
        ("Half of Kafka's peak, beside a cold consumer", COLD_REPLAY, own),
        ("Half of Kafka's peak, beside a new replica", CATCH_UP, own),
        ("Half of Corelane's peak", TAIL, own),
        ("600 partitions, full speed", WIDE_PEAK, own),
        ("600 partitions, half of Corelane's peak", WIDE_TAIL, own),
        ("A sync of every record", MINIMAL_SYNCED, &[BARE]),
    ];
    let lines = |(title, load, setups): (_, _, &[Setup])| {
        Vec::from_iter(setups.iter().map(|setup| (title, (load, *setup))))
    };
    loads.into_iter().flat_map(lines).collect()
}

/// The lines of the backend table: a title, and the jobs on io_uring, epoll and glommio.
pub(super) fn backend_jobs() -> [(&'static str, [Job; 3]); 3] {
    let loads = [
        ("1 KB records, full speed", BACKEND_BULK),
        ("5,000 records/s, `linger.ms=0`", BACKEND_PACED),
        ("100 B, `batch.size=1`", EPOLL_SMALL),
    ];
    loads.map(|(title, load)| (title, [CORELANE_3, EPOLL_3, GLOMMIO_3].map(|it| (load, it))))
}

/// The lines of the shard table. The first setting of each setup is its shard count.
pub(super) fn shard_jobs() -> Vec<Job> {
    let one = [SHARDS_2, SHARDS_16, SHARDS_64];
    let three = [("shards-3x2", SHARDS_2), ("shards-3x16", SHARDS_16), ("shards-3x64", SHARDS_64)];
    let three = three.map(|(name, setup)| Setup { name, nodes: CORELANE_3.nodes, ..setup });
    let loads = [(NARROW, one), (WIDE, one), (REPLICATED, three)];
    loads.map(|(load, setups)| setups.map(|setup| (load, setup))).concat()
}

pub(super) const fn load(name: &'static str, unit: &'static str, run: Run) -> Load {
    Load { name, unit, order: Order::Any, run, column: None }
}

const fn planned(
    name: &'static str,
    title: &'static str,
    column: &'static str,
    unit: &'static str,
) -> Row {
    alone(title, PLAN.column(column, unit), CORELANE_1).named(name)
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
    Row {
        name: load.name,
        title,
        subject,
        baseline: None,
        minimal: None,
        needs_one_run: false,
        needs: None,
    }
}

pub(super) const fn versus(title: &'static str, load: Load, setup: Setup, other: Setup) -> Row {
    let label = if other.is_old_release { "release 0.1.1" } else { other.target.name() };
    alone(title, load, setup).against((load, other), label)
}

const fn replicated(title: &'static str, load: Load) -> Row {
    versus(title, load, CORELANE_3, KAFKA_3)
}

const fn on_volumes(title: &'static str, load: Load) -> Row {
    versus(title, load, CORELANE_VOLUMES, KAFKA_VOLUMES)
}

const fn large_metadata(name: &'static str, title: &'static str, load: Load) -> Row {
    versus(title, load, CORELANE_METADATA, KAFKA_METADATA).named(name)
}

const fn on_glommio(name: &'static str, title: &'static str, load: Load) -> Row {
    alone(title, load, GLOMMIO_3).against((load, CORELANE_3), "io_uring").named(name)
}

const fn visibility(
    name: &'static str,
    title: &'static str,
    load: Load,
    setup: Setup,
    kafka: Setup,
) -> Row {
    let p99 = load.column(transactions::VISIBLE_P99, "ms");
    versus(title, p99, setup, kafka).named(name)
}

const fn beside_backlog(title: &'static str, load: Load) -> Row {
    let row = alone(title, load, CORELANE_RETENTION);
    row.against((UNDISTURBED, CORELANE_RETENTION), "without it")
        .needs((SUSTAINED_PEAK, KAFKA_RETENTION))
        .minimal(load)
}

const fn cores(name: &'static str, title: &'static str, load: Load) -> Row {
    let row = alone(title, load, TWO_CORES).against((load, ONE_CORE), "one core");
    row.named(name)
}

impl Row {
    /// The row of a goal, a question or a headline.
    pub(super) fn by_name(name: &str) -> &'static Self {
        ROWS.iter().find(|row| row.name == name).expect("the pages name only rows that exist")
    }

    pub(super) const fn against(self, job: Job, label: &'static str) -> Self {
        Self { baseline: Some((job, label)), ..self }
    }

    /// The same subject beside three nodes of the bare program.
    const fn against_bare(self, name: &'static str) -> Self {
        let row = Self { subject: (self.subject.0, BESIDE_BARE), ..self };
        row.against((self.subject.0, BARE_3), BARE_3.target.name()).named(name).in_one_run()
    }

    const fn in_one_run(self) -> Self {
        Self { needs_one_run: true, ..self }
    }

    const fn named(self, name: &'static str) -> Self {
        Self { name, ..self }
    }

    const fn minimal(self, load: Load) -> Self {
        Self { minimal: Some((load, BARE)), ..self }
    }

    const fn needs(self, job: Job) -> Self {
        Self { needs: Some(job), ..self }
    }

    /// In the order in which they must run.
    pub(super) fn jobs(&self) -> impl Iterator<Item = Job> {
        self.shown_jobs().chain(self.minimal)
    }

    /// The same without the minimal program.
    pub(super) fn shown_jobs(&self) -> impl Iterator<Item = Job> {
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

/// The commit of the release that a setup runs, unless it runs the checkout.
pub(super) fn release(setup: &Setup) -> Option<&'static str> {
    let commit = if setup.name == OLD_FLEET.name { FLEET_RELEASE } else { OLD_RELEASE };
    setup.is_old_release.then_some(commit)
}

fn half_of_kafka(session: &Session<'_>) -> Result<f64, String> {
    half(session, (SUSTAINED_PEAK, KAFKA_RETENTION))
}

fn half(session: &Session<'_>, (load, setup): Job) -> Result<f64, String> {
    let peak = session.store.get(load.name, setup.name).and_then(|peak| peak.value);
    peak.map(|peak| peak / 2.0)
        .ok_or_else(|| format!("{} on {} has not run", load.name, setup.name))
}
