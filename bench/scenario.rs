//! The scenarios of `bench compare`, with their metrics and goals.

use std::time::Duration;

use crate::log_maintenance::LogCleanup;
use crate::measure::{Durations, Metrics, ProduceLoad};
use crate::servers::Target;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Scenario {
    /// The name for `--scenario`.
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
    pub(crate) kind: Kind,
    /// The rows of its table.
    pub(crate) figures: &'static [Metric],
    pub(crate) goals: &'static [Goal],
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Produce(ProduceLoad),
    /// At half of Kafka's peak throughput, which is measured first.
    ProduceAtHalfPeak(ProduceLoad),
    /// Fetches a cached log repeatedly: connections, and bytes per response.
    Fetch(usize, i32),
    /// Produces while consumers wait at the log end: the load, and bytes per response.
    LongPoll(ProduceLoad, i32),
    /// Produces while a consumer reads a cached log, and again with the log evicted.
    WithColdReader(ProduceLoad),
    /// Produces with and without the compaction or deletion of another log.
    DuringCleanup(ProduceLoad, LogCleanup),
    /// Memory with idle connections.
    Idle,
    Start,
    /// Restart after SIGKILL.
    Recovery,
    Compaction,
    /// Kills the active controller of three: an optional load, and the nodes' settings.
    Failover(Option<ProduceLoad>, &'static [(&'static str, &'static str)]),
    /// Topic creation.
    Creation,
    ManyPartitions,
    /// Broker heartbeats under a produce load, with these settings.
    Heartbeats(ProduceLoad, &'static [(&'static str, &'static str)]),
    /// Kafka's `producer-perf-test`.
    KafkaProducer,
    /// Kafka's `consumer-perf-test`.
    KafkaConsumer,
}

impl Kind {
    /// Whether each round starts a server for itself.
    pub(crate) fn starts_own_servers(self) -> bool {
        use Kind::{Compaction, Creation, DuringCleanup, Failover, Idle, Recovery, Start};
        use Kind::{Heartbeats, ManyPartitions};
        let starts = matches!(self, Idle | Start | Recovery | Compaction | DuringCleanup(..));
        starts || matches!(self, Failover(..) | Creation | ManyPartitions | Heartbeats(..))
    }

    /// Whether it runs several servers, or one with several cores.
    pub(crate) fn needs_all_cores(self) -> bool {
        match self {
            Kind::Failover(..) => true,
            Kind::Heartbeats(_, settings) => !settings.is_empty(),
            _ => false,
        }
    }
}

/// A row of a result table. [`Metric::name`] gives its meaning and unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Metric {
    CpuPerGigabyte,
    CpuPerMillion,
    RequestsPerCpu,
    Throughput,
    Requests,
    Unsent,
    P50,
    P50ToBaseline,
    P99,
    P999,
    Max,
    WarmP99,
    ColdToWarm,
    BaselineP99,
    P99ToBaseline,
    IdleMemory,
    LoadedMemory,
    ConnectionMemory,
    FirstStart,
    LaterStart,
    Recovery,
    Failover,
    FailoverP99,
    FailoverMax,
    Creation,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Goal {
    pub(crate) figure: Metric,
    /// The bound applies to the ratio to this server, or to the value itself if `None`.
    pub(crate) against: Option<Target>,
    pub(crate) bound: Bound,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Bound {
    AtMost(f64),
    AtLeast(f64),
}

const WITH_LATENCY: &[Metric] = &[
    Metric::CpuPerGigabyte,
    Metric::CpuPerMillion,
    Metric::Throughput,
    Metric::Unsent,
    Metric::P50,
    Metric::P99,
    Metric::P999,
    Metric::Max,
    Metric::LoadedMemory,
];
const SATURATED: &[Metric] = &[
    Metric::CpuPerGigabyte,
    Metric::CpuPerMillion,
    Metric::Throughput,
    Metric::Requests,
    Metric::RequestsPerCpu,
    Metric::P50,
    Metric::P99,
    Metric::LoadedMemory,
];
const FETCHED: &[Metric] =
    &[Metric::CpuPerGigabyte, Metric::Throughput, Metric::P50, Metric::P99, Metric::LoadedMemory];
const BY_TOOL: &[Metric] = &[
    Metric::CpuPerGigabyte,
    Metric::Throughput,
    Metric::P50,
    Metric::P99,
    Metric::P999,
    Metric::Max,
];

const BATCHES_OF_16K: ProduceLoad = ProduceLoad {
    partitions: 1,
    connections: 4,
    depth: 5,
    batch_bytes: 16 << 10,
    record_bytes: 1_000,
    keyed: false,
    bytes_per_second: Some(60e6),
    synced: false,
};

const DURING_CLEANUP: &[Metric] = &[
    Metric::P50,
    Metric::P99,
    Metric::P999,
    Metric::Max,
    Metric::BaselineP99,
    Metric::P99ToBaseline,
    Metric::LoadedMemory,
];
const SIX_AT_20_MB: ProduceLoad =
    ProduceLoad { partitions: 6, bytes_per_second: Some(20e6), ..BATCHES_OF_16K };

pub(crate) const KEYED: ProduceLoad = ProduceLoad {
    connections: 500,
    depth: 1,
    batch_bytes: 0,
    record_bytes: 100,
    keyed: true,
    ..SATURATING
};
pub(crate) const SATURATING: ProduceLoad =
    ProduceLoad { partitions: 6, bytes_per_second: None, ..BATCHES_OF_16K };
const FAILOVER_BESIDE_LOAD: &[Metric] =
    &[Metric::Failover, Metric::FailoverP99, Metric::FailoverMax, Metric::Throughput];
const HEARTBEATS: &[Metric] = &[
    Metric::P50,
    Metric::P99,
    Metric::Max,
    Metric::BaselineP99,
    Metric::P99ToBaseline,
    Metric::Throughput,
];

const fn goal(figure: Metric, against: Option<Target>, bound: Bound) -> Goal {
    Goal { figure, against, bound }
}

const BARE: Option<Target> = Some(Target::Bare);
const KAFKA: Option<Target> = Some(Target::Kafka);

/// A placeholder in settings for the node's tmpfs directory.
pub(crate) const OWN_DISK: &str = "{own disk}";

pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "produce-16k-1-partition",
        description: "Batches of 16 KB (records of 1,000 B) at 60 MB/s to one partition: 4 \
            connections, at most 5 requests in flight on each.",
        kind: Kind::Produce(BATCHES_OF_16K),
        figures: WITH_LATENCY,
        goals: &[
            goal(Metric::CpuPerGigabyte, BARE, Bound::AtMost(1.2)),
            goal(Metric::CpuPerGigabyte, KAFKA, Bound::AtMost(1.0 / 6.0)),
        ],
    },
    Scenario {
        name: "produce-16k-6-partitions",
        description: "The same to six partitions, one after the other.",
        kind: Kind::Produce(ProduceLoad { partitions: 6, ..BATCHES_OF_16K }),
        figures: WITH_LATENCY,
        goals: &[
            goal(Metric::CpuPerGigabyte, BARE, Bound::AtMost(1.2)),
            goal(Metric::CpuPerGigabyte, KAFKA, Bound::AtMost(1.0 / 4.0)),
        ],
    },
    Scenario {
        name: "produce-16k-100-partitions",
        description: "The same to 100 partitions.",
        kind: Kind::Produce(ProduceLoad { partitions: 100, ..BATCHES_OF_16K }),
        figures: WITH_LATENCY,
        goals: &[],
    },
    Scenario {
        name: "produce-16k-5000-partitions",
        description: "The same to 5,000 partitions: a few batches for each.",
        kind: Kind::Produce(ProduceLoad { partitions: 5_000, ..BATCHES_OF_16K }),
        figures: WITH_LATENCY,
        goals: &[],
    },
    Scenario {
        name: "produce-96k-6-partitions",
        description: "Batches of 96 KB at 60 MB/s to six partitions: 4 connections, at most 5 \
            requests in flight on each.",
        kind: Kind::Produce(ProduceLoad { partitions: 6, batch_bytes: 96 << 10, ..BATCHES_OF_16K }),
        figures: WITH_LATENCY,
        goals: &[goal(Metric::CpuPerGigabyte, BARE, Bound::AtMost(1.2))],
    },
    Scenario {
        name: "produce-small-unbatched",
        description: "One record of 100 B in each request (about 240 B on the wire), in a closed \
            loop: 4 connections to six partitions, 5 requests in flight on each.",
        kind: Kind::Produce(ProduceLoad {
            partitions: 6,
            batch_bytes: 0,
            record_bytes: 100,
            bytes_per_second: None,
            ..BATCHES_OF_16K
        }),
        figures: SATURATED,
        goals: &[goal(Metric::CpuPerMillion, BARE, Bound::AtMost(1.3))],
    },
    Scenario {
        name: "produce-saturation",
        description: "Batches of 16 KB in a closed loop: 4 connections to six partitions, 5 \
            requests in flight on each.",
        kind: Kind::Produce(SATURATING),
        figures: SATURATED,
        goals: &[goal(Metric::Throughput, BARE, Bound::AtLeast(0.8))],
    },
    Scenario {
        name: "fetch-cached",
        description: "256 MB of batches of 16 KB, in the page cache, read repeatedly: 4 \
            connections, responses of 1 MB. The bare program sends them in turns of 256 KB.",
        kind: Kind::Fetch(4, 1 << 20),
        figures: FETCHED,
        goals: &[goal(Metric::CpuPerGigabyte, BARE, Bound::AtMost(1.2))],
    },
    Scenario {
        name: "fetch-long-poll",
        description: "Six consumers, a connection and a partition each, wait for records while 4 \
            connections produce batches of 16 KB at 20 MB/s. All records must arrive. Latencies \
            are those of producing. The bare program cannot wait.",
        kind: Kind::LongPoll(SIX_AT_20_MB, 1 << 20),
        figures: WITH_LATENCY,
        goals: &[],
    },
    Scenario {
        name: "produce-p999-half-peak",
        description: "Batches of 16 KB to six partitions at half of Kafka's peak rate in the same \
            run: 4 connections, at most 5 requests in flight on each.",
        kind: Kind::ProduceAtHalfPeak(ProduceLoad { partitions: 6, ..BATCHES_OF_16K }),
        figures: WITH_LATENCY,
        goals: &[goal(Metric::P99, BARE, Bound::AtMost(1.5))],
    },
    Scenario {
        name: "produce-500-keyed",
        description: "500 connections, one request in flight on each, in a closed loop. Each \
            request carries a batch of one keyed record of 100 B for each of six partitions.",
        kind: Kind::Produce(KEYED),
        figures: SATURATED,
        goals: &[goal(Metric::RequestsPerCpu, KAFKA, Bound::AtLeast(5.0))],
    },
    Scenario {
        name: "produce-synced",
        description: "64 connections, one request of one record of 1,000 B in flight on each, in a \
            closed loop, to six partitions with `flush.messages=1`: nothing is acknowledged before \
            it is on the disk. The bare program syncs nothing.",
        kind: Kind::Produce(ProduceLoad {
            partitions: 6,
            connections: 64,
            depth: 1,
            batch_bytes: 0,
            bytes_per_second: None,
            synced: true,
            ..BATCHES_OF_16K
        }),
        figures: SATURATED,
        goals: &[],
    },
    Scenario {
        name: "produce-beside-cold-reader",
        description: "Batches of 16 KB at 20 MB/s to six partitions beside one reader at full \
            speed, responses of 1 MB, of a log of 4 GB that is not in the page cache; in pairs \
            with the same reader of the same log in the page cache.",
        kind: Kind::WithColdReader(SIX_AT_20_MB),
        figures: &[
            Metric::P50,
            Metric::P99,
            Metric::P999,
            Metric::WarmP99,
            Metric::ColdToWarm,
            Metric::LoadedMemory,
        ],
        goals: &[goal(Metric::ColdToWarm, None, Bound::AtMost(1.25))],
    },
    Scenario {
        name: "produce-beside-cleaner",
        description: "Batches of 16 KB at 20 MB/s to six partitions while the server compacts 4 \
            GB, in batches of 16 KB of records of 100 B, in which about 8,000 keys repeat; in \
            pairs with the same load before that.",
        kind: Kind::DuringCleanup(SIX_AT_20_MB, LogCleanup::Cleaning),
        figures: DURING_CLEANUP,
        goals: &[],
    },
    Scenario {
        name: "produce-beside-deletion",
        description: "The same while retention deletes 4 GB in segments of 64 MB, with \
            `file.delete.delay.ms=0`.",
        kind: Kind::DuringCleanup(SIX_AT_20_MB, LogCleanup::Deleting),
        figures: DURING_CLEANUP,
        goals: &[],
    },
    Scenario {
        name: "recovery",
        description: "From the start of a server that was killed, with 1 GB in batches of 16 KB in \
            100 partitions (unsynced, in the page cache), until every partition reports its end \
            offset.",
        kind: Kind::Recovery,
        figures: &[Metric::Recovery, Metric::CpuPerGigabyte],
        goals: &[],
    },
    Scenario {
        name: "compaction",
        description: "1 GB in batches of 16 KB of records of 100 B, in which about 8,000 keys \
            repeat, is compacted: from the change of `min.compaction.lag.ms` that enables it until \
            less than a quarter is left, with `log.cleaner.backoff.ms=100`.",
        kind: Kind::Compaction,
        figures: &[Metric::Throughput, Metric::CpuPerGigabyte, Metric::LoadedMemory],
        goals: &[],
    },
    Scenario {
        name: "controller-killed",
        description: "The leader of three controllers with default settings is killed (SIGKILL): \
            time until a separate broker has created a topic. The median of three failovers in \
            each round.",
        kind: Kind::Failover(None, &[]),
        figures: &[Metric::Failover],
        goals: &[goal(Metric::Failover, KAFKA, Bound::AtMost(0.25))],
    },
    Scenario {
        name: "controller-killed-short-times",
        description: "The same with `controller.quorum.fetch.timeout.ms=1000` and \
            `controller.quorum.election.timeout.ms=250`.",
        kind: Kind::Failover(
            None,
            &[
                ("controller.quorum.fetch.timeout.ms", "1000"),
                ("controller.quorum.election.timeout.ms", "250"),
            ],
        ),
        figures: &[Metric::Failover],
        goals: &[],
    },
    Scenario {
        name: "controller-killed-beside-load",
        description: "The same with the defaults, where the controllers are brokers as well, and \
            each of the two that are left takes batches of 16 KB in a closed loop. The quorum \
            shares its core.",
        kind: Kind::Failover(Some(SATURATING), &[]),
        figures: FAILOVER_BESIDE_LOAD,
        goals: &[],
    },
    Scenario {
        name: "controller-killed-on-its-own-core",
        description: "The same with `corelane.cores=2` and `corelane.quorum.cores=1`. All nodes \
            and the producers share the cores of the machine.",
        kind: Kind::Failover(
            Some(SATURATING),
            &[("corelane.cores", "2"), ("corelane.quorum.cores", "1")],
        ),
        figures: FAILOVER_BESIDE_LOAD,
        goals: &[],
    },
    Scenario {
        name: "controller-killed-on-its-own-disk",
        description: "The same with `metadata.log.dir` in memory (`/dev/shm`), as a disk that the \
            producers do not write to.",
        kind: Kind::Failover(
            Some(SATURATING),
            &[
                ("corelane.cores", "2"),
                ("corelane.quorum.cores", "1"),
                ("metadata.log.dir", OWN_DISK),
            ],
        ),
        figures: FAILOVER_BESIDE_LOAD,
        goals: &[],
    },
    Scenario {
        name: "create-topics",
        description: "10,000 topics of one partition are created, 100 in a request, one request \
            after the other.",
        kind: Kind::Creation,
        figures: &[Metric::Creation, Metric::LoadedMemory],
        goals: &[],
    },
    Scenario {
        name: "metadata-of-100000-partitions",
        description: "100,000 partitions in 50 topics that another broker keeps, nearly all of it \
            in a snapshot of the metadata: the time to create 200 more topics sequentially, also \
            relative to an empty cluster, and the time from a start until a topic is created.",
        kind: Kind::ManyPartitions,
        figures: &[
            Metric::Failover,
            Metric::P50,
            Metric::P50ToBaseline,
            Metric::P99,
            Metric::CpuPerMillion,
            Metric::IdleMemory,
            Metric::LoadedMemory,
        ],
        goals: &[],
    },
    Scenario {
        name: "heartbeats-beside-load",
        description: "100 heartbeats a second of a broker to the controller of a node that takes \
            batches of 16 KB in a closed loop, on one core; in pairs with the same without them. \
            Latencies are those of heartbeats.",
        kind: Kind::Heartbeats(SATURATING, &[]),
        figures: HEARTBEATS,
        goals: &[],
    },
    Scenario {
        name: "heartbeats-on-their-own-core",
        description: "The same with `corelane.cores=2` and `corelane.quorum.cores=1`.",
        kind: Kind::Heartbeats(
            SATURATING,
            &[("corelane.cores", "2"), ("corelane.quorum.cores", "1")],
        ),
        figures: HEARTBEATS,
        goals: &[],
    },
    Scenario {
        name: "idle-memory",
        description: "Memory of a server that was just started, and what 2,000 connections add \
            that have sent ApiVersions and stay idle (200 with `--quick`).",
        kind: Kind::Idle,
        figures: &[Metric::IdleMemory, Metric::ConnectionMemory],
        goals: &[
            goal(Metric::IdleMemory, None, Bound::AtMost(30.0)),
            goal(Metric::ConnectionMemory, None, Bound::AtMost(8.0)),
        ],
    },
    Scenario {
        name: "start",
        description: "From the start of the program to its first ApiVersions response, on a new \
            directory, and again on the same one. Corelane formats the directory within that time; \
            Kafka's is formatted before. The bare program has nothing to start.",
        kind: Kind::Start,
        figures: &[Metric::FirstStart, Metric::LaterStart],
        goals: &[
            goal(Metric::FirstStart, None, Bound::AtMost(50.0)),
            goal(Metric::LaterStart, None, Bound::AtMost(50.0)),
        ],
    },
    Scenario {
        name: "kafka-producer-perf-test",
        description: "Kafka's own tool: records of 1,000 B to one partition, acks=1, its defaults \
            otherwise. It counts its own start and warming up.",
        kind: Kind::KafkaProducer,
        figures: BY_TOOL,
        goals: &[],
    },
    Scenario {
        name: "kafka-consumer-perf-test",
        description: "Kafka's own tool reads those records again.",
        kind: Kind::KafkaConsumer,
        figures: &[Metric::CpuPerGigabyte, Metric::Throughput],
        goals: &[],
    },
];

impl Scenario {
    /// The minimal server supports only some scenarios.
    pub(crate) fn applies_to(&self, target: Target) -> bool {
        let bare_can = match self.kind {
            Kind::Produce(spec) => !spec.synced,
            Kind::ProduceAtHalfPeak(_) | Kind::Fetch(..) | Kind::WithColdReader(_) | Kind::Idle => {
                true
            }
            _ => false,
        };
        target != Target::Bare || bare_can
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    pub(crate) times: Durations,
    pub(crate) idle_connections: usize,
    /// How often each server is started.
    pub(crate) starts: usize,
    /// Records that Kafka's tools send.
    pub(crate) tool_records: u64,
}

impl Size {
    pub(crate) const QUICK: Size = Size {
        times: Durations { warm_up: Duration::from_secs(1), measured: Duration::from_secs(3) },
        idle_connections: 200,
        starts: 3,
        tool_records: 200_000,
    };
    /// The durations of paired measurements, at either size.
    pub(crate) const PAIR: Durations =
        Durations { warm_up: Duration::from_secs(1), measured: Duration::from_secs(3) };
    pub(crate) const FULL: Size = Size {
        times: Durations { warm_up: Duration::from_secs(5), measured: Duration::from_secs(15) },
        idle_connections: 2_000,
        starts: 11,
        tool_records: 2_000_000,
    };
}

impl Metric {
    /// The row's title and unit.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Metric::CpuPerGigabyte => "server CPU, s per GB",
            Metric::CpuPerMillion => "server CPU, s per million requests",
            Metric::RequestsPerCpu => "requests per CPU second",
            Metric::Throughput => "throughput, MB/s",
            Metric::Requests => "requests/s",
            Metric::Unsent => "requests that could not be sent",
            Metric::P50 => "latency p50, ms",
            Metric::P50ToBaseline => "p50 / baseline",
            Metric::P99 => "latency p99, ms",
            Metric::P999 => "latency p99.9, ms",
            Metric::Max => "latency max, ms",
            Metric::WarmP99 => "latency p99 with the log in the page cache, ms",
            Metric::ColdToWarm => "p99 evicted / cached",
            Metric::BaselineP99 => "baseline latency p99, ms",
            Metric::P99ToBaseline => "p99 / baseline",
            Metric::IdleMemory => "memory idle, MB",
            Metric::LoadedMemory => "memory under load, MB",
            Metric::ConnectionMemory => "memory per idle connection, KB",
            Metric::FirstStart => "first start, ms",
            Metric::LaterStart => "later start, ms",
            Metric::Recovery => "all partitions online, ms",
            Metric::Failover => "until a topic is created, ms",
            Metric::FailoverP99 => "p99 of that over all rounds, ms",
            Metric::FailoverMax => "the longest of all rounds, ms",
            Metric::Creation => "all topics created, ms",
        }
    }

    pub(crate) fn of(self, measured: &Metrics) -> Option<f64> {
        match self {
            Metric::CpuPerGigabyte => measured.cpu_per_gigabyte,
            Metric::CpuPerMillion => measured.cpu_per_million,
            Metric::RequestsPerCpu => measured.requests_per_cpu,
            Metric::Throughput => measured.megabytes_per_second,
            Metric::Requests => measured.requests_per_second,
            Metric::Unsent => measured.unsent,
            Metric::P50 => measured.p50_ms,
            Metric::P50ToBaseline => measured.p50_to_baseline,
            Metric::P99 => measured.p99_ms,
            Metric::P999 => measured.p999_ms,
            Metric::Max => measured.max_ms,
            Metric::WarmP99 => measured.warm_p99_ms,
            Metric::ColdToWarm => measured.cold_to_warm,
            Metric::BaselineP99 => measured.baseline_p99_ms,
            Metric::P99ToBaseline => measured.p99_to_baseline,
            Metric::IdleMemory => measured.idle_megabytes,
            Metric::LoadedMemory => measured.loaded_megabytes,
            Metric::ConnectionMemory => measured.kilobytes_per_connection,
            Metric::FirstStart => measured.first_start_ms,
            Metric::LaterStart => measured.later_start_ms,
            Metric::Recovery => measured.recovery_ms,
            Metric::Failover => measured.failover_ms,
            Metric::FailoverP99 | Metric::FailoverMax => None,
            Metric::Creation => measured.creation_ms,
        }
    }
}
