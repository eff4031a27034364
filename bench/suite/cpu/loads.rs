//! The table of loads. The numbers are those of scale 1.

use client::requests::LATEST;

use super::traffic::{BULK, CODEC, COMPACTED, Traffic, WIDE};
use super::trial::{Subject, Trial};
use super::{access, acls, clients, groups, reads, scrape, topics};
use crate::suite::object_store::Backend;
use crate::suite::rows::CORELANE_1;
use crate::suite::store::Measurement;
use crate::suite::testbed::Setup;
use crate::suite::tiered;

/// The highest share of Kafka's CPU that passes.
const LIMIT: f64 = 0.5;

pub(super) const SETS: &[Set] = &[
    Set { supports_tls: true, ..set("traffic", CORELANE_1, TRAFFIC) },
    Set { supports_tls: true, ..set("requests", CORELANE_1, REQUESTS) },
    set("groups", Setup { settings: groups::SETTINGS, ..CORELANE_1 }, GROUPS),
    set("acls", Setup { settings: acls::SETTINGS, ..CORELANE_1 }, ACLS),
    set("logins", Setup { secure: Some(access::scram), ..CORELANE_1 }, LOGINS),
    set("tiered", TIERING, TIERED),
    Set { subject: Subject::AdminListener, ..set("scrapes", CORELANE_1, SCRAPES) },
    Set { subject: Subject::Client, ..set("clients", CORELANE_1, CLIENTS) },
];

const TIERING: Setup =
    Setup { settings: tiered::SETTINGS, tiering: Some(Backend::Directory), ..CORELANE_1 };

/// Records per second, and further options of `corelane bench`.
#[rustfmt::skip]
const TRAFFIC: &[Load] = &[
    load("default-batches", |it| BULK.run(it, 80_000, "")),
    load("large-batches", |it| BULK.run(it, 150_000, "--batch-size 1000000 --linger-ms 20"))
        .mostly_kernel(0.6),
    load("tiny-records", |it| BULK.run(it, 1_000_000, "--record-size 24")),
    load("huge-records", |it| BULK.run(it, 200, "--record-size 900000")).mostly_kernel(0.6),
    load("five-readers", |it| BULK.run(it, 30_000, "--groups 5")),
    load("fifty-readers", |it| BULK.run(it, 2_000, "--groups 50")),
    load("gzip", |it| CODEC.run(it, 12_000, "--compression gzip")),
    load("snappy", |it| CODEC.run(it, 60_000, "--compression snappy")),
    load("lz4", |it| CODEC.run(it, 60_000, "--compression lz4")),
    load("zstd", |it| CODEC.run(it, 40_000, "--compression zstd")),
    load("zstd-small-batches", |it| Traffic::of(20).run(it, 4_000, "--compression zstd")),
    load("broker-gzip", |it| recompressed(it, 6_000, "gzip")),
    load("broker-lz4", |it| recompressed(it, 30_000, "lz4")),
    load("broker-zstd", |it| recompressed(it, 20_000, "zstd")),
    load("append-time", |it| {
        BULK.on(&[("message.timestamp.type", "LogAppendTime")]).run(it, 60_000, "--compression lz4")
    }),
    load("compacted", |it| BULK.on(COMPACTED).run(it, 300_000, "--record-size 100 --keys uniform")),
    load("keyed", |it| WIDE.run(it, 10_000, "--groups 1 --consumers 5")),
    load("keyed-min-bytes", |it| WIDE.with_min_bytes(it, 10_000, "--groups 1 --consumers 5")),
    load("keyed-no-sessions", |it| WIDE.run(it, 5_000, "--consumers 5 --no-fetch-sessions")),
    load("keyed-no-sessions-min-bytes", |it| {
        WIDE.with_min_bytes(it, 5_000, "--consumers 5 --no-fetch-sessions")
    }),
    load("keyed-transactions", |it| WIDE.run(it, 5_000, "--transaction-ms 100")),
    load("many-producers", |it| Traffic::of(2_000).run(it, 5_000, "--record-size 200")),
    load("commit-every-fetch", |it| {
        let options = "--groups 4 --consumers 3 --commit-interval-ms 0 --group-protocol consumer";
        Traffic::of(4).run(it, 3_000, options)
    }),
];

