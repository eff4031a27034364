//! What a run sends: command-line options that the results also record.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::{ArgAction, Parser, ValueEnum, value_parser};
use client::units;
use records::Codec;
use serde::{Deserialize, Serialize};

pub(crate) const RATE_MAX: u64 = 100_000_000;
const SECONDS_MAX: f64 = 7.0 * 86_400.0;
/// A typical record's length, attributes, deltas and header count.
const RECORD_OVERHEAD_BYTES: usize = 10;
/// A length or offset delta from here on takes a third byte.
const SHORT_VARINT_MAX: usize = 8_000;
/// A codec enlarges data that does not compress by at most these bytes and this fraction.
const CODEC_HEADER_BYTES: usize = 64;
const CODEC_GROWTH_DIVISOR: usize = 256;
pub(crate) const KEY_BYTES: usize = 10;
/// The start of a value with `--verify`: the step, the time, the producer and its count.
pub(crate) const VERIFIED_STAMP_BYTES: usize = 24;
/// Producers and consumers over all topics and groups.
const CLIENTS_MAX: u64 = 1_000_000;
/// Of temporary topics, groups and transactional ids.
pub(crate) const NAME_PREFIX: &str = "corelane-bench-";

/// The clients and their records.
#[derive(Clone, Debug, Parser, Serialize, Deserialize)]
#[command(next_help_heading = "Load")]
#[serde(default)]
pub struct Workload {
    /// Measured time at each rate.
    #[arg(long, default_value_t = 10.0, value_name = "SECONDS", value_parser = positive_seconds)]
    pub duration: f64,
    /// Unmeasured time before it.
    #[arg(long, default_value_t = 2.0, value_name = "SECONDS", value_parser = seconds)]
    pub warmup: f64,
    /// Warm up in periods of --warmup until the latency is steady, for at most this long.
    #[arg(long, value_name = "SECONDS", value_parser = positive_seconds)]
    pub warmup_max: Option<f64>,
    /// Search for the highest sustainable rate, beginning at --rate.
    #[arg(long)]
    pub find_rate: bool,
    /// A sustainable rate must also keep the produce and end-to-end p99 within this.
    #[arg(long, value_name = "MS")]
    #[arg(value_parser = latency_ms)]
    pub p99_ms: Option<f64>,
    /// Check that every acknowledged record arrives once and in order.
    #[arg(long)]
    pub verify: bool,
    /// Pause the consumers until they are this far behind, such as 10G. The measured time then
    /// covers the building and the draining, and --duration more.
    #[arg(long, value_name = "BYTES", value_parser = size)]
    pub backlog: Option<u64>,
    /// Topics. Several are named TOPIC-0, TOPIC-1 and so on.
    #[arg(long, default_value_t = 1, value_name = "COUNT")]
    #[arg(value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub topics: u32,
    /// Give each topic its own --producers, --consumers and --groups.
    #[arg(long)]
    pub clients_per_topic: bool,
    /// Producers, each with its own connections. They share the rate.
    #[arg(long, default_value_t = 1, value_name = "COUNT")]
    #[arg(value_parser = value_parser!(u32).range(1..=10_000))]
    pub producers: u32,
    /// Consumers in each group. They share the partitions; 0 skips end-to-end latency.
    #[arg(long, default_value_t = 1, value_name = "COUNT")]
    #[arg(value_parser = value_parser!(u32).range(0..=1_000))]
    pub consumers: u32,
    /// Threads that run the producers and consumers.
    #[arg(long, default_value_t = 1, value_name = "COUNT")]
    #[arg(value_parser = value_parser!(u32).range(1..=256))]
    pub threads: u32,
    /// Size of a record's value.
    #[arg(long, default_value_t = 1_000, value_name = "BYTES")]
    #[arg(value_parser = units::bytes_in(16..=16 << 20))]
    pub record_size: u32,
    /// Take the values from this file, as consecutive slices of --record-size.
    #[arg(long, value_name = "FILE")]
    pub payload_file: Option<PathBuf>,
    /// Make this part of each value random, from 0 to 1, and the rest zeros.
    #[arg(long, value_name = "RATIO", conflicts_with = "payload_file")]
    #[arg(value_parser = |text: &str| number_in(0.0, 1.0, text))]
    pub random_ratio: Option<f64>,
    /// Distinct values for --random-ratio, as far as they fit into 64 MiB.
    #[arg(long, default_value_t = 1_000, value_name = "COUNT")]
    #[arg(value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub payload_pool: u32,
    /// Give records keys with this distribution. The key then determines the partition.
    #[arg(long, default_value = "none", conflicts_with = "partitioner")]
    #[arg(value_name = "DISTRIBUTION")]
    pub keys: Keys,
    /// Distinct keys.
    #[arg(long, default_value_t = 10_000, value_name = "COUNT")]
    #[arg(value_parser = value_parser!(u32).range(1..=10_000_000))]
    pub key_count: u32,
    /// With --keys zipf, the frequency of the key of rank n is proportional to 1 / n^NUMBER.
    #[arg(long, default_value_t = 1.0, value_name = "NUMBER")]
    #[arg(value_parser = |text: &str| number_in(0.0, 10.0, text))]
    pub zipf_exponent: f64,
    /// Size of a full batch before compression. A batch has at least one record.
    #[arg(long, default_value_t = 16_384, value_name = "BYTES")]
    #[arg(value_parser = units::bytes_in(0..=16 << 20))]
    pub batch_size: u32,
    /// Size of a full Produce request. A request has at least one batch.
    #[arg(long, default_value_t = 1 << 20, value_name = "BYTES")]
    #[arg(value_parser = units::bytes_in(1..=128 << 20))]
    pub request_size: u32,
    /// How long a record waits for its batch to fill. Counts as latency.
    #[arg(long, default_value_t = 0, value_name = "MS")]
    #[arg(value_parser = units::whole_millis(0..=10_000))]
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
    pub idempotence: bool,
    /// Compress batches. Values are then JSON text instead of random bytes.
    #[arg(long, default_value = "none", value_name = "CODEC")]
    pub compression: Compression,
    /// Write in transactions, each committed after this time. Implies --idempotence and
    /// --read-committed.
    #[arg(long, value_name = "MS", value_parser = units::whole_millis(0..=600_000))]
    pub transaction_ms: Option<u32>,
    /// Consumer groups, each of which reads every record; 0 assigns partitions without a group.
    #[arg(long, default_value_t = 0, value_name = "COUNT", help_heading = "Consumers")]
    #[arg(value_parser = value_parser!(u32).range(0..=1_000))]
    pub groups: u32,
    /// The protocol of the groups.
    #[arg(long, default_value = "classic", value_name = "NAME", help_heading = "Consumers")]
    pub group_protocol: GroupProtocol,
    /// Time between a member's offset commits; 0 commits after every fetch.
    #[arg(long, default_value_t = 5_000, value_name = "MS", help_heading = "Consumers")]
    #[arg(value_parser = units::whole_millis(0..=u32::MAX))]
    pub commit_interval_ms: u32,
    /// List all partitions in every Fetch request, instead of using fetch sessions.
    #[arg(long = "no-fetch-sessions", action = ArgAction::SetFalse, help_heading = "Consumers")]
    #[serde(default = "bool::default")]
    pub fetch_sessions: bool,
    /// A broker delays a Fetch response until it has this much.
    #[arg(long, default_value_t = 1, value_name = "BYTES", help_heading = "Consumers")]
    #[arg(value_parser = units::bytes_in(1..=128 << 20))]
    pub fetch_min_bytes: u32,
    /// The longest such delay.
    #[arg(long, default_value_t = 100, value_name = "MS", help_heading = "Consumers")]
    #[arg(value_parser = units::whole_millis(1..=60_000))]
    pub fetch_wait_ms: u32,
    /// Size of a full Fetch response.
    #[arg(long, default_value_t = 32 << 20, value_name = "BYTES", help_heading = "Consumers")]
    #[arg(value_parser = units::bytes_in(1..=128 << 20))]
    pub fetch_max_bytes: u32,
    /// The part of it for one partition.
    #[arg(long, default_value_t = 1 << 20, value_name = "BYTES", help_heading = "Consumers")]
    #[arg(value_parser = units::bytes_in(1..=128 << 20))]
    pub partition_fetch_bytes: u32,
    /// Fetch with isolation level read_committed.
    #[arg(long, help_heading = "Consumers")]
    pub read_committed: bool,
    /// Processes that share the load. They all get the same options, apart from --client-index.
    #[arg(long, default_value_t = 1, value_name = "COUNT", help_heading = "Several machines")]
    #[arg(value_parser = value_parser!(u32).range(1..=10_000))]
    pub client_count: u32,
    /// The number of this process, from 0.
    #[arg(long, default_value_t = 0, value_name = "INDEX", help_heading = "Several machines")]
    pub client_index: u32,
    /// When the first record is due, in seconds since 1970.
    #[arg(long, value_name = "SECONDS", help_heading = "Several machines")]
    #[arg(value_parser = |text: &str| number_in(0.0, 1e10, text))]
    pub start_at: Option<f64>,
}

