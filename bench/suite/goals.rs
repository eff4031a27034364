//! The performance goals, and the rule that judges them (decision 0080).

use self::Bound::{AtLeast, AtMost};
use super::rows::Row;

/// The factor by which an instruction count can differ between runs of one build.
const COUNT_NOISE: f64 = 1.05;
/// The same for CPU times, throughputs and durations.
const TIME_NOISE: f64 = 1.5;
/// The same for a p99 or a longest wait.
const TAIL_NOISE: f64 = 2.0;

/// The most important goal comes first.
pub(super) const GOALS: &[Goal] = &[
    // Everyday traffic on many partitions, shards and zones.
    goal("normal", AtMost(0.5), TIME_NOISE),
    goal("normal-p99", AtMost(0.2), TAIL_NOISE),
    goal("zones-p99", AtMost(0.2), TAIL_NOISE),
    goal("shards-wide", AtMost(3.0), TIME_NOISE),
    // Writes that reach the disks.
    goal("sustained-peak", AtLeast(3.0), TIME_NOISE),
    goal("sustained-latency", AtMost(0.1), TAIL_NOISE),
    goal("wide-tail", AtMost(3.0), TAIL_NOISE),
    goal("volume-steady", AtMost(0.1), TAIL_NOISE),
    // Failures, and the work that follows them.
    goal("leader-killed", AtMost(0.1), TAIL_NOISE),
    goal("election", AtMost(1_000.0), TAIL_NOISE),
    goal("restart", AtMost(2_000.0), TIME_NOISE),
    goal("catch-up", AtMost(2.0), TAIL_NOISE),
    goal("rebalance", AtMost(2.0), TAIL_NOISE),
    goal("cold-replay", AtMost(2.0), TAIL_NOISE),
    goal("handshakes", AtMost(2.0), TAIL_NOISE),
    // The cost of the most frequent requests.
    goal("leader-instructions", AtMost(28_000.0), COUNT_NOISE),
    goal("bare-bulk", AtMost(1.3), TIME_NOISE),
    goal("commits", AtLeast(5.0), TIME_NOISE),
    goal("txn-rf3-100", AtLeast(5.0), TIME_NOISE),
];

#[derive(Clone, Copy, Debug)]
pub(super) struct Goal {
    /// The name of its row.
    pub(super) row: &'static str,
    pub(super) bound: Bound,
    /// The factor by which another run can differ, unless the results have a measured spread.
    pub(super) noise: f64,
}

/// A limit on a row's ratio, or on its value if it has no baseline.
#[derive(Clone, Copy, Debug)]
pub(super) enum Bound {
    AtMost(f64),
    AtLeast(f64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Met,
    Missed,
    WithinNoise,
}

impl Bound {
    /// Judges a result that can be anywhere between the two ends of `range`.
    pub(super) fn judge(self, range: [f64; 2]) -> Verdict {
        let meets = |value: f64| match self {
            AtMost(limit) => value <= limit,
            AtLeast(limit) => value >= limit,
        };
        match range.map(meets) {
            [true, true] => Verdict::Met,
            [false, false] => Verdict::Missed,
            _ => Verdict::WithinNoise,
        }
    }
}

pub(super) fn has_goal(row: &Row) -> bool {
    GOALS.iter().any(|goal| goal.row == row.name)
}

const fn goal(row: &'static str, bound: Bound, noise: f64) -> Goal {
    Goal { row, bound, noise }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verdict_needs_the_whole_range_on_one_side_of_the_bound() {
        for (bound, range, expected) in [
            (AtMost(3.0), [1.0, 3.0], Verdict::Met),
            (AtMost(3.0), [1.0, 3.1], Verdict::WithinNoise),
            (AtMost(3.0), [3.0, 9.0], Verdict::WithinNoise),
            (AtMost(3.0), [3.1, 9.0], Verdict::Missed),
            (AtLeast(3.0), [3.0, 9.0], Verdict::Met),
            (AtLeast(3.0), [2.9, 9.0], Verdict::WithinNoise),
            (AtLeast(3.0), [1.0, 2.9], Verdict::Missed),
        ] {
            assert_eq!(bound.judge(range), expected, "{bound:?} {range:?}");
        }
    }
}
