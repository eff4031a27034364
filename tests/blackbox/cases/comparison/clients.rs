//! The producers and consumers of a scene, and the figures that follow from their output.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use blackbox::signal;
use harness::Process;

use super::network::APPLICATION;
use super::results::Harm;
use super::scene::{self, Scene};
use crate::client_programs::checker::{History, KEYS};
use crate::client_programs::{Library, lines};

/// The value of the last record in each partition, which the campaign writes.
pub(super) const END: &str = "end";

/// A rate of requests is the highest of any period of this length.
const RATE_PERIOD_MS: u64 = 3_000;
/// The mean time between two records for one partition.
const PARTITION_INTERVAL_MS: u64 = 30;
/// What a consumer reads in the 5 s between two commits.
const UNCOMMITTED_RECORDS_MAX: u64 = 500;
/// The unanswered records at which a librdkafka producer pauses.
const BACKLOG_RECORDS_MAX: u64 = 200;
/// Broker 2 is in this rack.
const RACK: &str = "client.rack=rack-2";

/// What a producer's settings promise.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Promise {
    Nothing,
    NoLoss,
    OnceAndInOrder,
}

/// A library, with the settings of its producer and its consumer.
#[derive(Debug, Clone, Copy)]
pub(super) struct Kind {
    pub(super) name: &'static str,
    pub(super) program: Library,
    producer: &'static [&'static str],
    consumer: &'static [&'static str],
    promise: Promise,
    /// How many records it sends at once. Bursts save the servers most of their requests.
    burst: u64,
    /// How many records one request can have in doubt when its leader changes.
    batch_records: u64,
    /// For how long it can write to an old leader without noticing.
    blind_ms: u64,
}

const fn kind(name: &'static str, program: Library, promise: Promise) -> Kind {
    Kind {
        name,
        program,
        producer: &[],
        consumer: &[],
        promise,
        burst: 25,
        batch_records: 12,
        blind_ms: 0,
    }
}

pub(super) const KINDS: [Kind; 7] = [
    Kind { consumer: &[RACK], ..kind("java", Library::Java, Promise::OnceAndInOrder) },
    // It has many requests in flight.
    Kind { burst: 1, batch_records: 4, ..kind("librdkafka", Library::Librdkafka, Promise::NoLoss) },
    Kind {
        producer: &["acks=1"],
        consumer: &["group.protocol=consumer", RACK],
        ..kind("librdkafka-acks-1", Library::Librdkafka, Promise::Nothing)
    },
    Kind {
        producer: &["enable.idempotence=true"],
        consumer: &["group.protocol=consumer"],
        ..kind("librdkafka-idempotent", Library::Librdkafka, Promise::OnceAndInOrder)
    },
    Kind { consumer: &[RACK], ..kind("sarama", Library::Go("sarama"), Promise::Nothing) },
    // It collects records for a second, and refreshes its metadata at random times.
    Kind {
        batch_records: 50,
        blind_ms: 6_000,
        ..kind("kafka-go", Library::Go("kafka-go"), Promise::Nothing)
    },
    Kind {
        consumer: &[RACK],
        ..kind("franz-go", Library::Go("franz-go"), Promise::OnceAndInOrder)
    },
];

impl Kind {
    /// The most that this client may suffer, given these runs on Kafka.
    pub(super) fn limit(&self, scene: &Scene, kafka: &[Harm]) -> Harm {
        let has_moved = kafka.iter().any(|it| it.lost > 0);
        // Java rejoins its group when the replicas' racks change, and does not commit the positions
        // that it has yet to validate. On Kafka too, that happens in only some runs.
        let rejoins = self.name == "java" && scene.has(scene::Kind::Reassign);
        let rereads = rejoins || kafka.iter().any(|it| it.reread > 0);
        let reread = if rereads { UNCOMMITTED_RECORDS_MAX } else { 0 };
        let margin = self.margin(if has_moved { self.blind_ms } else { 0 });
        // A client that refreshes its metadata during a deletion fails until the next time.
        let unaware_ms = if scene.has(scene::Kind::Delete) { self.blind_ms } else { 0 };
        let errors = margin.errors + unaware_ms / PARTITION_INTERVAL_MS;
        let reordered =
            if self.reorders_backlog() { BACKLOG_RECORDS_MAX } else { margin.reordered };
        Harm::limit(kafka, Harm { reordered, reread, errors, ..margin })
    }

