//! The context of a measurement, and the rule for warm-up and rounds.

use std::path::Path;
use std::time::{Duration, Instant};

use loadgen::significant;

use super::java::Java;
use super::store::{Measurement, Store};
use super::testbed::Testbed;
use crate::servers::Target;
use crate::statistics::median;
use crate::warmup::CpuUsage;

/// The value is the median of this many final rounds.
pub(super) const MEASURED_ROUNDS: usize = 3;
/// The cost has stopped falling once it is at least this part of that of the rounds before.
const STEADY: f64 = 0.95;
const SMOKE_DIVISOR: u64 = 50;

pub(super) struct Session<'a> {
    pub(super) testbed: &'a mut Testbed,
    pub(super) store: &'a Store,
    pub(super) java: &'a mut Option<Java>,
    pub(super) java_log: &'a Path,
    pub(super) smoke: bool,
    pub(super) warmup_max: Duration,
    pub(super) soak_minutes: u32,
    /// What a sustained run must exceed.
    pub(super) memory_bytes: u64,
    pub(super) print: &'a (dyn Fn(&str) + Sync),
}

pub(super) struct Round {
    pub(super) value: f64,
    /// Server CPU per unit of work. It decides when the warm-up ends.
    pub(super) cost: f64,
    pub(super) note: String,
}

impl Session<'_> {
    /// Repeats `round` until the server's JIT compiler is quiet and its cost stops falling.
    pub(super) fn rounds(
        &mut self,
        mut round: impl FnMut(&mut Self) -> Result<Round, String>,
    ) -> Result<Measurement, String> {
        // Only a JVM needs a warm-up of more than one round.
        let has_cold_jvm = self.testbed.setup.target == Target::Kafka;
        let had_java = self.java.is_some();
        let (started, mut rounds, mut costs) = (Instant::now(), Vec::new(), Vec::new());
        let mut usages = vec![CpuUsage::of(&self.testbed.nodes)?];
        loop {
            let Round { value, cost, note } = round(self)?;
            usages.push(CpuUsage::of(&self.testbed.nodes)?);
            rounds.push(value);
            costs.push(cost);
            (self.print)(&format!("    round {}: {} ({note})", rounds.len(), significant(value)));
            let needs_warmup = has_cold_jvm || had_java != self.java.is_some();
            let still_warming = needs_warmup && !(is_steady(&costs) && is_compiled(&usages));
            let may_end = !still_warming || started.elapsed() > self.warmup_max;
            if self.smoke || (may_end && rounds.len() > MEASURED_ROUNDS) {
                let value = median(rounds.iter().rev().take(MEASURED_ROUNDS).copied().collect());
                return Ok(Measurement {
                    value,
                    rounds,
                    note,
                    still_warming,
                    ..Default::default()
                });
            }
        }
    }

    /// The shared client JVM. Do not start it from a pinned setup: it would inherit the core.
    pub(super) fn java(&mut self) -> Result<&mut Java, String> {
        let java = self.java.take().map_or_else(|| Java::start(self.java_log), Ok)?;
        Ok(self.java.insert(java))
    }

    /// `full`, or a small part of it in a smoke run.
    pub(super) fn count(&self, full: u64) -> u64 {
        if self.smoke { full.div_ceil(SMOKE_DIVISOR) } else { full }
    }

    /// The length of a measurement, which a smoke run shortens.
    pub(super) fn seconds(&self, full: f64) -> f64 {
        if self.smoke { full.min(0.5) } else { full }
    }
}

fn is_steady(costs: &[f64]) -> bool {
    let mut medians = costs.rchunks_exact(MEASURED_ROUNDS).flat_map(|it| median(it.to_vec()));
    medians.next().zip(medians.next()).is_some_and(|(last, before)| last >= before * STEADY)
}

/// Takes the usage before the first round and after each.
fn is_compiled(usages: &[CpuUsage]) -> bool {
    let measured = usages.last_chunk::<{ MEASURED_ROUNDS + 1 }>();
    measured.is_some_and(|[first, .., last]| last.is_warm_since(*first))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warm_up_lasts_until_the_cost_stops_falling() {
        let costs = [9.0, 5.0, 3.0, 4.0, 2.5, 2.0, 2.0, 2.1, 1.9, 2.0, 2.0];
        assert_eq!((0..costs.len()).find(|rounds| is_steady(&costs[..*rounds])), Some(10));
    }

    #[test]
    fn the_warm_up_lasts_while_the_compiler_works() {
        let compiler = [0.0, 5.0, 10.0, 14.0, 16.0, 17.0, 17.5, 18.0];
        let usage =
            |round: usize| CpuUsage { total: 10.0 * round as f64, compiler: compiler[round] };
        let usages: Vec<_> = (0..compiler.len()).map(usage).collect();
        assert_eq!((1..=usages.len()).find(|count| is_compiled(&usages[..*count])), Some(8));
    }
}