/// How a producer chooses the key of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Keys {
    /// Records have no key.
    None,
    /// At random, with equal probabilities.
    Uniform,
    /// In turn.
    RoundRobin,
    /// At random, with a few keys much more frequent than the rest.
    Zipf,
}

/// The consumer's `group.protocol`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum GroupProtocol {
    /// JoinGroup and SyncGroup, which every cluster supports.
    Classic,
    /// Assignment by the coordinator (KIP-848), from Kafka 4.0.
    Consumer,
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
    /// One to two batch sizes per random partition, batched as by Kafka's Java producer.
    Java,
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
    /// The topics that a run on `topic` uses.
    pub fn topic_names(&self, topic: &str) -> Vec<String> {
        match self.topics {
            1 => vec![topic.to_owned()],
            count => (0..count).map(|index| format!("{topic}-{index}")).collect(),
        }
    }

    /// Rejects options that contradict each other or the rates.
    pub(crate) fn check(&self, rates: &[Rate]) -> Result<(), String> {
        let has_max_rate = rates.contains(&Rate(None));
        let per_scope = self.producers + self.consumers * self.fan_out();
        let needs_consumers = self.verify || self.backlog.is_some() || self.groups > 0;
        let is_open_ended = self.find_rate || self.warmup_max.is_some();
        let stamp_fits = !self.verify || self.record_size as usize >= VERIFIED_STAMP_BYTES;
        let problem = if self.is_idempotent() && !matches!(self.acks, Acks::All) {
            match self.idempotence {
                true => "--idempotence needs --acks all",
                false => "--transaction-ms needs --acks all",
            }
        } else if u64::from(per_scope) * u64::from(self.scopes()) > CLIENTS_MAX {
            &format!("--topics, --producers, --groups and --consumers exceed {CLIENTS_MAX} clients")
        } else if needs_consumers && self.consumers == 0 {
            "--verify, --backlog and --groups need at least one consumer"
        } else if !stamp_fits {
            &format!("--verify needs a --record-size of at least {VERIFIED_STAMP_BYTES}")
        } else if self.backlog.is_some() && (has_max_rate || self.find_rate) {
            "--backlog needs a fixed rate, so it excludes --rate max and --find-rate"
        } else if self.find_rate && (has_max_rate || rates.len() > 1) {
            "--find-rate needs one --rate to begin at, other than max"
        } else if self
            .warmup_max
            .is_some_and(|max| self.warmup < 0.1 || max < 3.0 * self.warmup - 1e-9)
        {
            "--warmup-max needs a --warmup of at least 0.1 s, and room for three of these periods"
        } else if self.client_index >= self.client_count {
            "--client-index must be below --client-count"
        } else if self.client_count > self.all_producers() {
            "--client-count exceeds --producers, which counts those of all processes"
        } else if self.is_share() && self.start_at.is_none() {
            "--client-count needs --start-at"
        } else if self.start_at.is_some() && is_open_ended {
            "--start-at fixes the schedule, so it excludes --find-rate and --warmup-max"
        } else {
            return self.check_effective();
        };
        Err(problem.to_owned())
    }

    /// Rejects an option that would have no effect, so that no one measures another workload
    /// than they intended.
    fn check_effective(&self) -> Result<(), String> {
        let default = Self::default();
        let lacks_groups = self.groups == 0 && self.consumers > 0;
        let has_exponent = self.zipf_exponent.total_cmp(&default.zipf_exponent).is_ne();
        let problem = if self.keys == Keys::None && self.key_count != default.key_count {
            "--key-count needs --keys"
        } else if self.keys != Keys::Zipf && has_exponent {
            "--zipf-exponent needs --keys zipf"
        } else if self.p99_ms.is_some() && !self.find_rate {
            "--p99-ms needs --find-rate"
        } else if self.random_ratio.is_none() && self.payload_pool != default.payload_pool {
            "--payload-pool needs --random-ratio"
        } else if lacks_groups && self.group_protocol != default.group_protocol {
            "--group-protocol needs --groups"
        } else {
            return Ok(());
        };
        Err(problem.to_owned())
    }

    /// The sets of topics that have their own clients.
    pub(crate) fn scopes(&self) -> u32 {
        if self.clients_per_topic { self.topics } else { 1 }
    }

    /// Over all topics and processes.
    pub(crate) fn all_producers(&self) -> u32 {
        self.producers * self.scopes()
    }

    /// Over all topics, groups and processes.
    pub(crate) fn all_consumers(&self) -> u32 {
        self.consumers * self.fan_out() * self.scopes()
    }

    /// How often each record is consumed.
    pub(crate) fn fan_out(&self) -> u32 {
        if self.consumers == 0 { 0 } else { self.groups.max(1) }
    }

    /// Whether other processes run the rest of the load.
    pub(crate) fn is_share(&self) -> bool {
        self.client_count > 1
    }

    pub(crate) fn is_idempotent(&self) -> bool {
        self.idempotence || self.transaction_ms.is_some()
    }

    pub(crate) fn reads_committed(&self) -> bool {
        self.read_committed || self.transaction_ms.is_some()
    }

    pub(crate) fn backlog_records(&self) -> Option<u64> {
        self.backlog.map(|bytes| bytes.div_ceil(self.record_size.into()))
    }

    /// How long the schedule takes to build the backlog, if there is one.
    pub(crate) fn backlog_build_time(&self, rate: Rate) -> Duration {
        let seconds =
            self.backlog_records().zip(rate.0).map(|(all, rate)| all as f64 / rate as f64);
        Duration::from_secs_f64(seconds.unwrap_or(0.0).min(SECONDS_MAX))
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

    /// The approximate size of an encoded record.
    pub(crate) fn record_bytes(&self) -> usize {
        let key = if self.keys == Keys::None { 0 } else { KEY_BYTES };
        self.record_size as usize + key + RECORD_OVERHEAD_BYTES
    }

    /// How many records fit into `bytes` even if they do not compress, and at least one.
    pub(crate) fn records_in(&self, bytes: u32) -> usize {
        let mut room = (bytes as usize).saturating_sub(records::HEADER_BYTES);
        if self.codec() != Codec::None {
            room = room.saturating_sub(CODEC_HEADER_BYTES + room / CODEC_GROWTH_DIVISOR);
        }
        let mut record = self.record_bytes();
        // Without these bytes, a batch of 1 MiB would exceed Kafka's default limit.
        if record > SHORT_VARINT_MAX {
            record += 4;
        } else if room / record > SHORT_VARINT_MAX {
            record += 1;
        }
        (room / record).max(1)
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
    let seconds = units::seconds(text).filter(|seconds| (min..=SECONDS_MAX).contains(seconds));
    seconds.ok_or_else(|| {
        format!("expected seconds from {min} to {SECONDS_MAX}, or a duration such as 5m")
    })
}

fn number_in(min: f64, max: f64, text: &str) -> Result<f64, String> {
    let number = text.parse().ok().filter(|number| (min..=max).contains(number));
    number.ok_or_else(|| format!("expected a number from {min} to {max}"))
}

fn latency_ms(text: &str) -> Result<f64, &'static str> {
    let ms = units::millis(text).filter(|ms| (0.001..=3.6e6).contains(ms));
    ms.ok_or("expected milliseconds from 0.001 to 3600000, or a duration such as 500us")
}