    /// Whether new records overtake a backlog that a change of leader has refused. That depends on
    /// timing, and happens on Kafka in some runs of any scene, so only the sum of all counts.
    fn reorders_backlog(&self) -> bool {
        self.name == "librdkafka"
    }

    /// Describes an excess in that sum, given Corelane's and Kafka's figures of each scene.
    pub(super) fn judge_order(&self, runs: impl Iterator<Item = [Harm; 2]>) -> Vec<String> {
        let mut sums = [Harm::default(); 2];
        for run in runs.filter(|_| self.reorders_backlog()) {
            sums.iter_mut().zip(run).for_each(|(sum, it)| sum.reordered += it.reordered);
        }
        let excesses = sums[0].excesses(Harm::limit(&sums[1..], self.margin(0)));
        excesses.into_iter().map(|it| format!("all scenes: {}: {it}", self.name)).collect()
    }

    /// The differences that the timing of an event can cause on either server.
    fn margin(&self, blind_ms: u64) -> Harm {
        let unless = |promise| if self.promise >= promise { 0 } else { self.batch_records };
        Harm {
            lost: unless(Promise::NoLoss) + blind_ms / PARTITION_INTERVAL_MS,
            duplicated: unless(Promise::OnceAndInOrder),
            reordered: unless(Promise::OnceAndInOrder),
            unread: unless(Promise::NoLoss),
            reread: 0,
            errors: self.batch_records,
            exits: 0,
            // A quicker server gets up to one request for each record.
            producer_rate: 100,
            consumer_rate: 100,
            // librdkafka looks for a leader once a second, and kafka-go sends once a second.
            wait_ms: 2_000 + blind_ms,
        }
    }
}

/// A producer and a consumer. Dropping it kills them.
pub(super) struct Client {
    pub(super) kind: Kind,
    pub(super) topic: String,
    producer: Process,
    consumer: Process,
    logs: PathBuf,
}

impl Client {
    /// Starts both programs, with their output in the directory `logs`.
    pub(super) fn start(kind: Kind, brokers: &str, topic: String, logs: &Path) -> Client {
        let start = |role: &str, settings: &[&str]| {
            let mut command = kind.program.command();
            command.arg(format!("client.id={}", client_id(kind, role))).args(settings);
            command.args([role, brokers, &topic]).env("BURST", kind.burst.to_string());
            Process::spawn(command, &log(logs, kind, role), logs).expect("a process")
        };
        let (producer, consumer) =
            (start("produce", kind.producer), start("consume", kind.consumer));
        Client { kind, topic, producer, consumer, logs: logs.to_owned() }
    }

    /// In how many partitions the consumer has read a number.
    pub(super) fn partitions_read(&self) -> usize {
        BTreeSet::from_iter(self.lines("consume", "read").iter().map(|it| it[1])).len()
    }

    /// In how many partitions the consumer has read [`END`].
    pub(super) fn partitions_ended(&self) -> usize {
        let lines = lines(&log(&self.logs, self.kind, "consume"), &format!("read {END}"));
        BTreeSet::from_iter(lines.iter().map(|it| it[0])).len()
    }

    /// How many of the two programs have exited.
    pub(super) fn exits(&mut self) -> u64 {
        u64::from(self.has_producer_exited()) + u64::from(self.consumer.exit_status().is_some())
    }

    /// Makes the producer deliver its records and exit.
    pub(super) fn stop_producer(&mut self) {
        if !self.has_producer_exited() {
            signal(self.producer.pid(), "TERM");
        }
    }

    pub(super) fn has_producer_exited(&mut self) -> bool {
        self.producer.exit_status().is_some()
    }

    pub(super) fn kill_producer(&mut self) {
        self.producer.begin_kill();
    }

    /// The errors before `end_ms`, and the rates of requests in this period.
    pub(super) fn errors_and_rates(
        &self,
        requests: &BTreeMap<String, Vec<u64>>,
        [start_ms, end_ms]: [u64; 2],
    ) -> Harm {
        let rate = |role| {
            let times = requests.get(&client_id(self.kind, role)).map_or(&[][..], Vec::as_slice);
            let before = |time: u64| times.partition_point(|it| *it < time.min(end_ms));
            let starts = times.iter().filter(|it| (start_ms..end_ms).contains(it));
            let counts = starts.map(|it| before(it + RATE_PERIOD_MS) - before(*it));
            counts.max().unwrap_or(0) as u64 * 1_000 / RATE_PERIOD_MS
        };
        let failures = self.lines("produce", "failed").into_iter().map(|it| it[1]);
        let errors = failures.chain(self.lines("consume", "error").into_iter().map(|it| it[0]));
        Harm {
            errors: errors.filter(|time| *time < end_ms).count() as u64,
            producer_rate: rate("produce"),
            consumer_rate: rate("consume"),
            ..Harm::default()
        }
    }