/// Requests per round. Those from `all-metadata` on share 500 topics of six partitions.
const REQUESTS: &[Load] = &[
    load("replay", |it| reads::replay(it, 2_000, 1 << 20)).mostly_kernel(1.0),
    load("replay-with-aborts", |it| reads::replay_with_aborts(it, 2_000)).mostly_kernel(1.0),
    load("small-reads", |it| reads::replay(it, 20_000, 8_000)),
    load("seeks", |it| reads::seeks(it, 3_000, 8_000)),
    load("topic-churn", |it| topics::churn(it, 100)),
    load("all-metadata", |it| topics::metadata(it, 300)),
    load("end-offsets", |it| topics::offsets(it, 200, LATEST)),
    load("offsets-by-time", |it| topics::offsets(it, 30, 5)),
    load("committed-offsets", |it| topics::committed_offsets(it, 500)),
    load("wide-commits", |it| topics::commits(it, 200)),
    load("topic-configs", |it| topics::configs(it, 50)),
    load("log-dirs", |it| topics::log_dirs(it, 200)),
    load("producers", |it| topics::producers(it, 100)),
    load("idle", topics::idle),
];

/// Members per group.
const GROUPS: &[Load] = &[
    load("share-small", |it| groups::share(it, 2)),
    load("share-large", |it| groups::share(it, 200)),
    load("streams-small", |it| groups::streams(it, 10)),
    load("streams-large", |it| groups::streams(it, 1_000)),
    load("rebalance-small", |it| groups::rebalance(it, 10)),
    load("rebalance-large", |it| groups::rebalance(it, 1_000)),
];

/// Stored ACLs.
const ACLS: &[Load] = &[
    load("acls-small", |it| access::authorize(it, 100)),
    load("acls-large", |it| access::authorize(it, 10_000)),
];

/// Stored users.
const LOGINS: &[Load] = &[
    load("logins-small", |it| access::log_in(it, 10)),
    load("logins-large", |it| access::log_in(it, 10_000)),
];

/// Bytes of the log. Only the small one fits into Kafka's chunk cache.
const TIERED: &[Load] = &[
    load("tiered-small", |it| reads::remote(it, 65 << 20)),
    load("tiered-large", |it| reads::remote(it, 520 << 20)),
];

/// Partitions.
const SCRAPES: &[Load] = &[
    load("scrape-small", |it| scrape::metrics(it, 100)),
    load("scrape-large", |it| scrape::metrics(it, 10_000)),
];

/// Records, and the bytes of each.
const CLIENTS: &[Load] = &[
    load("produce-small", |it| clients::produce(it, 2_000_000, 50)),
    load("produce-large", |it| clients::produce(it, 20_000, 10_000)),
    load("consume-small", |it| clients::consume(it, 2_000_000, 50)),
    load("consume-large", |it| clients::consume(it, 20_000, 10_000)),
];

/// Loads that run on the same nodes, in this order.
pub(super) struct Set {
    pub(super) name: &'static str,
    /// Its target is replaced.
    pub(super) setup: Setup,
    pub(super) subject: Subject,
    pub(super) supports_tls: bool,
    pub(super) loads: &'static [Load],
}

pub(super) struct Load {
    pub(super) name: &'static str,
    pub(super) limit: f64,
    pub(super) run: Run,
}

type Run = fn(&mut Trial<'_>) -> Result<Measurement, String>;

impl Load {
    /// The kernel's copies cost both servers the same, so the load has a higher limit.
    const fn mostly_kernel(self, limit: f64) -> Self {
        Self { limit, ..self }
    }
}

const fn set(name: &'static str, setup: Setup, loads: &'static [Load]) -> Set {
    Set { name, setup, subject: Subject::Server, supports_tls: false, loads }
}

const fn load(name: &'static str, run: Run) -> Load {
    Load { name, limit: LIMIT, run }
}

fn recompressed(trial: &mut Trial<'_>, rate: u64, codec: &str) -> Result<Measurement, String> {
    BULK.on(&[("compression.type", codec)]).run(trial, rate, "--compression snappy")
}
