//! The wall clocks of the nodes and the producers, and the rules for the timestamps of records.

use std::ops::RangeInclusive;

use base::{Duration, Instant, Random};

use super::DamageRun;
use crate::cluster::limits::pick;
use crate::cluster::plan::Plan;
use crate::cluster::storage::wall_ms;
use crate::violation::{Violation, ensure};

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
/// How far a timestamp may be from the leader's clock, in either direction.
pub(super) const TOLERANCE_MS: i64 = HOUR_MS;
/// Kafka loses no record to brokers with these skews, because the retention time is a week.
const SMALL_SKEWS_MS: [i64; 3] = [2 * HOUR_MS, -2 * HOUR_MS, -6 * DAY_MS];
/// Kafka deletes every record of a broker with these skews.
const LARGE_SKEWS_MS: [i64; 2] = [8 * DAY_MS, 400 * DAY_MS];
const SLEEP_MS: i64 = 8 * HOUR_MS;

#[derive(Debug, Default)]
pub(super) struct Clocks {
    /// How long the machine has slept. The true time is this far ahead of the simulated time.
    slept_ms: i64,
    /// When which node got which skew from the simulated time, in order.
    changes: Vec<(Instant, usize, i64)>,
}

impl Clocks {
    /// The time of a producer on a node's machine, or with `None` the true time.
    pub(super) fn read_ms(&self, node: Option<usize>, now: Instant) -> i64 {
        wall_ms(now) + node.map_or(self.slept_ms, |node| self.skew_ms(node, now))
    }

    /// A leader may refuse a timestamp only if its own clock has done so during the request.
    pub(super) fn check_refusal(
        &self,
        node: usize,
        request: RangeInclusive<Instant>,
        timestamp: i64,
    ) -> Result<(), Violation> {
        let offsets = Vec::from_iter(self.readings_ms(node, request).map(|it| timestamp - it));
        ensure(offsets.iter().any(|it| it.abs() > TOLERANCE_MS), || {
            format!("refused timestamp: it was {offsets:?} ms ahead of the clock of n{node}")
        })
    }

    /// A leader's `LogAppendTime` is a reading of its own clock.
    pub(super) fn check_append_time(
        &self,
        node: usize,
        request: RangeInclusive<Instant>,
        timestamp: i64,
    ) -> Result<(), Violation> {
        let offsets = Vec::from_iter(self.readings_ms(node, request).map(|it| timestamp - it));
        ensure(offsets.iter().any(|it| *it >= 0) && offsets.iter().any(|it| *it <= 0), || {
            format!("misdated record: it was {offsets:?} ms ahead of the clock of n{node}")
        })
    }

    fn skew_ms(&self, node: usize, at: Instant) -> i64 {
        self.changes.iter().rfind(|it| it.1 == node && it.0 <= at).map_or(0, |it| it.2)
    }

    /// Includes the earliest and the latest time that a node's clock has shown in a period.
    fn readings_ms(
        &self,
        node: usize,
        period: RangeInclusive<Instant>,
    ) -> impl Iterator<Item = i64> {
        let (from, to) = (*period.start(), *period.end());
        let changes = self.changes.iter().filter(move |it| it.1 == node && period.contains(&it.0));
        let skews = changes.map(|it| it.2).chain([self.skew_ms(node, from)]);
        skews.flat_map(move |skew_ms| [from, to].map(|at| wall_ms(at) + skew_ms))
    }
}

impl DamageRun {
    /// Gives a wrong time to the victim, to all dedicated controllers or to any subset of the
    /// nodes. Only a single wrong clock may be so far ahead on a broker that Kafka loses records.
    pub(super) fn set_wrong_clocks(&mut self, plan: &Plan, victim: usize, rng: &mut Random) {
        let nodes = 0..plan.members.len();
        let controllers = Vec::from_iter(nodes.clone().filter(|it| !plan.members[*it].is_broker));
        let any_skew = [&SMALL_SKEWS_MS[..], &LARGE_SKEWS_MS].concat();
        let (wrong, skews) = match rng.below(3) {
            0 => (vec![victim], [&any_skew[..], &LARGE_SKEWS_MS].concat()),
            1 if !controllers.is_empty() => (controllers, any_skew),
            _ => (nodes.filter(|_| rng.chance(60)).collect(), SMALL_SKEWS_MS.to_vec()),
        };
        // Nodes with one time source are wrong by the same amount.
        let shared_ms = rng.chance(80).then_some(pick(rng, &skews));
        for node in wrong {
            self.set_clock(node, shared_ms.unwrap_or_else(|| pick(rng, &skews)));
        }
    }

    /// The machine with all nodes and producers sleeps, while its monotonic clock stands still.
    /// The producers resume first.
    pub(super) fn sleep(&mut self, rng: &mut Random) {
        self.workload.ledger.clocks.slept_ms += SLEEP_MS;
        for node in 0..self.node_count() {
            self.env.world.pause(node, Duration::from_millis(rng.below(400)));
            self.set_clock(node, 0);
        }
    }

    /// Corrects the wrong clocks one after the other.
    pub(super) fn correct_clocks(&mut self, rng: &mut Random) -> Result<(), Violation> {
        let (count, first) = (self.node_count(), rng.below(self.node_count() as u64) as usize);
        for node in (first..first + count).map(|it| it % count) {
            let clocks = &self.workload.ledger().clocks;
            if clocks.skew_ms(node, self.now()) != clocks.slept_ms {
                self.set_clock(node, 0);
                self.run_for(Duration::from_millis(pick(rng, &[0, 200, 1_500])))?;
            }
        }
        Ok(())
    }

    fn set_clock(&mut self, node: usize, error_ms: i64) {
        let (now, clocks) = (self.now(), &mut self.workload.ledger.clocks);
        let skew_ms = clocks.slept_ms + error_ms;
        clocks.changes.push((now, node, skew_ms));
        self.env.world.set_wall_clock(node, skew_ms);
        tracing::info!("step the clock of n{node} is {error_ms} ms ahead");
        self.env.world.note(format_args!("step the clock of n{node} is {error_ms} ms ahead"), &[]);
    }
}