    /// Adds what has happened to the records, and the longest wait of those sent in this period.
    pub(super) fn add_records(
        &self,
        harm: Harm,
        partitions: &[Vec<String>],
        period_ms: [u64; 2],
    ) -> Harm {
        let numbers = |role, word| BTreeSet::from_iter(self.times(role, word).into_keys());
        let (acked, failed) = (numbers("produce", "acked"), numbers("produce", "failed"));
        let (read, reads) = (numbers("consume", "read"), self.lines("consume", "read"));
        let parse = |value: &String| value.parse::<u64>().expect("a number");
        let stored = partitions.iter().flatten().filter(|it| *it != END).map(parse).collect();
        // The requests of a killed producer can still arrive after the end.
        let due = partitions.iter().flat_map(|values| values.iter().take_while(|it| *it != END));
        let unread = BTreeSet::from_iter(due.map(parse)).difference(&read).count();
        let distinct_reads = BTreeSet::from_iter(reads.iter().map(|it| &it[..3])).len();
        let counts = History { acked, failed, read, stored }.count();
        Harm {
            lost: counts.lost as u64,
            duplicated: counts.duplicated as u64,
            reordered: counts.reordered as u64,
            unread: unread as u64,
            reread: (reads.len() - distinct_reads) as u64,
            wait_ms: self.longest_wait_ms(period_ms),
            ..harm
        }
    }

    /// A record waits until its producer has a result, and its consumer has read it. One that is
    /// never read waits for the next with its key, so that a loss does not look like speed.
    fn longest_wait_ms(&self, [start_ms, end_ms]: [u64; 2]) -> u64 {
        let mut results = self.times("produce", "acked");
        results.extend(self.times("produce", "failed"));
        let (reads, mut next_reads) = (self.times("consume", "read"), BTreeMap::new());
        let sent = self.times("produce", "sent").into_iter().rev();
        let waits = sent.filter(|(_, time)| *time >= start_ms).map(|(number, sent_ms)| {
            let read_ms = next_reads.entry(number % KEYS).or_insert(end_ms);
            *read_ms = reads.get(&number).copied().unwrap_or(*read_ms);
            results.get(&number).copied().unwrap_or(end_ms).max(*read_ms).saturating_sub(sent_ms)
        });
        waits.max().unwrap_or(0)
    }

    /// The time of each number's first line with this word.
    fn times(&self, role: &str, word: &str) -> BTreeMap<u64, u64> {
        let column = if word == "read" { 3 } else { 1 };
        self.lines(role, word).iter().rev().map(|it| (it[0], it[column])).collect()
    }

    fn lines(&self, role: &str, word: &str) -> Vec<Vec<u64>> {
        let mut lines = lines(&log(&self.logs, self.kind, role), word);
        lines.retain(|it| !it.is_empty());
        lines
    }
}

/// Creates an empty directory for the output of a scene's clients.
pub(super) fn clear_logs(logs: &Path) {
    drop(fs::remove_dir_all(logs));
    fs::create_dir_all(logs).expect("creating a directory");
}

fn client_id(kind: Kind, role: &str) -> String {
    format!("{APPLICATION}{}-{role}", kind.name)
}

fn log(logs: &Path, kind: Kind, role: &str) -> PathBuf {
    logs.join(format!("{}-{role}.log", kind.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reordered_backlogs_of_all_scenes_may_not_exceed_those_on_kafka() {
        let judge = |runs: &[[u64; 2]]| {
            let harm = |reordered| Harm { reordered, ..Harm::default() };
            KINDS[1].judge_order(runs.iter().map(|it| it.map(harm)))
        };
        assert_eq!(judge(&[[16, 0], [0, 40]]), [""; 0]);
        assert_eq!(
            judge(&[[35, 0], [30, 40]]),
            ["all scenes: librdkafka: reordered=65 exceeds 64"]
        );
    }
}
