//! What a step measures besides rates and latencies, and how the parts of a step add up.

use serde::{Deserialize, Serialize};

use crate::clock::ClockOffset;
use crate::latency::Distribution;
use crate::marks::Causes;

/// Further results of a step. Older files have none of them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Details {
    /// These are the results of one of several processes. Its consumers read the records of all,
    /// so only the merged results show whether every record arrived.
    pub is_share: bool,
    /// The producers that ran.
    pub producers: u32,
    /// The consumers that had a partition to fetch.
    pub consumers: Option<u32>,
    /// How often each record is consumed.
    pub fan_out: u32,
    /// The length of the warm-up.
    pub warmup_seconds: Option<f64>,
    /// Whether a warm-up of variable length ended with a steady latency.
    pub is_steady: Option<bool>,
    /// The part of the measured time in which the busiest thread did not wait, from 0 to 1.
    /// If its part of the drain of a backlog is higher, it is that.
    pub client_busy: f64,
    /// From the end of the schedule until the last record was acknowledged and consumed.
    pub overrun_ms: f64,
    /// The longest overrun that is no sign of a backlog.
    pub overrun_max_ms: Option<f64>,
    /// From the end of the schedule until the first consumer stopped reading.
    pub read_on_ms: Option<f64>,
    /// The time over which the achieved rate is averaged.
    pub seconds: Option<f64>,
    /// The part of it after the schedule in which the last batches could linger, from 0 to 1.
    pub lingering: f64,
    /// The error that ended the step. The results cover the time before it.
    pub failure: Option<String>,
    /// Transactions that were not committed when the clients stopped waiting.
    pub open_transactions: u32,
    /// Responses with a throttle time.
    pub throttled_responses: u64,
    /// The longest of those times.
    pub throttle_max_ms: u32,
    /// The most by which a record arrived before it was due, according to the consumer's clock.
    pub early_ms: f64,
    /// With several processes, if the cluster tells its time.
    pub clock: Option<ClockOffset>,
    /// The longest time for which a thread of the client did not get to its timers and sockets.
    pub client_stall: Option<Stall>,
    /// The most partitions that were seen under-replicated at once.
    pub under_replicated: u32,
    /// Fetch requests.
    pub fetches: u64,
    /// Those of them that continued a fetch session.
    pub incremental_fetches: u64,
    /// OffsetCommit requests.
    pub offset_commits: u64,
    /// How often a member of a group had to change its assignment or join again.
    pub rebalances: u64,
    /// The longest time in which a partition had records to acknowledge and acknowledged none.
    pub produce_pause: Option<Pause>,
    /// The longest time in which a partition had records to deliver to a group and delivered none.
    pub consume_pause: Option<Pause>,
    /// With `--verify`.
    pub verification: Option<Verification>,
    /// With `--backlog`.
    pub backlog: Option<Backlog>,
    /// From a transaction's first EndTxn request to its successful response.
    pub commit: Option<Distribution>,
    /// The end of the warm-up and of the step, in milliseconds since 1970.
    pub measured_unix_ms: Option<[i64; 2]>,
    /// `None` if no broker gave a flight recording.
    pub causes: Option<Causes>,
}

/// A time without progress in one partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Pause {
    /// Its length.
    pub ms: f64,
    /// Its start, counted from the end of the warm-up.
    pub at_seconds: f64,
    /// `TOPIC-INDEX`.
    pub partition: String,
}

/// A time without progress in a thread of the client.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Stall {
    /// Its length.
    pub ms: f64,
    /// Its start, counted from the end of the warm-up.
    pub at_seconds: f64,
}

/// Counts of records over all groups, with those of the warm-up.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Verification {
    /// Acknowledged records, once for each group.
    pub expected: u64,
    /// Records that arrived, without duplicates.
    pub received: u64,
    /// Further arrivals of a record.
    pub duplicated: u64,
    /// Records that arrived after a later one of their producer and partition.
    pub reordered: u64,
    /// The clients stopped waiting, so a missing record may only be late.
    #[serde(default)]
    pub timed_out: bool,
}

/// The building and draining of a backlog.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Backlog {
    /// How far each group was behind when the consumers resumed.
    pub records: u64,
    /// How long the consumers paused.
    pub build_seconds: f64,
    /// Until every partition was read to its end. `None` if the schedule ended first.
    pub drain_seconds: Option<f64>,
    /// The records that all groups consumed in that time, new ones included.
    pub drain_records_per_second: Option<f64>,
    /// The produce latency of the records that were scheduled in that time.
    pub produce_while_draining: Option<Distribution>,
}

