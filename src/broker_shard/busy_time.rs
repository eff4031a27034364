//! Turns a core's measured busy time into estimates for the shard's partitions and connections.
//!
//! A turn serves many of them with shared system calls, so no clock can time one. They count their
//! work instead, and the measured time is divided in proportion. All loads are shares of one core.
//!
//! Validations for other shards are left out. They only use spare time, so nothing should move
//! because of them.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use base::{Duration, Instant, Token};
use broker_replicas::replicas::ReplicaManager;
use io_api::{Tunable, Tuning};
use network::{ConnectionWork, SHEDDING_LOAD};
use recording::{Partition, SATURATED_PERCENT, ShardBusy};
use shard_messages::BusyReport;
use telemetry::{BusyPartition, ShardLoad};

const PERIOD: Duration = Duration::from_secs(1);
/// A shard below this load counts as idle, and sends no further reports.
const IDLE_MAX: f32 = 0.005;
/// How many of the busiest partitions and connections are listed.
const LISTED_MAX: usize = 8;
const REPLICAS_PER_TURN: Tunable = Tunable::new("replicas whose work is collected", 1, 1_024);

#[derive(Debug, Default)]
pub(crate) struct BusyTime {
    /// The time and the core's total busy time at the last sample and at the start of the period.
    sample: (Instant, Duration),
    period: (Instant, Duration),
    /// The load in a period that has ended, until it is attributed.
    due: Option<f32>,
    /// The work of the replicas in that period, as far as it is collected, and the next slot.
    collected: Vec<(Token, u64)>,
    next_slot: usize,
    /// The part of the last period's busy time that was for other shards.
    foreign_share: f32,
    was_busy: bool,
    is_saturated: bool,
    pub(crate) load: ShardLoad,
}

impl BusyTime {
    /// Takes the core's total busy time. Returns the shard's own load since the previous call.
    pub(crate) fn sample(&mut self, now: Instant, total: Duration) -> f32 {
        let since = |(at, before): (Instant, Duration)| {
            let elapsed = now.since(at).max(Duration::from_millis(1));
            total.saturating_sub(before).div_duration_f32(elapsed).min(1.0)
        };
        if now >= self.period.0 + PERIOD {
            let busy = since(std::mem::replace(&mut self.period, (now, total)));
            self.is_saturated = percent(busy) >= SATURATED_PERCENT;
            let was_busy = std::mem::replace(&mut self.was_busy, busy > IDLE_MAX);
            self.due = (was_busy || self.was_busy || self.next_slot > 0).then_some(busy);
        }
        since(std::mem::replace(&mut self.sample, (now, total))) * (1.0 - self.foreign_share)
    }

    /// Whether the core reached [`SATURATED_PERCENT`] in the last period.
    pub(crate) fn is_saturated(&self) -> bool {
        self.is_saturated
    }

    /// Whether the core was more than idle in the last period.
    pub(crate) fn was_busy(&self) -> bool {
        self.was_busy
    }

    /// The period that was just attributed, for the flight recorder.
    pub(crate) fn recorded(&self, report: &BusyReport) -> ShardBusy {
        let hottest = self.load.hottest.first().map(|BusyPartition { name, busy }| {
            (Partition::new(Some(&name.topic), name.partition), percent(*busy))
        });
        ShardBusy { end: self.period.0, percent: percent(report.busy), hottest }
    }

    pub(crate) fn is_due(&self) -> bool {
        self.due.is_some()
    }

    /// Collects the work of further replicas in the period that [is due](Self::is_due). Returns
    /// true after the last.
    pub(crate) fn collect(&mut self, replicas: &ReplicaManager, tuning: Tuning) -> bool {
        let end = self.next_slot + REPLICAS_PER_TURN.count(tuning);
        self.collected.extend(replicas.take_work(self.next_slot..end));
        self.next_slot = if end < replicas.slot_count() { end } else { 0 };
        self.next_slot == 0
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        (self.next_slot > 0).then_some(Instant::ZERO)
    }

