//! What a run sends: command-line options that the results also record.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use clap::{Parser, ValueEnum, value_parser};
use records::Codec;
use serde::{Deserialize, Serialize};

const RATE_MAX: u64 = 100_000_000;
const SECONDS_MAX: f64 = 7.0 * 86_400.0;
/// A typical record's length, attributes, deltas and header count.
const RECORD_OVERHEAD_BYTES: usize = 10;

/// The clients and their records.
#[derive(Clone, Debug, Parser, Serialize, Deserialize)]
#[command(next_help_heading = "Load")]
pub struct Workload {
    /// Measured time at each rate.
    #[arg(long, default_value_t = 10.0, value_name = "SECONDS", value_parser = positive_seconds)]
    pub duration: f64,
    /// Unmeasured time before it.
    #[arg(long, default_value_t = 2.0, value_name = "SECONDS", value_parser = seconds)]
    pub warmup: f64,
    /// Producers, each with its own connections. They share the rate.
    #[arg(long, default_value_t = 1, value_name = "COUNT")]
    #[arg(value_parser = value_parser!(u32).range(1..=10_000))]
    pub producers: u32,
    /// Consumers. They share the partitions; 0 skips end-to-end latency.
    #[arg(long, default_value_t = 1, value_name = "COUNT")]
    #[arg(value_parser = value_parser!(u32).range(0..=1_000))]
    pub consumers: u32,
    /// Threads that run the producers and consumers.
    #[arg(long, default_value_t = 1, value_name = "COUNT")]
    #[arg(value_parser = value_parser!(u32).range(1..=256))]
    pub threads: u32,
    /// Size of a record's value.
    #[arg(long, default_value_t = 1_000, value_name = "BYTES")]
    #[arg(value_parser = value_parser!(u32).range(16..=16 << 20))]
    pub record_size: u32,
    /// Size of a full batch before compression. A batch has at least one record.
    #[arg(long, default_value_t = 16_384, value_name = "BYTES")]
    #[arg(value_parser = value_parser!(u32).range(0..=16 << 20))]
    pub batch_size: u32,
    /// How long a record waits for its batch to fill. Counts as latency.
    #[arg(long, default_value_t = 0, value_name = "MS")]
    #[arg(value_parser = value_parser!(u32).range(0..=10_000))]
    pub linger_ms: u32,
    /// Produce requests in flight on each connection.
    #[arg(long, default_value_t = 5, value_name = "COUNT")]
    #[arg(value_parser = value_parser!(u32).range(1..=100))]
    pub max_in_flight: u32,
    /// Replicas that must acknowledge a record.
    #[arg(long, default_value = "all")]
    pub acks: Acks,
    /// How a producer spreads its records.
    #[arg(long, default_value = "sticky")]
    pub partitioner: Partitioner,
    /// Use idempotent producers, as Kafka's Java client does by default. Needs --acks all.
    #[arg(long)]
    #[serde(default)]
    pub idempotence: bool,
    /// Compress batches. Values are then JSON text instead of random bytes.
    #[arg(long, default_value = "none", value_name = "CODEC")]
    #[serde(default)]
    pub compression: Compression,
}

/// The producer's `compression.type`, at the codec's default level.
#[derive(Clone, Copy, Debug, Default, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "the variants are the codecs' names")]
pub enum Compression {
    #[default]
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

/// The producer's `acks`. Without a response there would be no produce latency.
#[derive(Clone, Copy, Debug, ValueEnum, Serialize, Deserialize)]
pub enum Acks {
    /// All in-sync replicas.
    #[value(alias = "-1")]
    #[serde(rename = "all")]
    All = -1,
    /// The leader.
    #[value(name = "1")]
    #[serde(rename = "1")]
    Leader = 1,
}

/// When a producer moves to the next partition.
#[derive(Clone, Copy, Debug, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Partitioner {
    /// One batch size per partition, like records without keys.
    Sticky,
    /// One record per partition, like evenly spread keys.
    RoundRobin,
}

/// Records per second over all producers. `None` is a closed loop at full speed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rate(pub Option<u64>);

impl Default for Workload {
    fn default() -> Self {
        Self::parse_from(["bench"])
    }
}

impl Workload {
    /// When the measurement starts, from the start of the step.
    pub(crate) fn start(&self) -> Duration {
        Duration::from_secs_f64(self.warmup)
    }

    /// When the schedule ends.
    pub(crate) fn end(&self) -> Duration {
        self.start() + Duration::from_secs_f64(self.duration)
    }

    pub(crate) fn codec(&self) -> Codec {
        match self.compression {
            Compression::None => Codec::None,
            Compression::Gzip => Codec::Gzip,
            Compression::Snappy => Codec::Snappy,
            Compression::Lz4 => Codec::Lz4,
            Compression::Zstd => Codec::Zstd,
        }
    }

    /// How many records fit into `bytes`, and at least one.
    pub(crate) fn records_in(&self, bytes: u32) -> usize {
        let room = (bytes as usize).saturating_sub(records::HEADER_BYTES);
        (room / (self.record_size as usize + RECORD_OVERHEAD_BYTES)).max(1)
    }
}

impl FromStr for Rate {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.parse() {
            Ok(rate @ 1..=RATE_MAX) => Ok(Self(Some(rate))),
            _ if text == "max" => Ok(Self(None)),
            _ => Err(format!("expected records per second from 1 to {RATE_MAX}, or `max`")),
        }
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(rate) => rate.fmt(formatter),
            None => formatter.pad("max"),
        }
    }
}

fn seconds(text: &str) -> Result<f64, String> {
    seconds_from(0.0, text)
}

pub(crate) fn positive_seconds(text: &str) -> Result<f64, String> {
    seconds_from(0.01, text)
}

fn seconds_from(min: f64, text: &str) -> Result<f64, String> {
    let seconds = text.parse().ok().filter(|seconds| (min..=SECONDS_MAX).contains(seconds));
    seconds.ok_or_else(|| format!("expected seconds from {min} to {SECONDS_MAX}"))
}