impl Details {
    /// Adds another thread's or process's part of the same step.
    pub fn merge(&mut self, other: &Self) {
        let longer = |a: Pause, b: &Pause| if b.ms > a.ms { b.clone() } else { a };
        self.producers = self.producers.saturating_add(other.producers);
        combine(&mut self.consumers, &other.consumers, |a, b| a.saturating_add(*b));
        self.client_busy = self.client_busy.max(other.client_busy);
        self.overrun_ms = self.overrun_ms.max(other.overrun_ms);
        combine(&mut self.overrun_max_ms, &other.overrun_max_ms, |a, b| a.max(*b));
        combine(&mut self.read_on_ms, &other.read_on_ms, |a, b| a.min(*b));
        combine(&mut self.seconds, &other.seconds, |a, b| a.max(*b));
        self.lingering = self.lingering.max(other.lingering);
        combine(&mut self.failure, &other.failure, |first, _| first);
        self.open_transactions = self.open_transactions.saturating_add(other.open_transactions);
        self.throttled_responses =
            self.throttled_responses.saturating_add(other.throttled_responses);
        self.throttle_max_ms = self.throttle_max_ms.max(other.throttle_max_ms);
        self.early_ms = self.early_ms.max(other.early_ms);
        combine(&mut self.clock, &other.clock, ClockOffset::intersect);
        combine(&mut self.client_stall, &other.client_stall, Stall::longer);
        self.under_replicated = self.under_replicated.max(other.under_replicated);
        self.fetches = self.fetches.saturating_add(other.fetches);
        self.incremental_fetches =
            self.incremental_fetches.saturating_add(other.incremental_fetches);
        self.offset_commits = self.offset_commits.saturating_add(other.offset_commits);
        self.rebalances = self.rebalances.saturating_add(other.rebalances);
        combine(&mut self.produce_pause, &other.produce_pause, longer);
        combine(&mut self.consume_pause, &other.consume_pause, longer);
        combine(&mut self.verification, &other.verification, Verification::plus);
        combine(&mut self.backlog, &other.backlog, Backlog::plus);
        combine(&mut self.commit, &other.commit, Distribution::plus);
        // All processes read the same recordings.
        combine(&mut self.causes, &other.causes, |own, _| own);
    }

    /// A lower bound on the difference between the clocks of the processes.
    pub(crate) fn clock_error_ms(&self) -> f64 {
        self.clock.map_or(0.0, |it| it.low_ms - it.high_ms).max(self.early_ms)
    }
}

impl Stall {
    pub(crate) fn longer(self, other: &Self) -> Self {
        if other.ms > self.ms { *other } else { self }
    }
}

impl Verification {
    /// Acknowledged records that did not arrive. It is a lower bound if some records were not
    /// acknowledged, because those may have arrived.
    pub fn lost(&self) -> u64 {
        self.expected.saturating_sub(self.received)
    }

    /// Whether it found a fault that more time would not have removed.
    pub(crate) fn proves_damage(&self) -> bool {
        self.duplicated > 0 || self.reordered > 0 || (self.lost() > 0 && !self.timed_out)
    }

    fn plus(self, other: &Self) -> Self {
        Self {
            expected: self.expected.saturating_add(other.expected),
            received: self.received.saturating_add(other.received),
            duplicated: self.duplicated.saturating_add(other.duplicated),
            reordered: self.reordered.saturating_add(other.reordered),
            timed_out: self.timed_out || other.timed_out,
        }
    }
}

impl Backlog {
    fn plus(mut self, other: &Self) -> Self {
        let consumed = |it: &Self| Some(it.drain_records_per_second? * it.drain_seconds?);
        let total = consumed(&self).zip(consumed(other)).map(|(a, b)| a + b);
        self.drain_seconds = self.drain_seconds.zip(other.drain_seconds).map(|(a, b)| a.max(b));
        self.drain_records_per_second = total.zip(self.drain_seconds).map(|(a, b)| a / b);
        combine(
            &mut self.produce_while_draining,
            &other.produce_while_draining,
            Distribution::plus,
        );
        self
    }
}

/// Keeps whichever is present, or the result of `both`.
pub(crate) fn combine<T: Clone>(own: &mut Option<T>, other: &Option<T>, both: impl Fn(T, &T) -> T) {
    *own = match (own.take(), other) {
        (Some(own), Some(other)) => Some(both(own, other)),
        (own, other) => own.or_else(|| other.clone()),
    };
}