    /// Ends the period that was [collected](Self::collect), given the work of its connections.
    pub(crate) fn attribute(
        &mut self,
        replicas: &ReplicaManager,
        mut connections: Vec<ConnectionWork>,
        foreign_work: u64,
    ) -> BusyReport {
        let busy = self.due.take().expect("a period has ended");
        let partitions = std::mem::take(&mut self.collected);
        let sum = |is_local| {
            connections
                .iter()
                .filter(|it| it.is_local == is_local)
                .map(|it| it.work as f32)
                .sum::<f32>()
        };
        let own: f32 = partitions.iter().map(|(_, work)| *work as f32).sum();
        let total = (own + sum(true) + sum(false) + foreign_work as f32).max(1.0);
        self.foreign_share = foreign_work as f32 / total;
        let (per_work, busy) = (busy / total, busy * (1.0 - self.foreign_share));
        // A connection whose traffic is for this shard follows its partition.
        let per_partition_work = per_work * (own + sum(true)) / own.max(1.0);
        // Only the first few are needed, so they are not sorted.
        let ranked = BinaryHeap::from_iter(partitions.iter().map(|it| (it.1, Reverse(it.0))));
        let loads = || {
            let mut rest = ranked.clone();
            let descending = std::iter::from_fn(move || rest.pop());
            let present = descending.filter(|(_, token)| replicas.has_replica(token.0));
            present.map(|(work, token)| (token.0, work as f32 * per_partition_work))
        };
        let log = |token| &replicas.logs()[token];
        let hottest = loads().take(if self.was_busy { LISTED_MAX } else { 0 });
        let hottest =
            hottest.map(|(it, busy)| BusyPartition { name: log(it).partition().clone(), busy });
        self.load.hottest = hottest.collect();
        let movable = loads().filter(|(token, _)| !replicas.is_fixed(*token)).take(LISTED_MAX);
        // Parting a connection from its partition adds work, so only saturation justifies it.
        connections.retain(|it| it.can_move && (!it.is_local || busy >= SHEDDING_LOAD));
        connections.sort_unstable_by_key(|it| (Reverse(it.work), it.connection));
        let connections = connections.iter().take(LISTED_MAX);
        BusyReport {
            busy,
            partitions: movable.map(|(token, busy)| (log(token).key(), busy)).collect(),
            connections: connections.map(|it| (it.connection, it.work as f32 * per_work)).collect(),
        }
    }
}

fn percent(share: f32) -> u8 {
    (share * 100.0).round() as u8
}

#[cfg(test)]
mod tests {
    use base::Random;
    use broker_replicas::fixture::Fixture;

    use super::*;

    #[test]
    fn a_shard_that_sheds_connections_is_not_saturated_yet() {
        for (load, expected) in [(SHEDDING_LOAD, false), (0.79, false), (0.8, true)] {
            let mut time = BusyTime::default();
            time.sample(Instant::ZERO + PERIOD, PERIOD.mul_f32(load));
            assert_eq!(time.is_saturated(), expected, "{load}");
        }
    }

    #[test]
    fn work_for_other_shards_is_not_load() {
        let replicas = ReplicaManager::new(&Fixture::new("").setup, &Random::new(1));
        let mut time = BusyTime::default();
        let connection = Token::NONE;
        let own = ConnectionWork { connection, work: 1 << 10, is_local: false, can_move: true };
        assert_eq!(time.sample(Instant::ZERO + PERIOD, PERIOD), 1.0);
        let report = time.attribute(&replicas, vec![own], 3 << 10);
        assert_eq!((report.busy, report.connections), (0.25, vec![(connection, 0.25)]));
        assert_eq!(time.sample(Instant::ZERO + 2 * PERIOD, 2 * PERIOD), 0.25);
        assert_eq!(time.attribute(&replicas, vec![own], 0).busy, 1.0);
    }
}