/// The size of `--backlog`. Unlike elsewhere, `MB` and `M` are binary, as the manual says.
fn size(text: &str) -> Result<u64, &'static str> {
    let (digits, suffix) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let suffix = suffix.to_ascii_uppercase();
    let unit = suffix.strip_suffix("IB").or(suffix.strip_suffix('B')).unwrap_or(&suffix);
    let power = ["", "K", "M", "G", "T"].iter().position(|it| *it == unit);
    let bytes = digits.trim().parse::<f64>().ok().zip(power);
    let bytes = bytes.map(|(number, power)| number * 1_024_f64.powi(power as i32));
    let bytes = bytes.filter(|bytes| (1.0..1e18).contains(bytes));
    bytes.map(|bytes| bytes as u64).ok_or("expected bytes, or a size such as 500M or 10G")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_binary_suffixes() {
        let sizes = ["12", "1.5k", "2MB", "3 GiB", "0", "1X", "G", "-1"].map(|it| size(it).ok());
        assert_eq!(sizes[..4], [12, 1_536, 2 << 20, 3 << 30].map(Some));
        assert_eq!(sizes[4..], [None; 4]);
    }

    #[test]
    fn older_results_describe_consumers_without_sessions() {
        let old: Workload = serde_json::from_str(r#"{"producers": 3}"#).unwrap();
        assert!(Workload::default().fetch_sessions && !old.fetch_sessions);
        assert_eq!((old.producers, old.topics, old.client_count), (3, 1, 1));
    }
}
